//! ECDSA keys of Ethereum, for messages to the contracts on the chain's EVM. The chain accepts no extrinsics of these
//! keys, so they have no [`HotkeyPair`](super::HotkeyPair).

use std::str::FromStr;

use bip32::secp256k1::ecdsa::{RecoveryId, Signature, SigningKey, VerifyingKey};
use bip32::{DerivationPath, XPrv};
use keccak_hash::keccak;
use subxt_signer::bip39::Mnemonic;
use zeroize::Zeroizing;

use super::KeyError;

/// Derivation path of the first account in an Ethereum wallet.
const FIRST_ACCOUNT: &str = "m/44'/60'/0'/0/0";

/// The publicly known phrase from which Substrate's development keys are derived.
const DEVELOPMENT: &str = "bottom drive obey lake curtain smoke basket hold race lonely fit walk";

/// A key with its secret, which is wiped when the value is dropped.
pub struct EthereumKey(SigningKey);

impl EthereumKey {
    /// Derives a key from a BIP-39 phrase, or from `PHRASE/m/44'/60'/0'/0/0///PASSWORD`. An empty phrase stands for the
    /// public development phrase.
    ///
    /// # Errors
    /// The phrase or the path is invalid. The error does not contain them.
    pub fn from_uri(uri: &str) -> Result<Self, KeyError> {
        let wrong = |expected| KeyError::Secret { argument: "suri", expected };
        let (uri, password) = uri.split_once("///").unwrap_or((uri, ""));
        let (phrase, path) = uri.split_once('/').unwrap_or((uri, FIRST_ACCOUNT));
        let phrase = if phrase.is_empty() { DEVELOPMENT } else { phrase };
        let phrase = Mnemonic::from_str(phrase).map_err(|_| wrong("has no BIP-39 phrase of English words"))?;
        let path = DerivationPath::from_str(path)
            .map_err(|_| wrong("has a wrong path: use one such as m/44'/60'/0'/0/0 for ECDSA keys"))?;
        let seed = Zeroizing::new(phrase.to_seed(password));
        let key =
            XPrv::derive_from_path(seed.as_slice(), &path).map_err(|_| wrong("gives no key: use another path"))?;
        Ok(Self(key.private_key().clone()))
    }

    /// Creates a key from its 32 bytes.
    ///
    /// # Errors
    /// The bytes are not a valid private key.
    pub fn from_private_key(key: &[u8]) -> Result<Self, KeyError> {
        let wrong = KeyError::Secret { argument: "private_key", expected: "is not an ECDSA key of 32 bytes" };
        SigningKey::from_slice(key).map(Self).map_err(|_| wrong)
    }

    /// The private key.
    pub fn private_key(&self) -> Zeroizing<Vec<u8>> {
        Zeroizing::new(self.0.to_bytes().to_vec())
    }

    /// The address of the account.
    pub fn address(&self) -> [u8; 20] {
        address_of(self.0.verifying_key())
    }

    /// Signs the Keccak-256 hash of a message. The signature's last byte is the recovery ID (0 or 1), which lets a
    /// verifier recover the public key.
    pub fn sign(&self, message: &[u8]) -> [u8; 65] {
        let (signature, recovery) = self.0.sign_prehash_recoverable(keccak(message).as_bytes());
        let mut bytes = [recovery.to_byte(); 65];
        bytes[..64].copy_from_slice(&signature.to_bytes());
        bytes
    }
}

/// Whether the owner of an address has signed the message.
pub fn verify(address: &[u8], message: &[u8], signature: &[u8]) -> bool {
    let Some((&recovery, signature)) = signature.split_last() else { return false };
    let key = RecoveryId::from_byte(recovery).zip(Signature::from_slice(signature).ok()).and_then(|(id, signature)| {
        VerifyingKey::recover_from_prehash(keccak(message).as_bytes(), &signature, id).ok()
    });
    key.is_some_and(|key| address_of(&key) == address)
}

/// Formats an address as hex, with the EIP-55 checksum in the case of its letters.
pub fn address_text(address: &[u8; 20]) -> String {
    let text = hex::encode(address);
    let hash = hex::encode(keccak(text.as_bytes()).as_bytes());
    let is_upper = |digit: u8| digit >= b'8';
    let letters = text.chars().zip(hash.bytes());
    "0x".chars()
        .chain(letters.map(|(letter, digit)| if is_upper(digit) { letter.to_ascii_uppercase() } else { letter }))
        .collect()
}

fn address_of(key: &VerifyingKey) -> [u8; 20] {
    let point = key.to_sec1_point(false);
    let hash = keccak(&point.as_bytes()[1..]);
    *hash.as_fixed_bytes().last_chunk().expect("a hash has 32 bytes")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The values come from PyPI substrate-interface 1.8.1.
    #[test]
    fn keys_and_signatures_are_those_of_ethereum() {
        let key = EthereumKey::from_uri(DEVELOPMENT).unwrap();
        assert_eq!(address_text(&key.address()), "0xf24FF3a9CF04c71Dbc94D0b566f7A27B94566cac");
        let signature = key.sign(b"hello");
        let expected = "48e7cde95fb7df4d365ad6d1270bbb28777813c7ee276301e699112f7001d7c8162da3479f3fe15647e6c9afefb4676d\
                        bc1e457318c7853d640d0097dc17ee2000";
        assert_eq!(hex::encode(signature), expected);
        assert!(verify(&key.address(), b"hello", &signature));
        assert!(!verify(&key.address(), b"hallo", &signature));
        assert!(!verify(&[1; 20], b"hello", &signature));
        assert!(!verify(&key.address(), b"hello", &signature[1..]));
        assert!(!verify(&key.address(), b"hello", &[255; 65]));
        assert!(!verify(&key.address(), b"hello", &[]));
        let again = EthereumKey::from_private_key(&key.private_key()).unwrap();
        assert_eq!(again.sign(b"hello"), signature);
        let second = EthereumKey::from_uri("/m/44'/60'/0'/0/1").unwrap();
        assert_eq!(address_text(&second.address()), "0x3Cd0A705a2DC65e5b1E1205896BaA2be8A07c6e0");
    }

    #[test]
    fn errors_contain_no_secret() {
        for uri in ["legal winner secretword", "/secretword", "//secretword", "secretword///secretword"] {
            let error = EthereumKey::from_uri(uri).err().unwrap().to_string();
            assert!(!error.contains("secretword"), "{error}");
        }
        assert!(EthereumKey::from_private_key(&[0; 32]).is_err());
        assert!(EthereumKey::from_private_key(&[1; 33]).is_err());
    }
}
