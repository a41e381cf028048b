//! Tests encoded calls.

use base64::Engine as _;
use serde_json::{Value, json};

use super::{BASE64, Devchain, Pod, Program, assert_refused, start, submit};

fn axon(ip: u32, version: u32) -> Value {
    json!({
        "netuid": 1, "version": version, "ip": ip, "port": 8091, "ip_type": 4, "protocol": 4,
        "placeholder1": 0, "placeholder2": 0,
    })
}

#[test]
fn calls_wait_for_the_signer_and_reach_the_chain_once() {
    let mut chain = Devchain::new(&[(1, 5000)]);
    // On the public chain, a netuid is a struct.
    chain.flags = vec!["--netuid-type=newtype".into()];
    chain.run();
    let program = Program::connect(&chain);
    let mut pod = start(&chain, &["--wallet-mode=sidecar"]);
    let fields = json!([{"Raw2": "0x6869"}, {"Sha256": format!("0x{}", "ab".repeat(32))}]);
    let calls = [
        program.encode("SubtensorModule.serve_axon", &axon(0x0a01_0203, 7)),
        program.weights(1),
        program.encode("Commitments.set_commitment", &json!({"netuid": 1, "info": {"fields": fields}})),
    ];
    let submit_all = |pod: &Pod| -> Vec<Value> {
        calls.iter().enumerate().map(|(i, call)| submit(pod, &i.to_string(), call).body).collect()
    };
    let first = submit_all(&pod);
    for result in &first {
        assert_eq!(result["state"], "finalized", "{result}");
    }
    let keys = [json!(1), json!(pod.hotkey)];
    assert_eq!(program.storage("SubtensorModule.Axons", &keys)["protocol"], 4);
    assert_eq!(program.storage("Commitments.CommitmentOf", &keys)["info"]["fields"], fields);
    assert_eq!(submit(&pod, "again", &calls[0]).body["state"], "unchanged");

    pod.kill();
    pod.run_with(&["--wallet-mode=sidecar"]);
    pod.until("a status", |_| true);
    assert_eq!(submit_all(&pod), first);
    assert_eq!(program.storage("System.Account", &[json!(pod.hotkey)])["nonce"], 3);
}

#[test]
fn bytes_that_are_no_allowed_call_are_refused_with_the_cause() {
    let chain = Devchain::start(&[(1, 5000)]);
    let program = Program::connect(&chain);
    let pod = start(&chain, &["--wallet-mode=sidecar"]);
    let weights = program.weights(1);
    let empty_batch = program.encode("Utility.batch", &json!({"calls": []}));
    let nested = [&empty_batch[..2], &[4]].concat().repeat(40_000);
    for (call, part) in [
        (&[][..], "too short"),
        (&[250, 0], "unknown pallet"),
        (&weights[..weights.len() - 1], "is not a call of the chain's runtime"),
        (&[&weights[..], &[0]].concat(), "do not fit the arguments of SubtensorModule.set_weights"),
        (&nested, "`Utility.batch` cannot be signed by a sidecar"),
        (&program.encode("System.remark", &json!({"remark": "hi"})), "add it to `other_calls`"),
    ] {
        assert_refused(&submit(&pod, "a", call), part);
    }
    let misnamed = json!({"call": BASE64.encode(&weights), "name": "SubtensorModule.serve_axon"});
    assert_refused(&pod.post("/v1/wallet/calls", &[], &misnamed).unwrap(), "is encoded as SubtensorModule.set_weights");
    assert_eq!(super::wallet(&pod).refusals, 7);
}

#[test]
fn policy_allows_another_call_by_name_and_errors_of_the_chain_keep_their_name() {
    let chain = super::funded_chain();
    let folder = tempfile::tempdir().unwrap();
    let policy = folder.path().join("policy.json");
    std::fs::write(&policy, json!({"other_calls": [{"name": "System.remark"}]}).to_string()).unwrap();
    let program = Program::connect(&chain);
    let pod = start(&chain, &["--wallet-mode=sidecar", &format!("--signer-policy={}", policy.display())]);

    let answer = submit(&pod, "a", &program.encode("System.remark", &json!({"remark": "hi"})));
    assert_eq!(
        (&answer.body["state"], &answer.body["call"]),
        (&json!("finalized"), &json!("remark")),
        "{}",
        answer.text
    );

    let twice = json!({"netuid": 1, "dests": [0, 0], "weights": [1], "version_key": 0});
    let answer = submit(&pod, "b", &program.encode("SubtensorModule.set_weights", &twice));
    assert_eq!((answer.status, &answer.body["reason"]), (200, &json!("WeightVecNotEqualSize")), "{}", answer.text);
    assert!(answer.body["block_hash"].is_string() && answer.body["extrinsic"].is_string());
    assert_eq!(super::wallet(&pod).refusals, 0);
}

#[test]
fn published_axon_has_the_address_of_the_settings_and_the_version_of_the_program() {
    let chain = Devchain::start(&[(1, 5000)]);
    let folder = tempfile::tempdir().unwrap();
    let settings = folder.path().join("settings.json");
    std::fs::write(&settings, json!({"axon": "10.1.2.3:30091"}).to_string()).unwrap();
    let program = Program::connect(&chain);
    let pod = start(&chain, &["--wallet-mode=sidecar", &format!("--settings={}", settings.display())]);
    assert_eq!(super::wallet(&pod).axon.as_deref(), Some("10.1.2.3:30091"));

    let answer = submit(&pod, "a", &program.encode("SubtensorModule.serve_axon", &axon(0x0a09_0909, 7)));
    assert_eq!(answer.body["state"], "unchanged", "{}", answer.text);
    let status = pod.until("the version of the program", |status| {
        status.neuron.as_ref().and_then(|own| own.axon.as_ref()).is_some_and(|axon| axon.version == 7)
    });
    let shown = status.neuron.unwrap().axon.unwrap();
    assert_eq!((shown.ip.to_string().as_str(), shown.port, shown.protocol), ("10.1.2.3", 30091, 4.into()));
}

#[test]
fn only_the_port_at_which_the_program_listens_is_corrected() {
    for (inner, published, state) in [(8091, 30091, "unchanged"), (8000, 8091, "finalized")] {
        let chain = Devchain::start(&[(1, 5000)]);
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("settings.axon.json"), json!({"ports": [inner, 30091]}).to_string()).unwrap();
        let settings = format!("--settings={}", folder.path().join("settings.json").display());
        let (program, pod) = (Program::connect(&chain), start(&chain, &["--wallet-mode=sidecar", &settings]));

        let answer = submit(&pod, "a", &program.encode("SubtensorModule.serve_axon", &axon(0xc000_0201, 7)));
        assert_eq!(answer.body["state"], state, "{}", answer.text);
        let status = pod.until("the axon", |status| status.neuron.as_ref().is_some_and(|own| own.axon.is_some()));
        let shown = status.neuron.unwrap().axon.unwrap();
        assert_eq!((shown.ip.to_string().as_str(), shown.port, shown.version), ("192.0.2.1", published, 7));
    }
}

#[test]
fn batch_of_weights_fails_if_none_of_its_items_succeeds() {
    let chain = Devchain::start(&[(1, 5000)]);
    let program = Program::connect(&chain);
    let pod = start(&chain, &["--wallet-mode=sidecar"]);
    let result = |key: &str, call: &str, arguments: Value| {
        let body = submit(&pod, key, &program.encode(&format!("SubtensorModule.{call}"), &arguments)).body;
        let recorded = pod.get_by_socket(&format!("/v1/submissions/{key}")).unwrap().body;
        json!([recorded["state"], body["reason"]])
    };
    let invalid = json!({"netuids": [1], "weights": [[[77, 1]]], "version_keys": [0]});
    assert_eq!(result("a", "batch_set_weights", invalid), json!(["failed", "UidVecContainInvalidOne"]));
    let commit = json!({"netuids": [1], "commit_hashes": [format!("0x{}", "ab".repeat(32))]});
    assert_eq!(result("b", "batch_commit_weights", commit), json!(["failed", "CommitRevealDisabled"]));
    let mixed = json!({"netuids": [1, 1], "weights": [[[0, 1]], [[77, 1]]], "version_keys": [0, 0]});
    assert_eq!(result("c", "batch_set_weights", mixed), json!(["finalized", null]));
}
