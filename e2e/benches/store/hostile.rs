//! Measures a validator's use of the store while 256 miners send the most expensive requests that they are allowed to.
//!
//! Each miner is a `store connect` process. Real miners would use the CPUs of other machines, so these processes share
//! one cgroup with the lowest CPU weight. A nice value would not be enough, because 256 processes at the lowest
//! priority together still outweigh a validator. The thread that sends their requests does run at the lowest priority.

use std::cell::Cell;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use e2e::bench::chain::{Chain, peak_mb};
use e2e::bench::{Baseline, Good, Measured};
use e2e::cluster::store::HOTKEYS;
use futures::future::join_all;
use procfs_core::FromRead as _;
use procfs_core::process::Schedstat;
use rustix::process::{Pid, Signal, kill_process, setpriority_process};
use serde_json::json;
use sidecar_etcd_api::etcdserverpb::kv_client::KvClient;
use sidecar_etcd_api::etcdserverpb::request_op::Request;
use sidecar_etcd_api::etcdserverpb::watch_client::WatchClient;
use sidecar_etcd_api::etcdserverpb::watch_request::RequestUnion;
use sidecar_etcd_api::etcdserverpb::{
    DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, WatchCreateRequest, WatchRequest,
};
use sidecar_util::Hotkey;
use sp_core::{Pair as _, sr25519};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use tonic::Status;
use tonic::transport::{Channel, Endpoint};

use crate::cgroup::Cgroup;
use crate::group::Group;
use crate::wait;

/// Results of [`measure`].
pub(crate) const NAMES: [&str; 2] = ["store_hostile_rss_mb", "store_hostile_put_p99_ratio"];

const MINERS: u16 = 256;

/// Memory limit of the sidecar's container.
const MEMORY_BYTES: u64 = 256 * 1024 * 1024;

/// Duration of the validator's work without and with the miners.
const QUIET: Duration = Duration::from_secs(15);
const HOSTILE: Duration = Duration::from_mins(1);

/// Pause between two requests of a miner or of the validator. A miner may send 50 requests per second.
const PAUSE: Duration = Duration::from_millis(20);

/// Pause of a miner after an error. Without it, the miners would spend the processors of this machine on requests that fail at once.
const REFUSED_PAUSE: Duration = Duration::from_secs(1);

/// Size of the values and names of a miner, which may store 64 KiB.
const LARGE_BYTES: usize = 60_000;

/// Size of a job that the miners watch, and time between two jobs.
const JOB_BYTES: usize = 1_000_000;
const JOB_INTERVAL: Duration = Duration::from_secs(5);

/// Number of streams of a miner that watches.
const WATCHES: usize = 20;

/// What a miner does.
#[derive(Debug, Clone, Copy)]
enum Attack {
    LargeValues,
    NestedTransactions,
    LongNames,
    Watches,
}

const ATTACKS: [Attack; 4] = [Attack::LargeValues, Attack::NestedTransactions, Attack::LongNames, Attack::Watches];

pub(crate) fn measure() -> anyhow::Result<Vec<Measured>> {
    let folder = tempfile::tempdir()?;
    let chain = start_chain(folder.path())?;
    // The members end before their cgroups.
    let mut cgroups = Vec::new();
    let limit = |pid| match Cgroup::limit(pid, MEMORY_BYTES) {
        Ok(cgroup) => cgroups.push(cgroup),
        Err(error) => eprintln!("a member runs without a memory limit: {error:#}"),
    };
    let background = Cgroup::lowest_weight()?;
    wait(async {
        let group = Group::sidecars_with(&chain.endpoint(), limit).await?;
        let mut miners = Vec::new();
        for number in 0..MINERS {
            let miner = Miner::start(number, folder.path(), &group).await?;
            background.add(miner.process.id())?;
            miners.push(miner);
        }
        let quiet = put_p99_ms(&group, QUIET).await?;

        let attacks = spawn_blocking(move || attack(&miners));
        let before = longest_wait(&group)?;
        let hostile = put_p99_ms(&group, HOSTILE).await?;
        let waited = longest_wait(&group)?.saturating_sub(before);
        eprintln!("a thread of a validator has waited for a processor for {waited:.1?} of {HOSTILE:?}");
        let accepted = attacks.await??;
        eprintln!("requests of miners that the store has accepted: {ATTACKS:?}: {accepted:?}");
        ensure!(!accepted.contains(&0), "an attack has not reached the store");

        let peaks = group.members.iter().map(|member| peak_mb(member.pid())).collect::<Result<Vec<_>, _>>()?;
        let (peak, [rss, ratio]) = (peaks.into_iter().fold(0.0, f64::max), NAMES);
        let baseline = Some(Baseline { name: "no miners", value: quiet });
        Ok(vec![
            Measured { name: rss, unit: "MB", ours: peak, baseline: None, bar: Some((Good::Below, 200.0)) },
            // Known: on two cores, the validators wait for a processor while they serve the miners.
            // The slowest 1% of the puts decide on both sides, so the ratio varies by a factor of two.
            Measured { name: ratio, unit: "ms", ours: hostile, baseline, bar: None },
        ])
    })
}

/// Sends the requests of all miners from this thread. Returns how many of each attack the store has accepted.
fn attack(miners: &[Miner]) -> anyhow::Result<[u64; 4]> {
    // Linux has a priority for each thread, so this one must not return to a pool.
    let run = || {
        setpriority_process(Some(rustix::thread::gettid()), 19)?;
        let accepted = ATTACKS.map(|_| Cell::new(0));
        let kinds = ATTACKS.iter().zip(&accepted).cycle();
        let attacks = miners.iter().zip(kinds).map(|(miner, (kind, count))| miner.attack(*kind, count));
        wait(async { Ok(timeout(HOSTILE, join_all(attacks)).await.is_ok()) })?;
        Ok(accepted.map(Cell::into_inner))
    };
    std::thread::scope(|scope| scope.spawn(run).join().expect("the attacks do not panic"))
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

/// Starts a chain on which the validators and all miners are registered.
fn start_chain(folder: &Path) -> anyhow::Result<Chain> {
    let validators = HOTKEYS.iter().map(|hotkey| json!({ "hotkey": hotkey, "coldkey": "//Ferdie", "stake": "1000" }));
    let miners = (0..MINERS).map(|number| json!({ "hotkey": hotkey(number), "coldkey": "//Ferdie" }));
    let neurons: Vec<_> = validators.chain(miners).collect();
    let subnet = json!({ "netuid": 1, "hyperparameters": { "max_uids": neurons.len() }, "neurons": neurons });
    let genesis = folder.join("genesis.json");
    std::fs::write(&genesis, json!({ "subnets": [subnet] }).to_string())?;
    let program = std::env::var_os("MYCELIUM_DEVCHAIN").context("MYCELIUM_DEVCHAIN is not set: run `make bench`")?;
    Chain::start(Path::new(&program), &genesis, "2s")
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

fn seed(number: u16) -> [u8; 32] {
    let mut seed = [0xaa; 32];
    seed[..2].copy_from_slice(&number.to_be_bytes());
    seed
}

fn hotkey(number: u16) -> Hotkey {
    sr25519::Pair::from_seed(&seed(number)).public().0.into()
}

fn put(key: String, bytes: usize) -> PutRequest {
    PutRequest { key: key.into(), value: vec![b'x'; bytes], ..PutRequest::default() }
}

fn transaction(operations: Vec<Request>) -> TxnRequest {
    let success = operations.into_iter().map(|request| RequestOp { request: Some(request) }).collect();
    TxnRequest { success, ..TxnRequest::default() }
}

/// A miner with its process. Dropping the value kills the process.
struct Miner {
    number: u16,
    /// A key that the miner may write.
    key: String,
    url: String,
    process: Child,
}

impl Miner {
    /// Returns when the miner has written a key.
    async fn start(number: u16, folder: &Path, group: &Group) -> anyhow::Result<Self> {
        let (file, socket) = (folder.join(number.to_string()), folder.join(format!("{number}.sock")));
        std::fs::write(&file, format!("0x{}", hex::encode(seed(number))))?;
        let url = format!("unix://{}", socket.display());
        let mut command = Command::new(std::env::var_os("MYCELIUM_SIDECAR").context("MYCELIUM_SIDECAR is not set")?);
        command.args(["store", "connect", "--group=store", "--listen", &url, "--hotkey-file"]).arg(file);
        command.args(HOTKEYS.iter().zip(&group.peers).map(|(hotkey, peer)| format!("--validator={hotkey}@{peer}")));
        let process = command.stdin(Stdio::null()).stderr(Stdio::null()).spawn()?;
        let miner = Self { number, key: format!("miners/{}/a", hotkey(number)), url, process };

        let started = Instant::now();
        while UnixStream::connect(&socket).is_err() {
            ensure!(started.elapsed() < HOSTILE, "miner {number} has not started");
            sleep(Duration::from_millis(2)).await;
        }
        KvClient::new(miner.connect()).put(put(miner.key.clone(), 0)).await.context("a miner cannot write")?;
        Ok(miner)
    }

    /// The runtime of the caller drives the connection.
    fn connect(&self) -> Channel {
        Endpoint::from_shared(self.url.clone()).expect("the path of a socket is a URL").connect_lazy()
    }

    /// Never returns. Counts the requests that the store accepts.
    async fn attack(&self, kind: Attack, accepted: &Cell<u64>) {
        let channel = self.connect();
        for round in 0..u64::MAX {
            let is_accepted = self.request(&channel, kind, round, accepted).await.is_ok();
            accepted.set(accepted.get() + u64::from(is_accepted));
            sleep(if is_accepted { PAUSE } else { REFUSED_PAUSE }).await;
        }
    }

    async fn request(&self, channel: &Channel, kind: Attack, round: u64, accepted: &Cell<u64>) -> Result<(), Status> {
        let mut keys = KvClient::new(channel.clone());
        match kind {
            Attack::LargeValues => keys.put(put(self.key.clone(), LARGE_BYTES)).await.map(drop),
            Attack::NestedTransactions => {
                // Most responses are just below the limit of 2 MiB. The others would have 240 MB, and use up the miner's requests.
                let is_too_large = round == u64::from(self.number / 4);
                let (outer, inner) = if is_too_large { (63, 64) } else { (4, 8) };
                let read = Request::RequestRange(RangeRequest { key: self.key.clone().into(), ..<_>::default() });
                let reads = vec![Request::RequestTxn(transaction(vec![read; inner])); outer];
                let write = vec![Request::RequestPut(put(self.key.clone(), LARGE_BYTES))];
                keys.txn(transaction([write, reads].concat())).await.map(drop)
            }
            Attack::LongNames => {
                let range_end = format!("{}0", self.key).into();
                let old = DeleteRangeRequest { key: format!("{}/", self.key).into(), range_end, prev_kv: true };
                keys.delete_range(old).await?;
                keys.put(put(format!("{}/{round}{}", self.key, "x".repeat(LARGE_BYTES)), 0)).await.map(drop)
            }
            Attack::Watches => self.watch_without_reading(channel, accepted).await,
        }
    }

    /// Returns only if a watch cannot be created.
    async fn watch_without_reading(&self, channel: &Channel, accepted: &Cell<u64>) -> Result<(), Status> {
        let mut watches = Vec::new();
        for _ in 0..WATCHES {
            let create = WatchCreateRequest { key: "shared/job".into(), prev_kv: true, ..<_>::default() };
            let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
            let requests = futures::StreamExt::chain(futures::stream::iter([request]), futures::stream::pending());
            let mut watch = WatchClient::new(channel.clone()).watch(requests).await?.into_inner();
            watch.message().await?;
            watches.push(watch);
            accepted.set(accepted.get() + 1);
        }
        // A running process takes some events. A stopped one does not even read from its connection.
        if (self.number / 4).is_multiple_of(2) {
            let stopped = kill_process(Pid::from_child(&self.process), Signal::STOP);
            stopped.map_err(|error| Status::internal(error.to_string()))?;
        }
        std::future::pending().await
    }
}

impl Drop for Miner {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
