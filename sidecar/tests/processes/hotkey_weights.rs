//! Tests `POST /v1/weights` with hotkeys.

use serde_json::{Value, json};
use sidecar_util::http::SignerState;

use super::chain::Devchain;
use super::pod::{Pod, network};
use super::rpc::Row;
use super::signer::{signal, state};
use super::{pair, until};

fn address(id: u8) -> String {
    pair(id).hotkey().to_string()
}

/// A full subnet with the validator 1, and the miners 2 and 3. The next registration replaces miner 2.
fn start(policy: &Value) -> (Devchain, Pod) {
    let neuron = |id, stake| json!({"hotkey": address(id), "coldkey": "//Ferdie", "stake": stake});
    let hyperparameters = json!({"max_uids": 3, "max_validators": 1, "immunity_period": 0, "min_non_immune_uids": 0, "commit_reveal": false});
    let neurons = [neuron(2, "0"), neuron(3, "0"), neuron(1, "5000")];
    let mut chain = Devchain::with_genesis(
        &json!({"subnets": [{"netuid": 1, "hyperparameters": hyperparameters, "neurons": neurons}]}),
    );
    chain.flags = vec!["--netuid-type=newtype".to_owned()];
    chain.run();
    let mut pod = Pod::new("miner", 1);
    pod.configure(&network(&chain));
    let file = pod.path("policy.json");
    std::fs::write(&file, policy.to_string()).unwrap();
    pod.run_with(&["--signer-policy", file.to_str().unwrap()]);
    until("the signer", || (state(&pod) == Some(SignerState::Held)).then_some(()));
    (chain, pod)
}

fn weights_of_validator(chain: &Devchain, submission: &Value) -> Row {
    chain.rpc().weights_and_bonds(2, submission["block_hash"].as_str().unwrap()).0
}

#[test]
fn later_attempt_gives_no_weight_to_the_newcomer_with_the_uid() {
    let (mut chain, pod) = start(&json!({}));
    let request = json!({"hotkeys": [address(3), address(2), address(9)], "weights": [1.0, 0.5, 0.25]});
    let first = pod.post("/v1/weights", &[], &request).unwrap();
    assert_eq!(first.status, 200, "{}", first.body);
    assert_eq!(weights_of_validator(&chain, &first.body), [(1, 65535), (0, 32768)]);

    // The first extrinsic is lost with the chain's pool, and can no longer be included when the sidecar continues.
    chain.fault(&json!({"kind": "stall"}));
    let send = |wait| {
        let request = json!({"hotkeys": [address(3), address(2)], "weights": [1.0, 0.5], "wait": wait});
        pod.post("/v1/weights", &[("idempotency-key", "b")], &request).unwrap()
    };
    let lost = send("none");
    assert_eq!(lost.status, 202, "{}", lost.body);
    signal(&pod, "-STOP");
    chain.kill();
    chain.run();
    chain.transact(&["register", "--netuid", "1", "--hotkey", &address(4), "--from", "//Bob"]);
    chain.make_blocks(300);
    signal(&pod, "-CONT");

    let done = send("finalization");
    assert_eq!(done.status, 200, "{}", done.body);
    assert_ne!(done.body["extrinsic"], lost.body["extrinsic"]);
    assert_eq!(weights_of_validator(&chain, &done.body), [(1, 65535)]);
}

#[test]
fn invalid_hotkeys_are_named_and_do_not_count_for_the_policy() {
    let refused = |pod: &Pod, request: Value, status: u16, part: &str| {
        let answer = pod.post("/v1/weights", &[], &request).unwrap();
        assert!(answer.status == status && answer.text.contains(part), "{request}: {}", answer.text);
    };
    let (_chain, pod) = start(&json!({}));
    let (two, unknown) = (address(2), address(9));
    refused(&pod, json!({"weights": [1]}), 400, "must be given exactly once");
    refused(&pod, json!({"uids": [0], "hotkeys": [two], "weights": [1]}), 400, "must be given exactly once");
    refused(&pod, json!({"hotkeys": [two, "5Grw"], "weights": [1, 1]}), 400, "hotkeys[1]: `5Grw`");
    refused(&pod, json!({"hotkeys": [two, two], "weights": [1, 0]}), 403, "is in the list twice");
    refused(&pod, json!({"hotkeys": [two], "weights": [1, 1]}), 403, "one weight for each hotkey");
    refused(&pod, json!({"hotkeys": [two], "weights": [-1]}), 403, "weights[0]: `-1`");
    refused(&pod, json!({"hotkeys": [unknown], "weights": [1]}), 400, "has no uid");

    let (_chain, pod) = start(&json!({"weights": {"max_share": 0.5}}));
    refused(&pod, json!({"hotkeys": [two, unknown], "weights": [1, 1]}), 403, "only registered hotkeys count");
    let request = json!({"hotkeys": [two, address(3), unknown], "weights": [1, 1, 1]});
    assert_eq!(pod.post("/v1/weights", &[], &request).unwrap().status, 200);
}
