//! Measures the store of three sidecars on this machine, beside three members of etcd. etcd's own load generator sends the
//! requests. `make bench` sets `MYCELIUM_DEVCHAIN` and `MYCELIUM_SIDECAR`, the paths of the programs.
//!
//! Each ratio is our rate or latency over that of etcd. `KILLS=100` changes the number of killed leaders.

mod cgroup;
mod failover;
mod group;
mod hostile;
mod load;
mod size;
mod wan;

use std::process::ExitCode;

use e2e::bench::{Bench, run};

fn main() -> ExitCode {
    run(vec![
        Bench::new(&load::RATIOS, load::ratios),
        Bench::new(&[load::WATCH], load::watch),
        Bench::new(&load::MANY_KEYS, load::many_keys),
        Bench::new(&size::NAMES, size::measure),
        Bench::new(&hostile::NAMES, hostile::measure),
        Bench::new(&failover::NAMES, failover::measure),
        Bench::new(&wan::NAMES, wan::measure),
    ])
}

/// Runs an asynchronous measurement.
fn wait<T>(measurement: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(measurement)
}
