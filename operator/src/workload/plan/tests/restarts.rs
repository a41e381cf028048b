//! Tests that neither the kubelet's restart delay nor a reboot changes which releases pass their trial.

use crds::v1alpha1::{Phase, Proof};

use super::trial::{Effect, NO_WEIGHTS, Run};
use super::*;
use crate::fixtures::condition;
use crate::model::kube_node::KubeNode;
use crate::workload::status::workload_status;

/// The longest restart delay in seconds, by default and on a k3s that Mycelium has installed.
const DEFAULT_DELAY: u64 = 300;
const SHORT_DELAY: u64 = 10;

fn time(second: u64) -> Timestamp {
    now() + Duration::from_secs(second)
}

fn has_failed(run: &Run) -> bool {
    run.observed.history.entries.iter().any(|entry| entry.failures > 0)
}

/// Gives the pod a container's status, reconciles at `second`, and applies the patches of its annotations.
fn report(run: &mut Run, container: &Value, since: u64, second: u64) {
    let ready = if container["ready"] == true { "True" } else { "False" };
    let conditions = json!([{ "type": "Ready", "status": ready, "lastTransitionTime": time(since) }]);
    let status = json!({ "phase": "Running", "conditions": conditions, "containerStatuses": [container] });
    run.observed.pod.as_mut().unwrap().status = serde_json::from_value(status).unwrap();
    for step in run.settle(second).steps {
        let Step::PatchPod(patch) = step else { continue };
        let annotations = run.observed.pod.as_mut().unwrap().annotations_mut();
        match patch["metadata"]["annotations"].get(labels::CRASHES) {
            Some(Value::String(text)) => annotations.insert(labels::CRASHES.into(), text.clone()),
            Some(_) => annotations.remove(labels::CRASHES),
            None => None,
        };
    }
}

/// Runs a program for up to `until` seconds, and returns the second at which its trial fails. `program` maps the start
/// of a run to its duration and exit code. The operator reconciles at each start and exit, and twice a minute.
fn fails_at(run: &mut Run, delay_max: u64, until: u64, program: impl Fn(u64) -> (u64, i32)) -> Option<u64> {
    let (mut start, mut delay, mut restarts, mut last) = (0, 0, 0, json!(null));
    while start < until {
        let (seconds, code) = program(start);
        let running = json!({
            "name": "main", "ready": true, "restartCount": restarts,
            "state": { "running": { "startedAt": time(start) } }, "lastState": { "terminated": last },
        });
        let end = start + seconds;
        for second in (start..end.min(until)).step_by(30) {
            report(run, &running, start, second);
            if has_failed(run) {
                return Some(second);
            }
        }
        if end >= until {
            break;
        }

        if seconds > 600 {
            delay = 0;
        }
        last = json!({ "exitCode": code, "reason": "Error", "startedAt": time(start), "finishedAt": time(end) });
        for second in (end..=end + delay).step_by(30) {
            // The kubelet only reports the backoff when it next looks at the pod.
            let state = if second == end {
                json!({ "terminated": last })
            } else {
                json!({ "waiting": { "reason": "CrashLoopBackOff" } })
            };
            let ended = json!({
                "name": "main", "ready": false, "restartCount": restarts,
                "state": state, "lastState": { "terminated": last },
            });
            report(run, &ended, end, second);
            if has_failed(run) {
                return Some(second);
            }
        }
        start = end + delay;
        delay = (delay * 2).clamp(10, delay_max);
        restarts += 1;
    }
    None
}

#[test]
fn short_restart_delay_fails_a_crashing_release_but_never_sooner() {
    for (seconds, latest) in [(2, 320), (20, 350), (45, 500), (120, 1200)] {
        let [default, short] = [DEFAULT_DELAY, SHORT_DELAY]
            .map(|delay| fails_at(&mut Run::with_edited_image(), delay, 1500, |_| (seconds, 1)).unwrap());
        assert!(default <= short && short <= latest, "runs of {seconds} s: {default} s and {short} s");
    }
}

#[test]
fn crashes_that_add_up_do_not_fail_a_good_release() {
    let result = |program: fn(u64) -> (u64, i32)| fails_at(&mut Run::with_edited_image(), SHORT_DELAY, 1300, program);
    assert_eq!(result(|_| (70, 0)), None, "exits after each round");
    assert_eq!(result(|start| if start < 280 { (2, 1) } else { (2000, 0) }), None, "is refused at first");
    let twice = |start| if (200..800).contains(&start) || start > 1050 { (700, 1) } else { (2, 1) };
    assert_eq!(result(twice), None, "is refused again after a long run");
}

#[test]
fn crashes_during_an_outage_of_the_chain_do_not_count() {
    let mut run = Run::with_edited_image();
    let mut synced = condition("ChainSynced", "True", "AsExpected");
    synced.last_transition_time.0 = time(400);
    run.workload.status.conditions.push(synced);
    assert!(matches!(fails_at(&mut run, SHORT_DELAY, 800, |_| (2, 1)), Some(700..720)));
}

#[test]
fn crash_loop_is_reported_while_the_container_briefly_runs() {
    let reason_after = |seconds: u64| {
        let mut run = Run::new("example/validator:1", Proof::Weights, &json!({}));
        // The last run starts at second 122.
        fails_at(&mut run, SHORT_DELAY, 123, |_| (2, 1));
        let status = workload_status(&run.workload, &run.observed, &<_>::default(), time(122 + seconds));
        status.conditions.into_iter().find(|condition| condition.type_ == "Ready").unwrap().reason
    };
    assert_eq!(reason_after(1), reason::POD_FAILING);
    assert_ne!(reason_after(60), reason::POD_FAILING);
}

fn server(is_up: bool, since: u64) -> KubeNode {
    let mut server = KubeNode { name: "server".into(), ..KubeNode::default() };
    if is_up {
        server.ready_since = Some(time(since));
    } else {
        server.silent_since = Some(time(since));
    }
    server
}

fn schedule(run: &mut Run, kube_node: KubeNode) {
    run.observed.pod.as_mut().unwrap().spec.as_mut().unwrap().node_name = Some(kube_node.name.clone());
    run.observed.placement.kube_nodes = vec![kube_node];
}

#[test]
fn release_returns_after_a_graceful_shutdown_and_is_not_blamed() {
    let mut run = Run::with_edited_image();
    run.workload.spec.failover.enabled = false;
    run.settle(0);
    schedule(&mut run, server(false, 0));
    run.observed.pod.as_mut().unwrap().status.as_mut().unwrap().phase = Some("Failed".into());
    assert!(kinds(&run.settle(0).steps).contains(&"remove pod"));

    let mut pod = run.next_pod().unwrap();
    assert_eq!(pod.spec.as_ref().unwrap().containers[0].image.as_deref(), Some("example/validator:2"));
    pod.metadata.creation_timestamp = serde_json::from_value(json!(time(0))).unwrap();
    pod.status =
        serde_json::from_value(json!({ "conditions": [{ "type": "PodScheduled", "status": "False" }] })).unwrap();
    run.observed.pod = Some(pod);
    // The server is back after 20 minutes, and the scheduler has yet to notice.
    for second in (0..1800).step_by(60) {
        run.observed.placement.active.sidecar.home =
            Some(if second < 1200 { server(false, 0) } else { server(true, 1200) });
        run.settle(second);
        assert!(!has_failed(&run), "after {second} s");
    }
    run.settle(1800);
    assert!(has_failed(&run), "the pod does not fit on the server");
}

#[test]
fn crashes_just_after_a_reboot_do_not_count() {
    let mut run = Run::with_edited_image();
    schedule(&mut run, server(true, 0));
    assert_eq!(fails_at(&mut run, DEFAULT_DELAY, 600, |start| if start < 150 { (2, 1) } else { (600, 0) }), None);
}

#[test]
fn blocks_during_a_reboot_do_not_count() {
    let mut run = Run::with_edited_image();
    run.workload.spec.failover.enabled = false;
    run.reconcile_at_block(100);
    schedule(&mut run, server(false, 0));
    run.chain().block = 150;
    assert_eq!(run.settle(0).lifecycle.phase, Some(Phase::Lost));
    schedule(&mut run, server(true, 0));
    let effects = [200, 259, 260].map(|block| run.reconcile_at_block(block));
    assert_eq!(effects, [Effect::None, Effect::None, Effect::failed(NO_WEIGHTS)]);
}
