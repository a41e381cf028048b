//! A Network: follows its chain, keeps the identity of its group, writes the file that its sidecars read, and sums up.

mod group;
pub(crate) mod rollout;
mod status;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use crds::Json;
use crds::v1alpha1::{
    BindingSpec, DenialSpec, GroupTiming, LimitSpec, MemberStatus, Network, NetworkGroupStatus, NetworkStatus,
    RemoteStoreSpec, RemoteValidatorSpec, StoreSpec, Validator, conditions,
};
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::{Api, DeleteParams, Patch};
use kube::{Resource as _, ResourceExt as _};
use serde_json::json;
use sha2::{Digest as _, Sha256};
use sidecar_util::access::{Binding, Denial, Grantee, LimitRule, StoreAccess};
use sidecar_util::config::{GroupConfig, Member, NetworkConfig, RemoteStore, SnapshotSchedule, Tier, TimingProfile};
use sidecar_util::group::Observation;
use sidecar_util::{Hotkey, NetUid, ValueError};
use tokio::time::Instant;

use crate::apply::{self, apply_if_needed, ignore_missing, refusal};
use crate::chains::ChainState;
use crate::context::{Context, Guarded, NetworkVersion};
use crate::error::{ApiContext as _, Error};
use crate::interruptions::eviction_budgets;
use crate::node::{Kind, Node as _, NodeKey};
use crate::observe::genesis;
use crate::resources::{claim, config_map, disruption_budget, service};
use crate::retries::RECONCILE_INTERVAL;
use crate::sidecars::PollResult;
use crate::{clock, events, labels};

/// A Network is reconciled this often even without a trigger.
const RESYNC: Duration = Duration::from_mins(1);
/// The same for a Network whose group has no leader: the next step depends on the time since then.
const LEADERLESS_RECHECK: Duration = Duration::from_secs(10);

/// Namespaces without validators get the list of validators this often. To the kubelets, it makes no difference: they hand on a changed
/// file within a minute or so.
const SPREAD_INTERVAL: Duration = Duration::from_secs(30);

/// The current state of a Network.
struct ObservedNetwork {
    chain: ChainState,
    /// Validators that may be part of the group, in the order of hotkeys.
    members: Vec<MemberStatus>,
    validators: u32,
    miners: u32,
    group: Observation,
}

/// Reconciles one Network and returns the requeue delay.
pub(crate) async fn reconcile(guarded: &Guarded<Network>, ctx: &Context) -> Result<Option<Duration>, Error> {
    let started = Instant::now();
    if let Err(wait) = ctx.reconcile_throttle.begin(&guarded.name_any(), RECONCILE_INTERVAL, started) {
        return Ok(Some(wait));
    }
    ctx.chains.retain(|name| ctx.network(name).is_some());
    let result = match &guarded.0 {
        Ok(network) if network.metadata.deletion_timestamp.is_none() => reconcile_network(network, ctx).await.map(Some),
        Ok(_) => Ok(None),
        Err(invalid) => {
            tracing::error!(network = ?invalid.metadata.name, error = %invalid.error, "cannot parse the Network");
            Ok(None)
        }
    };
    ctx.metrics.reconciled("network", started.elapsed(), result.as_ref().err().map(Error::label));
    result
}

/// Drops the state of a deleted Network, and triggers its nodes, which report that it is missing.
pub(crate) fn forget(name: &str, ctx: &Context) {
    ctx.chains.retain(|known| known != name);
    ctx.versions.lock().remove(name);
    ctx.trigger_nodes_of(name);
}

#[tracing::instrument(skip_all, fields(network = network.name_any()))]
async fn reconcile_network(network: &Network, ctx: &Context) -> Result<Duration, Error> {
    ctx.chains.follow(network);
    let now = clock::now();
    let observed = observe(network, ctx, now);
    let before = network.status.clone().unwrap_or_default();
    let group = group::next(before.group.as_ref(), &observed.members, &observed.group, now);
    let status = status::network_status(network, &observed, group, now);
    // The identity of the group is on record before any sidecar reads it: founded twice is worse than founded late.
    if status::worth_writing(&before, &status) {
        write_status(ctx, network, &status).await?;
    }
    let messages = events::of_conditions(&before.conditions, &status.conditions);
    events::publish(&ctx.recorder, &network.object_ref(&()), &messages).await;
    let written = write_file(ctx, network, status.group.as_ref()).await;
    write_budgets(ctx, network).await.and(written)?;
    let leaderless = status.group.is_some_and(|group| group.leader.is_none() && !group.members.is_empty());
    Ok(if leaderless { LEADERLESS_RECHECK } else { RESYNC })
}

fn observe(network: &Network, ctx: &Context, now: jiff::Timestamp) -> ObservedNetwork {
    let name = network.name_any();
    let staying = |meta: &ObjectMeta| meta.deletion_timestamp.is_none();
    let mut validators = ctx.stores.validators_of(&name);
    // A validator that is being deleted still knows who leads.
    let bodies = validators.iter().filter_map(|validator| match ctx.sidecars.last_poll(&validator.key()) {
        PollResult::Status(body) => Some((body.hotkey, body.group.clone())),
        PollResult::NotPolled | PollResult::Unreachable => None,
    });
    let reports = bodies.collect();
    validators.retain(|validator| staying(&validator.metadata));
    let miners = ctx.stores.miners.count(|miner| miner.network() == name && staying(&miner.metadata));
    let count = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
    let members = members(ctx, network, &validators);
    let names: BTreeSet<&str> = members.iter().map(|member| &*member.name).collect();
    let is_member = |validator: &Validator| names.contains(&*validator.key().path());
    let recorded = network.status.as_ref().and_then(|status| status.group.as_ref());
    let claims = if recorded.is_some() && !members.is_empty() { Vec::new() } else { claims(ctx, &name) };
    let keys: Vec<NodeKey> = validators.iter().map(Validator::key).collect();
    let chain = ctx.chains.state(network);
    let stake = |hotkey: &Hotkey| Some(chain.metagraph.as_ref()?.by_hotkey(hotkey)?.total_stake);
    let hotkeys = members.iter().filter_map(|member| member.hotkey.parse().ok());
    let group = Observation {
        members: hotkeys.map(|hotkey| (hotkey, stake(&hotkey))).collect(),
        undecided: validators.iter().any(|validator| !is_member(validator) && undecided(validator)),
        reports,
        // Before a node's first reconcile, the operator does not know where its sidecar is.
        all_asked: ctx.disruptions.know(&keys)
            && !keys.iter().any(|key| matches!(ctx.sidecars.last_poll(key), PollResult::NotPolled)),
        volumes_kept: !members.is_empty() || !claims.is_empty(),
        claimed: claims.iter().filter_map(|claim| claim.labels().get(labels::GROUP).cloned()).collect(),
        leaderless_for: group::leaderless_for(recorded, now),
        abandon: network.spec.group.abandon.clone(),
    };
    ObservedNetwork { chain, members, validators: count(validators.len()), miners: count(miners), group }
}

/// Whether it is not known yet whether a validator runs its hotkey. One that is suspended or must be corrected is not waited for.
fn undecided(validator: &Validator) -> bool {
    let conditions = validator.status.as_ref().map_or(&[][..], |status| &status.conditions);
    let status = |type_: &str| conditions.iter().find(|condition| condition.type_ == type_).map(|found| &*found.status);
    let decided = matches!(status(conditions::HOTKEY_RESERVED), Some("True" | "False"))
        || status(conditions::INVALID_SPEC) == Some("True");
    !decided && !validator.spec.suspend
}

/// The Validators that may be part of the group, in the order of hotkeys: those that hold their hotkey. What else is wrong with a
/// Validator, such as a missing Secret, does not cost it its vote.
fn members(ctx: &Context, network: &Network, validators: &[Validator]) -> Vec<MemberStatus> {
    let genesis = genesis(network);
    let reservations = ctx.caches.reservations.select(|reservation| {
        let held = &reservation.spec;
        held.holder.kind == Kind::Validator.name() && Some(held.genesis_hash.as_str()) == genesis
    });
    let mut by_holder: HashMap<&str, Vec<&str>> = HashMap::new();
    for held in reservations.iter().map(|reservation| &reservation.spec) {
        by_holder.entry(&held.holder.uid).or_default().push(&held.hotkey);
    }
    let member = |validator: &Validator| {
        let recorded = validator.status.as_ref().and_then(|status| status.hotkey.as_deref());
        let held = by_holder.get(validator.metadata.uid.as_deref()?)?;
        // One that gets another hotkey leaves the group with the old one, while its pod still runs, and joins with the new one.
        let hotkey = held.iter().max_by_key(|hotkey| Some(**hotkey) != recorded)?;
        let key = validator.key();
        Some(MemberStatus { hotkey: (*hotkey).to_owned(), address: service::peer_address(&key), name: key.path() })
    };
    let mut members: Vec<MemberStatus> = validators.iter().filter_map(member).collect();
    members.sort_by(|a, b| a.hotkey.cmp(&b.hotkey));
    members
}

/// The volumes of this Network's validators in all namespaces, including those whose Validators are gone.
fn claims(ctx: &Context, network: &str) -> Vec<PersistentVolumeClaim> {
    let mut claims: Vec<_> = ctx.caches.claims.select(|_| true).iter().map(Json::read).collect();
    claims.retain(|claim| {
        let has = |label: &str, value: &str| claim.labels().get(label).is_some_and(|found| found == value);
        has(labels::NETWORK, network) && has(labels::KIND, Kind::Validator.as_str()) && !claim::is_of_program(claim)
    });
    claims
}

/// The file that the Network's sidecars read.
pub(crate) fn file(network: &Network, group: Option<&NetworkGroupStatus>) -> NetworkConfig {
    let spec = &network.spec;
    NetworkConfig {
        network: network.name_any(),
        endpoints: spec.chain.endpoints.iter().map(|url| url.as_str().into()).collect(),
        archive_endpoints: spec.chain.archive_endpoints.iter().map(|url| url.as_str().into()).collect(),
        netuid: NetUid(spec.netuid),
        genesis_hash: genesis(network).and_then(|genesis| genesis.parse().ok()),
        allow_private_addresses: spec.allow_private_addresses,
        minimum_stake: spec.minimum_stake.0,
        verification_ttl_s: spec.verification_ttl_seconds.into(),
        tiers: spec
            .tiers
            .iter()
            .map(|tier| Tier { name: tier.name.clone(), minimum_stake: tier.minimum_stake.0, weight: tier.weight })
            .collect(),
        group: group.and_then(|group| group_config(network, group)),
        store: store_access(&spec.store),
        remote_store: spec.store.remote.as_ref().map(remote_store),
        snapshots: spec
            .store
            .snapshots
            .as_ref()
            .map(|schedule| SnapshotSchedule { interval_s: schedule.interval_seconds.into(), keep: schedule.keep }),
    }
}

/// The store of other validators, without those with an invalid hotkey. [`store_problem`] reports these.
fn remote_store(spec: &RemoteStoreSpec) -> RemoteStore {
    let validator = |validator: &RemoteValidatorSpec| {
        Some(Member { hotkey: validator.hotkey.parse().ok()?, address: validator.address.clone() })
    };
    RemoteStore { group: spec.group.clone(), validators: spec.validators.iter().filter_map(validator).collect() }
}

/// The rules for the store, without those for an invalid hotkey. [`store_problem`] reports these.
fn store_access(spec: &StoreSpec) -> StoreAccess {
    let prefixes = |prefixes: &[String]| prefixes.iter().filter_map(|prefix| prefix.parse().ok()).collect();
    let binding = |BindingSpec { to, read, write }: &BindingSpec| {
        Some(Binding { to: grantee(to).ok()?, read: prefixes(read), write: prefixes(write) })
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
    }
}

/// The first invalid hotkey in the rules for the store. The schema of the resource finds all other mistakes.
fn store_problem(spec: &StoreSpec) -> Option<ValueError> {
    let owners =
        spec.owners.iter().map(|owner| owner.parse::<Hotkey>().map(drop).map_err(|error| error.of_field("owners")));
    let remote = spec.remote.iter().flat_map(|remote| &remote.validators).map(|validator| {
        validator.hotkey.parse::<Hotkey>().map(drop).map_err(|error| error.of_field("remote.validators.hotkey"))
    });
    let (bindings, denials) = (spec.bindings.iter().map(|rule| &rule.to), spec.deny.iter().map(|rule| &rule.to));
    let grantees = bindings.chain(denials).chain(spec.limits.iter().map(|rule| &rule.to));
    owners.chain(remote).chain(grantees.map(|to| grantee(to).map(drop))).find_map(Result::err)
}

fn grantee(text: &str) -> Result<Grantee, ValueError> {
    let grantee: Grantee = text.parse()?;
    grantee.check_hotkey().map(|()| grantee)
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
        members: group
            .members
            .iter()
            .filter_map(|member| Some(Member { hotkey: hotkey(&member.hotkey)?, address: member.address.clone() }))
            .collect(),
    })
}

/// Writes the file into every namespace that has nodes of the Network, and triggers the nodes. A namespace that refuses the file stops
/// only its own nodes, and they say why.
async fn write_file(ctx: &Context, network: &Network, group: Option<&NetworkGroupStatus>) -> Result<(), Error> {
    let (name, object) = (network.name_any(), config_map::name(&network.name_any()));
    let text = |file: NetworkConfig| {
        serde_json::to_string_pretty(&file).map_err(|source| Error::Serialize { what: "the Network file", source })
    };
    let version = |text: &str| hex::encode(&Sha256::digest(text)[..8]);
    let whole = text(file(network, group))?;
    // Miners need the group only for its store, and one validator is enough for that. So a new validator does not affect them.
    let of_miners = text(file(network, None))? + group.map_or("", |group| &group.cluster_id);
    let (version, version_of_miners) = (version(&whole), version(&of_miners));
    // By namespace: whether it has validators.
    let mut with_nodes = BTreeMap::<_, bool>::new();
    for key in ctx.stores.keys_of(&name) {
        *with_nodes.entry(key.namespace).or_default() |= key.kind == Kind::Validator;
    }
    let before = ctx.versions.lock().get(&name).cloned().filter(|before| before.file_of_miners == version_of_miners);
    let spreads = ctx.file_throttle.begin(&name, SPREAD_INTERVAL, Instant::now()).is_ok();
    let can_wait = |namespace: &String| {
        let has_file = before.as_ref().is_some_and(|before| before.namespaces.get(namespace) == Some(&Ok(())));
        let is_unchanged =
            || ctx.caches.config_maps.live(namespace, &object).is_some_and(|(_, applied)| applied.is_some());
        !spreads && has_file && is_unchanged()
    };
    let (mut namespaces, mut result) = (BTreeMap::new(), Ok(()));
    for (namespace, has_validators) in &with_nodes {
        if !has_validators && can_wait(namespace) {
            namespaces.insert(namespace.clone(), Ok(()));
            continue;
        }
        let written = apply_if_needed(ctx, namespace, config_map::config_map(network, namespace, whole.clone())).await;
        match written.as_ref().map_err(refusal) {
            Ok(_) => drop(namespaces.insert(namespace.clone(), Ok(()))),
            Err(Some(message)) => drop(namespaces.insert(namespace.clone(), Err(message))),
            // It is tried again, and until then nobody knows.
            Err(None) => {}
        }
        result = result.and(written.map(drop));
    }
    for namespace in ctx.caches.config_maps.namespaces_with(&object) {
        if !with_nodes.contains_key(&namespace) {
            let api: Api<ConfigMap> = Api::namespaced(ctx.client.clone(), &namespace);
            let deleted = ignore_missing(api.delete(&object, &DeleteParams::default()).await);
            result = result.and(deleted.during(|| format!("delete ConfigMap {namespace}/{object}")));
        }
    }
    let generation = network.metadata.generation;
    let version = NetworkVersion { file: version, file_of_miners: version_of_miners, namespaces, generation };
    ctx.set_network_version(&name, version);
    result
}

/// Tells the API server how many validators an eviction must leave running.
async fn write_budgets(ctx: &Context, network: &Network) -> Result<(), Error> {
    let mut result = Ok(());
    for (namespace, validators) in eviction_budgets(ctx, &network.name_any(), clock::now()).into_iter().flatten() {
        let wanted = disruption_budget::disruption_budget(network, &namespace, validators);
        // A namespace that refuses its budget must not cost the others theirs.
        result = result.and(apply_if_needed(ctx, &namespace, wanted).await.map(drop));
    }
    result
}

/// Writes only over the status that was read: a stale read must not give the group a second identity.
async fn write_status(ctx: &Context, network: &Network, status: &NetworkStatus) -> Result<(), Error> {
    let api: Api<Network> = Api::all(ctx.client.clone());
    let name = network.name_any();
    let patch = json!({
        "apiVersion": Network::api_version(&()),
        "kind": Network::kind(&()),
        "metadata": { "resourceVersion": network.resource_version() },
        "status": status,
    });
    let params = apply::params(labels::FIELD_MANAGER);
    match api.patch_status(&name, &params, &Patch::Apply(&patch)).await {
        Err(kube::Error::Api(answer)) if answer.is_not_found() => Ok(()),
        other => other.map(|network| ctx.stores.networks.put(network)),
    }
    .during(|| format!("write status of Network {name}"))
}

#[cfg(test)]
mod tests {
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
