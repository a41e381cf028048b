//! Tests sidecars that do not hold their hotkey, and how the hotkey is protected on the machine that does.

use std::path::Path;
use std::process::{Child, Command, Stdio};

use serde_json::json;
use sidecar_metagraph::keys::verify;
use sidecar_util::http::SignerState;
use sidecar_util::{Hotkey, Tao};

use super::chain::Devchain;
use super::pod::{Answer, Pod, network};
use super::signer::{set_weights, state};
use super::{free_address, pair, seed, until};

/// Runs the program and returns its output.
pub(crate) fn run(arguments: &[&str]) -> String {
    let output = Command::new(env!("CARGO_BIN_EXE_mycelium-sidecar")).args(arguments).output().unwrap();
    assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// A running command of the sidecar, such as `signer serve`. Dropping this value kills the process.
pub(crate) struct Process(pub(crate) Child);

impl Drop for Process {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

fn sign_request(pod: &Pod, receiver: &Hotkey) -> Answer {
    let request = json!({
        "scheme": "btauth/1", "method": "POST", "target": "/infer", "body": "e30=",
        "receiver_hotkey": receiver.to_string(),
    });
    pod.post("/v1/requests/sign", &[], &request).unwrap()
}

#[test]
fn sidecar_without_a_key_signs_through_a_remote_signer() {
    let chain = Devchain::start(&[(1, 5000)]);
    let mut pod = Pod::new("miner", 1);
    pod.configure(&network(&chain));
    let elsewhere = tempfile::tempdir().unwrap();
    let [hotkey, own_identity] = ["hotkey", "identity"].map(|name| elsewhere.path().join(name));
    // The sidecar has no key any more.
    std::fs::rename(pod.path("hotkey"), &hotkey).unwrap();
    let identity = pod.path("identity");
    let client = format!("pod={}", run(&["signer", "identity", text(&identity)]));
    let id = run(&["signer", "identity", text(&own_identity)]);
    let address = free_address();
    // The signer has a node of its own, with the limit of the public endpoints.
    let mut limited = Devchain::new(&[(1, 5000)]);
    limited.flags = vec!["--fault=rate_limit:per_second=1".to_owned()];
    limited.run();
    let serve = || {
        let mut command = Command::new(env!("CARGO_BIN_EXE_mycelium-sidecar"));
        command.args(["signer", "serve", "--listen", &address, "--client", &client, "--endpoint", &limited.endpoint()]);
        command.args(["--hotkey-file", text(&hotkey), "--identity-file", text(&own_identity)]);
        Process(command.stdin(Stdio::null()).stderr(Stdio::null()).spawn().unwrap())
    };
    let hotkey = pod.hotkey.to_string();
    pod.flags = ["--hotkey", &hotkey, "--remote-signer", &address, "--remote-signer-id", &id, "--identity-file"]
        .map(ToOwned::to_owned)
        .to_vec();
    pod.flags.push(identity.display().to_string());
    pod.run();
    until("the lease", || (state(&pod) == Some(SignerState::Held)).then_some(()));

    let is_unavailable = |answer: &Answer, reason: &str| {
        assert_eq!(answer.status, 503, "{}", answer.body);
        assert!(answer.text.contains(reason) && answer.text.contains(&address), "{}", answer.text);
    };
    let receiver = pair(9).hotkey();
    is_unavailable(&sign_request(&pod, &receiver), "RemoteSignerUnavailable");
    // On a busy machine, the chain can be the first problem.
    until("weights without a signature", || set_weights(&pod, "a").text.contains(&address).then_some(()));

    let signer = serve();
    let answer =
        until("a signed request", || Some(sign_request(&pod, &receiver)).filter(|answer| answer.status == 200));
    let headers: Vec<(String, String)> = serde_json::from_value(answer.body["headers"].clone()).unwrap();
    let header = |name: &str| &headers.iter().find(|(found, _)| found == name).unwrap().1;
    let body_hash = "44136fa355b3678a1146ad16f7e8649e94fb4fc21fe77e8310c060f61caaff8a";
    let nonce = header("X-Bittensor-Nonce");
    let message = format!("btauth/1\nsr25519\nPOST\n/infer\n{body_hash}\n{nonce}\n{hotkey}\n{receiver}");
    let signature = hex::decode(header("X-Bittensor-Signature")).unwrap();
    assert!(verify(&pod.hotkey, message.as_bytes(), signature.as_slice().try_into().unwrap()));
    let answer =
        until("the signer's connection", || Some(set_weights(&pod, "a")).filter(|answer| answer.status != 503));
    assert_eq!((answer.status, &answer.body["state"]), (200, &json!("finalized")), "{}", answer.body);

    drop(signer);
    is_unavailable(&sign_request(&pod, &receiver), "RemoteSignerUnavailable");
    assert_eq!(pod.get("/readyz").unwrap().status, 200);
    let _signer = serve();
    until("a signature after the restart", || (sign_request(&pod, &receiver).status == 200).then_some(()));
}

#[test]
fn delegate_sets_weights_as_long_as_the_hotkey_allows_it() {
    let (hotkey, delegate) = (pair(1).hotkey().to_string(), pair(2).hotkey().to_string());
    let mut chain = Devchain::with_genesis(&json!({
        // The proxy needs a deposit of the hotkey, and the delegate pays the fees.
        "accounts": [{"account": hotkey, "balance": "1"}, {"account": delegate, "balance": "1"}],
        "subnets": [{
            "netuid": 1, "hyperparameters": {"tempo": 10},
            "neurons": [{"hotkey": hotkey, "coldkey": "//Ferdie", "stake": "5000"}],
        }],
    }));
    chain.run();
    let mut pod = Pod::new("miner", 1);
    pod.configure(&network(&chain));
    let elsewhere = tempfile::tempdir().unwrap();
    let hotkey_file = elsewhere.path().join("hotkey");
    std::fs::rename(pod.path("hotkey"), &hotkey_file).unwrap();
    std::fs::write(pod.path("delegate"), format!("0x{}", hex::encode(seed(2)))).unwrap();
    pod.flags = ["--hotkey", &hotkey, "--delegate-grant", "proxy", "--delegate-key-file"].map(Into::into).to_vec();
    pod.flags.push(pod.path("delegate").display().to_string());
    pod.run();

    let call = format!("Proxy.add_proxy(delegate: {delegate}, proxy_type: Weights, delay: 0)");
    let is_named = |pod: &Pod| {
        let signer = pod.status()?.signer?;
        (signer.reason == "GrantMissing" && signer.detail?.contains(&call)).then_some(())
    };
    until("the missing permission in the status", || is_named(&pod));
    let limits = pod.until("the limits", |status| status.limits.is_some()).limits.unwrap();
    assert_eq!(limits.fee_balance.map(Tao::as_f64), Some(1.0), "the balance of the delegate");
    let answer = set_weights(&pod, "a");
    assert!(answer.status == 503 && answer.text.contains(&call), "{}", answer.text);
    let answer = sign_request(&pod, &pair(9).hotkey());
    assert_eq!((answer.status, &answer.body["reason"]), (503, &json!("NoHotkey")), "{}", answer.body);

    let endpoint = chain.endpoint();
    let grant = ["signer", "grant", &delegate, "--hotkey-file", text(&hotkey_file), "--endpoint", &endpoint];
    let scope = ["--proxy-type", "NonFungible"];
    let line = run(&[&grant[..], &scope].concat());
    assert!(line.contains("signed Proxy.add_proxy("), "{line}");
    let answer = set_weights(&pod, "b");
    assert_eq!((answer.status, &answer.body["state"]), (200, &json!("finalized")), "{}", answer.body);
    until("no problem in the status", || (state(&pod) == Some(SignerState::Held)).then_some(()));

    run(&[&grant[..], &scope, &["--revoke"]].concat());
    until("the revoked permission in the status", || is_named(&pod));
    assert_eq!(set_weights(&pod, "c").status, 503);
}

#[test]
fn second_sidecar_with_default_flags_does_not_sign() {
    // Other runs of this test on the same machine use the same folder.
    let id = 50 + u8::try_from(std::process::id() % 200).unwrap();
    let chain = Devchain::start(&[(id, 5000)]);
    let start = || {
        let mut pod = Pod::new("miner", id);
        pod.has_default_lease = true;
        pod.configure(&network(&chain));
        pod.run();
        pod
    };
    let sign = |pod: &Pod| pod.post("/v1/sign", &[], &json!({"domain": "bytes", "text": "hello"})).unwrap();
    let first = start();
    until("the first signature", || (state(&first) == Some(SignerState::Held)).then_some(()));
    let second = start();
    until("the second sidecar", || (state(&second) == Some(SignerState::Waiting)).then_some(()));
    assert_eq!((sign(&first).status, sign(&second).status), (200, 503));

    let limits = std::fs::read_to_string(format!("/proc/{}/limits", first.pid().unwrap())).unwrap();
    let core = limits.lines().find(|line| line.starts_with("Max core file size")).unwrap();
    let values: Vec<&str> = core.split_whitespace().skip(4).take(2).collect();
    assert_eq!(values, ["0", "0"], "a core dump would contain the hotkey");
    std::fs::remove_file(format!("/var/tmp/mycelium-{}.lease.1", first.hotkey)).unwrap();
}
