//! Computes a Network's status, without I/O.

use crds::v1alpha1::{Network, NetworkChainStatus, NetworkGroupStatus, NetworkStatus, conditions as c};
use jiff::Timestamp;
use kube::ResourceExt as _;
use sidecar_util::access::SIZES_MIB;
use sidecar_util::http::GroupStatus;

use super::budget::endpoint_sufficient;
use super::file::store_problem;
use super::group::{NO_LEADER, problem};
use super::observe::ObservedNetwork;
use super::owners::members_joined;
use crate::model::conditions::{Verdict, conditions};
use crate::probes::chains::ChainState;

/// Reason: the Network has no record of its group, and its validators report that they belong to different groups.
const TWO_GROUPS: &str = "TwoGroups";
/// Reason: there is no validator, so there is no group.
const NO_VALIDATORS: &str = "NoValidators";

/// The first version of the group's state that reserves the miners' quotas.
const RESERVES_QUOTAS_SINCE: u16 = 3;

pub(super) fn network_status(
    network: &Network,
    observed: &ObservedNetwork,
    group: Option<NetworkGroupStatus>,
    now: Timestamp,
) -> NetworkStatus {
    let before = network.status.clone().unwrap_or_default();
    // Just after the operator starts, the chain has not been read yet. Keep the recorded condition until then.
    let on_record = before.conditions.iter().find(|condition| condition.type_ == c::CHAIN_SYNCED);
    let synced = match on_record {
        Some(condition) if !observed.chain.attempted => Verdict::on_record(condition),
        _ => chain_synced(&observed.chain),
    };
    let led = group_led(&network.name_any(), observed, group.as_ref());
    let store = store_problem(&network.spec.store).map_or_else(
        || Verdict::yes("the rules for the store are valid"),
        |problem| Verdict::no(c::reason::INVALID_FIELD, format!("store.{problem}. The rule has no effect")),
    );
    let joined = members_joined(network, group.as_ref(), &observed.group);
    let ready = [&synced, &led, &store].into_iter().find(|verdict| verdict.status != "True").map_or_else(
        || Verdict::yes("the chain data is up to date and the group has a leader"),
        |verdict| Verdict::no(&verdict.reason, verdict.message.clone()),
    );
    let budget = endpoint_sufficient(&observed.chain, &before.conditions);
    let generation = network.metadata.generation;
    let mut verdicts =
        vec![(c::READY, ready), (c::CHAIN_SYNCED, synced), (c::LEADER_ELECTED, led), (c::ENDPOINT_SUFFICIENT, budget)];
    if let Some(joined) = joined {
        verdicts.push((c::MEMBERS_JOINED, joined));
    }
    let newest = group.as_ref().and_then(|group| observed.group.newest(&group.cluster_id));
    if let Some(problem) = newest.and_then(quotas_problem) {
        verdicts.push((c::QUOTAS_RESERVED, problem));
    }
    NetworkStatus {
        observed_generation: generation,
        conditions: conditions(&before.conditions, verdicts, generation, now),
        chain: Some(chain_status(&observed.chain, before.chain.as_ref(), network.spec.chain.genesis_hash.is_some())),
        validators: observed.validators,
        miners: observed.miners,
        group,
    }
}

/// Returns why the miners' quotas are not reserved, if they are not.
fn quotas_problem(report: &GroupStatus) -> Option<Verdict> {
    // A new group has no keys yet while it raises its version, and most groups never get any.
    if report.state_version < RESERVES_QUOTAS_SINCE && report.keys > 0 {
        let message = "the store keeps the rules of an earlier release until every validator of the group has passed \
                       a trial with the new sidecar. To see which ones have not, and why, check the column PENDING of \
                       `kubectl get validators --all-namespaces`";
        return Some(Verdict::no(c::reason::STORE_UPGRADE_PENDING, message));
    }
    report.size_mib_needed.map(store_too_small)
}

fn store_too_small(needed_mib: u64) -> Verdict {
    // Rounding up leaves room for a few more UIDs, and for the validators of other owners.
    let size = (needed_mib + 1).next_multiple_of(64);
    let fix = if size <= u64::from(*SIZES_MIB.end()) {
        format!("set store.sizeMiB to {size}")
    } else {
        "lower store.limits".to_owned()
    };
    let message = format!("the miners' quotas need a store of {needed_mib} MiB. If miners write to the store, {fix}");
    Verdict::no(c::reason::STORE_TOO_SMALL, message)
}

fn chain_synced(chain: &ChainState) -> Verdict {
    match (&chain.problem, &chain.metagraph) {
        _ if !chain.attempted => Verdict::unknown("the chain has not been read yet"),
        (Some(problem), _) => Verdict::no(problem.reason, problem.message.clone()),
        (None, Some(_)) => Verdict::yes("the chain data is up to date"),
        (None, None) => Verdict::unknown("the chain has not been read yet"),
    }
}

fn group_led(network: &str, observed: &ObservedNetwork, group: Option<&NetworkGroupStatus>) -> Verdict {
    match group {
        Some(group) if group.leader.is_some() => Verdict::yes("the group of validators has a leader"),
        _ if observed.validators == 0 => {
            Verdict { reason: NO_VALIDATORS.into(), ..Verdict::yes("the Network has no validators") }
        }
        Some(group) => {
            let (reason, message) = problem(network, group, &observed.group);
            Verdict::no(reason, message)
        }
        None if observed.group.led().len() > 1 => Verdict::no(
            TWO_GROUPS,
            "the validators belong to two groups, and both have a leader: delete the Validators and volumes of one group",
        ),
        None => Verdict::no(
            NO_LEADER,
            "the group cannot be bootstrapped: register a validator of the Network on the subnet",
        ),
    }
}

fn chain_status(chain: &ChainState, before: Option<&NetworkChainStatus>, pinned: bool) -> NetworkChainStatus {
    let before = before.cloned().unwrap_or_default();
    let metagraph = chain.metagraph.as_deref();
    let served = metagraph.and(chain.genesis_hash).map(|hash| hash.to_string());
    NetworkChainStatus {
        endpoint: match &chain.endpoint {
            Some(endpoint) => Some(endpoint.to_string()),
            // Keep the recorded endpoint until a newly started operator has tried to read the chain.
            None => before.endpoint.clone().filter(|_| !chain.attempted),
        },
        endpoints_hash: before.endpoints_hash,
        // A Network never switches chains by itself. It switches only if the spec pins a genesis hash, and only once
        // that chain serves the subnet.
        genesis_hash: if pinned { served.or(before.genesis_hash) } else { before.genesis_hash.or(served) },
        subnet_registered_at: chain.registered_at.or(before.subnet_registered_at),
        spec_version: chain.spec_version.or(before.spec_version),
        block: metagraph.map(|metagraph| metagraph.block).or(before.block),
        tempo: metagraph.map(|metagraph| metagraph.tempo).or(before.tempo),
        neurons: metagraph
            .map(|metagraph| u32::try_from(metagraph.neurons.len()).unwrap_or(u32::MAX))
            .or(before.neurons),
    }
}

/// Returns whether the status has changed enough to be written. If only the block number has changed, it is written
/// once per tempo.
pub(super) fn worth_writing(old: &NetworkStatus, new: &NetworkStatus) -> bool {
    let block = |status: &NetworkStatus| status.chain.as_ref().and_then(|chain| chain.block);
    let without_block = |status: &NetworkStatus| {
        let mut status = status.clone();
        if let Some(chain) = &mut status.chain {
            chain.block = None;
        }
        status
    };
    if without_block(old) != without_block(new) || block(old).is_some() != block(new).is_some() {
        return true;
    }
    let tempo = new.chain.as_ref().and_then(|chain| chain.tempo).unwrap_or(u16::MAX);
    block(new).unwrap_or(0).abs_diff(block(old).unwrap_or(0)) >= u64::from(tempo)
}

#[cfg(test)]
mod tests {
    use sidecar_metagraph::{ChainProblem, ChainView};

    use super::*;
    use crate::fixtures::metagraph;

    #[test]
    fn store_that_is_too_small_gets_a_size_that_the_network_accepts() {
        assert!(store_too_small(213).message.ends_with("set store.sizeMiB to 256"));
        assert!(store_too_small(1024).message.ends_with("lower store.limits"));
    }

    #[test]
    fn store_that_waits_for_an_old_sidecar_is_reported_if_it_is_in_use() {
        let reason = |state_version, keys, size_mib_needed| {
            let report = GroupStatus { state_version, keys, size_mib_needed, ..GroupStatus::default() };
            quotas_problem(&report).map(|problem| problem.reason)
        };
        assert_eq!(reason(2, 1, None).as_deref(), Some("StoreUpgradePending"));
        assert_eq!(reason(0, 1, None).as_deref(), Some("StoreUpgradePending"), "an old sidecar reports no version");
        assert_eq!(reason(2, 0, None), None);
        assert_eq!(reason(3, 1, None), None);
        assert_eq!(reason(3, 1, Some(213)).as_deref(), Some("StoreTooSmall"));
    }

    #[test]
    fn status_does_not_contain_the_api_key_of_the_endpoint() {
        let endpoint = sidecar_util::Endpoint::from("wss://host:443/v2/marker-key");
        let problem = ChainProblem::AccessDenied { endpoint: endpoint.clone(), status: 403 };
        let view = ChainView { endpoint: Some(endpoint), problem: Some(problem), ..ChainView::default() };
        let chain = ChainState::from(&view);
        assert_eq!(chain_status(&chain, None, false).endpoint.as_deref(), Some("wss://host:443"));
        let message = &chain.problem.as_ref().unwrap().message;
        assert!(message.contains("`wss://host:443` denied access") && !format!("{chain:?}").contains("marker"));
    }

    #[test]
    fn a_network_moves_to_another_chain_only_when_the_spec_names_that_chain_and_it_answers() {
        let before = NetworkChainStatus { genesis_hash: Some("0x01".into()), ..NetworkChainStatus::default() };
        let other = format!("0x{}", "02".repeat(32));
        let silent = ChainState { genesis_hash: other.parse().ok(), ..ChainState::default() };
        let serving = ChainState { metagraph: Some(std::sync::Arc::new(metagraph(&[]))), ..silent.clone() };
        let after = |chain: &ChainState, pinned: bool| chain_status(chain, Some(&before), pinned).genesis_hash.unwrap();
        assert_eq!(after(&serving, false), "0x01");
        assert_eq!(after(&silent, true), "0x01");
        assert_eq!(after(&serving, true), other);
    }
}
