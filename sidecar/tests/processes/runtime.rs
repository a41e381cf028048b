//! Tests the status of a sidecar after a runtime upgrade that removes a name.

use serde_json::json;
use sidecar_util::config::NetworkConfig;

use super::chain::Devchain;
use super::pair;
use super::pod::{Pod, network};
use super::proxy::{Replacements, following};
use super::signer::submit;

#[test]
fn status_names_what_weights_need_and_the_new_runtime_lacks() {
    let neurons = [json!({"hotkey": pair(1).hotkey(), "coldkey": "//Ferdie", "stake": "5000"})];
    let rules = json!({"commit_reveal": true, "weights_rate_limit": 0});
    let mut chain =
        Devchain::with_genesis(&json!({"subnets": [{"netuid": 1, "hyperparameters": rules, "neurons": neurons}]}));
    chain.run();
    let hidden = Replacements::default();
    let hide = |name: &str| *hidden.lock() = vec![(hex::encode(name), hex::encode(name.to_uppercase()))];
    let mut pod = Pod::new("miner", 1);
    pod.configure(&NetworkConfig { endpoints: vec![following(&chain, hidden.clone())], ..network(&chain) });
    pod.run();
    let first = pod.until("the submissions", |status| status.chain.synced && status.submissions.is_some());
    assert_eq!(first.submissions.unwrap().unsupported, None);

    let weights = json!({"uids": [0], "weights": [1]});
    for name in ["CommitRevealWeightsEnabled", "RevealPeriodEpochs", "get_next_epoch_start_block"] {
        hide(name);
        chain.administer("POST", "/upgrade", &json!({}));
        pod.until(name, |status| {
            status.submissions.as_ref().and_then(|all| all.unsupported.as_ref()).is_some_and(|text| text.contains(name))
        });
        let answer = submit(&pod, "/v1/weights", name, &weights);
        assert!(answer.status != 200 && answer.body["detail"].to_string().contains(name), "{}", answer.text);
    }

    // This entry only serves a check.
    hide("MinAllowedWeights");
    chain.administer("POST", "/upgrade", &json!({}));
    pod.until("a supported runtime", |status| status.submissions.as_ref().is_some_and(|all| all.unsupported.is_none()));
    assert_eq!(submit(&pod, "/v1/weights", "supported", &weights).status, 200);
}
