use std::sync::Arc;

use k8s_openapi::api::core::v1::{Pod, PodStatus as CorePodStatus};
use serde_json::json;
use sidecar_util::http::{SignerStatus, SnapshotsStatus};

use super::*;
use crate::fixtures::{bad_hotkey_file, hotkey, metagraph, network, observed, status_body, validator};
use crate::probes::chains::Problem;
use crate::workload::observe::FileCause;

fn ready_pod() -> Pod {
    pod(json!({ "phase": "Running", "conditions": [{ "type": "Ready", "status": "True" }] }))
}

fn pod(status: serde_json::Value) -> Pod {
    let status: CorePodStatus = serde_json::from_value(status).unwrap();
    Pod { status: Some(status), ..Pod::default() }
}

fn status_of(workload: &Workload, observed: &Observed) -> WorkloadStatus {
    workload_status(workload, observed, &Outcome::default(), Timestamp::UNIX_EPOCH)
}

fn check(status: &WorkloadStatus, type_: &str, expected: (&str, &str)) {
    let condition = status.conditions.iter().find(|condition| condition.type_ == type_).unwrap();
    assert_eq!((condition.status.as_str(), condition.reason.as_str()), expected, "{type_}: {}", condition.message);
}

#[test]
fn a_running_registered_staked_validator_is_ready() {
    let observed =
        Observed { pod: Some(ready_pod()), sidecar: PollResult::Status(Arc::new(status_body())), ..observed() };
    let status = status_of(&validator(|_| {}), &observed);
    check(&status, c::READY, ("True", "AsExpected"));
    assert_eq!(status.observed_generation, Some(3));
    let neuron = status.neuron.unwrap();
    assert_eq!((neuron.uid, neuron.stake.as_str(), neuron.vtrust.as_str()), (0, "1000", "1.0000"));
    assert_eq!((neuron.last_weights_block, neuron.weights_age_blocks), (90, Some(10)));
}

#[test]
fn a_pod_that_has_not_worked_yet_shows_its_image() {
    let spec = json!({ "containers": [{ "name": "main", "image": "registry.example/subnet:1" }] });
    let pod = Pod { spec: serde_json::from_value(spec).unwrap(), ..ready_pod() };
    let status = status_of(&validator(|_| {}), &Observed { pod: Some(pod), ..observed() });
    assert_eq!((status.revision, status.pod.unwrap().image.as_deref()), (None, Some("registry.example/subnet:1")));
}

#[test]
fn the_time_of_the_last_weights_changes_only_with_new_weights() {
    let (mut workload, mut observed) = (validator(|_| {}), observed());
    let mut time_at = |second: i64, block: u64, weights: u64| {
        let metagraph = Arc::make_mut(observed.chain.metagraph.as_mut().unwrap());
        (metagraph.block, metagraph.neurons[0].last_update) = (block, weights);
        workload.status =
            workload_status(&workload, &observed, &Outcome::default(), Timestamp::from_second(second).unwrap());
        workload.status.neuron.clone().unwrap().last_weights_time.unwrap().0.as_second()
    };
    assert_eq!([time_at(1000, 100, 90), time_at(1050, 200, 90), time_at(1060, 201, 201)], [880, 880, 1060]);
}

#[test]
fn ready_gives_the_first_problem_to_fix() {
    let first = |observed: Observed, reason: &str| {
        check(&status_of(&validator(|_| {}), &observed), c::READY, ("False", reason));
    };
    let with_pod = || Observed { pod: Some(ready_pod()), ..observed() };
    first(Observed { network: None, ..observed() }, "NetworkNotFound");
    first(Observed { hotkey: Some(Err(bad_hotkey_file(FileCause::Missing))), ..observed() }, "SecretNotFound");
    let mut silent = with_pod();
    silent.chain.problem = Some(Problem { reason: "EndpointDown", message: "down".into() });
    first(silent, "EndpointDown");
    let mut unregistered = with_pod();
    unregistered.chain.metagraph = Some(Arc::new(metagraph(&[(2, 1000)])));
    first(unregistered, "NotRegistered");
    let mut poor = with_pod();
    poor.chain.metagraph = Some(Arc::new(metagraph(&[(1, 99)])));
    first(poor, "BelowMinimumStake");
    first(observed(), "PodStarting");
}

#[test]
fn a_spec_that_cannot_be_applied_leaves_the_running_validator_ready() {
    let running = || Observed { pod: Some(ready_pod()), ..observed() };
    for (observed, reason) in [
        (Box::new(Observed { hotkey: Some(Err(bad_hotkey_file(FileCause::Missing))), ..running() }), "SecretNotFound"),
        (
            Box::new(Observed { network: None, chain: crate::probes::chains::ChainState::default(), ..running() }),
            "NetworkNotFound",
        ),
    ] {
        let mut workload = validator(|_| {});
        workload.status = status_of(&workload, &running());
        let status = status_of(&workload, &observed);
        check(&status, c::READY, ("True", "AsExpected"));
        check(&status, c::UP_TO_DATE, ("False", reason));
        assert_eq!(status.pod.unwrap().pending.as_deref(), Some(reason));
    }
}

/// Returns the observed state of the subnet's only validator, with `change` applied to its neuron.
fn running_with(consensus: EpochConsensus, change: impl Fn(&mut Neuron)) -> Observed {
    let mut metagraph = metagraph(&[(1, 1000)]);
    metagraph.epoch_consensus = consensus;
    change(&mut metagraph.neurons[0]);
    let mut observed = Observed { pod: Some(ready_pod()), ..observed() };
    observed.chain.metagraph = Some(Arc::new(metagraph));
    observed
}

#[test]
fn a_validator_is_ready_while_its_weights_count_and_it_has_the_permit_that_the_subnet_gives() {
    use EpochConsensus::{Null, Yuma};
    let without_permit = |neuron: &mut Neuron| neuron.validator_permit = false;
    let stale = |neuron: &mut Neuron| neuron.active = false;
    let new = |neuron: &mut Neuron| neuron.last_update = neuron.registered_at;
    let idle = |neuron: &mut Neuron| (neuron.validator_permit, neuron.active) = (false, false);
    let ready = |consensus, change: &dyn Fn(&mut Neuron)| {
        status_of(&validator(|_| {}), &running_with(consensus, change)).conditions.remove(0).reason
    };
    assert_eq!(ready(Yuma, &without_permit), "NoValidatorPermit");
    assert_eq!(ready(Yuma, &stale), "WeightsStale");
    assert_eq!(ready(Yuma, &new), "AsExpected", "it has the time of the activity cutoff for its first weights");
    assert_eq!(ready(Null, &stale), "WeightsStale");
    assert_eq!(ready(Null, &idle), "AsExpected", "another validator sets the weights");
    let status = status_of(&validator(|_| {}), &running_with(Null, idle));
    check(&status, c::VALIDATOR_PERMIT, ("False", "NullConsensus"));
    check(&status, c::WEIGHTS_CURRENT, ("False", "NullConsensus"));
}

#[test]
fn a_validator_that_does_not_sign_is_not_ready() {
    let ready = |state: SignerState, reason: &str, minutes: i64| {
        let signer = SignerStatus {
            state,
            held_since: None,
            epoch: None,
            has_proved_hotkey: true,
            previous_pod: None,
            reason: reason.into(),
            detail: None,
        };
        let sidecar =
            PollResult::Status(Arc::new(sidecar_util::http::StatusBody { signer: Some(signer), ..status_body() }));
        let observed = Observed { pod: Some(ready_pod()), sidecar, ..observed() };
        let mut workload = validator(|_| {});
        workload.status = status_of(&workload, &observed);
        let later = Timestamp::from_second(minutes * 60).unwrap();
        workload_status(&workload, &observed, &Outcome::default(), later).conditions.remove(0).reason
    };
    assert_eq!(ready(SignerState::ForeignSigner, "ForeignSigner", 0), "ForeignSigner");
    assert_eq!(
        ready(SignerState::Unreachable, "ApiServerUnreachable", 9),
        "AsExpected",
        "most causes end by themselves"
    );
    assert_eq!(ready(SignerState::Unreachable, "ApiServerUnreachable", 10), "ApiServerUnreachable");
    assert_eq!(ready(SignerState::Held, "Held", 60), "AsExpected");
}

#[test]
fn failed_snapshot_has_a_condition_while_the_network_has_a_schedule() {
    let written = |snapshots: Option<SnapshotsStatus>, schedule: serde_json::Value| {
        let sidecar = PollResult::Status(Arc::new(sidecar_util::http::StatusBody { snapshots, ..status_body() }));
        let mut observed = Observed { pod: Some(ready_pod()), sidecar, ..observed() };
        let mut network = network();
        network.spec.store.snapshots = serde_json::from_value(schedule).unwrap();
        observed.network = Some(network.into());
        status_of(&validator(|_| {}), &observed)
    };
    let failed = SnapshotsStatus { problem: Some("no space".into()), ..SnapshotsStatus::default() };
    let status = written(Some(failed.clone()), json!({}));
    check(&status, c::SNAPSHOTS_WRITTEN, ("False", "SnapshotFailed"));
    check(&status, c::READY, ("True", "AsExpected"));
    check(&written(None, json!({})), c::SNAPSHOTS_WRITTEN, ("Unknown", "Unknown"));
    let status = written(Some(failed), json!(null));
    assert!(status.conditions.iter().all(|condition| condition.type_ != c::SNAPSHOTS_WRITTEN));
}

#[test]
fn a_deleted_validator_reports_its_deletion_and_keeps_its_other_values() {
    let mut workload = validator(|_| {});
    workload.status = status_of(&workload, &Observed { pod: Some(ready_pod()), ..observed() });
    let status = deleting(&workload, "the pod is terminating", Timestamp::UNIX_EPOCH);
    check(&status, c::READY, ("False", "Deleting"));
    assert_eq!(status.conditions[0].message, "the Validator is being deleted: the pod is terminating");
    assert_eq!(status.conditions[1..], workload.status.conditions[1..]);
    assert_eq!(
        deleting(
            &Workload { status: status.clone(), ..workload },
            "the pod is terminating",
            Timestamp::from_second(60).unwrap()
        ),
        status
    );
}

#[test]
fn stake_below_the_minimum_says_both_amounts() {
    let mut observed = observed();
    observed.chain.metagraph = Some(Arc::new(metagraph(&[(1, 99)])));
    let status = status_of(&validator(|_| {}), &observed);
    let condition = status.conditions.iter().find(|condition| condition.type_ == c::STAKE_SUFFICIENT).unwrap();
    assert_eq!(condition.status, "False");
    assert!(condition.message.starts_with("stake weight is 99 alpha, the Network's minimum is 100 alpha: add stake"));
}

#[test]
fn the_chains_last_words_stay_while_it_is_silent() {
    let mut workload = validator(|_| {});
    workload.status = status_of(&workload, &observed());
    let mut silent = observed();
    silent.chain = crate::probes::chains::ChainState {
        problem: Some(Problem { reason: "EndpointDown", message: "down".into() }),
        attempted: true,
        ..crate::probes::chains::ChainState::default()
    };
    let status = status_of(&workload, &silent);
    assert_eq!(status.neuron, workload.status.neuron);
    check(&status, c::CHAIN_SYNCED, ("False", "EndpointDown"));
}

#[test]
fn an_unreadable_metagraph_is_one_warning_without_figures() {
    let (mut workload, mut body) = (validator(|_| {}), status_body());
    workload.status = status_of(&workload, &observed());
    body.chain.synced = false;
    let mut unreadable = Observed { pod: Some(ready_pod()), sidecar: PollResult::Status(Arc::new(body)), ..observed() };
    unreadable.chain.metagraph = None;
    unreadable.chain.problem = Some(Problem { reason: reason::METAGRAPH_UNREADABLE, message: String::new() });
    let status = status_of(&workload, &unreadable);
    assert_eq!(status.neuron, None);
    assert_eq!(status.problems, [problems::Problem::new(problems::Health::Warning, reason::METAGRAPH_UNREADABLE, "")]);
    check(&status, c::READY, ("True", "AsExpected"));
}

#[test]
fn a_validator_shows_its_own_tier() {
    let weight = |seed, tier: &str| sidecar_util::http::WeightBody {
        hotkey: crate::fixtures::hotkey(seed),
        tier: Some(tier.into()),
        band: 0,
        stake: sidecar_util::Tao::default(),
    };
    let mut group = crate::fixtures::group_report("g", GroupRole::Follower, Some(2), 3);
    group.weights = vec![weight(2, "gold"), weight(1, "silver")];
    let body = StatusBody { group: Some(group), ..status_body() };
    let known = Observed { pod: Some(ready_pod()), sidecar: PollResult::Status(Arc::new(body)), ..observed() };
    let status = status_of(&validator(|_| {}), &known);
    assert_eq!(status.group.unwrap().tier.as_deref(), Some("silver"));
}

#[test]
fn an_operator_that_has_just_started_takes_nothing_back() {
    let mut workload = validator(|_| {});
    let mut body = status_body();
    body.group = Some(crate::fixtures::group_report("g", GroupRole::Leader, Some(1), 3));
    let known = Observed { pod: Some(ready_pod()), sidecar: PollResult::Status(Arc::new(body)), ..observed() };
    workload.status = status_of(&workload, &known);
    check(&workload.status, c::VOTER, ("True", "AsExpected"));
    let just_started = Observed {
        chain: crate::probes::chains::ChainState::default(),
        sidecar: PollResult::NotPolled,
        pod: Some(ready_pod()),
        ..observed()
    };
    assert_eq!(status_of(&workload, &just_started), workload.status);
}

#[test]
fn what_keeps_a_sidecar_from_signing_is_told_in_its_words() {
    let signer = |state: SignerState, reason: &str, detail: Option<&str>| SignerStatus {
        state,
        held_since: None,
        epoch: None,
        has_proved_hotkey: true,
        previous_pod: None,
        reason: reason.into(),
        detail: detail.map(Into::into),
    };
    let reported = |signer: Option<SignerStatus>| {
        let sidecar = PollResult::Status(Arc::new(sidecar_util::http::StatusBody { signer, ..status_body() }));
        let status = status_of(&validator(|_| {}), &Observed { sidecar, ..observed() });
        let condition = status.conditions.iter().find(|condition| condition.type_ == c::SIGNING).unwrap().clone();
        (condition.status, condition.reason, condition.message)
    };
    let expect = |status: &str, reason: &str, message: &str| (status.to_owned(), reason.to_owned(), message.to_owned());
    let held = expect("True", "AsExpected", "the sidecar holds the signing lease of the hotkey");
    assert_eq!(reported(Some(signer(SignerState::Held, "Held", None))), held);
    for (state, status) in [
        (SignerState::Starting, "Unknown"),
        (SignerState::Released, "Unknown"),
        (SignerState::Waiting, "False"),
        (SignerState::Unreachable, "False"),
        (SignerState::MessagesOnly, "False"),
        (SignerState::ForeignSigner, "False"),
    ] {
        let said = expect(status, "StorageUnavailable", "`/x` cannot be written: make it writable");
        assert_eq!(reported(Some(signer(state, &said.1, Some(&said.2)))), said, "{state:?}");
    }
    let seen = expect("True", "ForeignSignerSeen", "another process has set weights");
    assert_eq!(reported(Some(signer(SignerState::Held, &seen.1, Some(&seen.2)))), seen);
    let body =
        sidecar_util::http::StatusBody { signer: Some(signer(SignerState::Held, &seen.1, None)), ..status_body() };
    let sidecar = PollResult::Status(Arc::new(body));
    let problems = status_of(&validator(|_| {}), &Observed { sidecar, ..observed() }).problems;
    let health = problems.iter().find(|problem| problem.reason == seen.1).map(|problem| problem.health);
    assert_eq!(health, Some(crds::v1alpha1::problems::Health::Warning));
    assert_eq!(reported(None), expect("Unknown", "Unknown", "the sidecar is starting"));
    check(&status_of(&validator(|_| {}), &observed()), c::SIGNING, ("Unknown", "Unknown"));
    let silent = Observed { sidecar: PollResult::Unreachable, ..observed() };
    check(&status_of(&validator(|_| {}), &silent), c::SIGNING, ("Unknown", "SidecarUnreachable"));
}

#[test]
fn a_condition_keeps_its_time_while_its_status_stays() {
    let mut workload = validator(|_| {});
    workload.status = status_of(&workload, &observed());
    let later = Timestamp::from_second(1000).unwrap();
    let mut poor = observed();
    poor.chain.metagraph = Some(Arc::new(metagraph(&[(1, 99)])));
    let status = workload_status(&workload, &poor, &Outcome::default(), later);
    let time = |type_: &str| {
        status.conditions.iter().find(|condition| condition.type_ == type_).unwrap().last_transition_time.0
    };
    assert_eq!(time(c::REGISTERED), Timestamp::UNIX_EPOCH);
    assert_eq!(time(c::STAKE_SUFFICIENT), later);
}

#[test]
fn a_coldkey_that_does_not_own_the_hotkey_is_told() {
    let workload = validator(|value| value["spec"]["coldkey"] = json!(hotkey(5).to_string()));
    check(&status_of(&workload, &observed()), c::REGISTERED, ("False", "ColdkeyMismatch"));
}

#[test]
fn a_failing_container_is_named_with_its_last_words() {
    let waiting = json!({ "waiting": { "reason": "CrashLoopBackOff", "message": "back-off" } });
    let last = json!({ "terminated": { "exitCode": 1, "message": "{\"level\":\"INFO\"}\nhotkey file is empty\n" } });
    let container = json!({
        "name": "sidecar", "ready": false, "restartCount": 3, "image": "", "imageID": "", "state": waiting, "lastState": last,
    });
    let pod = pod(json!({ "phase": "Pending", "initContainerStatuses": [container] }));
    let status = status_of(&validator(|_| {}), &Observed { pod: Some(pod), ..observed() });
    let ready = &status.conditions[0];
    assert_eq!(
        (ready.reason.as_str(), ready.message.as_str()),
        ("PodFailing", "container `sidecar`: CrashLoopBackOff: hotkey file is empty")
    );
}

#[test]
fn a_failing_container_comes_before_its_old_weights() {
    let mut stale = metagraph(&[(1, 1000)]);
    (stale.limits.activity_cutoff, stale.neurons[0].last_update, stale.neurons[0].active) = (10, 1, false);
    let mut observed = observed();
    observed.chain.metagraph = Some(Arc::new(stale));
    check(&status_of(&validator(|_| {}), &observed), c::READY, ("False", "WeightsStale"));

    let waiting = json!({ "waiting": { "reason": "ImagePullBackOff" } });
    observed.pod = Some(pod(json!({ "containerStatuses": [{ "name": "main", "state": waiting }] })));
    check(&status_of(&validator(|_| {}), &observed), c::READY, ("False", "PodFailing"));
}

#[test]
fn a_validator_without_a_pod_reports_what_the_api_server_rejected() {
    let outcome =
        Outcome { rejected: Some("apply Pod: spec.containers[0].image: Required value".into()), ..Outcome::default() };
    let status = workload_status(&validator(|_| {}), &observed(), &outcome, Timestamp::UNIX_EPOCH);
    check(&status, c::INVALID_SPEC, ("False", "AsExpected"));
    check(&status, c::UP_TO_DATE, ("False", "RejectedByApiServer"));
    check(&status, c::READY, ("False", "RejectedByApiServer"));
}

#[test]
fn a_refused_edit_leaves_a_running_validator_ready() {
    let observed =
        Observed { pod: Some(ready_pod()), sidecar: PollResult::Status(Arc::new(status_body())), ..observed() };
    let outcome = Outcome { rejected: Some("cannot replace Pod: no such volume".into()), ..Outcome::default() };
    let status = workload_status(&validator(|_| {}), &observed, &outcome, Timestamp::UNIX_EPOCH);
    check(&status, c::UP_TO_DATE, ("False", "RejectedByApiServer"));
    check(&status, c::READY, ("True", "AsExpected"));
}

#[test]
fn blocks_alone_are_written_once_a_tempo() {
    let mut workload = validator(|_| {});
    workload.status = status_of(&workload, &observed());
    let at = |block: u64, stake: u64, axon: bool| {
        let mut observed = observed();
        let mut metagraph = metagraph(&[(1, stake)]);
        metagraph.block = block;
        if axon {
            metagraph.neurons[0].axon = Some(sidecar_util::Axon {
                ip: [10, 0, 0, 1].into(),
                port: 8091,
                protocol: 0.into(),
                version: 1,
                block,
            });
        }
        observed.chain.metagraph = Some(Arc::new(metagraph));
        status_of(&workload, &observed)
    };
    let old = at(100, 1000, false);
    assert!(!worth_writing(&old, &old, Some(40)));
    assert!(!worth_writing(&old, &at(120, 1001, false), Some(40)), "stake that stays sufficient can wait");
    assert!(worth_writing(&old, &at(140, 1001, false), Some(40)));
    assert!(worth_writing(&old, &at(101, 1000, true), Some(40)), "an axon is written at once");
    assert!(worth_writing(&old, &at(101, 99, false), Some(40)), "stake that no longer suffices is written at once");
}

#[test]
fn only_relevant_chain_changes_trigger_a_workload() {
    let mut workload = validator(|_| {});
    workload.status = status_of(&workload, &observed());
    let minimum = network().spec.minimum_stake.0;
    let wakes = |block: u64, stakes: &[(u8, u64)]| {
        let mut metagraph = metagraph(stakes);
        metagraph.block = block;
        chain_changed(&workload.status, metagraph.by_hotkey(&hotkey(1)), &metagraph, minimum)
    };
    assert!(!wakes(101, &[(1, 1000)]));
    let next_epoch = Metagraph { block: 101, last_step: 101, ..metagraph(&[(1, 1000)]) };
    assert!(
        chain_changed(&workload.status, next_epoch.neurons.first(), &next_epoch, minimum),
        "the week needs each epoch"
    );
    assert!(wakes(101, &[(1, 99)]), "below the minimum");
    assert!(wakes(101, &[(2, 1000)]), "no longer registered");
    assert!(wakes(140, &[(1, 1000)]), "a tempo later");
}

#[test]
fn rank_leaves_out_validators_and_the_burnt_share_of_the_owner() {
    let mut chain = metagraph(&[(1, 0), (2, 0), (3, 0), (4, 0), (5, 0)]);
    for (neuron, emission) in chain.neurons.iter_mut().zip(["9", "8", "2", "0.5", "0"]) {
        neuron.emission = emission.parse().unwrap();
    }
    (chain.neurons[0].coldkey, chain.neurons[1].dividends) = ([7; 32].into(), sidecar_util::Score(1));
    chain.market = sidecar_util::Market {
        price: "0.01".parse().unwrap(),
        owner: Some([7; 32].into()),
        ..sidecar_util::Market::default()
    };
    let all: Vec<_> = chain.neurons.iter().map(|neuron| neuron_status(neuron, &chain)).collect();
    assert_eq!(all.iter().map(|one| one.rank).collect::<Vec<_>>(), [None, None, Some(1), Some(2), None]);
    chain.neurons[0].incentive = sidecar_util::Score::from_f64(0.75);
    let earnings = chain.earnings(&chain.neurons[3]);
    assert_eq!(
        [earnings.other_miners_per_day, earnings.other_validators_per_day].map(|alpha| alpha.to_string()),
        ["360", "1440"]
    );
    assert_eq!(earnings.burn, chain.neurons[0].incentive);
    // A day has 180 epochs of 40 blocks.
    let NeuronStatus { alpha_per_day, tao_per_day, paid_miners, .. } = &all[3];
    assert_eq!((alpha_per_day.as_deref(), tao_per_day.as_deref(), *paid_miners), (Some("90"), Some("0.9"), Some(2)));
}
