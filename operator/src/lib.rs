//! The operator creates a pod for each Validator and Miner, and reports the state of the chain and the sidecar in their
//! status.
//!
//! Each module imports only those below it in this list:
//!
//! - `run` starts everything, and `dispatch` turns changes into triggers.
//! - `workload` and `network` are the reconcilers. They do not depend on what triggered them. `notify` sends
//!   notifications about their results.
//! - `context` holds their shared state, and `lifecycle` decides which revision a workload's pod runs.
//! - `rollout` decides when a pod may be disrupted, and `telemetry` serves health checks and metrics.
//! - `probes` polls chains, sidecars, axons and registries.
//! - `cluster` reads from and writes to the API server.
//! - `resources` builds the Kubernetes objects.
//! - `model` defines the shared types.

use std::process::ExitCode;

use clap::Parser as _;

mod args;
mod clock;
mod cluster;
mod context;
mod dispatch;
mod error;
mod lifecycle;
mod model;
mod network;
mod notify;
mod probes;
mod resources;
mod rollout;
mod run;
mod telemetry;
mod workload;

#[cfg(test)]
mod fixtures;
#[cfg(test)]
mod simulation;

/// Runs the operator, and returns its exit code.
///
/// The runtime is started here rather than in `main.rs`. Async code is compiled in the crate that polls it, so the
/// operator would otherwise be compiled twice.
#[expect(clippy::missing_panics_doc, reason = "the runtime of Tokio panics only without memory or threads")]
pub fn main() -> ExitCode {
    let args = args::Args::parse();
    if args.test_notifications {
        return tokio::runtime::Runtime::new().expect("a runtime can start").block_on(notify::test(&args));
    }
    telemetry::init(&args);
    match run::run(&args) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!(error = format!("{error:#}"), "operator stopped");
            ExitCode::FAILURE
        }
    }
}
