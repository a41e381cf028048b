//! Metrics of the wallet. Every label has a fixed set of values.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Registry, Unit};

use super::Refused;

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct RefusalLabels {
    kind: &'static str,
    reason: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ModeLabels {
    mode: &'static str,
}

/// The label of the wallet gauges. Using a label keeps each gauge out of the metrics until it is first set.
const SIDECAR: ModeLabels = ModeLabels { mode: "sidecar" };

/// Metrics of the wallet. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct WalletMetrics {
    refusals: Family<RefusalLabels, Counter>,
    /// The Unix time of the last refusal. Alerts use it because Prometheus's `increase` misses the first refusal in a
    /// series.
    last_refusal: Family<ModeLabels, Gauge>,
    hook_loaded: Family<ModeLabels, Gauge>,
}

impl WalletMetrics {
    pub(crate) fn register(registry: &mut Registry) -> Self {
        let metrics = Self::default();
        let help = "Refused requests from the subnet's code to sign a message or call, by kind and reason";
        registry.register("wallet_refusals", help, metrics.refusals.clone());
        let help = "Unix time at which a request from the subnet's code to sign a message or call was last refused";
        registry.register_with_unit("wallet_last_refusal_timestamp", help, Unit::Seconds, metrics.last_refusal.clone());
        let help = "1 if the Python hook has reported that it is loaded in the subnet's code, otherwise 0";
        registry.register("wallet_hook_loaded", help, metrics.hook_loaded.clone());
        metrics
    }

    pub(crate) fn refusal(&self, kind: Refused, reason: &'static str, time_s: u64) {
        let kind = match kind {
            Refused::Message => "message",
            Refused::Extrinsic => "extrinsic",
            Refused::Hook => "hook",
        };
        self.refusals.get_or_create(&RefusalLabels { kind, reason }).inc();
        self.last_refusal.get_or_create(&SIDECAR).set(i64::try_from(time_s).unwrap_or(i64::MAX));
    }

    pub(crate) fn hook_loaded(&self, is_loaded: bool) {
        self.hook_loaded.get_or_create(&SIDECAR).set(is_loaded.into());
    }
}
