//! Metrics of the operator itself, and of its fleet. Apart from the names of resources, labels have fixed sets of values.

mod fleet;

use std::sync::Arc;
use std::time::Duration;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::{Registry, Unit};

pub(crate) use fleet::Fleet;
use fleet::FleetCollector;

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct KindLabels {
    kind: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct FailureLabels {
    kind: &'static str,
    error: &'static str,
}

/// The operator's metrics; cheap to clone.
#[derive(Clone)]
pub(crate) struct Metrics {
    registry: Arc<Registry>,
    fleet: FleetCollector,
    pub(crate) notification_failures: Counter,
    reconciles: Family<KindLabels, Counter>,
    failures: Family<FailureLabels, Counter>,
    durations: Family<KindLabels, Histogram, fn() -> Histogram>,
}

impl Metrics {
    pub(crate) fn new() -> Self {
        let (mut all, fleet) = (Registry::with_prefix("mycelium"), FleetCollector::default());
        all.register_collector(Box::new(fleet.clone()));
        let registry = all.sub_registry_with_prefix("operator");
        let reconciles = Family::default();
        registry.register("reconciles", "Finished reconciles, including failed ones", reconciles.clone());
        let failures = Family::default();
        registry.register("reconcile_failures", "Failed reconciles, which the operator retries", failures.clone());
        let durations: Family<KindLabels, Histogram, fn() -> Histogram> = Family::new_with_constructor(histogram);
        registry.register_with_unit("reconcile_duration", "Duration of a reconcile", Unit::Seconds, durations.clone());
        let notification_failures = Counter::default();
        registry.register(
            "notification_failures",
            "Notifications and heartbeats that could not be sent",
            notification_failures.clone(),
        );
        Self { registry: Arc::new(all), fleet, notification_failures, reconciles, failures, durations }
    }

    /// Starts exporting the metrics of all workloads and Networks.
    pub(crate) fn follow(&self, fleet: Fleet) {
        // This is set only once, because an operator that loses its Lease restarts with new metrics.
        let _ = self.fleet.0.set(fleet);
    }

    /// Counts a reconcile; `error` is the label of its failure.
    pub(crate) fn reconciled(&self, kind: &'static str, took: Duration, error: Option<&'static str>) {
        self.reconciles.get_or_create(&KindLabels { kind }).inc();
        self.durations.get_or_create(&KindLabels { kind }).observe(took.as_secs_f64());
        if let Some(error) = error {
            self.failures.get_or_create(&FailureLabels { kind, error }).inc();
        }
    }

    /// Encodes all metrics in the `OpenMetrics` text format.
    pub(crate) fn text(&self) -> Result<String, std::fmt::Error> {
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &self.registry)?;
        Ok(text)
    }
}

/// Returns a histogram whose buckets range from an in-memory comparison (1 ms) to a struggling API server (8 s).
fn histogram() -> Histogram {
    Histogram::new(prometheus_client::metrics::histogram::exponential_buckets(0.001, 2.0, 14))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_list_of_metrics_is_current() {
        let metrics = Metrics::new();
        metrics.reconciled("validator", Duration::ZERO, Some("api"));
        let text = metrics.text().unwrap();
        let is_description = |line: &&str| line.starts_with("# HELP") || line.starts_with("# TYPE");
        let found: String = text.lines().filter(is_description).flat_map(|line| [line, "\n"]).collect();
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/metrics/operator.txt");
        if std::env::var_os("UPDATE_GOLDEN").is_some() {
            std::fs::write(path, &found).unwrap();
        }
        assert_eq!(found, std::fs::read_to_string(path).unwrap(), "run this test with UPDATE_GOLDEN=1");
    }
}
