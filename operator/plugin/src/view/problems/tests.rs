use crds::v1alpha1::NeuronStatus;
use crds::v1alpha1::conditions::{self as c, reason};
use serde_json::{Value, json};

use super::*;
use crate::view::summary::Summary;

pub(crate) const NOW: Timestamp = Timestamp::constant(1_800_000_000, 0);

/// Returns a validator with weights of this age, whose conditions are normal except for `unusual`.
pub(crate) fn validator(age_blocks: u64, unusual: &[(&str, &str, &str)]) -> Workload {
    let normal = [(c::READY, "True", reason::AS_EXPECTED), (c::WEIGHTS_CURRENT, "True", reason::AS_EXPECTED)];
    let condition = |(type_, status, reason): &(&str, &str, &str)| json!({ "type": type_, "status": status, "reason": reason, "message": "text", "lastTransitionTime": NOW });
    let neuron = NeuronStatus {
        last_weights_time: Some(k8s_openapi::apimachinery::pkg::apis::meta::v1::Time(
            NOW - std::time::Duration::from_secs(age_blocks * BLOCK_SECONDS),
        )),
        weights_age_blocks: Some(0),
        weights_due_block: Some(720),
        weights_age_limit_blocks: Some(2500),
        activity_cutoff_blocks: Some(5000),
        ..NeuronStatus::default()
    };
    let status = json!({
        "conditions": unusual.iter().chain(&normal).map(condition).collect::<Value>(),
        "netuid": 7, "neuron": neuron, "pod": { "name": "validator-a" }, "watchdog": { "intervalBlocks": 360, "appliedBlock": 0 },
    });
    let workload = json!({ "kind": "Validator", "metadata": { "name": "a", "namespace": "team" }, "status": status });
    serde_json::from_value(workload).expect("the node is valid")
}

fn verdict(workload: &Workload) -> (Health, Vec<String>) {
    let problems = of(workload, NOW);
    (health(&problems), problems.into_iter().map(|problem| problem.reason).collect())
}

#[test]
fn weights_become_late_without_a_new_status() {
    assert_eq!(verdict(&validator(720, &[])), (Health::Ok, vec![]));
    assert_eq!(verdict(&validator(721, &[])), (Health::Warning, vec![WEIGHTS_LATE.into()]));
    assert_eq!(verdict(&validator(5001, &[])), (Health::Failing, vec![WEIGHTS_LATE.into()]));
}

#[test]
fn first_pod_has_an_image_before_it_has_a_revision() {
    let mut workload = validator(1, &[]);
    workload.status.pod.as_mut().unwrap().image = Some("registry.example/subnet:1".into());
    assert_eq!(Summary::of(&workload, NOW).image.as_deref(), Some("registry.example/subnet:1"));
}

#[test]
fn verdict_of_the_operator_holds_until_the_weights_are_due() {
    let mut workload = validator(720, &[]);
    workload.status.phase = Some(crds::v1alpha1::Phase::Working);
    workload.status.problems = vec![Problem::new(Health::Warning, "OfANewerOperator", "")];
    workload.status.neuron.as_mut().unwrap().weights_due_time = serde_json::from_value(json!(NOW)).unwrap();
    assert_eq!(verdict(&workload).1, ["OfANewerOperator"]);
    assert_eq!(of(&workload, NOW + START)[0].reason, WEIGHTS_LATE);
}

#[test]
fn workload_that_has_not_worked_since_its_start_or_a_rollback_says_so_first() {
    let first = |phase: &str, unusual: &[(&str, &str, &str)]| {
        let mut status = validator(1, unusual).status;
        status.phase = serde_json::from_value(json!(phase)).unwrap();
        status.watchdog = None;
        rank(&status, true, NOW).remove(0).reason
    };
    let crashes = (c::READY, "False", reason::POD_FAILING);
    assert_eq!(first("Working", &[]), NO_OWN_WEIGHTS);
    assert_eq!(first("Kept", &[crashes, (c::UP_TO_DATE, "False", reason::ROLLBACK_FAILED)]), reason::ROLLBACK_FAILED);
    let rolled_back = [crashes, (c::IMAGE_CURRENT, "False", reason::UPDATE_FAILED)];
    assert_eq!(first("RollbackOnTrial", &rolled_back), reason::UPDATE_FAILED);
    assert_eq!(first("Working", &rolled_back), reason::POD_FAILING);
}

#[test]
fn pod_that_sets_weights_without_being_ready_is_only_a_warning() {
    let first = |applied_block: u64| {
        let mut status = validator(1, &[(c::READY, "False", reason::POD_STARTING)]).status;
        status.conditions[0].last_transition_time.0 = NOW - START;
        status.watchdog = serde_json::from_value(json!({ "startedBlock": 10, "appliedBlock": applied_block })).unwrap();
        let problem = rank(&status, true, NOW).remove(0);
        (problem.health, problem.reason)
    };
    assert_eq!(first(9), (Health::Failing, reason::POD_STARTING.into()));
    assert_eq!(first(20), (Health::Warning, "ProbeFailing".into()));
}

#[test]
fn cause_comes_before_the_old_weights() {
    let stale = [(c::READY, "False", reason::WEIGHTS_STALE), (c::WEIGHTS_CURRENT, "False", reason::WEIGHTS_STALE)];
    let causes = [
        (c::SIGNING, "False", "ForeignSigner"),
        (c::SIGNING, "False", "LeaseUnreachable"),
        (c::WALLET_HOOK, "False", reason::HOOK_NOT_LOADED),
        (c::WALLET_REQUESTS, "False", reason::SIGNATURE_REFUSED),
    ];
    for cause in causes {
        let workload = validator(6000, &[stale[0], stale[1], cause]);
        assert_eq!(verdict(&workload), (Health::Failing, vec![cause.2.into(), reason::WEIGHTS_STALE.into()]));
    }
}

#[test]
fn ready_workload_can_have_a_problem() {
    let workload = validator(1, &[(c::WALLET_HOOK, "False", reason::HOOK_NOT_LOADED)]);
    assert_eq!(verdict(&workload).0, Health::Failing);
    assert_eq!(verdict(&validator(1, &[(c::UP_TO_DATE, "False", reason::ROLLED_BACK)])).0, Health::Warning);
}

#[test]
fn validator_that_stands_by_under_null_consensus_has_no_problem() {
    let workload = validator(9000, &[(c::WEIGHTS_CURRENT, "False", reason::NULL_CONSENSUS)]);
    assert_eq!(verdict(&workload), (Health::Ok, vec![]));
}

#[test]
fn worst_row_comes_first() {
    let workloads = vec![
        validator(1, &[]),
        validator(9000, &[(c::SUSPENDED, "True", reason::SUSPENDED)]),
        validator(800, &[]),
        validator(4000, &[]),
        validator(2, &[(c::READY, "False", reason::POD_FAILING)]),
        validator(6000, &[]),
    ];
    let left: Vec<_> =
        Summary::of_all(&workloads, NOW).iter().filter_map(|row| Some(row.cutoff_seconds? / 12)).collect();
    assert_eq!(left, [-1000, 4998, 1000, 4200, -4000, 4999]);
}

#[test]
fn pod_that_never_starts_is_failing() {
    let workload = validator(1, &[(c::READY, "False", reason::POD_STARTING)]);
    assert_eq!([NOW, NOW + START].map(|now| health(&of(&workload, now))), [Health::Warning, Health::Failing]);
}

#[test]
fn new_workload_gets_the_reason_why_the_chain_cannot_be_read() {
    let workload =
        validator(1, &[(c::READY, "False", reason::WAITING_FOR_CHAIN), (c::CHAIN_SYNCED, "False", "EndpointDown")]);
    assert_eq!(verdict(&workload).1, ["EndpointDown"]);
}

#[test]
fn scores_are_numbers_in_json_and_the_manual_lists_each_field() {
    let mut workload = validator(1, &[]);
    workload.status.neuron.as_mut().unwrap().vtrust = "0.7500".into();
    let row = json!(Summary::of(&workload, NOW));
    assert_eq!(row["vtrust"], 0.75);
    let manual = include_str!("../../../../../docs/reference/status.md");
    for field in row.as_object().unwrap().keys() {
        assert!(manual.contains(&format!("`{field}`")), "{field}");
    }
}
