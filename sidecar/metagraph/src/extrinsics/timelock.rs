//! Timelock encryption of weights, which nobody can decrypt until the drand beacon publishes a given round.
//!
//! The chain decrypts a commit with the beacon's signature for that round, and expects the format of the PyPI package
//! `bittensor-drand`. That package uses the cryptography of the `timelock` crate, but the encoding of an older version,
//! in which the two masked values in the header have a length prefix. This module therefore does the encoding itself.
//! The tests contain ciphertexts that the package produced.

use ark_serialize::{CanonicalDeserialize, CanonicalSerialize};
use rand_core::{OsRng, RngCore};
use sha2::{Digest, Sha256};
use sidecar_util::Hotkey;
use subxt::ext::codec::{Decode, Encode};
use timelock::block_ciphers::{AESGCMBlockCipherProvider, AESOutput, BlockCipherProvider as _};
use timelock::engines::EngineBLS;
use timelock::engines::drand::TinyBLS381;
use timelock::ibe::fullident::{Ciphertext, IBESecret, Identity};
use timelock::tlock::{TLECiphertext, tle};
use zeroize::Zeroizing;

use super::beacon::BeaconKey;

/// Unix time of the first round of drand's quicknet network, in milliseconds.
const QUICKNET_GENESIS_MS: u64 = 1_692_803_367_000;
/// Interval between two quicknet rounds, in milliseconds.
const QUICKNET_PERIOD_MS: u64 = 3_000;

/// Number of blocks into the reveal epoch at which the drand round is due. The chain needs the round by the time it
/// decrypts the commits, and no earlier.
const REVEAL_OFFSET_BLOCKS: u64 = 3;

/// Why timelock encryption failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TimelockError {
    /// The encryption failed, for example because the beacon's key is invalid.
    #[error("could not encrypt the weights for drand round {round}: {why}")]
    Encrypt {
        /// The drand round for which the data was to be encrypted.
        round: u64,
        /// The underlying error.
        why: String,
    },
}

/// Returns the latest drand round at a Unix time in milliseconds, counting from 0.
pub fn drand_round_at(unix_ms: u64) -> u64 {
    unix_ms.saturating_sub(QUICKNET_GENESIS_MS) / QUICKNET_PERIOD_MS
}

/// The block and epoch timing from which a weight commit's reveal block and drand round are computed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RevealClock {
    /// Number of the best block. `now_ms` is that block's timestamp, in milliseconds since 1970.
    pub(crate) block: u64,
    pub(crate) now_ms: u64,
    /// Block at which the subnet's next epoch starts.
    pub(crate) next_epoch: u64,
    pub(crate) tempo: u64,
    pub(crate) period_epochs: u64,
    pub(crate) block_ms: u64,
}

impl RevealClock {
    /// Returns the first block of the epoch in which the chain will reveal a commit that is made now.
    pub(crate) fn reveal_block(&self) -> u64 {
        // The commit is included in the next block at the earliest. If an epoch starts there, the commit belongs to it.
        let skipped = u64::from(self.next_epoch <= self.block + 1);
        let later = self.period_epochs.max(1) - 1 + skipped;
        self.next_epoch.max(self.block).saturating_add(self.tempo.saturating_mul(later))
    }

    /// Returns the drand round to encrypt for, so that the round is published when the chain reveals the commit.
    pub(crate) fn round(&self) -> u64 {
        let blocks = self.reveal_block().saturating_sub(self.block).saturating_add(REVEAL_OFFSET_BLOCKS);
        drand_round_at(self.now_ms.saturating_add(blocks.saturating_mul(self.block_ms)))
    }
}

/// Encrypts a message for a round of quicknet, as `bittensor-drand` does.
///
/// # Errors
/// The encryption library rejected the input.
pub fn encrypt_for_round(message: &[u8], round: u64) -> Result<Vec<u8>, TimelockError> {
    encrypt(&BeaconKey::quicknet(), message, round)
}

pub(super) fn encrypt(key: &BeaconKey, message: &[u8], round: u64) -> Result<Vec<u8>, TimelockError> {
    let failed = |why: String| TimelockError::Encrypt { round, why };
    let key = <TinyBLS381 as EngineBLS>::PublicKeyGroup::deserialize_compressed(key.0.as_slice())
        .map_err(|error| failed(format!("the key of the beacon is invalid: {error}")))?;
    let identity = Identity::new(b"", &Sha256::digest(round.to_be_bytes()));
    let mut secret = Zeroizing::new([0; 32]);
    OsRng.fill_bytes(secret.as_mut_slice());
    let ciphertext: TLECiphertext<TinyBLS381> =
        tle::<TinyBLS381, AESGCMBlockCipherProvider, OsRng>(key, *secret, message, identity, OsRng)
            .map_err(|error| failed(format!("{error:?}")))?;
    let mut bytes = Vec::new();
    let TLECiphertext { header, body, cipher_suite } = ciphertext;
    // Encode vectors instead of arrays. This is where the format differs from that of the `timelock` crate.
    let encoded = header
        .u
        .serialize_compressed(&mut bytes)
        .and_then(|()| header.v.to_vec().serialize_compressed(&mut bytes))
        .and_then(|()| header.w.to_vec().serialize_compressed(&mut bytes))
        .and_then(|()| body.serialize_compressed(&mut bytes))
        .and_then(|()| cipher_suite.serialize_compressed(&mut bytes));
    encoded.map_err(|error| failed(error.to_string()))?;
    Ok(bytes)
}

/// Decrypts a ciphertext with the drand signature of its round.
///
/// This parses the ciphertext itself, because anyone can commit arbitrary bytes and the `timelock` crate's decoders
/// allocate as much memory as a length prefix asks for.
pub(super) fn decrypt(mut bytes: &[u8], signature: &[u8]) -> Option<Vec<u8>> {
    let secret = IBESecret::<TinyBLS381>(CanonicalDeserialize::deserialize_compressed(signature).ok()?);
    let u = CanonicalDeserialize::deserialize_compressed(&mut bytes).ok()?;
    let [v, w, body, _cipher_suite] = vectors(bytes)?;
    let [message, nonce] = vectors(body)?;
    let key = secret.decrypt(&Ciphertext { u, v: v.try_into().ok()?, w: w.try_into().ok()? }).ok()?;
    AESGCMBlockCipherProvider::decrypt(AESOutput { ciphertext: message.to_vec(), nonce: nonce.to_vec() }, key).ok()
}

/// Splits `N` byte vectors off the start of `bytes`. Each has a 64-bit length prefix.
fn vectors<const N: usize>(mut bytes: &[u8]) -> Option<[&[u8]; N]> {
    let mut vectors = [&[][..]; N];
    for vector in &mut vectors {
        let length = usize::try_from(u64::decode(&mut bytes).ok()?).ok()?;
        (*vector, bytes) = bytes.split_at_checked(length)?;
    }
    Some(vectors)
}

/// The decrypted content of a commit.
pub(super) struct Payload {
    /// The hotkey that the weights belong to. `None` in the format of older libraries, which the chain also accepts.
    pub(super) hotkey: Option<Hotkey>,
    pub(super) uids: Vec<u16>,
    pub(super) values: Vec<u16>,
    pub(super) version_key: u64,
}

impl Payload {
    pub(super) fn decode(message: &[u8]) -> Option<Self> {
        if let Ok((hotkey, uids, values, version_key)) = <(Vec<u8>, _, _, _)>::decode(&mut &*message)
            && let Some(hotkey) = hotkey.first_chunk::<32>()
        {
            return Some(Self { hotkey: Some(Hotkey::from(*hotkey)), uids, values, version_key });
        }
        let (uids, values, version_key) = Decode::decode(&mut &*message).ok()?;
        Some(Self { hotkey: None, uids, values, version_key })
    }
}

/// Encodes weights as the payload of a timelocked commit, and encrypts the payload for the drand round `round`.
///
/// # Errors
/// The beacon's key is invalid, or the encryption library rejected the input.
pub fn timelocked_commit(
    key: &BeaconKey,
    hotkey: &Hotkey,
    uids: &[u16],
    values: &[u16],
    version_key: u64,
    round: u64,
) -> Result<Vec<u8>, TimelockError> {
    encrypt(key, &payload(hotkey, uids, values, version_key), round)
}

fn payload(hotkey: &Hotkey, uids: &[u16], values: &[u16], version_key: u64) -> Vec<u8> {
    (hotkey.as_bytes().to_vec(), uids, values, version_key).encode()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What the beacon published for round 1000.
    const ROUND: u64 = 1000;
    const SIGNATURE: &str =
        "b44679b9a59af2ec876b1a6b1ad52ea9b1615fc3982b19576350f93447cb1125e342b73a8dd2bacbe47e4b6b63ed5e39";

    fn open(bytes: &[u8]) -> Option<Vec<u8>> {
        decrypt(bytes, &hex::decode(SIGNATURE).unwrap())
    }

    /// Made by PyPI bittensor-drand 2.0.0: `encrypt_at_round(b"hello timelock", 1000)`, without the SCALE envelope that
    /// holds the round beside it. A commit of weights has no envelope.
    const THEIRS: &str = include_str!("../../tests/vectors/drand-round-1000.hex");

    #[test]
    fn what_bittensor_drand_encrypted_is_opened_here() {
        let bytes = hex::decode(THEIRS.trim()).unwrap();
        assert_eq!(open(&bytes).unwrap(), b"hello timelock");
    }

    #[test]
    fn what_is_encrypted_here_has_their_shape_and_opens_with_the_rounds_signature() {
        let ours = encrypt_for_round(b"hello timelock", ROUND).unwrap();
        let theirs = hex::decode(THEIRS.trim()).unwrap();
        assert_eq!(ours.len(), theirs.len());
        assert_eq!(open(&ours).unwrap(), b"hello timelock");
        assert_ne!(ours, encrypt_for_round(b"hello timelock", ROUND).unwrap(), "every key is new");
        // Print a ciphertext, for checking by hand with `bittensor_drand.decrypt_with_signature`.
        println!("{}", hex::encode(&ours));
    }

    #[test]
    fn another_round_does_not_open_it() {
        let other = encrypt_for_round(b"hello timelock", ROUND + 1).unwrap();
        assert!(open(&other).is_none());
    }

    #[test]
    fn the_payload_is_scale_of_hotkey_uids_values_and_version_key() {
        let hotkey = Hotkey::from(std::array::from_fn(|i| u8::try_from(i).unwrap()));
        let payload = payload(&hotkey, &[0, 1, 2], &[1, 2, 65535], 7);
        let expected = "80000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f0c0000010002000c01000200ffff0700000000000000";
        assert_eq!(hex::encode(payload), expected);
        let commit = timelocked_commit(&BeaconKey::quicknet(), &hotkey, &[0, 1, 2], &[1, 2, 65535], 7, ROUND).unwrap();
        // `get_encrypted_commit_v2` in bittensor-drand 2.0.0 produces the same length for these weights.
        assert_eq!(commit.len(), 299);
        assert_eq!(hex::encode(open(&commit).unwrap()), expected);
    }

    #[test]
    fn rounds_follow_the_clock() {
        assert_eq!(drand_round_at(QUICKNET_GENESIS_MS), 0);
        assert_eq!(drand_round_at(QUICKNET_GENESIS_MS + 3_000 * 1000 + 2_999), 1000);
        assert_eq!(drand_round_at(0), 0);
    }

    /// The same cases and answers as `get_encrypted_commit_v2` of bittensor-drand 2.0.0.
    #[test]
    fn the_round_is_the_one_that_the_sdk_computes() {
        let clock = |block, next_epoch, period_epochs| RevealClock {
            block,
            now_ms: QUICKNET_GENESIS_MS,
            next_epoch,
            tempo: 360,
            period_epochs,
            block_ms: 12_000,
        };
        let blocks = |clock: RevealClock| clock.round() / 4;
        assert_eq!(blocks(clock(120, 460, 1)), 343);
        assert_eq!(blocks(clock(120, 460, 2)), 703);
        // A commit made just before an epoch starts belongs to that epoch, so it is revealed one epoch later.
        assert_eq!(blocks(clock(459, 460, 1)), 364);
        // A trigger of the owner brings the epoch forward.
        assert_eq!(blocks(clock(120, 130, 1)), 13);
    }

    #[test]
    fn bittensor_3383_dynamic_tempo_moves_the_reveal_round() {
        let clock = RevealClock {
            block: 1000,
            now_ms: QUICKNET_GENESIS_MS,
            next_epoch: 1100,
            tempo: 360,
            period_epochs: 2,
            block_ms: 12_000,
        };
        assert_eq!(clock.reveal_block(), 1460);
        // The owner shortens the tempo. The chain reports the next epoch, and later epochs follow the new tempo.
        let shorter = RevealClock { tempo: 100, next_epoch: 1050, ..clock };
        assert_eq!(shorter.reveal_block(), 1150);
        assert!(shorter.round() < clock.round());
        // The round depends on the block time.
        let fast = RevealClock { block_ms: 250, ..clock };
        assert_eq!(fast.round(), (460 + 3) * 250 / 3_000);
    }
}
