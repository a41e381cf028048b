//! Tests the request schemes against independent implementations, in both directions.
//!
//! The tests verify the requests in these files:
//!
//! - `vectors/btauth.json`: requests from Bittensor SDK 11.3.0.
//! - `vectors/fiber.json`: requests from a Fiber client, written by `vectors/generate.py`.
//! - `vectors/dendrite.json`: requests from a Dendrite and an Epistula client, written by `vectors/dendrite.py`.
//!
//! With `UPDATE_GOLDEN=1`, the tests write this crate's requests to `vectors/mycelium.json`, which
//! `generate.py --check` verifies. Because sr25519 signatures are randomised, the tests verify them instead of
//! comparing them with the file.

#![expect(clippy::unwrap_used, reason = "clippy treats helpers of integration tests as production code")]

use std::path::PathBuf;
use std::time::Duration;

use async_trait::async_trait;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures::FutureExt;
use http::{HeaderMap, HeaderName, HeaderValue};
use rand::SeedableRng;
use rand::rngs::StdRng;
use schnorrkel::{ExpansionMode, Keypair, MiniSecretKey};
use serde_json::{Value, json};
use sidecar_peer::handshake::encrypted::{self, KeyExchange};
use sidecar_peer::handshake::fernet::SymmetricKey;
use sidecar_peer::handshake::nonce::FIBER_WINDOW;
use sidecar_peer::handshake::receiver::{Claim, Receiver, ReceiverRules};
use sidecar_peer::handshake::record::PeerRecord;
use sidecar_peer::handshake::{
    CryptoType, Header, Request, Scheme, Sign, SignError, UnixTime, body_hash, btauth, plain,
};
use sidecar_util::http::NodeKind;
use sidecar_util::{BlockHash, Hotkey, NetUid};

struct Key(Keypair);

fn key(id: u8) -> Key {
    Key(MiniSecretKey::from_bytes(&[id; 32]).unwrap().expand_to_keypair(ExpansionMode::Ed25519))
}

#[async_trait]
impl Sign for Key {
    fn hotkey(&self) -> Hotkey {
        self.0.public.to_bytes().into()
    }

    async fn sign(&self, message: &[u8]) -> Result<[u8; 64], SignError> {
        Ok(self.0.sign_simple(b"substrate", message).to_bytes())
    }
}

/// Result of a signature with a key in this process, which is never pending.
fn ready<T>(signed: impl Future<Output = Result<T, SignError>>) -> T {
    signed.now_or_never().unwrap().unwrap()
}

struct Ed25519Key(ed25519_dalek::SigningKey);

#[async_trait]
impl Sign for Ed25519Key {
    fn hotkey(&self) -> Hotkey {
        self.0.verifying_key().to_bytes().into()
    }

    fn crypto(&self) -> CryptoType {
        CryptoType::Ed25519
    }

    async fn sign(&self, message: &[u8]) -> Result<[u8; 64], SignError> {
        Ok(ed25519_dalek::Signer::sign(&self.0, message).to_bytes())
    }
}

fn path(name: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/vectors").join(name)
}

fn vectors(name: &str) -> Value {
    serde_json::from_slice(&std::fs::read(path(name)).unwrap()).unwrap()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}

fn headers(value: &Value) -> HeaderMap {
    let pairs = value.as_array().unwrap().iter();
    pairs
        .map(|pair| (text(&pair[0]).parse::<HeaderName>().unwrap(), HeaderValue::from_str(text(&pair[1])).unwrap()))
        .collect()
}

fn names(value: &Value) -> Vec<&str> {
    value.as_array().unwrap().iter().map(|pair| text(&pair[0])).collect()
}

fn at(vectors: &Value) -> UnixTime {
    UnixTime::from_secs(vectors["second"].as_u64().unwrap())
}

fn receiver(hotkey: &Hotkey, rules: ReceiverRules, now: UnixTime) -> Receiver {
    Receiver::spawn(hotkey, rules, 1, now.minus(Duration::from_mins(1)))
}

async fn prove(
    receiver: &Receiver,
    headers: &HeaderMap,
    (method, target): (&str, &str),
    body: &[u8],
    now: UnixTime,
) -> Claim {
    let claim = Claim::read_any(headers).unwrap();
    let hash = body_hash(body);
    let request = Request { method, target, body_hash: (!body.is_empty()).then_some(&*hash) };
    let proof = receiver.prove(&claim, request, now).await.unwrap();
    assert_eq!((proof.sender, proof.scheme), (claim.sender, claim.scheme));
    claim
}

#[tokio::test]
async fn btauth_requests_of_the_bittensor_sdk_are_accepted() {
    let vectors = vectors("btauth.json");
    assert_eq!(vectors.as_array().unwrap().len(), 4);
    for vector in vectors.as_array().unwrap() {
        let header = |name: &str| vector["headers"][name].as_str();
        let pairs: Value =
            vector["headers"].as_object().unwrap().iter().map(|(name, value)| json!([name, value])).collect();
        let now = btauth::parse_nonce(header(btauth::NONCE).unwrap()).unwrap();
        // The last vector has no receiver, and any receiver may accept it.
        let own = header(btauth::RECEIVER).map_or(key(2).hotkey(), |receiver| receiver.parse().unwrap());
        let rules = ReceiverRules { accept_unbound: header(btauth::RECEIVER).is_none(), ..ReceiverRules::default() };
        let body = hex::decode(text(&vector["body_hex"])).unwrap();
        let line = (text(&vector["method"]), text(&vector["target"]));
        let claim = prove(&receiver(&own, rules, now), &headers(&pairs), line, &body, now).await;
        assert!(text(&vector["signer"]).ends_with(claim.crypto.name()));

        let hash = body_hash(&body);
        let request = Request { method: line.0, target: line.1, body_hash: Some(&hash) };
        let (sender, receiver) = (claim.sender.to_string(), claim.receiver.as_deref());
        let message = btauth::message(request, claim.crypto, now, &sender, receiver);
        assert_eq!(message.len() as u64, vector["signed_len"].as_u64().unwrap());
        assert_eq!(body_hash(message.as_bytes()), text(&vector["signed_sha256"]));
    }
}

#[tokio::test]
async fn dendrite_and_epistula_requests_are_accepted() {
    let vectors = vectors("dendrite.json");
    let (now, cases) = (at(&vectors), vectors["cases"].as_array().unwrap());
    let receiver = receiver(&key(2).hotkey(), ReceiverRules { accept_unbound: true, ..ReceiverRules::default() }, now);
    assert_eq!(cases.len(), 7);
    for case in cases {
        let pairs = case["headers"].as_object().unwrap().iter().map(|(name, value)| json!([name, value])).collect();
        let claim = prove(&receiver, &headers(&pairs), ("POST", "/any"), text(&case["body"]).as_bytes(), now).await;
        assert_eq!(claim.scheme.name(), case["scheme"]);
        assert_eq!(claim.crypto.name(), case["algorithm"]);
        assert_eq!(claim.sender.to_string(), case["sender"]);
    }
}

#[tokio::test]
async fn plain_requests_of_a_fiber_client_are_accepted() {
    let vectors = vectors("fiber.json");
    assert_eq!(vectors["validator"], key(1).hotkey().to_string(), "the same seed gives the same key");
    let (now, cases) = (at(&vectors), vectors["plain"].as_array().unwrap());
    let receiver = receiver(&key(2).hotkey(), ReceiverRules::default(), now);
    assert!(cases.len() >= 9 && cases.iter().any(|case| case["wrapped"] == true));
    for case in cases {
        let body = STANDARD.decode(text(&case["body"])).unwrap();
        let method = text(&case["method"]);
        let claim = prove(&receiver, &headers(&case["headers"]), (method, "/any"), &body, now).await;
        assert_eq!(claim.scheme, Scheme::Plain);
        let hash = body_hash(&body);
        let hash = (method == "POST").then_some(&*hash);
        assert_eq!(plain::message(&claim.nonce, &claim.receiver.unwrap(), hash), text(&case["message"]));
    }
}

#[tokio::test]
async fn encrypted_requests_of_a_fiber_client_are_accepted() {
    let vectors = vectors("fiber.json");
    let now = at(&vectors);
    let exchange = KeyExchange::from_pkcs8_pem(text(&vectors["encrypted"]["private_key"])).unwrap();
    assert_eq!(exchange.public_key_pem(), text(&vectors["encrypted"]["public_key"]), "the same PEM, byte for byte");
    let rules = ReceiverRules { fiber_scheme: Scheme::Encrypted, ..ReceiverRules::default() };
    let receiver = receiver(&key(2).hotkey(), rules, now);
    for case in vectors["encrypted"]["cases"].as_array().unwrap() {
        let claim = prove(&receiver, &headers(&case["headers"]), ("POST", "/any"), b"any", now).await;
        let uuid = claim.uuid.clone().unwrap();
        let key = exchange.unwrap(text(&case["exchange"]).as_bytes(), &uuid).unwrap();
        assert_eq!(*key.to_standard_text(), text(&case["symmetric_key"]));
        assert_eq!(*key.to_url_safe_text(), text(&case["symmetric_key_urlsafe"]));
        receiver.symmetric_keys().insert(&claim.sender, &uuid, key, now).unwrap();
        let content = receiver.decrypt(&claim, text(&case["token"]).as_bytes(), now).unwrap();
        assert_eq!(content, text(&case["content"]).as_bytes());
    }
}

fn to_json(headers: &[Header]) -> Value {
    headers.iter().map(|(name, value)| json!([name, value])).collect()
}

/// Creates one set of requests with this crate.
fn generate() -> Value {
    let (sender, receiver) = (key(1), key(2));
    let own = receiver.hotkey();
    let now = UnixTime::from_secs(1_764_000_000);
    let mut random = StdRng::seed_from_u64(5);
    let pem = vectors("fiber.json")["encrypted"]["public_key"].clone();
    let bodies: [Option<&[u8]>; 4] =
        [Some(br#"{"hi": "there"}"#), Some(b""), None, Some("{\"a\":\"世界\"}".as_bytes())];
    let plain: Vec<Value> = bodies
        .iter()
        .map(|body| {
            let nonce = sidecar_peer::handshake::nonce::fiber_nonce(now, &mut random);
            json!({"headers": to_json(&ready(plain::headers(&sender, &own, &nonce, *body))), "body": body.map(|body| STANDARD.encode(body))})
        })
        .collect();
    let encrypted: Vec<Value> = (0..2)
        .map(|_| {
            let offer = encrypted::offer(text(&pem), &mut random).unwrap();
            let nonce = sidecar_peer::handshake::nonce::fiber_nonce(now, &mut random);
            let content = "{\"hi\": \"there\"}";
            json!({
                "headers": to_json(&ready(encrypted::headers(&sender, &own, &nonce, &offer.uuid))),
                "exchange": serde_json::to_string(&offer.body).unwrap(),
                "symmetric_key": *offer.key.to_standard_text(),
                "content": content,
                "token": offer.key.encrypt(content.as_bytes()),
            })
        })
        .collect();
    let ed25519 = Ed25519Key(ed25519_dalek::SigningKey::from_bytes(&[3; 32]));
    let requests: [(&dyn Sign, _, _, &[u8]); 4] = [
        (&sender, "POST", "/v1/chat?model=a&stream=1", b"\x00\xffbody"),
        (&sender, "GET", "/", b""),
        (&sender, "DELETE", "/a%20b/%E4%B8%96?q=%0a", b"body"),
        (&ed25519, "POST", "/v1/chat?", b"body"),
    ];
    let btauth: Vec<Value> = (0..)
        .zip(requests)
        .map(|(i, (sign, method, target, body))| {
            let hash = body_hash(body);
            let request = Request { method, target, body_hash: Some(&hash) };
            let headers = ready(btauth::headers(sign, &own, request, now.plus(Duration::from_nanos(i))));
            json!({"method": method, "target": target, "body": STANDARD.encode(body), "headers": to_json(&headers)})
        })
        .collect();
    let record = PeerRecord {
        hotkey: own,
        netuid: NetUid(1),
        genesis_hash: Some(BlockHash([7; 32])),
        kind: NodeKind::Miner,
        version: "0.1.0".into(),
        schemes: Scheme::NATIVE.map(|scheme| scheme.name().to_owned()).to_vec(),
        consensus_address: Some("validator-a.example:9101".into()),
        time_ms: now.millis(),
        challenge: "00ff".into(),
        signature: String::new(),
    };
    let bare = PeerRecord { genesis_hash: None, consensus_address: None, kind: NodeKind::Validator, ..record.clone() };
    let records = [ready(record.signed(&receiver)), ready(bare.signed(&receiver))];
    json!({"second": now.secs(), "plain": plain, "encrypted": encrypted, "btauth": btauth, "records": records})
}

/// Removes the parts that are random by design.
fn without_randomness(mut value: Value) -> Value {
    match &mut value {
        Value::Array(items) => {
            if let [Value::String(name), Value::String(text)] = items.as_mut_slice()
                && name.to_lowercase().contains("signature")
            {
                text.clear();
            }
            for item in items {
                *item = without_randomness(item.take());
            }
        }
        Value::Object(fields) => {
            for (name, field) in fields.iter_mut() {
                let random = name.contains("signature") || name == "token" || name == "exchange";
                *field = if random { Value::Null } else { without_randomness(field.take()) };
            }
        }
        _ => {}
    }
    value
}

#[tokio::test]
async fn requests_of_this_crate_match_the_golden_file_and_are_accepted() {
    let generated = generate();
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(path("mycelium.json"), serde_json::to_string_pretty(&generated).unwrap() + "\n").unwrap();
    }
    let committed = vectors("mycelium.json");
    assert_eq!(
        without_randomness(generated),
        without_randomness(committed.clone()),
        "run the test with UPDATE_GOLDEN=1 to update the file"
    );

    let now = at(&committed);
    let receiver = receiver(&key(2).hotkey(), ReceiverRules::default(), now);
    for case in committed["plain"].as_array().unwrap() {
        let body = case["body"].as_str().map(|body| STANDARD.decode(body).unwrap());
        let method = if body.is_some() { "POST" } else { "GET" };
        prove(&receiver, &headers(&case["headers"]), (method, "/any"), &body.unwrap_or_default(), now).await;
        assert_eq!(names(&case["headers"]), ["Content-Type", "validator-hotkey", "miner-hotkey", "nonce", "signature"]);
    }
    let exchange = KeyExchange::from_pkcs8_pem(text(&vectors("fiber.json")["encrypted"]["private_key"])).unwrap();
    for case in committed["encrypted"].as_array().unwrap() {
        let claim = prove(&receiver, &headers(&case["headers"]), ("POST", "/any"), b"any", now).await;
        let key = exchange.unwrap(text(&case["exchange"]).as_bytes(), claim.uuid.as_deref().unwrap()).unwrap();
        assert_eq!(key.bytes(), SymmetricKey::parse(text(&case["symmetric_key"])).unwrap().bytes());
        // The crate always uses the current time for a token, so this time comes from the token itself.
        let token = text(&case["token"]).as_bytes();
        let created_at = u64::from_be_bytes(
            base64::engine::general_purpose::URL_SAFE.decode(token).unwrap()[1..9].try_into().unwrap(),
        );
        let content = key.decrypt(token, UnixTime::from_secs(created_at), FIBER_WINDOW).unwrap();
        assert_eq!(content, text(&case["content"]).as_bytes());
        let order = ["symmetric-key-uuid", "validator-hotkey", "miner-hotkey", "nonce", "signature"];
        assert_eq!(names(&case["headers"]), order);
    }
    for case in committed["btauth"].as_array().unwrap() {
        let body = STANDARD.decode(text(&case["body"])).unwrap();
        prove(&receiver, &headers(&case["headers"]), (text(&case["method"]), text(&case["target"])), &body, now).await;
    }
    for record in committed["records"].as_array().unwrap() {
        let bytes = serde_json::to_vec(record).unwrap();
        PeerRecord::read(&bytes, &key(2).hotkey(), "00ff", now).unwrap();
    }
}
