//! Tests several subnets whose sidecars do not have the validator's hotkey: delegates, a remote signer and child
//! hotkeys.

use std::process::{Command, Stdio};
use std::thread::scope;

use serde_json::{Value, json};
use sidecar_util::NetUid;
use sidecar_util::config::NetworkConfig;
use sidecar_util::http::SignerState;
use tempfile::TempDir;

use super::chain::Devchain;
use super::commitments::FUTURE_ROUND;
use super::keys::{Process, run};
use super::pod::{Pod, network};
use super::signer::state;
use super::subnets::pass_blocks;
use super::{free_address, pair, seed, until};

const HOTKEY: u8 = 1;
const DELEGATE: u8 = 2;
const MINER: u8 = 3;
const COLDKEY: u8 = 4;
const CHILDREN: [u8; 2] = [5, 6];

const SET_CHILDREN: u8 = 67;

fn address(id: u8) -> String {
    pair(id).hotkey().to_string()
}

/// Two subnets with wrapped netuids. The second one has commit-reveal. Only the hotkey has stake.
fn start_chain() -> Devchain {
    let neuron = |id, stake| json!({"hotkey": address(id), "coldkey": address(COLDKEY), "stake": stake});
    let subnet = |(netuid, child): (u16, u8)| {
        let hyperparameters = json!({"tempo": 10, "commit_reveal": netuid == 2});
        let neurons = [neuron(HOTKEY, "5000"), neuron(MINER, "0"), neuron(child, "0")];
        json!({"netuid": netuid, "hyperparameters": hyperparameters, "neurons": neurons})
    };
    let accounts = [HOTKEY, DELEGATE, COLDKEY].map(|id| json!({"account": address(id), "balance": "10"}));
    let subnets: Vec<Value> = (1..).zip(CHILDREN).map(subnet).collect();
    let mut chain =
        Devchain::with_genesis(&json!({"accounts": accounts, "stake_threshold": "1000", "subnets": subnets}));
    chain.flags = vec!["--netuid-type=newtype".to_owned()];
    chain.run();
    chain
}

/// Returns the path of a file in the directory that the pods share.
fn path(shared: &TempDir, name: &str) -> String {
    shared.path().join(name).display().to_string()
}

fn key_file(shared: &TempDir, id: u8) -> String {
    let file = path(shared, &format!("key-{id}"));
    std::fs::write(&file, format!("0x{}", hex::encode(seed(id)))).unwrap();
    file
}

/// Starts a sidecar. With flags for another key, it does not get its hotkey.
fn start(chain: &Devchain, shared: &TempDir, (netuid, id): (u16, u8), key_flags: &[&str]) -> Pod {
    let mut pod = Pod::new("miner", id);
    pod.configure(&NetworkConfig { netuid: NetUid(netuid), ..network(chain) });
    pod.flags = vec!["--lease-file".to_owned(), path(shared, "lease")];
    if !key_flags.is_empty() {
        std::fs::remove_file(pod.path("hotkey")).unwrap();
        pod.flags.extend(["--hotkey".to_owned(), address(id)]);
    }
    pod.run_with(key_flags);
    pod
}

fn wait_for(pod: &Pod, reason: &str) {
    pod.until(reason, |status| status.signer.as_ref().is_some_and(|signer| signer.reason == reason));
}

fn weights() -> Value {
    json!({"hotkeys": [address(MINER)], "weights": [1.0]})
}

/// Sends a request to all sidecars at once, and checks that each succeeds and that no sidecar stops signing.
fn submit_on_all(chain: &Devchain, pods: &[Pod], path: &str, request: &Value) {
    scope(|threads| {
        for pod in pods {
            threads.spawn(move || {
                wait_for(pod, "Held");
                let answer = pod.post(path, &[], request).unwrap();
                assert_eq!((answer.status, &answer.body["state"]), (200, &json!("finalized")), "{}", answer.body);
            });
        }
    });
    for pod in pods {
        pass_blocks(chain, pod);
        assert_eq!(state(pod), Some(SignerState::Held));
    }
}

fn set_weights_on_all(chain: &Devchain, pods: &[Pod]) {
    submit_on_all(chain, pods, "/v1/weights", &weights());
    for pod in pods {
        assert!(pod.status().unwrap().neuron.unwrap().last_update > 0);
    }
}

fn commit_on_all(chain: &Devchain, pods: &[Pod]) {
    let text = "x".repeat(512);
    submit_on_all(chain, pods, "/v1/commitments", &json!({ "text": text }));
    submit_on_all(chain, pods, "/v1/commitments", &json!({"text": text, "reveal_round": FUTURE_ROUND}));
}

fn grant(chain: &Devchain, shared: &TempDir, scope: &[&str]) {
    let (delegate, hotkey_file, endpoint) = (address(DELEGATE), key_file(shared, HOTKEY), chain.endpoint());
    run(&[&["signer", "grant", &delegate, "--hotkey-file", &hotkey_file, "--endpoint", &endpoint], scope].concat());
}

#[test]
fn one_weight_delegate_serves_each_subnet_that_allows_it() {
    let (chain, shared) = (start_chain(), tempfile::tempdir().unwrap());
    let key = key_file(&shared, DELEGATE);
    let pods = [1, 2].map(|netuid| start(&chain, &shared, (netuid, HOTKEY), &["--delegate-key-file", &key]));
    grant(&chain, &shared, &["--netuid", "1"]);
    wait_for(&pods[1], "GrantMissing");
    set_weights_on_all(&chain, &pods[..1]);

    grant(&chain, &shared, &["--netuid", "2"]);
    set_weights_on_all(&chain, &pods);
    assert_eq!(chain.rpc().nonce(&address(DELEGATE)), 3);
}

#[test]
fn one_proxy_serves_two_subnets() {
    let (chain, shared) = (start_chain(), tempfile::tempdir().unwrap());
    grant(&chain, &shared, &["--proxy-type", "Validate"]);
    let flags = ["--delegate-grant", "proxy", "--delegate-key-file", &key_file(&shared, DELEGATE)];
    let pods = [1, 2].map(|netuid| start(&chain, &shared, (netuid, HOTKEY), &flags));
    set_weights_on_all(&chain, &pods);
    commit_on_all(&chain, &pods);
    assert_eq!(chain.rpc().nonce(&address(DELEGATE)), 6);
}

#[test]
fn one_remote_signer_serves_two_subnets() {
    let (chain, shared) = (start_chain(), tempfile::tempdir().unwrap());
    let [identity, own_identity, log] = ["sidecars", "signer", "log"].map(|name| path(&shared, name));
    let client = format!("pods={}", run(&["signer", "identity", &identity]));
    let id = run(&["signer", "identity", &own_identity]);
    let listen = free_address();
    let mut command = Command::new(env!("CARGO_BIN_EXE_mycelium-sidecar"));
    command.args(["signer", "serve", "--listen", &listen, "--client", &client, "--endpoint", &chain.endpoint()]);
    command.args(["--hotkey-file", &key_file(&shared, HOTKEY), "--identity-file", &own_identity]);
    command.args(["--netuid", "1", "--netuid", "2"]).stdin(Stdio::null()).stderr(std::fs::File::create(&log).unwrap());
    let _signer = Process(command.spawn().unwrap());
    until("the signer's connection", || {
        std::fs::read_to_string(&log).unwrap().contains("connected to the chain").then_some(())
    });

    let flags = ["--remote-signer", &listen, "--remote-signer-id", &id, "--identity-file", &identity];
    let pods = [1, 2].map(|netuid| start(&chain, &shared, (netuid, HOTKEY), &flags));
    set_weights_on_all(&chain, &pods);
    commit_on_all(&chain, &pods);
    assert_eq!(chain.rpc().nonce(&address(HOTKEY)), 6);
}

#[test]
fn child_hotkeys_set_weights_with_inherited_stake() {
    let (chain, shared) = (start_chain(), tempfile::tempdir().unwrap());
    let children = [(1, CHILDREN[0]), (2, CHILDREN[1])];
    let pods = children.map(|child| start(&chain, &shared, child, &[]));
    wait_for(&pods[0], "Held");
    assert_eq!(pods[0].post("/v1/weights", &[], &weights()).unwrap().body["reason"], "NeuronNoValidatorPermit");

    for (netuid, child) in children {
        // One child, which gets all stake of the parent.
        let (parent, child) = (pair(HOTKEY).hotkey(), pair(child).hotkey());
        let arguments =
            [&parent.as_bytes()[..], &netuid.to_le_bytes(), &[4], &u64::MAX.to_le_bytes(), child.as_bytes()];
        chain.rpc().submit(&pair(COLDKEY), SET_CHILDREN, &arguments.concat());
        until("the inclusion", || (chain.rpc().nonce(&address(COLDKEY)) == u64::from(netuid)).then_some(()));
    }
    for pod in &pods {
        pod.until("the permit", |status| status.neuron.as_ref().is_some_and(|own| own.validator_permit));
        let verified = pod.get(&format!("/v1/validators/{}/verify", pod.hotkey)).unwrap().body;
        assert_eq!(verified["reason"], "verified", "the inherited stake reaches the Network's minimum: {verified}");
    }
    set_weights_on_all(&chain, &pods);
}
