use proptest::collection::vec;
use proptest::prelude::*;
use serde_json::{Value, json};

use super::super::OWN_STATEMENTS;
use super::*;

const GENESIS: BlockHash = BlockHash([0xa5; 32]);
const ALICE: &str = "5GrwvaEF5zXb26Fz9rcQpDWS57CtERHpNehXCPcNoHGKutQY";
const BOB: &str = "5FHneW46xGXgs5mUiveU4sbTyGBzmstUspZC92UhjJM694ty";

fn parse(file: &Value) -> Result<Policy, String> {
    Policy::parse("policy.json".as_ref(), Ok(file.to_string().into_bytes())).map_err(|error| format!("{error:#}"))
}

fn sign(policy: &Policy, message: &[u8]) -> Result<Vec<u8>, String> {
    policy.wallet_message(message.to_vec(), Some(&GENESIS)).map_err(|error| error.to_string())
}

fn call(name: &str, arguments: Value) -> DecodedCall {
    DecodedCall { name: CallName::find(name).unwrap(), arguments }
}

fn check(policy: &Policy, call: &DecodedCall) -> Result<Operation, String> {
    let checked = policy.wallet_weights(call).and_then(|()| policy.wallet_call(call, &[NetUid(1)]));
    checked.map_err(|error| error.to_string())
}

#[test]
fn texts_of_subnets_are_signed_as_they_are() {
    let hash = "ab".repeat(32);
    for text in [
        format!("1798201070000000000.{ALICE}.{BOB}.0b5d8c1e.{hash}"),
        "1798201070000000000.None.None.0b5d8c1e".to_owned(),
        format!("{hash}.0b5d8c1e.1798201070000."),
        format!("1798201070000.0.{BOB}"),
        format!("{ALICE}:1798201070:login"),
        "1798201070".to_owned(),
        ALICE.to_owned(),
        "mycelium-subnet login".to_owned(),
        String::new(),
    ] {
        assert_eq!(sign(&Policy::default(), text.as_bytes()).unwrap(), text.as_bytes(), "{text}");
    }
}

#[test]
fn only_bytes_with_the_form_of_a_payload_are_wrapped() {
    let is_wrapped = |message: &[u8]| sign(&Policy::default(), message).unwrap() != message;
    for (length, expected) in [(31, false), (32, true), (64, false), (71, false), (72, true), (256, true), (257, false)]
    {
        assert_eq!(is_wrapped(&vec![0; length]), expected, "{length}");
    }
    assert!(!is_wrapped(&[1; 100]));
    assert!(!is_wrapped(&[OPEN, &[0; 100], CLOSE].concat()));
    assert!(is_wrapped(&[OPEN, &[1; 17], CLOSE].concat()), "32 bytes can be a hash");
}

#[test]
fn statements_of_mycelium_are_refused_wrapped_or_not() {
    let others =
        ["mycelium-store-token-v1:", "mycelium-store-envelope-v1:", "mycelium:message:v1:app:", "mycelium-new-v2"];
    for prefix in OWN_STATEMENTS.iter().map(|(prefix, _)| *prefix).chain(others) {
        for text in [format!("{prefix}x"), format!("<Bytes><Bytes>{prefix}x</Bytes></Bytes>")] {
            let error = sign(&Policy::default(), text.as_bytes()).unwrap_err();
            assert!(error.contains("statement of Mycelium"), "{text}: {error}");
        }
    }
}

#[test]
fn policy_narrows_messages_and_its_errors_do_not_quote_them() {
    let policy = parse(&json!({"message_patterns": [r"\d{10}", "login:.*"], "message_bytes_max": 20})).unwrap();
    sign(&policy, b"1798201070").unwrap();
    sign(&policy, b"login:a\nb").unwrap();
    assert_eq!(
        sign(&policy, b"1798201070.secret").unwrap_err(),
        "message: `17` bytes match no pattern of the signer policy: add one to `message_patterns`"
    );
    assert!(sign(&policy, b"login:0123456789abcdef").unwrap_err().contains("maximum of the signer policy (20)"));
    sign(&parse(&json!({"message_patterns": []})).unwrap(), b"").unwrap_err();
}

#[test]
fn policy_cannot_name_a_call_that_moves_funds() {
    for (file, part) in [
        (json!({"other_calls": [{"name": "Balances.transfer_keep_alive"}]}), "cannot be signed by a sidecar"),
        (json!({"other_calls": [{"name": "SubtensorModule.add_stake"}]}), "cannot be signed by a sidecar"),
        (json!({"other_calls": [{"name": "Utility.batch"}]}), "cannot be signed by a sidecar"),
        (json!({"other_calls": [{"name": "SubtensorModule.set_weights"}]}), "allow it in `calls`"),
        (json!({"other_calls": [{"name": "Contracts.call"}]}), "other_calls[0].contract: `` is required"),
        (json!({"other_calls": [{"name": "System.remark", "contract": BOB}]}), "only allowed there"),
        (json!({"message_patterns": ["a)|(b"]}), "message_patterns: `a)|(b` is not a regular expression"),
    ] {
        let error = parse(&file).unwrap_err();
        assert!(error.contains(part), "{error}");
    }
}

#[test]
fn calls_must_name_the_own_subnet_only() {
    let policy = Policy::default();
    let batch =
        |netuids: Value| check(&policy, &call("SubtensorModule.batch_set_weights", json!({"netuids": netuids})));
    assert_eq!(batch(json!([1, 1])), Ok(Operation::Weights));
    assert!(batch(json!([1, 2])).unwrap_err().starts_with("netuid: `2` in SubtensorModule.batch_set_weights"));
    assert!(batch(json!([])).unwrap_err().contains("names no subnet"));
    assert!(batch(json!([{"unknown": 1}])).unwrap_err().contains("names no subnet"));
}

#[test]
fn contract_calls_need_their_contract_and_carry_no_value() {
    let policy = parse(&json!({"other_calls": [{"name": "Contracts.call", "contract": BOB}]})).unwrap();
    let to = |dest: Value, value: Value| call("Contracts.call", json!({"dest": dest, "value": value}));
    assert_eq!(check(&policy, &to(json!({"Id": BOB}), json!(0))), Ok(Operation::Other));
    for (policy, call, part) in [
        (&Policy::default(), to(json!({"Id": BOB}), json!(0)), "add it to `other_calls`"),
        (&policy, to(json!({"Id": BOB}), json!(1)), "would transfer funds"),
        (&policy, to(json!({"Id": BOB}), json!(u128::MAX.to_string())), "would transfer funds"),
        (&policy, to(json!({"Id": ALICE}), json!(0)), "is not a contract of the signer policy"),
        (&policy, to(json!({"Index": 1}), json!(0)), "is not a contract of the signer policy"),
    ] {
        let error = check(policy, &call).unwrap_err();
        assert!(error.contains(part), "{error}");
    }
}

#[test]
fn limits_for_weights_apply_and_refuse_what_they_cannot_read() {
    let policy = parse(&json!({"weights": {"max_share": 0.5}})).unwrap();
    let plain =
        |weights| call("SubtensorModule.set_weights", json!({"netuid": 1, "dests": [0, 1], "weights": weights}));
    let commit = call("SubtensorModule.commit_timelocked_weights", json!({"netuid": 1, "commit": "0x00"}));
    check(&policy, &plain([1, 1])).unwrap();
    assert!(check(&policy, &plain([1, 9])).unwrap_err().contains("maximum share"));
    assert!(check(&policy, &commit).unwrap_err().contains("remove `weights` from the policy"));
    check(&Policy::default(), &commit).unwrap();
}

#[test]
fn calls_have_distinct_names() {
    let names: std::collections::BTreeSet<_> = CALLS.iter().map(|known| known.call).collect();
    assert_eq!(names.len(), CALLS.len());
}

proptest! {
    #[test]
    fn remote_signer_signs_what_a_sidecar_sends_and_nothing_that_it_wraps(
        message in prop_oneof![vec(any::<u8>(), 0..300), vec(0_u8..3, 0..300), vec(any::<u8>(), 32)],
    ) {
        let policy = Policy::default();
        let signed = sign(&policy, &message).unwrap();
        prop_assert!(policy.signed_wallet_message(&signed).is_ok());
        prop_assert_eq!(policy.signed_wallet_message(&message).is_ok(), signed == message);
    }
}
