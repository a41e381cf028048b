//! The operator: creates a pod for each Validator and Miner, and reports the state of chain and sidecar in their status.
//!
//! A reconcile adds the finalizer, and then runs [`observe`], [`plan`] (pure), [`apply`] and [`status`] (pure). It does not depend
//! on what triggered it.

use std::process::ExitCode;

use clap::Parser as _;

mod admin;
mod apply;
mod args;
mod axon_address;
mod axons;
mod caches;
mod chains;
mod clock;
mod conditions;
mod context;
mod controller;
mod dispatch;
mod dry_run;
mod error;
mod events;
mod finalize;
mod genesis;
mod hotkeys;
mod interruptions;
mod labels;
mod leader;
mod machines;
mod metrics;
mod network;
mod neuron;
mod node;
mod observe;
mod plan;
mod pod_health;
mod quantity;
mod reconcile;
mod resources;
mod retries;
mod run;
mod sidecars;
mod spec_check;
mod status;
mod stores;
mod telemetry;
mod throttle;
mod triggers;
mod watches;
mod writes;

#[cfg(test)]
mod fixtures;
#[cfg(test)]
mod simulation;

/// Runs the program until it ends.
///
/// The runtime starts here and not in `main.rs`: async code is compiled in the crate that polls it, so the operator would be
/// compiled twice.
#[expect(clippy::missing_panics_doc, reason = "the runtime of Tokio panics only without memory or threads")]
#[tokio::main]
pub async fn main() -> ExitCode {
    let args = args::Args::parse();
    telemetry::init(&args);
    match run::run(args).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!(error = format!("{error:#}"), "operator stopped");
            ExitCode::FAILURE
        }
    }
}
