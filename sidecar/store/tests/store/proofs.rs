//! Generates or checks `docs/proofs.json`, which contains sample authorship proofs for people who implement the
//! verification in `docs/store-access.md`.

#![expect(clippy::unwrap_used, clippy::panic, reason = "a failed helper fails the test")]

use ed25519_dalek::{Signer as _, SigningKey};
use rand_core::{CryptoRng, RngCore};
use schnorrkel::context::attach_rng;
use schnorrkel::{ExpansionMode, MiniSecretKey, signing_context};
use serde_json::{Value, json};
use sidecar_store::access::{Observation, next};
use sidecar_store::envelope::{Certificate, Envelope};
use sidecar_store::keyspace::{Operation, Put};
use sidecar_store::proof::{ProofError, check};
use sidecar_store::{Command, ReplicatedState, Reply};
use sidecar_util::Hotkey;
use sidecar_util::proof::{AuthorBody, ValueProof};

const GROUP: &str = "0b6c2a1e";

/// Signatures of sr25519 contain random numbers. With these, they are the same each time.
struct NoRandomness;

impl CryptoRng for NoRandomness {}

impl RngCore for NoRandomness {
    fn next_u32(&mut self) -> u32 {
        0
    }

    fn next_u64(&mut self) -> u64 {
        0
    }

    fn fill_bytes(&mut self, bytes: &mut [u8]) {
        bytes.fill(0);
    }

    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), rand_core::Error> {
        bytes.fill(0);
        Ok(())
    }
}

/// A store after these values were written in one envelope.
fn written(hotkey: Hotkey, sign: impl Fn(&[u8]) -> [u8; 64], values: &[(&[u8], &[u8])]) -> ReplicatedState {
    let mut observation = Observation { group: GROUP.into(), ..Observation::default() };
    observation.access.owners.push(hotkey);
    let mut state = ReplicatedState::default();
    state.apply(Command::ReplaceAccess(next(None, &observation).unwrap()));
    let process = SigningKey::from_bytes(&[3; 32]);
    let (key, generation) = (process.verifying_key().to_bytes(), 5);
    let signature = sign(&Certificate::statement(GROUP, generation, &key)).to_vec();
    state.apply(Command::Certify(Certificate { hotkey, key, generation, signature }));
    let put = |(key, value): &(&[u8], &[u8])| Put { key: key.to_vec(), value: value.to_vec(), ..Put::default() };
    let commands = values.iter().map(|value| Operation::Put(put(value)).into()).collect();
    match state.apply(Command::Envelope(Envelope::new(GROUP, hotkey, &process, 9, commands))) {
        Reply::Envelope(Ok(_)) => state,
        reply => panic!("{reply:?}"),
    }
}

fn proven(state: &ReplicatedState, key: &[u8]) -> AuthorBody {
    state.keyspace().author(key).unwrap()
}

fn vectors() -> Vec<Value> {
    let sr25519 = MiniSecretKey::from_bytes(&[1; 32]).unwrap().expand_to_keypair(ExpansionMode::Ed25519);
    let alice = Hotkey::from(sr25519.public.to_bytes());
    let sign = |message: &[u8]| {
        sr25519.sign(attach_rng(signing_context(b"substrate").bytes(message), NoRandomness)).to_bytes()
    };
    let ed25519 = SigningKey::from_bytes(&[2; 32]);
    let bob = Hotkey::from(ed25519.verifying_key().to_bytes());

    let alone = proven(&written(alice, sign, &[(b"shared/jobs/1", b"hello")]), b"shared/jobs/1");
    let names: Vec<String> = (0..18).map(|number| format!("shared/{number}")).collect();
    let many: Vec<(&[u8], &[u8])> = names.iter().map(|name| (name.as_bytes(), &b"\x00\xff"[..])).collect();
    let many = written(bob, |message| ed25519.sign(message).to_bytes(), &many);
    let (first, last) = (proven(&many, b"shared/0"), proven(&many, b"shared/17"));

    let mut vectors = Vec::new();
    let mut add = |case: &str, body: &AuthorBody, expected: Result<Hotkey, ProofError>| {
        assert_eq!(check(body), expected, "{case}");
        vectors.push(json!({"case": case, "author": expected.ok(), "response": body}));
    };
    add("one value in the envelope, sr25519 hotkey", &alone, Ok(alice));
    add("first of 18 values, ed25519 hotkey", &first, Ok(bob));
    add("last of 18 values", &last, Ok(bob));
    let other = |change: &dyn Fn(&mut ValueProof)| {
        let mut body = last.clone();
        change(body.proof.as_mut().unwrap());
        body
    };
    add("other value", &AuthorBody { value: "aGVsbG8=".into(), ..last.clone() }, Err(ProofError::OtherValue));
    add("other key", &AuthorBody { key: first.key.clone(), ..last.clone() }, Err(ProofError::OtherValue));
    add("value without a signature", &AuthorBody { proof: None, ..last.clone() }, Err(ProofError::Unsigned));
    add("other sequence", &other(&|proof| proof.sequence += 1), Err(ProofError::Signature));
    add("other group", &other(&|proof| proof.group.push('0')), Err(ProofError::Signature));
    add("other hotkey", &other(&|proof| proof.hotkey = alice), Err(ProofError::Signature));
    add("other generation", &other(&|proof| proof.generation += 1), Err(ProofError::Certificate));
    let certificate = alone.proof.as_ref().unwrap().certificate.clone();
    add(
        "certificate of another hotkey",
        &other(&|proof| proof.certificate.clone_from(&certificate)),
        Err(ProofError::Certificate),
    );
    add("step with three digests", &other(&|proof| drop(proof.path[0].pop())), Err(ProofError::Malformed("path")));
    vectors
}

#[test]
fn published_proofs_are_current() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/proofs.json");
    let mut found = Value::from(vectors());
    // The order depends on how `serde_json` was built.
    found.sort_all_objects();
    let found = serde_json::to_string_pretty(&found).unwrap() + "\n";
    #[expect(clippy::disallowed_methods, reason = "a setting of the test")]
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(path, &found).unwrap();
    }
    let expected = std::fs::read_to_string(path).unwrap_or_default();
    assert!(found == expected, "{path} is not current: run this test with UPDATE_GOLDEN=1");
}
