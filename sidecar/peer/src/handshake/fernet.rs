//! Fernet tokens, the bodies of Fiber's encrypted requests.
//!
//! Python's `Fernet` accepts keys in both base64 alphabets, and Fiber relies on this: its handshake returns the
//! standard alphabet, and its users store the URL-safe one. A token contains its creation time. Fiber ignores this
//! time. This module rejects tokens that are older than the time window of nonces, so that recorded tokens cannot be
//! sent again later.

use std::fmt;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE};
use rand::CryptoRng;
use sidecar_util::ValueError;
use zeroize::Zeroizing;

use super::UnixTime;
use super::auth_error::AuthError;

/// Length of a key: 16 bytes for signing and 16 bytes for encryption.
pub const KEY_BYTES: usize = 32;

/// Minimum length of a token: version, time, initialisation vector, one block of 16 bytes, and authentication tag.
const TOKEN_BYTES_MIN: usize = 1 + 8 + 16 + 16 + 32;

/// First byte of every token.
const VERSION: u8 = 0x80;

/// A symmetric key. Its memory is erased on drop, and `Debug` does not show it.
#[derive(Clone)]
pub struct SymmetricKey {
    bytes: Zeroizing<[u8; KEY_BYTES]>,
    fernet: fernet::Fernet,
}

impl fmt::Debug for SymmetricKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SymmetricKey(..)")
    }
}

impl SymmetricKey {
    /// Creates a random key.
    pub fn generate(random: &mut impl CryptoRng) -> Self {
        let mut bytes = Zeroizing::new([0; KEY_BYTES]);
        random.fill_bytes(&mut *bytes);
        Self::new(&bytes)
    }

    /// Creates a key from its bytes.
    #[expect(clippy::missing_panics_doc, reason = "32 bytes in base64 are always a valid key")]
    pub fn new(bytes: &[u8; KEY_BYTES]) -> Self {
        let text = Zeroizing::new(URL_SAFE.encode(bytes));
        let fernet = fernet::Fernet::new(&text).expect("32 bytes in URL-safe base64 are a valid key");
        Self { bytes: Zeroizing::new(*bytes), fernet }
    }

    /// Parses a key from base64, in either alphabet.
    ///
    /// # Errors
    /// The text is not a valid key. The error does not contain the text.
    pub fn parse(text: &str) -> Result<Self, ValueError> {
        let wrong = || ValueError::new("symmetric key", "(hidden)", "is not 32 bytes in base64");
        let decoded = Zeroizing::new(STANDARD.decode(standard(text.trim())).map_err(|_| wrong())?);
        let bytes: &[u8; KEY_BYTES] = decoded.as_slice().try_into().map_err(|_| wrong())?;
        Ok(Self::new(bytes))
    }

    /// Returns the bytes of the key.
    pub fn bytes(&self) -> &[u8; KEY_BYTES] {
        &self.bytes
    }

    /// Encodes the key in standard base64, like Fiber's `perform_handshake`.
    pub fn to_standard_text(&self) -> Zeroizing<String> {
        Zeroizing::new(STANDARD.encode(*self.bytes))
    }

    /// Encodes the key in URL-safe base64, like Fiber's `fernet_to_symmetric_key`.
    pub fn to_url_safe_text(&self) -> Zeroizing<String> {
        Zeroizing::new(URL_SAFE.encode(*self.bytes))
    }

    /// Encrypts `content` to a token with the current time.
    pub fn encrypt(&self, content: &[u8]) -> String {
        self.fernet.encrypt(content)
    }

    /// Decrypts a token whose time differs from `now` by at most `window`.
    ///
    /// # Errors
    /// [`AuthError::Token`]
    pub fn decrypt(&self, token: &[u8], now: UnixTime, window: Duration) -> Result<Vec<u8>, AuthError> {
        let text = std::str::from_utf8(token).map_err(|_| AuthError::Token("is not a Fernet token"))?;
        let token = text.trim().replace('+', "-").replace('/', "_");
        let created_at = creation_time(&token)?;
        if created_at.distance(now) > window {
            return Err(AuthError::Token("is a Fernet token that was created too long ago or in the future"));
        }
        self.fernet.decrypt(&token).map_err(|_| AuthError::Token("cannot be decrypted with that symmetric key"))
    }
}

/// Reads the creation time of a token. The time is not trustworthy until the token is decrypted.
fn creation_time(token: &str) -> Result<UnixTime, AuthError> {
    const MALFORMED: AuthError = AuthError::Token("is not a Fernet token");
    // 12 characters of base64 are 9 bytes: version and time.
    let head = token.get(..12).ok_or(MALFORMED)?;
    let head = URL_SAFE.decode(head).map_err(|_| MALFORMED)?;
    let (version, time) = head.split_first().ok_or(MALFORMED)?;
    let time = time.try_into().map_err(|_| MALFORMED)?;
    // Checked here because decryption allocates memory.
    if *version != VERSION || token.len() / 4 * 3 < TOKEN_BYTES_MIN {
        return Err(MALFORMED);
    }
    Ok(UnixTime::from_secs(u64::from_be_bytes(time)))
}

fn standard(text: &str) -> String {
    text.replace('-', "+").replace('_', "/")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const WINDOW: Duration = Duration::from_mins(2);

    /// Its base64 contains both characters in which the alphabets differ.
    fn key() -> SymmetricKey {
        SymmetricKey::new(&[0xfb; KEY_BYTES])
    }

    #[test]
    fn keys_are_parsed_and_encoded_in_both_alphabets() {
        let (standard, url_safe) = (key().to_standard_text(), key().to_url_safe_text());
        assert!(standard.contains('+') && standard.contains('/') && url_safe.contains('-') && url_safe.contains('_'));
        for text in [&standard, &url_safe] {
            assert_eq!(SymmetricKey::parse(text).unwrap().bytes(), key().bytes());
        }
        for bad in ["", "AAAA", &standard[..40], &format!("{}AAAA", *standard), "hunter2"] {
            let error = SymmetricKey::parse(bad).unwrap_err().to_string();
            assert_eq!(error, "symmetric key: `(hidden)` is not 32 bytes in base64");
        }
    }

    #[test]
    fn token_is_decrypted_only_with_its_key_and_within_the_window() {
        let token = key().encrypt(b"content");
        let now = UnixTime::now();
        assert_eq!(key().decrypt(token.as_bytes(), now, WINDOW).unwrap(), b"content");
        let standard = token.replace('-', "+").replace('_', "/");
        assert_eq!(key().decrypt(standard.as_bytes(), now, WINDOW).unwrap(), b"content");
        let other = SymmetricKey::new(&[1; KEY_BYTES]);
        assert!(other.decrypt(token.as_bytes(), now, WINDOW).is_err());
        for later in [now.plus(WINDOW * 2), now.minus(WINDOW * 2)] {
            let error = key().decrypt(token.as_bytes(), later, WINDOW).unwrap_err();
            assert_eq!(error, AuthError::Token("is a Fernet token that was created too long ago or in the future"));
        }
        let mut tampered = token.into_bytes();
        tampered[40] ^= 1;
        assert_eq!(key().decrypt(&tampered, now, WINDOW).unwrap_err().reason(), "malformed_token");
    }

    #[test]
    fn debug_output_does_not_contain_the_key() {
        assert_eq!(format!("{:?}", key()), "SymmetricKey(..)");
    }

    proptest! {
        #[test]
        fn decryption_never_panics(token: Vec<u8>) {
            let _ = key().decrypt(&token, UnixTime::from_secs(1), WINDOW);
        }

        #[test]
        fn decryption_never_panics_for_any_time_in_the_token(time: u64, rest in prop::collection::vec(any::<u8>(), 0..200)) {
            let bytes = [&[VERSION][..], &time.to_be_bytes(), &rest].concat();
            let now = UnixTime::from_secs(time);
            prop_assert!(key().decrypt(URL_SAFE.encode(bytes).as_bytes(), now, WINDOW).is_err());
        }
    }
}
