use std::sync::Arc;

use crds::v1alpha1::conditions as c;
use jiff::Timestamp;
use serde_json::{Value, json};
use sidecar_util::{MechanismColumns, Score};

use super::*;
use crate::fixtures::{metagraph, observed, status_body, validator};
use crate::probes::sidecars::PollResult;
use crate::workload::apply::Outcome;
use crate::workload::status::{workload_status, worth_writing};

/// Returns a subnet at block 100 with an activity cutoff of 50. The arguments are the blocks of the validator's last
/// weights in its two mechanisms.
fn with_updates(first: u64, second: u64) -> Observed {
    let mut metagraph = metagraph(&[(1, 1000)]);
    metagraph.limits.activity_cutoff = 50;
    metagraph.neurons[0].last_update = first;
    metagraph.other_mechanisms = vec![MechanismColumns {
        last_update: vec![second],
        incentive: vec![Score(u16::MAX)],
        share: Score(u16::MAX / 2),
    }];
    let mut observed = observed();
    observed.chain.metagraph = Some(Arc::new(metagraph));
    observed
}

/// Returns a validator with current weights, and a sidecar whose status has these extra fields.
fn with_sidecar(fields: Value) -> Observed {
    let mut body = json!(status_body());
    body["neuron"] = json!(metagraph(&[(1, 1000)]).neurons[0]);
    let object = body.as_object_mut().unwrap();
    object.extend(serde_json::from_value::<serde_json::Map<_, _>>(fields).unwrap());
    Observed { sidecar: PollResult::Status(Arc::new(serde_json::from_value(body).unwrap())), ..with_updates(90, 90) }
}

fn with_results(applied_block: Option<u64>, lost_block: Option<u64>) -> Observed {
    let lost = |block| {
        json!({
            "block": block, "reveal_block": 80, "reveal_round": 7, "state": "lost", "problem": "dropped", "reason": "DuplicateUids",
        })
    };
    let second = json!({
        "mechanism": 1, "next_weights_block": 0, "incentive": 0, "applied_block": applied_block, "lost_commit": lost_block.map(lost),
    });
    with_sidecar(json!({"mechanisms": [MechanismStatus::default(), second]}))
}

/// Updates the workload's status, and returns the reason and message of `WeightsCurrent`.
fn reconcile(workload: &mut Workload, observed: &Observed) -> (String, String) {
    workload.status = workload_status(workload, observed, &Outcome::default(), Timestamp::UNIX_EPOCH);
    let condition = workload.status.conditions.iter().find(|condition| condition.type_ == c::WEIGHTS_CURRENT).unwrap();
    (condition.reason.clone(), condition.message.clone())
}

#[test]
fn registration_is_not_reported_as_the_last_weights() {
    let mut observed = with_updates(0, 0);
    Arc::make_mut(observed.chain.metagraph.as_mut().unwrap()).neurons[0].active = false;
    let (reason, message) = reconcile(&mut validator(|_| {}), &observed);
    assert_eq!(reason, reason::WEIGHTS_STALE);
    assert_eq!(message, "the hotkey has not set weights since its registration: set weights");
}

#[test]
fn each_mechanism_with_weights_must_be_current() {
    let mut workload = validator(|_| {});
    assert_eq!(reconcile(&mut workload, &with_updates(0, 0)).0, reason::WEIGHTS_NEVER_SET);
    assert_eq!(reconcile(&mut workload, &with_updates(0, 90)).0, reason::AS_EXPECTED);
    let (reason, message) = reconcile(&mut workload, &with_updates(90, 20));
    assert_eq!(reason, reason::WEIGHTS_STALE);
    assert!(message.starts_with("mechanism 1: the last weights were set at block 20"), "{message}");
    let neuron = workload.status.neuron.as_ref().unwrap();
    assert_eq!((neuron.weights_age_blocks, neuron.mechanisms[0].weights_age_blocks), (Some(80), Some(10)));
    assert_eq!((neuron.mechanisms[1].active, neuron.mechanisms[1].incentive.as_str()), (false, "1.0000"));

    let mut later = workload.status.clone();
    later.neuron.as_mut().unwrap().mechanisms[0].weights_age_blocks = Some(11);
    assert!(!worth_writing(&workload.status, &later, Some(40)), "an age changes with every block");
}

#[test]
fn mechanism_that_pays_nothing_is_ignored_unless_it_is_the_only_one_with_weights() {
    let with_share = |share: u16, mut observed: Observed| {
        Arc::make_mut(observed.chain.metagraph.as_mut().unwrap()).other_mechanisms[0].share = Score(share);
        reconcile(&mut validator(|_| {}), &observed).0
    };
    assert_eq!(with_share(0, with_updates(90, 20)), reason::AS_EXPECTED);
    assert_eq!(with_share(u16::MAX, with_updates(20, 90)), reason::AS_EXPECTED);
    assert_eq!(with_share(u16::MAX - 1, with_updates(20, 90)), reason::WEIGHTS_STALE);
    assert_eq!(with_share(0, with_updates(0, 20)), reason::WEIGHTS_STALE);
    assert_eq!(with_share(0, with_results(Some(30), Some(70))), reason::AS_EXPECTED);
}

#[test]
fn lost_commit_stays_on_record_until_newer_weights_are_applied() {
    let mut workload = validator(|_| {});
    let lost = (reason::COMMIT_LOST.to_owned(), "mechanism 1: dropped".to_owned());
    assert_eq!(reconcile(&mut workload, &with_results(Some(30), Some(70))), lost);
    assert_eq!(reconcile(&mut workload, &with_updates(90, 90)), lost, "the pod restarts");
    assert_eq!(reconcile(&mut workload, &with_results(None, None)), lost, "the new sidecar has no result yet");
    assert_eq!(workload.status.lost_commits[0].reason.as_deref(), Some("DuplicateUids"));
    assert_eq!(reconcile(&mut workload, &with_results(Some(90), None)).0, reason::AS_EXPECTED);
    assert_eq!(workload.status.lost_commits, []);
}

#[test]
fn unsupported_runtime_has_the_message_of_the_sidecar() {
    let observed = with_sidecar(json!({"submissions": {"open": 0, "unsupported": "has no Tempo"}}));
    let expected = (reason::RUNTIME_UNSUPPORTED.to_owned(), "has no Tempo".to_owned());
    assert_eq!(reconcile(&mut validator(|_| {}), &observed), expected);
}
