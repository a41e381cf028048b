//! Tests that metrics and status answer the questions of `docs/monitoring.md`.

use serde_json::json;
use sidecar_util::http::SignerState;

use super::chain::Devchain;
use super::pod::{Pod, network};
use super::signer::submit;
use super::{pair, until};

/// Value of a metric without the prefix, with its labels.
pub(crate) fn value(metrics: &str, name: &str) -> Option<f64> {
    let line = metrics.lines().find_map(|line| line.strip_prefix("mycelium_sidecar_")?.strip_prefix(name))?;
    line.strip_prefix(' ')?.parse().ok()
}

#[test]
fn metrics_and_status_show_the_result_of_the_last_weights_and_the_next_chance() {
    let neuron = json!({"hotkey": pair(1).hotkey().to_string(), "coldkey": "//Ferdie", "stake": "5000"});
    let hyperparameters = json!({"tempo": 10, "weights_rate_limit": 1000, "activity_cutoff_factor_milli": 4000});
    let subnet = json!({"netuid": 1, "hyperparameters": hyperparameters, "neurons": [neuron]});
    let mut chain = Devchain::with_genesis(&json!({"subnets": [subnet]}));
    chain.run();
    let mut pod = Pod::new("miner", 1);
    pod.configure(&network(&chain));
    pod.run();
    pod.until("signing", |status| status.signer.as_ref().is_some_and(|signer| signer.state == SignerState::Held));
    // The neuron sets a weight for itself, which needs no validator permit.
    let weights = json!({"uids": [0], "weights": [1.0]});
    let answer = submit(&pod, "/v1/weights", "first", &weights);
    assert_eq!(answer.status, 200, "{}", answer.body);
    let block = answer.body["block"].as_u64().unwrap();

    let status = pod.until("the limits after the new weights", |status| {
        let limits = status.limits.as_ref();
        limits.is_some_and(|limits| limits.next_weights_block == Some(block + 1000) && limits.fee_balance.is_some())
    });
    let limits = status.limits.unwrap();
    assert_eq!(limits.activity_cutoff_blocks, 40);
    assert!(limits.fee_balance.unwrap().as_f64() > 0.0);
    let mut client = std::process::Command::new(env!("CARGO_BIN_EXE_mycelium-sidecar"));
    let shown = client.args(["status", "--socket"]).arg(pod.path("sidecar.sock")).output().unwrap();
    let shown = String::from_utf8(shown.stdout).unwrap();
    let next = shown.lines().find_map(|line| line.strip_prefix("NEXT WEIGHTS")).unwrap();
    assert_eq!(next.trim(), (block + 1000).to_string(), "{shown}");
    let counted = "submissions_total{call=\"set_weights\",outcome=\"finalized\"}";
    let metrics =
        until("the counted submission", || pod.text("/metrics").filter(|text| value(text, counted).is_some()));
    for (name, expected) in [
        (counted, 1.0),
        ("submissions_open", 0.0),
        ("submission_age_seconds", 0.0),
        ("fee_unpaid", 0.0),
        ("reveal_overdue", 0.0),
        ("registered", 1.0),
        ("activity_cutoff_blocks", 40.0),
        ("signer_state{reason=\"Held\"}", 1.0),
    ] {
        assert_eq!(value(&metrics, name), Some(expected), "{name}\n{metrics}");
    }
    #[expect(clippy::cast_precision_loss, reason = "block numbers are small")]
    let next = (block + 1000) as f64;
    assert_eq!(value(&metrics, "next_weights_block"), Some(next));
    assert!(value(&metrics, "stake_weight").unwrap() >= 5000.0);
    assert!(value(&metrics, "runtime_spec_version").is_some() && value(&metrics, "dividends").is_some());

    let refused = submit(&pod, "/v1/weights", "second", &weights);
    assert_eq!((refused.status, &refused.body["class"]), (409, &json!("wait_blocks")), "{}", refused.body);
    let failed = "submissions_total{call=\"set_weights\",outcome=\"failed\"}";
    until("the failed submission", || pod.text("/metrics").filter(|text| value(text, failed) == Some(1.0)));
}
