//! Compares a store of three sidecars with three etcd members on the same host, using etcd's own load generator.
//! `make bench` sets `MYCELIUM_DEVCHAIN`, `MYCELIUM_SIDECAR` and `MYCELIUM_LITE_SIDECAR` to the paths of the binaries.
//!
//! Each ratio is Mycelium's throughput or latency divided by etcd's. `KILLS=100` sets how many leaders are killed.

mod attacks;
mod cgroup;
mod client;
mod failover;
mod group;
mod hostile;
mod list;
mod load;
mod miner;
mod rounds;
mod size;
mod wan;

use std::process::ExitCode;

use e2e::bench::{Bench, run};

fn main() -> ExitCode {
    run(vec![
        Bench::new(&load::names(), load::ratios),
        Bench::new(&client::ASYNCIO, client::asyncio),
        Bench::new(&client::RANGES, client::ranges),
        Bench::new(&load::MANY_KEYS, load::many_keys),
        Bench::new(&[list::NAME], list::measure),
        Bench::new(&rounds::NAMES, rounds::measure),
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
