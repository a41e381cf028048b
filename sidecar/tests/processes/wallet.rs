//! Tests sidecars that provide a wallet for the subnet's code. `e2e/subnet` runs real SDKs with the hook.

mod calls;
mod files;
mod funds;
mod hashes;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde_json::{Value, json};
use sidecar_metagraph::keys::verify;
use sidecar_metagraph::{At, ChainConfig, ChainConnection, Reads, RequestLimiters};
use sidecar_util::Endpoint;
use sidecar_util::http::SignerState;
use sidecar_util::wallet::{WalletMode, WalletStatus};
use tokio::runtime::Runtime;

use super::chain::Devchain;
use super::pod::{Answer, Pod, network};
use super::signer::{set_weights, state};
use super::{pair, until};

/// Starts a sidecar with key 1, and waits until it responds.
fn start(chain: &Devchain, flags: &[&str]) -> Pod {
    let mut pod = Pod::new("miner", 1);
    pod.configure(&network(chain));
    pod.run_with(flags);
    pod.until("a status", |_| true);
    pod
}

/// Starts a chain on which key 1 has stake and a balance.
fn funded_chain() -> Devchain {
    let hotkey = pair(1).hotkey();
    let mut chain = Devchain::with_genesis(&json!({
        "accounts": [{"account": hotkey, "balance": "100"}],
        "subnets": [{"netuid": 1, "neurons": [{"hotkey": hotkey, "coldkey": "//Ferdie", "stake": "5000"}]}],
    }));
    chain.run();
    chain
}

fn wallet(pod: &Pod) -> WalletStatus {
    pod.until("a status", |_| true).wallet.unwrap()
}

fn sign(pod: &Pod, message: &[u8]) -> Answer {
    pod.post("/v1/wallet/sign", &[], &json!({"message": BASE64.encode(message)})).unwrap()
}

fn signature(answer: &Answer) -> [u8; 64] {
    let text = answer.body["signature"].as_str().unwrap_or_else(|| panic!("{}", answer.text));
    hex::decode(text).unwrap().try_into().unwrap()
}

pub(crate) fn submit(pod: &Pod, key: &str, call: &[u8]) -> Answer {
    pod.post("/v1/wallet/calls", &[], &json!({"call": BASE64.encode(call), "idempotency_key": key})).unwrap()
}

#[track_caller]
fn assert_refused(answer: &Answer, part: &str) {
    assert!(answer.status == 403 && answer.text.contains(part), "{} {}", answer.status, answer.text);
}

/// The program's own connection to the chain.
pub(crate) struct Program {
    runtime: Runtime,
    connection: ChainConnection,
}

impl Program {
    pub(crate) fn connect(chain: &Devchain) -> Self {
        let (runtime, endpoint) = (Runtime::new().unwrap(), Endpoint::from(chain.endpoint()));
        let limiter = RequestLimiters::default().of(&endpoint);
        let connection = runtime.block_on(ChainConnection::open(&endpoint, limiter)).unwrap();
        Self { runtime, connection }
    }

    pub(crate) fn encode(&self, name: &str, arguments: &Value) -> Vec<u8> {
        let reads = Reads::over(self.connection.clone());
        let encoded = self.runtime.block_on(reads.encode_call(name.split_once('.').unwrap(), arguments, At::Best));
        encoded.unwrap().value
    }

    pub(crate) fn storage(&self, name: &str, keys: &[Value]) -> Value {
        let reads = Reads::over(self.connection.clone());
        self.runtime.block_on(reads.storage(name.split_once('.').unwrap(), keys, At::Best)).unwrap().value
    }

    /// A weight for the neuron itself, which needs no validator permit.
    fn weights(&self, netuid: u16) -> Vec<u8> {
        let arguments = json!({"netuid": netuid, "dests": [0], "weights": [65535], "version_key": 0});
        self.encode("SubtensorModule.set_weights", &arguments)
    }
}

#[test]
fn messages_up_to_16_mib_are_signed_without_lease_and_chain() {
    let folder = tempfile::tempdir().unwrap();
    let lease = std::fs::File::create(folder.path().join("lease")).unwrap();
    lease.lock().unwrap();
    let lease_flag = format!("--lease-file={}", folder.path().join("lease").display());
    let pod = start(&Devchain::new(&[(1, 5000)]), &["--wallet-mode=sidecar", &lease_flag]);

    let largest = vec![7; 16 * 1024 * 1024];
    for message in [&b""[..], b"hello", &largest] {
        assert!(verify(&pod.hotkey, message, &signature(&sign(&pod, message))));
    }
    assert_ne!(state(&pod), Some(SignerState::Held));
    assert_refused(&sign(&pod, &[&largest[..], &[7]].concat()), "exceed the maximum");
}

#[test]
fn sidecar_without_a_reader_skips_blocks_and_its_first_reader_gets_the_newest_one() {
    let neuron = json!({"hotkey": pair(1).hotkey(), "coldkey": "//Ferdie", "stake": "5000"});
    let mut chain = Devchain::with_genesis(
        &json!({"subnets": [{"netuid": 1, "hyperparameters": {"tempo": 360}, "neurons": [neuron]}]}),
    );
    chain.block_time = "3600s";
    chain.run();
    chain.make_blocks(3);
    let mut pod = Pod::new("validator", 1);
    pod.configure(&network(&chain));
    pod.run_with(&["--wallet-mode=sidecar"]);
    let last_read = || pod.get("/v1/status?refresh=false")?.body["chain"]["block"].as_u64();
    let first = until("a metagraph", last_read);
    chain.make_blocks(5);
    // A sidecar that follows each block reads them in half of this time.
    std::thread::sleep(2 * ChainConfig::MIN_INTERVAL);
    assert_eq!(last_read(), Some(first));
    assert_eq!(pod.get_by_socket("/v1/validators").unwrap().body["block"], first + 5);
    chain.make_blocks(1);
    until("the next block", || last_read().filter(|block| *block == first + 6));
}

#[test]
fn bursts_of_a_busy_validator_are_not_refused() {
    let pod = start(&Devchain::new(&[(1, 5000)]), &["--wallet-mode=sidecar"]);
    for i in 0..8 * 256 {
        assert_eq!(sign(&pod, format!("request {i}").as_bytes()).status, 200, "{i}");
    }
}

#[test]
fn no_route_signs_a_request_to_the_sidecar_of_another_subnet() {
    let chain = Devchain::start(&[(1, 5000)]);
    let pod = start(&chain, &["--wallet-mode=sidecar"]);
    pod.until("signing", |status| status.signer.as_ref().is_some_and(|signer| signer.state == SignerState::Held));
    for (target, status) in [("/v1/chat", 200), ("/v1/weights", 403), ("/v1/weights/?a", 403)] {
        let request = json!({"scheme": "btauth/1", "method": "POST", "target": target, "receiver_hotkey": pod.hotkey});
        let nonce = sidecar_peer::handshake::UnixTime::now().nanos();
        let text = format!("btauth/1\nsr25519\nPOST\n{target}\n{}\n{nonce}\n{1}\n{1}", "0".repeat(64), pod.hotkey);
        let answers = [
            sign(&pod, text.as_bytes()),
            pod.post("/v1/requests/sign", &[], &request).unwrap(),
            pod.post("/v1/sign", &[], &json!({"domain": "http/request", "text": text})).unwrap(),
        ];
        for answer in answers {
            assert_eq!(answer.status, status, "{target}: {}", answer.body);
        }
    }
}

#[test]
fn each_refusal_reaches_the_status_and_the_metrics() {
    let chain = Devchain::start(&[(1, 5000)]);
    let mut pod = start(&chain, &["--wallet-mode=sidecar"]);
    let has_metric =
        |pod: &Pod, line: &str| pod.metrics().unwrap().contains(&format!("mycelium_sidecar_wallet_{line}\n"));
    assert!(has_metric(&pod, r#"hook_loaded{mode="sidecar"} 0"#));

    let own_request = format!("btauth/1\nsr25519\nPOST\n/v1/weights\n{}\n1\n{1}\n{1}", "0".repeat(64), pod.hotkey);
    assert_refused(&sign(&pod, own_request.as_bytes()), "request to the API of a sidecar");
    assert_eq!(sign(&pod, own_request.replace("/v1/weights", "/v1/chat").as_bytes()).status, 200);
    assert_refused(&submit(&pod, "a", &Program::connect(&chain).weights(2)), "netuid: `2`");
    assert!(wallet(&pod).last_refusal.unwrap().detail.contains("is not the subnet of this signer (1)"));
    let libraries = json!([{"name": "bittensor", "version": "12.0"}]);
    let report = json!({"python": "3.12.1", "libraries": libraries, "refusal": "unknown\u{1b} version"});
    assert_eq!(pod.post("/v1/wallet/report", &[], &report).unwrap().status, 200);

    let status = wallet(&pod);
    assert_eq!((status.refusals, status.last_refusal.unwrap().detail.as_str()), (3, "unknown  version"));
    for (kind, reason) in [("message", "PolicyDenied"), ("extrinsic", "PolicyDenied"), ("hook", "HookRefused")] {
        assert!(has_metric(&pod, &format!(r#"refusals_total{{kind="{kind}",reason="{reason}"}} 1"#)), "{kind}");
    }

    // The program continues, and its hook does not report again.
    pod.kill();
    pod.run_with(&["--wallet-mode=sidecar"]);
    assert_eq!(json!(wallet(&pod).libraries), libraries);
    assert!(has_metric(&pod, r#"hook_loaded{mode="sidecar"} 1"#));
}

#[test]
fn sidecar_without_a_wallet_keeps_the_strict_policy() {
    let chain = Devchain::start(&[(1, 5000)]);
    let pod = start(&chain, &[]);
    assert_refused(&sign(&pod, b"hello"), "--wallet-mode sidecar");
    assert_refused(&submit(&pod, "a", &Program::connect(&chain).weights(1)), "--wallet-mode sidecar");
    assert_eq!(pod.status().unwrap().wallet, None);
}

#[test]
fn program_with_a_mounted_key_is_no_foreign_signer() {
    let chain = Devchain::start(&[(1, 5000)]);
    let mut pod = start(&chain, &[]);
    let is_signing = |pod: &Pod| {
        pod.until("signing", |status| status.signer.as_ref().is_some_and(|signer| signer.state == SignerState::Held));
    };
    is_signing(&pod);
    pod.terminate();

    pod.run_with(&["--wallet-mode=mounted"]);
    is_signing(&pod);
    assert_eq!(wallet(&pod).mode, WalletMode::Mounted);
    assert_refused(&set_weights(&pod, "a"), "disables submissions through the sidecar");
    assert_refused(&sign(&pod, b"hello"), "`mounted`");
    let program = Program::connect(&chain);
    let client = sidecar_metagraph::extrinsics::ExtrinsicClient::over(program.connection.clone());
    let arguments = json!({"netuid": 1, "dests": [0], "weights": [1], "version_key": 0});
    let key = pair(1);
    let done = program.runtime.block_on(client.call(("SubtensorModule", "set_weights"), &arguments, &key)).unwrap();
    pod.until("later blocks", |status| status.chain.block > Some(done.receipt.block + 10));
    assert_eq!(state(&pod), Some(SignerState::Held));
    pod.terminate();

    // The step from a mounted key to a public wallet needs no acknowledgement.
    pod.run_with(&["--wallet-mode=sidecar"]);
    is_signing(&pod);
}
