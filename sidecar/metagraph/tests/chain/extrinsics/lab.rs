//! Test fixture: a chain with its admin endpoint, and the accounts on its subnet.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde_json::{Value as Json, json};
use sidecar_metagraph::extrinsics::{
    CommitmentField, Intent, OpenGate, Receipt, Request, SubmitConfig, SubmitError, Submitter, SubnetCheck, Wait,
    Watched, Weights,
};
use sidecar_metagraph::keys::{HotkeyPair, parse_hotkey};
use sidecar_metagraph::{Connect, SubxtConnect};
use sidecar_util::{BlockHash, Hotkey, NetUid};
use subxt::backend::LegacyBackend;
use subxt::dynamic::{self, Value};
use subxt::ext::scale_decode::DecodeAsType;
use subxt::ext::scale_value::Composite;
use subxt::rpcs::rpc_params;
use subxt::{OnlineClient, PolkadotConfig};
use subxt_signer::sr25519::dev;

use super::gateway::GatewayThread;

pub(crate) const NETUID: NetUid = NetUid(1);

pub(crate) const WATCHED: Watched = Watched { netuid: NETUID, since: 0, checked: 0, for_successor: false };

/// Time limit of all waits. It is long enough for a busy machine.
pub(crate) const PATIENCE: Duration = Duration::from_mins(1);

/// The public development keys.
const ALICE: &str = "0xe5be9a5092b81bca64be81d212e7f2f9eba183bb7a90954f7b76361f6edb5c0a";
const CHARLIE: &str = "0xbc1ede780f784bb6991a585e4f6e61522c14e1cae6ad0895fb57b9a205a8f938";

/// The seed of the ed25519 hotkey with UID 3.
pub(crate) const ED25519_SEED: [u8; 32] = [3; 32];

fn pair(seed: &str) -> HotkeyPair {
    parse_hotkey(seed.as_bytes()).unwrap()
}

/// A validator with stake. An epoch gives the permit. UID 0.
pub(crate) fn alice() -> HotkeyPair {
    pair(ALICE)
}

/// The coldkey of both hotkeys. It has TAO, and no neuron.
pub(crate) fn charlie() -> HotkeyPair {
    pair(CHARLIE)
}

/// How submitters reach the chain.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Route {
    Direct,
    Gateway,
}

/// A chain with 250 ms blocks. The process is killed when the value is dropped.
pub(crate) struct Lab {
    process: Child,
    /// The address for submitters.
    pub(crate) endpoint: String,
    /// The address of the chain itself, at which tests check the results.
    node: String,
    gateway: Mutex<Option<GatewayThread>>,
    admin: String,
    pub(crate) genesis_hash: BlockHash,
    pub(crate) directory: tempfile::TempDir,
}

impl Lab {
    /// Starts a chain with these hyperparameters in addition to the defaults, and skips the first epoch.
    pub(crate) fn start(hyperparameters: &Json, args: &[&str]) -> Self {
        let lab = Self::spawn(hyperparameters, args);
        // The first epoch gives the permits.
        lab.blocks(12);
        lab
    }

    pub(crate) fn with_route(mut self, route: Route) -> Self {
        if route == Route::Gateway {
            let gateway = GatewayThread::start(([127, 0, 0, 1], 0).into(), &self.node);
            self.endpoint = format!("ws://{}", gateway.address);
            self.gateway = Mutex::new(Some(gateway));
            self.wait_for_gateway();
        }
        self
    }

    /// Waits until the gateway has the present blocks of the node.
    fn wait_for_gateway(&self) {
        if self.endpoint == self.node {
            return;
        }
        let started = Instant::now();
        for head in ["chain_getHead", "chain_getFinalizedHead"] {
            let wanted = block_number(&self.node, head);
            while block_number(&self.endpoint, head) < wanted {
                assert!(started.elapsed() < PATIENCE, "the gateway has no block {wanted}");
                std::thread::sleep(Duration::from_millis(20));
            }
        }
    }

    fn spawn(hyperparameters: &Json, args: &[&str]) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let mut all = json!({
            "tempo": 10, "max_validators": 1, "commit_reveal": false, "weights_rate_limit": 0, "serving_rate_limit": 0,
            "min_allowed_weights": 1, "mechanism_count": 2
        });
        all.as_object_mut().unwrap().extend(hyperparameters.as_object().unwrap().clone());
        let genesis = json!({
            "sudo": "//Ferdie",
            "accounts": [
                {"account": "//Charlie", "balance": "100000"},
                {"account": "//Ferdie", "balance": "1000"},
                // For the deposits of proxies.
                {"account": "//Alice", "balance": "1"}
            ],
            "subnets": [{
                "netuid": 1,
                "owner": "//Eve",
                "owner_hotkey": "//Eve",
                "pool": {"tao": "1000", "alpha": "4000"},
                "hyperparameters": all,
                "neurons": [
                    {"hotkey": "//Alice", "coldkey": "//Charlie", "stake": "5000"},
                    {"hotkey": "//Bob", "coldkey": "//Charlie"},
                    {"hotkey": "//Dave", "coldkey": "//Charlie"},
                    {"hotkey": HotkeyPair::from_ed25519_seed(&ED25519_SEED).hotkey().to_string(), "coldkey": "//Charlie"}
                ]
            }]
        });
        std::fs::write(directory.path().join("genesis.json"), genesis.to_string()).unwrap();
        let program = program();
        let fast: &[&str] = if args.contains(&"--block-time") { &[] } else { &["--block-time", "250ms"] };
        let mut process = Command::new(&program)
            .env("DEVCHAIN_NETUID_TYPE", "newtype")
            .args(["--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0", "--history", "4096"])
            .args(fast)
            .arg("--genesis")
            .arg(directory.path().join("genesis.json"))
            .args(args)
            .stdout(Stdio::piped())
            .spawn()
            .unwrap_or_else(|error| {
                panic!("{}: {error}; build it with `cargo build -p e2e-devchain`", program.display())
            });
        let mut lines = BufReader::new(process.stdout.take().unwrap()).lines();
        let (mut endpoint, mut admin, mut genesis_hash) = (None, None, None);
        for line in lines.by_ref().map_while(Result::ok) {
            let word = |label: &str| line.strip_prefix(label)?.split_whitespace().next().map(ToOwned::to_owned);
            endpoint = endpoint.or_else(|| word("endpoint"));
            admin = admin.or_else(|| word("admin"));
            genesis_hash = genesis_hash.or_else(|| word("genesis hash"));
            if line.starts_with("accounts") {
                break;
            }
        }
        // Read the rest too, because the chain blocks when the pipe is full.
        std::thread::spawn(move || lines.for_each(drop));
        Self {
            process,
            endpoint: endpoint.clone().unwrap(),
            node: endpoint.unwrap(),
            gateway: Mutex::default(),
            admin: admin.unwrap().trim_start_matches("http://").to_owned(),
            genesis_hash: genesis_hash.unwrap().parse().unwrap(),
            directory,
        }
    }

    pub(crate) fn admin(&self) -> Admin {
        Admin(self.admin.clone())
    }

    /// Creates blocks immediately.
    pub(crate) fn blocks(&self, blocks: u32) {
        self.admin().post("/blocks", &json!({ "blocks": blocks }));
        self.wait_for_gateway();
    }

    pub(crate) fn fault(&self, fault: &Json) {
        self.admin().request("PUT", "/faults", &fault.to_string());
    }

    pub(crate) fn lift(&self, kind: &str) {
        self.admin().request("DELETE", &format!("/faults/{kind}"), "");
    }

    /// Number of times that an active fault has occurred.
    pub(crate) fn struck(&self, kind: &str) -> u64 {
        let answer = self.admin().send("GET", "/faults", "");
        let faults = &answer[answer.find("\r\n\r\n").unwrap()..];
        // The list is the only array in the response, with and without chunked encoding.
        let list = &faults[faults.find('[').unwrap()..=faults.rfind(']').unwrap()];
        let faults: Vec<Json> = serde_json::from_str(list).unwrap();
        faults.iter().find(|fault| fault["kind"] == kind).map_or(0, |fault| fault["triggered"].as_u64().unwrap())
    }

    /// Whether a fault with a limited number of occurrences has ended.
    pub(crate) fn has_struck(&self, kind: &str) -> bool {
        self.admin().send("DELETE", &format!("/faults/{kind}"), "").starts_with("HTTP/1.1 404")
    }

    pub(crate) fn config(&self) -> SubmitConfig {
        SubmitConfig {
            genesis_hash: Some(self.genesis_hash),
            patience: PATIENCE,
            ..SubmitConfig::new(vec![self.endpoint.as_str().into()], self.directory.path().join("journal"))
        }
    }

    pub(crate) fn submitter(&self) -> Submitter {
        Submitter::spawn(self.config(), alice(), Arc::new(OpenGate)).unwrap()
    }

    pub(crate) async fn client(&self) -> OnlineClient<PolkadotConfig> {
        let source = SubxtConnect.connect(&self.node).await.unwrap();
        let backend = LegacyBackend::builder().build(source.connection().unwrap().rpc_client());
        OnlineClient::from_backend_with_config(PolkadotConfig::new(), Arc::new(backend)).await.unwrap()
    }

    /// Closes all open sockets. With a limit of one, the chain could choose one that nobody uses any more.
    pub(crate) fn disconnect_all(&self) {
        let mut gateway = self.gateway.lock();
        let address = gateway.take().map(GatewayThread::stop);
        self.fault(&json!({ "kind": "drop" }));
        self.lift("drop");
        *gateway = address.map(|address| GatewayThread::start(address, &self.node));
    }

    /// Waits until an extrinsic is in the pool.
    pub(crate) async fn has_extrinsic(&self) {
        let source = SubxtConnect.connect(&self.node).await.unwrap();
        let client = source.connection().unwrap().rpc_client();
        let sent = async {
            while client.request::<Vec<Json>>("author_pendingExtrinsics", rpc_params![]).await.unwrap().is_empty() {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(PATIENCE, sent).await.unwrap();
    }

    /// Checks the subnet up to the block that is final now. A submitter reads the last block that was announced to it,
    /// which can be older than one that another connection has already seen.
    pub(crate) async fn check(&self, submitter: &Submitter, watched: Watched) -> SubnetCheck {
        let wanted = block_number(&self.node, "chain_getFinalizedHead");
        let checked = async {
            loop {
                let check = submitter.handle().check(watched).await.unwrap();
                if check.block >= wanted {
                    return check;
                }
            }
        };
        tokio::time::timeout(PATIENCE, checked).await.unwrap()
    }

    /// A storage value at the last final block.
    pub(crate) async fn value<V: DecodeAsType>(
        &self,
        pallet: &'static str,
        entry: &'static str,
        keys: Vec<Value>,
    ) -> Option<V> {
        let at = self.client().await.at_current_block().await.unwrap();
        let address = dynamic::storage::<Vec<Value>, V>(pallet, entry);
        let value = at.storage().try_fetch(address, keys).await.unwrap();
        value.map(|value| value.decode().unwrap())
    }

    /// Weights that Alice has set, by index of the mechanism.
    pub(crate) async fn weights(&self, index: u16) -> Vec<(u16, u16)> {
        let keys = vec![Value::u128(index.into()), Value::u128(0)];
        self.value("SubtensorModule", "Weights", keys).await.unwrap_or_default()
    }

    /// Number of events of this type up to the last final block.
    pub(crate) async fn count(&self, pallet: &str, name: &str) -> usize {
        let client = self.client().await;
        let last = client.at_current_block().await.unwrap().block_number();
        let mut found = 0;
        for number in 1..=last {
            let bytes = client.at_block(number).await.unwrap().events().fetch().await.unwrap().bytes().to_vec();
            // The runtime of the parent has executed a block with an upgrade.
            let events = client.at_block(number - 1).await.unwrap().events().from_bytes(bytes);
            let events = events.iter().map(Result::unwrap);
            found += events.filter(|event| event.pallet_name() == pallet && event.event_name() == name).count();
        }
        found
    }

    /// Transfers 1 TAO to an account.
    pub(crate) async fn pay(&self, to: &Hotkey) {
        let to = Value::unnamed_variant("Id", [account(to)]);
        let transfer = dynamic::tx("Balances", "transfer_keep_alive", (to, Value::u128(1_000_000_000)));
        let client = self.client().await;
        let mut transactions = client.tx().await.unwrap();
        let sent =
            transactions.sign_and_submit_then_watch(&transfer, &dev::charlie(), crate::immortal()).await.unwrap();
        sent.wait_for_finalized_success().await.unwrap();
    }

    /// Executes a call as root.
    pub(crate) async fn sudo(&self, pallet: &str, call: &str, arguments: Vec<(&str, Value)>) {
        let inner = Value::named_variant(call, arguments);
        let inner = Value::unnamed_variant(pallet, [inner]);
        let call = subxt::tx::dynamic("Sudo", "sudo", Composite::named([("call", inner)]));
        let client = self.client().await;
        let mut transactions = client.tx().await.unwrap();
        let sent = transactions.sign_and_submit_then_watch(&call, &dev::ferdie(), crate::immortal()).await.unwrap();
        sent.wait_for_finalized_success().await.unwrap();
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// The chain's admin endpoint. Clones can be moved into other threads.
#[derive(Clone)]
pub(crate) struct Admin(String);

impl Admin {
    pub(crate) fn post(&self, path: &str, body: &Json) {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        self.request("POST", path, &body);
    }

    fn request(&self, method: &str, path: &str, body: &str) {
        let answer = self.send(method, path, body);
        assert!(answer.starts_with("HTTP/1.1 2"), "{method} {path} {body}: {answer}");
    }

    fn send(&self, method: &str, path: &str, body: &str) -> String {
        let mut stream = TcpStream::connect(&self.0).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        let length = body.len();
        write!(
            stream,
            "{method} {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Type: application/json\r\nContent-Length: {length}\r\n\r\n{body}"
        )
        .unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        answer
    }
}

/// Number of the block whose hash the method `head` returns.
fn block_number(endpoint: &str, head: &str) -> u64 {
    let call = |method: &str, params: Json| {
        let request = json!({ "jsonrpc": "2.0", "id": 1, "method": method, "params": params });
        let answer = Admin(endpoint.trim_start_matches("ws://").to_owned()).send("POST", "/", &request.to_string());
        serde_json::from_str::<Json>(answer.split_once("\r\n\r\n").unwrap().1).unwrap()["result"].take()
    };
    let header = call("chain_getHeader", json!([call(head, json!([]))]));
    u64::from_str_radix(header["number"].as_str().unwrap().trim_start_matches("0x"), 16).unwrap()
}

fn program() -> PathBuf {
    std::env::var_os("MYCELIUM_DEVCHAIN").unwrap().into()
}

pub(crate) fn set_weights(uids: &[u16], values: &[u16]) -> Request {
    let (uids, values) = (uids.to_vec(), values.to_vec());
    Request::Weights(Weights { netuid: NETUID, mecid: None, uids, hotkeys: Vec::new(), values, version_key: 0 })
}

pub(crate) fn commit(text: &str) -> Request {
    Request::Commitment { netuid: NETUID, fields: vec![CommitmentField::Raw(text.into())], timelocked: None }
}

pub(crate) fn intent(key: &str, request: Request) -> Intent {
    Intent { key: key.to_owned(), request, wait: Wait::Finalized }
}

/// Submits a request and waits until it is final. The wait has a limit.
pub(crate) async fn submit(submitter: &Submitter, key: &str, request: Request) -> Result<Receipt, SubmitError> {
    let handle = submitter.handle();
    let done = tokio::time::timeout(PATIENCE, handle.submit(intent(key, request))).await.unwrap();
    done.map(|done| done.receipt.unwrap())
}

pub(crate) fn account(hotkey: &Hotkey) -> Value {
    Value::from_bytes(hotkey.as_bytes())
}
