//! Tests sidecars with a subtensor node that is far behind the chain.

use serde_json::json;
use sidecar_util::Endpoint;
use sidecar_util::config::NetworkConfig;
use sidecar_util::http::SignerState;

use super::chain::Devchain;
use super::pod::{Pod, network};
use super::proxy::rewriting;
use super::signer::{set_weights, state};
use super::until;

/// `Aura.SlotDuration` in the metadata becomes 249 ms instead of 250 ms. All blocks then seem to be more than 80 days old.
const OLD_CLOCK: (&str, &str) = ("20fa00000000000000", "20f900000000000000");

const SYNCING: (&str, &str) = (r#""isSyncing":false"#, r#""isSyncing":true "#);
const WITH_PEERS: (&str, &str) = (r#""shouldHavePeers":false"#, r#""shouldHavePeers":true "#);

/// Block 0 has no time, so the chain starts with some more.
fn start_chain() -> Devchain {
    let chain = Devchain::start(&[(1, 5000)]);
    chain.make_blocks(3);
    chain
}

fn start(chain: &Devchain, endpoints: Vec<Endpoint>) -> Pod {
    let mut pod = Pod::new("miner", 1);
    pod.configure(&NetworkConfig { endpoints, ..network(chain) });
    pod.run();
    until("the signer", || (state(&pod) == Some(SignerState::Held)).then_some(()));
    pod
}

#[test]
fn node_that_catches_up_is_replaced_by_the_next_endpoint() {
    let chain = start_chain();
    let pod = start(&chain, vec![rewriting(&chain, &[OLD_CLOCK, SYNCING]), chain.endpoint().into()]);
    assert_eq!(pod.status().unwrap().chain.endpoint, Some(chain.endpoint()));
    let lagging = r#"mycelium_sidecar_chain_endpoint_state{endpoint="0",state="lagging"} 1"#;
    assert!(pod.metrics().unwrap().contains(lagging));
    assert_eq!(set_weights(&pod, "a").status, 200);
}

#[test]
fn no_extrinsic_is_signed_while_the_only_node_is_behind() {
    let chain = start_chain();
    let pod = start(&chain, vec![chain.endpoint().into()]);
    let behind = rewriting(&chain, &[OLD_CLOCK, WITH_PEERS]);
    pod.configure(&NetworkConfig { endpoints: vec![behind.clone()], ..network(&chain) });
    let status = pod.until("the problem", |status| status.signer.as_ref().unwrap().reason == "NodeBehind");
    let error = status.chain.error.unwrap();
    assert!(error.starts_with(&format!("NodeBehind: chain endpoint `{behind}` is behind")), "{error}");

    let answer = set_weights(&pod, "a");
    assert_eq!((answer.status, &answer.body["reason"]), (503, &json!("NodeBehind")), "{}", answer.body);
    assert_eq!(pod.post("/v1/sign", &[], &json!({"domain": "bytes", "text": "hello"})).unwrap().status, 200);
    assert_eq!(chain.rpc().nonce(&pod.hotkey.to_string()), 0);

    pod.configure(&network(&chain));
    until("the signer", || (state(&pod) == Some(SignerState::Held)).then_some(()));
    assert_eq!(set_weights(&pod, "a").status, 200);
}

#[test]
fn development_chain_can_have_any_clock() {
    let chain = start_chain();
    let pod = start(&chain, vec![rewriting(&chain, &[OLD_CLOCK])]);
    assert_eq!(set_weights(&pod, "a").status, 200);
}

#[test]
fn other_checks_remain_while_the_metagraph_is_unreadable() {
    // `hotkeys` in the metadata becomes `hotkeyz`.
    const NO_HOTKEYS: (&str, &str) = ("1c686f746b657973", "1c686f746b65797a");
    let chain = start_chain();
    let unreadable = NetworkConfig { endpoints: vec![rewriting(&chain, &[NO_HOTKEYS])], ..network(&chain) };
    let mut pod = Pod::new("miner", 1);
    let policy = pod.path("policy.json");
    std::fs::write(&policy, r#"{"weights": {"min_count": 2}}"#).unwrap();
    pod.configure(&unreadable);
    pod.run_with(&["--signer-policy", policy.to_str().unwrap()]);
    until("the signer", || (state(&pod) == Some(SignerState::Held)).then_some(()));
    let weights = json!({"hotkeys": [pod.hotkey, sidecar_util::Hotkey::from([9; 32])], "weights": [1, 1]});
    let answer = pod.post("/v1/weights", &[], &weights).unwrap();
    assert!(answer.body.to_string().contains("cannot be checked"), "{}", answer.body);

    let behind = vec![rewriting(&chain, &[NO_HOTKEYS, OLD_CLOCK, WITH_PEERS])];
    for (network, problem) in [
        (NetworkConfig { endpoints: behind, ..unreadable.clone() }, "NodeBehind"),
        (NetworkConfig { subnet_registered_at: Some(999), ..unreadable.clone() }, "SubnetReplaced"),
        (NetworkConfig { genesis_hash: Some(sidecar_util::BlockHash([1; 32])), ..unreadable }, "GenesisMismatch"),
    ] {
        pod.configure(&network);
        pod.until(problem, |status| status.chain.error.as_ref().is_some_and(|error| error.starts_with(problem)));
        assert_eq!(pod.post("/v1/commitments", &[], &json!({"text": problem})).unwrap().status, 503, "{problem}");
    }
    assert_eq!(chain.rpc().nonce(&pod.hotkey.to_string()), 0);
}
