//! Fiber's encrypted requests (`fiber.encrypted`, unchanged since 0.0.2) and the key exchange before them.
//!
//! The receiver publishes an RSA key. The sender creates a symmetric key, encrypts it with the RSA key, and gives it a
//! uuid. Request bodies are then Fernet tokens of this symmetric key, and the headers sign
//! `{nonce}:{miner_hotkey}:{uuid}`.
//!
//! # Weaknesses of Fiber and how this module avoids them
//! - **The encrypted symmetric key is not signed**, so an attacker between the peers can replace it. The uuid is
//!   signed, and the sender chooses it. Mycelium's uuid is the prefix [`BOUND_PREFIX`] and a hash of the symmetric key
//!   and the public key. If a uuid has this prefix, the receiver checks the hash. Fiber's receivers treat the uuid as
//!   any other string.
//! - **The public key is not signed.** Mycelium's receivers also sign the two fields that Fiber reads. A signature is
//!   valid for two minutes.
//! - **The body is not signed**, so a recorded body could be sent again with the headers of a later request. The
//!   receiver therefore applies the time window of nonces to tokens, and accepts the nonce inside the body only once.
//! - **Expired keys stay valid** until Fiber's next cleanup. This module checks the age of a key at each use. It keeps
//!   keys in memory only. Fiber encrypts its key file with a constant, which protects nothing.
//! - **The number of keys is not limited.** Here, each hotkey has at most [`KEYS_PER_HOTKEY`], and a new key replaces
//!   the oldest.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rand::CryptoRng;
use rsa::pkcs8::{DecodePrivateKey, DecodePublicKey, EncodePrivateKey, EncodePublicKey, LineEnding};
use rsa::sha2::Sha256 as OaepHash;
use rsa::traits::PublicKeyParts;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use sidecar_util::{Hotkey, ValueError};
use zeroize::Zeroizing;

use super::auth_error::AuthError;
use super::fernet::SymmetricKey;
use super::nonce::FIBER_WINDOW;
use super::plain::{MINER_HOTKEY, NONCE, SIGNATURE, VALIDATOR_HOTKEY};
use super::signatures::SignedMessage;
use super::{Header, Sign, SignError, UnixTime, parse_signature, plain, signature_text};
use crate::sync::Mutex;

/// Header with the name of the symmetric key.
pub const SYMMETRIC_KEY_UUID: &str = "symmetric-key-uuid";

/// URL path of the receiver's public key.
pub const PUBLIC_ENCRYPTION_KEY_PATH: &str = "/public-encryption-key";

/// URL path to which the sender sends the encrypted symmetric key.
pub const EXCHANGE_SYMMETRIC_KEY_PATH: &str = "/exchange-symmetric-key";

/// Response body of a successful exchange.
pub const EXCHANGED: &str = r#"{"status":"Symmetric key exchanged successfully"}"#;

/// Lifetime of a symmetric key: 18,000 seconds, as in Fiber.
pub const KEY_TTL: Duration = Duration::from_hours(5);

/// Maximum number of symmetric keys of one hotkey. Each process of a validator needs one.
pub const KEYS_PER_HOTKEY: usize = 16;

/// Maximum number of symmetric keys of all hotkeys: enough for every neuron of a full subnet.
pub const KEYS_MAX: usize = 16 * 256;

/// Maximum length of a uuid. Fiber's uuids have 64 characters, Mycelium's 80.
pub const UUID_BYTES_MAX: usize = 128;

/// Maximum size of an exchange request. A normal body is an object with one field of 344 characters.
pub const EXCHANGE_BYTES_MAX: u64 = 4096;

/// Size of the receiver's RSA key, the same as in Fiber's servers. Fiber's clients accept any size.
const RSA_BITS: usize = 2048;

/// Prefix of the text that a receiver's hotkey signs to vouch for its RSA public key. The time in seconds and the RSA
/// key follow.
pub const STATEMENT_PREFIX: &str = "mycelium-public-key-v1\n";

/// Prefix of a uuid that contains a hash of its symmetric key.
pub const BOUND_PREFIX: &str = "mycelium-key-v1.";

/// Returns the headers of an encrypted request in Fiber's order. The exchange request also needs a `Content-Type`.
///
/// # Errors
/// The signing key is not available.
pub async fn headers(sign: &dyn Sign, receiver: &Hotkey, nonce: &str, uuid: &str) -> Result<Vec<Header>, SignError> {
    let receiver = receiver.to_string();
    let signature = sign.sign(plain::message(nonce, &receiver, Some(uuid)).as_bytes()).await?;
    Ok(vec![
        (SYMMETRIC_KEY_UUID, uuid.to_owned()),
        (VALIDATOR_HOTKEY, sign.hotkey().to_string()),
        (MINER_HOTKEY, receiver),
        (NONCE, nonce.to_owned()),
        (SIGNATURE, signature_text(&signature)),
    ])
}

/// Response body of [`PUBLIC_ENCRYPTION_KEY_PATH`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PublicKeyBody {
    /// RSA key in PEM format.
    pub public_key: String,
    /// Time of the response in seconds since 1970.
    pub timestamp: f64,
    /// Hotkey of the receiver. Fiber's receivers omit it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hotkey: Option<Hotkey>,
    /// Signature of the time and the RSA key by the hotkey, so that an attacker between the peers cannot replace the key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signature: Option<String>,
}

impl PublicKeyBody {
    /// Returns whether the hotkey `receiver` signed the RSA key within two minutes of `now`. Fiber's receivers never
    /// sign, so `false` is not always an error.
    pub fn is_signed_by(&self, receiver: &Hotkey, now: UnixTime) -> bool {
        let signature = self.signature.as_deref().and_then(parse_signature);
        signature.is_some_and(|signature| {
            self.time().distance(now) <= FIBER_WINDOW
                && SignedMessage::new(receiver, self.statement(), &signature).is_valid_in_any_algorithm()
        })
    }

    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "other times are outside the window")]
    fn time(&self) -> UnixTime {
        UnixTime::from_secs(self.timestamp as u64)
    }

    /// The signed text.
    fn statement(&self) -> Vec<u8> {
        format!("{STATEMENT_PREFIX}{}\n{}", self.time().secs(), self.public_key).into_bytes()
    }
}

/// Returns the time in the text that a receiver signs to vouch for its RSA public key, or `None` for any other text.
pub fn statement_time(text: &str) -> Option<UnixTime> {
    let (secs, _) = text.strip_prefix(STATEMENT_PREFIX)?.split_once('\n')?;
    secs.parse().ok().map(UnixTime::from_secs)
}

/// Request body of [`EXCHANGE_SYMMETRIC_KEY_PATH`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExchangeBody {
    /// The symmetric key, encrypted with RSA-OAEP and SHA-256, in standard base64.
    pub encrypted_symmetric_key: String,
}

/// A new symmetric key with the request that sends it to a receiver.
#[derive(Debug)]
#[expect(missing_docs, reason = "the field names are clear")]
pub struct Offer {
    pub key: SymmetricKey,
    pub uuid: String,
    pub body: ExchangeBody,
}

/// Creates a symmetric key for the receiver with this public key.
///
/// # Errors
/// The public key is invalid.
pub fn offer(public_key_pem: &str, random: &mut impl CryptoRng) -> Result<Offer, ValueError> {
    let key = SymmetricKey::generate(random);
    let uuid = bound_uuid(&key, public_key_pem);
    let body = wrap(public_key_pem, key.bytes(), random)?;
    Ok(Offer { key, uuid, body })
}

/// Encrypts a symmetric key like Fiber's clients.
///
/// # Errors
/// The public key is invalid.
pub fn wrap(public_key_pem: &str, key: &[u8], random: &mut impl CryptoRng) -> Result<ExchangeBody, ValueError> {
    let wrong = |expected: &str| ValueError::new("public_key", public_key_pem, expected);
    let public = rsa::PublicKey::from_public_key_pem(public_key_pem)
        .map_err(|_| wrong("is not an RSA public key in PEM format: request the key again"))?;
    if public.n().bits_precision() < 2048 {
        return Err(wrong("is an RSA key of less than 2048 bits: the receiver must use a longer key"));
    }
    let wrapped = public
        .oaep_encrypt_with_rng::<OaepHash, _>(random, key)
        .map_err(|_| wrong("cannot encrypt a symmetric key: request the public key again"))?;
    Ok(ExchangeBody { encrypted_symmetric_key: STANDARD.encode(wrapped) })
}

/// Returns a uuid that is bound to the symmetric key and to the public key that encrypts it.
pub fn bound_uuid(key: &SymmetricKey, public_key_pem: &str) -> String {
    let hash = Sha256::new()
        .chain_update(BOUND_PREFIX)
        .chain_update(key.bytes())
        .chain_update(public_key_pem.trim())
        .finalize();
    format!("{BOUND_PREFIX}{}", hex::encode(hash))
}

/// The receiver's RSA key. Every process creates a new one.
pub struct KeyExchange {
    private: rsa::PrivateKey,
    pem: String,
}

impl std::fmt::Debug for KeyExchange {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("KeyExchange(..)")
    }
}

impl KeyExchange {
    /// Creates a key. This takes up to one second of CPU time.
    ///
    /// # Errors
    /// No primes were found. This does not happen with a working random number generator.
    pub fn generate(random: &mut impl CryptoRng) -> Result<Self, rsa::Error> {
        let private = rsa::PrivateKey::new(random, RSA_BITS)?;
        let pem = private.as_public_key().to_public_key_pem(LineEnding::LF).map_err(|_| rsa::Error::Internal)?;
        Ok(Self { private, pem })
    }

    /// Parses an existing private key.
    ///
    /// # Errors
    /// The text is not a valid key. The error does not contain the text.
    pub fn from_pkcs8_pem(pem: &str) -> Result<Self, ValueError> {
        let wrong = || ValueError::new("private key", "(hidden)", "is not an RSA key in PKCS#8 PEM format");
        let private = rsa::PrivateKey::from_pkcs8_pem(pem).map_err(|_| wrong())?;
        let pem = private.as_public_key().to_public_key_pem(LineEnding::LF).map_err(|_| wrong())?;
        Ok(Self { private, pem })
    }

    /// Encodes the private key, so that several processes of a receiver can share it.
    ///
    /// # Errors
    /// The key cannot be encoded. This does not happen with a valid key.
    pub fn to_pkcs8_pem(&self) -> Result<Zeroizing<String>, rsa::Error> {
        let text = self.private.to_pkcs8_pem(LineEnding::LF).map_err(|_| rsa::Error::Internal)?;
        Ok(Zeroizing::new(text.to_string()))
    }

    /// Returns the public key, with which senders encrypt symmetric keys.
    pub fn public_key_pem(&self) -> &str {
        &self.pem
    }

    /// Returns the signed response to a request for the public key.
    ///
    /// # Errors
    /// The signing key is not available.
    #[expect(clippy::cast_precision_loss, reason = "Fiber's timestamp is a float")]
    pub async fn public_key(&self, sign: &dyn Sign, now: UnixTime) -> Result<PublicKeyBody, SignError> {
        let mut body = PublicKeyBody {
            public_key: self.pem.clone(),
            timestamp: now.millis() as f64 / 1e3,
            hotkey: Some(sign.hotkey()),
            signature: None,
        };
        body.signature = Some(signature_text(&sign.sign(&body.statement()).await?));
        Ok(body)
    }

    /// Decrypts the symmetric key in the body of an exchange. The caller has verified the headers with this `uuid`.
    ///
    /// # Errors
    /// The body or the key in it is invalid.
    pub fn unwrap(&self, body: &[u8], uuid: &str) -> Result<SymmetricKey, AuthError> {
        let body: ExchangeBody = serde_json::from_slice(body).map_err(|_| AuthError::MalformedBody {
            field: "encrypted_symmetric_key",
            expected: "is missing: send {\"encrypted_symmetric_key\": \"(base64)\"}",
        })?;
        let wrapped = STANDARD.decode(body.encrypted_symmetric_key.trim()).map_err(|_| AuthError::Undecryptable)?;
        let bytes = self.private.oaep_decrypt::<OaepHash>(&wrapped).map_err(|_| AuthError::Undecryptable)?;
        let bytes = Zeroizing::new(bytes);
        let key = bytes.as_slice().try_into().map_err(|_| AuthError::KeyLength(bytes.len()))?;
        let key = SymmetricKey::new(key);
        if uuid.starts_with(BOUND_PREFIX) && uuid != bound_uuid(&key, &self.pem) {
            return Err(AuthError::UnboundKey);
        }
        Ok(key)
    }
}

/// The symmetric keys that senders have exchanged.
#[derive(Debug, Default)]
pub struct SymmetricKeys {
    state: Mutex<HeldKeys>,
}

#[derive(Debug, Default)]
struct HeldKeys {
    /// Keys of each hotkey, the oldest first.
    keys: HashMap<Hotkey, VecDeque<HeldKey>>,
    total: usize,
}

#[derive(Debug)]
struct HeldKey {
    uuid: String,
    key: SymmetricKey,
    expires: UnixTime,
}

impl SymmetricKeys {
    /// Creates an empty store.
    pub fn new() -> Self {
        Self::default()
    }

    /// Stores a key for [`KEY_TTL`]. If the hotkey has too many keys, the new key replaces the oldest one.
    ///
    /// # Errors
    /// [`AuthError::TooManyKeys`] if the store is full. A hotkey never replaces the keys of other hotkeys.
    pub fn insert(&self, hotkey: &Hotkey, uuid: &str, key: SymmetricKey, now: UnixTime) -> Result<(), AuthError> {
        let mut state = self.state.lock();
        if state.total >= KEYS_MAX {
            state.drop_expired(now);
        }
        let HeldKeys { keys, total } = &mut *state;
        let of_hotkey = keys.entry(*hotkey).or_default();
        let before = of_hotkey.len();
        of_hotkey.retain(|held| held.uuid != uuid && held.expires > now);
        while of_hotkey.len() >= KEYS_PER_HOTKEY {
            of_hotkey.pop_front();
        }
        *total -= before - of_hotkey.len();
        if *total >= KEYS_MAX {
            if of_hotkey.is_empty() {
                keys.remove(hotkey);
            }
            return Err(AuthError::TooManyKeys);
        }
        of_hotkey.push_back(HeldKey { uuid: uuid.to_owned(), key, expires: now.plus(KEY_TTL) });
        *total += 1;
        Ok(())
    }

    /// Returns a key that has not expired.
    ///
    /// # Errors
    /// [`AuthError::NoSymmetricKey`]. Clients then exchange a new key.
    pub fn get(&self, hotkey: &Hotkey, uuid: &str, now: UnixTime) -> Result<SymmetricKey, AuthError> {
        let state = self.state.lock();
        let held = state.keys.get(hotkey).and_then(|keys| keys.iter().find(|held| held.uuid == uuid));
        held.filter(|held| held.expires > now).map(|held| held.key.clone()).ok_or(AuthError::NoSymmetricKey)
    }

    /// Number of stored keys, including expired ones that are not dropped yet.
    pub fn len(&self) -> usize {
        self.state.lock().total
    }

    /// Whether the store is empty.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl HeldKeys {
    fn drop_expired(&mut self, now: UnixTime) {
        self.keys.retain(|_, keys| {
            keys.retain(|held| held.expires > now);
            !keys.is_empty()
        });
        self.total = self.keys.values().map(VecDeque::len).sum();
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use rand::SeedableRng;
    use rand::rngs::StdRng;

    use super::*;
    use crate::handshake::tests::{key, ready};

    /// A key for all tests, because creating one is slow.
    pub(crate) fn exchange() -> &'static KeyExchange {
        static EXCHANGE: std::sync::LazyLock<KeyExchange> =
            std::sync::LazyLock::new(|| KeyExchange::generate(&mut StdRng::seed_from_u64(1)).unwrap());
        &EXCHANGE
    }

    fn random() -> StdRng {
        StdRng::seed_from_u64(2)
    }

    fn body(offer: &ExchangeBody) -> Vec<u8> {
        serde_json::to_vec(offer).unwrap()
    }

    const NOW: UnixTime = UnixTime::from_secs(1_000_000);

    #[test]
    fn receiver_decrypts_the_offered_key() {
        let offer = offer(exchange().public_key_pem(), &mut random()).unwrap();
        assert_eq!(offer.body.encrypted_symmetric_key.len(), 344, "the same length as in Fiber");
        let unwrapped = exchange().unwrap(&body(&offer.body), &offer.uuid).unwrap();
        assert_eq!(unwrapped.bytes(), offer.key.bytes());
    }

    #[test]
    fn malformed_exchanges_get_4xx_where_fiber_returns_500() {
        let pem = exchange().public_key_pem();
        let short = wrap(pem, &[1; 31], &mut random()).unwrap();
        assert_eq!(exchange().unwrap(&body(&short), "uuid").unwrap_err(), AuthError::KeyLength(31));
        let blob = |text: &str| body(&ExchangeBody { encrypted_symmetric_key: text.to_owned() });
        for bad in ["", "%%%", "AAAA", "AAA", &STANDARD.encode([7; 256]), &STANDARD.encode([0xff; 256])] {
            assert_eq!(exchange().unwrap(&blob(bad), "uuid").unwrap_err(), AuthError::Undecryptable, "{bad}");
        }
        for bad in [&b""[..], b"{}", b"[]", b"{\"encrypted_symmetric_key\": 1}", b"\xff"] {
            assert_eq!(exchange().unwrap(bad, "uuid").unwrap_err().reason(), "malformed_body");
        }
    }

    #[test]
    fn fiber_5_3_3_replaced_symmetric_key_is_rejected() {
        let pem = exchange().public_key_pem();
        let offer = offer(pem, &mut random()).unwrap();
        let replaced = wrap(pem, &[7; 32], &mut random()).unwrap();
        assert_eq!(exchange().unwrap(&body(&replaced), &offer.uuid).unwrap_err(), AuthError::UnboundKey);
        // A replaced public key is detected too: the uuid contains a hash of the key that the sender received.
        let attacker = KeyExchange::generate(&mut random()).unwrap();
        let offer = super::offer(attacker.public_key_pem(), &mut random()).unwrap();
        let forwarded = wrap(pem, offer.key.bytes(), &mut random()).unwrap();
        assert_eq!(exchange().unwrap(&body(&forwarded), &offer.uuid).unwrap_err(), AuthError::UnboundKey);
        // Fiber's own uuids are not bound to a key and are accepted.
        assert!(exchange().unwrap(&body(&replaced), &"ab".repeat(32)).is_ok());
    }

    #[test]
    fn receiver_signs_its_public_key() {
        let receiver = key(1);
        let response = ready(exchange().public_key(&receiver, NOW));
        assert!(response.is_signed_by(&receiver.hotkey(), NOW));
        assert!(!response.is_signed_by(&key(2).hotkey(), NOW));
        let another = KeyExchange::generate(&mut random()).unwrap().public_key_pem().to_owned();
        assert!(!PublicKeyBody { public_key: another, ..response.clone() }.is_signed_by(&receiver.hotkey(), NOW));
        // An old response is refused, with its own time and with another one.
        let later = NOW.plus(FIBER_WINDOW * 2);
        assert!(!response.is_signed_by(&receiver.hotkey(), later));
        let timestamp = response.timestamp + 2.0 * FIBER_WINDOW.as_secs_f64();
        assert!(!PublicKeyBody { timestamp, ..response.clone() }.is_signed_by(&receiver.hotkey(), later));
        assert!(!PublicKeyBody { signature: None, ..response }.is_signed_by(&receiver.hotkey(), NOW));
        let fibers = r#"{"public_key": "pem", "timestamp": 1764000000.5}"#;
        assert_eq!(serde_json::from_str::<PublicKeyBody>(fibers).unwrap().hotkey, None);
    }

    #[test]
    fn invalid_public_keys_are_rejected() {
        for bad in ["", "-----BEGIN PUBLIC KEY-----\nAAAA\n-----END PUBLIC KEY-----\n", "hunter2"] {
            let error = offer(bad, &mut random()).unwrap_err().to_string();
            assert!(error.starts_with("public_key: `") && error.contains("RSA public key"), "{error}");
        }
    }

    #[test]
    fn expired_key_is_rejected_before_the_next_cleanup() {
        let keys = SymmetricKeys::new();
        let hotkey = key(1).hotkey();
        keys.insert(&hotkey, "a", SymmetricKey::new(&[1; 32]), NOW).unwrap();
        assert!(keys.get(&hotkey, "a", NOW.plus(KEY_TTL).minus(Duration::from_secs(1))).is_ok());
        assert_eq!(keys.get(&hotkey, "a", NOW.plus(KEY_TTL)).unwrap_err(), AuthError::NoSymmetricKey);
        assert_eq!(keys.get(&key(2).hotkey(), "a", NOW).unwrap_err(), AuthError::NoSymmetricKey);
    }

    #[test]
    fn fiber_5_3_5_number_of_symmetric_keys_is_limited() {
        let keys = SymmetricKeys::new();
        let one = || SymmetricKey::new(&[1; 32]);
        let hotkey = |id: usize| -> Hotkey {
            let mut bytes = [0; 32];
            bytes[..8].copy_from_slice(&(id as u64).to_le_bytes());
            bytes.into()
        };
        for uuid in 0..=KEYS_PER_HOTKEY {
            keys.insert(&hotkey(0), &uuid.to_string(), one(), NOW).unwrap();
        }
        assert_eq!(keys.len(), KEYS_PER_HOTKEY);
        assert!(keys.get(&hotkey(0), "0", NOW).is_err() && keys.get(&hotkey(0), "1", NOW).is_ok());
        for id in 1..=KEYS_MAX - KEYS_PER_HOTKEY {
            keys.insert(&hotkey(id), "a", one(), NOW).unwrap();
        }
        assert_eq!(keys.len(), KEYS_MAX);
        assert_eq!(keys.insert(&hotkey(9999), "a", one(), NOW).unwrap_err(), AuthError::TooManyKeys);
        assert!(keys.get(&hotkey(1), "a", NOW).is_ok(), "a full store keeps the keys of other hotkeys");
        keys.insert(&hotkey(1), "b", one(), NOW).unwrap_err();
        keys.insert(&hotkey(0), "new", one(), NOW).unwrap();
        keys.insert(&hotkey(9999), "a", one(), NOW.plus(KEY_TTL)).unwrap();
        assert_eq!(keys.len(), 1);
    }
}
