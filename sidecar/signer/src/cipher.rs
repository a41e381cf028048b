//! Encrypts data that a hotkey's sidecars exchange through the lease and the store, which others can read or write.
//!
//! The key is derived from a secret that all replicas of a validator share. See [`super::keys`].

use std::sync::Arc;

use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::{hkdf, hmac};
use sidecar_util::random;

/// Authenticated encryption with ChaCha20-Poly1305. Clones are cheap.
#[derive(Clone)]
pub struct Cipher {
    key: Arc<LessSafeKey>,
    names: Arc<hmac::Key>,
}

impl Cipher {
    /// Derives the keys from a secret that all replicas share.
    #[expect(clippy::missing_panics_doc, reason = "both keys are far shorter than the limit of HKDF")]
    pub fn new(secret: &[u8]) -> Self {
        let root = hkdf::Salt::new(hkdf::HKDF_SHA256, b"mycelium-replicas-v1").extract(secret);
        let short = "HKDF makes keys of up to 8160 bytes";
        let key = UnboundKey::from(root.expand(&[b"content"], &CHACHA20_POLY1305).expect(short));
        let names = hmac::Key::from(root.expand(&[b"names"], hmac::HMAC_SHA256).expect(short));
        Self { key: Arc::new(LessSafeKey::new(key)), names: Arc::new(names) }
    }

    /// Encrypts `bytes`. Decryption requires the same `context`, so the ciphertext cannot be reused in another place.
    ///
    /// # Panics
    /// `bytes` is longer than 256 GiB.
    pub fn encrypt(&self, context: &str, mut bytes: Vec<u8>) -> Vec<u8> {
        let nonce: [u8; NONCE_LEN] = random::value();
        bytes.reserve_exact(CHACHA20_POLY1305.tag_len() + NONCE_LEN);
        let sealed =
            self.key.seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::from(context), &mut bytes);
        sealed.expect("the limit is 256 GiB");
        bytes.extend(nonce);
        bytes
    }

    /// Decrypts `bytes`. Returns `None` if they were modified, or were encrypted with a different key or context.
    pub fn decrypt(&self, context: &str, mut bytes: Vec<u8>) -> Option<Vec<u8>> {
        let (sealed, nonce) = bytes.split_last_chunk_mut()?;
        let length =
            self.key.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::from(context), sealed).ok()?.len();
        bytes.truncate(length);
        Some(bytes)
    }

    /// Returns an opaque name for `text`. The name is a keyed hash, so it cannot be used to confirm a guess of the
    /// text.
    pub fn name(&self, text: &str) -> String {
        hex::encode(&hmac::sign(&self.names, text.as_bytes()).as_ref()[..16])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_secret_and_context_decrypt() {
        let cipher = Cipher::new(b"secret");
        let encrypted = cipher.encrypt("a", b"scores".to_vec());
        assert_eq!(cipher.decrypt("a", encrypted.clone()).unwrap(), b"scores");
        assert_eq!(cipher.decrypt("b", encrypted.clone()), None);
        assert_eq!(Cipher::new(b"other").decrypt("a", encrypted.clone()), None);
        for length in 0..encrypted.len() {
            assert_eq!(cipher.decrypt("a", encrypted[..length].to_vec()), None);
        }
    }
}
