//! Collects the current state of a Network's chain, workloads and validator group. It reads only from memory.

use std::collections::{BTreeSet, HashMap};

use crds::Json;
use crds::v1alpha1::{MemberStatus, Network, Validator, conditions};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt as _;
use sidecar_util::Hotkey;
use sidecar_util::group::Observation;

use super::{group, owners};
use crate::context::Context;
use crate::model::genesis::genesis;
use crate::model::workload::{Kind, WorkloadKey, WorkloadResource as _};
use crate::model::{labels, replicas};
use crate::probes::chains::ChainState;
use crate::probes::sidecars::PollResult;
use crate::resources::{claim, service};

/// The current state of a Network.
pub(super) struct ObservedNetwork {
    pub(super) chain: ChainState,
    /// Validators that may be part of the group, sorted by hotkey.
    pub(super) members: Vec<MemberStatus>,
    pub(super) validators: u32,
    pub(super) miners: u32,
    pub(super) group: Observation,
}

pub(super) fn observe(network: &Network, ctx: &Context, now: jiff::Timestamp) -> ObservedNetwork {
    let name = network.name_any();
    let staying = |meta: &ObjectMeta| meta.deletion_timestamp.is_none();
    let mut validators = ctx.stores.validators_of(&name);
    // Include validators that are being deleted, because they still know the leader.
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
    let keys: Vec<WorkloadKey> = validators.iter().map(Validator::key).collect();
    let chain = ctx.chains.state(network);
    let stake = |hotkey: &Hotkey| Some(chain.metagraph.as_ref()?.by_hotkey(hotkey)?.total_stake);
    let hotkeys = members.iter().filter_map(|member| member.hotkey.parse().ok());
    let group = Observation {
        members: hotkeys.map(|hotkey| (hotkey, stake(&hotkey))).collect(),
        undecided: validators.iter().any(|validator| !is_member(validator) && undecided(validator)),
        reports,
        // Until a workload's first reconcile, the operator does not know its sidecar's address.
        all_asked: ctx.disruptions.know(&keys)
            && !keys.iter().any(|key| matches!(ctx.sidecars.last_poll(key), PollResult::NotPolled)),
        volumes_kept: !members.is_empty() || !claims.is_empty(),
        claimed: claims.iter().filter_map(|claim| claim.labels().get(labels::GROUP).cloned()).collect(),
        leaderless_for: group::leaderless_for(recorded, now),
        abandon: network.spec.group.abandon.clone(),
        join: network.spec.group.join.as_ref().filter(|join| owners::is_usable(join)).map(|join| join.id.clone()),
        external: network.spec.group.external.iter().filter_map(|member| member.hotkey.parse().ok()).collect(),
    };
    ObservedNetwork { chain, members, validators: count(validators.len()), miners: count(miners), group }
}

/// Returns whether it is still unknown if a validator holds its hotkey reservation, and so whether it will be a group
/// member. Returns false for a validator that is suspended, is held without a pod or has an invalid spec, so that the
/// group does not wait for it.
fn undecided(validator: &Validator) -> bool {
    let conditions = validator.status.as_ref().map_or(&[][..], |status| &status.conditions);
    let status = |type_: &str| conditions.iter().find(|condition| condition.type_ == type_).map(|found| &*found.status);
    let decided = matches!(status(conditions::HOTKEY_RESERVED), Some("True" | "False"))
        || status(conditions::INVALID_SPEC) == Some("True");
    let mut holds = validator.status.iter().flat_map(|status| &status.holds);
    !decided && !validator.spec.suspend && holds.all(|hold| hold.reason.has_placeholder())
}

/// Returns the Validators that may be part of the group, sorted by hotkey. A Validator only has to hold its hotkey
/// reservation. Other problems, such as a missing Secret, do not cost it its vote.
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
        // During a hotkey change, prefer the new hotkey. The validator then leaves the group with the old hotkey while
        // its pod still runs, and rejoins with the new one.
        let hotkey = held.iter().max_by_key(|hotkey| Some(**hotkey) != recorded)?;
        let key = validator.key();
        let count = validator.spec.replicas.unwrap_or(1);
        let member = |replica: u8| MemberStatus {
            hotkey: (*hotkey).to_owned(),
            replica: Some(replica).filter(|replica| *replica > 0),
            address: service::peer_address(&key, (count > 1).then_some(replica)),
            name: key.path(),
        };
        let numbers = replicas::numbers(validator.active_replica().unwrap_or_default(), count);
        Some(numbers.into_iter().map(member).collect::<Vec<_>>())
    };
    let mut members: Vec<MemberStatus> = validators.iter().filter_map(member).flatten().collect();
    members.sort_by(|a, b| a.hotkey.cmp(&b.hotkey));
    members
}

/// Returns the sidecar PVCs of this Network's validators in all namespaces, including those of deleted Validators.
fn claims(ctx: &Context, network: &str) -> Vec<PersistentVolumeClaim> {
    let mut claims: Vec<_> = ctx.caches.claims.select(|_| true).iter().map(Json::read).collect();
    claims.retain(|claim| {
        let has = |label: &str, value: &str| claim.labels().get(label).is_some_and(|found| found == value);
        has(labels::NETWORK, network) && has(labels::KIND, Kind::Validator.as_str()) && !claim::is_of_program(claim)
    });
    claims
}
