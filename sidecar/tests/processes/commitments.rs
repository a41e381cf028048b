//! Tests long and timelocked commitments, and the routes that read them.

use serde_json::{Value, json};
use sidecar_util::Hotkey;
use sidecar_util::http::SignerState;

use super::chain::Devchain;
use super::pod::{Pod, network};
use super::signer::state;
use super::{pair, until};

/// A round of the beacon in the year 2118.
pub(crate) const FUTURE_ROUND: u64 = 1_000_000_000;

/// Storage key of `Commitments.RevealedCommitments` for netuid 1 and the hotkey `[7; 32]`, without the hotkey itself.
const REVEALED_KEY: &str = "ca407206ec1ab726b2636c4b145ac2879055a2cffd4b296f38f2de8d9b333cab0100a742d0f92786669b";

fn start() -> (Devchain, Pod) {
    let mut chain = Devchain::new(&[(1, 5000), (2, 0)]);
    chain.flags = vec!["--netuid-type=newtype".to_owned()];
    chain.run();
    let pod = start_pod(&chain, 1);
    (chain, pod)
}

fn start_pod(chain: &Devchain, id: u8) -> Pod {
    let mut pod = Pod::new("miner", id);
    pod.configure(&network(chain));
    pod.run();
    until("the signer", || (state(&pod) == Some(SignerState::Held)).then_some(()));
    pod
}

/// Publishes a commitment, and returns the parameter for its block.
fn publish(pod: &Pod, request: &Value) -> String {
    let answer = pod.post("/v1/commitments", &[], request).unwrap();
    assert_eq!(answer.status, 200, "{}", answer.body);
    format!("block={}", answer.body["block"])
}

fn read(pod: &Pod, path: &str) -> Value {
    let answer = pod.get_by_socket(path).unwrap();
    assert_eq!(answer.status, 200, "{path}: {}", answer.body);
    answer.body
}

#[test]
fn commitments_of_all_lengths_are_read_back() {
    let (chain, pod) = start();
    assert_eq!(read(&pod, "/v1/commitments")["commitments"], json!([]));
    publish(&start_pod(&chain, 2), &json!({"text": "other"}));
    for length in [128, 129, 512] {
        let text = "x".repeat(length);
        let block = publish(&pod, &json!({ "text": text }));
        let own = &read(&pod, &format!("/v1/commitments?hotkey={}&{block}", pod.hotkey))["commitments"];
        assert_eq!((own.as_array().unwrap().len(), &own[0]["fields"][0]["text"]), (1, &json!(text)));
        let all = &read(&pod, &format!("/v1/commitments?{block}"))["commitments"];
        assert!(all.as_array().unwrap().len() == 2 && all.as_array().unwrap().contains(&own[0]), "{all}");
    }
    assert_eq!(read(&pod, &format!("/v1/commitments?hotkey={}", pair(9).hotkey()))["commitments"], json!([]));
    let invalid = pod.get_by_socket("/v1/commitments?hotkey=5Grw").unwrap();
    assert_eq!((invalid.status, &invalid.body["errors"][0]["field"]), (400, &json!("hotkey")), "{}", invalid.body);
}

#[test]
fn timelocked_commitment_is_encrypted_and_submitted_once() {
    let (chain, pod) = start();
    let request = json!({"text": "x".repeat(512), "reveal_round": FUTURE_ROUND, "idempotency_key": "a"});
    let block = publish(&pod, &request);
    assert_eq!((publish(&pod, &request), chain.rpc().nonce(&pod.hotkey.to_string())), (block.clone(), 1));
    let field = &read(&pod, &format!("/v1/commitments?{block}"))["commitments"][0]["fields"][0];
    assert_eq!(
        (&field["form"], &field["content"]["reveal_round"]),
        (&json!("TimelockEncrypted"), &json!(FUTURE_ROUND))
    );
    assert!(!field["content"]["encrypted"].as_str().unwrap().contains(&hex::encode("xxxxxxxx")), "{field}");

    for (request, part) in [
        (json!({"text": "x", "reveal_round": 1}), "reveal_round: `1` has passed"),
        (json!({"text": "x".repeat(513), "reveal_round": FUTURE_ROUND}), "data: `513` bytes are too long"),
    ] {
        let answer = pod.post("/v1/commitments", &[], &request).unwrap();
        assert!(answer.status == 400 && answer.text.contains(part), "{}", answer.text);
    }
}

#[test]
fn revealed_commitments_are_read_without_their_length() {
    let (chain, pod) = start();
    let hotkey = Hotkey::from([7; 32]);
    let of_hotkey = format!("/v1/commitments/revealed?hotkey={hotkey}");
    assert_eq!(read(&pod, &of_hotkey)["hotkeys"], json!({}));

    // Two entries: `abc` with its length in block 5, and a byte without one in block 6.
    let value = [&[8, 16, 12][..], b"abc", &5_u64.to_le_bytes(), &[4, 0xff], &6_u64.to_le_bytes()].concat();
    chain.rpc().set_storage([&hex::decode(REVEALED_KEY).unwrap()[..], hotkey.as_bytes()].concat(), value);
    let all = until("the entries", || {
        Some(read(&pod, "/v1/commitments/revealed")).filter(|body| body["hotkeys"] != json!({}))
    });
    let expected =
        json!([{"block": 5, "bytes": "0x616263", "text": "abc"}, {"block": 6, "bytes": "0xff", "text": null}]);
    assert_eq!(all["hotkeys"], json!({ hotkey.to_string(): expected }));
    assert_eq!(read(&pod, &of_hotkey)["hotkeys"], all["hotkeys"]);
}
