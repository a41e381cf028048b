//! Fuzz targets for everything that unknown clients can send to the axon: headers, tokens, encrypted keys, bodies and
//! peer records.
//!
//! The status of a rejected request must be between 400 and 429, never 500.
#![expect(clippy::unwrap_used, reason = "a panic ends a fuzz target that cannot continue")]

use std::path::PathBuf;
use std::sync::LazyLock;
use std::time::Duration;

use e2e_fuzz::Fuzz;
use http::{HeaderMap, HeaderName, HeaderValue};
use serde_json::Value;
use sidecar_peer::handshake::auth_error::AuthError;
use sidecar_peer::handshake::encrypted::{KeyExchange, PublicKeyBody};
use sidecar_peer::handshake::fernet::SymmetricKey;
use sidecar_peer::handshake::nonce::FIBER_WINDOW;
use sidecar_peer::handshake::receiver::{Claim, Receiver, ReceiverRules};
use sidecar_peer::handshake::record::PeerRecord;
use sidecar_peer::handshake::{CryptoType, Request, Scheme, UnixTime};
use sidecar_util::Hotkey;

const FUZZ: Fuzz = Fuzz { manifest_dir: env!("CARGO_MANIFEST_DIR"), cases: 2000, max_input: 4096, max_shrinks: 4096 };

/// Test vectors from which the corpus was created.
static VECTORS: LazyLock<Value> = LazyLock::new(|| {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/vectors/fiber.json");
    serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap()
});

static RUNTIME: LazyLock<tokio::runtime::Runtime> =
    LazyLock::new(|| tokio::runtime::Builder::new_multi_thread().worker_threads(1).build().unwrap());

static EXCHANGE: LazyLock<KeyExchange> =
    LazyLock::new(|| KeyExchange::from_pkcs8_pem(VECTORS["encrypted"]["private_key"].as_str().unwrap()).unwrap());

fn now() -> UnixTime {
    UnixTime::from_secs(VECTORS["second"].as_u64().unwrap())
}

fn miner() -> Hotkey {
    VECTORS["miner"].as_str().unwrap().parse().unwrap()
}

/// Symmetric key of the first test vector. The tokens in the corpus are encrypted with it.
fn key() -> SymmetricKey {
    SymmetricKey::parse(VECTORS["encrypted"]["cases"][0]["symmetric_key"].as_str().unwrap()).unwrap()
}

fn receiver() -> Receiver {
    let _runtime = RUNTIME.enter();
    Receiver::spawn(&miner(), ReceiverRules::default(), 1, now().minus(Duration::from_mins(1)))
}

fn check_rejection(error: &AuthError) {
    for scheme in Scheme::ALL {
        let body: Value = serde_json::from_slice(&error.body(scheme)).unwrap();
        assert!(!body["detail"].is_null(), "{error:?}");
        assert!((400..=429).contains(&error.status(scheme)), "{error:?}");
    }
}

/// Headers as lines of `name: value`, then an empty line and the body.
fn headers(bytes: &[u8]) {
    let mut headers = HeaderMap::new();
    let (head, body) = match bytes.windows(2).position(|pair| pair == b"\n\n") {
        Some(at) => (&bytes[..at], &bytes[at + 2..]),
        None => (bytes, &[][..]),
    };
    for line in head.split(|byte| *byte == b'\n') {
        let Some(at) = line.iter().position(|byte| *byte == b':') else { continue };
        let value = HeaderValue::from_bytes(line[at + 1..].trim_ascii());
        if let (Ok(name), Ok(value)) = (HeaderName::from_bytes(&line[..at]), value) {
            headers.append(name, value);
        }
    }
    let hash = sidecar_peer::handshake::body_hash(body);
    let request = Request { method: "POST", target: "/any", body_hash: (!body.is_empty()).then_some(&*hash) };
    let result = Claim::read_any(&headers)
        .map_err(|(_, error)| error)
        .and_then(|claim| RUNTIME.block_on(receiver().prove(&claim, request, now())));
    match result {
        Ok(proof) => assert_eq!(proof.sender.to_string(), VECTORS["validator"].as_str().unwrap()),
        Err(error) => check_rejection(&error),
    }
}

/// A Fernet token.
fn tokens(bytes: &[u8]) {
    match key().decrypt(bytes, now(), FIBER_WINDOW) {
        Ok(content) => assert_eq!(content, VECTORS["encrypted"]["cases"][0]["content"].as_str().unwrap().as_bytes()),
        Err(error) => check_rejection(&error),
    }
}

/// An encrypted symmetric key, before the base64 encoding.
fn blobs(bytes: &[u8]) {
    use base64::Engine;
    let text = base64::engine::general_purpose::STANDARD.encode(bytes);
    bodies(format!("{{\"encrypted_symmetric_key\": \"{text}\"}}").as_bytes());
}

/// JSON, used as every kind of body.
fn bodies(bytes: &[u8]) {
    if let Err(error) = EXCHANGE.unwrap(bytes, "uuid") {
        check_rejection(&error);
    }
    if let Ok(body) = serde_json::from_slice::<PublicKeyBody>(bytes) {
        let _ = body.is_signed_by(&miner(), UnixTime::now());
        let _ = sidecar_peer::handshake::encrypted::offer(&body.public_key, &mut sidecar_util::random::generator());
    }
    // The bytes as the content of a token, in which the receiver searches for a nonce.
    let (receiver, sender) = (receiver(), miner());
    receiver.symmetric_keys().insert(&sender, "uuid", key(), UnixTime::now()).unwrap();
    let claim = Claim {
        scheme: Scheme::Encrypted,
        crypto: CryptoType::Sr25519,
        sender,
        receiver: None,
        nonce: String::new(),
        time: now(),
        signature: [0; 64],
        uuid: Some("uuid".into()),
        fields_hash: None,
        address: None,
    };
    let token = key().encrypt(bytes);
    match receiver.decrypt(&claim, token.as_bytes(), UnixTime::now()) {
        Ok(content) => assert_eq!(content, bytes),
        Err(error) => check_rejection(&error),
    }
}

/// A peer record.
fn records(bytes: &[u8]) {
    if let Ok(record) = PeerRecord::read(bytes, &miner(), "00ff", now()) {
        assert_eq!((record.hotkey, record.challenge.as_str()), (miner(), "00ff"));
    }
}

e2e_fuzz::targets!(FUZZ: headers tokens blobs bodies records);

/// If every input of the corpus failed the first check, the targets would not test the later ones.
#[test]
fn corpus_passes_the_first_checks() {
    let seed = |name: &str| FUZZ.corpus(name).remove(0);
    assert!(key().decrypt(&seed("tokens"), now(), FIBER_WINDOW).is_ok());
    assert!(PeerRecord::read(&seed("records"), &miner(), "00ff", now()).is_ok());
    assert!(EXCHANGE.unwrap(&seed("bodies"), "uuid").is_ok());
}
