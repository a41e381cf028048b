//! The environment variables that point the Bittensor SDK and Fiber to the wallet, the chain and the subnet.
//!
//! They come from `ConfigMap`s at the start of `envFrom`. The template's `env` and `envFrom` therefore take precedence,
//! and the endpoint, which can contain an API key, does not appear in the pod spec.

use std::collections::BTreeMap;

use crds::v1alpha1::{Network, WalletSpec};
use k8s_openapi::api::core::v1::{
    ConfigMap, ConfigMapEnvSource, EnvFromSource, EnvVar, EnvVarSource, ObjectFieldSelector, PodSpec,
};
use kube::ResourceExt as _;
use serde_json::json;
use sidecar_util::Endpoint;

use super::mounts::{HOME_DIR, WALLETS};
use super::owned_meta;
use super::pod::{hash, named};
use super::ports::chain_port;
use super::wallet::{HOOK_DIR, has_hook};
use crate::model::workload::Workload;

/// The environment variable with the IP address that the Python hook passes to the Bittensor SDK. The SDK would
/// otherwise look up its external IP address on the internet.
const EXTERNAL_IP: &str = "MYCELIUM_EXTERNAL_IP";

/// Variables that are set to the chain endpoint: two for bittensor 10, two for bittensor 9 and 11, two for Fiber, and
/// the hook's replacement for `finney` in a pod without a relay. The network variables accept a URL too.
const ENDPOINT: [&str; 7] = [
    "BT_SUBTENSOR_NETWORK",
    "BT_SUBTENSOR_CHAIN_ENDPOINT",
    "BT_NETWORK",
    "BT_CHAIN_ENDPOINT",
    "SUBTENSOR_NETWORK",
    "SUBTENSOR_ADDRESS",
    "MYCELIUM_FINNEY_ENDPOINT",
];

/// Builds the `ConfigMap`s with a workload's environment variables. A workload without a wallet has none.
pub(crate) fn config_maps(workload: &Workload, network: &Network) -> Vec<ConfigMap> {
    let Some(wallet) = &workload.spec.wallet else { return Vec::new() };
    let config_map = |suffix: &str, data| ConfigMap {
        metadata: owned_meta(workload, format!("{}-{suffix}", workload.key.object_name())),
        data: Some(data),
        ..ConfigMap::default()
    };
    // The wallet variables must match their pod's mounts, even after a rollback, so the ConfigMap's name contains a
    // hash of their values.
    let of_wallet = of_wallet(workload, wallet);
    vec![
        config_map("chain", of_chain(workload, network)),
        config_map(&format!("wallet-{}", hash(json!(of_wallet))), of_wallet),
    ]
}

/// Returns the URL at which the user's code reaches the chain.
pub(super) fn endpoint(workload: &Workload, network: &Network) -> Option<String> {
    let local = chain_port(&workload.spec, network).map(|port| format!("ws://127.0.0.1:{port}"));
    // Remove the key ID, because the SDKs reject a URL with a fragment.
    let plain = |url: &String| Endpoint::from(url.as_str()).with_key_id(None).url().to_owned();
    local.or_else(|| network.spec.chain.endpoints.first().map(plain))
}

fn of_chain(workload: &Workload, network: &Network) -> BTreeMap<String, String> {
    let endpoint =
        endpoint(workload, network).into_iter().flat_map(|url| ENDPOINT.map(|name| (name.to_owned(), url.clone())));
    endpoint.chain([("NETUID".to_owned(), network.spec.netuid.to_string())]).collect()
}

fn of_wallet(workload: &Workload, wallet: &WalletSpec) -> BTreeMap<String, String> {
    let mut variables = vec![
        ("BT_WALLET_PATH", format!("{HOME_DIR}/{WALLETS}")),
        ("BT_WALLET_NAME", wallet.name.clone()),
        ("BT_WALLET_HOTKEY", wallet.hotkey.clone()),
        ("BT_AXON_PORT", workload.spec.axon.program_port().to_string()),
        // Otherwise bittensor 10.4 and 10.5 ignore command-line flags.
        ("BT_NO_PARSE_CLI_ARGS", "false".into()),
        // For the bittensor 11 CLI.
        ("BT_WALLET", wallet.name.clone()),
        // For Fiber.
        ("WALLET_NAME", wallet.name.clone()),
        ("HOTKEY_NAME", wallet.hotkey.clone()),
        ("MYCELIUM_HOME_DIR", HOME_DIR.into()),
    ];
    if has_hook(&workload.spec) {
        // Load the hook through uv's environment file, because interpreters that `uv run` installs have unpredictable
        // prefixes.
        variables.push(("UV_ENV_FILE", format!("{HOOK_DIR}/uv.env")));
    }
    variables.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
}

/// Adds the environment variables to the user's containers.
pub(super) fn add(workload: &Workload, network: &Network, spec: &mut PodSpec) {
    if workload.spec.wallet.is_none() {
        return;
    }
    let source = |config_map: &ConfigMap| EnvFromSource {
        config_map_ref: Some(ConfigMapEnvSource { name: config_map.name_any(), optional: None }),
        ..EnvFromSource::default()
    };
    let config_maps = config_maps(workload, network);
    let names = workload.spec.programs(spec);
    for container in named(spec, &names) {
        container.env_from.get_or_insert_default().splice(0..0, config_maps.iter().map(source));
        let env = container.env.get_or_insert_default();
        if has_hook(&workload.spec) {
            add_hook_to_python_path(env);
        }
        if network.spec.allows_private_addresses() && !env.iter().any(|variable| variable.name == EXTERNAL_IP) {
            // Insert it first, so that the template's variables can refer to it.
            env.insert(0, field_variable(EXTERNAL_IP, "status.podIP"));
        }
    }
}

/// Returns an environment variable that takes its value from a pod field (downward API).
pub(super) fn field_variable(name: &str, path: &str) -> EnvVar {
    let field_ref = Some(ObjectFieldSelector { field_path: path.into(), api_version: None });
    EnvVar { name: name.into(), value: None, value_from: Some(EnvVarSource { field_ref, ..EnvVarSource::default() }) }
}

/// Prepends the hook's directory to the template's `PYTHONPATH`, if it has one. That variable works for interpreters
/// with any prefix, and `uv run` prefers it to `UV_ENV_FILE`. The operator never adds `PYTHONPATH` itself, because that
/// would override the image's value, which the operator cannot see.
fn add_hook_to_python_path(env: &mut [EnvVar]) {
    for variable in env.iter_mut().filter(|variable| variable.name == "PYTHONPATH" && variable.value_from.is_none()) {
        let path = variable.value.get_or_insert_default();
        if path.is_empty() {
            path.push_str(HOOK_DIR);
        } else if path.split(':').next() != Some(HOOK_DIR) {
            *path = format!("{HOOK_DIR}:{path}");
        }
    }
}
