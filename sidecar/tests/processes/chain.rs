//! Runs a development chain as a process.

use std::io::{BufRead, BufReader};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use serde_json::{Value, json};
use sidecar_util::BlockHash;
use tempfile::TempDir;

use super::pod::exchange;
use super::rpc::Rpc;
use super::{free_address, pair};

/// A chain with subnet 1. Dropping this value kills the process.
pub(crate) struct Devchain {
    process: Option<Child>,
    address: String,
    admin: String,
    directory: TempDir,
    /// Additional command-line flags.
    pub(crate) flags: Vec<String>,
    /// Default: 250 ms.
    pub(crate) block_time: &'static str,
    pub(crate) genesis_hash: Option<BlockHash>,
}

impl Devchain {
    /// Starts a chain. Each neuron has a key and a stake in whole alpha, and all belong to the coldkey `//Ferdie`.
    pub(crate) fn start(stakes: &[(u8, u64)]) -> Self {
        let mut chain = Self::new(stakes);
        chain.run();
        chain
    }

    /// Like [`Self::start`], but without starting the process.
    pub(crate) fn new(stakes: &[(u8, u64)]) -> Self {
        let neurons: Vec<_> = stakes
            .iter()
            .map(|(id, stake)| {
                json!({"hotkey": pair(*id).hotkey().to_string(), "coldkey": "//Ferdie", "stake": stake.to_string()})
            })
            .collect();
        Self::with_neurons(&neurons)
    }

    /// Creates a chain with these neurons, in the format of the genesis file. Does not start the process.
    pub(crate) fn with_neurons(neurons: &[Value]) -> Self {
        Self::with_genesis(&json!({"subnets": [{"netuid": 1, "hyperparameters": {"tempo": 10}, "neurons": neurons}]}))
    }

    /// Creates a chain with this genesis file. Does not start the process.
    pub(crate) fn with_genesis(genesis: &Value) -> Self {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("genesis.json"), genesis.to_string()).unwrap();
        Self {
            process: None,
            address: free_address(),
            admin: free_address(),
            directory,
            flags: vec![],
            block_time: "250ms",
            genesis_hash: None,
        }
    }

    pub(crate) fn run(&mut self) {
        let program = program();
        let mut process = Command::new(&program)
            .env("DEVCHAIN_NETUID_TYPE", "newtype")
            .args(["--listen", &self.address, "--admin", &self.admin, "--block-time", self.block_time])
            // Tests read the first blocks, also minutes after the start.
            .args(["--history", "4096"])
            .arg("--genesis")
            .arg(self.directory.path().join("genesis.json"))
            .arg("--state-dir")
            .arg(self.directory.path().join("state"))
            .args(&self.flags)
            .stdout(Stdio::piped())
            .spawn()
            .unwrap_or_else(|error| {
                panic!("{}: {error}; build it with `cargo build -p e2e-devchain`", program.display())
            });
        let mut lines = BufReader::new(process.stdout.take().unwrap()).lines().map(Result::unwrap);
        let label = "genesis hash";
        let line = lines.find(|line| line.starts_with(label)).unwrap_or_else(|| panic!("the chain did not start"));
        self.genesis_hash = Some(line.trim_start_matches(label).trim().parse().unwrap());
        // Keep reading. Otherwise the chain blocks when the pipe is full.
        std::thread::spawn(move || lines.for_each(drop));
        self.process = Some(process);
    }

    pub(crate) fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            process.kill().unwrap();
            process.wait().unwrap();
        }
    }

    /// Creates blocks immediately.
    pub(crate) fn make_blocks(&self, blocks: u32) {
        self.administer("POST", "/blocks", &json!({ "blocks": blocks }));
    }

    /// Enables a fault.
    pub(crate) fn fault(&self, fault: &Value) {
        self.administer("PUT", "/faults", fault);
    }

    /// Sends a request to the admin endpoint.
    pub(crate) fn administer(&self, method: &str, path: &str, body: &Value) {
        let stream = TcpStream::connect(&self.admin).unwrap();
        let (status, head, _) = exchange(stream, method, path, &[], body.to_string().as_bytes()).unwrap();
        assert_eq!(status / 100, 2, "{head}");
    }

    /// Returns a JSON-RPC client, for queries that do not use the sidecar.
    pub(crate) fn rpc(&self) -> Rpc<'_> {
        Rpc { address: &self.address, genesis_hash: self.genesis_hash.unwrap() }
    }

    pub(crate) fn endpoint(&self) -> String {
        format!("ws://{}", self.address)
    }

    /// Submits a transaction and waits until a block includes it.
    pub(crate) fn transact(&self, arguments: &[&str]) {
        self.client("tx", arguments);
    }

    /// Queries the newest block with the command-line client of the chain's program.
    pub(crate) fn query(&self, arguments: &[&str]) -> Value {
        serde_json::from_slice(&self.client("query", &[arguments, &["--json"]].concat())).unwrap()
    }

    fn client(&self, command: &str, arguments: &[&str]) -> Vec<u8> {
        let output =
            Command::new(program()).arg(command).args(arguments).args(["--url", &self.endpoint()]).output().unwrap();
        assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
        output.stdout
    }
}

impl Drop for Devchain {
    fn drop(&mut self) {
        self.kill();
    }
}

fn program() -> PathBuf {
    std::env::var_os("MYCELIUM_DEVCHAIN").unwrap().into()
}
