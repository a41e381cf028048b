//! Measures the operator with thousands of validators and miners on a real API server. There are no kubelets, so the
//! pods stay pending. `make bench` sets `MYCELIUM_DEVCHAIN`, `MYCELIUM_OPERATOR`, `MYCELIUM_PLUGIN` and
//! `MYCELIUM_SIDECAR`.
//!
//! `NODES_MAX=2000` skips the measurement with 10,000 validators and miners, which takes several minutes.

mod api_server;
mod fleet;
mod plugin;
mod sidecar;

use std::process::ExitCode;

use e2e::bench::{Bench, Good, Measured, run};

const NAMES: [&str; 7] = [
    "operator_event_to_applied_p50_ms",
    "operator_event_to_applied_p99_ms",
    "operator_restart_writes",
    "api_requests_per_idle_node_per_min",
    "operator_rss_2k_mb",
    "operator_week_2k_mb",
    "operator_rss_10k_mb",
];

fn main() -> ExitCode {
    run(vec![
        Bench::new(&NAMES, || block_on(fleet::measure())),
        Bench::new(&[plugin::STATUS], || block_on(plugin::measure())),
        Bench::new(&plugin::RATIOS, || block_on(plugin::compare())),
        Bench::new(&plugin::SCALE, || block_on(plugin::scale())),
    ])
}

fn block_on(measure: impl Future<Output = anyhow::Result<Vec<Measured>>>) -> anyhow::Result<Vec<Measured>> {
    tokio::runtime::Builder::new_multi_thread().enable_all().build()?.block_on(measure)
}

fn below(name: &'static str, unit: &'static str, ours: f64, bar: f64) -> Measured {
    Measured { name, unit, ours, baseline: None, bar: Some((Good::Below, bar)) }
}
