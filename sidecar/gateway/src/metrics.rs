//! Prometheus metrics.

mod clients;

use std::sync::atomic::AtomicU64;

use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

/// A metric with one label. Label values come from the gateway's own tables and settings, never from a request.
type Labelled<V, M> = Family<[(&'static str, V); 1], M>;

#[derive(Default)]
pub(crate) struct Metrics {
    pub(crate) requests: Counter,
    pub(crate) rejections: Labelled<&'static str, Counter>,
    pub(crate) connections: Gauge,
    pub(crate) tasks: Gauge,
    pub(crate) closed_connections: Counter,
    pub(crate) upstream_calls: Labelled<&'static str, Counter>,
    pub(crate) clients: Mutex<clients::ClientRates>,
    pub(crate) refusals: Counter,
    pub(crate) rate: Gauge<f64, AtomicU64>,
    pub(crate) queued: Gauge,
    pub(crate) budget_short: Gauge,
    pub(crate) cache_bytes: Gauge,
    pub(crate) block: Labelled<&'static str, Gauge>,
    pub(crate) in_use: Labelled<String, Gauge>,
    pub(crate) failures: Labelled<String, Counter>,
}

impl Metrics {
    /// Counts a call or a connection that exceeds one of the gateway's limits.
    pub(crate) fn reject(&self, limit: &'static str) {
        self.rejections.get_or_create(&[("limit", limit)]).inc();
    }

    pub(crate) fn encode(&self) -> String {
        let mut all = Registry::with_prefix("mycelium_gateway");
        all.register("requests", "Calls received from clients", self.requests.clone());
        all.register("rejections", "Calls and connections rejected at a gateway limit", self.rejections.clone());
        all.register("connections", "Open client connections", self.connections.clone());
        all.register("tasks", "Asynchronous tasks that are running or waiting", self.tasks.clone());
        all.register("closed_connections", "WebSockets that the gateway has closed", self.closed_connections.clone());
        all.register("upstream_calls", "Calls sent to chain endpoints", self.upstream_calls.clone());
        all.register("upstream_refusals", "Calls refused by a chain endpoint's rate limit", self.refusals.clone());
        all.register(
            "upstream_rate",
            "Calls per second allowed to the endpoint, or 0 without pacing",
            self.rate.clone(),
        );
        all.register("queued_calls", "Calls waiting to be sent to a chain endpoint", self.queued.clone());
        all.register(
            "budget_short",
            "1 if the endpoint's rate limit is too low for the clients",
            self.budget_short.clone(),
        );
        all.register("cache_bytes", "Size of the cached results", self.cache_bytes.clone());
        all.register("block", "Numbers of the best block and the last finalised block", self.block.clone());
        all.register("endpoint_in_use", "1 for the chain endpoint that is in use", self.in_use.clone());
        all.register(
            "endpoint_failures",
            "Failed connections to chain endpoints, and failed endpoint checks",
            self.failures.clone(),
        );
        let clients = Labelled::<String, Gauge<f64, AtomicU64>>::default();
        for (address, rate) in self.clients.lock().current() {
            clients.get_or_create(&[("address", address.to_string())]).set(rate);
        }
        all.register(
            "client_rate",
            "Calls per second to chain endpoints for each client, averaged over five minutes",
            clients,
        );
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &all).expect("writing to a string cannot fail");
        text
    }
}
