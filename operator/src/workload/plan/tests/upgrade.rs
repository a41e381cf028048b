//! Tests pods and reservations from the releases in which a hotkey had one Lease for all subnets.

use super::*;
use crate::lifecycle::history::Entry;
use crate::workload::apply::Outcome;
use crate::workload::status::workload_status;

const EARLIER_IMAGE: &str = "example/sidecar:0";

fn shared() -> String {
    lease::name(GENESIS, None, &hotkey(1))
}

fn of_subnet() -> String {
    lease::name(GENESIS, Some(NetUid(1)), &hotkey(1))
}

fn holding() -> Observed {
    Observed { shared_reservation: Reservation::Held, ..observed() }
}

fn waiting() -> Observed {
    let holder =
        ReservationHolder { kind: "Validator".into(), namespace: "a".into(), name: "b".into(), uid: "c".into() };
    Observed { shared_reservation: Reservation::Taken(holder), ..observed() }
}

/// A pod as an earlier release created it: with the shared Lease, and without the annotation.
fn earlier_pod(workload: &Workload) -> Pod {
    running(workload, &waiting())
}

fn with_image(mut pod: Pod, image: &str) -> Pod {
    pod.annotations_mut().insert(labels::SIDECAR_IMAGE.into(), image.into());
    pod
}

/// Returns the Lease name in the sidecar's `--lease` flag.
fn lease_of(pod: &Pod) -> String {
    let args = pod.spec.as_ref().unwrap().init_containers.as_ref().unwrap()[0].args.iter().flatten();
    args.filter_map(|arg| arg.strip_prefix("--lease=default/")).collect()
}

/// Returns the Lease that the planned Role names, and whether the sidecar may update it.
fn granted(steps: &[Step]) -> Option<(String, bool)> {
    steps.iter().find_map(|step| {
        let Step::Role(role) = step else { return None };
        let right = &role.rules.as_ref().unwrap()[0];
        Some((right.resource_names.as_ref().unwrap().concat(), right.verbs.contains(&"update".into())))
    })
}

fn signing(workload: &Workload, observed: &Observed) -> (String, String) {
    let status = workload_status(workload, observed, &Outcome::default(), now());
    let signing = status.conditions.into_iter().find(|condition| condition.type_ == "Signing").unwrap();
    (signing.reason, signing.message)
}

#[test]
fn the_shared_lease_has_the_name_that_earlier_releases_gave_it() {
    assert_eq!(shared(), "signer-cd337b93577a442dac647146dccc8c840ad046ba");
}

#[test]
fn the_holder_keeps_its_pod_and_the_shared_lease_until_its_next_pod() {
    let workload = validator(|_| {});
    let mut pod = earlier_pod(&workload);
    let first = steps(&workload, &Observed { pod: Some(pod.clone()), ..holding() });
    assert_eq!(kinds(&first), [&LASTING[..], &["patch pod"]].concat(), "the annotation comes before the release");
    assert_eq!(granted(&first), Some((shared(), true)));
    let annotation = json!({ "metadata": { "annotations": { labels::LEASE: shared() } } });
    assert_eq!(first.last(), Some(&Step::PatchPod(annotation)));

    pod.annotations_mut().insert(labels::LEASE.into(), shared());
    let released = Observed { pod: Some(pod), ..observed() };
    assert_eq!(kinds(&steps(&workload, &released)), LASTING);
    assert_eq!(granted(&steps(&workload, &released)), Some((shared(), true)));

    let edited = validator(|value| value["spec"]["template"]["spec"]["containers"][0]["image"] = json!("a:2"));
    let replacing = steps(&edited, &released);
    assert_eq!(kinds(&replacing), [&LASTING[..], &["replace pod"]].concat());
    assert_eq!(granted(&replacing), Some((shared(), true)), "the replacement may have to wait");
    assert_eq!(granted(&steps(&edited, &observed())), Some((of_subnet(), true)));
    assert_eq!(lease_of(&running(&edited, &observed())), of_subnet());
}

#[test]
fn the_shared_reservation_stays_while_an_earlier_sidecar_runs_or_can_return() {
    let releases = |workload: &Workload, pod: Option<&str>, last_good: &str| {
        let made = |image| with_image(running(&validator(|_| {}), &holding()), image);
        let working = Some(Working { pod: made(last_good).into(), ..Working::default() });
        let history = History { working, ..History::default() };
        let release = Step::Release { name: reservation::name(GENESIS, None, &hotkey(1)), uid: None };
        steps(workload, &Observed { pod: pod.map(made), history, ..holding() }).contains(&release)
    };
    let workload = validator(|_| {});
    assert!(releases(&workload, Some(IMAGE), IMAGE));
    assert!(!releases(&workload, Some(EARLIER_IMAGE), IMAGE));
    assert!(!releases(&workload, Some(IMAGE), EARLIER_IMAGE), "the new sidecar can be rolled back");
    assert!(!releases(&workload, None, EARLIER_IMAGE));
    assert!(releases(&validator(|value| value["spec"]["suspend"] = json!(true)), None, EARLIER_IMAGE));
    let pinned = validator(|value| value["spec"]["sidecar"]["image"] = json!(EARLIER_IMAGE));
    assert!(!releases(&pinned, None, IMAGE), "the next pod has an earlier sidecar");
}

#[test]
fn another_workload_signs_nothing_while_the_shared_reservation_exists() {
    let workload = validator(|_| {});
    let first = steps(&workload, &waiting());
    assert_eq!(kinds(&first), ["service account", "role", "role binding", "service", "claim", "create pod"]);
    assert_eq!(granted(&first), Some((shared(), false)));

    let running = Observed { pod: Some(earlier_pod(&workload)), ..waiting() };
    assert_eq!(kinds(&steps(&workload, &running)), ["service account", "role binding", "service", "claim"]);
    let (reason, message) = signing(&workload, &running);
    assert_eq!(reason, "HotkeyShared");
    let command = format!("kubectl delete hotkeyreservation {}", reservation::name(GENESIS, None, &hotkey(1)));
    assert!(message.contains("Validator a/b") && message.contains(&command), "{message}");
}

#[test]
fn a_pod_without_a_lease_is_replaced_and_never_gets_the_shared_one() {
    let workload = validator(|_| {});
    let all =
        steps(&workload, &Observed { pod: Some(with_image(earlier_pod(&workload), EARLIER_IMAGE)), ..observed() });
    assert_eq!(kinds(&all), ["service account", "role binding", "service", "claim", "replace pod"]);
    let Some(Step::Disrupt(disruption)) = all.last() else { panic!("{all:?}") };
    let DisruptionMethod::ReplacePod { pod, .. } = &disruption.method else { panic!("{disruption:?}") };
    assert_eq!((disruption.reason, lease_of(pod)), (DisruptionReason::Repair, of_subnet()));
}

#[test]
fn a_pod_with_a_mounted_wallet_stays_without_a_lease() {
    let workload = validator(|value| value["spec"]["wallet"] = json!({ "mode": "Mounted" }));
    let all = steps(&workload, &Observed { pod: Some(earlier_pod(&workload).facts().read()), ..observed() });
    assert!(!all.iter().any(|step| step.phase() == ApplyPhase::Pod), "{:?}", kinds(&all));
}

#[test]
fn a_rolled_back_pod_gets_the_lease_that_its_role_names() {
    let bad = validator(|value| value["spec"]["template"]["spec"]["containers"][0]["image"] = json!("typo"));
    let failure = Entry {
        revision: Revision::of(&earlier_pod(&bad)),
        outcome: crds::v1alpha1::Outcome::Final,
        ..Entry::default()
    };
    let working = Some(Working { pod: earlier_pod(&validator(|_| {})).into(), ..Working::default() });
    let known = Observed { history: History { entries: vec![failure], working, ..History::default() }, ..observed() };
    let pod = running(&bad, &known);
    assert_eq!(pod.spec.as_ref().unwrap().containers[0].image.as_deref(), Some("example/validator:1"));
    assert_eq!(lease_of(&pod), of_subnet());
    let all = steps(&bad, &Observed { pod: Some(pod), ..known });
    assert_eq!((kinds(&all), granted(&all)), (LASTING.to_vec(), Some((of_subnet(), true))));
}

#[test]
fn an_edited_annotation_gives_no_right_to_another_lease() {
    let workload = validator(|_| {});
    let mut pod = running(&workload, &observed());
    pod.annotations_mut().insert(labels::LEASE.into(), "mycelium-operator".into());
    assert_eq!(granted(&steps(&workload, &Observed { pod: Some(pod), ..observed() })), None);
}
