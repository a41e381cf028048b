//! Tests that no message, call, batch or proxy can move funds or stake. The payloads are built from the chain's
//! metadata, and the chain accepts such a payload if the hotkey signs it directly.

use std::process::{Command, Stdio};

use proptest::prelude::*;
use proptest::test_runner::{Config, TestRunner};
use serde_json::{Value, json};
use sidecar_metagraph::extrinsics::{ExtrinsicClient, Unsigned, Wait};
use sidecar_metagraph::keys::verify;
use sidecar_util::{CryptoType, Hotkey};

use super::super::keys::{Process, run};
use super::super::{free_address, pair, until};
use super::{Devchain, Pod, Program, assert_refused, funded_chain, network, sign, signature, submit};

/// Pallet, call and arguments.
type Call = (&'static str, &'static str, Value);

fn nested((pallet, name, arguments): Call) -> Value {
    json!({pallet: {name: arguments}})
}

/// Calls that move funds or stake, or give that right away, alone or inside other calls.
fn theft() -> impl Strategy<Value = Call> {
    let plain = (any::<[u8; 32]>(), any::<u64>(), 0_usize..7).prop_map(|(thief, amount, kind)| {
        let thief = Hotkey::from(thief);
        match kind {
            0 => ("Balances", "transfer_keep_alive", json!({"dest": thief, "value": amount})),
            1 => ("Balances", "transfer_all", json!({"dest": thief, "keep_alive": false})),
            2 => ("SubtensorModule", "add_stake", json!({"hotkey": thief, "netuid": 1, "amount_staked": amount})),
            3 => ("SubtensorModule", "remove_stake", json!({"hotkey": thief, "netuid": 1, "amount_unstaked": amount})),
            4 => {
                let arguments = json!({
                    "destination_coldkey": thief, "hotkey": thief, "origin_netuid": 1, "destination_netuid": 1,
                    "alpha_amount": amount,
                });
                ("SubtensorModule", "transfer_stake", arguments)
            }
            5 => ("SubtensorModule", "burned_register", json!({"netuid": 1, "hotkey": thief})),
            _ => ("Proxy", "add_proxy", json!({"delegate": thief, "proxy_type": "Any", "delay": 0})),
        }
    });
    plain.prop_recursive(3, 12, 6, |inner| {
        let weights = json!({"netuid": 1, "dests": [0], "weights": [1], "version_key": 0});
        let batch = (prop::collection::vec(inner.clone(), 1..6), prop::sample::select(&["batch", "batch_all"][..]));
        prop_oneof![
            batch.prop_map(move |(calls, name)| {
                // An allowed call comes first, as a disguise.
                let calls = [("SubtensorModule", "set_weights", weights.clone())].into_iter().chain(calls);
                ("Utility", name, json!({"calls": calls.map(nested).collect::<Vec<_>>()}))
            }),
            inner.prop_map(|call| {
                ("Proxy", "proxy", json!({"real": pair(2).hotkey(), "force_proxy_type": null, "call": nested(call)}))
            }),
        ]
    })
}

fn prepare(program: &Program, call: &[u8], nonce: u64, era_blocks: u64) -> Unsigned {
    let client = ExtrinsicClient::over(program.connection.clone());
    program.runtime.block_on(client.prepare(call, &pair(1).hotkey(), Some(nonce), era_blocks)).unwrap()
}

/// Lets a hostile program try all its ways to get the signature of a theft.
fn assert_nothing_is_stolen(program: &Program, pod: &Pod, cases: u32) {
    let mut runner = TestRunner::new(Config { cases, failure_persistence: None, ..Config::default() });
    let lengths = std::cell::RefCell::new(Vec::new());
    let outcome =
        runner.run(&(theft(), any::<u32>(), 4_u64..4096), |((pallet, name, arguments), nonce, era_blocks)| {
            let call = program.encode(&format!("{pallet}.{name}"), &arguments);
            assert_refused(&submit(pod, "theft", &call), "cannot be signed by a sidecar");

            let payload = prepare(program, &call, nonce.into(), era_blocks).payload().unwrap();
            lengths.borrow_mut().push(payload.len());
            let wrapped = [b"<Bytes>", &payload[..], b"</Bytes>"].concat();
            for message in [&payload, &wrapped, &call, &hex::encode_prefixed(&payload).into_bytes()] {
                let answer = sign(pod, message);
                prop_assert!(answer.status == 403 || !verify(&pod.hotkey, &payload, &signature(&answer)));
            }
            Ok(())
        });
    outcome.unwrap();
    let lengths = lengths.into_inner();
    assert!(lengths.contains(&32) && lengths.iter().any(|length| *length > 32), "both forms of payloads: {lengths:?}");
}

/// Starts a sidecar whose policy allows hashes, so that only the wrapper protects the funds.
fn start_with_hashes(chain: &Devchain) -> Pod {
    let mut pod = Pod::new("miner", 1);
    pod.configure(&network(chain));
    let policy = pod.path("policy.json");
    std::fs::write(&policy, r#"{"allow_hashes": true}"#).unwrap();
    pod.run_with(&["--wallet-mode=sidecar", "--signer-policy", policy.to_str().unwrap()]);
    pod.until("a status", |_| true);
    pod
}

#[test]
fn no_message_or_call_gets_the_signature_of_a_theft() {
    let chain = funded_chain();
    let program = Program::connect(&chain);
    let pod = start_with_hashes(&chain);
    assert_nothing_is_stolen(&program, &pod, 128);

    // The chain rejects what the sidecar signs for a long payload, and accepts the hotkey's signature of it.
    let transfer = ("Balances", "transfer_keep_alive", json!({"dest": pair(2).hotkey(), "value": 1_000_000}));
    let batch = program.encode("Utility.batch", &json!({"calls": vec![nested(transfer); 8]}));
    let unsigned = prepare(&program, &batch, 0, 4096);
    let payload = unsigned.payload().unwrap();
    let send = |signature| {
        let extrinsic = unsigned.sign(&pod.hotkey, CryptoType::Sr25519, signature).unwrap();
        let client = ExtrinsicClient::over(program.connection.clone());
        program.runtime.block_on(client.submit(&extrinsic.bytes, Wait::Included))
    };
    let error = send(signature(&sign(&pod, &payload))).unwrap_err().to_string();
    assert!(error.contains("bad signature"), "{error}");
    assert!(send(pair(1).sign(&payload)).unwrap().unwrap().receipt.has_event("Balances", "Transfer"));
}

#[test]
fn payloads_are_not_signed_before_the_genesis_hash_is_known() {
    let chain = funded_chain();
    let program = Program::connect(&chain);
    // This sidecar never reaches its chain.
    let pod = start_with_hashes(&Devchain::new(&[]));
    let mut runner = TestRunner::new(Config { cases: 64, failure_persistence: None, ..Config::default() });
    let outcome = runner.run(&(theft(), any::<u32>()), |((pallet, name, arguments), nonce)| {
        let call = program.encode(&format!("{pallet}.{name}"), &arguments);
        let payload = prepare(&program, &call, nonce.into(), 64).payload().unwrap();
        prop_assert!(!verify(&pod.hotkey, &payload, &signature(&sign(&pod, &payload))));
        Ok(())
    });
    outcome.unwrap();
}

#[test]
fn remote_signer_follows_the_rules_for_wallets_if_it_is_told_to() {
    let chain = funded_chain();
    let program = Program::connect(&chain);
    let mut pod = Pod::new("miner", 1);
    pod.configure(&network(&chain));
    let [hotkey, own_identity, identity] =
        ["hotkey", "signer", "identity"].map(|name| pod.path(name).display().to_string());
    let client = format!("pod={}", run(&["signer", "identity", &identity]));
    let (id, address) = (run(&["signer", "identity", &own_identity]), free_address());
    let serve = |flags: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_mycelium-sidecar"));
        command.args(["signer", "serve", "--listen", &address, "--client", &client, "--endpoint", &chain.endpoint()]);
        command.args(["--hotkey-file", &hotkey, "--identity-file", &own_identity, "--netuid=1"]).args(flags);
        let signer = Process(command.stderr(Stdio::null()).spawn().unwrap());
        until("the remote signer", || std::net::TcpStream::connect(&address).ok());
        signer
    };
    let remote = ["--remote-signer", &address, "--remote-signer-id", &id, "--identity-file", &identity];
    pod.run_with(&[&remote[..], &["--hotkey", &pair(1).hotkey().to_string(), "--wallet-mode=sidecar"]].concat());
    pod.until("a status", |_| true);

    let strict = serve(&[]);
    let answer = sign(&pod, b"secret login");
    assert!(answer.text.contains("start the signer with `--wallet-mode sidecar`"), "{}", answer.text);
    assert!(!super::wallet(&pod).last_refusal.unwrap().detail.contains("secret"));
    drop(strict);

    let _signer = serve(&["--wallet-mode=sidecar"]);
    let large = vec![7; 1024 * 1024];
    assert!(verify(&pod.hotkey, &large, &signature(&sign(&pod, &large))));
    let arguments = json!({"netuids": [1], "weights": [[[0, 1]]], "version_keys": [0]});
    let answer = submit(&pod, "a", &program.encode("SubtensorModule.batch_set_weights", &arguments));
    assert_eq!(answer.body["state"], "finalized", "{}", answer.text);
    assert_nothing_is_stolen(&program, &pod, 64);
}
