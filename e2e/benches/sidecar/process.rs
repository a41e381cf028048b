//! Memory of the sidecar process while blocks arrive fast, and its CPU time while it is idle.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use e2e::bench::chain::{Chain, NETUID, cpu_s, genesis, http, rss_mb};
use e2e::bench::process::Process;
use e2e::bench::{Good, Measured};
use serde_json::json;
use sp_core::Pair as _;
use sp_core::sr25519::Pair;
use tempfile::TempDir;

/// Results of [`memory`].
pub(crate) const MEMORY: [&str; 2] = ["sidecar_rss_mb", "sidecar_rss_growth_mb"];

/// Results of [`large_memory`].
pub(crate) const LARGE_MEMORY: [&str; 1] = ["sidecar_rss_2500_mb"];

/// Results of [`idle`].
pub(crate) const IDLE: [&str; 1] = ["sidecar_idle_cpu_percent"];

/// Number of neurons in the biggest subnets with Yuma consensus.
const NEURONS: usize = 1024;

/// Maximum number of neurons in subnets with Null consensus.
pub(crate) const NEURONS_MAX: usize = 2500;

/// Duration of the memory test with [`NEURONS_MAX`]. It looks for the maximum only, not for growth.
const LARGE_TIME: Duration = Duration::from_mins(1);

/// Default duration of the memory test in minutes. The promise is for an hour, but growth is visible earlier.
/// `RSS_MINUTES` changes the duration.
const DEFAULT_MINUTES: f64 = 3.0;

/// Duration of the idle test: ten blocks.
const IDLE_TIME: Duration = Duration::from_mins(2);

/// Time for the sidecar to become ready.
const PATIENCE: Duration = Duration::from_mins(1);

/// Path of a program, from an environment variable that `make bench` sets.
pub(crate) fn program(variable: &str) -> anyhow::Result<PathBuf> {
    let path = std::env::var_os(variable).map(PathBuf::from);
    path.with_context(|| format!("{variable} is not set: run `make bench`"))
}

/// The sidecar of a validator that is the only member of its group. Dropping the value kills the process.
pub(crate) struct Sidecar {
    child: Process,
    /// `host:port` of its HTTP API.
    pub(crate) address: String,
    folder: TempDir,
}

impl Sidecar {
    /// Starts a sidecar for the chain and waits until it signs.
    pub(crate) fn start(chain: &Chain) -> anyhow::Result<Self> {
        Self::start_with(chain, &[])
    }

    /// Starts a sidecar with more flags.
    pub(crate) fn start_with(chain: &Chain, flags: &[&str]) -> anyhow::Result<Self> {
        Self::start_on(chain, NETUID, flags)
    }

    /// Starts a sidecar for a subnet.
    pub(crate) fn start_on(chain: &Chain, netuid: u16, flags: &[&str]) -> anyhow::Result<Self> {
        let folder = tempfile::tempdir()?;
        let (pair, seed) = Pair::from_string_with_seed("//Bench//hot0", None)?;
        let hotkey = sp_core::crypto::Ss58Codec::to_ss58check(&pair.public());
        let [address, peer] = [free_address()?, free_address()?];
        let network = json!({
            "network": "bench",
            "endpoints": [chain.endpoint()],
            "netuid": netuid,
            "genesis_hash": chain.genesis_hash,
            "allow_private_addresses": true,
            "minimum_stake": "1000",
            "verification_ttl_s": 60,
            "group": {
                "cluster_id": "bench", "bootstrap_member": hotkey, "bootstrapped": false, "voters": 3,
                "members": [{ "hotkey": hotkey, "address": peer }],
            },
        });
        let at = |name: &str| folder.path().join(name);
        // Benchmarks submit more often than the default policy allows.
        let policy = json!({"rates": {"commitment": {"burst": 100, "every_s": 0.1}}});
        std::fs::write(at("policy.json"), policy.to_string())?;
        std::fs::write(at("network.json"), network.to_string())?;
        std::fs::write(at("hotkey"), format!("0x{}", hex::encode(seed.context("the key has no seed")?)))?;
        let flag = |name: &str, path: &Path| format!("--{name}={}", path.display());
        let child = Command::new(program("MYCELIUM_SIDECAR")?)
            .args(["run", "--kind=validator", "--listen", &address, "--peer-listen", &peer, "--log=warn"])
            // Nothing listens at the axons of the genesis file, so probes are off.
            .arg("--probe-interval-s=0")
            .args([flag("config", &at("network.json")), flag("hotkey-file", &at("hotkey"))])
            .arg(flag("signer-policy", &at("policy.json")))
            .args([flag("data-dir", &at("data")), flag("socket", &folder.path().join("sidecar.sock"))])
            .arg(flag("lease-file", &at("signer.lease")))
            .args(flags)
            .stdin(Stdio::null())
            .spawn()
            .map(Process)?;
        let sidecar = Self { child, address, folder };
        let started = Instant::now();
        while !http(&sidecar.address, "GET", "/v1/status", "").is_ok_and(|body| body.contains(r#""state":"held""#)) {
            ensure!(started.elapsed() < PATIENCE, "the sidecar did not start to sign");
            std::thread::sleep(Duration::from_millis(50));
        }
        Ok(sidecar)
    }

    /// The unix socket of its HTTP API.
    pub(crate) fn socket(&self) -> PathBuf {
        self.folder.path().join("sidecar.sock")
    }

    /// Maximum of the resident memory in a period.
    fn rss_mb_max(&self, during: Duration) -> anyhow::Result<f64> {
        let (started, mut highest) = (Instant::now(), 0.0);
        while started.elapsed() < during {
            std::thread::sleep(Duration::from_millis(500));
            highest = f64::max(highest, rss_mb(self.child.id())?);
        }
        Ok(highest)
    }

    /// CPU time since the start.
    pub(crate) fn cpu_seconds(&self) -> anyhow::Result<f64> {
        cpu_s(self.child.id())
    }
}

pub(crate) fn free_address() -> anyhow::Result<String> {
    Ok(std::net::TcpListener::bind("127.0.0.1:0")?.local_addr()?.to_string())
}

/// Resident memory with 1,024 neurons and a block every 250 ms: the maximum, and its growth in the second half.
#[expect(clippy::print_stdout, reason = "the duration explains the result")]
pub(crate) fn memory() -> anyhow::Result<Vec<Measured>> {
    let minutes = std::env::var("RSS_MINUTES").ok().filter(|text| !text.is_empty());
    let minutes = minutes.map_or(Ok(DEFAULT_MINUTES), |text| text.parse::<f64>()).context("RSS_MINUTES")?;
    let folder = tempfile::tempdir()?;
    let chain = Chain::start(&program("MYCELIUM_DEVCHAIN")?, &genesis(folder.path(), NEURONS, 40)?, "fast")?;
    let sidecar = Sidecar::start(&chain)?;
    let half = Duration::from_secs_f64(minutes * 30.0);
    let first = sidecar.rss_mb_max(half)?;
    let second = sidecar.rss_mb_max(half)?;
    println!(
        "  memory of the sidecar after {minutes} minutes with a block every 250 ms (set RSS_MINUTES=60 for an hour)"
    );
    let alone = |name, ours, bar| Measured { name, unit: "MB", ours, baseline: None, bar: Some((Good::Below, bar)) };
    Ok(vec![alone("sidecar_rss_mb", second, 60.0), alone("sidecar_rss_growth_mb", second - first, 3.0)])
}

/// Maximum resident memory with 2,500 neurons and a block every 250 ms.
pub(crate) fn large_memory() -> anyhow::Result<Vec<Measured>> {
    let folder = tempfile::tempdir()?;
    let chain = Chain::start(&program("MYCELIUM_DEVCHAIN")?, &genesis(folder.path(), NEURONS_MAX, 360)?, "fast")?;
    let ours = Sidecar::start(&chain)?.rss_mb_max(LARGE_TIME)?;
    let [name] = LARGE_MEMORY;
    Ok(vec![Measured { name, unit: "MB", ours, baseline: None, bar: Some((Good::Below, 60.0)) }])
}

/// CPU time with 1,024 neurons and a block every 12 s, in percent of one core.
pub(crate) fn idle() -> anyhow::Result<Vec<Measured>> {
    let folder = tempfile::tempdir()?;
    let chain = Chain::start(&program("MYCELIUM_DEVCHAIN")?, &genesis(folder.path(), NEURONS, 360)?, "12s")?;
    let sidecar = Sidecar::start(&chain)?;
    // The group needs a moment to bootstrap.
    std::thread::sleep(Duration::from_secs(5));
    let (started, before) = (Instant::now(), sidecar.cpu_seconds()?);
    std::thread::sleep(IDLE_TIME);
    let used = (sidecar.cpu_seconds()? - before) / started.elapsed().as_secs_f64() * 100.0;
    let (name, bar) = (IDLE[0], Some((Good::Below, 1.0)));
    Ok(vec![Measured { name, unit: "%", ours: used, baseline: None, bar }])
}
