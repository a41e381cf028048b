//! Points the subnet's code at its Network's chain, so that all subnets share the gateway's request budget.

use anyhow::Result;
use serde_json::{Value, json};
use sidecar_util::config::PUBLIC_CHAINS;

use super::flags;
use super::service::Service;
use super::source::{Level, Place};
use super::text::{Origin, Text};

/// A reference to the environment variable in which the operator passes the Network's chain endpoint. The SDKs accept a
/// URL in place of a network name.
const ENDPOINT: &str = "$(BT_CHAIN_ENDPOINT)";
/// Environment variables with which the Bittensor SDKs select a chain. The operator sets them unless the template does.
const VARIABLES: [&str; 4] = ["BT_SUBTENSOR_NETWORK", "BT_NETWORK", "SUBTENSOR_NETWORK", "SUBTENSOR_ADDRESS"];

/// Replaces the chain in a service's flags and environment variables with the Network's endpoint.
///
/// With the hook, `finney` is left unchanged: the hook redirects it anyway, and subnet code also uses that name to
/// enable its checks.
///
/// `of_program` lists where the main service's variables are defined. Another service that shares their file, such as a
/// database, is assumed not to use the chain, and does not get a warning.
pub(super) fn redirect(service: &mut Service, is_program: bool, has_hook: bool, of_program: &[Place]) {
    let judge = |name: &str, value: &str, is_known: bool| {
        if has_hook && value == "finney" { None } else { judge(name, value, is_known, is_program) }
    };
    let endpoint = Text::new(ENDPOINT, Origin::Reference);
    for flag in flags::of(service).into_iter().rev() {
        let name = format!("--{}", flag.name);
        let Some((value, _)) = flag.expanded(service) else { continue };
        // A variable that the SDKs read is replaced below.
        if is_known(flag.value.trim_matches(['$', '{', '}'])) {
            continue;
        }
        let Some((is_replaced, level, message)) = judge(&name, &value, is_known(&name)) else { continue };
        service.report.add(level, &service.args_place, format!("the chain in the command {message}"));
        if let Some(word) =
            service.entrypoint.iter_mut().chain(&mut service.args).nth(flag.word).filter(|_| is_replaced)
        {
            word.0.splice(flag.range, endpoint.0.clone());
        }
    }
    for (name, variable) in &mut service.environment {
        let Some((is_replaced, level, message)) = judge(name, &variable.text.reveal(), is_known(name)) else {
            continue;
        };
        let level = if !is_program && of_program.contains(&variable.place) { Level::Harmless } else { level };
        let owner = if is_program { "the main service" } else { "the other services" };
        service.report.add(level, &variable.place, format!("`{name}` of {owner} {message}"));
        if is_replaced {
            variable.text = endpoint.clone();
        }
    }
}

/// Returns the values of the settings that select the main service's chain.
pub(super) fn endpoints(program: &Service) -> Vec<String> {
    let is_chain = |(name, value): &(String, String)| {
        judge(name, value, is_known(name), true).is_some_and(|(is_replaced, ..)| is_replaced || is_testnet(value))
    };
    let mut endpoints: Vec<_> = settings(program).filter(is_chain).map(|(_, value)| value).collect();
    endpoints.dedup();
    endpoints
}

/// Returns the flags and environment variables of a service, with the shell variables in flags expanded.
fn settings(service: &Service) -> impl Iterator<Item = (String, String)> {
    let expand = |flag: flags::Flag| Some((format!("--{}", flag.name), flag.expanded(service)?.0));
    let variables = service.environment.iter().map(|(name, variable)| (name.clone(), variable.text.reveal()));
    flags::of(service).into_iter().filter_map(expand).chain(variables)
}

/// Returns whether the main service runs on testnet. Fails if its settings also name another chain, because only the
/// subnet's code knows which setting wins.
pub(super) fn uses_testnet(program: &Service) -> Result<bool> {
    let endpoints = endpoints(program);
    let is_named = endpoints.iter().any(|endpoint| is_testnet(endpoint));
    // `endpoints` omits a `finney` in a setting that the SDKs do not read, such as `NETWORK`.
    let names_mainnet = settings(program).any(|(_, value)| value == "finney");
    if is_named && (names_mainnet || !endpoints.iter().all(|endpoint| is_testnet(endpoint))) {
        return Err(program.place.error(
            "the settings name both testnet and another endpoint: remove the one that is not used, \
             or create a Network for the right chain and select it with --network (docs/testnet.md)",
        ));
    }
    let selects = |(name, value): (String, String)| endpoints.contains(&value) && selects_chain(&name);
    if is_named && !settings(program).any(selects) {
        return Err(program.place.error(
            "the settings name testnet, but do not show whether it is used: remove that setting, \
             or create a Network for the right chain and select it with --network (docs/testnet.md)",
        ));
    }
    Ok(is_named)
}

/// Returns whether a setting chooses the chain. `TESTNET_ENDPOINT` only says where testnet is, and `DOCKER_NETWORK` is
/// about something else.
fn selects_chain(name: &str) -> bool {
    const WORDS: [&str; 9] = ["", "bt", "bittensor", "subtensor", "chain", "network", "endpoint", "address", "url"];
    name.to_lowercase().split(['_', '.', '-']).all(|word| WORDS.contains(&word))
}

/// Returns `spec.chain` for a Network on testnet.
pub(super) fn testnet() -> Value {
    let [_, genesis] = PUBLIC_CHAINS;
    json!({ "endpoints": ["wss://test.finney.opentensor.ai:443"], "genesisHash": genesis })
}

fn is_public(value: &str) -> bool {
    value.contains(".opentensor.ai") || value.contains(".sub.latent.to") || value == "finney"
}

/// Returns whether an endpoint is the public testnet.
pub(crate) fn is_testnet(endpoint: &str) -> bool {
    matches!(endpoint, "test" | "testnet") || endpoint.contains("test.finney")
}

/// Returns whether an endpoint is a subtensor node that the user runs or rents.
pub(crate) fn is_own_node(endpoint: &str) -> bool {
    !is_public(endpoint) && (endpoint == "local" || endpoint.contains(':'))
}

/// Returns whether the SDKs read this flag or environment variable.
fn is_known(name: &str) -> bool {
    matches!(name, "--subtensor.network" | "--subtensor.chain.endpoint")
        || VARIABLES.contains(&name)
        || (name.ends_with("CHAIN_ENDPOINT") && name.starts_with("BT_"))
}

/// Decides what to do with a flag or environment variable. Returns `None` unless it names a chain. Otherwise returns
/// true if its value must be replaced with the Network's endpoint, and the level and text of the message to report.
fn judge(name: &str, value: &str, is_known: bool, is_program: bool) -> Option<(bool, Level, &'static str)> {
    let name = name.to_lowercase();
    let has = |words: &[&str]| name.split(['_', '.', '-']).any(|word| words.contains(&word));
    let is_url = value.starts_with("ws://") || value.starts_with("wss://");
    let is_public = is_public(value);
    // Subnets also read other blockchains, so check that the name refers to Bittensor.
    let is_ours = has(&["subtensor", "bittensor", "bt"])
        || matches!(name.trim_start_matches('-'), "chain_endpoint" | "chain.endpoint");
    let is_chain = is_known
        || is_public
        || (is_url && (is_ours || has(&["chain", "network"])))
        || (matches!(value, "test" | "testnet") && has(&["network"]));
    if !is_chain || value.starts_with('$') {
        return None;
    }
    Some(if has(&["archive"]) || value.contains("archive") {
        (
            false,
            Level::Harmless,
            "is unchanged, because it points to an archive node. These calls do not use the gateway",
        )
    } else if !is_program || !(is_known || (is_url && (is_ours || is_public))) {
        (
            false,
            Level::Warning,
            "is unchanged, so it does not use the gateway. If it takes a URL, enter ws://127.0.0.1:9944",
        )
    } else if is_testnet(value) {
        (true, Level::Notice, "points to testnet, and is replaced by the Network's chain")
    } else {
        (true, Level::Harmless, "is replaced by the Network's chain")
    })
}
