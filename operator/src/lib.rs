//! The operator: creates a pod for each Validator and Miner, and reports the state of chain and sidecar in their
//! status.
//!
//! Each module imports only those below it in this list:
//!
//! - `run` starts everything, and `dispatch` turns changes into triggers.
//! - `node` and `network` are the reconciles. They do not depend on what triggered them. `notify` tells people of their results.
//! - `context` holds what they share, and `lifecycle` decides which revision the pod of a node runs.
//! - `rollout` decides about disruptions, and `telemetry` serves health and metrics.
//! - `probes` reads chains, sidecars, axons and registries.
//! - `cluster` reads from and writes to the API server.
//! - `resources` builds the Kubernetes objects.
//! - `model` has the shared types.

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

/// Runs the program until it ends.
///
/// The runtime starts here and not in `main.rs`: async code is compiled in the crate that polls it, so the operator would be
/// compiled twice.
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
