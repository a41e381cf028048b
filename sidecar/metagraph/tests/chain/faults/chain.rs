//! Runs a development chain as a separate process, and controls it through its admin endpoint.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use sidecar_metagraph::{ChainConfig, ChainView, Querier};
use sidecar_util::{BlockHash, NetUid};

pub(crate) const NETUID: NetUid = NetUid(1);

/// Time limit of all waits. It is long enough for a busy machine.
pub(crate) const PATIENCE: Duration = Duration::from_mins(1);

/// A running chain. The process is killed when the value is dropped.
pub(crate) struct Chain {
    process: Child,
    pub(crate) endpoint: String,
    admin: String,
    pub(crate) genesis_hash: BlockHash,
    _directory: tempfile::TempDir,
}

/// Three neurons. The first one has set weights on the other two.
pub(crate) fn genesis() -> Value {
    json!({
        "subnets": [{
            "netuid": 1,
            "hyperparameters": {"tempo": 10, "commit_reveal": false, "mechanism_count": 2},
            "neurons": [
                {"hotkey": "//Alice", "coldkey": "//Ferdie", "stake": "5000",
                 "axon": {"ip": "10.0.0.1", "port": 8091}, "weights": [[2, 65535], [1, 100]]},
                {"hotkey": "//Bob", "coldkey": "//Ferdie", "stake": "3000"},
                {"hotkey": "//Charlie", "coldkey": "//Ferdie"}
            ]
        }]
    })
}

/// This number of neurons. One in sixteen has stake.
pub(crate) fn large_genesis(neurons: usize) -> Value {
    let neuron = |uid: usize| {
        let stake = if uid < neurons / 16 { (10_000 - uid).to_string() } else { "0".to_owned() };
        let axon = json!({"ip": format!("10.1.{}.{}", uid / 250, 1 + uid % 250), "port": 8091});
        json!({"hotkey": format!("//H{uid}"), "coldkey": format!("//C{uid}"), "stake": stake, "axon": axon})
    };
    let neurons_list: Vec<Value> = (0..neurons).map(neuron).collect();
    json!({
        "subnets": [{
            "netuid": 1,
            "hyperparameters": {"tempo": 360, "max_uids": neurons},
            "neurons": neurons_list
        }]
    })
}

impl Chain {
    pub(crate) fn fast() -> Self {
        Self::start(&genesis(), &["--block-time", "250ms"])
    }

    /// A chain whose blocks come from [`Self::blocks`] and are final at once. The time limits of a querier follow from the
    /// block time, so a busy machine causes no reconnect here.
    pub(crate) fn on_demand(genesis: &Value) -> Self {
        Self::start(genesis, &["--block-time", "3600s", "--finality-lag", "0"])
    }

    pub(crate) fn start(genesis: &Value, flags: &[&str]) -> Self {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("genesis.json"), genesis.to_string()).unwrap();
        let program = program();
        let mut process = Command::new(&program)
            .env("DEVCHAIN_NETUID_TYPE", "newtype")
            .args(["--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0", "--history", "4096"])
            .arg("--genesis")
            .arg(directory.path().join("genesis.json"))
            .args(flags)
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap_or_else(|error| {
                panic!("{}: {error}; build it with `cargo build -p e2e-devchain`", program.display())
            });
        let mut lines = BufReader::new(process.stdout.take().unwrap()).lines();
        let mut word = |label: &str| {
            let line = lines.by_ref().map(Result::unwrap).find(|line| line.starts_with(label));
            let line = line.unwrap_or_else(|| panic!("the chain ended before it printed `{label}`"));
            line.trim_start_matches(label).split_whitespace().next().unwrap().to_owned()
        };
        let endpoint = word("endpoint");
        let admin = word("admin").trim_start_matches("http://").to_owned();
        let genesis_hash = word("genesis hash").parse().unwrap();
        // Read the rest too, because the chain blocks when the pipe is full.
        std::thread::spawn(move || lines.for_each(drop));
        Self { process, endpoint, admin, genesis_hash, _directory: directory }
    }

    pub(crate) fn config(&self) -> ChainConfig {
        ChainConfig {
            genesis_hash: Some(self.genesis_hash),
            min_interval: Duration::from_millis(100),
            ..ChainConfig::new(vec![self.endpoint.as_str().into()], NETUID)
        }
    }

    /// Creates blocks immediately.
    pub(crate) fn blocks(&self, blocks: u32) {
        http(&self.admin, "POST", "/blocks", &json!({ "blocks": blocks }).to_string());
    }

    /// Activates a fault.
    pub(crate) fn fault(&self, fault: &Value) {
        http(&self.admin, "PUT", "/faults", &fault.to_string());
    }

    /// Ends all faults.
    pub(crate) fn lift(&self) {
        http(&self.admin, "DELETE", "/faults", "");
    }

    /// Number of times that an active fault has occurred.
    pub(crate) fn struck(&self, kind: &str) -> u64 {
        let faults: Value = serde_json::from_str(&http(&self.admin, "GET", "/faults", "")).unwrap();
        let fault = faults.as_array().unwrap().iter().find(|fault| fault["kind"] == kind);
        fault.map_or(0, |fault| fault["triggered"].as_u64().unwrap())
    }

    /// Whether a fault is active. A fault with a limited number of occurrences ends after the last one.
    pub(crate) fn is_on(&self, kind: &str) -> bool {
        http(&self.admin, "GET", "/faults", "").contains(&format!("\"{kind}\""))
    }

    /// Creates a block with a new runtime and returns its number.
    pub(crate) fn upgrade(&self) -> u64 {
        let answer: Value = serde_json::from_str(&http(&self.admin, "POST", "/upgrade", "")).unwrap();
        answer["block"]["number"].as_u64().unwrap_or_else(|| panic!("{answer}"))
    }

    /// Sum of a metric over all label sets that contain this text.
    pub(crate) fn metric(&self, name: &str, label: &str) -> f64 {
        let text = http(self.endpoint.trim_start_matches("ws://"), "GET", "/metrics", "");
        let lines = text.lines().filter(|line| line.starts_with(name) && line.contains(label));
        lines.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap()).sum()
    }

    /// The chain's own client with a transaction.
    pub(crate) fn tx(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(program());
        command.arg("tx").args(arguments).args(["--url", &self.endpoint]).stdout(Stdio::null());
        command
    }
}

impl Drop for Chain {
    fn drop(&mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }
}

fn program() -> PathBuf {
    std::env::var_os("MYCELIUM_DEVCHAIN").unwrap().into()
}

fn http(address: &str, method: &str, path: &str, body: &str) -> String {
    let mut socket = TcpStream::connect(address).unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    let length = body.len();
    write!(
        socket,
        "{method} {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}"
    )
    .unwrap();
    let mut answer = String::new();
    socket.read_to_string(&mut answer).unwrap();
    let (head, body) = answer.split_once("\r\n\r\n").unwrap();
    let status: u16 = head.split(' ').nth(1).unwrap().parse().unwrap();
    assert!((200..300).contains(&status), "{method} {path}: {answer}");
    // The chunks are small, so each arrives in one piece. Other bodies have a length.
    if head.to_ascii_lowercase().contains("transfer-encoding: chunked") {
        return body.split("\r\n").skip(1).step_by(2).collect();
    }
    body.to_owned()
}

/// Repeats a check until it is true.
pub(crate) async fn poll(what: &str, mut is_done: impl FnMut() -> bool) {
    let done = async {
        while !is_done() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(PATIENCE, done).await.unwrap_or_else(|_| panic!("never {what}"));
}

pub(crate) async fn until(querier: &Querier, what: &str, wanted: impl Fn(&ChainView) -> bool) -> Arc<ChainView> {
    let mut watch = querier.watch();
    let found = tokio::time::timeout(PATIENCE, watch.wait_for(|view| wanted(view))).await;
    found.unwrap_or_else(|_| panic!("never {what}: {:?}", querier.view())).unwrap().clone()
}

pub(crate) async fn synced(querier: &Querier) -> Arc<ChainView> {
    until(querier, "in sync", ChainView::is_synced).await
}

/// Waits until the view is in sync at a later block than this one.
pub(crate) async fn synced_after(querier: &Querier, view: &ChainView) -> Arc<ChainView> {
    let block = view.block;
    until(querier, "in sync at a later block", |view| view.is_synced() && view.block > block).await
}

/// Creates a block and waits until the view has a later block than before.
pub(crate) async fn next_block(chain: &Chain, querier: &Querier) -> Arc<ChainView> {
    let before = querier.view();
    chain.blocks(1);
    synced_after(querier, &before).await
}

pub(crate) async fn reason(querier: &Querier, reason: &str) -> Arc<ChainView> {
    until(querier, reason, |view| view.problem.as_ref().is_some_and(|problem| problem.reason() == reason)).await
}
