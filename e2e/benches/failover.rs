//! Measures the cost of a failover, a bad release, `spec.source`, a migration, a backup, the log archive, a miner's
//! faults and an idle validator or miner, on a local cluster with three Kubernetes nodes.
//!
//! The first two scenarios come from the test suite, and include all their checks.

use std::cell::Cell;
use std::process::{Command, ExitCode};

use anyhow::Result;
use e2e::bench::{self, Bench, Good, Measured};
use e2e::cluster::machine::Failure;
use e2e::command;
use e2e::kubectl::Kubectl;

#[path = "failover/adopt.rs"]
mod adopt;
#[path = "failover/backup.rs"]
mod backup;
#[path = "failover/busy.rs"]
mod busy;
#[path = "failover/idle.rs"]
mod idle;
#[path = "failover/log.rs"]
mod log;
#[path = "failover/source.rs"]
mod source;
#[path = "../tests/suites"]
#[expect(dead_code, reason = "only some scenarios are measured")]
mod suites {
    pub(crate) mod failover {
        pub(crate) mod fleet;
        mod machines;
        mod observer;
        pub(crate) mod single;
        pub(crate) mod standbys;
    }
    pub(crate) mod miners {
        pub(crate) mod dead_server;
        pub(crate) mod fleet;
        mod program;
    }
    pub(crate) mod server;
    pub(crate) mod updates {
        mod follower;
        pub(crate) mod long;
        mod registry;
    }
    pub(crate) mod wallet {
        pub(crate) mod repository;
        pub(crate) mod subnet;
    }
    pub(crate) mod world;
}

use suites::failover::fleet::{CHECKOUT, CLUSTER};
use suites::failover::{single, standbys};
use suites::{miners, server, updates, wallet, world};

fn cluster(words: &[&str]) -> Result<()> {
    command::run(Command::new(CLUSTER).args(words).current_dir(CHECKOUT)).map(drop)
}

/// A new cluster, so that all programs have the profile of this one. The first measurement starts it.
#[derive(Default)]
struct Cluster {
    is_ours: Cell<bool>,
    is_ready: Cell<bool>,
}

impl Cluster {
    fn measure<T>(&self, measure: impl FnOnce() -> Result<T>) -> Result<T> {
        if !self.is_ready.get() {
            anyhow::ensure!(
                self.is_ours.get() || Kubectl::of_running_cluster().is_err(),
                "the measurement starts its own cluster: remove the one that runs, or set MYCELIUM_CLUSTER_NAME"
            );
            self.is_ours.set(true);
            cluster(&["up", "--cluster=local", "--nodes=3"])?;
            cluster(&["kubectl", "delete", "validators,miners", "--all", "--namespace=quickstart"])?;
            self.is_ready.set(true);
        }
        measure()
    }
}

fn main() -> Result<ExitCode> {
    let row = |name, unit, ours, bar| Measured { name, unit, ours, baseline: None, bar: Some((Good::Below, bar)) };
    let shared = Cluster::default();
    let status = bench::run(vec![
        Bench::new(&["failover_default_s"], || {
            let seconds = shared.measure(|| single::leave_and_return(Failure::Freeze))?;
            Ok(vec![row("failover_default_s", "s", seconds, 120.0)])
        }),
        Bench::new(&["failover_standby_s", "standby_rss_mb"], || {
            let (seconds, megabytes) = shared.measure(standbys::freeze)?;
            Ok(vec![row("failover_standby_s", "s", seconds, 45.0), row("standby_rss_mb", "MB", megabytes, 60.0)])
        }),
        Bench::new(&["switchover_s"], || {
            Ok(vec![row("switchover_s", "s", shared.measure(|| standbys::drain(false))?, 10.0)])
        }),
        Bench::new(&["source_restart_s", "source_update_s"], || {
            let (restart, update) = shared.measure(source::added_seconds)?;
            Ok(vec![row("source_restart_s", "s", restart, 5.0), row("source_update_s", "s", update, restart + 10.0)])
        }),
        Bench::new(&["adopt_downtime_s"], || {
            Ok(vec![row("adopt_downtime_s", "s", shared.measure(adopt::downtime_seconds)?, 60.0)])
        }),
        Bench::new(&backup::NAMES, || shared.measure(backup::measure)),
        Bench::new(&log::NAMES, || shared.measure(log::measure)),
        Bench::new(&["miner_dead_why_s", "miner_dead_message_s"], || {
            let (why, message) = shared.measure(miners::dead_server::seconds)?;
            Ok(vec![row("miner_dead_why_s", "s", why, 120.0), row("miner_dead_message_s", "s", message, 300.0)])
        }),
        Bench::new(&["miners_down_at_once"], || {
            let down = u32::try_from(shared.measure(miners::fleet::most_down)?)?;
            Ok(vec![row("miners_down_at_once", "", down.into(), 1.0)])
        }),
        Bench::new(&["busy_restarts"], || Ok(vec![row("busy_restarts", "", shared.measure(busy::restarts)?, 0.0)])),
        Bench::new(&["idle_calls_per_block"], || {
            Ok(vec![row("idle_calls_per_block", "calls", shared.measure(idle::calls_per_block)?, 0.6)])
        }),
        Bench::new(&["bad_release_epochs_missed"], || {
            let worst = shared.measure(updates::long::epochs_missed)?.into_iter().max().unwrap_or(u32::MAX);
            Ok(vec![row("bad_release_epochs_missed", "", worst.into(), 1.0)])
        }),
    ]);
    if shared.is_ours.get() {
        cluster(&["down"])?;
    }
    Ok(status)
}
