use super::*;
use crate::fixtures::key;

const OLD: &str = "m1 sidecar:1";
const NEW: &str = "m1 sidecar:2";

fn at(second: i64) -> Timestamp {
    Timestamp::from_second(second).unwrap()
}

fn workload(shared: &str, proof: Proof) -> CanaryState {
    let proven = Some((shared.into(), proof));
    CanaryState {
        running: shared.into(),
        proven,
        failed: None,
        required: proof,
        is_judged: true,
        health: Health::Works,
        changes: MinerChanges::default(),
    }
}

fn upgrade() -> DisruptionRequest {
    DisruptionRequest { reason: DisruptionReason::Upgrade, revision: NEW.into(), since: at(0) }
}

fn report() -> Report {
    let (network, pod) = ("default".into(), PodState::Ready);
    Report { network, hotkey: None, pod, ready_since: None, is_idle: false, cordoned: false, standbys: Vec::new() }
}

fn participant<'a>(key: &'a WorkloadKey, report: &'a Report, canary_state: &'a CanaryState) -> Participant<'a> {
    Participant { key, report, canary_state, request: None, granted: None, excused: None }
}

/// Returns the condition reason with which an upgrade request of `own` must wait at `second`, or `None` if it may go.
/// The cluster has one other workload.
fn reason_to_wait(
    own: &CanaryState,
    other: &CanaryState,
    granted: Option<&DisruptionRequest>,
    second: i64,
) -> Option<&'static str> {
    let keys = [key(), WorkloadKey { name: "other".into(), ..key() }];
    let report = report();
    let request = upgrade();
    let own = Participant { request: Some(&request), ..participant(&keys[0], &report, own) };
    let other = Participant { granted, ..participant(&keys[1], &report, other) };
    let canaries = Canaries::new([Participant { ..own }, other].into_iter(), at(second));
    canaries.wait_reason(&own, Known { cluster: true, network: true }).map(|(reason, _)| reason)
}

#[test]
fn one_workload_goes_first_and_the_others_follow_its_result() {
    let old = workload(OLD, Proof::Weights);
    assert_eq!(reason_to_wait(&old, &old, None, 0), None);
    assert_eq!(reason_to_wait(&old, &old, Some(&upgrade()), 1), Some("AwaitingCanary"), "its pod shows nothing yet");
    // The other Network has other settings.
    let other = workload("m7 sidecar:1", Proof::Weights);
    let trying = CanaryState { running: "m7 sidecar:2".into(), ..other.clone() };
    assert_eq!(reason_to_wait(&old, &trying, None, 9000), Some("AwaitingCanary"));
    assert_eq!(
        reason_to_wait(&old, &CanaryState { is_judged: false, ..trying }, None, 9000),
        None,
        "it would never finish"
    );
    assert_eq!(
        reason_to_wait(&old, &CanaryState { failed: Some("m7 sidecar:2".into()), ..other }, None, 9000),
        Some("HeldBack")
    );
    assert_eq!(reason_to_wait(&old, &workload("m7 sidecar:2", Proof::Weights), None, 9000), None);
}

#[test]
fn only_weights_convince_a_validator_that_sets_weights() {
    let (key, report, miner) = (key(), report(), workload(NEW, Proof::Axon));
    let canaries = Canaries::new([participant(&key, &report, &miner)].into_iter(), at(0));
    assert!(!canaries.cleared_for(Proof::Weights).contains("sidecar:2"));
    assert!(canaries.cleared_for(Proof::Axon).contains("sidecar:2"));
}

#[test]
fn a_whole_revision_that_has_failed_holds_back_although_its_parts_are_proven() {
    let (old, proven) = (workload(OLD, Proof::Weights), workload(NEW, Proof::Weights));
    assert_eq!(
        reason_to_wait(&old, &CanaryState { failed: Some(NEW.into()), ..proven.clone() }, None, 0),
        Some("HeldBack")
    );
    assert_eq!(reason_to_wait(&old, &CanaryState { failed: Some("m1 sidecar:3".into()), ..proven }, None, 0), None);
}

#[test]
fn a_workload_that_does_not_work_is_the_last_choice_for_the_first_try() {
    let old = workload(OLD, Proof::Weights);
    let idle = CanaryState { health: Health::Idle, ..old.clone() };
    assert_eq!(
        [reason_to_wait(&idle, &old, None, 299), reason_to_wait(&idle, &old, None, 300)],
        [Some("AwaitingCanary"), None]
    );
    assert_eq!(
        reason_to_wait(&CanaryState { is_judged: false, ..old.clone() }, &old, None, 9000),
        Some("AwaitingCanary")
    );
    let unproven =
        |health| reason_to_wait(&CanaryState { proven: None, health, ..old.clone() }, &old, Some(&upgrade()), 0);
    assert_eq!([Health::Down, Health::Idle].map(unproven), [None, Some("AwaitingCanary")]);
}
