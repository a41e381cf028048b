//! Tests what a second signer pauses, and how the pause ends.

use serde_json::json;
use sidecar_util::http::{SignerState, SignerStatus};

use super::chain::Devchain;
use super::pod::{Pod, network};
use super::signer::{acknowledge, set_weights, wait_until_watching};
use super::subnets::set_weights_elsewhere;
use super::{pair, until};

const TEMPO: u32 = 100;

/// Starts a chain whose activity cutoff is this number of epochs.
pub(crate) fn start_chain(cutoff_epochs: u32) -> Devchain {
    let neuron = json!({"hotkey": pair(1).hotkey(), "coldkey": "//Ferdie", "stake": "5000"});
    let rules = json!({"tempo": TEMPO, "weights_rate_limit": 0, "activity_cutoff_factor_milli": cutoff_epochs * 1000});
    let mut chain =
        Devchain::with_genesis(&json!({"subnets": [{"netuid": 1, "hyperparameters": rules, "neurons": [neuron]}]}));
    chain.run();
    chain
}

fn start(chain: &Devchain) -> Pod {
    let mut pod = Pod::new("validator", 1);
    pod.configure(&network(chain));
    pod.run();
    wait_until_watching(&pod);
    pod
}

pub(crate) fn until_reason(pod: &Pod, reason: &str) -> SignerStatus {
    until(reason, || pod.status()?.signer.filter(|signer| signer.reason == reason))
}

fn commit(pod: &Pod, text: &str) -> u16 {
    pod.post("/v1/commitments", &[], &json!({"text": text})).unwrap().status
}

#[test]
fn manual_weights_pause_only_the_weights_and_only_for_two_epochs() {
    let chain = start_chain(14);
    let mut pod = start(&chain);
    set_weights_elsewhere(&chain, 1);
    assert_eq!(until_reason(&pod, "ForeignSigner").state, SignerState::ForeignSigner);
    assert_eq!(pod.post("/v1/sign", &[], &json!({"domain": "bytes", "text": "hello"})).unwrap().status, 200);
    assert_eq!(commit(&pod, "model"), 200);
    assert_eq!(set_weights(&pod, "a").body["type"], "urn:mycelium:foreign-signer");

    pod.terminate();
    pod.run();
    until_reason(&pod, "ForeignSigner");
    chain.make_blocks(2 * TEMPO);
    assert_eq!(until_reason(&pod, "ForeignSignerSeen").state, SignerState::Held);
    assert_eq!(set_weights(&pod, "a").status, 200);
    assert!(until("metrics", || pod.metrics()).contains("mycelium_sidecar_signer_foreign_seen 1"));
    assert_eq!(pod.post("/v1/signer/acknowledge", &[], &json!({})).unwrap().body["reason"], "Held");
}

#[test]
fn commitment_of_a_script_does_not_pause_the_weights() {
    let chain = start_chain(14);
    // Each sidecar has its own lease, as in two clusters.
    let (pod, script) = (start(&chain), start(&chain));
    assert_eq!(commit(&script, "script"), 200);
    until_reason(&pod, "ForeignSignerSeen");
    assert_eq!((set_weights(&pod, "a").status, commit(&pod, "first")), (200, 200));
    assert_eq!(commit(&pod, "own"), 409);
    assert_eq!(until_reason(&pod, "ForeignSignerSeen").state, SignerState::Held);
    acknowledge(&pod);
    assert_eq!(commit(&pod, "own"), 200);
}

#[test]
fn weights_are_not_paused_if_they_expire_after_one_epoch() {
    let chain = start_chain(1);
    let pod = start(&chain);
    set_weights_elsewhere(&chain, 1);
    until_reason(&pod, "ForeignSignerSeen");
    assert_eq!(set_weights(&pod, "a").status, 200);
}

#[test]
fn stored_stop_becomes_a_pause() {
    let chain = start_chain(14);
    let mut pod = Pod::new("validator", 1);
    pod.configure(&network(&chain));
    // A strict sidecar stores its stop in `signer.json`.
    pod.run_with(&["--strict-lease"]);
    wait_until_watching(&pod);
    set_weights_elsewhere(&chain, 1);
    until_reason(&pod, "ForeignSigner");
    pod.terminate();

    pod.run();
    until("the pause", || pod.status()?.signer?.detail.filter(|detail| detail.contains("leaves the weights")));
    chain.make_blocks(2 * TEMPO);
    until_reason(&pod, "ForeignSignerSeen");
    assert_eq!(set_weights(&pod, "a").status, 200);
    let stored = std::fs::read_to_string(pod.path("data/signer/signer.json")).unwrap();
    assert!(stored.contains(r#""finding":null"#), "a strict sidecar would stop again: {stored}");
}
