use std::time::Duration;

use http::{HeaderName, HeaderValue};
use sidecar_util::{Tao, random};

use super::*;
use crate::handshake::fernet::SymmetricKey;
use crate::handshake::tests::{TestKey, key, ready};
use crate::handshake::{Header, body_hash, encrypted};

const START: UnixTime = UnixTime::from_secs(1_764_000_000);
const BODY: &[u8] = br#"{"hi": "there"}"#;
const LINE: Request<'static> = Request { method: "POST", target: "/v1/chat?a=b", body_hash: None };

fn sender() -> TestKey {
    key(1)
}

fn own() -> Hotkey {
    key(2).hotkey()
}

fn receiver() -> Receiver {
    receiver_with(ReceiverRules::default())
}

fn receiver_with(rules: ReceiverRules) -> Receiver {
    Receiver::spawn(&own(), rules, 1, START)
}

fn now() -> UnixTime {
    START.plus(Duration::from_secs(10))
}

fn map(headers: &[Header]) -> HeaderMap {
    let pair = |(name, value): &Header| (name.parse::<HeaderName>().unwrap(), HeaderValue::from_str(value).unwrap());
    headers.iter().map(pair).collect()
}

fn nonce() -> String {
    crate::handshake::nonce::fiber_nonce(now(), &mut random::generator())
}

fn headers(scheme: Scheme, receiver: &Hotkey) -> HeaderMap {
    map(&match scheme {
        Scheme::Plain => ready(plain::headers(&sender(), receiver, &nonce(), Some(BODY))),
        Scheme::Encrypted => ready(encrypted::headers(&sender(), receiver, &nonce(), "uuid")),
        Scheme::Btauth => {
            let hash = body_hash(BODY);
            ready(btauth::headers(&sender(), receiver, Request { body_hash: Some(&hash), ..LINE }, now()))
        }
        Scheme::Dendrite => dendrite_headers(&receiver.to_string(), "uuid", EMPTY_HASH),
        Scheme::Epistula => epistula_headers(&receiver.to_string(), "uuid"),
    })
}

fn dendrite_headers(receiver: &str, uuid: &str, hash: &str) -> Vec<Header> {
    let (hotkey, nonce) = (sender().hotkey().to_string(), now().nanos().to_string());
    let signature = sender().sign(dendrite::message(&nonce, &hotkey, receiver, uuid, hash).as_bytes());
    vec![
        (dendrite::HOTKEY, hotkey),
        (dendrite::RECEIVER, receiver.to_owned()),
        (dendrite::NONCE, nonce),
        (dendrite::UUID, uuid.to_owned()),
        (dendrite::FIELDS_HASH, hash.to_owned()),
        (dendrite::SIGNATURE, crate::handshake::signature_text(&signature)),
    ]
}

fn epistula_headers(receiver: &str, uuid: &str) -> Vec<Header> {
    let millis = now().millis().to_string();
    let signature = sender().sign(epistula::message(&body_hash(BODY), uuid, &millis, receiver).as_bytes());
    vec![
        (epistula::HOTKEY, sender().hotkey().to_string()),
        (epistula::RECEIVER, receiver.to_owned()),
        (epistula::TIMESTAMP, millis),
        (epistula::UUID, uuid.to_owned()),
        (epistula::SIGNATURE, crate::handshake::signature_text(&signature)),
    ]
}

async fn prove_at(
    receiver: &Receiver,
    headers: &HeaderMap,
    line: Request<'_>,
    body: &[u8],
    now: UnixTime,
) -> Result<Proof, AuthError> {
    let claim = Claim::read_any(headers).map_err(|(_, error)| error)?;
    let hash = body_hash(body);
    let request = Request { body_hash: (!body.is_empty()).then_some(&*hash), ..line };
    receiver.prove(&claim, request, now).await
}

async fn prove(receiver: &Receiver, headers: &HeaderMap) -> Result<Proof, AuthError> {
    prove_at(receiver, headers, LINE, BODY, now()).await
}

#[tokio::test]
async fn every_scheme_accepts_a_request_once() {
    let receiver = receiver();
    for scheme in Scheme::ALL {
        let headers = headers(scheme, &own());
        let proof = prove(&receiver, &headers).await.unwrap();
        assert_eq!(proof, Proof { sender: sender().hotkey(), scheme });
        assert_eq!(prove(&receiver, &headers).await, Err(AuthError::Nonce(NonceProblem::Used)), "{scheme:?}");
    }
}

#[tokio::test]
async fn fiber_5_3_1_replayed_request_is_rejected_at_any_time() {
    let receiver = receiver();
    for scheme in Scheme::ALL {
        let headers = headers(scheme, &own());
        prove(&receiver, &headers).await.unwrap();
        for later in 1..400 {
            let at = now().plus(Duration::from_secs(later));
            let error = prove_at(&receiver, &headers, LINE, BODY, at).await.unwrap_err();
            assert!(matches!(error, AuthError::Nonce(_)), "{scheme:?} after {later} s: {error}");
        }
    }
}

#[tokio::test]
async fn fiber_5_3_2_forged_requests_store_no_nonces() {
    let receiver = receiver();
    for scheme in Scheme::ALL {
        for _ in 0..50 {
            let mut headers = headers(scheme, &own());
            let name = match scheme {
                Scheme::Btauth => btauth::SIGNATURE,
                Scheme::Plain | Scheme::Encrypted => SIGNATURE,
                Scheme::Dendrite => dendrite::SIGNATURE,
                Scheme::Epistula => epistula::SIGNATURE,
            };
            let forged = crate::handshake::signature_text(&key(9).sign(b"forged"));
            headers.insert(name, forged.parse().unwrap());
            assert_eq!(prove(&receiver, &headers).await, Err(AuthError::Signature));
        }
    }
    assert!(receiver.fiber_nonces.is_empty() && receiver.btauth_nonces.is_empty() && receiver.other_nonces.is_empty());
}

#[tokio::test]
async fn fiber_5_3_3_every_scheme_rejects_requests_for_another_receiver() {
    let receiver = receiver();
    for scheme in Scheme::ALL {
        let headers = headers(scheme, &key(3).hotkey());
        assert_eq!(prove(&receiver, &headers).await, Err(AuthError::ForeignReceiver), "{scheme:?}");
    }
}

#[tokio::test]
async fn fiber_5_3_3_btauth_signs_every_part_of_the_request() {
    let receiver = receiver();
    let valid = headers(Scheme::Btauth, &own());
    for line in [
        Request { method: "PUT", ..LINE },
        Request { target: "/v1/other?a=b", ..LINE },
        Request { target: "/v1/chat?a=c", ..LINE },
        Request { target: "/v1/chat", ..LINE },
        Request { target: "/v1/ch%61t?a=b", ..LINE },
    ] {
        assert_eq!(prove_at(&receiver, &valid, line, BODY, now()).await, Err(AuthError::Signature), "{line:?}");
    }
    assert_eq!(prove_at(&receiver, &valid, LINE, b"other", now()).await, Err(AuthError::Signature));
    assert_eq!(prove_at(&receiver, &valid, LINE, b"", now()).await, Err(AuthError::Signature));
    for (name, value) in [
        (btauth::HOTKEY, key(3).hotkey().to_string()),
        (btauth::NONCE, (now().nanos() + 1).to_string()),
        (btauth::CRYPTO, "ed25519".to_owned()),
    ] {
        assert_eq!(prove(&receiver, &with(&valid, name, &value)).await, Err(AuthError::Signature), "{name}");
    }
    prove(&receiver, &valid).await.unwrap();
}

/// Returns the headers with one changed value.
fn with(headers: &HeaderMap, name: &'static str, value: &str) -> HeaderMap {
    let mut headers = headers.clone();
    headers.insert(name, value.parse().unwrap());
    headers
}

/// The headers of a `btauth/1` request without a receiver.
fn unbound() -> HeaderMap {
    let (sender, hash) = (sender(), body_hash(BODY));
    let request = Request { body_hash: Some(&hash), ..LINE };
    let text = btauth::message(request, CryptoType::Sr25519, now(), &sender.hotkey().to_string(), None);
    let signature = crate::handshake::signature_text(&sender.sign(text.as_bytes()));
    let mut headers = with(&headers(Scheme::Btauth, &own()), btauth::SIGNATURE, &signature);
    headers.remove(btauth::RECEIVER);
    headers
}

#[tokio::test]
async fn btauth_time_window_is_10_seconds_back_and_2_seconds_ahead() {
    let second = Duration::from_secs(1);
    for (clock, accepted) in [
        (now().plus(10 * second), true),
        (now().plus(10 * second).plus(Duration::from_nanos(1)), false),
        (now().minus(2 * second), true),
        (now().minus(2 * second).minus(Duration::from_nanos(1)), false),
    ] {
        let result = prove_at(&receiver(), &headers(Scheme::Btauth, &own()), LINE, BODY, clock).await;
        assert_eq!(result.is_ok(), accepted, "{clock:?}: {result:?}");
        assert!(accepted || result == Err(AuthError::Nonce(NonceProblem::OutsideWindow)));
    }
    let patient = receiver_with(ReceiverRules { age_max: 60 * second, ..ReceiverRules::default() });
    prove_at(&patient, &headers(Scheme::Btauth, &own()), LINE, BODY, now().plus(60 * second)).await.unwrap();
}

#[tokio::test]
async fn btauth_nonce_has_one_spelling() {
    let valid = headers(Scheme::Btauth, &own());
    let digits = valid[btauth::NONCE].to_str().unwrap().to_owned();
    let underscored = format!("{}_{}", &digits[..4], &digits[4..]);
    for bad in [&format!("0{digits}"), &format!("+{digits}"), &underscored, "", "-1", "1.5", "99999999999999999999"] {
        let error = Claim::read(&with(&valid, btauth::NONCE, bad)).unwrap_err().1;
        assert_eq!((error.status(Scheme::Btauth), error.reason()), (401, "malformed_header"), "{bad}");
    }
}

#[tokio::test]
async fn btauth_algorithm_can_be_a_name_in_any_case_or_a_number() {
    for name in ["sr25519", "SR25519", "1"] {
        prove(&receiver(), &with(&headers(Scheme::Btauth, &own()), btauth::CRYPTO, name)).await.unwrap();
    }
    let claim = |name| Claim::read(&with(&headers(Scheme::Btauth, &own()), btauth::CRYPTO, name));
    assert_eq!(claim("0").unwrap().crypto, CryptoType::Ed25519);
    for unknown in ["", "2", "ecdsa", "hashed"] {
        assert_eq!(claim(unknown).unwrap_err().1.reason(), "malformed_header", "{unknown}");
    }
}

#[tokio::test]
async fn btauth_signature_can_have_upper_case_digits_and_no_prefix() {
    let valid = headers(Scheme::Btauth, &own());
    let digits = valid[btauth::SIGNATURE].to_str().unwrap()[2..].to_owned();
    for spelling in [digits.clone(), digits.to_uppercase(), format!("0x{}", digits.to_uppercase())] {
        prove(&receiver(), &with(&valid, btauth::SIGNATURE, &spelling)).await.unwrap();
    }
    for bad in [format!("0X{digits}"), digits[2..].to_owned(), format!("{digits}00"), "zz".repeat(64)] {
        let error = Claim::read(&with(&valid, btauth::SIGNATURE, &bad)).unwrap_err().1;
        assert_eq!((error.status(Scheme::Btauth), error.reason()), (401, "malformed_header"), "{bad}");
    }
}

#[tokio::test]
async fn btauth_sender_must_be_an_address_with_prefix_42() {
    let valid = headers(Scheme::Btauth, &own());
    // //Alice with the prefix of Polkadot, and as hex.
    let polkadot = "15oF4uVJwmo4TdGW7VfQxNLavjCXviqxT9S1MgbjMNHr6Sp5";
    let hex = format!("0x{}", hex::encode(sender().hotkey().as_bytes()));
    for bad in [polkadot, &hex, "5Grw"] {
        let error = Claim::read(&with(&valid, btauth::HOTKEY, bad)).unwrap_err().1;
        assert_eq!((error.status(Scheme::Btauth), error.reason()), (401, "malformed_header"), "{bad}");
    }
}

#[tokio::test]
async fn btauth_request_without_a_receiver_is_accepted_only_if_the_rules_allow_it() {
    assert_eq!(prove(&receiver(), &unbound()).await, Err(AuthError::ForeignReceiver));
    let open = receiver_with(ReceiverRules { accept_unbound: true, ..ReceiverRules::default() });
    prove(&open, &unbound()).await.unwrap();
    assert_eq!(prove(&open, &unbound()).await, Err(AuthError::Nonce(NonceProblem::Used)));
    // The receiver is part of the signed text, so nobody can remove or change it.
    let mut removed = headers(Scheme::Btauth, &own());
    removed.remove(btauth::RECEIVER);
    assert_eq!(prove(&open, &removed).await, Err(AuthError::Signature));
    let other = key(3).hotkey().to_string();
    assert_eq!(prove(&open, &with(&unbound(), btauth::RECEIVER, &other)).await, Err(AuthError::ForeignReceiver));
}

#[tokio::test]
async fn btauth_checks_receiver_time_signature_and_replay_in_this_order() {
    let receiver = receiver();
    let valid = headers(Scheme::Btauth, &own());
    prove(&receiver, &valid).await.unwrap();
    let late = now().plus(Duration::from_secs(11));
    let forged = crate::handshake::signature_text(&key(9).sign(b"forged"));
    let mut all_wrong = with(&valid, btauth::SIGNATURE, &forged);
    all_wrong.insert(btauth::RECEIVER, key(3).hotkey().to_string().parse().unwrap());
    assert_eq!(prove_at(&receiver, &all_wrong, LINE, BODY, late).await, Err(AuthError::ForeignReceiver));
    let forged = with(&valid, btauth::SIGNATURE, &forged);
    let stale = Err(AuthError::Nonce(NonceProblem::OutsideWindow));
    assert_eq!(prove_at(&receiver, &forged, LINE, BODY, late).await, stale);
    assert_eq!(prove(&receiver, &forged).await, Err(AuthError::Signature));
    assert_eq!(prove(&receiver, &valid).await, Err(AuthError::Nonce(NonceProblem::Used)));
}

#[tokio::test]
async fn text_signed_by_a_wallet_is_never_a_btauth_request() {
    // Wallets and `POST /v1/sign` sign any text as `<Bytes>text</Bytes>`.
    let (sender, hash) = (sender(), body_hash(BODY));
    let request = Request { body_hash: Some(&hash), ..LINE };
    let address = sender.hotkey().to_string();
    let text = btauth::message(request, CryptoType::Sr25519, now(), &address, Some(&own().to_string()));
    let signature = crate::handshake::signature_text(&sender.sign(format!("<Bytes>{text}</Bytes>").as_bytes()));
    let headers = with(&headers(Scheme::Btauth, &own()), btauth::SIGNATURE, &signature);
    assert_eq!(prove(&receiver(), &headers).await, Err(AuthError::Signature));
}

#[tokio::test]
async fn signature_is_valid_in_one_of_fibers_schemes_only() {
    // An attacker holds back a plain request. Its signature names a symmetric key that the attacker could exchange.
    let plain = headers(Scheme::Plain, &own());
    let exchange = with(&plain, SYMMETRIC_KEY_UUID, &body_hash(BODY));
    let accepted = |scheme: Scheme| Err(AuthError::OtherFiberScheme { accepted: scheme.name() });
    assert_eq!(prove(&receiver(), &exchange).await, accepted(Scheme::Plain));
    prove(&receiver(), &plain).await.unwrap();
    let encrypted = || receiver_with(ReceiverRules { fiber_scheme: Scheme::Encrypted, ..ReceiverRules::default() });
    let error = prove(&encrypted(), &plain).await.unwrap_err();
    assert_eq!((Err(error.clone()), error.status(Scheme::Plain)), (accepted(Scheme::Encrypted), 401));
    prove(&encrypted(), &exchange).await.unwrap();
    // These texts differ, so every receiver accepts them.
    let get = map(&ready(plain::headers(&sender(), &own(), &nonce(), None)));
    prove_at(&encrypted(), &get, Request { method: "GET", ..LINE }, b"", now()).await.unwrap();
    prove(&receiver(), &headers(Scheme::Encrypted, &own())).await.unwrap();
}

#[tokio::test]
async fn fiber_5_3_6_malformed_signatures_and_tokens_get_4xx() {
    let receiver = receiver();
    let valid = headers(Scheme::Plain, &own());
    let signature = valid[SIGNATURE].to_str().unwrap().to_owned();
    for bad in ["0x", "nonsense", "0x12", "0xzz", &signature[..100], &format!("{signature}00")] {
        let mut changed = valid.clone();
        changed.insert(SIGNATURE, bad.parse().unwrap());
        assert_eq!(prove(&receiver, &changed).await.unwrap_err().status(Scheme::Plain), 401, "{bad}");
    }
    let mut without_prefix = valid;
    without_prefix.insert(SIGNATURE, signature.trim_start_matches("0x").parse().unwrap());
    prove(&receiver, &without_prefix).await.unwrap();

    receiver.symmetric_keys().insert(&sender().hotkey(), "uuid", SymmetricKey::new(&[5; 32]), now()).unwrap();
    let claim = Claim::read(&headers(Scheme::Encrypted, &own())).unwrap();
    for bad in [&b""[..], b"gAAAAA", b"\xff\xff", &[b'A'; 500]] {
        let error = receiver.decrypt(&claim, bad, now()).unwrap_err();
        assert!(matches!(error, AuthError::Token(_)) && error.status(Scheme::Encrypted) == 400, "{error}");
    }
}

#[tokio::test]
async fn fiber_5_3_7_one_of_many_concurrent_duplicates_is_accepted() {
    let receiver = receiver();
    let headers = headers(Scheme::Plain, &own());
    let all = (0..64).map(|_| prove(&receiver, &headers));
    let results = futures::future::join_all(all).await;
    assert_eq!(results.iter().filter(|result| result.is_ok()).count(), 1);
}

#[tokio::test]
async fn get_request_signs_its_body_only_if_it_has_one() {
    let receiver = receiver();
    let get = Request { method: "GET", ..LINE };
    let signed = |body: Option<&[u8]>| map(&ready(plain::headers(&sender(), &own(), &nonce(), body)));
    prove_at(&receiver, &signed(None), get, b"", now()).await.unwrap();
    assert_eq!(prove_at(&receiver, &signed(None), get, BODY, now()).await, Err(AuthError::Signature));
    prove_at(&receiver, &signed(Some(BODY)), get, BODY, now()).await.unwrap();
    prove_at(&receiver, &signed(Some(b"")), LINE, b"", now()).await.unwrap();
    assert_eq!(prove_at(&receiver, &signed(None), LINE, b"", now()).await, Err(AuthError::Signature));
}

#[tokio::test]
async fn tampered_body_is_rejected_if_the_scheme_signs_it() {
    let receiver = receiver();
    for scheme in [Scheme::Plain, Scheme::Btauth] {
        let headers = headers(scheme, &own());
        assert_eq!(prove_at(&receiver, &headers, LINE, b"tampered", now()).await, Err(AuthError::Signature));
    }
}

#[tokio::test]
async fn encrypted_body_is_accepted_once_even_with_new_headers() {
    let receiver = receiver();
    let key = SymmetricKey::new(&[5; 32]);
    let started = UnixTime::now();
    let (hotkey, now) = (sender().hotkey(), UnixTime::now());
    receiver.symmetric_keys().insert(&hotkey, "uuid", key.clone(), started).unwrap();
    let body_nonce = crate::handshake::nonce::fiber_nonce(now, &mut random::generator());
    let token = key.encrypt(format!(r#"{{"hi": "there", "nonce": "{body_nonce}"}}"#).as_bytes());
    let claim = Claim::read(&headers(Scheme::Encrypted, &own())).unwrap();
    assert!(receiver.decrypt(&claim, token.as_bytes(), now).is_ok());
    let again = receiver.decrypt(&claim, token.as_bytes(), now).unwrap_err();
    assert_eq!(again, AuthError::Nonce(NonceProblem::Used));
    // Other clients send bodies without a nonce, or use the field `nonce` for something else.
    for body in [r#"{"hi": "there"}"#, r#"{"nonce": 5}"#, r#"{"nonce": "mine"}"#, "no JSON"] {
        let token = key.encrypt(body.as_bytes());
        assert_eq!(receiver.decrypt(&claim, token.as_bytes(), now).unwrap(), body.as_bytes());
    }
    let unknown = Claim { uuid: Some("other".into()), ..claim };
    assert_eq!(receiver.decrypt(&unknown, token.as_bytes(), now).unwrap_err(), AuthError::NoSymmetricKey);
}

#[tokio::test]
async fn changed_parts_invalidate_dendrite_and_epistula_requests() {
    let (receiver, later) = (receiver(), now().plus(Duration::from_secs(1)));
    for (scheme, name, value) in [
        (Scheme::Dendrite, dendrite::HOTKEY, key(3).hotkey().to_string()),
        (Scheme::Dendrite, dendrite::NONCE, later.nanos().to_string()),
        (Scheme::Dendrite, dendrite::UUID, "other".to_owned()),
        (Scheme::Dendrite, dendrite::FIELDS_HASH, body_hash(BODY)),
        (Scheme::Epistula, epistula::HOTKEY, key(3).hotkey().to_string()),
        (Scheme::Epistula, epistula::TIMESTAMP, later.millis().to_string()),
        (Scheme::Epistula, epistula::UUID, "other".to_owned()),
    ] {
        let changed = with(&headers(scheme, &own()), name, &value);
        assert_eq!(prove(&receiver, &changed).await, Err(AuthError::Signature), "{name}");
    }
    let valid = headers(Scheme::Epistula, &own());
    assert_eq!(prove_at(&receiver, &valid, LINE, b"other", now()).await, Err(AuthError::Signature));
}

#[tokio::test]
async fn requests_of_one_moment_differ_by_their_uuid_only() {
    let (receiver, own) = (receiver(), own().to_string());
    for uuid in ["a", "b"] {
        prove(&receiver, &map(&dendrite_headers(&own, uuid, EMPTY_HASH))).await.unwrap();
        prove(&receiver, &map(&epistula_headers(&own, uuid))).await.unwrap();
    }
    let respelled = with(&map(&epistula_headers(&own, "a")), epistula::TIMESTAMP, &format!("+0{}", now().millis()));
    assert_eq!(prove(&receiver, &respelled).await, Err(AuthError::Nonce(NonceProblem::Used)));
}

#[tokio::test]
async fn dendrite_and_epistula_requests_have_a_window_of_at_least_120_seconds() {
    for scheme in [Scheme::Dendrite, Scheme::Epistula] {
        let claim = Claim::read_any(&headers(scheme, &own())).unwrap();
        let accepts = |age_max, at| {
            let rules = ReceiverRules { age_max: Duration::from_secs(age_max), ..ReceiverRules::default() };
            receiver_with(rules).check(&claim, at).is_ok()
        };
        let after = |secs| now().plus(Duration::from_secs(secs));
        let before = |secs| now().minus(Duration::from_secs(secs));
        assert!(accepts(10, after(120)) && accepts(10, before(120)) && accepts(300, after(300)));
        assert!(!accepts(10, after(121)) && !accepts(300, before(121)) && !accepts(300, after(301)));
    }
}

#[tokio::test]
async fn epistula_request_without_a_receiver_is_accepted_only_if_the_rules_allow_it() {
    let unbound = map(&epistula_headers("", "uuid"));
    assert_eq!(prove(&receiver(), &unbound).await, Err(AuthError::ForeignReceiver));
    let open = receiver_with(ReceiverRules { accept_unbound: true, ..ReceiverRules::default() });
    prove(&open, &unbound).await.unwrap();
    let mut removed = map(&epistula_headers(&key(3).hotkey().to_string(), "other"));
    removed.remove(epistula::RECEIVER);
    assert_eq!(prove(&open, &removed).await, Err(AuthError::Signature));
}

#[tokio::test]
async fn signature_of_an_axons_response_is_never_a_dendrite_request() {
    // The caller chooses all parts of this text except the time and the last one, which is the uuid of the Axon.
    let response = dendrite_headers(&own().to_string(), "chosen", "0b9ad3a6-e2c1-11f0-8de9-0242ac120002");
    let error = prove(&receiver(), &map(&response)).await.unwrap_err();
    assert!(matches!(error, AuthError::MalformedHeader { header: dendrite::FIELDS_HASH, .. }), "{error}");
}

#[test]
fn malformed_dendrite_and_epistula_headers_are_named() {
    for (scheme, name, value) in [
        (Scheme::Dendrite, dendrite::HOTKEY, "None"),
        (Scheme::Dendrite, dendrite::NONCE, "1.5"),
        (Scheme::Dendrite, dendrite::UUID, "a.b"),
        (Scheme::Dendrite, dendrite::SIGNATURE, ""),
        (Scheme::Epistula, epistula::VERSION, "1"),
        (Scheme::Epistula, epistula::TIMESTAMP, "1764000000.5"),
        (Scheme::Epistula, epistula::UUID, &"a".repeat(65)),
    ] {
        let (found, error) = Claim::read_any(&with(&headers(scheme, &own()), name, value)).unwrap_err();
        assert_eq!((found, error.status(found)), (scheme, 401));
        assert!(error.to_string().starts_with(&format!("header `{name}`")), "{error}");
    }
}

#[test]
fn native_schemes_take_precedence() {
    for other in [Scheme::Dendrite, Scheme::Epistula] {
        assert_eq!(Claim::read(&headers(other, &own())).unwrap_err().0, Scheme::Plain);
        let mut both = HeaderMap::new();
        for native in [Scheme::Plain, Scheme::Encrypted, Scheme::Btauth] {
            both = headers(other, &own());
            both.extend(headers(native, &own()));
            assert_eq!(Claim::read_any(&both).unwrap().scheme, native);
        }
        both.remove(btauth::SIGNATURE);
        assert_eq!(Claim::read_any(&both).unwrap_err().0, Scheme::Btauth);
    }
}

#[test]
fn error_names_the_missing_or_duplicated_header() {
    let read_error = |headers: &HeaderMap| Claim::read(headers).unwrap_err();
    let names = vec!["validator-hotkey", "signature", "miner-hotkey", "nonce"];
    assert_eq!(read_error(&HeaderMap::new()), (Scheme::Plain, AuthError::MissingHeaders(names)));
    let mut headers = headers(Scheme::Encrypted, &own());
    headers.remove(NONCE);
    assert_eq!(read_error(&headers), (Scheme::Encrypted, AuthError::MissingHeaders(vec!["nonce"])));
    headers.append(NONCE, HeaderValue::from_static("1_a"));
    headers.append(NONCE, HeaderValue::from_static("2_b"));
    assert_eq!(read_error(&headers).1.reason(), "malformed_header");
    headers.insert(NONCE, HeaderValue::from_bytes(b"\xff").unwrap());
    assert_eq!(read_error(&headers).1.status(Scheme::Encrypted), 422);
    headers.insert(NONCE, HeaderValue::from_static("1_a"));
    headers.insert(SYMMETRIC_KEY_UUID, HeaderValue::from_str(&"a".repeat(129)).unwrap());
    assert_eq!(read_error(&headers).1.status(Scheme::Encrypted), 422);
    let mut btauth = self::headers(Scheme::Btauth, &own());
    btauth.insert(btauth::VERSION, HeaderValue::from_static("2"));
    let expected = "is not `1`, the only supported version";
    let version = AuthError::MalformedHeader { header: btauth::VERSION, expected };
    assert_eq!(read_error(&btauth), (Scheme::Btauth, version));
    btauth.remove(btauth::NONCE);
    let missing = AuthError::MissingHeaders(vec![btauth::NONCE]);
    assert_eq!((missing.status(Scheme::Btauth), read_error(&btauth)), (401, (Scheme::Btauth, missing)));
}

#[test]
fn sender_without_stake_gets_fibers_error() {
    let verification = VerifyBody {
        hotkey: own(),
        verified: false,
        reason: EntryReason::BelowMinimumStake,
        uid: Some(Uid(3)),
        stake: Tao::from_rao(10_000_000_000),
        minimum_stake: Tao::ZERO,
        block: 1,
        cached: false,
    };
    assert_eq!(admit(&verification).unwrap_err().detail(), "Insufficient stake of 10.0 ");
    assert_eq!(admit(&VerifyBody { uid: None, ..verification.clone() }), Err(AuthError::UnknownHotkey));
    let no_permit = VerifyBody { reason: EntryReason::NoValidatorPermit, ..verification.clone() };
    assert_eq!(admit(&no_permit), Err(AuthError::NoPermit));
    assert_eq!(admit(&VerifyBody { verified: true, ..verification }), Ok(Uid(3)));
}
