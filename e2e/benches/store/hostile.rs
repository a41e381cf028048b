//! Measures a validator's use of the store while 256 miners send the most expensive requests that they are allowed to.

use std::time::{Duration, Instant};

use anyhow::Context as _;
use e2e::bench::chain::peak_mb;
use e2e::bench::{Baseline, Good, Measured};
use procfs_core::FromRead as _;
use procfs_core::process::Schedstat;
use sidecar_etcd_api::etcdserverpb::PutRequest;
use sidecar_etcd_api::etcdserverpb::kv_client::KvClient;
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tonic::transport::Endpoint;

use crate::attacks::{Attackers, WITHOUT_PERMIT};
use crate::cgroup::Cgroup;
use crate::group::Group;
use crate::miner::{Miner, put, start_chain};
use crate::wait;

/// Results of [`measure`].
pub(crate) const NAMES: [&str; 2] = ["store_hostile_rss_mb", "store_hostile_put_p99_ratio"];

const MINERS: u16 = 256;

/// Memory limit of the sidecar's container.
const MEMORY_BYTES: u64 = 256 * 1024 * 1024;

/// Duration of the validator's work without and with the miners.
const QUIET: Duration = Duration::from_secs(15);
const HOSTILE: Duration = Duration::from_mins(1);

/// Pause between two requests of the validator.
const PAUSE: Duration = Duration::from_millis(20);

/// Size of a job that the miners watch, and time between two jobs.
const JOB_BYTES: usize = 1_000_000;
const JOB_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) fn measure() -> anyhow::Result<Vec<Measured>> {
    let folder = tempfile::tempdir()?;
    let chain = start_chain(folder.path(), MINERS, &(0..0))?;
    // The members end before their cgroups.
    let mut cgroups = Vec::new();
    let limit = |pid| match Cgroup::limit(pid, MEMORY_BYTES) {
        Ok(cgroup) => cgroups.push(cgroup),
        Err(error) => eprintln!("a member runs without a memory limit: {error:#}"),
    };
    wait(async {
        let group = Group::sidecars_with(&chain.endpoint(), limit).await?;
        let miners = Miner::start_all(0..MINERS, folder.path(), &group).await?;
        let quiet = put_p99_ms(&group, QUIET).await?;

        let attackers = Attackers::new(miners)?;
        let attacks = spawn_blocking(move || attackers.attack(&WITHOUT_PERMIT, HOSTILE));
        let before = longest_wait(&group)?;
        let hostile = put_p99_ms(&group, HOSTILE).await?;
        let waited = longest_wait(&group)?.saturating_sub(before);
        eprintln!("a thread of a validator has waited for a processor for {waited:.1?} of {HOSTILE:?}");
        attacks.await??;

        let peaks = group.members.iter().map(|member| peak_mb(member.pid())).collect::<Result<Vec<_>, _>>()?;
        let (peak, [rss, ratio]) = (peaks.into_iter().fold(0.0, f64::max), NAMES);
        let baseline = Some(Baseline::new("no miners", quiet));
        Ok(vec![
            Measured { name: rss, unit: "MB", ours: peak, baseline: None, bar: Some((Good::Below, 200.0)) },
            // Known: on two cores, the validators wait for a processor while they serve the miners.
            // The slowest 1% of the puts decide on both sides, so the ratio varies by a factor of two.
            Measured { name: ratio, unit: "ms", ours: hostile, baseline, bar: None },
        ])
    })
}

/// The longest time that any thread of a validator has waited for a processor since its start.
fn longest_wait(group: &Group) -> anyhow::Result<Duration> {
    let mut longest = 0;
    for member in &group.members {
        for thread in std::fs::read_dir(format!("/proc/{}/task", member.pid()))? {
            // A thread can end meanwhile.
            let Ok(times) = Schedstat::from_file(thread?.path().join("schedstat")) else { continue };
            longest = longest.max(times.run_delay);
        }
    }
    Ok(Duration::from_nanos(longest))
}

/// Lets one validator write small values, and another one jobs. Returns the 99th percentile of the small puts. No put may fail.
async fn put_p99_ms(group: &Group, duration: Duration) -> anyhow::Result<f64> {
    let [small, jobs] = [0, 1].map(|member| group.members[member].url.clone());
    let [small, jobs] = [(small, "validators/score", 256, PAUSE), (jobs, "shared/job", JOB_BYTES, JOB_INTERVAL)].map(
        // With a thread of its own, a validator never waits for the tasks of the miners.
        |(url, key, bytes, pause)| {
            spawn_blocking(move || wait(put_times(url, put(key.into(), bytes), pause, duration)))
        },
    );
    let (mut times, _) = (small.await??, jobs.await??);
    times.sort();
    eprintln!("{} puts of the validator, with a median of {:?}", times.len(), times[times.len() / 2]);
    Ok(times[times.len() * 99 / 100].as_secs_f64() * 1e3)
}

async fn put_times(url: String, put: PutRequest, pause: Duration, duration: Duration) -> anyhow::Result<Vec<Duration>> {
    let mut keys = KvClient::new(Endpoint::from_shared(url)?.connect().await?);
    let (start, mut times) = (Instant::now(), Vec::new());
    while start.elapsed() < duration {
        let sent = Instant::now();
        keys.put(put.clone()).await.context("a put of a validator has failed")?;
        times.push(sent.elapsed());
        sleep(pause).await;
    }
    Ok(times)
}
