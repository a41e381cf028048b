//! `btauth/1`, the scheme of the Bittensor SDK since version 11. It signs single HTTP requests with a hotkey.
//!
//! The signed text has eight lines, separated by line feeds:
//!
//! ```text
//! btauth/1
//! sr25519                                                           signature algorithm: sr25519 or ed25519
//! POST                                                              method, upper case
//! /v1/chat?model=a%20b                                              target as sent, percent-encoding untouched
//! 2c26b46b68ffc68ff99b453c1d30413413422d706483bfa0f98a5e886266e7ae  SHA-256 of the body, which may be empty
//! 1800000000123456789                                               nonce: time in nanoseconds since 1970
//! 5Grw...                                                           sender
//! 5FHn...                                                           receiver, or `-`
//! ```
//!
//! No part can contain a line feed, so two different requests never have the same text.
//!
//! This receiver is stricter than the SDK's where the SDK accepts several spellings of one value. It rejects nonces
//! with non-digit characters or leading zeros, addresses with an SS58 prefix other than 42, and signatures of
//! `<Bytes>text</Bytes>`.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use sidecar_util::Hotkey;

use super::nonce::Window;
use super::{CryptoType, EMPTY_HASH, Header, Request, Sign, SignError, UnixTime, signature_text};

/// Name of the scheme, and first line of the signed text.
pub const PROTOCOL: &str = "btauth/1";

/// Header with the version of the scheme, [`SUPPORTED_VERSION`].
pub const VERSION: &str = "X-Bittensor-Version";
/// Header with the sender's SS58 address.
pub const HOTKEY: &str = "X-Bittensor-Hotkey";
/// Header with the intended receiver's SS58 address. Optional.
pub const RECEIVER: &str = "X-Bittensor-Receiver";
/// Header with the request nonce: the time in nanoseconds since 1970. It must be unique among a hotkey's requests.
pub const NONCE: &str = "X-Bittensor-Nonce";
/// Header with the signature algorithm. Optional for sr25519.
pub const CRYPTO: &str = "X-Bittensor-Crypto";
/// Header with the signature: `0x` and 128 hex digits.
pub const SIGNATURE: &str = "X-Bittensor-Signature";

/// All headers of the scheme.
pub(crate) const HEADERS: [&str; 6] = [VERSION, HOTKEY, RECEIVER, NONCE, CRYPTO, SIGNATURE];

/// The only value of [`VERSION`].
pub const SUPPORTED_VERSION: &str = "1";

/// Range of request times that the SDK's servers accept, relative to their own clock.
pub const WINDOW: Window = Window { past: Duration::from_secs(10), future: Duration::from_secs(2) };

/// Returns the text to sign.
pub fn message(
    request: Request<'_>,
    crypto: CryptoType,
    nonce: UnixTime,
    sender: &str,
    receiver: Option<&str>,
) -> String {
    let Request { target, .. } = request;
    let (crypto, method, nonce) = (crypto.name(), request.method.to_ascii_uppercase(), nonce.nanos());
    let (body_hash, receiver) = (request.body_hash.unwrap_or(EMPTY_HASH), receiver.unwrap_or("-"));
    format!("{PROTOCOL}\n{crypto}\n{method}\n{target}\n{body_hash}\n{nonce}\n{sender}\n{receiver}")
}

/// Returns the headers of a request.
///
/// # Errors
/// The signing key is not available.
pub async fn headers(
    sign: &dyn Sign,
    receiver: &Hotkey,
    request: Request<'_>,
    nonce: UnixTime,
) -> Result<Vec<Header>, SignError> {
    let (crypto, sender, receiver) = (sign.crypto(), sign.hotkey().to_string(), receiver.to_string());
    let signature = sign.sign(message(request, crypto, nonce, &sender, Some(&receiver)).as_bytes()).await?;
    let mut headers = vec![
        (VERSION, SUPPORTED_VERSION.to_owned()),
        (HOTKEY, sender),
        (NONCE, nonce.nanos().to_string()),
        (SIGNATURE, signature_text(&signature)),
        (RECEIVER, receiver),
    ];
    if crypto != CryptoType::default() {
        headers.push((CRYPTO, crypto.name().to_owned()));
    }
    Ok(headers)
}

/// Parses a nonce. Returns `None` for every spelling except plain digits without leading zeros, because receivers could
/// otherwise accept one nonce in several spellings.
pub fn parse_nonce(text: &str) -> Option<UnixTime> {
    let time = UnixTime::from_nanos(text.parse().ok()?);
    (time.nanos().to_string() == text).then_some(time)
}

/// Generates strictly increasing request nonces from the time, so that requests signed at the same moment get different
/// nonces.
#[derive(Debug, Default)]
pub struct NonceClock(AtomicU64);

impl NonceClock {
    /// Creates a clock that has returned nothing yet.
    pub const fn new() -> Self {
        Self(AtomicU64::new(0))
    }

    /// Returns the next nonce: `now`, or one nanosecond after the previous nonce if that is later.
    pub fn next(&self, now: UnixTime) -> UnixTime {
        let following = |last: u64| now.nanos().max(last.saturating_add(1));
        let last = self.0.try_update(Ordering::Relaxed, Ordering::Relaxed, |last| Some(following(last)));
        UnixTime::from_nanos(following(last.unwrap_or_else(|last| last)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::handshake::body_hash;

    #[test]
    fn signed_text_has_the_documented_format() {
        let hash = body_hash(b"foo");
        let request = Request { method: "post", target: "/v1/chat?a=%20b", body_hash: Some(&hash) };
        let nonce = UnixTime::from_nanos(1_800_000_000_123_456_789);
        assert_eq!(
            message(request, CryptoType::Ed25519, nonce, "5S", Some("5R")),
            format!("btauth/1\ned25519\nPOST\n/v1/chat?a=%20b\n{hash}\n1800000000123456789\n5S\n5R")
        );
        let empty = Request { method: "GET", target: "/", body_hash: None };
        assert_eq!(
            message(empty, CryptoType::Sr25519, nonce, "5S", None),
            format!("btauth/1\nsr25519\nGET\n/\n{}\n1800000000123456789\n5S\n-", body_hash(b""))
        );
    }

    #[test]
    fn requests_of_one_moment_have_different_nonces() {
        let (clock, now) = (NonceClock::default(), UnixTime::from_nanos(100));
        assert_eq!([now, now, UnixTime::from_nanos(50)].map(|now| clock.next(now).nanos()), [100, 101, 102]);
        assert_eq!(clock.next(UnixTime::from_nanos(200)).nanos(), 200);
    }
}
