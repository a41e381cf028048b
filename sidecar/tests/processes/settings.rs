//! Tests files that change while the sidecar is running: the settings of the validator or miner, and the signer policy.

use std::path::Path;

use serde_json::{Value, json};
use sidecar_util::http::SignerState;

use super::chain::Devchain;
use super::pod::{Pod, network};
use super::second_signer::until_reason;
use super::signer::{set_weights, state, wait_until_watching};
use super::until;

fn start(chain: &Devchain, flags: &[(&str, &Path)]) -> Pod {
    let mut pod = Pod::new("miner", 1);
    pod.configure(&network(chain));
    let flags: Vec<String> = flags.iter().map(|(flag, path)| format!("--{flag}={}", path.display())).collect();
    pod.run_with(&flags.iter().map(String::as_str).collect::<Vec<_>>());
    pod.until("signing", |status| status.signer.as_ref().is_some_and(|signer| signer.state == SignerState::Held));
    pod
}

/// Replaces a file as the kubelet does.
fn write(path: &Path, content: &Value) {
    let new = path.with_extension("new");
    std::fs::write(&new, content.to_string()).unwrap();
    std::fs::rename(&new, path).unwrap();
}

#[test]
fn address_in_the_settings_is_published_once() {
    let chain = Devchain::start(&[(1, 5000)]);
    let folder = tempfile::tempdir().unwrap();
    let settings = folder.path().join("settings.json");
    let pod = start(&chain, &[("settings", &settings)]);
    write(&settings, &json!({ "axon": "10.1.2.3:8091" }));
    let status = pod.until("the axon on the chain", |status| {
        status.neuron.as_ref().and_then(|own| own.axon.as_ref()).is_some_and(|axon| axon.port == 8091)
    });
    assert_eq!(status.neuron.unwrap().axon.unwrap().ip.to_string(), "10.1.2.3");
    let seen = status.chain.block.unwrap();
    pod.until("some more blocks", |status| status.chain.block > Some(seen + 5));
    let submissions = pod.get_by_socket("/v1/submissions").unwrap().body;
    assert_eq!(submissions.to_string().matches("serve_axon").count(), 1, "{submissions}");
}

#[test]
fn foreign_signatures_before_a_block_of_the_settings_are_accepted() {
    let chain = Devchain::start(&[(1, 5000)]);
    let folder = tempfile::tempdir().unwrap();
    let settings = folder.path().join("settings.json");
    // Each sidecar has its own lease, as in two clusters.
    let (here, there) = (start(&chain, &[("settings", &settings)]), start(&chain, &[]));
    wait_until_watching(&here);
    assert_eq!(set_weights(&there, "there").status, 200);
    until_reason(&here, "ForeignSignerSeen");
    write(&settings, &json!({ "accept_foreign_before": 1 }));
    let seen = here.status().unwrap().chain.block;
    here.until("some more blocks", |status| status.chain.block > seen.map(|seen| seen + 5));
    assert_eq!(here.status().unwrap().signer.unwrap().reason, "ForeignSignerSeen", "the signature was found later");
    let head = here.status().unwrap().chain.block.unwrap();
    write(&settings, &json!({ "accept_foreign_before": head + 1 }));
    until_reason(&here, "Held");
}

#[test]
fn signer_policy_is_reloaded_and_an_invalid_one_is_not_used() {
    let chain = Devchain::start(&[(1, 5000)]);
    let folder = tempfile::tempdir().unwrap();
    let policy = folder.path().join("policy.json");
    let domain = |name: &str| json!({ "domains": [{ "name": name, "form": "bytes" }] });
    write(&policy, &domain("one"));
    let pod = start(&chain, &[("signer-policy", &policy)]);
    let sign = |domain: &str| pod.post("/v1/sign", &[], &json!({ "domain": domain, "text": "hello" })).unwrap().status;
    assert_eq!((sign("one"), sign("two")), (200, 403));
    write(&policy, &domain("two"));
    until("the new policy", || (sign("two") == 200).then_some(()));
    assert_eq!(sign("one"), 403);

    write(&policy, &json!({ "domains": "all" }));
    let detail = until("the error in the status", || pod.status()?.signer?.detail);
    assert!(detail.contains("policy.json") && detail.contains("is invalid"), "{detail}");
    assert_eq!((sign("two"), state(&pod)), (200, Some(SignerState::Held)));
}
