//! Tests deprecated names, which clients written for earlier versions still use.

use std::process::Command;

use serde_json::{Value, json};
use sidecar_util::http::SignerState;

use super::chain::Devchain;
use super::pod::{Pod, network};
use super::signer::wait_until_watching;
use super::until;

fn start(chain: &Devchain, flags: &[&str]) -> Pod {
    let mut pod = Pod::new("miner", 1);
    pod.configure(&network(chain));
    pod.run_with(flags);
    pod.until("the signer", |status| status.signer.as_ref().is_some_and(|signer| signer.state == SignerState::Held));
    pod
}

fn post(pod: &Pod, path: &str, body: &Value) -> Value {
    pod.post(path, &[], body).unwrap().body
}

#[test]
fn deprecated_fields_of_the_api_work() {
    let chain = Devchain::start(&[(1, 5000)]);
    let pod = start(&chain, &[]);

    let axon = json!({"ip": "10.1.2.3", "port": 8091});
    for (path, request, method) in [
        ("/v1/commitments", &json!({"text": "model-7"}), "set"),
        ("/v1/axon", &axon, "served"),
        ("/v1/axon", &axon, "already"),
    ] {
        let response = post(&pod, path, request);
        assert_eq!((&response["method"], &response["finalized"]), (&json!(method), &json!(true)), "{response}");
    }

    let message = json!({"domain": "bytes", "text": "hello"});
    assert_eq!(pod.post("/v1/sign", &[("idempotency-key", "a")], &message).unwrap().status, 200);

    let sign = |scheme: &str| {
        let request =
            json!({"scheme": scheme, "method": "GET", "path": "/a", "query": "b=c", "receiver_hotkey": pod.hotkey});
        post(&pod, "/v1/requests/sign", &request)
    };
    for mut request in [json!({"target": "/a?b=c"}), json!({"path": "/a", "query": "b=c"})] {
        request["method"] = json!("GET");
        until("a validator permit and a valid request", || {
            request["headers"] = sign("btauth/1")["headers"].take();
            (post(&pod, "/v1/requests/verify", &request)["verified"] == true).then_some(())
        });
    }

    let former = json!({"method": "GET", "path": "/a", "headers": [["mycelium-scheme", "mycelium-v1"]]});
    for response in [sign("mycelium-v1"), sign("strict"), post(&pod, "/v1/requests/verify", &former)] {
        assert!(response["detail"].to_string().contains("replaced: use `btauth/1`"), "{response}");
    }
}

#[test]
fn deprecated_flag_accepts_foreign_signatures() {
    let chain = Devchain::start(&[(1, 5000)]);
    // Each sidecar has its own lease, as in two clusters.
    let here = start(&chain, &["--accept-foreign-signer-before=1000000"]);
    let there = start(&chain, &[]);
    wait_until_watching(&here);
    assert_eq!(post(&there, "/v1/commitments", &json!({"text": "there"}))["state"], "finalized");

    let log = until("the acknowledgement", || {
        let log = std::fs::read_to_string(here.path("log")).unwrap();
        log.contains("foreign signatures acknowledged").then_some(log)
    });
    assert!(log.contains("--accept-foreign-signer-before is deprecated"), "{log}");
    here.until("signing", |status| status.signer.as_ref().is_some_and(|signer| signer.state == SignerState::Held));
}

#[test]
fn removed_flags_of_nodes_name_their_replacement() {
    for bound in ["min", "max"] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_mycelium-sidecar"));
        let output = command.args(["nodes", &format!("--{bound}-trust=0.5")]).output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && error.contains(&format!("use --{bound}-vtrust")), "{error}");
    }
}
