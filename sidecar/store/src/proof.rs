//! Proofs of who wrote a value. [`check`] works without a store, and `docs/store-access.md` describes the format.
//!
//! An envelope signs one digest that covers the keys and values of all its puts. This digest is the root of a Merkle
//! tree, so the proof of one value does not contain the other values. The current version of a key points to the first
//! step of its proof, and versions from the same envelope share the remaining steps. A step is freed together with the
//! last version that needs it.
//!
//! Only current values have proofs, and proofs count towards the store's memory.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use ed25519_dalek::{Signature, VerifyingKey};
use ring::digest::{Context, SHA256};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use sidecar_util::Hotkey;
use sidecar_util::proof::{AuthorBody, ValueProof};

use crate::envelope::Certificate;

/// A SHA-256 digest.
pub(crate) type Digest = [u8; 32];

/// Number of digests in one step of a proof, which is the branching factor of the Merkle tree. Unused positions are
/// zero.
pub(crate) const WIDTH: usize = 4;

/// Memory used by one step of a proof, in bytes.
const STEP_BYTES: u64 = 176;

/// The reason why the author of a value cannot be verified.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum ProofError {
    #[error("the value was written through a store without signatures, so nothing proves its author")]
    Unsigned,
    #[error("`{0}` is not valid: use the whole response of the sidecar")]
    Malformed(&'static str),
    #[error("the proof belongs to another key or value")]
    OtherValue,
    #[error("the signature is invalid: the key, the value or the proof was changed")]
    Signature,
    #[error("the hotkey has not certified the process key")]
    Certificate,
}

/// Verifies the proof of who wrote a value, and returns the author's hotkey.
///
/// # Errors
/// Nobody has signed the value, or the proof is invalid.
pub fn check(body: &AuthorBody) -> Result<Hotkey, ProofError> {
    let proof = body.proof.as_ref().ok_or(ProofError::Unsigned)?;
    let decode = |field, text: &str| BASE64_STANDARD.decode(text).map_err(|_| ProofError::Malformed(field));
    let mut digest = value_digest(&decode("key", &body.key)?, &decode("value", &body.value)?);
    for step in &proof.path {
        let digests = step.iter().map(|digest| bytes("path", digest)).collect::<Result<Vec<Digest>, _>>()?;
        let digests: [Digest; WIDTH] = digests.try_into().map_err(|_| ProofError::Malformed("path"))?;
        digest = parent_digest(&digest, &digests).ok_or(ProofError::OtherValue)?;
    }
    let certificate = Certificate {
        hotkey: proof.hotkey,
        key: bytes("process_key", &proof.process_key)?,
        generation: proof.generation,
        signature: bytes::<64>("certificate", &proof.certificate)?.to_vec(),
    };
    let address = proof.hotkey.to_string();
    let statement = statement(&proof.group, &address, proof.sequence, &bytes("rest", &proof.rest)?, &digest);
    check_signatures(&proof.group, &certificate, &statement, &bytes("signature", &proof.signature)?)?;
    Ok(proof.hotkey)
}

/// Checks that the certified key has signed an envelope's statement, and that the hotkey has signed the certificate.
fn check_signatures(
    group: &str,
    certificate: &Certificate,
    statement: &[u8],
    signature: &[u8; 64],
) -> Result<(), ProofError> {
    let key = VerifyingKey::from_bytes(&certificate.key).map_err(|_| ProofError::Malformed("process_key"))?;
    key.verify_strict(statement, &Signature::from_bytes(signature)).map_err(|_| ProofError::Signature)?;
    if certificate.is_valid(group) { Ok(()) } else { Err(ProofError::Certificate) }
}

fn bytes<const N: usize>(field: &'static str, text: &str) -> Result<[u8; N], ProofError> {
    let mut bytes = [0; N];
    hex::decode_to_slice(text, &mut bytes).map(|()| bytes).map_err(|_| ProofError::Malformed(field))
}

/// Returns the text that a sidecar's certified key signs for an envelope. `hotkey` is an SS58 address.
pub(crate) fn statement(group: &str, hotkey: &str, sequence: u64, rest: &Digest, root: &Digest) -> Vec<u8> {
    let (rest, root) = (hex::encode(rest), hex::encode(root));
    format!("mycelium-store-envelope-v1:{group}:{hotkey}:{sequence}:{rest}:{root}").into_bytes()
}

/// Hashes the concatenation of `parts`. On processors without SHA instructions, `ring` is much faster than `sha2`.
pub(crate) fn sha256<'a>(parts: impl IntoIterator<Item = &'a [u8]>) -> Digest {
    let mut context = Context::new(&SHA256);
    for part in parts {
        context.update(part);
    }
    context.finish().as_ref().try_into().expect("a SHA-256 digest has 32 bytes")
}

pub(crate) fn value_digest(key: &[u8], value: &[u8]) -> Digest {
    let length = u64::try_from(key.len()).expect("no supported machine has lengths above 64 bits");
    sha256([&[0][..], &length.to_be_bytes(), key, value])
}

fn step_digest(digests: &[Digest; WIDTH]) -> Digest {
    sha256([&[1], digests.as_flattened()])
}

/// Takes one step of a proof. Returns `None` if the step does not cover `digest`.
fn parent_digest(digest: &Digest, step: &[Digest; WIDTH]) -> Option<Digest> {
    step.contains(digest).then(|| step_digest(step))
}

/// The Merkle tree over the puts of an envelope, by level. The first level contains one digest for each key and value,
/// and the last level contains only the root.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Tree(Vec<Vec<Digest>>);

impl Tree {
    pub(crate) fn new(values: Vec<Digest>) -> Self {
        let mut levels = vec![values];
        while let Some(level) = levels.last().filter(|level| level.len() > 1) {
            let next = level.chunks(WIDTH).map(|digests| step_digest(&fill(digests))).collect();
            levels.push(next);
        }
        Self(levels)
    }

    /// Returns the root digest, or all zeros if the tree has no values.
    pub(crate) fn root(&self) -> Digest {
        self.0.last().and_then(|level| level.first()).copied().unwrap_or_default()
    }

    /// Converts the tree into linked proof steps that end in `seal`. Returns the steps at which proofs start: one for
    /// every [`WIDTH`] values.
    pub(crate) fn into_steps(mut self, seal: Seal, memory: &Memory) -> Vec<Arc<Step>> {
        let mut steps = vec![Step::new(Content::Seal(seal), memory)];
        self.0.pop();
        while let Some(level) = self.0.pop() {
            let step = |(at, digests): (usize, &[Digest])| {
                Step::new(Content::Digests(fill(digests), steps[at / WIDTH].clone()), memory)
            };
            steps = level.chunks(WIDTH).enumerate().map(step).collect();
        }
        steps
    }
}

fn fill(digests: &[Digest]) -> [Digest; WIDTH] {
    std::array::from_fn(|at| digests.get(at).copied().unwrap_or_default())
}

/// One link in a proof of authorship, which leads from a value through the Merkle tree to the signature of the value's
/// envelope.
#[derive(Debug, PartialEq, Eq)]
pub struct Step {
    pub(crate) content: Content,
    memory: Memory,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Content {
    /// Sibling digests in the Merkle tree, one of which covers the value or the previous step, and the next step, which
    /// covers their combined digest.
    Digests([Digest; WIDTH], Arc<Step>),
    Seal(Seal),
}

/// The signature of an envelope.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Seal {
    pub(crate) signer: Arc<Signer>,
    pub(crate) sequence: u64,
    /// Digest of the commands without keys and values of their puts.
    pub(crate) rest: Digest,
    pub(crate) signature: [u8; 64],
    /// The root of the Merkle tree for which the signatures are known to be valid. A seal from a snapshot has none until
    /// it is first verified.
    pub(crate) verified: Cached<Digest>,
}

/// A value that is computed on first use. It is no part of the state, so comparisons ignore it.
#[derive(Debug, Default)]
pub(crate) struct Cached<T>(pub(crate) OnceLock<T>);

impl<T> PartialEq for Cached<T> {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl<T> Eq for Cached<T> {}

/// The certificate of a sidecar's signing key, with the id of the group for which it is valid.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Signer {
    pub(crate) group: String,
    pub(crate) certificate: Certificate,
    #[serde(skip)]
    address: Cached<String>,
    /// Boxed, because a decompressed key is large, and the signers of old values never need it.
    #[serde(skip)]
    key: Cached<Option<Box<VerifyingKey>>>,
}

impl Signer {
    pub(crate) fn new(group: String, certificate: Certificate) -> Self {
        Self { group, certificate, address: Cached::default(), key: Cached::default() }
    }

    /// Returns the hotkey's SS58 address.
    pub(crate) fn address(&self) -> &str {
        self.address.0.get_or_init(|| self.certificate.hotkey.to_string())
    }

    /// Returns the certified key, or `None` if it is not a point of the curve.
    pub(crate) fn key(&self) -> Option<&VerifyingKey> {
        self.key.0.get_or_init(|| VerifyingKey::from_bytes(&self.certificate.key).ok().map(Box::new)).as_deref()
    }
}

impl Step {
    pub(crate) fn new(content: Content, memory: &Memory) -> Arc<Self> {
        memory.0.fetch_add(STEP_BYTES, Ordering::Relaxed);
        Arc::new(Self { content, memory: memory.clone() })
    }

    /// Returns the digests of each step from this one on, and the seal in which the steps end.
    fn path(&self) -> (Vec<&[Digest; WIDTH]>, &Seal) {
        let (mut path, mut step) = (Vec::new(), self);
        loop {
            match &step.content {
                Content::Digests(digests, next) => {
                    path.push(digests);
                    step = next;
                }
                Content::Seal(seal) => return (path, seal),
            }
        }
    }

    /// Returns the hotkey that has signed this key and value, if the proof that starts at this step is valid.
    pub(crate) fn author(&self, key: &[u8], value: &[u8]) -> Option<Hotkey> {
        let (path, Seal { signer, sequence, rest, signature, verified }) = self.path();
        let digest = path.iter().try_fold(value_digest(key, value), |digest, step| parent_digest(&digest, step))?;
        let Signer { group, certificate, .. } = &**signer;
        if verified.0.get() != Some(&digest) {
            let statement = statement(group, signer.address(), *sequence, rest, &digest);
            check_signatures(group, certificate, &statement, signature).ok()?;
            verified.0.get_or_init(|| digest);
        }
        Some(certificate.hotkey)
    }

    /// Returns the proof that starts at this step, in the form that [`check`] accepts.
    pub(crate) fn proof(&self) -> ValueProof {
        let (path, Seal { signer, sequence, rest, signature, .. }) = self.path();
        let Certificate { hotkey, key, generation, signature: certificate } = &signer.certificate;
        ValueProof {
            hotkey: *hotkey,
            group: signer.group.clone(),
            process_key: hex::encode(key),
            generation: *generation,
            certificate: hex::encode(certificate),
            sequence: *sequence,
            rest: hex::encode(rest),
            path: path.iter().map(|step| step.iter().map(hex::encode).collect()).collect(),
            signature: hex::encode(signature),
        }
    }
}

impl Drop for Step {
    fn drop(&mut self) {
        self.memory.0.fetch_sub(STEP_BYTES, Ordering::Relaxed);
    }
}

/// A shared counter of the memory used by all proof steps of one keyspace, in bytes.
#[derive(Debug, Clone, Default)]
pub(crate) struct Memory(Arc<AtomicU64>);

impl Memory {
    pub(crate) fn bytes(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    /// Returns whether `self` and `other` are the same counter, and therefore belong to the same keyspace.
    pub(crate) fn is(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl PartialEq for Memory {
    fn eq(&self, other: &Self) -> bool {
        self.bytes() == other.bytes()
    }
}

impl Eq for Memory {}

/// Encodes the content of an `Arc`.
pub(crate) mod shared {
    use super::{Arc, Deserialize, Deserializer, Serialize, Serializer};

    pub(crate) fn serialize<T: Serialize, S: Serializer>(value: &Arc<T>, serializer: S) -> Result<S::Ok, S::Error> {
        (**value).serialize(serializer)
    }

    pub(crate) fn deserialize<'de, T: Deserialize<'de>, D: Deserializer<'de>>(from: D) -> Result<Arc<T>, D::Error> {
        T::deserialize(from).map(Arc::new)
    }
}
