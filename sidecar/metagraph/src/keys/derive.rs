//! Keys from phrases, URIs and private keys, as Substrate's wallets derive them.

use std::str::FromStr;

use ed25519_dalek::SigningKey;
use rand::Rng;
use schnorrkel::derive::{ChainCode, Derivation};
use schnorrkel::{ExpansionMode, SecretKey};
use sidecar_util::{CryptoType, Hotkey, random};
use subxt_signer::bip39::Mnemonic;
use subxt_signer::{DeriveJunction, ExposeSecret, SecretUri};
use zeroize::Zeroizing;

use super::{HotkeyPair, KeyError, Secret, hex32, substrate_seed};

/// Domain separator for deriving ed25519 keys, including its SCALE length prefix.
const ED25519_DERIVATION: &[u8] = b"\x2cEd25519HDKD";

const PHRASE: KeyError = KeyError::Secret {
    argument: "mnemonic",
    expected: "is not a BIP-39 phrase: use 12, 15, 18, 21 or 24 English words with a valid checksum",
};

/// Creates a random BIP-39 phrase of 12, 15, 18, 21 or 24 words.
///
/// # Errors
/// `words` is any other number.
pub fn new_phrase(words: usize) -> Result<String, KeyError> {
    if !(12..=24).contains(&words) || !words.is_multiple_of(3) {
        return Err(KeyError::Secret { argument: "words", expected: "is not 12, 15, 18, 21 or 24" });
    }
    let mut entropy = Zeroizing::new(vec![0; words / 3 * 4]);
    random::generator().fill_bytes(&mut entropy);
    Mnemonic::from_entropy(&entropy).map(|phrase| phrase.to_string()).map_err(|_| PHRASE)
}

/// Derives a seed from a BIP-39 phrase and a password, which can be empty.
///
/// # Errors
/// The phrase is invalid.
pub fn phrase_seed(phrase: &str, password: &str) -> Result<Zeroizing<[u8; 32]>, KeyError> {
    let entropy = Zeroizing::new(Mnemonic::from_str(phrase).map_err(|_| PHRASE)?.to_entropy());
    substrate_seed(&entropy, password).ok_or(PHRASE)
}

impl HotkeyPair {
    /// Creates a key from a URI: a phrase or a seed, a derivation path and a password, such as `PHRASE//hard/soft///PASSWORD`.
    /// `//Alice` uses the phrase of the development keys.
    ///
    /// # Errors
    /// The URI is invalid. The error does not contain it.
    pub fn from_uri(crypto: CryptoType, uri: &str) -> Result<Self, KeyError> {
        let wrong = |expected| KeyError::Secret { argument: "suri", expected };
        let uri = SecretUri::from_str(uri)
            .map_err(|_| wrong("has a wrong form: use a phrase or a seed, then a path such as //hard/soft"))?;
        let phrase = uri.phrase.expose_secret();
        let seed = if phrase.starts_with("0x") {
            hex32(phrase).ok_or_else(|| wrong("has a seed that is not 0x and 64 hex digits"))?
        } else {
            phrase_seed(phrase, uri.password.as_ref().map_or("", |password| password.expose_secret()))?
        };
        uri.junctions.into_iter().try_fold(Self::from_seed_of(crypto, &seed)?, |pair, junction| pair.derive(junction))
    }

    fn derive(&self, junction: DeriveJunction) -> Result<Self, KeyError> {
        let code = junction.into_inner();
        match &self.secret {
            Secret::Sr25519(pair) if junction.is_hard() => {
                let seed = pair.secret.hard_derive_mini_secret_key(Some(ChainCode(code)), b"").0;
                Ok(Self::from_pair(seed.expand_to_keypair(ExpansionMode::Ed25519)))
            }
            Secret::Sr25519(pair) => {
                Ok(Self::from_pair(pair.secret.derived_key_simple(ChainCode(code), []).0.to_keypair()))
            }
            Secret::Ed25519(key) if junction.is_hard() => {
                let mut hash = blake2b_simd::Params::new().hash_length(32).to_state();
                hash.update(ED25519_DERIVATION).update(key.as_bytes()).update(&code);
                let mut seed = Zeroizing::new([0; 32]);
                seed.copy_from_slice(hash.finalize().as_bytes());
                Ok(Self::from_ed25519_seed(&seed))
            }
            Secret::Ed25519(_) => Err(KeyError::Secret {
                argument: "suri",
                expected: "has a soft junction, which ed25519 keys do not have: use // instead of /",
            }),
        }
    }

    /// Creates a key from the bytes that [`Self::private_key`] returns. An sr25519 private key has two encodings that
    /// look alike, so this picks the encoding that matches `hotkey`. Without `hotkey`, it prefers Substrate's encoding.
    ///
    /// # Errors
    /// The bytes are not a private key for this algorithm, or belong to another hotkey.
    pub fn from_private_key(crypto: CryptoType, key: &[u8], hotkey: Option<Hotkey>) -> Result<Self, KeyError> {
        let wrong = |expected| KeyError::Secret { argument: "private_key", expected };
        let pair = match crypto {
            CryptoType::Sr25519 => {
                let readings = [SecretKey::from_bytes(key), SecretKey::from_ed25519_bytes(key)];
                let mut pairs = readings.into_iter().flatten().map(|secret| Self::from_pair(secret.to_keypair()));
                let first = pairs.next().ok_or_else(|| wrong("is not an sr25519 key of 64 bytes"))?;
                if hotkey.is_none_or(|hotkey| hotkey == first.hotkey) { first } else { pairs.next().unwrap_or(first) }
            }
            CryptoType::Ed25519 => {
                // Some libraries append the public key.
                let seed = key.first_chunk::<32>().filter(|_| matches!(key.len(), 32 | 64));
                Self::from_ed25519_seed(seed.ok_or_else(|| wrong("is not an ed25519 key of 32 bytes"))?)
            }
        };
        match hotkey {
            Some(hotkey) if hotkey != pair.hotkey => Err(wrong("does not belong to the address or public key")),
            _ => Ok(pair),
        }
    }

    /// The private key: 64 bytes for sr25519, 32 bytes for ed25519.
    pub fn private_key(&self) -> Zeroizing<Vec<u8>> {
        Zeroizing::new(match &self.secret {
            Secret::Sr25519(pair) => pair.secret.to_bytes().to_vec(),
            Secret::Ed25519(key) => SigningKey::to_bytes(key).to_vec(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEVELOPMENT: &str = "bottom drive obey lake curtain smoke basket hold race lonely fit walk";

    fn address(crypto: CryptoType, uri: &str) -> String {
        HotkeyPair::from_uri(crypto, uri).unwrap().hotkey().to_string()
    }

    /// The addresses come from PyPI substrate-interface 1.8.1 and PyPI bittensor 11.3.0.
    #[test]
    fn uris_give_the_keys_of_other_wallets() {
        let (sr25519, ed25519) = (CryptoType::Sr25519, CryptoType::Ed25519);
        assert_eq!(address(sr25519, "//Alice"), "5GrwvaEF5zXb26Fz9rcQpDWS57CtERHpNehXCPcNoHGKutQY");
        assert_eq!(
            address(sr25519, &format!("{DEVELOPMENT}//Bob")),
            "5FHneW46xGXgs5mUiveU4sbTyGBzmstUspZC92UhjJM694ty"
        );
        assert_eq!(address(ed25519, "//Alice"), "5FA9nQDVg267DEd8m1ZypXLBnvN7SFxYwV7ndqSYGiN9TTpu");
        assert_eq!(address(ed25519, "//Bob"), "5GoNkf6WdbxCFnPdAnYYQyCjAKPJgLNxXwPjwTh6DGg6gN3E");
    }

    #[test]
    fn private_keys_give_the_same_key_again() {
        for crypto in [CryptoType::Sr25519, CryptoType::Ed25519] {
            let pair = HotkeyPair::from_uri(crypto, "//Alice//stash").unwrap();
            let key = pair.private_key();
            let again = HotkeyPair::from_private_key(crypto, &key, None).unwrap();
            assert_eq!(again.hotkey(), pair.hotkey());
            let error = HotkeyPair::from_private_key(crypto, &key, Some([1; 32].into())).unwrap_err();
            assert!(error.to_string().contains("does not belong"), "{error}");
            assert!(HotkeyPair::from_private_key(crypto, &key[1..], None).is_err());
        }
    }

    #[test]
    fn new_phrases_are_valid_and_errors_do_not_contain_the_secret() {
        for words in [12, 24] {
            let phrase = new_phrase(words).unwrap();
            assert_eq!(phrase.split(' ').count(), words);
            assert_ne!(*phrase_seed(&phrase, "").unwrap(), *phrase_seed(&phrase, "password").unwrap());
        }
        assert!(new_phrase(13).is_err());
        for secret in ["legal winner secret", "0x1234", "///a///b/\n"] {
            let error = HotkeyPair::from_uri(CryptoType::Sr25519, secret).unwrap_err().to_string();
            assert!(!error.contains(secret), "{error}");
        }
        let soft = HotkeyPair::from_uri(CryptoType::Ed25519, "//Alice/soft").unwrap_err();
        assert!(soft.to_string().contains("soft junction"), "{soft}");
    }
}
