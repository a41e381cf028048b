//! Gauges that are computed from the sidecar's components at each Prometheus scrape.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeGaugeValue, EncodeMetric};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Unit;
use sidecar_consensus::ConsensusManager;
use sidecar_metagraph::{EndpointHealth, EndpointState, QuerierHandle};
use sidecar_peer::Registry;
use sidecar_util::access::StoreRole;
use sidecar_util::config::NetworkConfig;
use sidecar_util::consensus::ElectionReason;
use sidecar_util::http::{EntryState, GroupRole, MechanismStatus, SubmissionsStatus};
use sidecar_util::{Hotkey, Metagraph, Tao};
use tokio::sync::watch;

use crate::chain::node_status::NodeStatus;
use crate::checkpoint::now_ms;
use crate::group::GroupMember;
use crate::telemetry::metrics::{counter, gauge, measure};

/// Sources of the gauges that are computed for each scrape.
pub(super) struct Gauges {
    pub(super) hotkey: Hotkey,
    pub(super) chain: QuerierHandle,
    pub(super) entries: Arc<Registry>,
    pub(super) group: watch::Receiver<GroupMember>,
    pub(super) node: watch::Receiver<NodeStatus>,
    pub(super) network: watch::Receiver<Arc<NetworkConfig>>,
    pub(super) config_error: watch::Receiver<Option<String>>,
}

impl fmt::Debug for Gauges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Gauges").finish_non_exhaustive()
    }
}

impl Collector for Gauges {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        self.chain(&mut encoder)?;
        self.neuron(&mut encoder)?;
        self.mechanisms(&mut encoder)?;
        self.submissions(&mut encoder)?;
        self.snapshots(&mut encoder)?;
        self.checkpoint(&mut encoder)?;
        self.registry(&mut encoder)?;
        self.group(&mut encoder)?;
        self.store(&mut encoder)?;
        let is_standby = u64::from(self.node.borrow().standby.is_some());
        gauge(&mut encoder, "standby", "1 if this sidecar is a standby, otherwise 0", is_standby)?;
        let config_error = u64::from(self.config_error.borrow().is_some());
        gauge(&mut encoder, "network_file_error", "1 if the network file is invalid, otherwise 0", config_error)
    }
}

impl Gauges {
    fn chain(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let view = self.chain.view();
        gauge(encoder, "chain_synced", "1 if the metagraph is current, otherwise 0", u64::from(view.is_synced()))?;
        let (help, metric) = ("Reason why the metagraph is not current", ConstGauge::new(1_u64));
        let mut problems = encoder.encode_descriptor("chain_problem", help, None, metric.metric_type())?;
        if let Some(problem) = &view.problem {
            metric.encode(problems.encode_family(&[("reason", problem.reason())])?)?;
        }
        let block = view.metagraph.as_ref().map(|metagraph| metagraph.block);
        gauge(encoder, "chain_block", "Block of the last metagraph", block)?;
        let help = "Version of the chain's runtime";
        gauge(encoder, "runtime_spec_version", help, view.spec_version.map(u64::from))?;
        let age = view.age().map(|age| age.as_secs_f64());
        measure(encoder, "metagraph_age", "Age of the metagraph", Some(&Unit::Seconds), age)?;
        self.calls(encoder)?;
        endpoints(&view.endpoints, encoder)
    }

    /// Encodes the number of calls to the chain and the time that they waited for rate limits, by purpose.
    fn calls(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let usage = self.chain.request_limiters().usage();
        let kind = ConstCounter::new(0_u64).metric_type();
        let mut calls = encoder.encode_descriptor("chain_calls", "Calls to the chain, by purpose", None, kind)?;
        for (purpose, usage) in &usage {
            ConstCounter::new(usage.calls).encode(calls.encode_family(&[("purpose", *purpose)])?)?;
        }
        let help = "Time that calls to the chain waited because of rate limits, by purpose";
        let mut waits = encoder.encode_descriptor("chain_wait", help, Some(&Unit::Seconds), kind)?;
        for (purpose, usage) in &usage {
            ConstCounter::new(usage.wait.as_secs_f64()).encode(waits.encode_family(&[("purpose", *purpose)])?)?;
        }
        Ok(())
    }

    /// Encodes the gauges for this hotkey's neuron, and for the chain's limits on its weights and fees.
    fn neuron(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let view = self.chain.view();
        let metagraph = view.metagraph.as_deref();
        let own = metagraph.and_then(|metagraph| metagraph.by_hotkey(&self.hotkey));
        let help = "1 if the hotkey is registered on the subnet, otherwise 0";
        gauge(encoder, "registered", help, metagraph.map(|_| u64::from(own.is_some())))?;
        let help = "Blocks since this hotkey last set weights, in the mechanism with its oldest weights";
        let age = metagraph.zip(own).map(|(metagraph, own)| metagraph.weights_age(own));
        gauge(encoder, "weights_age_blocks", help, age)?;
        let help = "1 if the hotkey has a validator permit, otherwise 0";
        gauge(encoder, "validator_permit", help, own.map(|own| u64::from(own.validator_permit)))?;
        let help = "Stake weight of the hotkey, in alpha: its alpha stake plus its weighted root stake";
        measure(encoder, "stake_weight", help, None, own.map(|own| own.total_stake.as_f64()))?;
        let help = "Share of the validators' emission, from 0 to 1";
        measure(encoder, "dividends", help, None, own.map(|own| own.dividends.as_f64()))?;
        let help = "Share of the miners' emission in mechanism 0, from 0 to 1";
        measure(encoder, "incentive", help, None, own.map(|own| own.incentive.as_f64()))?;
        let help = "Validator trust, from 0 to 1. Always 0 on subnets with Null consensus";
        measure(encoder, "vtrust", help, None, own.map(|own| own.vtrust.as_f64()))?;
        let limits = metagraph.map(|metagraph| self.node.borrow().limits(metagraph, own));
        let help = "Blocks after which weights no longer count without an update";
        gauge(encoder, "activity_cutoff_blocks", help, limits.as_ref().map(|limits| limits.activity_cutoff_blocks))?;
        let help = "First block in which the chain accepts new weights for mechanism 0";
        gauge(encoder, "next_weights_block", help, limits.as_ref().and_then(|limits| limits.next_weights_block))?;
        let help = "Free balance of the account that pays the fees, in TAO";
        let balance = limits.and_then(|limits| limits.fee_balance).map(Tao::as_f64);
        measure(encoder, "fee_balance", help, None, balance)
    }

    fn mechanisms(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let view = self.chain.view();
        let of_own = |metagraph: &Metagraph| {
            Some(self.node.borrow().commits.mechanisms(metagraph, metagraph.by_hotkey(&self.hotkey)?))
        };
        let all = view.metagraph.as_deref().and_then(of_own).unwrap_or_default();
        let help = "Blocks since this hotkey last set weights in a mechanism. Absent if it has set none there";
        by_mechanism(encoder, "mechanism_weights_age_blocks", help, &all, |one| one.weights_age_blocks)?;
        let help = "First block in which the chain accepts new weights for a mechanism";
        by_mechanism(encoder, "mechanism_next_weights_block", help, &all, |one| Some(one.next_weights_block))?;
        let help = "Share of the miners' emission in a mechanism, from 0 to 1";
        by_mechanism(encoder, "mechanism_incentive", help, &all, |one| Some(one.incentive.as_f64()))?;
        let help =
            "1 if the chain has dropped committed weights of a mechanism and has applied no newer ones, otherwise 0";
        by_mechanism(encoder, "commit_lost", help, &all, |one| Some(u64::from(one.lost_commit.is_some())))
    }

    fn submissions(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let submissions = self.node.borrow().submissions(self.chain.view().metagraph.as_deref());
        let submissions = submissions.as_ref();
        let help = "Submissions without a final result";
        gauge(encoder, "submissions_open", help, submissions.map(|all| all.open as u64))?;
        let now_s = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let age = |all: &SubmissionsStatus| {
            let age_s = all.open_since_s.map_or(0, |since_s| now_s.saturating_sub(since_s));
            Duration::from_secs(age_s).as_secs_f64()
        };
        let help = "Age of the oldest submission without a final result, or 0";
        measure(encoder, "submission_age", help, Some(&Unit::Seconds), submissions.map(age))?;
        let help = "1 if the last submission failed because the account cannot pay the fee, otherwise 0";
        gauge(encoder, "fee_unpaid", help, submissions.map(|all| u64::from(all.fee_unpaid)))?;
        let help = "1 if the chain has not revealed the last committed weights in time, otherwise 0";
        let is_overdue = |all: &SubmissionsStatus| u64::from(all.overdue_reveal_block.is_some());
        gauge(encoder, "reveal_overdue", help, submissions.map(is_overdue))?;
        let help = "Block at which the chain reveals the next committed weights";
        gauge(encoder, "next_reveal_block", help, submissions.and_then(|all| all.next_reveal_block))
    }

    fn snapshots(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let snapshots = self.node.borrow().snapshots.clone();
        let help = "1 if the last scheduled snapshot of the store failed, otherwise 0";
        let is_failed = snapshots.as_ref().map(|snapshots| u64::from(snapshots.problem.is_some()));
        gauge(encoder, "snapshot_failed", help, is_failed)?;
        let time_s = snapshots.and_then(|snapshots| snapshots.last_time_s);
        let time = time_s.map(|time_s| Duration::from_secs(time_s).as_secs_f64());
        let help = "Unix time of the last scheduled snapshot of the store";
        measure(encoder, "snapshot_time", help, Some(&Unit::Seconds), time)
    }

    fn checkpoint(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let checkpoint = self.node.borrow().checkpoint.clone();
        let help = "1 if the last checkpoint of the validator's files failed or skipped files, otherwise 0";
        gauge(encoder, "checkpoint_problem", help, checkpoint.as_ref().map(|last| u64::from(last.problem.is_some())))?;
        let (time_ms, bytes) = checkpoint.and_then(|last| Some((last.time_ms?, last.bytes))).unzip();
        let age = time_ms.map(|time_ms| Duration::from_millis(now_ms().saturating_sub(time_ms)).as_secs_f64());
        let help = "Time since the validator's files were last saved in a checkpoint, or found to be unchanged";
        measure(encoder, "checkpoint_age", help, Some(&Unit::Seconds), age)?;
        gauge(encoder, "checkpoint_size_bytes", "Size of the files in the newest checkpoint", bytes)
    }

    fn store(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let group = self.group.borrow().running().cloned();
        let group = group.as_ref();
        let proposals = group.map(ConsensusManager::proposals);
        counter(encoder, "store_proposals", "Commands that this member has proposed to the group", None, proposals)?;
        let flushes = group.and_then(ConsensusManager::flushes);
        let help = "Flushes of the log to disk";
        counter(encoder, "store_flushes", help, None, flushes.map(|(count, _)| count))?;
        let help = "Total time spent flushing the Raft log to disk";
        let time = flushes.map(|(_, time)| time.as_secs_f64());
        counter(encoder, "store_flush", help, Some(&Unit::Seconds), time)?;
        let sizes =
            group.map(|group| group.replica().read_state(|state| (state.keyspace().count(), state.used_bytes())));
        gauge(encoder, "store_keys", "Keys in the store", sizes.map(|(keys, _)| keys))?;
        let help = "Size of the current keys, values and leases in the store";
        gauge(encoder, "store_size_bytes", help, sizes.map(|(_, bytes)| bytes))?;
        let help = "Size at which the store refuses new values";
        let size = group.map(|group| group.replica().read_state(sidecar_store::ReplicatedState::size_bytes));
        gauge(encoder, "store_quota_bytes", help, size)?;
        let help = "1 if the store refuses new values, because the volume of a validator is full, otherwise 0";
        let is_full = group.map(|group| u64::from(!group.replica().alarms().is_empty()));
        gauge(encoder, "store_volume_full", help, is_full)?;
        let help = "Store watches that clients have open on this member";
        gauge(encoder, "store_watches", help, group.map(|group| group.replica().watches() as u64))?;
        let help = "Requests that this member has denied, by the role of the caller";
        let kind = ConstCounter::new(0_u64).metric_type();
        let mut denials = encoder.encode_descriptor("store_denials", help, None, kind)?;
        if let Some(counted) = group.map(|group| group.replica().denials()) {
            for role in StoreRole::ALL {
                let count = ConstCounter::new(counted.get(&role).copied().unwrap_or_default());
                count.encode(denials.encode_family(&[("role", role.name())])?)?;
            }
        }
        Ok(())
    }

    fn registry(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        const STATES: [(EntryState, &str); 5] = [
            (EntryState::Discovered, "discovered"),
            (EntryState::Verified, "verified"),
            (EntryState::Active, "active"),
            (EntryState::Inactive, "inactive"),
            (EntryState::BelowStake, "below_stake"),
        ];
        let status = self.entries.status();
        let help = "Validators and miners in the registry, by state";
        let kind = ConstGauge::new(0_u64).metric_type();
        let mut descriptor = encoder.encode_descriptor("registry_entries", help, None, kind)?;
        for (state, name) in STATES {
            let count = status.states.get(&state).copied().unwrap_or_default() as u64;
            ConstGauge::new(count).encode(descriptor.encode_family(&[("state", name)])?)?;
        }
        Ok(())
    }

    fn group(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let status = self.group.borrow().status();
        let status = status.as_ref();
        let leads = status.map(|status| u64::from(status.role == GroupRole::Leader));
        gauge(encoder, "group_leader", "1 if this member is the leader, otherwise 0", leads)?;
        let votes = |role: GroupRole| matches!(role, GroupRole::Leader | GroupRole::Follower | GroupRole::Candidate);
        let is_voter = status.map(|status| u64::from(votes(status.role)));
        gauge(encoder, "group_voter", "1 if this member is a voter, otherwise 0", is_voter)?;
        let has_leader = status.map(|status| u64::from(status.leader.is_some()));
        gauge(encoder, "group_has_leader", "1 if this member knows a leader, otherwise 0", has_leader)?;
        gauge(encoder, "group_term", "Current Raft term", status.map(|status| status.term))?;
        let help = "Index of the last log entry on disk";
        gauge(encoder, "group_last_log_index", help, status.map(|status| status.last_log_index))?;
        let help = "Index of the last applied log entry";
        gauge(encoder, "group_applied_index", help, status.map(|status| status.applied_index))?;
        let help = "Elections that this member has won, by the reason for the change of leader";
        let kind = ConstCounter::new(0_u64).metric_type();
        let mut elections = encoder.encode_descriptor("group_elections", help, None, kind)?;
        if let Some(won) = self.group.borrow().running().map(ConsensusManager::elections_won) {
            for reason in ElectionReason::ALL {
                let count = ConstCounter::new(won.get(&reason).copied().unwrap_or_default());
                count.encode(elections.encode_family(&[("reason", reason.name())])?)?;
            }
        }
        let help = "Time since the last message of each other member";
        let kind = ConstGauge::new(0_f64).metric_type();
        let mut contacts = encoder.encode_descriptor("group_last_contact", help, Some(&Unit::Seconds), kind)?;
        let network = self.network.borrow().clone();
        let members = network.group.iter().filter(|_| status.is_some()).flat_map(|group| &group.members);
        for member in members.filter(|member| member.hotkey != self.hotkey) {
            if let Some(at) = self.entries.last_message(&member.hotkey) {
                let labels = [("member", member.hotkey.to_string())];
                ConstGauge::new(at.elapsed().as_secs_f64()).encode(contacts.encode_family(&labels)?)?;
            }
        }
        Ok(())
    }
}

/// Encodes a gauge with one series for each mechanism that has a value.
fn by_mechanism<N: EncodeGaugeValue>(
    encoder: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    mechanisms: &[MechanismStatus],
    value: impl Fn(&MechanismStatus) -> Option<N>,
) -> fmt::Result {
    let mut descriptor = encoder.encode_descriptor(name, help, None, ConstGauge::new(0_u64).metric_type())?;
    for one in mechanisms {
        if let Some(value) = value(one) {
            ConstGauge::new(value).encode(descriptor.encode_family(&[("mechanism", one.mechanism.to_string())])?)?;
        }
    }
    Ok(())
}

/// Encodes the state, score and latency of each chain endpoint. Endpoints are labelled with their position in the
/// configuration, because the URLs of paid endpoints contain an API key.
fn endpoints(endpoints: &[EndpointHealth], encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let kind = ConstGauge::new(0_u64).metric_type();
    let help =
        "1 for the current state of each chain endpoint. Endpoints are numbered in the order of the configuration";
    let mut states = encoder.encode_descriptor("chain_endpoint_state", help, None, kind)?;
    for (place, health) in endpoints.iter().enumerate() {
        for state in EndpointState::ALL {
            let labels = [("endpoint", place.to_string()), ("state", state.name().to_owned())];
            ConstGauge::new(u64::from(health.state == state)).encode(states.encode_family(&labels)?)?;
        }
    }
    let help = "Quality of each chain endpoint, from 0 to 1";
    let mut scores = encoder.encode_descriptor("chain_endpoint_score", help, None, kind)?;
    for (place, health) in endpoints.iter().enumerate() {
        ConstGauge::new(health.score).encode(scores.encode_family(&[("endpoint", place.to_string())])?)?;
    }
    let help = "Mean duration of a call to each chain endpoint";
    let mut latencies = encoder.encode_descriptor("chain_endpoint_latency", help, Some(&Unit::Seconds), kind)?;
    for (place, health) in endpoints.iter().enumerate() {
        if let Some(latency_ms) = health.latency_ms {
            let latency = ConstGauge::new(latency_ms / 1000.0);
            latency.encode(latencies.encode_family(&[("endpoint", place.to_string())])?)?;
        }
    }
    Ok(())
}
