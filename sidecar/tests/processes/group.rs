//! Tests three validators whose sidecars form a group.

use serde_json::json;
use sidecar_util::config::{GroupConfig, NetworkConfig};
use sidecar_util::consensus::ConsensusBody;
use sidecar_util::http::{
    EntryReason, EntryState, GroupRole, GroupStatus, SignerState, StatusBody, ValidatorsBody, VerifyBody,
};

use super::chain::Devchain;
use super::pod::{Pod, network_of_group};
use super::signer::{set_weights, state};
use super::until;

/// Keys and stakes, in the expected order of leadership.
const STAKES: [(u8, u64); 3] = [(1, 50_000), (2, 9_000), (3, 2_000)];

fn start(chain: &Devchain) -> Vec<Pod> {
    let mut pods: Vec<Pod> = STAKES.iter().map(|(id, _)| Pod::new("validator", *id)).collect();
    let described = network_of_group(chain, &pods);
    for pod in &mut pods {
        pod.configure(&described);
        pod.run();
    }
    for pod in &pods {
        pod.until("three voters", |status| status.group.as_ref().is_some_and(|group| group.voters.len() == 3));
    }
    pods
}

fn group(pod: &Pod) -> Option<GroupStatus> {
    pod.status().and_then(|status| status.group)
}

/// Waits until the pods with these indices agree on the leader.
fn wait_for_leader(pods: &[Pod], live: &[usize], leader: usize) {
    until(&format!("validator {leader} as the leader of {live:?}"), || {
        let agrees = |i: &usize| group(&pods[*i]).is_some_and(|view| view.leader == Some(pods[leader].hotkey));
        (live.iter().all(agrees) && group(&pods[leader])?.role == GroupRole::Leader).then_some(())
    });
}

#[test]
fn live_validator_with_the_most_stake_leads_and_a_restarted_one_catches_up() {
    let chain = Devchain::start(&STAKES);
    let mut pods = start(&chain);
    wait_for_leader(&pods, &[0, 1, 2], 0);

    // All validators have received messages from each other over TLS, and all compute the same ranking.
    for pod in &pods {
        pod.until("three active validators", |status| status.registry.states.get(&EntryState::Active) == Some(&3));
        let order = until("weights", || group(pod).map(|group| group.weights).filter(|weights| weights.len() == 3));
        let order: Vec<_> = order.into_iter().map(|weight| weight.hotkey).collect();
        assert_eq!(order, pods.iter().map(|pod| pod.hotkey).collect::<Vec<_>>());
    }

    pods[0].kill();
    wait_for_leader(&pods, &[1, 2], 1);

    pods[0].run();
    let back = pods[0].until("caught up", |status| {
        let leader = group(&pods[1]);
        let (Some(mine), Some(leaders)) = (&status.group, &leader) else { return false };
        let same = (&mine.state_hash, mine.applied_index) == (&leaders.state_hash, leaders.applied_index);
        same && mine.leader.is_some() && mine.leader == leaders.leader
    });
    assert!(back.group.unwrap().restored_index > 0, "the state must come from the disk");

    pods[1].kill();
    wait_for_leader(&pods, &[0, 2], 0);
}

#[test]
fn only_validator_whose_weights_count_gets_the_leadership() {
    let neuron = |(id, stake): (u8, u64)| json!({"hotkey": Pod::new("validator", id).hotkey, "coldkey": "//Ferdie", "stake": stake.to_string()});
    let rules =
        json!({"tempo": 10, "weights_rate_limit": 0, "commit_reveal": false, "activity_cutoff_factor_milli": 50_000});
    let subnet = json!({"netuid": 1, "hyperparameters": rules, "neurons": STAKES.map(neuron)});
    let mut chain = Devchain::with_genesis(&json!({ "subnets": [subnet] }));
    chain.run();
    chain.make_blocks(520);
    let pods = start(&chain);
    // With the same fault, all have their usual ranks.
    wait_for_leader(&pods, &[0, 1, 2], 0);

    until("the signer", || (state(&pods[2]) == Some(SignerState::Held)).then_some(()));
    assert_eq!(set_weights(&pods[2], "a").status, 200);
    let reason = until("the smallest validator as the leader", || {
        let body: ConsensusBody = serde_json::from_value(pods[0].get_by_socket("/v1/consensus")?.body).unwrap();
        let second = body.members.into_iter().nth(1)?;
        (body.leader == Some(pods[2].hotkey) && second.weight.hotkey == pods[0].hotkey).then_some(second.reason)
    });
    assert!(reason.ends_with("last in its tier, because its weights do not count on the chain"), "{reason}");
}

#[test]
fn stake_below_the_minimum_ends_verification_by_peers_at_once() {
    let chain = Devchain::start(&STAKES);
    let pods = start(&chain);
    let (poor, others) = (&pods[2], &pods[..2]);
    let verify = format!("/v1/validators/{}/verify", poor.hotkey);
    for pod in others {
        until("verified", || pod.read::<VerifyBody>(&verify).filter(|body| body.verified));
    }
    let hotkey = poor.hotkey.to_string();
    chain.transact(&["remove-stake", "--from", "//Ferdie", "--hotkey", &hotkey, "--netuid", "1", "--amount", "1500"]);
    for pod in others {
        // A new block takes effect at once, although the metagraph may be used for a minute.
        let body = until("rejected", || pod.read::<VerifyBody>(&verify).filter(|body| !body.verified));
        assert_eq!(body.reason, EntryReason::BelowMinimumStake);
        // The list follows the same block in its own task.
        let entry = until("listed as inactive", || {
            let validators = pod.read::<ValidatorsBody>("/v1/validators")?.validators;
            validators.into_iter().find(|entry| entry.hotkey == poor.hotkey && entry.state != EntryState::Active)
        });
        assert_eq!((entry.state, entry.reason), (EntryState::BelowStake, EntryReason::BelowMinimumStake));
    }
    chain.transact(&["add-stake", "--from", "//Ferdie", "--hotkey", &hotkey, "--netuid", "1", "--amount", "1500"]);
    for pod in others {
        until("verified again", || pod.read::<VerifyBody>(&verify).filter(|body| body.verified));
    }
}

#[test]
fn group_survives_a_chain_outage_and_a_stopped_leader_hands_over() {
    let mut chain = Devchain::start(&STAKES);
    let mut pods = start(&chain);
    wait_for_leader(&pods, &[0, 1, 2], 0);
    let before = group(&pods[0]).unwrap();
    chain.kill();
    for pod in &pods {
        let status = pod.until("out of sync", |status| !status.chain.synced);
        assert!(status.chain.error.is_some() && status.neuron.is_some(), "{:?}", status.chain);
        assert_eq!(pod.get("/readyz").unwrap().status, 200);
    }
    // An outage that is longer than the election timeout causes no election.
    pods[0].until("an old metagraph", |status| status.chain.age_s > Some(5));
    let after = group(&pods[0]).unwrap();
    assert_eq!((after.role, after.term), (GroupRole::Leader, before.term));
    chain.run();
    for pod in &mut pods {
        pod.until("in sync again", |status| status.chain.synced);
        assert!(pod.is_running());
    }

    assert!(pods[0].terminate().success());
    wait_for_leader(&pods, &[1, 2], 1);
    assert!(!pods[0].path("sidecar.sock").exists());
}

#[test]
fn validator_whose_disk_belongs_to_another_group_signs_and_reports_the_fault() {
    let chain = Devchain::start(&STAKES);
    let mut pods = vec![Pod::new("validator", 1)];
    let described = network_of_group(&chain, &pods);
    let of_group = |id: &str, previous: &[&str]| {
        let previous = previous.iter().map(ToString::to_string).collect();
        let group = GroupConfig { cluster_id: id.into(), previous, ..described.group.clone().unwrap() };
        NetworkConfig { group: Some(group), ..described.clone() }
    };
    let leads = |status: &StatusBody, id: &str| {
        status.group.as_ref().is_some_and(|group| group.cluster_id == id && group.role == GroupRole::Leader)
    };
    let pod = &mut pods[0];
    pod.configure(&of_group("first", &[]));
    pod.run();
    pod.until("leader", |status| leads(status, "first"));
    assert!(pod.terminate().success());

    pod.configure(&of_group("second", &[]));
    pod.run();
    let problem = |status: &StatusBody| status.group.as_ref().and_then(|group| group.problem.clone());
    let status = pod.until("the fault", |status| problem(status).is_some());
    assert_eq!(status.group.as_ref().unwrap().cluster_id, "first");
    let (problem, folder) = (problem(&status).unwrap(), pod.path("data/group"));
    assert!(problem.contains("delete this folder") && problem.contains(folder.to_str().unwrap()), "{problem}");
    let sign = || pod.post("/v1/sign", &[], &json!({"domain": "bytes", "text": "hello"}));
    until("signed", || sign().filter(|answer| answer.status == 200));
    assert_eq!(pod.get("/readyz").unwrap().status, 200);

    // The running sidecar follows the network file into the new group, and keeps the data of the old one.
    pod.configure(&of_group("second", &["first"]));
    pod.until("leader of the new group", |status| leads(status, "second"));
    assert!(pod.is_running() && pod.path("data/group.first").exists());
}
