//! Workload settings that the sidecar applies without a restart: the axon's address, accepted foreign signatures and
//! the signer policy.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use crds::v1alpha1::{MessageForm, SignedCall, SignerPolicy, SignerRate};
use k8s_openapi::api::core::v1::ConfigMap;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use sidecar_util::config::{AxonCorrection, NodeSettings, SidecarTrial};

use super::owned_meta;
use crate::model::workload::{POLICY_FILE, Workload, WorkloadKey};

/// Name of the file with [`NodeSettings`] in the ConfigMap and in the pod.
pub(crate) const SETTINGS_FILE: &str = "settings.json";
/// Name of the file with the [`AxonCorrection`], which the sidecar looks for next to the settings file.
const CORRECTION_FILE: &str = "settings.axon.json";
/// Name of the file with the [`SidecarTrial`], in the same place.
const TRIAL_FILE: &str = "settings.trial.json";

/// The settings that do not come from the spec. [`NodeSettings`] describes them.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ObservedSettings {
    pub(crate) axon: Option<SocketAddr>,
    pub(crate) restart: Option<bool>,
    pub(crate) correction: AxonCorrection,
    pub(crate) trial: SidecarTrial,
}

/// Returns the name of the ConfigMap with a workload's settings. A pod mounts it even if it does not exist yet.
pub(crate) fn name(key: &WorkloadKey) -> String {
    format!("{}-settings", key.object_name())
}

/// Builds the ConfigMap, or returns `None` if the workload has no such settings.
pub(crate) fn config_map(workload: &Workload, observed: ObservedSettings) -> Option<ConfigMap> {
    let data = data(workload, observed);
    (!data.is_empty()).then(|| ConfigMap {
        metadata: owned_meta(workload, name(&workload.key)),
        data: Some(data),
        ..ConfigMap::default()
    })
}

/// Builds an empty ConfigMap for a workload whose settings were removed from the spec.
pub(crate) fn empty(workload: &Workload) -> ConfigMap {
    let data = BTreeMap::from([(SETTINGS_FILE.to_owned(), "{}".to_owned())]);
    ConfigMap { metadata: owned_meta(workload, name(&workload.key)), data: Some(data), ..ConfigMap::default() }
}

/// Returns a hash of the settings, for a pod annotation.
pub(crate) fn version(workload: &Workload, observed: ObservedSettings) -> Option<String> {
    let data = data(workload, observed);
    (!data.is_empty()).then(|| hex::encode(&Sha256::digest(json!(data).to_string())[..8]))
}

fn data(
    workload: &Workload,
    ObservedSettings { axon, restart, correction, trial }: ObservedSettings,
) -> BTreeMap<String, String> {
    let signer = &workload.spec.signer;
    let settings = NodeSettings { accept_foreign_before: signer.accept_foreign_before, axon, restart };
    let settings = (settings != NodeSettings::default()).then(|| (SETTINGS_FILE, json!(settings)));
    let policy = signer.policy.as_ref().map(|policy| (POLICY_FILE, policy_file(policy)));
    let correction = (correction != AxonCorrection::default()).then(|| (CORRECTION_FILE, json!(correction)));
    let trial = trial.may_roll_back.then(|| (TRIAL_FILE, json!(trial)));
    settings
        .into_iter()
        .chain(policy)
        .chain(correction)
        .chain(trial)
        .map(|(file, content)| (file.to_owned(), format!("{content:#}")))
        .collect()
}

/// Converts the policy to the sidecar's file format. Unset fields are omitted, so that the sidecar uses its defaults.
fn policy_file(policy: &SignerPolicy) -> Value {
    let SignerPolicy { calls, domains, message_bytes_max, message_patterns, allow_hashes, other_calls, rates, weights } =
        policy;
    let call = |call: &SignedCall| match call {
        SignedCall::SetWeights => "set_weights",
        SignedCall::CommitWeights => "commit_weights",
        SignedCall::ServeAxon => "serve_axon",
        SignedCall::SetCommitment => "set_commitment",
    };
    let form = |form: MessageForm| match form {
        MessageForm::Bytes => "bytes",
        MessageForm::Prefixed => "prefixed",
        MessageForm::Raw => "raw",
    };
    let rate = |rate: SignerRate| json!({ "burst": rate.burst, "every_s": rate.every_seconds });
    let mut file = json!({
        "calls": calls.as_ref().map(|calls| calls.iter().map(call).collect::<Vec<_>>()),
        "domains": domains.as_ref().map(|domains| {
            let domain = |domain: &crds::v1alpha1::MessageDomain| {
                json!({ "name": domain.name, "form": form(domain.form), "prefix": domain.prefix })
            };
            domains.iter().map(domain).collect::<Vec<_>>()
        }),
        "message_bytes_max": message_bytes_max,
        "message_patterns": message_patterns,
        "allow_hashes": allow_hashes.then_some(true),
        "other_calls": other_calls,
        "rates": rates.as_ref().map(|rates| json!({
            "message": rates.message.map(rate),
            "weights": rates.weights.map(rate),
            "axon": rates.axon.map(rate),
            "commitment": rates.commitment.map(rate),
            "other": rates.other.map(rate),
        })),
        "weights": weights.as_ref().map(|weights| json!({
            "min_count": weights.min_count,
            "max_count": weights.max_count,
            "max_share": weights.max_share,
            "version_key": weights.version_key,
        })),
    });
    remove_nulls(&mut file);
    file
}

fn remove_nulls(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|_, field| !field.is_null());
            fields.values_mut().for_each(remove_nulls);
        }
        Value::Array(items) => items.iter_mut().for_each(remove_nulls),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::validator;

    #[test]
    fn hashes_are_only_mentioned_if_allowed_because_older_sidecars_reject_the_field() {
        let file = |allow_hashes| policy_file(&SignerPolicy { allow_hashes, ..SignerPolicy::default() });
        assert_eq!([false, true].map(file), [json!({}), json!({ "allow_hashes": true })]);
    }

    #[test]
    fn a_policy_becomes_the_file_that_a_test_of_the_sidecar_reads() {
        let workload = validator(|value| {
            value["spec"]["signer"] = json!({
                "acceptForeignBefore": 1200,
                "policy": {
                    "calls": ["SetWeights", "CommitWeights", "ServeAxon", "SetCommitment"],
                    "domains": [
                        { "name": "wallet", "form": "Bytes" },
                        { "name": "app", "form": "Prefixed" },
                        { "name": "scores", "form": "Raw", "prefix": "scores:" },
                    ],
                    "messageBytesMax": 4096,
                    "rates": { "weights": { "burst": 2, "everySeconds": 90.5 } },
                    "weights": { "minCount": 8, "maxCount": 256, "maxShare": 0.25, "versionKey": 7 },
                },
            });
        });
        let data = config_map(&workload, ObservedSettings { axon: "203.0.113.7:8091".parse().ok(), ..<_>::default() })
            .unwrap()
            .data
            .unwrap();
        let parse = |text: &str| serde_json::from_str::<Value>(text).unwrap();
        assert_eq!(parse(&data[SETTINGS_FILE]), json!({ "accept_foreign_before": 1200, "axon": "203.0.113.7:8091" }));
        assert_eq!(parse(&data[POLICY_FILE]), parse(include_str!("../../../crds/examples/signer-policy.json")));
    }

    #[test]
    fn the_rules_for_a_wallet_reach_the_file() {
        let calls = json!([{ "name": "System.remark" }, { "name": "Contracts.call", "contract": "5Grw" }]);
        let rates = json!({ "other": { "burst": 1, "everySeconds": 0.5 } });
        let policy = json!({ "messagePatterns": [], "otherCalls": calls, "rates": rates });
        assert_eq!(
            policy_file(&serde_json::from_value(policy).unwrap()),
            json!({ "message_patterns": [], "other_calls": calls, "rates": { "other": { "burst": 1, "every_s": 0.5 } } })
        );
    }

    #[test]
    fn a_workload_without_settings_has_no_config_map() {
        assert_eq!(
            (config_map(&validator(|_| {}), <_>::default()), version(&validator(|_| {}), <_>::default())),
            (None, None)
        );
    }
}
