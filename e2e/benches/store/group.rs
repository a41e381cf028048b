//! Runs a store with three members as processes, which are either sidecars or etcd. Both kinds serve clients on unix
//! sockets and sync their disks.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use e2e::bench::chain::cpu_s;
use e2e::bench::free_ports;
use e2e::bench::process::Process;
use e2e::cluster::pki::Pair;
use e2e::cluster::store;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use sidecar_etcd_api::etcdserverpb::StatusRequest;
use sidecar_etcd_api::etcdserverpb::kv_client::KvClient;
use sidecar_etcd_api::etcdserverpb::maintenance_client::MaintenanceClient;
use tempfile::TempDir;
use tokio::time::sleep;
use tonic::transport::{Channel, Endpoint};

/// The name of the baseline in results.
pub(crate) const ETCD: &str = "etcd 3.7.5";

/// Time for a group to be complete.
const PATIENCE: Duration = Duration::from_secs(30);

/// Pause between two checks.
const PAUSE: Duration = Duration::from_millis(20);

/// A member, which can be started again.
pub(crate) struct Member {
    command: (PathBuf, Vec<OsString>),
    pub(crate) url: String,
    child: Process,
}

/// Three members. Dropping the value kills them.
pub(crate) struct Group {
    pub(crate) members: Vec<Member>,
    /// Addresses at which the members reach each other.
    pub(crate) peers: [String; 3],
    _folder: TempDir,
}

impl Group {
    /// Starts three sidecars, which know this chain.
    pub(crate) async fn sidecars(chain: &str) -> anyhow::Result<Self> {
        Self::start(&sidecar()?, chain, None, drop).await
    }

    /// Starts three sidecars of the profile that `make install` builds, without a chain.
    pub(crate) async fn lite_sidecars() -> anyhow::Result<Self> {
        let program = std::env::var_os("MYCELIUM_LITE_SIDECAR");
        let program = program.context("MYCELIUM_LITE_SIDECAR is not set: run `make bench`")?;
        Self::start(program.as_ref(), store::NO_CHAIN, None, drop).await
    }

    /// Like [`Self::sidecars`], with the store settings of a new Network, in which the validators are no owners.
    pub(crate) async fn with_defaults(chain: &str) -> anyhow::Result<Self> {
        Self::start(&sidecar()?, chain, Some(json!({})), drop).await
    }

    /// Starts three sidecars without a chain, and waits until their store has this size.
    pub(crate) async fn of_size(size_mib: u32) -> anyhow::Result<Self> {
        let settings = json!({ "owners": store::HOTKEYS, "size_mib": size_mib });
        let (group, started) = (Self::start(&sidecar()?, store::NO_CHAIN, Some(settings), drop).await?, Instant::now());
        while group.members[0].status().await?.size_bytes != i64::from(size_mib) << 20 {
            ensure!(started.elapsed() < PATIENCE, "the store has not got the size of {size_mib} MiB");
            sleep(PAUSE).await;
        }
        Ok(group)
    }

    /// Like [`Self::sidecars`]. `started` gets the id of each process as soon as it exists.
    pub(crate) async fn sidecars_with(chain: &str, started: impl FnMut(u32)) -> anyhow::Result<Self> {
        Self::start(&sidecar()?, chain, None, started).await
    }

    async fn start(
        program: &Path,
        chain: &str,
        settings: Option<Value>,
        mut started: impl FnMut(u32),
    ) -> anyhow::Result<Self> {
        let (folder, peers) = (tempfile::tempdir()?, free_addresses()?);
        let members = store::members(folder.path(), &peers, chain)?;
        let members = members.into_iter().map(|member| {
            if let Some(settings) = &settings {
                let file = member.folder.join("network.json");
                let mut network: Value = serde_json::from_slice(&std::fs::read(&file)?)?;
                network["store"] = settings.clone();
                std::fs::write(file, network.to_string())?;
            }
            let args = member.args.iter().map(OsString::from).collect();
            Member::start(member.url(), (program.to_owned(), args)).inspect(|member| started(member.pid()))
        });
        Self { members: members.collect::<Result<_, _>>()?, peers, _folder: folder }.complete().await
    }

    /// Starts etcd with three members.
    pub(crate) async fn etcd() -> anyhow::Result<Self> {
        Self::start_etcd(None).await
    }

    /// Starts etcd with TLS between its members. Also returns their `https` URLs, which have this certificate.
    pub(crate) async fn etcd_with_tls(certificate: &Pair) -> anyhow::Result<(Self, [String; 3])> {
        let urls = free_addresses()?.map(|address| format!("https://{address}"));
        Ok((Self::start_etcd(Some((certificate, &urls))).await?, urls))
    }

    async fn start_etcd(tls: Option<(&Pair, &[String; 3])>) -> anyhow::Result<Self> {
        let (program, folder) = (judges()?, tempfile::tempdir()?);
        let scheme = if tls.is_some() { "https" } else { "http" };
        let peers = free_addresses()?.map(|address| format!("{scheme}://{address}"));
        let all: Vec<_> = peers.iter().enumerate().map(|(number, peer)| format!("{number}={peer}")).collect();
        let member = |(number, peer): (usize, &String)| {
            let url = format!("unix://{}/{number}.sock", folder.path().display());
            let mut args = vec![
                "etcd".to_owned(),
                format!("--name={number}"),
                format!("--data-dir={}/{number}", folder.path().display()),
                format!("--advertise-client-urls={url}"),
                format!("--listen-peer-urls={peer}"),
                format!("--initial-advertise-peer-urls={peer}"),
                format!("--initial-cluster={}", all.join(",")),
                "--log-level=error".to_owned(),
            ];
            if let Some((Pair { certificate, key }, urls)) = tls {
                args.extend([
                    format!("--listen-client-urls={url},{}", urls[number]),
                    format!("--cert-file={}", certificate.display()),
                    format!("--key-file={}", key.display()),
                    "--peer-auto-tls".to_owned(),
                    // The default cost would delay the logins of 256 miners, which are not measured.
                    "--bcrypt-cost=4".to_owned(),
                ]);
            } else {
                args.push(format!("--listen-client-urls={url}"));
            }
            Member::start(url, (program.clone(), args.into_iter().map(OsString::from).collect()))
        };
        let members = peers.iter().enumerate().map(member).collect::<Result<_, _>>()?;
        Self { members, peers, _folder: folder }.complete().await
    }

    /// Waits until all members are voters and have a leader.
    async fn complete(self) -> anyhow::Result<Self> {
        let started = Instant::now();
        loop {
            let mut voters = 0;
            for member in &self.members {
                voters +=
                    usize::from(member.status().await.is_ok_and(|status| status.leader != 0 && !status.is_learner));
            }
            if voters == self.members.len() {
                return Ok(self);
            }
            ensure!(started.elapsed() < PATIENCE, "only {voters} of {} members have joined", self.members.len());
            sleep(PAUSE).await;
        }
    }

    /// Addresses for etcd's clients.
    pub(crate) fn urls(&self) -> String {
        self.members.iter().map(|member| member.url.as_str()).collect::<Vec<_>>().join(",")
    }

    /// CPU time that all members have used, in seconds.
    pub(crate) fn cpu_s(&self) -> anyhow::Result<f64> {
        self.members.iter().map(|member| cpu_s(member.pid())).sum()
    }

    /// Position of the leader, as soon as a running member knows one that runs.
    pub(crate) async fn leader(&self) -> anyhow::Result<usize> {
        let started = Instant::now();
        while started.elapsed() < PATIENCE {
            for (position, member) in self.members.iter().enumerate() {
                if member.status().await.is_ok_and(|status| status.leader == status.id) {
                    return Ok(position);
                }
            }
            sleep(PAUSE).await;
        }
        anyhow::bail!("the group has no leader")
    }
}

/// What a member reports about itself.
pub(crate) struct Status {
    pub(crate) id: u64,
    pub(crate) leader: u64,
    is_learner: bool,
    size_bytes: i64,
}

impl Member {
    fn start(url: String, command: (PathBuf, Vec<OsString>)) -> anyhow::Result<Self> {
        let child = spawn(&command)?;
        Ok(Self { command, url, child })
    }

    /// Starts the process again, after it has ended.
    pub(crate) fn restart(&mut self) -> anyhow::Result<()> {
        self.child = spawn(&self.command)?;
        Ok(())
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    pub(crate) fn signal(&self, signal: Signal) -> anyhow::Result<()> {
        Ok(kill_process(Pid::from_child(&self.child), signal)?)
    }

    pub(crate) fn has_ended(&mut self) -> anyhow::Result<bool> {
        Ok(self.child.try_wait()?.is_some())
    }

    /// Waits until the process has ended.
    pub(crate) fn wait(&mut self) -> anyhow::Result<()> {
        self.child.wait()?;
        Ok(())
    }

    /// A new connection, if the member accepts one.
    pub(crate) async fn connect(&self) -> anyhow::Result<Channel> {
        Ok(Endpoint::from_shared(self.url.clone())?.connect().await?)
    }

    /// A client, as soon as the member accepts connections.
    pub(crate) async fn keys(&self) -> anyhow::Result<KvClient<Channel>> {
        let started = Instant::now();
        loop {
            match self.connect().await {
                Ok(channel) => return Ok(KvClient::new(channel)),
                Err(error) if started.elapsed() > PATIENCE => return Err(error),
                Err(_) => sleep(PAUSE).await,
            }
        }
    }

    pub(crate) async fn status(&self) -> anyhow::Result<Status> {
        let status = MaintenanceClient::new(self.connect().await?).status(StatusRequest::default()).await?.into_inner();
        let id = status.header.context("the status has no header")?.member_id;
        Ok(Status { id, leader: status.leader, is_learner: status.is_learner, size_bytes: status.db_size_quota })
    }
}

fn spawn((program, args): &(PathBuf, Vec<OsString>)) -> anyhow::Result<Process> {
    let mut command = Command::new(program);
    command.args(args).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    command.spawn().map(Process).with_context(|| format!("cannot start `{}`", program.display()))
}

/// Path of the sidecar's program.
pub(crate) fn sidecar() -> anyhow::Result<PathBuf> {
    Ok(std::env::var_os("MYCELIUM_SIDECAR").context("MYCELIUM_SIDECAR is not set: run `make bench`")?.into())
}

/// Path of the program with etcd and its load generator. Compiles it before the first use.
pub(crate) fn judges() -> anyhow::Result<PathBuf> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("judges");
    let mut python = Command::new("python3");
    let path = e2e::command::run(python.args(["-c", "import programs; print(programs.judges())"]).current_dir(folder))?;
    Ok(path.trim().into())
}

fn free_addresses() -> anyhow::Result<[String; 3]> {
    Ok(free_ports()?.map(|port| format!("127.0.0.1:{port}")))
}
