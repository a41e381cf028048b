//! Tests one hotkey on several subnets, and a sidecar that continues the work of another one.

use std::path::Path;
use std::thread::scope;

use serde_json::{Value, json};
use sidecar_util::NetUid;
use sidecar_util::config::NetworkConfig;
use sidecar_util::http::SignerState;

use super::chain::Devchain;
use super::pod::{Pod, network};
use super::rpc::numbers;
use super::second_signer::until_reason;
use super::signer::{acknowledge, set_weights, state, submit, wait_until_watching};
use super::{pair, until};

/// A chain as the public one has it: with wrapped netuids, and with commit-reveal on all subnets but the first two.
fn chain_with(subnets: u16, block_time: &'static str) -> Devchain {
    let neuron = json!({"hotkey": pair(1).hotkey().to_string(), "coldkey": "//Ferdie", "stake": "5000"});
    let subnet = |netuid| {
        let hyperparameters = json!({"commit_reveal": netuid > 2, "weights_rate_limit": 0});
        json!({"netuid": netuid, "hyperparameters": hyperparameters, "neurons": [neuron]})
    };
    let mut chain = Devchain::with_genesis(&json!({"subnets": (1..=subnets).map(subnet).collect::<Vec<Value>>()}));
    chain.flags = vec!["--netuid-type=newtype".to_owned()];
    chain.block_time = block_time;
    chain.run();
    chain
}

fn start(chain: &Devchain, netuid: u16, lease: &Path) -> Pod {
    let mut pod = Pod::new("miner", 1);
    pod.configure(&NetworkConfig { netuid: NetUid(netuid), ..network(chain) });
    pod.run_with(&["--lease-file", lease.to_str().unwrap()]);
    pod
}

fn wait_for(pod: &Pod, wanted: SignerState) {
    until(&format!("the signer state {wanted:?}"), || (state(pod) == Some(wanted)).then_some(()));
}

/// Waits until the sidecar has checked all blocks so far.
pub(crate) fn pass_blocks(chain: &Devchain, pod: &Pod) {
    for _ in 0..3 {
        let seen = pod.status().unwrap().chain.block.unwrap();
        chain.make_blocks(10);
        pod.until("more blocks", |status| status.chain.block >= Some(seen + 10));
    }
}

/// Weights of a program that is not Mycelium.
pub(crate) fn set_weights_elsewhere(chain: &Devchain, netuid: u16) {
    let arguments = [&netuid.to_le_bytes()[..], &numbers(&[0]), &numbers(&[1]), &0_u64.to_le_bytes()].concat();
    let account = pair(1).hotkey().to_string();
    let before = chain.rpc().nonce(&account);
    chain.rpc().submit(&pair(1), 0, &arguments);
    until("the inclusion", || (chain.rpc().nonce(&account) > before).then_some(()));
}

#[test]
fn all_subnets_of_a_hotkey_set_weights_at_once() {
    let chain = chain_with(6, "1s");
    let directory = tempfile::tempdir().unwrap();
    let pods: Vec<Pod> = (1..=6).map(|netuid| start(&chain, netuid, &directory.path().join("lease"))).collect();
    for pod in &pods {
        wait_for(pod, SignerState::Held);
    }
    scope(|threads| {
        for pod in &pods {
            threads.spawn(move || {
                let answer = set_weights(pod, "epoch");
                assert_eq!((answer.status, &answer.body["state"]), (200, &json!("finalized")), "{}", answer.body);
            });
        }
    });
    for pod in &pods {
        pass_blocks(&chain, pod);
        assert_eq!(pod.status().unwrap().signer.unwrap().reason, "Held");
    }
    assert_eq!(chain.rpc().nonce(&pods[0].hotkey.to_string()), 6);
}

#[test]
fn program_elsewhere_pauses_only_the_subnet_on_which_it_signs() {
    let chain = chain_with(2, "250ms");
    let directory = tempfile::tempdir().unwrap();
    let lease = directory.path().join("lease");
    let first = start(&chain, 1, &lease);
    wait_until_watching(&first);
    set_weights_elsewhere(&chain, 2);
    pass_blocks(&chain, &first);
    assert_eq!(set_weights(&first, "a").status, 200);

    // The second subnet moves too, but its old program is still running.
    let second = start(&chain, 2, &lease);
    wait_until_watching(&second);
    assert_eq!(set_weights(&second, "a").status, 200);
    set_weights_elsewhere(&chain, 2);
    until_reason(&second, "ForeignSignerSeen");
    assert_eq!((set_weights(&first, "b").status, set_weights(&second, "b").status), (200, 409));
    acknowledge(&second);
    assert_eq!(set_weights(&second, "b").status, 200);
}

#[test]
fn weights_continue_while_the_journal_cannot_be_written() {
    let chain = chain_with(1, "250ms");
    let directory = tempfile::tempdir().unwrap();
    let pod = start(&chain, 1, &directory.path().join("lease"));
    wait_until_watching(&pod);
    let has_reason =
        |reason: &str| pod.until(reason, |status| status.signer.as_ref().is_some_and(|signer| signer.reason == reason));
    let journal = pod.path("data").join("signer/extrinsics");
    std::fs::remove_dir_all(&journal).unwrap();
    let sent = set_weights(&pod, "a");
    assert_eq!(sent.status, 200, "{}", sent.body);
    assert_eq!(set_weights(&pod, "a").body["extrinsic"], sent.body["extrinsic"]);
    has_reason("JournalInMemory");

    std::fs::create_dir(&journal).unwrap();
    has_reason("Held");
    assert_eq!(std::fs::read_dir(&journal).unwrap().count(), 1);
}

#[test]
fn new_sidecar_signs_without_a_new_block_and_its_successor_continues_without_its_disk() {
    // The test makes all blocks.
    let chain = chain_with(1, "3600s");
    chain.make_blocks(5);
    let directory = tempfile::tempdir().unwrap();
    let lease = directory.path().join("lease");
    let request = |wait: &str| json!({"text": "model 7", "wait": wait});
    let mut first = start(&chain, 1, &lease);
    let sent = submit(&first, "/v1/commitments", "a", &request("none"));
    assert_eq!(sent.status, 202, "{}", sent.body);
    first.kill();

    let second = start(&chain, 1, &lease);
    wait_for(&second, SignerState::Held);
    let done = scope(|threads| {
        let repeated = threads.spawn(|| submit(&second, "/v1/commitments", "a", &request("finalization")));
        until("the request", || second.get_by_socket("/v1/submissions/a").filter(|answer| answer.status == 200));
        chain.make_blocks(5);
        repeated.join().unwrap()
    });
    assert_eq!((done.status, &done.body["extrinsic"]), (200, &sent.body["extrinsic"]), "{}", done.body);
    pass_blocks(&chain, &second);
    assert_eq!((state(&second), chain.rpc().nonce(&second.hotkey.to_string())), (Some(SignerState::Held), 1));
}

#[test]
fn weights_are_set_while_finality_stalls() {
    let chain = chain_with(1, "250ms");
    let directory = tempfile::tempdir().unwrap();
    let pod = start(&chain, 1, &directory.path().join("lease"));
    wait_for(&pod, SignerState::Held);
    chain.fault(&json!({"kind": "finality_stall"}));
    pod.until("the stall", |status| !status.chain.synced);
    for key in ["a", "b", "c"] {
        let weights = json!({"uids": [0], "weights": [1.0], "wait": "inclusion"});
        let answer = pod.post("/v1/weights", &[("idempotency-key", key)], &weights).unwrap();
        assert_eq!((answer.status, &answer.body["state"]), (200, &json!("included")), "{}", answer.body);
        chain.make_blocks(40);
    }
    assert_eq!(chain.rpc().nonce(&pod.hotkey.to_string()), 3);
}
