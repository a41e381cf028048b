//! Metrics of the signer. Every label has a fixed set of values.

use std::sync::{Arc, OnceLock};

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet, EncodeMetric};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::{Registry, Unit};

/// The kind of data for which a signature was requested.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Kind {
    /// A message, such as one in a domain of the signer policy.
    Message,
    /// An HTTP request to another neuron, signed with one of the built-in request schemes.
    Request,
    /// An extrinsic.
    Extrinsic,
}

impl Kind {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Message => "message",
            Self::Request => "request",
            Self::Extrinsic => "extrinsic",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Labels {
    kind: &'static str,
    result: &'static str,
}

/// The current values of the signer's gauges.
#[derive(Debug, Clone, Default)]
pub struct Gauges {
    pub(crate) held: bool,
    pub(crate) lease_left_s: f64,
    pub(crate) epoch: u64,
    pub(crate) foreign: bool,
    /// The reason for the signer's state, as shown in the status. It is always `Held` if the signer is able to sign.
    pub(crate) reason: String,
}

/// Reads the gauges.
type Source = Arc<dyn Fn() -> Gauges + Send + Sync>;

/// The signer's counters and the source of its gauges. Clones share them.
#[derive(Clone, Default)]
pub struct SignerMetrics {
    signatures: Family<Labels, Counter>,
    source: Arc<OnceLock<Source>>,
}

impl SignerMetrics {
    /// Creates the counters at zero, and registers them.
    pub fn register(registry: &mut Registry) -> Self {
        let metrics = Self::default();
        registry.register("signatures", "Signature requests, by kind and result", metrics.signatures.clone());
        registry.register_collector(Box::new(metrics.clone()));
        metrics
    }

    /// Sets the callback from which the gauges are read. Only the first call has an effect.
    pub fn read_from(&self, source: impl Fn() -> Gauges + Send + Sync + 'static) {
        // A process has one signer; a second one would be a mistake that shows in the gauges.
        let _ = self.source.set(Arc::new(source));
    }

    /// Counts a signature request. `result` is `signed`, `permitted` or the reason for a refusal, from a fixed set.
    pub fn signature(&self, kind: Kind, result: &'static str) {
        self.signatures.get_or_create(&Labels { kind: kind.name(), result }).inc();
    }
}

impl std::fmt::Debug for SignerMetrics {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SignerMetrics").finish_non_exhaustive()
    }
}

impl Collector for SignerMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> std::fmt::Result {
        let Some(source) = self.source.get() else { return Ok(()) };
        let Gauges { held, lease_left_s, epoch, foreign, reason } = source();
        let state = ConstGauge::new(1_u64);
        let help = "1 for the current reason why the signer signs (`Held`) or does not sign";
        let mut descriptor = encoder.encode_descriptor("signer_state", help, None, state.metric_type())?;
        state.encode(descriptor.encode_family(&[("reason", reason.as_str())])?)?;
        for (name, help, value) in [
            ("signer_held", "1 if this process holds the signing lease, otherwise 0", u64::from(held)),
            ("signer_epoch", "Lease epoch, or 0 if this process does not hold the signing lease", epoch),
            ("signer_foreign_seen", "1 while the sidecar reports a second signer, otherwise 0", u64::from(foreign)),
        ] {
            let gauge = ConstGauge::new(value);
            gauge.encode(encoder.encode_descriptor(name, help, None, gauge.metric_type())?)?;
        }
        let left = ConstGauge::new(lease_left_s);
        let help = "Time until the signing lease expires if it is not renewed";
        let descriptor =
            encoder.encode_descriptor("signer_lease_left", help, Some(&Unit::Seconds), left.metric_type())?;
        left.encode(descriptor)
    }
}
