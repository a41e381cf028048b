//! Metrics in the format `OpenMetrics`. Every label has a fixed set of values.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use procfs_core::FromRead as _;
use procfs_core::process::{LimitValue, Limits, Stat};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeCounterValue, EncodeLabelSet, EncodeMetric, text};
use prometheus_client::metrics::counter::{ConstCounter, Counter};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::{Registry as MetricRegistry, Unit};
use sidecar_consensus::Consensus;
use sidecar_metagraph::{EndpointHealth, EndpointState, QuerierHandle};
use sidecar_peer::Registry;
use sidecar_util::access::StoreRole;
use sidecar_util::config::NetworkConfig;
use sidecar_util::consensus::ElectionReason;
use sidecar_util::http::{EntryEvent, EntryState, GroupRole, NodeKind, SubmissionState, SubmissionsStatus};
use sidecar_util::{Hotkey, Tao};
use tokio::sync::watch;

use crate::chain::node_status::NodeStatus;
use crate::group::{GroupMember, STORE_BYTES_MAX};
use crate::net::connections::Refusal;
use crate::signer::SignerMetrics;
use crate::wallet::WalletMetrics;

/// Histogram buckets for the duration of a request, in seconds: from responses out of memory to the deadline of a chain
/// query.
const ANSWER_BUCKETS: [f64; 12] = [0.0001, 0.000_25, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.05, 0.25, 1.0, 5.0, 20.0];

/// Histogram buckets for the time to read the metagraph, in seconds: from a local chain node to the deadline of a call.
const REFRESH_BUCKETS: [f64; 11] = [0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 5.0, 20.0];

/// Values of the label `result` of verifications: the reasons of `VerifyBody` and of a chain problem. The first value
/// stands for unknown reasons.
const VERIFICATION_RESULTS: [&str; 16] = [
    "other",
    "verified",
    "not_registered",
    "below_minimum_stake",
    "no_validator_permit",
    "Connecting",
    "NoEndpoint",
    "EndpointDown",
    "AccessDenied",
    "GenesisMismatch",
    "SubnetMissing",
    "RequestRefused",
    "DecodeFailed",
    "NoNewBlock",
    "RateLimited",
    "FinalityStalled",
];

/// All metrics of the process.
pub(crate) struct Metrics {
    registry: MetricRegistry,
    process: MetricRegistry,
    requests: Family<RequestLabels, Counter>,
    answers: Family<RouteLabels, Histogram, fn() -> Histogram>,
    connections_refused: Family<RefusalLabels, Counter>,
    chain_refreshes: Histogram,
    verifications: Family<VerificationLabels, Counter>,
    registry_events: Family<EventLabels, Counter>,
    peer_calls: Family<PeerLabels, Counter>,
    axon_requests: Family<AxonLabels, Counter>,
    axon_durations: Histogram,
    submissions: Family<SubmissionLabels, Counter>,
    probes: Family<ProbeLabels, Counter>,
    signer: SignerMetrics,
    wallet: WalletMetrics,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct RequestLabels {
    route: &'static str,
    status: u16,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct RouteLabels {
    route: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct RefusalLabels {
    reason: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct BuildLabels {
    version: &'static str,
    kind: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct VerificationLabels {
    result: &'static str,
    cached: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct EventLabels {
    event: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct PeerLabels {
    direction: &'static str,
    kind: &'static str,
    result: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct AxonLabels {
    scheme: &'static str,
    result: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct SubmissionLabels {
    call: String,
    outcome: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ProbeLabels {
    result: &'static str,
}

impl Metrics {
    /// Registers all metrics. The gauges read the parts given.
    pub(crate) fn new(kind: NodeKind, gauges: Gauges) -> Self {
        let mut registry = MetricRegistry::with_prefix("mycelium_sidecar");
        let requests = Family::default();
        registry.register("http_requests", "HTTP requests, by route and status", requests.clone());
        let answers: Family<RouteLabels, Histogram, fn() -> Histogram> =
            Family::new_with_constructor(|| Histogram::new(ANSWER_BUCKETS));
        let help = "Time from an HTTP request to the headers of its response, by route";
        registry.register_with_unit("http_request_duration", help, Unit::Seconds, answers.clone());
        let connections_refused = Family::default();
        registry.register(
            "http_connections_refused",
            "HTTP connections rejected at a connection limit, by reason",
            connections_refused.clone(),
        );
        let chain_refreshes = Histogram::new(REFRESH_BUCKETS);
        let help = "Time to read the metagraph from the chain";
        registry.register_with_unit("chain_refresh_duration", help, Unit::Seconds, chain_refreshes.clone());
        let kind = match kind {
            NodeKind::Validator => "validator",
            NodeKind::Miner => "miner",
        };
        let build = BuildLabels { version: env!("CARGO_PKG_VERSION"), kind };
        registry.register("build", "Version of the sidecar and kind of node", Info::new(build));
        let verifications = Family::default();
        registry.register("verifications", "Verifications of validators, by result", verifications.clone());
        let registry_events = Family::default();
        registry.register("registry_events", "Changes of registry entries, by type", registry_events.clone());
        let peer_calls = Family::default();
        registry.register(
            "peer_calls",
            "Calls between members of the group, by direction, kind and result",
            peer_calls.clone(),
        );
        let axon_requests = Family::default();
        registry.register("axon_requests", "Requests to the axon gate, by scheme and result", axon_requests.clone());
        let axon_durations = Histogram::new(ANSWER_BUCKETS);
        let help = "Time from a request to the axon gate to the headers of its response";
        registry.register_with_unit("axon_request_duration", help, Unit::Seconds, axon_durations.clone());
        let submissions = Family::default();
        let help = "Submissions with a final result, by the chain's name of the call and by outcome";
        registry.register("submissions", help, submissions.clone());
        let probes = Family::default();
        registry.register("axon_probes", "Axon probes, by result", probes.clone());
        let signer = SignerMetrics::register(&mut registry);
        let wallet = WalletMetrics::register(&mut registry);
        registry.register_collector(Box::new(gauges));
        let mut process = MetricRegistry::default();
        process.register_collector(Box::new(ProcessCollector { started_at: SystemTime::now() }));
        Self {
            registry,
            process,
            requests,
            answers,
            connections_refused,
            chain_refreshes,
            verifications,
            registry_events,
            peer_calls,
            axon_requests,
            axon_durations,
            submissions,
            probes,
            signer,
            wallet,
        }
    }

    /// The counters of the signer.
    pub(crate) fn signer(&self) -> SignerMetrics {
        self.signer.clone()
    }

    /// The metrics of the program's wallet.
    pub(crate) fn wallet(&self) -> WalletMetrics {
        self.wallet.clone()
    }

    /// The metrics of one route. The caller keeps them, so that a request needs no lookup.
    pub(crate) fn route(&self, route: &'static str) -> RouteMetrics {
        RouteMetrics {
            route,
            requests: self.requests.clone(),
            answered: self.requests.get_or_create_owned(&RequestLabels { route, status: 200 }),
            duration: self.answers.get_or_create_owned(&RouteLabels { route }),
        }
    }

    /// Counts a connection that was rejected at a limit.
    pub(crate) fn connection_refused(&self, refusal: Refusal) {
        let reason = match refusal {
            Refusal::Full => "full",
            Refusal::AddressFull => "address_full",
        };
        self.connections_refused.get_or_create(&RefusalLabels { reason }).inc();
    }

    /// Records the time to read the metagraph.
    pub(crate) fn chain_refresh(&self, time: Duration) {
        self.chain_refreshes.observe(time.as_secs_f64());
    }

    /// Counts a verification. `result` is a reason of `VerifyBody` or of a chain problem.
    pub(crate) fn verification(&self, result: &str, cached: bool) {
        let cached = if cached { "true" } else { "false" };
        let known = VERIFICATION_RESULTS.into_iter().find(|known| *known == result);
        let result = known.unwrap_or(VERIFICATION_RESULTS[0]);
        self.verifications.get_or_create(&VerificationLabels { result, cached }).inc();
    }

    /// Counts a change of a registry entry.
    pub(crate) fn registry_event(&self, event: EntryEvent) {
        self.registry_events.get_or_create(&EventLabels { event: event.name() }).inc();
    }

    /// Counts a finished call to a member (`out`) or from a member (`in`).
    pub(crate) fn peer_call(&self, direction: &'static str, kind: &'static str, result: &'static str) {
        self.peer_calls.get_or_create(&PeerLabels { direction, kind, result }).inc();
    }

    /// Counts a request to the axon gate, or a refused connection. `result` is `ok`, `failed` or the reason of the
    /// rejection.
    pub(crate) fn axon_request(&self, scheme: &'static str, result: &'static str) {
        self.axon_requests.get_or_create(&AxonLabels { scheme, result }).inc();
    }

    /// Records the time until the returned value is dropped, as the duration of a request to the axon gate.
    pub(crate) fn time_axon_request(&self) -> impl Drop + use<> {
        AxonTimer(self.axon_durations.clone(), Instant::now())
    }

    /// Counts a submission with a final result.
    pub(crate) fn submission(&self, call: &str, state: SubmissionState) {
        let outcome = match state {
            SubmissionState::Finalized => "finalized",
            SubmissionState::Unchanged => "unchanged",
            SubmissionState::Failed => "failed",
            _ => "unknown",
        };
        self.submissions.get_or_create(&SubmissionLabels { call: call.to_owned(), outcome }).inc();
    }

    /// Counts an axon probe.
    pub(crate) fn probe(&self, result: &'static str) {
        self.probes.get_or_create(&ProbeLabels { result }).inc();
    }

    /// All metrics as text.
    ///
    /// # Errors
    /// Writing to a string does not fail, so there is no error in practice.
    pub(crate) fn render(&self) -> Result<String, fmt::Error> {
        let mut text = String::new();
        text::encode_registry(&mut text, &self.registry)?;
        // These names have no prefix, so that the usual dashboards find them.
        text::encode_registry(&mut text, &self.process)?;
        text::encode_eof(&mut text)?;
        Ok(text)
    }
}

struct AxonTimer(Histogram, Instant);

impl Drop for AxonTimer {
    fn drop(&mut self) {
        self.0.observe(self.1.elapsed().as_secs_f64());
    }
}

/// Metrics of one route.
pub(crate) struct RouteMetrics {
    route: &'static str,
    requests: Family<RequestLabels, Counter>,
    /// Counter for status 200, the most frequent status. It saves the lookup in `requests`.
    answered: Counter,
    duration: Histogram,
}

impl RouteMetrics {
    /// Counts a request and records its duration.
    pub(crate) fn answered(&self, status: u16, after: Duration) {
        self.duration.observe(after.as_secs_f64());
        if status == 200 {
            self.answered.inc();
        } else {
            self.requests.get_or_create(&RequestLabels { route: self.route, status }).inc();
        }
    }
}

/// Sources of the gauges that are computed for each scrape.
pub(crate) struct Gauges {
    pub(crate) hotkey: Hotkey,
    pub(crate) chain: QuerierHandle,
    pub(crate) entries: Arc<Registry>,
    pub(crate) group: watch::Receiver<GroupMember>,
    pub(crate) node: watch::Receiver<NodeStatus>,
    pub(crate) network: watch::Receiver<Arc<NetworkConfig>>,
    pub(crate) config_error: watch::Receiver<Option<String>>,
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
        self.submissions(&mut encoder)?;
        self.snapshots(&mut encoder)?;
        self.registry(&mut encoder)?;
        self.group(&mut encoder)?;
        self.store(&mut encoder)?;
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

    /// Number of calls to the chain and their waiting time, by purpose.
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

    /// The neuron of this hotkey, and its limits.
    fn neuron(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let view = self.chain.view();
        let metagraph = view.metagraph.as_deref();
        let own = metagraph.and_then(|metagraph| metagraph.by_hotkey(&self.hotkey));
        let help = "1 if the hotkey is registered on the subnet, otherwise 0";
        gauge(encoder, "registered", help, metagraph.map(|_| u64::from(own.is_some())))?;
        let help = "Blocks since this hotkey last set weights";
        let age = metagraph.zip(own).map(|(metagraph, own)| metagraph.block.saturating_sub(own.last_update));
        gauge(encoder, "weights_age_blocks", help, age)?;
        let help = "1 if the hotkey has a validator permit, otherwise 0";
        gauge(encoder, "validator_permit", help, own.map(|own| u64::from(own.validator_permit)))?;
        let help = "Stake weight of the hotkey, in alpha: its alpha stake plus its weighted root stake";
        measure(encoder, "stake_weight", help, None, own.map(|own| own.total_stake.as_f64()))?;
        let help = "Share of the validators' emission, from 0 to 1";
        measure(encoder, "dividends", help, None, own.map(|own| own.dividends.as_f64()))?;
        let help = "Share of the miners' emission, from 0 to 1";
        measure(encoder, "incentive", help, None, own.map(|own| own.incentive.as_f64()))?;
        let help = "Validator trust, from 0 to 1. Always 0 on subnets with Null consensus";
        measure(encoder, "vtrust", help, None, own.map(|own| own.vtrust.as_f64()))?;
        let limits = metagraph.map(|metagraph| self.node.borrow().limits(metagraph, own));
        let help = "Blocks after which weights no longer count without an update";
        gauge(encoder, "activity_cutoff_blocks", help, limits.as_ref().map(|limits| limits.activity_cutoff_blocks))?;
        let help = "First block in which the chain accepts new weights";
        gauge(encoder, "next_weights_block", help, limits.as_ref().and_then(|limits| limits.next_weights_block))?;
        let help = "Free balance of the account that pays the fees, in TAO";
        let balance = limits.and_then(|limits| limits.fee_balance).map(Tao::as_f64);
        measure(encoder, "fee_balance", help, None, balance)
    }

    fn submissions(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let submissions = self.node.borrow().submissions.clone();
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
        let help = "Time of the last scheduled snapshot of the store since 1970";
        measure(encoder, "snapshot_time", help, Some(&Unit::Seconds), time)
    }

    fn store(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let group = self.group.borrow().running().cloned();
        let group = group.as_ref();
        let proposals = group.map(Consensus::proposals);
        counter(encoder, "store_proposals", "Commands that this member has proposed to the group", None, proposals)?;
        let flushes = group.and_then(Consensus::flushes);
        let help = "Flushes of the log to disk";
        counter(encoder, "store_flushes", help, None, flushes.map(|(count, _)| count))?;
        let help = "Time for all flushes of the log to disk";
        let time = flushes.map(|(_, time)| time.as_secs_f64());
        counter(encoder, "store_flush", help, Some(&Unit::Seconds), time)?;
        let sizes = group.map(|group| group.replica().read(|keys| (keys.count(), keys.bytes())));
        gauge(encoder, "store_keys", "Keys in the store", sizes.map(|(keys, _)| keys))?;
        let help = "Size of the keys, values and history in the store";
        gauge(encoder, "store_size_bytes", help, sizes.map(|(_, bytes)| bytes))?;
        let help = "Size at which the store refuses new values";
        gauge(encoder, "store_quota_bytes", help, sizes.map(|_| STORE_BYTES_MAX))?;
        let help = "1 if the store refuses new values, because the volume of a validator is full, otherwise 0";
        let is_full = group.map(|group| u64::from(!group.replica().alarms().is_empty()));
        gauge(encoder, "store_volume_full", help, is_full)?;
        let help = "Watches of the clients of this member";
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
        let help = "Elections that this member has won, by reason of the change";
        let kind = ConstCounter::new(0_u64).metric_type();
        let mut elections = encoder.encode_descriptor("group_elections", help, None, kind)?;
        if let Some(won) = self.group.borrow().running().map(Consensus::elections_won) {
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

/// Endpoints are labelled with their position in the configuration, because URLs of paid endpoints contain a key.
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

/// Encodes a gauge. Without a value it has a description and no series.
fn gauge(encoder: &mut DescriptorEncoder<'_>, name: &str, help: &str, value: impl Into<Option<u64>>) -> fmt::Result {
    let descriptor = encoder.encode_descriptor(name, help, None, ConstGauge::new(0_u64).metric_type())?;
    value.into().map_or(Ok(()), |value| ConstGauge::new(value).encode(descriptor))
}

/// Encodes a counter. Without a value it has a description and no series.
fn counter<N: EncodeCounterValue>(
    encoder: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    unit: Option<&Unit>,
    value: Option<N>,
) -> fmt::Result {
    let descriptor = encoder.encode_descriptor(name, help, unit, ConstCounter::new(0_u64).metric_type())?;
    value.map_or(Ok(()), |value| ConstCounter::new(value).encode(descriptor))
}

/// As [`gauge`], for numbers with a fraction.
fn measure(
    encoder: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    unit: Option<&Unit>,
    value: impl Into<Option<f64>>,
) -> fmt::Result {
    let descriptor = encoder.encode_descriptor(name, help, unit, ConstGauge::new(0_f64).metric_type())?;
    value.into().map_or(Ok(()), |value| ConstGauge::new(value).encode(descriptor))
}

/// The standard metrics of a process.
#[derive(Debug)]
struct ProcessCollector {
    started_at: SystemTime,
}

impl Collector for ProcessCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        // These values are the same on all supported platforms.
        const PAGE_BYTES: u64 = 4096;
        const TICKS_PER_SECOND: u32 = 100;
        let encoder = &mut encoder;
        if let Ok(stat) = Stat::from_file("/proc/self/stat") {
            let ticks = u32::try_from(stat.utime + stat.stime).unwrap_or(u32::MAX);
            let cpu = ConstCounter::new(f64::from(ticks) / f64::from(TICKS_PER_SECOND));
            let (help, kind) = ("User and system CPU time", cpu.metric_type());
            cpu.encode(encoder.encode_descriptor("process_cpu", help, Some(&Unit::Seconds), kind)?)?;
            let resident = ConstGauge::new(stat.rss * PAGE_BYTES);
            let (help, kind) = ("Resident memory", resident.metric_type());
            resident.encode(encoder.encode_descriptor("process_resident_memory", help, Some(&Unit::Bytes), kind)?)?;
            gauge(encoder, "process_threads", "Threads of the process", stat.num_threads.unsigned_abs())?;
        }
        if let Ok(open) = std::fs::read_dir("/proc/self/fd") {
            gauge(encoder, "process_open_fds", "Open file descriptors", open.count() as u64)?;
        }
        if let Ok(LimitValue::Value(max)) =
            Limits::from_file("/proc/self/limits").map(|limits| limits.max_open_files.soft_limit)
        {
            gauge(encoder, "process_max_fds", "Maximum number of open file descriptors", max)?;
        }
        let started = self.started_at.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64();
        measure(encoder, "process_start_time", "Start time of the process since 1970", Some(&Unit::Seconds), started)
    }
}
