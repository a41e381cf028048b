//! Tests that a hash, which could be a limit order, is only signed if the hotkey's account has nothing to lose.

use std::process::{Command, Stdio};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde_json::json;

use super::super::keys::{Process, run};
use super::super::signer::submit;
use super::super::{free_address, pair, seed, until};
use super::{Answer, Devchain, Pod, assert_refused, network, sign, wallet};

const HASH: [u8; 32] = [1; 32];
const EMPTY: u8 = 1;
const FUNDED: u8 = 2;
const OWN_COLDKEY: u8 = 3;
const STAKER: u8 = 4;

fn new_chain() -> Devchain {
    let neuron =
        |key, coldkey, stake| json!({"hotkey": pair(key).hotkey(), "coldkey": pair(coldkey).hotkey(), "stake": stake});
    let account = |key, balance| json!({"account": pair(key).hotkey(), "balance": balance});
    let neurons = [
        neuron(EMPTY, 9, "5000"),
        neuron(FUNDED, 9, "0"),
        neuron(OWN_COLDKEY, OWN_COLDKEY, "0"),
        neuron(STAKER, 9, "0"),
    ];
    Devchain::with_genesis(&json!({
        "accounts": [account(EMPTY, "1"), account(FUNDED, "1.000000001"), account(STAKER, "5.5"), account(8, "100")],
        "subnets": [{"netuid": 1, "neurons": neurons}],
    }))
}

fn start_chain() -> Devchain {
    let mut chain = new_chain();
    chain.run();
    chain
}

fn transact(chain: &Devchain, key: u8, words: &str) {
    let from = format!("--from=0x{}", hex::encode(seed(key)));
    chain.transact(&words.split(' ').chain([from.as_str()]).collect::<Vec<_>>());
    chain.make_blocks(5);
}

fn start(chain: &Devchain, key: u8, flags: &[&str]) -> Pod {
    let mut pod = Pod::new("miner", key);
    pod.configure(&network(chain));
    pod.flags.push("--wallet-mode=sidecar".into());
    pod.run_with(flags);
    pod.until("a status", |_| true);
    pod
}

/// Returns the warning about funds, once the sidecar has read them.
fn warning(pod: &Pod) -> Option<String> {
    until("the balance", || pod.status()?.limits.filter(|limits| limits.hotkey_balance.is_some())).funds_warning
}

/// Repeats a request for a signature while the sidecar asks for that, as the hook does.
fn sign_patiently(pod: &Pod, message: &[u8]) -> Answer {
    until("a decision", || Some(sign(pod, message)).filter(|answer| answer.status != 503))
}

/// Requests the signature that authorises an order with this hash, through each route.
fn routes(pod: &Pod, hash: &[u8]) -> [Answer; 3] {
    let through_domain = submit(pod, "/v1/sign", "a", &json!({"domain": "bytes", "message": BASE64.encode(hash)}));
    [sign_patiently(pod, hash), sign_patiently(pod, &[b"<Bytes>", hash, b"</Bytes>"].concat()), through_domain]
}

#[test]
fn no_route_signs_a_hash_for_an_account_with_funds() {
    let chain = start_chain();
    transact(&chain, STAKER, &format!("add-stake --netuid=1 --amount=5 --hotkey={}", pair(EMPTY).hotkey()));
    for (key, cause) in [(FUNDED, "more than 1 TAO"), (STAKER, "more than 1 TAO"), (OWN_COLDKEY, "its own coldkey")] {
        let pod = start(&chain, key, &[]);
        // An order can be varied until its hash is printable.
        for answer in [&HASH, b"a printable hash of 32 bytes, ok"].into_iter().flat_map(|hash| routes(&pod, hash)) {
            assert_refused(&answer, cause);
            assert_refused(&answer, "coldkey, or set signer.policy.allowHashes");
        }
        for harmless in [&pod.hotkey.as_bytes()[..], b"0123456789abcdef0123456789ABCDEF", &[1; 33]] {
            assert_eq!(routes(&pod, harmless).map(|answer| answer.status), [200; 3]);
        }
        assert_refused(&sign(&pod, &HASH), cause);
        assert_eq!(warning(&pod), None);
        assert!(wallet(&pod).last_refusal.unwrap().detail.contains(cause));
    }
}

#[test]
fn both_remedies_allow_hashes() {
    let chain = start_chain();
    let folder = tempfile::tempdir().unwrap();
    let policy = folder.path().join("policy.json");
    std::fs::write(&policy, r#"{"allow_hashes": true}"#).unwrap();
    let allowed = start(&chain, FUNDED, &["--signer-policy", policy.to_str().unwrap()]);
    assert_eq!(routes(&allowed, &HASH).map(|answer| answer.status), [200; 3]);
    assert!(warning(&allowed).unwrap().contains("the signer policy allows hashes"));

    let pod = start(&chain, FUNDED, &[]);
    assert_eq!(sign_patiently(&pod, &HASH).status, 403);
    transact(&chain, FUNDED, "transfer --to=//Bob --amount=0.5");
    until("a signature", || (sign(&pod, &HASH).status == 200).then_some(()));
}

#[test]
fn gift_does_not_stop_a_validator_that_has_had_hashes_signed() {
    let chain = start_chain();
    let (mut pod, without_hashes) = (start(&chain, EMPTY, &[]), start(&chain, EMPTY, &[]));
    assert_eq!(sign_patiently(&pod, &HASH).status, 200);
    assert_eq!((warning(&pod), warning(&without_hashes)), (None, None));

    transact(&chain, 8, &format!("transfer --amount=10 --to={}", pod.hotkey));
    pod.terminate();
    pod.run();
    assert!(warning(&pod).unwrap().contains("already had hashes signed"));
    assert_eq!(routes(&pod, &HASH).map(|answer| answer.status), [200; 3]);
    // This sidecar last saw an empty account, which must not be enough for its first hash.
    assert_refused(&sign_patiently(&without_hashes, &HASH), "more than 1 TAO");
}

#[test]
fn hash_waits_for_the_first_balance() {
    let mut chain = new_chain();
    let pod = start(&chain, EMPTY, &[]);
    let answer = sign(&pod, &HASH);
    assert_eq!((answer.status, &answer.body["reason"]), (503, &json!("ChainNotChecked")), "{}", answer.text);
    assert_eq!(sign(&pod, b"hello").status, 200);
    chain.run();
    assert_eq!(sign_patiently(&pod, &HASH).status, 200);
    assert_eq!(wallet(&pod).last_refusal, None);
}

#[test]
fn pod_of_an_earlier_operator_keeps_its_hashes_and_is_warned() {
    let chain = start_chain();
    let start_in_pod = |flags: &[&str]| {
        let mut pod = Pod::new("miner", FUNDED);
        pod.configure(&network(&chain));
        pod.has_default_lease = true;
        // With an invalid port, the sidecar connects to no API server, even if this test runs in a pod.
        pod.environment.push(("KUBERNETES_SERVICE_PORT", "none".into()));
        pod.run_with(&[&["--wallet-mode=sidecar", "--lease=default/signer"], flags].concat());
        pod
    };
    let (old, new) = (start_in_pod(&[]), start_in_pod(&["--protect-funds"]));
    assert!(warning(&old).unwrap().contains("The next pod will refuse"));
    assert_eq!(warning(&new), None);
    assert_eq!([&old, &new].map(|pod| sign_patiently(pod, &HASH).status), [200, 403]);
}

#[test]
fn remote_signer_does_not_rely_on_the_policy_of_its_client() {
    let chain = start_chain();
    for (key, endpoint, refusal) in [(FUNDED, true, "more than 1 TAO"), (EMPTY, false, "--endpoint"), (EMPTY, true, "")]
    {
        let mut pod = Pod::new("miner", key);
        pod.configure(&network(&chain));
        let [hotkey, own_identity, identity, policy] =
            ["hotkey", "signer", "identity", "policy.json"].map(|name| pod.path(name).display().to_string());
        std::fs::write(&policy, r#"{"allow_hashes": true}"#).unwrap();
        let client = format!("pod={}", run(&["signer", "identity", &identity]));
        let (id, address) = (run(&["signer", "identity", &own_identity]), free_address());
        let serve = || {
            let mut command = Command::new(env!("CARGO_BIN_EXE_mycelium-sidecar"));
            command.args(["signer", "serve", "--listen", &address, "--client", &client, "--wallet-mode=sidecar"]);
            command.args(["--hotkey-file", &hotkey, "--identity-file", &own_identity]);
            if endpoint {
                command.args(["--endpoint", &chain.endpoint()]);
            }
            let signer = Process(command.stderr(Stdio::null()).spawn().unwrap());
            until("the remote signer", || std::net::TcpStream::connect(&address).ok());
            signer
        };
        let signer = serve();
        let remote = ["--remote-signer", &address, "--remote-signer-id", &id, "--identity-file", &identity];
        let own = ["--hotkey", &pod.hotkey.to_string(), "--wallet-mode=sidecar", "--signer-policy", &policy];
        pod.run_with(&[&remote[..], &own].concat());
        pod.until("a status", |_| true);

        if !refusal.is_empty() {
            until(refusal, || {
                let answer = sign(&pod, &HASH);
                assert_ne!(answer.status, 200);
                answer.text.contains(refusal).then_some(())
            });
            continue;
        }
        assert_eq!(sign_patiently(&pod, &HASH).status, 200);
        transact(&chain, 8, &format!("transfer --amount=10 --to={}", pod.hotkey));
        drop(signer);
        let _restarted = serve();
        assert_eq!(sign(&pod, &HASH).status, 200);
    }
}
