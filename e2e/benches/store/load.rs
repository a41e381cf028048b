//! Measures throughput and latency under load, and then memory usage and startup time with many keys.

use std::process::Command;

use anyhow::{Context as _, ensure};
use e2e::bench::chain::rss_mb;
use e2e::bench::{Good, Measured};
use e2e::cluster::store::NO_CHAIN;
use sidecar_etcd_api::etcdserverpb::PutRequest;

use crate::group::{ETCD, Group, judges};
use crate::size::{fill, key, start_s};
use crate::wait;

/// Results of [`many_keys`].
pub(crate) const MANY_KEYS: [&str; 2] = ["store_rss_mb", "store_start_100k_s"];

/// One run of the load generator.
struct Load {
    arguments: &'static str,
    requests: u32,
    /// The line of the generator's report that has the result.
    line: &'static str,
    /// Name and bar of the time.
    time: (&'static str, (Good, f64)),
    /// Names of the servers' CPU time, and of the time in the profile of `make install`.
    details: Option<[&'static str; 2]>,
}

/// The key `key` has a value.
const LOADS: [Load; 5] = [
    Load {
        arguments: "--clients=64 --conns=6 put --val-size=256 --key-size=16 --key-space-size=10000 --total",
        requests: 8000,
        line: "Requests/sec:",
        time: ("store_put_64_ratio", (Good::Above, 1.0)),
        details: Some(["store_put_64_cpu_ratio", "store_put_64_lite_ratio"]),
    },
    Load {
        arguments: "put --val-size=256 --key-size=16 --key-space-size=10000 --total",
        requests: 1000,
        line: "Average:",
        time: ("store_put_1_latency_ratio", (Good::Below, 1.8)),
        details: Some(["store_put_1_cpu_ratio", "store_put_1_lite_ratio"]),
    },
    Load {
        arguments: "--clients=64 --conns=6 range key --total",
        requests: 16_000,
        line: "Requests/sec:",
        time: ("store_linear_read_64_ratio", (Good::Above, 1.15)),
        details: Some(["store_linear_read_64_cpu_ratio", "store_linear_read_64_lite_ratio"]),
    },
    Load {
        arguments: "--clients=64 --conns=6 range key --consistency=s --total",
        requests: 32_000,
        line: "Requests/sec:",
        time: ("store_serializable_read_64_ratio", (Good::Above, 1.15)),
        details: None,
    },
    // With a few hundred puts, one pause of the machine would decide the result.
    Load {
        arguments: "--clients=6 --conns=6 watch-latency --streams=6 --val-size=256 --put-total",
        requests: 2000,
        line: "99% in",
        time: ("store_watch_latency_p99_ratio", (Good::Below, 2.0)),
        details: None,
    },
];

/// How much longer a request may take in the profile of `make install`.
const LITE_BAR: (Good, f64) = (Good::Below, 1.2);
/// How much CPU time a request may take, relative to etcd.
const CPU_BAR: (Good, f64) = (Good::Below, 1.5);

/// Number of runs of each load. The median counts.
const ROUNDS: usize = 5;

/// Size of a value in bytes.
const VALUE_BYTES: usize = 256;

/// Number of keys in [`many_keys`], and how many of them are written together.
const KEYS: usize = 100_000;
const KEYS_TOGETHER: usize = 100;

/// Results of [`ratios`].
pub(crate) fn names() -> Vec<&'static str> {
    LOADS.iter().flat_map(|load| std::iter::once(load.time.0).chain(load.details.into_iter().flatten())).collect()
}

pub(crate) fn ratios() -> anyhow::Result<Vec<Measured>> {
    wait(async {
        let (ours, lite, etcd) =
            (Group::sidecars(NO_CHAIN).await?, Group::lite_sidecars().await?, Group::etcd().await?);
        for group in [&ours, &lite, &etcd] {
            let put = PutRequest { key: "key".into(), value: vec![b'x'; VALUE_BYTES], ..PutRequest::default() };
            group.members[0].keys().await?.put(put).await?;
        }
        let mut results = Vec::new();
        for load in &LOADS {
            let (mut times, mut cpu_times, mut lite_times) = (Vec::new(), Vec::new(), Vec::new());
            // All groups get the same share of whatever else the machine does.
            for _ in 0..ROUNDS {
                let (other, own) = (load.run(&etcd)?, load.run(&ours)?);
                times.push((own.time_ms, other.time_ms));
                cpu_times.push((own.cpu_ms, other.cpu_ms));
                if load.details.is_some() {
                    lite_times.push((load.run(&lite)?.time_ms, own.time_ms));
                }
            }
            let (name, bar) = load.time;
            results.push(Measured::of_rounds(name, "ms", ETCD, &times, Some(bar)));
            if let Some([cpu_name, lite_name]) = load.details {
                results.push(Measured::of_rounds(cpu_name, "ms", ETCD, &cpu_times, Some(CPU_BAR)));
                results.push(Measured::of_rounds(lite_name, "ms", "release", &lite_times, Some(LITE_BAR)));
            }
        }
        Ok(results)
    })
}

/// The memory of a member after all loads and with many keys, and the time in which it starts with them.
pub(crate) fn many_keys() -> anyhow::Result<Vec<Measured>> {
    wait(async {
        let mut group = Group::sidecars(NO_CHAIN).await?;
        for load in &LOADS {
            load.run(&group)?;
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

/// What one request takes.
struct Cost {
    /// The time from the generator's report, or the inverse of its rate.
    time_ms: f64,
    /// The CPU time of all members together.
    cpu_ms: f64,
}

impl Load {
    fn run(&self, group: &Group) -> anyhow::Result<Cost> {
        let Self { arguments, requests, line, .. } = *self;
        let mut command = Command::new(judges()?);
        command.args(["benchmark", "--precise", "--endpoints", &group.urls()]).args(arguments.split(' '));
        let cpu_before = group.cpu_s()?;
        let report = e2e::command::run(command.arg(requests.to_string()))?;
        let cpu_ms = (group.cpu_s()? - cpu_before) * 1e3 / f64::from(requests);
        ensure!(!report.contains("Error distribution"), "requests of `{arguments}` have failed: {report}");
        // The report of the watchers comes after that of the writer.
        let (_, value) = report.rsplit_once(line).with_context(|| format!("no `{line}` in the report: {report}"))?;
        let value: f64 = value.split_whitespace().next().context("the line has no value")?.parse()?;
        Ok(Cost { time_ms: if line == "Requests/sec:" { 1e3 / value } else { value * 1e3 }, cpu_ms })
    }
}
