//! Tests the signer: leases, policy, submissions and foreign signers.

use std::process::Command;

use serde_json::{Value, json};
use sidecar_metagraph::keys::verify;
use sidecar_util::http::SignerState;

use super::chain::Devchain;
use super::pod::{Answer, Pod, network, post};
use super::{seed, until};

fn start(chain: &Devchain, flags: &[&str]) -> Pod {
    let mut pod = Pod::new("miner", 1);
    pod.configure(&network(chain));
    pod.run_with(flags);
    pod
}

pub(crate) fn state(pod: &Pod) -> Option<SignerState> {
    pod.status().and_then(|status| status.signer).map(|signer| signer.state)
}

fn sign(pod: &Pod, text: &str) -> Answer {
    pod.post("/v1/sign", &[], &json!({"domain": "bytes", "text": text})).unwrap()
}

fn epoch(pod: &Pod) -> u64 {
    pod.status().unwrap().signer.unwrap().epoch.unwrap()
}

/// Sets a weight for the neuron itself, which needs no validator permit.
pub(crate) fn set_weights(pod: &Pod, key: &str) -> Answer {
    pod.post("/v1/weights", &[("idempotency-key", key)], &json!({"uids": [0], "weights": [1.0]})).unwrap()
}

pub(crate) fn signal(pod: &Pod, name: &str) {
    let pid = pod.pid().unwrap().to_string();
    assert!(Command::new("kill").args([name, &pid]).status().unwrap().success());
}

#[test]
fn only_one_of_two_sidecars_with_the_same_key_and_lease_signs() {
    let chain = Devchain::start(&[(1, 5000)]);
    let directory = tempfile::tempdir().unwrap();
    let lease = directory.path().join("lease").display().to_string();
    let flags = ["--lease-file", lease.as_str()];
    let (mut first, second) = (start(&chain, &flags), start(&chain, &flags));
    until("one signing sidecar", || {
        let held = [&first, &second].into_iter().filter(|pod| state(pod) == Some(SignerState::Held)).count();
        (held == 1).then_some(())
    });
    let mut second = second;
    if state(&second) == Some(SignerState::Held) {
        std::mem::swap(&mut first, &mut second);
    }
    second.until("waiting for the lease", |status| {
        status.chain.synced && status.signer.as_ref().is_some_and(|signer| signer.reason == "HeldByAnother")
    });

    let answer = sign(&first, "hello");
    assert_eq!((answer.status, &answer.body["scheme"]), (200, &json!("sr25519")), "{}", answer.body);
    let signature = hex::decode(&answer.body["signature"].as_str().unwrap()[2..]).unwrap();
    assert!(verify(&first.hotkey, b"<Bytes>hello</Bytes>", signature.as_slice().try_into().unwrap()));
    let answer = sign(&second, "hello");
    assert_eq!((answer.status, &answer.body["type"]), (503, &json!("urn:mycelium:signer-unavailable")));
    assert_eq!(answer.body["reason"], json!("HeldByAnother"), "{}", answer.body);
    assert_eq!(set_weights(&second, "b").status, 503);
    // All other requests still work.
    assert_eq!(second.get_by_socket("/v1/metagraph").unwrap().status, 200);

    let answer = set_weights(&first, "a");
    assert_eq!((answer.status, &answer.body["state"]), (200, &json!("finalized")), "{}", answer.body);
    let again = set_weights(&first, "a");
    assert_eq!((again.status, &again.body), (200, &answer.body), "the same idempotency key returns the same result");
    let block = answer.body["block"].as_u64().unwrap();
    first.until("the new weights in the metagraph", |status| {
        status.neuron.as_ref().is_some_and(|own| own.last_update == block)
    });
    assert_eq!(sign(&first, "and on").status, 200, "the sidecar must not treat its own extrinsic as a foreign one");

    // A suspended holder keeps the lease.
    let before = epoch(&first);
    signal(&first, "-STOP");
    let seen = second.status().unwrap().chain.block.unwrap();
    second.until("some more blocks", |status| status.chain.block > Some(seen + 8));
    assert_eq!(state(&second), Some(SignerState::Waiting));
    signal(&first, "-CONT");
    until("a signature after the suspension", || (sign(&first, "awake").status == 200).then_some(()));
    assert_eq!((epoch(&first), sign(&second, "now?").status), (before, 503));

    // If the holder ends, the other sidecar gets the lease.
    first.kill();
    until("the takeover by the other sidecar", || (sign(&second, "mine now").status == 200).then_some(()));
    assert!(epoch(&second) > before);
}

/// Repeats a request until the signer has its lease.
pub(crate) fn submit(pod: &Pod, path: &str, key: &str, body: &Value) -> Answer {
    until("a response of the signer", || {
        pod.post(path, &[("idempotency-key", key)], body).filter(|answer| answer.status != 503)
    })
}

#[test]
fn submission_returns_at_the_requested_stage_and_happens_once() {
    let mut chain = Devchain::new(&[(1, 5000)]);
    // With this lag, an included extrinsic does not become final until the test makes blocks, even on a slow machine.
    let lag = 120;
    chain.flags = vec![format!("--finality-lag={lag}")];
    chain.run();
    chain.make_blocks(lag);
    let mut pod = Pod::new("miner", 1);
    pod.configure(&network(&chain));
    // This test sends many requests.
    let often = json!({"burst": 100, "every_s": 0.1});
    let policy = json!({"rates": {"weights": often, "axon": often, "commitment": often}});
    std::fs::write(pod.path("policy.json"), policy.to_string()).unwrap();
    pod.flags = vec!["--signer-policy".to_owned(), pod.path("policy.json").display().to_string()];
    pod.run();
    let weights = |wait: &str| json!({"uids": [0], "weights": [1.0], "wait": wait});
    let account = pod.hotkey.to_string();
    let assert_submitted = |count: u64, what: &str| assert_eq!(chain.rpc().nonce(&account), count, "{what}");

    for path in ["/v1/weights", "/v1/axon", "/v1/commitments"] {
        let body = match path {
            "/v1/weights" => weights("sometimes"),
            "/v1/axon" => json!({"ip": "10.1.2.3", "port": 8091, "wait": "sometimes"}),
            _ => json!({"text": "x", "wait": "sometimes"}),
        };
        let answer = submit(&pod, path, "wrong", &body);
        assert_eq!((answer.status, &answer.body["type"]), (400, &json!("urn:mycelium:invalid-parameter")));
        let error = &answer.body["errors"][0];
        assert_eq!((&error["field"], &error["value"]), (&json!("wait"), &json!("sometimes")), "{}", answer.body);
        let expected = error["expected"].as_str().unwrap();
        assert!(expected.contains("none, inclusion, finalization: leave it out"), "{expected}");
    }

    let sent = submit(&pod, "/v1/weights", "weights", &weights("none"));
    assert_eq!(sent.status, 202, "{}", sent.body);
    let shown = (&sent.body["block"], &sent.body["block_hash"], &sent.body["state"], &sent.body["call"]);
    assert_eq!(shown, (&Value::Null, &Value::Null, &json!("sent"), &json!("set_weights")));
    // The extrinsic is in the journal, so a repeated request after a restart submits nothing new.
    pod.kill();
    pod.run();
    let included = submit(&pod, "/v1/weights", "weights", &weights("inclusion"));
    assert_eq!((included.status, &included.body["extrinsic"]), (200, &sent.body["extrinsic"]), "{}", included.body);
    let block = included.body["block"].as_u64().unwrap();
    assert_eq!(included.body["state"], "included", "{}", included.body);
    let known = submit(&pod, "/v1/weights", "weights", &weights("none"));
    assert_eq!((known.status, &known.body), (200, &included.body), "a response includes all known results");
    chain.make_blocks(lag);
    let done = submit(&pod, "/v1/weights", "weights", &json!({"uids": [0], "weights": [1.0]}));
    let shown = (done.status, done.body["block"].as_u64(), &done.body["state"], &done.body["extrinsic"]);
    assert_eq!(
        shown,
        (200, Some(block), &json!("finalized"), &sent.body["extrinsic"]),
        "the default is to wait for finalization"
    );
    assert_submitted(1, "weights");

    let axon = |wait: &str| json!({"ip": "10.1.2.3", "port": 8091, "wait": wait});
    let sent = submit(&pod, "/v1/axon", "axon", &axon("none"));
    assert_eq!((sent.status, &sent.body["state"], &sent.body["block"]), (202, &json!("sent"), &Value::Null));
    submit(&pod, "/v1/axon", "axon", &axon("inclusion"));
    chain.make_blocks(lag);
    let done = submit(&pod, "/v1/axon", "axon", &axon("finalization"));
    let shown = (done.status, &done.body["state"], &done.body["extrinsic"]);
    assert_eq!(
        shown,
        (200, &json!("finalized"), &sent.body["extrinsic"]),
        "the same idempotency key returns the same extrinsic"
    );
    let already = submit(&pod, "/v1/axon", "same-axon", &axon("none"));
    assert_eq!((already.status, &already.body["state"]), (200, &json!("unchanged")), "{}", already.body);
    assert_submitted(2, "axon");

    let text = |wait: &str| json!({"text": "model 7", "wait": wait});
    let included = submit(&pod, "/v1/commitments", "commitment", &text("inclusion"));
    assert_eq!((included.status, &included.body["state"]), (200, &json!("included")), "{}", included.body);
    chain.make_blocks(lag);
    let done = submit(&pod, "/v1/commitments", "commitment", &text("finalization"));
    assert_eq!((done.status, &done.body["extrinsic"]), (200, &included.body["extrinsic"]), "{}", done.body);
    assert_submitted(3, "commitment");
}

#[test]
fn results_are_free_and_a_used_key_takes_no_other_request() {
    let chain = Devchain::start(&[(1, 5000)]);
    let pod = start(&chain, &[]);
    let weights = |uid: u16, wait: &str| json!({"uids": [uid], "weights": [1.0], "wait": wait});
    let sent = submit(&pod, "/v1/weights", "epoch/1", &weights(0, "none"));
    assert_eq!(sent.status, 202, "{}", sent.body);
    let result = || pod.get_by_socket("/v1/submissions/epoch%2F1").unwrap();
    let done = until("a final block", || Some(result()).filter(|answer| answer.body["state"] == "finalized"));
    assert_eq!((done.status, &done.body["extrinsic"]), (200, &sent.body["extrinsic"]), "{}", done.body);
    // The rate limit allows four submissions of weights, and then one per minute.
    for _ in 0..20 {
        assert_eq!(result().body, done.body);
        let again = submit(&pod, "/v1/weights", "epoch/1", &weights(0, "finalization"));
        assert_eq!((again.status, &again.body), (200, &done.body));
    }
    for (path, body) in [
        ("/v1/weights", json!({"uids": [0], "weights": [1.0], "version_key": 1})),
        ("/v1/commitments", json!({"text": "model 7"})),
    ] {
        let answer = submit(&pod, path, "epoch/1", &body);
        let expected = (422, &json!("urn:mycelium:idempotency-key-reused"), &json!("epoch/1"));
        assert_eq!((answer.status, &answer.body["type"], &answer.body["idempotency_key"]), expected);
    }
    let next = submit(&pod, "/v1/weights", "epoch/2", &weights(0, "finalization"));
    assert_eq!(next.status, 200, "{}", next.body);

    let unknown = pod.get_by_socket("/v1/submissions/epoch%2F3").unwrap();
    assert_eq!((unknown.status, &unknown.body["type"]), (404, &json!("urn:mycelium:unknown-submission")));
    let all = pod.get_by_socket("/v1/submissions").unwrap().body;
    assert_eq!(all["submissions"], json!([done.body, next.body]));
    let run = |arguments: &[&str]| {
        let output = Command::new(env!("CARGO_BIN_EXE_mycelium-sidecar"))
            .args(arguments)
            .arg("--socket")
            .arg(pod.path("sidecar.sock"))
            .output()
            .unwrap();
        String::from_utf8(output.stdout).unwrap()
    };
    let table = run(&["submissions"]);
    let lines: Vec<&str> = table.lines().collect();
    assert!(lines.len() == 3 && lines[1].starts_with("epoch/1 ") && lines[1].contains("finalized"), "{table}");
    let one = run(&["submissions", "epoch/2"]);
    assert!(one.contains(&next.body["block"].to_string()) && one.contains("set_weights"), "{one}");
}

#[test]
fn containers_of_the_same_user_have_keys_and_rates_of_their_own() {
    let chain = Devchain::start(&[(1, 5000)]);
    let mut pod = Pod::new("miner", 1);
    pod.configure(&network(&chain));
    let policy = json!({"rates": {"weights": {"burst": 1, "every_s": 3600}}});
    std::fs::write(pod.path("policy.json"), policy.to_string()).unwrap();
    let trainer = pod.path("containers/trainer.sock");
    pod.flags = vec![
        format!("--signer-policy={}", pod.path("policy.json").display()),
        format!("--container-sockets={}", trainer.display()),
    ];
    pod.run();
    let weights = |version_key: u64| json!({"uids": [0], "weights": [1.0], "version_key": version_key});
    let first = submit(&pod, "/v1/weights", "epoch", &weights(0));
    assert_eq!(first.status, 200, "{}", first.body);
    let more = submit(&pod, "/v1/weights", "more", &weights(0));
    assert_eq!(more.status, 429, "{}", more.body);
    let other = post(&trainer, "/v1/weights", &[("idempotency-key", "epoch")], &weights(1)).unwrap();
    assert_eq!(other.status, 200, "{}", other.body);
    assert_ne!(other.body["extrinsic"], first.body["extrinsic"]);
}

/// Waits for the end of the time in which a new lease holder takes foreign extrinsics for those of its predecessor.
pub(crate) fn wait_until_watching(pod: &Pod) {
    until("the lease", || (state(pod) == Some(SignerState::Held)).then_some(()));
    let seen = pod.status().unwrap().chain.block.unwrap();
    pod.until("the end of the grace period", |status| status.chain.block > Some(seen + 12));
}

/// Acknowledges the signatures of other processes.
pub(crate) fn acknowledge(pod: &Pod) {
    let head = pod.status().unwrap().chain.block.unwrap();
    let early = pod.post("/v1/signer/acknowledge", &[], &json!({"before_block": 1})).unwrap();
    assert_eq!(early.status, 409, "{}", early.body);
    let answer = pod.post("/v1/signer/acknowledge", &[], &json!({"before_block": head + 1})).unwrap();
    assert_eq!(answer.status, 200, "{}", answer.body);
}

#[test]
fn foreign_signer_stops_a_strict_sidecar_until_it_is_acknowledged() {
    let chain = Devchain::start(&[(1, 5000)]);
    // Each sidecar has its own lease, as in two clusters.
    let (here, there) = (start(&chain, &["--strict-lease"]), start(&chain, &[]));
    for pod in [&here, &there] {
        wait_until_watching(pod);
    }
    let answer = set_weights(&there, "there");
    assert_eq!(answer.status, 200, "{}", answer.body);
    let status = here.until("the foreign signer in the status", |status| {
        status.signer.as_ref().is_some_and(|signer| signer.state == SignerState::ForeignSigner)
    });
    let detail = status.signer.unwrap().detail.unwrap();
    assert!(detail.contains("stop that process") && detail.contains("mycelium-sidecar signer acknowledge"), "{detail}");
    super::subnets::pass_blocks(&chain, &here);
    let answer = sign(&here, "hello");
    assert_eq!((answer.status, &answer.body["type"]), (409, &json!("urn:mycelium:foreign-signer")));
    assert_eq!(sign(&there, "hello").status, 200);
    let metrics = until("metrics", || here.text("/metrics"));
    assert!(metrics.contains("mycelium_sidecar_signer_foreign_seen 1"), "{metrics}");
    let output = Command::new(env!("CARGO_BIN_EXE_mycelium-sidecar"))
        .args(["signer", "acknowledge", "--socket"])
        .arg(here.path("sidecar.sock"))
        .output()
        .unwrap();
    let shown = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success() && shown.contains("held"), "{shown}");
    assert_eq!(sign(&here, "hello").status, 200);
}

#[test]
fn weights_that_the_chain_or_a_delegate_changes_do_not_stop_the_signer() {
    let chain = Devchain::start(&[(1, 5000)]);
    let pod = start(&chain, &[]);
    pod.until("signing", |status| status.signer.as_ref().is_some_and(|signer| signer.state == SignerState::Held));
    // `LastUpdate` changes without an extrinsic of the hotkey, as after a reveal.
    let update = pod.status().unwrap().chain.block.unwrap();
    chain.rpc().set_last_update(update);
    pod.until("the change in the metagraph", |status| {
        status.neuron.as_ref().is_some_and(|own| own.last_update == update)
    });
    let seen = pod.status().unwrap().chain.block.unwrap();
    pod.until("some more blocks", |status| status.chain.block > Some(seen + 10));
    assert_eq!(pod.status().unwrap().signer.unwrap().reason, "Held");
    assert_eq!(sign(&pod, "hello").status, 200);
}

#[test]
fn signer_without_a_journal_signs_messages_only() {
    let chain = Devchain::start(&[(1, 5000)]);
    let mut pod = Pod::new("miner", 1);
    pod.configure(&network(&chain));
    // A file blocks the path of the journal's directory.
    let journal = pod.path("data").join("signer/extrinsics");
    std::fs::create_dir_all(journal.parent().unwrap()).unwrap();
    std::fs::write(&journal, "").unwrap();
    pod.run();
    let status = pod.until("the missing journal in the status", |status| {
        status.signer.as_ref().is_some_and(|signer| signer.state == SignerState::MessagesOnly)
    });
    let signer = status.signer.unwrap();
    let detail = signer.detail.unwrap();
    assert_eq!(signer.reason, "StorageUnavailable");
    assert!(
        detail.contains(&journal.display().to_string()) && detail.contains("extrinsics cannot be submitted"),
        "{detail}"
    );
    assert_eq!(sign(&pod, "hello").status, 200);
    let refused = set_weights(&pod, "a");
    assert_eq!((refused.status, &refused.body["reason"]), (503, &json!("StorageUnavailable")), "{}", refused.body);

    std::fs::remove_file(&journal).unwrap();
    pod.until("signing with a journal", |status| {
        status.signer.as_ref().is_some_and(|signer| signer.state == SignerState::Held)
    });
    let answer = set_weights(&pod, "a");
    assert_eq!((answer.status, &answer.body["state"]), (200, &json!("finalized")), "{}", answer.body);
}

#[test]
fn key_is_never_exposed_and_only_the_socket_can_sign() {
    let chain = Devchain::start(&[(1, 5000)]);
    let mut pod = Pod::new("miner", 1);
    let mut network = network(&chain);
    network.endpoints = vec![format!("{}/v2/the-api-key", chain.endpoint()).into()];
    pod.configure(&network);
    pod.run_with(&["--log", "trace"]);
    pod.until("signing", |status| status.signer.as_ref().is_some_and(|signer| signer.state == SignerState::Held));
    let body = json!({"domain": "bytes", "text": "a very private message"});
    let signed = pod.post("/v1/sign", &[], &body).unwrap();
    assert_eq!(signed.status, 200, "{}", signed.body);
    for path in ["/v1/sign", "/v1/weights", "/v1/axon", "/v1/commitments", "/v1/signer/acknowledge"] {
        let answer = pod.post_by_tcp(path, &body).unwrap();
        assert_eq!((answer.status, &answer.body["type"]), (403, &json!("urn:mycelium:hotkey-required")), "{path}");
    }
    let refused = |path: &str, body: Value, status: u16, part: &str| {
        let answer = pod.post(path, &[], &body).unwrap();
        assert_eq!(answer.status, status, "{path} {body}: {}", answer.body);
        assert!(answer.body["detail"].as_str().unwrap().contains(part), "{}", answer.body);
    };
    refused(
        "/v1/sign",
        json!({"domain": "raw", "text": "x"}),
        403,
        "domain: `raw` is not a domain of the signer policy",
    );
    refused("/v1/sign", json!({"domain": "bytes"}), 400, "message: `` must be given exactly once");
    refused("/v1/sign", json!({"domain": "bytes", "message": "%"}), 400, "is not base64");
    refused("/v1/sign", json!({"domain": "bytes", "text": "x", "more": 1}), 400, "unknown field `more`");
    refused("/v1/weights", json!({"uids": [0, 0], "weights": [1, 1]}), 403, "uids[1]: `0` is in the list twice");
    refused("/v1/weights", json!({"uids": [7], "weights": [1]}), 403, "is not a UID of the subnet");
    refused("/v1/commitments", json!({"text": "x".repeat(513)}), 400, "at most 512 bytes");
    let axon = pod.post("/v1/axon", &[], &json!({"ip": "10.1.2.3", "port": 8091})).unwrap();
    assert_eq!((axon.status, &axon.body["state"]), (200, &json!("finalized")), "{}", axon.body);
    let axon = pod.post("/v1/axon", &[], &json!({"ip": "10.1.2.3", "port": 8091})).unwrap();
    assert_eq!((axon.status, &axon.body["state"]), (200, &json!("unchanged")), "{}", axon.body);

    let mut shown = Vec::new();
    for name in ["environ", "cmdline", "status", "maps"] {
        match std::fs::read(format!("/proc/{}/{name}", pod.pid().unwrap())) {
            Ok(content) => {
                assert!(name != "environ" || rustix::process::geteuid().is_root(), "the user can read the environment");
                shown.push(content);
            }
            // The sidecar hides some of these from all users but root.
            Err(error) => assert_eq!(error.kind(), std::io::ErrorKind::PermissionDenied, "{name}"),
        }
    }
    for path in ["/v1/status", "/v1/signer", "/metrics"] {
        shown.push(pod.get_by_socket(path).unwrap().body.to_string().into_bytes());
    }
    assert!(pod.terminate().success());
    let mut folders = vec![pod.path("data")];
    while let Some(folder) = folders.pop() {
        for file in std::fs::read_dir(folder).unwrap().map(Result::unwrap) {
            if file.file_type().unwrap().is_dir() {
                folders.push(file.path());
            } else {
                shown.push(std::fs::read(file.path()).unwrap());
            }
        }
    }
    let log = std::fs::read(pod.path("log")).unwrap();
    let text = String::from_utf8_lossy(&log);
    assert!(text.contains("sidecar::audit") && text.contains("epoch"), "the log has one line per signature");
    assert!(!text.contains("a very private message"));
    shown.push(log);
    let seed = seed(1);
    let base64 = "AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE";
    for needle in [seed.as_slice(), hex::encode(seed).as_bytes(), base64.as_bytes(), b"the-api-key"] {
        for haystack in &shown {
            assert!(!haystack.windows(needle.len()).any(|window| window == needle));
        }
    }
}

#[test]
fn lease_file_that_cannot_be_created_prevents_the_start() {
    let chain = Devchain::new(&[(1, 5000)]);
    let mut pod = Pod::new("miner", 1);
    pod.configure(&network(&chain));
    pod.flags = vec![format!("--lease-file={}", pod.path("hotkey/lease").display())];
    let output = pod.command().args(["--log", "error"]).output().unwrap();
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(1), "{stderr}");
    assert!(stderr.contains("hotkey/lease") && stderr.contains("set another file with --lease-file"), "{stderr}");
}

#[test]
fn invalid_policy_prevents_the_start() {
    let chain = Devchain::new(&[(1, 5000)]);
    let pod = Pod::new("miner", 1);
    pod.configure(&network(&chain));
    let policy = pod.path("policy.json");
    std::fs::write(&policy, r#"{"calls": ["transfer_keep_alive"]}"#).unwrap();
    let output = pod.command().arg("--signer-policy").arg(&policy).args(["--log", "error"]).output().unwrap();
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert_eq!((output.status.code(), stderr.lines().count()), (Some(1), 1), "{stderr}");
    assert!(stderr.contains("policy.json") && stderr.contains("unknown variant `transfer_keep_alive`"), "{stderr}");
}
