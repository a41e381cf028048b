//! Builds `network.json`, the configuration file that a Network's sidecars read. This module does no I/O.

use crds::v1alpha1::{
    BindingSpec, DenialSpec, GroupTiming, LimitSpec, Network, NetworkGroupStatus, RemoteStoreSpec, StoreSpec,
    conditions,
};
use kube::ResourceExt as _;
use sidecar_util::access::{
    Binding, Denial, Grantee, LimitRule, RETENTION_BLOCKS_DEFAULT, SIZE_MIB_DEFAULT, StoreAccess,
};
use sidecar_util::config::{GroupConfig, Member, NetworkConfig, RemoteStore, SnapshotSchedule, Tier, TimingProfile};
use sidecar_util::{Hotkey, NetUid, ValueError};

use super::owners;
use crate::model::genesis::{confirmed_registration, genesis};

/// Builds the content of the network file.
pub(super) fn file(network: &Network, group: Option<&NetworkGroupStatus>) -> NetworkConfig {
    let spec = &network.spec;
    let mut store = store_access(&spec.store);
    // Sidecars before 0.4.0 cannot start with a file that contains the name `own-validators`.
    let members = group.iter().flat_map(|group| &group.members).filter_map(|member| member.hotkey.parse().ok());
    store.bindings = store.bindings_for(&members.collect());
    NetworkConfig {
        network: network.name_any(),
        endpoints: spec.chain.endpoints.iter().map(|url| url.as_str().into()).collect(),
        archive_endpoints: spec.chain.archive_endpoints.iter().map(|url| url.as_str().into()).collect(),
        netuid: NetUid(spec.netuid),
        genesis_hash: genesis(network).and_then(|genesis| genesis.parse().ok()),
        subnet_registered_at: subnet_registered_at(network),
        allow_private_addresses: spec.allows_private_addresses(),
        minimum_stake: spec.minimum_stake.0,
        verification_ttl_s: spec.verification_ttl_seconds.into(),
        tiers: spec
            .tiers
            .iter()
            .map(|tier| Tier { name: tier.name.clone(), minimum_stake: tier.minimum_stake.0, weight: tier.weight })
            .collect(),
        group: group.and_then(|group| group_config(network, group)),
        store,
        remote_store: spec.store.remote.as_ref().map(remote_store),
        snapshots: spec
            .store
            .snapshots
            .as_ref()
            .map(|schedule| SnapshotSchedule { interval_s: schedule.interval_seconds.into(), keep: schedule.keep }),
    }
}

/// Returns the subnet's registration block, if the network file needs it.
///
/// Sidecars remember their subnet themselves, so this field is
/// written only after the netuid has been reused. It first identifies the old subnet, for sidecars on new volumes, and
/// then the new subnet once the spec accepts it.
fn subnet_registered_at(network: &Network) -> Option<u64> {
    let mut recorded = network.status.iter().flat_map(|status| &status.conditions);
    let is_replaced = recorded.any(|condition| condition.reason == conditions::reason::SUBNET_REPLACED);
    let is_needed = is_replaced || network.spec.chain.subnet_registered_at.is_some();
    confirmed_registration(network).filter(|_| is_needed).map(|registration| registration.block)
}

/// Converts the remote store's spec, skipping validators with an invalid hotkey. [`store_problem`] reports those.
fn remote_store(spec: &RemoteStoreSpec) -> RemoteStore {
    RemoteStore {
        group: spec.group.clone(),
        validators: owners::members(&spec.validators),
        for_validators: spec.for_validators,
    }
}

/// Converts the store's access rules, skipping rules with an invalid hotkey. [`store_problem`] reports those.
fn store_access(spec: &StoreSpec) -> StoreAccess {
    let prefixes = |prefixes: &[String]| prefixes.iter().filter_map(|prefix| prefix.parse().ok()).collect();
    let binding = |BindingSpec { to, read, write }: &BindingSpec| {
        Some(Binding { to: grantee_of_binding(to).ok()?, read: prefixes(read), write: prefixes(write) })
    };
    let limit = |LimitSpec { to, keys, kibibytes, requests_per_second }: &LimitSpec| {
        let (keys, kibibytes) = (keys.map(u64::from), kibibytes.map(u64::from));
        Some(LimitRule { to: grantee(to).ok()?, keys, kibibytes, requests_per_second: *requests_per_second })
    };
    let denial = |DenialSpec { to, keys }: &DenialSpec| Some(Denial { to: grantee(to).ok()?, keys: prefixes(keys) });
    StoreAccess {
        owners: spec.owners.iter().filter_map(|owner| owner.parse().ok()).collect(),
        bindings: spec.bindings.iter().filter_map(binding).collect(),
        deny: spec.deny.iter().filter_map(denial).collect(),
        limits: spec.limits.iter().filter_map(limit).collect(),
        // The sidecar has the same defaults.
        size_mib: spec.size_mib.filter(|size| *size != SIZE_MIB_DEFAULT),
        retention_blocks: spec.retention_blocks.filter(|blocks| *blocks != RETENTION_BLOCKS_DEFAULT),
    }
}

/// Returns the first invalid hotkey or prefix in the store's rules. The CRD schema catches all other mistakes.
pub(super) fn store_problem(spec: &StoreSpec) -> Option<ValueError> {
    let owners =
        spec.owners.iter().map(|owner| owner.parse::<Hotkey>().map(drop).map_err(|error| error.of_field("owners")));
    let remote = spec.remote.iter().flat_map(|remote| &remote.validators).map(|validator| {
        validator.hotkey.parse::<Hotkey>().map(drop).map_err(|error| error.of_field("remote.validators.hotkey"))
    });
    let bindings = spec.bindings.iter().map(|rule| grantee_of_binding(&rule.to));
    let others = spec.deny.iter().map(|rule| &rule.to).chain(spec.limits.iter().map(|rule| &rule.to));
    let grantees = bindings.chain(others.map(|to| grantee(to)));
    let hotkey = owners.chain(remote).chain(grantees.map(|grantee| grantee.map(drop))).find_map(Result::err);
    hotkey.or_else(|| store_access(spec).ignored_prefix())
}

fn grantee(text: &str) -> Result<Grantee, ValueError> {
    let grantee: Grantee = text.parse()?;
    grantee.check_hotkey().map(|()| grantee)
}

fn grantee_of_binding(text: &str) -> Result<Grantee, ValueError> {
    if text.parse() == Ok(Grantee::OwnValidators) { Ok(Grantee::OwnValidators) } else { grantee(text) }
}

fn group_config(network: &Network, group: &NetworkGroupStatus) -> Option<GroupConfig> {
    let hotkey = |text: &str| text.parse::<Hotkey>().ok();
    Some(GroupConfig {
        cluster_id: group.cluster_id.clone(),
        bootstrap_member: hotkey(&group.bootstrap_member)?,
        bootstrapped: group.bootstrapped,
        previous: group.previous.clone(),
        voters: network.spec.group.voters,
        timing: match network.spec.group.timing {
            GroupTiming::Lan => TimingProfile::Lan,
            GroupTiming::Wan => TimingProfile::Wan,
        },
        shared: owners::shared(network, group),
        members: group
            .members
            .iter()
            .filter_map(|member| {
                let (replica, address) = (member.replica.unwrap_or_default(), member.address.clone());
                Some(Member { hotkey: hotkey(&member.hotkey)?, replica, address })
            })
            .collect(),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::fixtures::{GENESIS, hotkey, network};

    #[test]
    fn the_file_hands_on_how_the_chain_is_reached() {
        let mut network = network();
        let config = file(&network, None);
        assert_eq!(config.endpoints, ["ws://chain:9944".into()]);
        assert_eq!(config.genesis_hash.map(|hash| hash.to_string()).as_deref(), Some(GENESIS));
        assert!(config.archive_endpoints.is_empty());
        network.spec.chain.archive_endpoints = vec!["wss://old:443".into()];
        assert_eq!(file(&network, None).archive_endpoints, ["wss://old:443".into()]);
    }

    #[test]
    fn file_has_the_size_of_the_store_unless_it_is_the_default() {
        let mut network = network();
        for (size, written) in [(64, json!(null)), (640, json!(640))] {
            network.spec.store = serde_json::from_value(json!({"sizeMiB": size})).unwrap();
            assert_eq!(json!(file(&network, None))["store"]["size_mib"], written);
        }
    }

    #[test]
    fn own_validators_are_named_by_their_hotkeys() {
        let mut network = network();
        network.spec.store = serde_json::from_value(json!({"bindings": [{"to": "own-validators"}]})).unwrap();
        assert_eq!(store_problem(&network.spec.store), None);
        let group = NetworkGroupStatus { members: [1, 1, 2].map(crate::fixtures::member).into(), ..<_>::default() };
        let named: Vec<_> = file(&network, Some(&group)).store.bindings.iter().map(|one| one.to.to_string()).collect();
        assert_eq!(named, [1, 2].map(|number| hotkey(number).to_string()));
    }

    #[test]
    fn prefix_that_can_match_another_uid_is_reported() {
        let spec = serde_json::from_value(json!({"bindings": [{"to": "miner", "write": ["results/{uid}"]}]})).unwrap();
        let problem = store_problem(&spec).unwrap().to_string();
        assert!(
            problem.starts_with("bindings: `results/{uid}` ") && problem.ends_with("add `/` after {uid}"),
            "{problem}"
        );
    }

    #[test]
    fn rule_for_an_invalid_hotkey_is_reported_and_left_out() {
        let mut network = network();
        let (valid, invalid) = (hotkey(1).to_string(), hotkey(1).to_string().replace("5C", "5D"));
        let rules = |other: &str| {
            let binding = |to: &str| json!({"to": to, "read": ["jobs/{uid}/"]});
            let limit = json!({"to": valid, "keys": 7, "kibibytes": 8, "requestsPerSecond": 9});
            json!({"owners": [valid], "bindings": [binding("miner"), binding(other)], "limits": [limit]})
        };
        network.spec.store = serde_json::from_value(rules(&valid)).unwrap();
        assert_eq!(store_problem(&network.spec.store), None);
        let written = file(&network, None).store;
        assert_eq!((written.owners.len(), written.bindings.len(), written.limits[0].keys), (1, 2, Some(7)));
        assert_eq!(written.check(), Ok(()));
        network.spec.store = serde_json::from_value(rules(&invalid)).unwrap();
        assert!(store_problem(&network.spec.store).unwrap().to_string().starts_with(&format!("to: `{invalid}` is")));
        assert_eq!(file(&network, None).store.bindings.len(), 1);
        let validators = [&valid, &invalid].map(|hotkey| json!({"hotkey": hotkey, "address": "store.example:9101"}));
        network.spec.store =
            serde_json::from_value(json!({"remote": {"group": "a", "validators": validators}})).unwrap();
        assert!(store_problem(&network.spec.store).unwrap().to_string().starts_with("remote.validators.hotkey: "));
        assert_eq!(file(&network, None).store_of_miners().unwrap().validators.len(), 1);
    }
}
