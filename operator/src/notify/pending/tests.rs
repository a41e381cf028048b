use clap::Parser as _;
use crds::v1alpha1::hold::Hold;
use serde_json::json;

use super::*;
use crate::args::Args;
use crate::fixtures::api_server::ApiServer;
use crate::fixtures::{condition, key};
use crate::notify::{Notifier, sent};

const SENT_V1: &str = include_str!("../../../../e2e/compatibility/b397633/sent.v1.json");
const SENT_V2: &str = include_str!("sent.v2.json");

fn failing(reason: &str) -> WorkloadStatus {
    WorkloadStatus { problems: vec![Problem::new(Health::Failing, reason, "a\nb")], ..WorkloadStatus::default() }
}

/// Simulates a range of seconds, and returns the messages with their times. `status` receives the index of a workload
/// and the current second.
fn play(
    pending: &mut PendingNotifications,
    workloads: i64,
    seconds: std::ops::Range<i64>,
    status: impl Fn(i64, i64) -> WorkloadStatus,
) -> Vec<(i64, String)> {
    let mut messages = Vec::new();
    for second in seconds.step_by(15) {
        let now = Timestamp::from_second(second).unwrap();
        let of = |workload| {
            topics(&WorkloadKey { name: format!("v{workload:02}"), ..key() }, &status(workload, second), now)
        };
        if let Some(message) = pending.next(&(0..workloads).map(of).collect::<Vec<_>>(), now, |_| None) {
            messages.push((second, message.text.clone()));
            pending.confirm(message);
        }
    }
    messages
}

#[test]
fn outage_of_thirty_workloads_is_one_message_and_its_end_another() {
    let status = |workload: i64, second: i64| {
        let reason = if workload == 7 { "PodFailing" } else { "ChainUnreachable" };
        if (workload * 4..900 + workload * 4).contains(&second) { failing(reason) } else { WorkloadStatus::default() }
    };
    let [(begin, problem), (end, recovery)] =
        &play(&mut PendingNotifications::new(Sent::new()), 30, 0..3000, status)[..]
    else {
        panic!()
    };
    assert_eq!((*begin, *end), (180, 1080));
    assert!(problem.starts_with("validator default/v00 is failing (ChainUnreachable): a b\nAlso: "), "{problem}");
    assert!(problem.contains("and 23 more\n\nvalidator default/v07 is failing (PodFailing)"), "{problem}");
    assert!(recovery.contains("works again") && recovery.ends_with("and 24 more"), "{recovery}");
}

#[test]
fn short_problem_is_no_news_but_one_that_changes_its_reason_is() {
    let short = |_, second| if second % 300 < 170 { failing("PodFailing") } else { WorkloadStatus::default() };
    assert_eq!(play(&mut PendingNotifications::new(Sent::new()), 1, 0..3000, short), []);
    let changing = |_, second| failing(if second % 120 < 60 { "PodFailing" } else { "NotListening" });
    assert_eq!(play(&mut PendingNotifications::new(Sent::new()), 1, 0..3000, changing).len(), 1);
}

fn with(problems: &[(Health, &str, &str)]) -> WorkloadStatus {
    let problem = |(health, reason, cause): &(Health, &str, &str)| Problem {
        cause: Some((*cause).into()),
        ..Problem::new(*health, reason, *cause)
    };
    WorkloadStatus { problems: problems.iter().map(problem).collect(), ..WorkloadStatus::default() }
}

fn texts(messages: Vec<(i64, String)>) -> Vec<String> {
    messages.into_iter().map(|(_, text)| text.replace("validator default/", "")).collect()
}

#[test]
fn second_problem_and_another_cause_are_news() {
    let unpaid = |cause| (Health::Warning, problems::NO_INCENTIVE, cause);
    let status = |_, second| match second {
        ..600 => with(&[unpaid("new")]),
        600..1200 => with(&[unpaid("new"), (Health::Warning, problems::CLOSE_TO_PRUNING, "next")]),
        1200..1800 => with(&[unpaid("refuses"), (Health::Warning, problems::CLOSE_TO_PRUNING, "next")]),
        _ => with(&[unpaid("refuses")]),
    };
    let expected = [
        "v00 needs attention (NoIncentive): new",
        "v00 needs attention (CloseToPruning): next",
        "v00 needs attention (NoIncentive): refuses",
        "v00 no longer reports CloseToPruning",
    ];
    assert_eq!(texts(play(&mut PendingNotifications::new(Sent::new()), 1, 0..90_000, status)), expected);
}

#[test]
fn workloads_share_a_paragraph_only_if_they_share_the_cause() {
    let status = |workload, _| {
        let cause = if workload == 1 { "it crashes" } else { "it is silent" };
        let entry = json!({ "revision": 2, "change": "Release", "result": "RolledBack", "time": Timestamp::UNIX_EPOCH, "cause": cause, "images": ["a:2"] });
        WorkloadStatus { history: vec![serde_json::from_value(entry).unwrap()], ..WorkloadStatus::default() }
    };
    let expected = "v01 was rolled back from revision 2 (a:2): it crashes\n\nv00 was rolled back from revision 2 (a:2): it is silent\nAlso: v02";
    assert_eq!(texts(play(&mut PendingNotifications::new(Sent::new()), 3, 0..900, status)), [expected]);
}

#[test]
fn open_failures_are_repeated_together() {
    let status = |workload: i64, second| {
        if second >= workload * 1800 { failing("PodFailing") } else { WorkloadStatus::default() }
    };
    let messages = play(&mut PendingNotifications::new(Sent::new()), 2, 0..30_000, status);
    assert_eq!(messages.iter().map(|(second, _)| *second).collect::<Vec<_>>(), [180, 1980, 14_580, 28_980]);
    assert_eq!(texts(messages)[2], "v00 is still failing (PodFailing): a b\nAlso: v01");
}

/// Loads the record from a ConfigMap that release b397633 wrote.
async fn load_released() -> Sent {
    let (server, client) = ApiServer::start();
    let record = json!({ "metadata": { "name": "lease-notifications" }, "data": { "sent.v1.json": SENT_V1 } });
    server.put("/api/v1/namespaces/system/configmaps/lease-notifications", record);
    let args = Args::parse_from([
        "mycelium-operator",
        "--sidecar-image=example/sidecar:1",
        "--lease-namespace=system",
        "--lease-name=lease",
        "--notification-secret=urls",
    ]);
    let notifier = Notifier::new(&args).unwrap();
    notifier.load(&client).await.unwrap()
}

#[tokio::test]
async fn stored_record_keeps_a_restart_from_repeating_a_message() {
    let entry = json!({ "revision": 2, "change": "Release", "result": "RolledBack", "time": Timestamp::UNIX_EPOCH, "cause": "it ends" });
    let status = |_, _| WorkloadStatus {
        history: vec![serde_json::from_value(entry.clone()).unwrap()],
        ..failing("PodFailing")
    };
    let mut pending = PendingNotifications::new(Sent::new());
    assert!(play(&mut pending, 1, 0..300, status)[0].1.contains("was rolled back from revision 2"));
    assert_eq!(json!(pending.sent()).to_string(), SENT_V2.trim_end());
    let current = sent::read(&[(sent::FILE.into(), SENT_V2.into())].into(), Timestamp::UNIX_EPOCH);
    for stored in [load_released().await, current] {
        assert!(stored.keys().eq(pending.sent().keys()));
        assert_eq!(play(&mut PendingNotifications::new(stored), 1, 300..9000, status), []);
    }
    assert!(
        !play(&mut PendingNotifications::new(Sent::new()), 1, 9000..9300, status)[0].1.contains("rolled back"),
        "that is history"
    );

    play(&mut pending, 0, 300..301, status);
    assert!(pending.sent().is_empty(), "the node is deleted");
}

#[test]
fn message_has_no_output_and_no_secret_of_the_spec() {
    let resource = json!({ "spec": { "source": { "install": "export API_TOKEN=planted-a" } } });
    let fault = crds::redact::container_fault("main", "CrashLoopBackOff", "planted-c");
    let mut status = failing("PodFailing");
    status.problems[0].message = format!("planted-a at https://host/planted-b: {fault}");
    let (mut pending, start) = (PendingNotifications::new(Sent::new()), Timestamp::UNIX_EPOCH);
    let topics = [topics(&key(), &status, start)];
    let [_, message] = [start, start + WAIT].map(|now| pending.next(&topics, now, |_| Some(resource.clone())));
    let text = message.unwrap().text;
    assert!(text.ends_with("[hidden] at https://host: container `main`: CrashLoopBackOff: [hidden]"), "{text}");
}

/// Returns the status of a validator that has been held since second 0.
fn held(reason: HoldReason, second: i64) -> WorkloadStatus {
    let hold = Hold::new(reason, "id".into(), "user@host".into(), Timestamp::UNIX_EPOCH);
    let conditions = vec![condition("Ready", "False", reason.name()), condition("Held", "True", reason.name())];
    let status = WorkloadStatus { holds: vec![hold.status()], conditions, ..WorkloadStatus::default() };
    WorkloadStatus { problems: problems::rank(&status, true, Timestamp::from_second(second).unwrap()), ..status }
}

#[test]
fn hold_is_news_once_after_an_hour_or_when_it_fails() {
    for (reason, minutes) in [
        (HoldReason::BackingUp, &[63][..]),
        (HoldReason::WaitingForData, &[63]),
        (HoldReason::RestoreUnconfirmed, &[63]),
        (HoldReason::Restoring, &[18]),
        (HoldReason::RestoringStore, &[18]),
        (HoldReason::MigrationReverted, &[]),
    ] {
        let messages =
            play(&mut PendingNotifications::new(Sent::new()), 1, 0..10_000, |_, second| held(reason, second));
        assert_eq!(messages.iter().map(|(second, _)| second / 60).collect::<Vec<_>>(), minutes, "{reason:?}");
    }
}
