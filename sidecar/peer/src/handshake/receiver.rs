//! Verifies a signed request in any scheme, and returns its authenticated sender.
//!
//! The checks run in the order that `btauth/1` uses: headers, receiver, time, signature, and finally whether the nonce
//! is new. The nonce is stored last, so an unauthenticated request does not change the receiver's state. The caller
//! checks the sender's stake before the signature, because the signature is the most expensive check.

use std::collections::HashSet;
use std::net::IpAddr;
use std::time::Duration;

use http::HeaderMap;
use sidecar_util::http::{EntryReason, VerifyBody};
use sidecar_util::{Hotkey, Uid};

use super::auth_error::AuthError;
use super::encrypted::{SYMMETRIC_KEY_UUID, SymmetricKeys, UUID_BYTES_MAX};
use super::nonce::{FIBER, FIBER_WINDOW, NonceLimits, NonceProblem, NonceStore, Window, fiber_nonce_time};
use super::plain::{MINER_HOTKEY, NONCE, SIGNATURE, VALIDATOR_HOTKEY};
use super::signatures::{Signatures, SignedMessage};
use super::{CryptoType, EMPTY_HASH, Request, Scheme, UnixTime, btauth, dendrite, epistula, parse_signature, plain};
use crate::limits::network;
use crate::sync::Mutex;

/// Maximum number of senders in [`Receiver::proven`], the set whose signatures may be verified in batches. It allows
/// for 256 validators with a few addresses each. A full set is cleared, which only slows down verification.
const PROVEN_MAX: usize = 4096;

/// Maximum length of the uuid of a Dendrite or Epistula request. An ordinary one has 36 characters.
const ID_BYTES_MAX: usize = 64;

/// What the headers of a signed request claim about its sender, receiver and time, before any verification.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names of the other fields are clear")]
pub struct Claim {
    pub scheme: Scheme,
    pub crypto: CryptoType,
    pub sender: Hotkey,
    /// SS58 address of the intended receiver, as received. `btauth/1` and Epistula allow requests without one.
    pub receiver: Option<String>,
    /// Value that is unique among the sender's requests, to prevent replays. For Dendrite and Epistula, it is
    /// `{time}.{uuid}`.
    pub nonce: String,
    /// Time of the request, from the nonce.
    pub time: UnixTime,
    pub signature: [u8; 64],
    /// Name of the symmetric key that encrypts the body.
    pub uuid: Option<String>,
    /// Hash of the fields that a Dendrite signs.
    pub fields_hash: Option<String>,
    /// IP address of the client, if this process knows it.
    pub address: Option<IpAddr>,
}

/// The verified sender of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(missing_docs, reason = "the field names are clear")]
pub struct Proof {
    pub sender: Hotkey,
    pub scheme: Scheme,
}

/// Which requests a [`Receiver`] accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReceiverRules {
    /// Maximum age of `btauth/1` requests. Dendrite and Epistula requests use this or [`FIBER_WINDOW`], whichever is
    /// longer.
    pub age_max: Duration,
    /// Whether to accept `btauth/1` and Epistula requests that do not name a receiver. Such a request can be replayed
    /// once to every receiver.
    pub accept_unbound: bool,
    /// Which Fiber scheme to accept when the signed text is ambiguous: [`Scheme::Plain`] or [`Scheme::Encrypted`].
    ///
    /// A signature for a `plain` request with a body is also valid for an `encrypted` request whose key is named after
    /// the body's hash. If both were accepted, an attacker who intercepts the request could exchange a symmetric key in
    /// the sender's name. Fiber's key names look like hashes, but Mycelium's do not.
    pub fiber_scheme: Scheme,
}

impl Default for ReceiverRules {
    fn default() -> Self {
        Self { age_max: btauth::WINDOW.past, accept_unbound: false, fiber_scheme: Scheme::Plain }
    }
}

/// Verifies requests that are addressed to one hotkey.
#[derive(Debug)]
pub struct Receiver {
    hotkey: String,
    rules: ReceiverRules,
    signatures: Signatures,
    fiber_nonces: NonceStore,
    btauth_nonces: NonceStore,
    /// Nonces of Dendrite and Epistula requests.
    other_nonces: NonceStore,
    symmetric_keys: SymmetricKeys,
    /// Pairs of address and hotkey whose last signature was valid, so that their signatures may be batched. The hotkey
    /// alone is not enough, because anyone can claim any hotkey.
    proven: Mutex<HashSet<(Option<IpAddr>, Hotkey)>>,
}

impl Receiver {
    /// Creates a receiver with `workers` tasks that verify signatures. It rejects requests from before `started`.
    ///
    /// # Panics
    /// If the caller is not in a tokio runtime.
    pub fn spawn(hotkey: &Hotkey, rules: ReceiverRules, workers: usize, started: UnixTime) -> Self {
        let (limits, window) = (NonceLimits::default(), Window { past: rules.age_max, ..btauth::WINDOW });
        // Dendrite and Epistula need a wide window. An Axon accepts a request for as long as the Dendrite waits, and a
        // Dendrite signs before it waits for a connection. Neither an Axon nor an Epistula server rejects a sender
        // whose clock is ahead.
        let wide = Window { past: rules.age_max.max(FIBER_WINDOW), ..FIBER };
        Self {
            hotkey: hotkey.to_string(),
            rules,
            signatures: Signatures::spawn(workers),
            fiber_nonces: NonceStore::new(FIBER, limits, started),
            btauth_nonces: NonceStore::new(window, limits, started),
            other_nonces: NonceStore::new(wide, limits, started),
            symmetric_keys: SymmetricKeys::new(),
            proven: Mutex::default(),
        }
    }

    /// Returns the signing schemes that every sender can use with this receiver: `btauth/1` and the configured Fiber
    /// scheme.
    pub fn schemes(&self) -> [Scheme; 2] {
        [Scheme::Btauth, self.rules.fiber_scheme]
    }

    /// Returns the symmetric keys that senders have exchanged.
    pub fn symmetric_keys(&self) -> &SymmetricKeys {
        &self.symmetric_keys
    }

    /// Checks that a request is addressed to this receiver, and that its time is acceptable. Neither check needs the
    /// body or the signature.
    ///
    /// # Errors
    /// The reason for rejecting the request.
    pub fn check(&self, claim: &Claim, now: UnixTime) -> Result<(), AuthError> {
        let is_own = claim.receiver.as_ref().map_or(self.rules.accept_unbound, |receiver| *receiver == self.hotkey);
        if !is_own {
            return Err(AuthError::ForeignReceiver);
        }
        Ok(self.nonces(claim.scheme).check_time(claim.time, now)?)
    }

    /// Verifies the signature of a request and stores its nonce.
    ///
    /// # Errors
    /// The reason for rejecting the request.
    ///
    /// # Cancel safety
    /// If the future is dropped, the nonce is not stored.
    pub async fn prove(&self, claim: &Claim, request: Request<'_>, now: UnixTime) -> Result<Proof, AuthError> {
        self.check(claim, now)?;
        let client = (claim.address.map(network), claim.sender);
        let may_batch = self.proven.lock().contains(&client);
        let signed = SignedMessage {
            hotkey: claim.sender,
            crypto: claim.crypto,
            message: self.message(claim, request)?.into_bytes(),
            signature: claim.signature,
            accept_wrapped: claim.scheme != Scheme::Btauth,
            may_batch,
        };
        let is_valid = self.signatures.verify(signed).await;
        if is_valid != may_batch {
            self.record(client, is_valid);
        }
        if !is_valid {
            return Err(AuthError::Signature);
        }
        self.nonces(claim.scheme).remember(&claim.sender, &claim.nonce, claim.time, now)?;
        Ok(Proof { sender: claim.sender, scheme: claim.scheme })
    }

    fn record(&self, client: (Option<IpAddr>, Hotkey), is_valid: bool) {
        let mut proven = self.proven.lock();
        if !is_valid {
            proven.remove(&client);
            return;
        }
        if proven.len() >= PROVEN_MAX {
            proven.clear();
        }
        proven.insert(client);
    }

    /// Decrypts the body of a request whose headers were verified.
    ///
    /// # Errors
    /// The symmetric key is unknown, the token is invalid, or the body was received before.
    pub fn decrypt(&self, claim: &Claim, token: &[u8], now: UnixTime) -> Result<Vec<u8>, AuthError> {
        let uuid = claim.uuid.as_deref().ok_or(AuthError::NoSymmetricKey)?;
        let key = self.symmetric_keys.get(&claim.sender, uuid, now)?;
        let content = key.decrypt(token, now, FIBER_WINDOW)?;
        self.accept_body_nonce(&claim.sender, uuid, &content, now)?;
        Ok(content)
    }

    /// Stores the nonce inside a decrypted body, so that a recorded body cannot be replayed with newer headers. Fiber's
    /// clients add this nonce to every encrypted body, although Fiber's servers ignore it. Other clients may omit it.
    fn accept_body_nonce(&self, sender: &Hotkey, uuid: &str, content: &[u8], now: UnixTime) -> Result<(), AuthError> {
        #[derive(serde::Deserialize)]
        struct Content {
            nonce: Option<serde_json::Value>,
        }
        let nonce = serde_json::from_slice::<Content>(content).ok().and_then(|content| content.nonce);
        let Some(nonce) = nonce.as_ref().and_then(serde_json::Value::as_str) else { return Ok(()) };
        let Some(time) = fiber_nonce_time(nonce) else { return Ok(()) };
        // The suffix separates this nonce from the one in the headers, because both may be equal.
        let name = format!("{nonce}/{}", &uuid[..uuid.len().min(16)]);
        Ok(self.fiber_nonces.remember(sender, &name, time, now)?)
    }

    fn nonces(&self, scheme: Scheme) -> &NonceStore {
        match scheme {
            Scheme::Btauth => &self.btauth_nonces,
            Scheme::Plain | Scheme::Encrypted => &self.fiber_nonces,
            Scheme::Dendrite | Scheme::Epistula => &self.other_nonces,
        }
    }

    /// Returns the text that the sender must have signed.
    fn message(&self, claim: &Claim, request: Request<'_>) -> Result<String, AuthError> {
        let (nonce, receiver) = (&claim.nonce, claim.receiver.as_deref());
        // Fiber's texts end with the hash of the body or with the name of the symmetric key.
        let fiber = |last: Option<&str>| {
            let accepted = self.rules.fiber_scheme;
            if claim.scheme != accepted && last.is_some_and(is_hash) {
                return Err(AuthError::OtherFiberScheme { accepted: accepted.name() });
            }
            Ok(plain::message(nonce, receiver.unwrap_or_default(), last))
        };
        match claim.scheme {
            Scheme::Btauth => {
                Ok(btauth::message(request, claim.crypto, claim.time, &claim.sender.to_string(), receiver))
            }
            Scheme::Plain => fiber(request.payload_hash()),
            Scheme::Encrypted => fiber(claim.uuid.as_deref()),
            Scheme::Dendrite => {
                let (time, uuid) = nonce.split_once('.').unwrap_or_default();
                let hash = claim.fields_hash.as_deref().unwrap_or_default();
                Ok(dendrite::message(time, &claim.sender.to_string(), receiver.unwrap_or_default(), uuid, hash))
            }
            Scheme::Epistula => {
                let (time, uuid) = nonce.split_once('.').unwrap_or_default();
                let hash = request.body_hash.unwrap_or(EMPTY_HASH);
                Ok(epistula::message(hash, uuid, time, receiver.unwrap_or_default()))
            }
        }
    }
}

/// Whether a text has the form of a hash in a signed request: 64 lower-case hex digits.
fn is_hash(text: &str) -> bool {
    text.len() == EMPTY_HASH.len() && text.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'))
}

impl<'a> Request<'a> {
    /// Returns the body hash that a request in Fiber's plain scheme signs, if any. Fiber hashes the body of every POST,
    /// even an empty one, and never the body of a GET. This receiver requires the hash if a GET has a body.
    pub fn payload_hash(&self) -> Option<&'a str> {
        let may_omit_hash = matches!(self.method, "GET" | "HEAD");
        match self.body_hash.filter(|hash| *hash != EMPTY_HASH) {
            Some(hash) => Some(hash),
            None if may_omit_hash => None,
            None => Some(EMPTY_HASH),
        }
    }
}

impl Claim {
    /// Parses the headers of a request in one of the [`Scheme::NATIVE`] schemes. The scheme is detected from the
    /// headers that are unique to it.
    ///
    /// # Errors
    /// A header is missing, malformed or duplicated.
    pub fn read(headers: &HeaderMap) -> Result<Self, (Scheme, AuthError)> {
        let has = |names: &[&str]| names.iter().any(|name| headers.contains_key(*name));
        let (scheme, claim) = if has(&btauth::HEADERS) {
            (Scheme::Btauth, Self::read_btauth(headers))
        } else if has(&[SYMMETRIC_KEY_UUID]) {
            (Scheme::Encrypted, Self::read_fiber(Scheme::Encrypted, headers))
        } else {
            (Scheme::Plain, Self::read_fiber(Scheme::Plain, headers))
        };
        claim.map_err(|error| (scheme, error))
    }

    /// Like [`Self::read`], but also reads Dendrite and Epistula requests. The caller must check the scheme, because a
    /// Dendrite does not sign its body.
    ///
    /// # Errors
    /// A header is missing, malformed or duplicated.
    pub fn read_any(headers: &HeaderMap) -> Result<Self, (Scheme, AuthError)> {
        Self::read(headers).or_else(|(scheme, error)| {
            let has = |name| scheme != Scheme::Btauth && headers.contains_key(name);
            if has(dendrite::HOTKEY) {
                Self::read_dendrite(headers).map_err(|error| (Scheme::Dendrite, error))
            } else if has(epistula::HOTKEY) {
                Self::read_epistula(headers).map_err(|error| (Scheme::Epistula, error))
            } else {
                Err((scheme, error))
            }
        })
    }

    /// Adds the IP address of the client.
    #[must_use]
    pub fn with_address(self, address: IpAddr) -> Self {
        Self { address: Some(address), ..self }
    }

    fn read_btauth(headers: &HeaderMap) -> Result<Self, AuthError> {
        let mut reader = Reader { headers, missing: Vec::new() };
        let version = reader.read(btauth::VERSION)?;
        let (sender, nonce) = (reader.read(btauth::HOTKEY)?, reader.read(btauth::NONCE)?);
        let signature = reader.read(btauth::SIGNATURE)?;
        let (receiver, crypto) = (reader.read_optional(btauth::RECEIVER)?, reader.read_optional(btauth::CRYPTO)?);
        reader.finish()?;
        if version != btauth::SUPPORTED_VERSION {
            return Err(malformed(btauth::VERSION, "is not `1`, the only supported version"));
        }
        let crypto = crypto.as_deref().map_or(Some(CryptoType::default()), CryptoType::parse);
        Ok(Self {
            scheme: Scheme::Btauth,
            crypto: crypto.ok_or(malformed(btauth::CRYPTO, "is neither `sr25519` nor `ed25519`"))?,
            sender: header_hotkey(btauth::HOTKEY, &sender)?,
            time: header_nanos(btauth::NONCE, &nonce)?,
            signature: header_signature(btauth::SIGNATURE, &signature)?,
            receiver,
            nonce,
            uuid: None,
            fields_hash: None,
            address: None,
        })
    }

    fn read_fiber(scheme: Scheme, headers: &HeaderMap) -> Result<Self, AuthError> {
        let mut reader = Reader { headers, missing: Vec::new() };
        let (sender, signature) = (reader.read(VALIDATOR_HOTKEY)?, reader.read(SIGNATURE)?);
        let (receiver, nonce) = (reader.read(MINER_HOTKEY)?, reader.read(NONCE)?);
        let uuid = reader.read_optional(SYMMETRIC_KEY_UUID)?;
        reader.finish()?;
        if uuid.as_ref().is_some_and(|uuid| uuid.is_empty() || uuid.len() > UUID_BYTES_MAX) {
            let expected = "does not have 1 to 128 characters";
            return Err(AuthError::MalformedHeader { header: SYMMETRIC_KEY_UUID, expected });
        }
        Ok(Self {
            scheme,
            crypto: CryptoType::Sr25519,
            // Fiber treats an invalid address like an unknown one.
            sender: sender.parse().map_err(|_| AuthError::UnknownHotkey)?,
            receiver: Some(receiver),
            time: fiber_nonce_time(&nonce).ok_or(NonceProblem::Malformed)?,
            nonce,
            signature: parse_signature(&signature).ok_or(AuthError::Signature)?,
            uuid,
            fields_hash: None,
            address: None,
        })
    }

    fn read_dendrite(headers: &HeaderMap) -> Result<Self, AuthError> {
        let mut reader = Reader { headers, missing: Vec::new() };
        let (sender, receiver) = (reader.read(dendrite::HOTKEY)?, reader.read(dendrite::RECEIVER)?);
        let (nanos, uuid) = (reader.read(dendrite::NONCE)?, reader.read(dendrite::UUID)?);
        let (hash, signature) = (reader.read(dendrite::FIELDS_HASH)?, reader.read(dendrite::SIGNATURE)?);
        reader.finish()?;
        // An Axon signs `{time}.{two values chosen by the caller}.{its uuid}` in its response to any caller. Only the
        // format of the last part stops that signature from being reused as a request from the Axon's hotkey.
        if !is_hash(&hash) {
            return Err(malformed(dendrite::FIELDS_HASH, "is not 64 lower-case hex digits"));
        }
        let signature = header_signature(dendrite::SIGNATURE, &signature)?;
        Ok(Self {
            scheme: Scheme::Dendrite,
            crypto: algorithm(&signature),
            sender: header_hotkey(dendrite::HOTKEY, &sender)?,
            receiver: Some(receiver),
            time: header_nanos(dendrite::NONCE, &nanos)?,
            nonce: format!("{nanos}.{}", header_id(dendrite::UUID, &uuid)?),
            signature,
            uuid: None,
            fields_hash: Some(hash),
            address: None,
        })
    }

    fn read_epistula(headers: &HeaderMap) -> Result<Self, AuthError> {
        let mut reader = Reader { headers, missing: Vec::new() };
        if reader.read_optional(epistula::VERSION)?.is_some_and(|version| version != epistula::SUPPORTED_VERSION) {
            return Err(malformed(epistula::VERSION, "is not `2`, the only supported version"));
        }
        let (sender, receiver) = (reader.read(epistula::HOTKEY)?, reader.read_optional(epistula::RECEIVER)?);
        let (millis, uuid) = (reader.read(epistula::TIMESTAMP)?, reader.read(epistula::UUID)?);
        let signature = reader.read(epistula::SIGNATURE)?;
        reader.finish()?;
        let expected = "is not the time in milliseconds since 1970: send decimal digits only";
        let millis: u64 = millis.parse().map_err(|_| malformed(epistula::TIMESTAMP, expected))?;
        let signature = header_signature(epistula::SIGNATURE, &signature)?;
        Ok(Self {
            scheme: Scheme::Epistula,
            crypto: algorithm(&signature),
            sender: header_hotkey(epistula::HOTKEY, &sender)?,
            receiver: receiver.filter(|receiver| !receiver.is_empty()),
            time: UnixTime::from_millis(millis),
            nonce: format!("{millis}.{}", header_id(epistula::UUID, &uuid)?),
            signature,
            uuid: None,
            fields_hash: None,
            address: None,
        })
    }
}

/// Returns the algorithm of a signature. The last bit is set in every sr25519 signature, and in no ed25519 signature.
fn algorithm(signature: &[u8; 64]) -> CryptoType {
    if signature[63] & 0x80 == 0 { CryptoType::Ed25519 } else { CryptoType::Sr25519 }
}

fn malformed(header: &'static str, expected: &'static str) -> AuthError {
    AuthError::MalformedHeader { header, expected }
}

fn header_hotkey(header: &'static str, text: &str) -> Result<Hotkey, AuthError> {
    text.parse().map_err(|_| malformed(header, "is not an SS58 address with prefix 42: convert the address"))
}

fn header_nanos(header: &'static str, text: &str) -> Result<UnixTime, AuthError> {
    let expected = "is not the time in nanoseconds since 1970: send decimal digits only, without leading zeros";
    btauth::parse_nonce(text).ok_or(malformed(header, expected))
}

fn header_signature(header: &'static str, text: &str) -> Result<[u8; 64], AuthError> {
    parse_signature(text).ok_or(malformed(header, "is not `0x` and 128 hex digits"))
}

/// Validates the uuid in a header. It must not contain a dot, because dots separate the parts of the signed text.
fn header_id<'a>(header: &'static str, text: &'a str) -> Result<&'a str, AuthError> {
    let is_valid = (1..=ID_BYTES_MAX).contains(&text.len()) && !text.contains('.');
    is_valid.then_some(text).ok_or(malformed(header, "does not have 1 to 64 characters without a dot: send a UUID"))
}

/// Reads headers and collects the names of all missing ones for one error.
struct Reader<'a> {
    headers: &'a HeaderMap,
    missing: Vec<&'static str>,
}

impl Reader<'_> {
    /// Returns the value of a header, or an empty string if the header is missing.
    fn read(&mut self, header: &'static str) -> Result<String, AuthError> {
        let value = self.read_optional(header)?;
        if value.is_none() {
            self.missing.push(header);
        }
        Ok(value.unwrap_or_default())
    }

    fn read_optional(&self, header: &'static str) -> Result<Option<String>, AuthError> {
        let mut values = self.headers.get_all(header).iter();
        let Some(value) = values.next() else { return Ok(None) };
        if values.next().is_some() {
            // The subnet's code behind this sidecar might use the value that was not verified.
            return Err(AuthError::MalformedHeader { header, expected: "is duplicated: send it once" });
        }
        let text = value.to_str().map_err(|_| AuthError::MalformedHeader {
            header,
            expected: "contains characters other than visible ASCII: encode them",
        })?;
        Ok(Some(text.to_owned()))
    }

    fn finish(self) -> Result<(), AuthError> {
        if self.missing.is_empty() { Ok(()) } else { Err(AuthError::MissingHeaders(self.missing)) }
    }
}

/// Returns the sender's UID if `verification` shows a validator with a permit and enough stake.
///
/// # Errors
/// The reason for rejecting the sender.
pub fn admit(verification: &VerifyBody) -> Result<Uid, AuthError> {
    match (verification.uid, verification.reason) {
        (None, _) => Err(AuthError::UnknownHotkey),
        (Some(uid), _) if verification.verified => Ok(uid),
        (Some(_), EntryReason::NoValidatorPermit) => Err(AuthError::NoPermit),
        (Some(_), _) => Err(AuthError::LowStake(verification.stake)),
    }
}

#[cfg(test)]
mod tests;
