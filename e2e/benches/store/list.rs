//! Compares `store list`, which verifies the author of each value, with `etcdctl get --prefix` on etcd.

use std::process::Command;
use std::time::Instant;

use anyhow::ensure;
use e2e::bench::{Baseline, Good, Measured, median, ms};
use e2e::cluster::store::{HOTKEYS, NO_CHAIN};

use crate::group::{ETCD, Group, judges, sidecar};
use crate::size::fill;
use crate::wait;

/// Result of [`measure`].
pub(crate) const NAME: &str = "store_list_10k_ratio";

/// Number of keys, and how many of them are written together.
const KEYS: usize = 10_000;
const KEYS_TOGETHER: usize = 10;

/// Number of runs of each command. The median counts.
const RUNS: usize = 9;

pub(crate) fn measure() -> anyhow::Result<Vec<Measured>> {
    wait(async {
        let (sidecars, etcd) = (Group::sidecars(NO_CHAIN).await?, Group::etcd().await?);
        for group in [&sidecars, &etcd] {
            fill(group, KEYS, KEYS_TOGETHER).await?;
        }
        // Both commands ask another member than the one that has written the keys.
        let socket = sidecars.members[1].url.trim_start_matches("unix://").replace("store.sock", "sidecar.sock");
        let mut list = Command::new(sidecar()?);
        list.args(["store", "list", "many/", "--socket", &socket]);
        let mut get = Command::new(judges()?);
        get.args(["etcdctl", "--endpoints", &etcd.members[1].url, "get", "--prefix", "many/"]);

        let (mut ours, mut theirs) = (Vec::new(), Vec::new());
        for _ in 0..RUNS {
            ours.push(time_ms(&mut list, HOTKEYS[0])?);
            theirs.push(time_ms(&mut get, "many/")?);
        }
        let baseline = Some(Baseline::new(ETCD, median(theirs)));
        Ok(vec![Measured { name: NAME, unit: "ms", ours: median(ours), baseline, bar: Some((Good::Below, 3.0)) }])
    })
}

/// Runs a command that must print `expected` once for each key.
fn time_ms(command: &mut Command, expected: &str) -> anyhow::Result<f64> {
    let started = Instant::now();
    let output = e2e::command::run(command)?;
    let time = started.elapsed();
    let found = output.matches(expected).count();
    ensure!(found == KEYS, "`{}` has printed `{expected}` {found} times", e2e::command::line(command));
    Ok(ms(time))
}
