//! Signed HTTP requests between validators and miners, in five schemes.
//!
//! | scheme | signed content | used by |
//! |---|---|---|
//! | `btauth/1` | method, target, body, time, sender, receiver | Bittensor SDK 11 and later, Mycelium |
//! | `plain` | nonce, receiver, hash of the body | Fiber 2 and later |
//! | `encrypted` | nonce, receiver, id of a symmetric key; the body is a Fernet token | all versions of Fiber |
//! | `dendrite` | time, sender, receiver, hash of some fields of the body | Bittensor SDK 9 and 10 |
//! | `epistula` | body, time, receiver | some subnets |
//!
//! All formats are those of the other implementations, byte for byte. A signature is valid in one scheme only:
//! - Clients may sign `<Bytes>message</Bytes>` instead of the message, as wallets do. Only `btauth/1` rejects this
//!   form, so a text that a wallet or `POST /v1/sign` has signed is never a `btauth/1` request.
//! - The signed texts of Fiber's two schemes can be equal. The receiver then accepts one of them ([`receiver`]).
//!
//! This implementation fixes Fiber's weaknesses where the format allows it:
//! - A nonce is stored as long as it could be valid, not for a fixed time after its arrival ([`nonce`]).
//! - A nonce is stored only after its signature was verified. The number of stored nonces is limited, also per hotkey.
//! - Every scheme rejects requests for another receiver.
//! - A malformed request receives the same kind of error body as any other rejected request, never status 500.
//! - A recorded body or wrapped key cannot be sent again under the headers of another request ([`encrypted`]).
//!
//! This module has no network I/O. Time and randomness are arguments.

pub mod auth_error;
pub mod btauth;
pub mod dendrite;
pub mod encrypted;
pub mod epistula;
pub mod fernet;
pub mod nonce;
pub mod plain;
pub mod receiver;
pub mod record;
pub mod signatures;

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use sha2::{Digest, Sha256};
pub use sidecar_util::{CryptoType, Sign, SignError};

/// A format of signed requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Scheme {
    /// `btauth/1`, the format of the Bittensor SDK.
    Btauth,
    /// Fiber's format without encryption.
    Plain,
    /// Fiber's format with an encrypted body.
    Encrypted,
    /// The format of the Dendrite in the Bittensor SDK 9 and 10.
    Dendrite,
    /// Epistula, version 2.
    Epistula,
}

impl Scheme {
    /// All schemes.
    pub const ALL: [Self; 5] = [Self::Btauth, Self::Plain, Self::Encrypted, Self::Dendrite, Self::Epistula];

    /// The schemes that Mycelium can sign. It can also verify them without the axon gate.
    pub const NATIVE: [Self; 3] = [Self::Btauth, Self::Plain, Self::Encrypted];

    /// Name of the scheme in requests, logs and metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Btauth => btauth::PROTOCOL,
            Self::Plain => "plain",
            Self::Encrypted => "encrypted",
            Self::Dendrite => "dendrite",
            Self::Epistula => "epistula",
        }
    }

    /// Whether the scheme uses the header with this lower-case name.
    pub fn uses_header(self, name: &str) -> bool {
        const FIBER: [&str; 5] = [
            plain::VALIDATOR_HOTKEY,
            plain::MINER_HOTKEY,
            plain::NONCE,
            plain::SIGNATURE,
            encrypted::SYMMETRIC_KEY_UUID,
        ];
        let is_in = |headers: &[&str]| headers.iter().any(|header| name.eq_ignore_ascii_case(header));
        match self {
            Self::Btauth => is_in(&btauth::HEADERS),
            Self::Plain => is_in(&FIBER[..4]),
            Self::Encrypted => is_in(&FIBER),
            Self::Dendrite => name.starts_with(dendrite::PREFIX) || name == dendrite::FIELDS_HASH,
            Self::Epistula => name.starts_with(epistula::PREFIX),
        }
    }

    /// Returns the scheme with this name.
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|scheme| scheme.name() == name)
    }
}

/// The parts of a request that a signature can cover, apart from its headers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Request<'a> {
    /// HTTP method.
    pub method: &'a str,
    /// Path, and `?` with the query if there is one, exactly as in the request line.
    pub target: &'a str,
    /// SHA-256 of the body in lower-case hex; `None` if there is no body.
    pub body_hash: Option<&'a str>,
}

/// SHA-256 of an empty body.
const EMPTY_HASH: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";

/// Wall-clock time in nanoseconds since 1970. Fiber's nonces start with this number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct UnixTime(u64);

impl UnixTime {
    /// Returns the current time.
    pub fn now() -> Self {
        // A clock before 1970 gives 0, which is outside every time window. The value overflows in 2554.
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Self(u64::try_from(since.as_nanos()).unwrap_or(u64::MAX))
    }

    /// Creates a time from nanoseconds since 1970.
    pub const fn from_nanos(nanos: u64) -> Self {
        Self(nanos)
    }

    /// Creates a time from milliseconds since 1970, saturating on overflow.
    pub const fn from_millis(millis: u64) -> Self {
        Self(millis.saturating_mul(1_000_000))
    }

    /// Creates a time from seconds since 1970, saturating on overflow.
    pub const fn from_secs(secs: u64) -> Self {
        Self(secs.saturating_mul(1_000_000_000))
    }

    /// Nanoseconds since 1970.
    pub const fn nanos(self) -> u64 {
        self.0
    }

    /// Milliseconds since 1970.
    pub const fn millis(self) -> u64 {
        self.0 / 1_000_000
    }

    /// Seconds since 1970.
    pub const fn secs(self) -> u64 {
        self.0 / 1_000_000_000
    }

    /// Returns the time between two moments, in either order.
    pub const fn distance(self, other: Self) -> Duration {
        Duration::from_nanos(self.0.abs_diff(other.0))
    }

    /// Adds a duration.
    #[must_use]
    pub fn plus(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)))
    }

    /// Subtracts a duration. The result is never before 1970.
    #[must_use]
    pub fn minus(self, duration: Duration) -> Self {
        Self(self.0.saturating_sub(u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)))
    }
}

/// Name and value of a request header.
pub type Header = (&'static str, String);

/// Returns the SHA-256 of a body in lower-case hex. The schemes sign this hash.
pub fn body_hash(body: &[u8]) -> String {
    hex::encode(Sha256::digest(body))
}

/// Encodes a signature for a header.
pub(crate) fn signature_text(signature: &[u8; 64]) -> String {
    format!("0x{}", hex::encode(signature))
}

/// Decodes a signature from a header: 128 hex digits, with or without `0x`. Fiber's server requires `0x`.
pub(crate) fn parse_signature(text: &str) -> Option<[u8; 64]> {
    let digits = text.strip_prefix("0x").unwrap_or(text);
    let mut signature = [0; 64];
    // Check the length, because the hex decoder would accept a second `0x` prefix.
    (digits.len() == 128 && hex::decode_to_slice(digits, &mut signature).is_ok()).then_some(signature)
}

#[cfg(test)]
pub(crate) mod tests {
    use async_trait::async_trait;
    use futures::FutureExt;
    use schnorrkel::Keypair;
    use sidecar_util::Hotkey;

    use super::*;

    pub(crate) struct TestKey(pub(crate) Keypair);

    pub(crate) fn key(id: u8) -> TestKey {
        let secret = schnorrkel::MiniSecretKey::from_bytes(&[id; 32]).unwrap();
        TestKey(secret.expand_to_keypair(schnorrkel::ExpansionMode::Ed25519))
    }

    impl TestKey {
        pub(crate) fn hotkey(&self) -> Hotkey {
            self.0.public.to_bytes().into()
        }

        pub(crate) fn sign(&self, message: &[u8]) -> [u8; 64] {
            self.0.sign_simple(b"substrate", message).to_bytes()
        }
    }

    /// Result of a signature with a key in this process, which is never pending.
    pub(crate) fn ready<T>(signed: impl Future<Output = Result<T, SignError>>) -> T {
        signed.now_or_never().unwrap().unwrap()
    }

    #[async_trait]
    impl Sign for TestKey {
        fn hotkey(&self) -> Hotkey {
            self.hotkey()
        }

        async fn sign(&self, message: &[u8]) -> Result<[u8; 64], SignError> {
            Ok(self.sign(message))
        }
    }

    #[test]
    fn signatures_are_parsed_with_and_without_the_prefix() {
        let signature = key(1).sign(b"message");
        let text = signature_text(&signature);
        assert_eq!(text.len(), 130);
        assert_eq!(parse_signature(&text), Some(signature));
        assert_eq!(parse_signature(&text[2..]), Some(signature));
        for bad in ["", "0x", "0x12", &text[..129], &format!("{text}00"), "0xzz", "0x0x", &text.replace("0x", "0X")] {
            assert_eq!(parse_signature(bad), None, "{bad}");
        }
    }

    #[test]
    fn time_arithmetic_does_not_overflow() {
        assert_eq!(UnixTime::from_secs(u64::MAX).nanos(), u64::MAX);
        assert_eq!(UnixTime::from_nanos(u64::MAX).plus(Duration::from_secs(1)).nanos(), u64::MAX);
        assert_eq!(UnixTime::from_nanos(5).minus(Duration::from_secs(1)).nanos(), 0);
    }
}
