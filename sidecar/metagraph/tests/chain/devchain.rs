//! Tests against the development chain, which runs as a separate process.
//!
//! `MYCELIUM_DEVCHAIN` is the path of its binary. `.cargo/config.toml` has the default.
#![expect(clippy::unwrap_used, clippy::panic, reason = "clippy treats test helpers as production code")]

use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use sidecar_metagraph::{At, ChainConfig, ChainView, Connect, Querier, SubxtConnect};
use sidecar_util::{BlockHash, Metagraph, NetUid, Tao, Uid};
use subxt::dynamic::{self, Value};
use subxt::{OnlineClient, PolkadotConfig};
use subxt_signer::sr25519::dev;
use tokio::net::TcpSocket;

const NETUID: NetUid = NetUid(1);

/// Time limit of all waits. It is long enough for a busy machine.
const PATIENCE: Duration = Duration::from_mins(1);

const GENESIS: &str = r#"{
    "subnets": [{
        "netuid": 1,
        "hyperparameters": {"tempo": 10},
        "neurons": [
            {"hotkey": "//Alice", "coldkey": "//Ferdie", "stake": "5000",
             "axon": {"ip": "10.0.0.1", "port": 8091}},
            {"hotkey": "//Bob", "coldkey": "//Ferdie", "stake": "3000"},
            {"hotkey": "//Charlie", "coldkey": "//Ferdie"}
        ]
    }]
}"#;

/// A running chain with 250 ms blocks. The process is killed when the value is dropped.
struct Devchain {
    process: Child,
    endpoint: String,
    genesis_hash: BlockHash,
    home: Arc<Home>,
}

/// The directory and the port of a chain, which stay the same after a restart.
struct Home {
    directory: tempfile::TempDir,
    /// The system gives the port of a bound socket to nobody else. With `SO_REUSEADDR`, the chain can listen on it.
    port: TcpSocket,
}

impl Devchain {
    fn start() -> Self {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("genesis.json"), GENESIS).unwrap();
        let port = TcpSocket::new_v4().unwrap();
        port.set_reuseaddr(true).unwrap();
        port.bind(([127, 0, 0, 1], 0).into()).unwrap();
        Self::spawn(Arc::new(Home { directory, port }))
    }

    fn spawn(home: Arc<Home>) -> Self {
        let (directory, listen) = (&home.directory, home.port.local_addr().unwrap().to_string());
        let program = program();
        let mut process = Command::new(&program)
            .env("DEVCHAIN_NETUID_TYPE", "newtype")
            .args(["--listen", &listen, "--block-time", "250ms"])
            .arg("--genesis")
            .arg(directory.path().join("genesis.json"))
            .arg("--state-dir")
            .arg(directory.path().join("state"))
            .stdout(Stdio::piped())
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
        let genesis_hash = word("genesis hash").parse().unwrap();
        // Read the rest too, because the chain blocks when the pipe is full.
        std::thread::spawn(move || lines.for_each(drop));
        Self { process, endpoint, genesis_hash, home }
    }

    /// Kills the process.
    fn kill(mut self) -> Arc<Home> {
        self.stop();
        self.home.clone()
    }

    fn stop(&mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }

    fn signal(&self, signal: &str) {
        let status = Command::new("kill").args([signal, &self.process.id().to_string()]).status().unwrap();
        assert!(status.success());
    }

    fn config(&self) -> ChainConfig {
        ChainConfig {
            genesis_hash: Some(self.genesis_hash),
            min_interval: Duration::from_millis(100),
            ..ChainConfig::new(vec![self.endpoint.as_str().into()], NETUID)
        }
    }
}

impl Drop for Devchain {
    fn drop(&mut self) {
        if self.process.try_wait().is_ok_and(|ended| ended.is_none()) {
            self.stop();
        }
    }
}

fn program() -> PathBuf {
    std::env::var_os("MYCELIUM_DEVCHAIN").unwrap().into()
}

async fn until(querier: &Querier, what: &str, wanted: impl Fn(&ChainView) -> bool) -> Arc<ChainView> {
    let mut watch = querier.watch();
    let found = tokio::time::timeout(PATIENCE, watch.wait_for(|view| wanted(view))).await;
    found.unwrap_or_else(|_| panic!("never {what}: {:?}", querier.view())).unwrap().clone()
}

async fn reason(querier: &Querier, reason: &str) -> Arc<ChainView> {
    until(querier, reason, |view| view.problem.as_ref().is_some_and(|problem| problem.reason() == reason)).await
}

fn tao(text: &str) -> Tao {
    text.parse().unwrap()
}

fn summary(metagraph: &Metagraph) -> Vec<(Uid, Tao, bool)> {
    metagraph
        .neurons
        .iter()
        .map(|neuron| (neuron.uid, neuron.alpha_stake.rao, neuron.axon.is_some()))
        .map(|(uid, rao, served)| (uid, Tao::from_rao(rao), served))
        .collect()
}

#[tokio::test]
async fn unmodified_subxt_works_with_the_chain() {
    let chain = Devchain::start();
    let client = OnlineClient::<PolkadotConfig>::from_url(&chain.endpoint).await.unwrap();
    assert_eq!(client.genesis_hash().0, chain.genesis_hash.0);

    let at = client.at_current_block().await.unwrap();
    let neurons = dynamic::runtime_api_call::<_, Value>("NeuronInfoRuntimeApi", "get_neurons_lite", (1_u16,));
    let neurons = at.runtime_apis().call(neurons).await.unwrap();
    assert!(neurons.to_string().contains("validator_permit"), "{neurons}");
    let tempo = at.storage().fetch(dynamic::storage::<(u16,), u16>("SubtensorModule", "Tempo"), (1,)).await.unwrap();
    assert_eq!(tempo.decode().unwrap(), 10);
    let keys = dynamic::storage::<(u16, u16), [u8; 32]>("SubtensorModule", "Keys");
    let mut entries = at.storage().iter(keys, (1_u16,)).await.unwrap();
    let mut registered = 0;
    while let Some(entry) = entries.next().await {
        entry.unwrap().value().decode().unwrap();
        registered += 1;
    }
    assert_eq!(registered, 3);

    let mut blocks = client.stream_best_blocks().await.unwrap();
    let first = blocks.next().await.unwrap().unwrap().number();
    // With `chainHead_v1`, the same best block can be reported again.
    while blocks.next().await.unwrap().unwrap().number() == first {}

    let bob = Value::unnamed_variant("Id", [Value::from_bytes(dev::bob().public_key())]);
    let transfer = dynamic::tx("Balances", "transfer_keep_alive", (bob, 1_000_000_000_u64));
    let events = client
        .tx()
        .await
        .unwrap()
        .sign_and_submit_then_watch(&transfer, &dev::alice(), crate::immortal())
        .await
        .unwrap()
        .wait_for_finalized_success()
        .await
        .unwrap();
    let names: Vec<String> = events
        .iter()
        .map(|event| event.unwrap())
        .map(|event| format!("{}.{}", event.pallet_name(), event.event_name()))
        .collect();
    assert!(names.contains(&"Balances.Transfer".to_owned()), "{names:?}");
    assert!(names.contains(&"System.ExtrinsicSuccess".to_owned()), "{names:?}");
}

#[tokio::test]
async fn the_metagraph_follows_the_chain() {
    let chain = Devchain::start();
    let querier = Querier::spawn(chain.config());
    let view = until(&querier, "in sync", ChainView::is_synced).await;
    let metagraph = view.metagraph.as_ref().unwrap();
    assert_eq!((metagraph.netuid, metagraph.tempo), (NETUID, 10));
    assert_eq!(view.block, Some(metagraph.block));
    assert_eq!(view.genesis_hash, Some(chain.genesis_hash));
    // Each epoch adds to the stakes.
    let genesis = querier.handle().reads().metagraph(NETUID, At::Block(0)).await.unwrap().unwrap();
    assert_eq!(
        summary(&genesis),
        vec![(Uid(0), tao("5000"), true), (Uid(1), tao("3000"), false), (Uid(2), tao("0"), false)]
    );
    let alice = dev::alice().public_key().0.into();
    assert_eq!(metagraph.by_hotkey(&alice).unwrap().axon.as_ref().unwrap().port, 8091);

    // An epoch gives permits to neurons with stake.
    let permits = |view: &ChainView| {
        let neurons = &view.metagraph.as_ref().unwrap().neurons;
        neurons.iter().map(|neuron| neuron.validator_permit).collect::<Vec<_>>()
    };
    let stepped = |view: &ChainView| view.metagraph.as_ref().is_some_and(|metagraph| metagraph.last_step > 0);
    let view = until(&querier, "past an epoch", stepped).await;
    assert_eq!(permits(&view), [true, true, false]);

    // The hash of a head is the same as on the chain.
    let at = view.metagraph.as_ref().unwrap();
    let client = OnlineClient::<PolkadotConfig>::from_url(&chain.endpoint).await.unwrap();
    assert_eq!(client.at_block(at.block).await.unwrap().block_hash().0, at.block_hash.0);
    querier.shutdown().await;
}

#[tokio::test]
async fn the_querier_recovers_after_a_restart_of_the_chain() {
    let chain = Devchain::start();
    let config = chain.config();
    let querier = Querier::spawn(config);
    let before = until(&querier, "in sync", ChainView::is_synced).await;
    let home = chain.kill();
    let view = reason(&querier, "EndpointDown").await;
    assert!(view.metagraph.as_ref().map(|kept| kept.block) >= before.block, "the last metagraph stays: {view:?}");
    let chain = Devchain::spawn(home);
    let after = until(&querier, "in sync again", |view| view.is_synced() && view.block > before.block).await;
    assert_eq!(after.endpoint, Some(chain.endpoint.as_str().into()));
    querier.shutdown().await;
}

#[tokio::test]
async fn the_querier_recovers_after_a_pause_of_the_chain() {
    let chain = Devchain::start();
    let querier = Querier::spawn(chain.config());
    until(&querier, "in sync", ChainView::is_synced).await;
    chain.signal("-STOP");
    reason(&querier, "NoNewBlock").await;
    chain.signal("-CONT");
    until(&querier, "in sync again", ChainView::is_synced).await;
    querier.shutdown().await;
}

#[tokio::test]
async fn a_wrong_genesis_and_a_missing_subnet_are_reported() {
    let chain = Devchain::start();
    let expected = BlockHash([1; 32]);
    let querier = Querier::spawn(ChainConfig { genesis_hash: Some(expected), ..chain.config() });
    let view = reason(&querier, "GenesisMismatch").await;
    let text = view.problem.as_ref().unwrap().to_string();
    assert!(text.contains(&expected.to_string()) && text.contains(&chain.genesis_hash.to_string()), "{text}");
    querier.reconfigure(ChainConfig { netuid: NetUid(7), ..chain.config() });
    let view = reason(&querier, "SubnetMissing").await;
    assert!(view.problem.as_ref().unwrap().to_string().contains("netuid 7"), "{:?}", view.problem);
    querier.reconfigure(chain.config());
    until(&querier, "in sync", ChainView::is_synced).await;
    querier.shutdown().await;
}

#[tokio::test]
async fn a_source_reads_new_and_old_blocks() {
    let chain = Devchain::start();
    let source = SubxtConnect.connect(&chain.endpoint).await.unwrap();
    assert_eq!((source.genesis_hash(), source.block_time()), (chain.genesis_hash, Some(Duration::from_millis(250))));
    let head = source.head().await.unwrap();
    let mut heads = source.heads().await.unwrap();
    let mut next = head;
    while next.number <= head.number {
        next = heads.next().await.unwrap().unwrap();
    }
    let old = source.metagraph(NETUID, head).await.unwrap().unwrap();
    assert_eq!((old.block, old.block_hash), (head.number, head.hash));
    let finalized = source.finalized_head().await.unwrap();
    assert!(finalized.number < source.head().await.unwrap().number);
    assert!(source.metagraph(NetUid(7), next).await.unwrap().is_none());
}
