//! Measures throughput and latency under load, and then memory usage and startup time with many keys.

use std::process::Command;

use anyhow::{Context as _, ensure};
use e2e::bench::chain::rss_mb;
use e2e::bench::{Baseline, Good, Measured, median};
use e2e::cluster::store::NO_CHAIN;
use sidecar_etcd_api::etcdserverpb::PutRequest;

use crate::group::{ETCD, Group, judges};
use crate::size::{fill, key, start_s};
use crate::wait;

/// Results of [`ratios`].
pub(crate) const RATIOS: [&str; 4] = [
    "store_put_64_ratio",
    "store_put_1_latency_ratio",
    "store_linear_read_64_ratio",
    "store_serializable_read_64_ratio",
];

/// Result of [`watch`].
pub(crate) const WATCH: &str = "store_watch_latency_p99_ratio";

/// Results of [`many_keys`].
pub(crate) const MANY_KEYS: [&str; 2] = ["store_rss_mb", "store_start_100k_s"];

/// Arguments of the load generator for each ratio, the line of its report with the result, and the bar. `key` has a value.
const LOADS: [(&str, &str, (Good, f64)); 4] = [
    (
        "--clients=64 --conns=6 put --val-size=256 --key-size=16 --key-space-size=10000 --total=8000",
        "Requests/sec:",
        (Good::Above, 1.0),
    ),
    ("put --val-size=256 --key-size=16 --key-space-size=10000 --total=1000", "Average:", (Good::Below, 1.8)),
    ("--clients=64 --conns=6 range key --total=16000", "Requests/sec:", (Good::Above, 1.15)),
    ("--clients=64 --conns=6 range key --consistency=s --total=32000", "Requests/sec:", (Good::Above, 1.15)),
];

/// Arguments and line for [`watch`]. With a few hundred puts, one pause of the machine would decide the result.
const WATCH_LOAD: (&str, &str) =
    ("--clients=6 --conns=6 watch-latency --streams=6 --val-size=256 --put-total=2000", "99% in");

/// Number of runs of each load. The median counts.
const ROUNDS: usize = 5;

/// Size of a value in bytes.
const VALUE_BYTES: usize = 256;

/// Number of keys in [`many_keys`], and how many of them are written together.
const KEYS: usize = 100_000;
const KEYS_TOGETHER: usize = 100;

pub(crate) fn ratios() -> anyhow::Result<Vec<Measured>> {
    wait(async {
        let ours = Group::sidecars(NO_CHAIN).await?;
        let etcd = Group::etcd().await?;
        for group in [&ours, &etcd] {
            let put = PutRequest { key: "key".into(), value: vec![b'x'; VALUE_BYTES], ..PutRequest::default() };
            group.members[0].keys().await?.put(put).await?;
        }
        let mut results = Vec::new();
        for (name, (arguments, line, bar)) in RATIOS.into_iter().zip(LOADS) {
            let mut times = [Vec::new(), Vec::new()];
            // Both groups get the same share of whatever else the machine does.
            for _ in 0..ROUNDS {
                for (times, group) in times.iter_mut().zip([&ours, &etcd]) {
                    times.push(time_ms(&group.urls(), arguments, line)?);
                }
            }
            let [ours, etcd] = times.map(median);
            let baseline = Some(Baseline { name: ETCD, value: etcd });
            results.push(Measured { name, unit: "ms", ours, baseline, bar: Some(bar) });
        }
        Ok(results)
    })
}

/// One round of the delay of a watch. It varies too much for a bar, so `make bench-noisy` repeats it.
pub(crate) fn watch() -> anyhow::Result<Vec<Measured>> {
    wait(async {
        let (sidecars, etcd) = (Group::sidecars(NO_CHAIN).await?, Group::etcd().await?);
        let (arguments, line) = WATCH_LOAD;
        let ours = time_ms(&sidecars.urls(), arguments, line)?;
        let baseline = Some(Baseline { name: ETCD, value: time_ms(&etcd.urls(), arguments, line)? });
        Ok(vec![Measured { name: WATCH, unit: "ms", ours, baseline, bar: None }])
    })
}

/// The memory of a member after all loads and with many keys, and the time in which it starts with them.
pub(crate) fn many_keys() -> anyhow::Result<Vec<Measured>> {
    wait(async {
        let mut group = Group::sidecars(NO_CHAIN).await?;
        for (arguments, line) in LOADS.into_iter().map(|(arguments, line, _)| (arguments, line)).chain([WATCH_LOAD]) {
            time_ms(&group.urls(), arguments, line)?;
        }
        fill(&group, KEYS, KEYS_TOGETHER).await?;
        let below =
            |name, unit, ours, bar| Measured { name, unit, ours, baseline: None, bar: Some((Good::Below, bar)) };
        let sizes = group.members.iter().map(|member| rss_mb(member.pid())).collect::<Result<Vec<_>, _>>()?;
        let [rss, start] = MANY_KEYS;
        Ok(vec![
            below(rss, "MB", sizes.into_iter().fold(0.0, f64::max), 115.0),
            below(start, "s", start_s(&mut group.members[0], key(KEYS - 1)).await?, 3.5),
        ])
    })
}

/// Runs the load generator. Returns the time from its report, or the time per request if the line has a rate.
fn time_ms(urls: &str, arguments: &str, line: &str) -> anyhow::Result<f64> {
    let mut command = Command::new(judges()?);
    command.args(["benchmark", "--precise", "--endpoints", urls]).args(arguments.split(' '));
    let report = e2e::command::run(&mut command)?;
    ensure!(!report.contains("Error distribution"), "requests of `{arguments}` have failed: {report}");
    // The report of the watchers comes after that of the writer.
    let (_, value) = report.rsplit_once(line).with_context(|| format!("no `{line}` in the report: {report}"))?;
    let value: f64 = value.split_whitespace().next().context("the line has no value")?.parse()?;
    Ok(if line == "Requests/sec:" { 1e3 / value } else { value * 1e3 })
}
