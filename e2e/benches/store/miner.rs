//! Runs miners as `store connect` processes, and a chain on which they are registered.

use std::ops::Range;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use e2e::bench::chain::Chain;
use e2e::bench::process::Process;
use e2e::cluster::store::HOTKEYS;
use serde_json::json;
use sidecar_etcd_api::etcdserverpb::PutRequest;
use sidecar_etcd_api::etcdserverpb::kv_client::KvClient;
use sidecar_util::Hotkey;
use sp_core::{Pair as _, sr25519};
use tokio::time::sleep;
use tonic::transport::{Channel, Endpoint};

use crate::group::{Group, sidecar};

/// Time for a miner's process to start.
const PATIENCE: Duration = Duration::from_mins(1);

/// Starts a chain with the validators and `miners` miners. The miners with the numbers in `permits` have a permit.
pub(crate) fn start_chain(folder: &Path, miners: u16, permits: &Range<u16>) -> anyhow::Result<Chain> {
    let validators = HOTKEYS.iter().map(|hotkey| json!({ "hotkey": hotkey, "coldkey": "//Ferdie", "stake": "1000" }));
    let miners = (0..miners).map(|number| {
        let stake = if permits.contains(&number) { "5000" } else { "0" };
        json!({ "hotkey": hotkey(number), "coldkey": "//Ferdie", "stake": stake })
    });
    let neurons: Vec<_> = validators.chain(miners).collect();
    let subnet = json!({ "netuid": 1, "hyperparameters": { "max_uids": neurons.len() }, "neurons": neurons });
    let genesis = folder.join("genesis.json");
    std::fs::write(&genesis, json!({ "subnets": [subnet] }).to_string())?;
    let program = std::env::var_os("MYCELIUM_DEVCHAIN").context("MYCELIUM_DEVCHAIN is not set: run `make bench`")?;
    Chain::start(Path::new(&program), &genesis, "2s")
}

fn seed(number: u16) -> [u8; 32] {
    let mut seed = [0xaa; 32];
    seed[..2].copy_from_slice(&number.to_be_bytes());
    seed
}

pub(crate) fn hotkey(number: u16) -> Hotkey {
    sr25519::Pair::from_seed(&seed(number)).public().0.into()
}

pub(crate) fn put(key: String, bytes: usize) -> PutRequest {
    PutRequest { key: key.into(), value: vec![b'x'; bytes], ..PutRequest::default() }
}

/// A miner with its process. Dropping the value kills the process.
pub(crate) struct Miner {
    pub(crate) number: u16,
    /// A key that the miner may write.
    pub(crate) key: String,
    pub(crate) url: String,
    pub(crate) process: Process,
}

impl Miner {
    /// Starts the miners with these numbers, and returns when each has written its key.
    pub(crate) async fn start_all(numbers: Range<u16>, folder: &Path, group: &Group) -> anyhow::Result<Vec<Self>> {
        let mut miners = Vec::new();
        for number in numbers {
            miners.push(Self::start(number, folder, group).await?);
        }
        Ok(miners)
    }

    async fn start(number: u16, folder: &Path, group: &Group) -> anyhow::Result<Self> {
        let (file, socket) = (folder.join(number.to_string()), folder.join(format!("{number}.sock")));
        std::fs::write(&file, format!("0x{}", hex::encode(seed(number))))?;
        let url = format!("unix://{}", socket.display());
        let mut command = Command::new(sidecar()?);
        command.args(["store", "connect", "--group=store", "--listen", &url, "--hotkey-file"]).arg(file);
        command.args(HOTKEYS.iter().zip(&group.peers).map(|(hotkey, peer)| format!("--validator={hotkey}@{peer}")));
        let process = command.stdin(Stdio::null()).stderr(Stdio::null()).spawn().map(Process)?;
        let miner = Self { number, key: format!("miners/{}/work", hotkey(number)), url, process };

        let started = Instant::now();
        while UnixStream::connect(&socket).is_err() {
            ensure!(started.elapsed() < PATIENCE, "miner {number} has not started");
            sleep(Duration::from_millis(2)).await;
        }
        KvClient::new(miner.connect()).put(put(miner.key.clone(), 0)).await.context("a miner cannot write")?;
        Ok(miner)
    }

    /// The runtime of the caller drives the connection.
    pub(crate) fn connect(&self) -> Channel {
        Endpoint::from_shared(self.url.clone()).expect("the path of a socket is a URL").connect_lazy()
    }
}
