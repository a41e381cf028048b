//! The chain's own drand beacon, which decrypts timelocked weights without network access.
//!
//! It has the same signature scheme and clock as quicknet, the beacon that mainnet uses, but a different key. That key
//! is in this file, so weight commits on this chain are not secret.

use ark_ec::PrimeGroup;
use ark_serialize::CanonicalDeserialize;
use sp_io::hashing::sha2_256;
use timelock::block_ciphers::{AESGCMBlockCipherProvider, AESOutput, BlockCipherProvider};
use timelock::engines::EngineBLS;
use timelock::engines::drand::TinyBLS381;
use timelock::ibe::fullident::{Ciphertext, IBESecret, Identity};

type Scalar = <TinyBLS381 as EngineBLS>::Scalar;
type PublicKey = <TinyBLS381 as EngineBLS>::PublicKeyGroup;
type Signature = <TinyBLS381 as EngineBLS>::SignatureGroup;

/// Time of the first round, in seconds since 1970.
pub const GENESIS_SECONDS: u32 = 1_692_803_367;

/// Time between two rounds.
pub const PERIOD_SECONDS: u32 = 3;

const SECRET_KEY: u64 = u64::from_be_bytes(*b"mycelium");

/// The public key, as a compressed point of 96 bytes.
pub fn public_key() -> Vec<u8> {
    TinyBLS381::public_key_point_to_byte(&(PublicKey::generator() * Scalar::from(SECRET_KEY)))
}

/// Newest round that the chain has at a time in milliseconds since 1970. A round arrives one period after the beacon
/// has published it, because the public chain also gets it late.
pub fn round_at(unix_ms: u64) -> u64 {
    (unix_ms / 1000).saturating_sub(GENESIS_SECONDS.into()) / u64::from(PERIOD_SECONDS)
}

/// The signature of a round, as a compressed point of 48 bytes.
pub(crate) fn sign(round: u64) -> Vec<u8> {
    let identity = Identity::new(b"", &sha2_256(&round.to_be_bytes()));
    TinyBLS381::signature_point_to_byte(&identity.extract::<TinyBLS381>(Scalar::from(SECRET_KEY)).0)
}

/// Decrypts a ciphertext in the format of `bittensor-drand` with the signature of its round.
///
/// `timelock::tlock::tld` does not fit. It expects a newer encoding of the header, and it allocates as much memory as a
/// length in the ciphertext demands.
pub(crate) fn decrypt(mut ciphertext: &[u8], signature: &[u8]) -> Option<Vec<u8>> {
    let rest = &mut ciphertext;
    let header = Ciphertext::<TinyBLS381> {
        u: PublicKey::deserialize_compressed(&mut *rest).ok()?,
        v: take_field(rest)?.try_into().ok()?,
        w: take_field(rest)?.try_into().ok()?,
    };
    let body = &mut take_field(rest)?;
    let body = AESOutput { ciphertext: take_field(body)?.to_vec(), nonce: take_field(body)?.to_vec() };
    let _cipher_suite = take_field(rest)?;

    let signature = Signature::deserialize_compressed(signature).ok()?;
    let key = IBESecret::<TinyBLS381>(signature).decrypt(&header).ok()?;
    AESGCMBlockCipherProvider::decrypt(body, key).ok()
}

/// Takes a length of 8 bytes, and then that many bytes.
fn take_field<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (length, rest) = bytes.split_first_chunk()?;
    let (field, rest) = rest.split_at_checked(u64::from_le_bytes(*length).try_into().ok()?)?;
    *bytes = rest;
    Some(field)
}

#[cfg(test)]
pub(crate) mod tests {
    use ark_serialize::CanonicalSerialize;
    use rand_core::OsRng;
    use timelock::tlock::tle;

    use super::*;

    /// What quicknet published for round 1000.
    const QUICKNET_SIGNATURE: &str =
        "b44679b9a59af2ec876b1a6b1ad52ea9b1615fc3982b19576350f93447cb1125e342b73a8dd2bacbe47e4b6b63ed5e39";

    /// Made by `bittensor-drand` 2.0.0 for that round.
    const SDK_CIPHERTEXT: &str = include_str!("../../../sidecar/metagraph/tests/vectors/drand-round-1000.hex");

    /// Encrypts a message for a round of the beacon with this key.
    pub(crate) fn encrypt(key: &[u8], round: u64, message: &[u8]) -> Vec<u8> {
        let key = PublicKey::deserialize_compressed(key).unwrap();
        let identity = Identity::new(b"", &sha2_256(&round.to_be_bytes()));
        let made = tle::<TinyBLS381, AESGCMBlockCipherProvider, _>(key, [7; 32], message, identity, OsRng).unwrap();
        let fields = (made.header.u, made.header.v.to_vec(), made.header.w.to_vec(), made.body, made.cipher_suite);
        let mut bytes = Vec::new();
        fields.serialize_compressed(&mut bytes).unwrap();
        bytes
    }

    #[test]
    fn only_the_signature_of_its_round_opens_a_ciphertext() {
        let ciphertext = encrypt(&public_key(), 9, b"weights");
        assert_eq!(decrypt(&ciphertext, &sign(9)).unwrap(), b"weights");
        assert_eq!(decrypt(&ciphertext, &sign(10)), None);
    }

    #[test]
    fn ciphertext_of_the_sdk_needs_the_signature_of_quicknet() {
        let ciphertext = hex::decode(SDK_CIPHERTEXT.trim()).unwrap();
        assert_eq!(decrypt(&ciphertext, &hex::decode(QUICKNET_SIGNATURE).unwrap()).unwrap(), b"hello timelock");
        assert_eq!(decrypt(&ciphertext, &sign(1000)), None);
    }

    #[test]
    fn damaged_ciphertext_stays_closed() {
        let (ciphertext, signature) = (encrypt(&public_key(), 9, b"weights"), sign(9));
        // The positions of the lengths of both masks, of the body, and of the encrypted message in the body.
        for at in [96, 136, 176, 184] {
            let mut huge = ciphertext.clone();
            huge[at..at + 8].fill(0x7f);
            assert_eq!(decrypt(&huge, &signature), None, "{at}");
            assert_eq!(decrypt(&ciphertext[..at], &signature), None, "{at}");
        }
    }
}
