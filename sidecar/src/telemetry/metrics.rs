//! Metrics in the `OpenMetrics` format. Every label has a fixed set of values.

use std::fmt;
use std::time::{Duration, Instant, SystemTime};

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeCounterValue, EncodeLabelSet, EncodeMetric, text};
use prometheus_client::metrics::counter::{ConstCounter, Counter};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::{Registry as MetricRegistry, Unit};
use sidecar_signer::SignerMetrics;
use sidecar_util::http::{EntryEvent, NodeKind, SubmissionState};

use super::process::ProcessCollector;
use super::tasks::TaskCollector;
use crate::net::connections::Refusal;
use crate::wallet::WalletMetrics;

/// Histogram buckets for the duration of a request, in seconds: from responses out of memory to the deadline of a chain
/// query.
const ANSWER_BUCKETS: [f64; 12] = [0.0001, 0.000_25, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.05, 0.25, 1.0, 5.0, 20.0];

/// Histogram buckets for the time to read the metagraph, in seconds: from a local chain node to the deadline of a call.
const REFRESH_BUCKETS: [f64; 11] = [0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 5.0, 20.0];

/// Values of the label `result` of verifications: the reasons of `VerifyBody` and of a chain problem. The first value
/// stands for unknown reasons.
const VERIFICATION_RESULTS: [&str; 19] = [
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
    "SubnetReplaced",
    "RequestRefused",
    "DecodeFailed",
    "NoNewBlock",
    "RateLimited",
    "FinalityStalled",
    "NodeBehind",
    "MetagraphUnreadable",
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
    tasks: TaskCollector,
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
    /// Registers all metrics. `gauges` collects the metrics that are computed at each scrape.
    pub(crate) fn new(kind: NodeKind, gauges: impl Collector) -> Self {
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
        registry.register("build", "Sidecar version, and kind (validator or miner)", Info::new(build));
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
        let tasks = TaskCollector::default();
        registry.register_collector(Box::new(tasks.clone()));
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
            tasks,
        }
    }

    /// Adds the tasks of the group's own runtime to the count of tasks.
    pub(crate) fn set_group_runtime(&self, runtime: tokio::runtime::Handle) {
        self.tasks.set_group_runtime(runtime);
    }

    /// The counters of the signer.
    pub(crate) fn signer(&self) -> SignerMetrics {
        self.signer.clone()
    }

    /// Returns the metrics of the wallet that the subnet's code uses.
    pub(crate) fn wallet(&self) -> WalletMetrics {
        self.wallet.clone()
    }

    /// Returns the metrics of one route. The caller keeps them, so that recording a request needs no lookup.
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

    /// Starts timing a request to the axon gate. The duration is recorded when the returned value is dropped.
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

/// Encodes a gauge. Without a value it has a description and no series.
pub(crate) fn gauge(
    encoder: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    value: impl Into<Option<u64>>,
) -> fmt::Result {
    let descriptor = encoder.encode_descriptor(name, help, None, ConstGauge::new(0_u64).metric_type())?;
    value.into().map_or(Ok(()), |value| ConstGauge::new(value).encode(descriptor))
}

/// Encodes a counter. Without a value it has a description and no series.
pub(crate) fn counter<N: EncodeCounterValue>(
    encoder: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    unit: Option<&Unit>,
    value: Option<N>,
) -> fmt::Result {
    let descriptor = encoder.encode_descriptor(name, help, unit, ConstCounter::new(0_u64).metric_type())?;
    value.map_or(Ok(()), |value| ConstCounter::new(value).encode(descriptor))
}

/// Encodes a floating-point gauge with an optional unit. Otherwise works like [`gauge`].
pub(crate) fn measure(
    encoder: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    unit: Option<&Unit>,
    value: impl Into<Option<f64>>,
) -> fmt::Result {
    let descriptor = encoder.encode_descriptor(name, help, unit, ConstGauge::new(0_f64).metric_type())?;
    value.into().map_or(Ok(()), |value| ConstGauge::new(value).encode(descriptor))
}
