//! Encodes the proofs of all current values in a snapshot. Values from the same envelope share proof steps, both before
//! encoding and after decoding.

use std::collections::BTreeMap;
use std::sync::Arc;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde::{Deserialize, Serialize};
use sidecar_util::proof::AuthorBody;

use super::{Key, Keyspace};
use crate::proof::{Cached, Content, Digest, Seal, Signer, Step, WIDTH, shared};

/// One record in the proof section of a snapshot. Records refer to signers and proof steps by index. Each of the two is
/// numbered from 0, in the order in which its records appear.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Part<'a> {
    Signer(#[serde(with = "shared")] Arc<Signer>),
    Seal {
        signer: u32,
        sequence: u64,
        rest: Digest,
        #[serde(with = "serde_bytes")]
        signature: Vec<u8>,
    },
    Digests {
        digests: [Digest; WIDTH],
        next: u32,
    },
    /// Links a key to the first step of its proof.
    Key {
        #[serde(with = "serde_bytes")]
        key: &'a [u8],
        step: u32,
    },
}

/// The indices of the signers and proof steps that have already been written to a snapshot. They are looked up by
/// memory address, so no step may be freed before the last part is written.
#[derive(Debug, Clone, Default)]
pub(super) struct Numbers {
    signers: BTreeMap<usize, u32>,
    steps: BTreeMap<usize, u32>,
}

impl Numbers {
    /// Returns the snapshot records for a key's proof, without the signers and steps that have already been written.
    pub(super) fn parts<'a>(&mut self, key: &'a [u8], step: &Arc<Step>) -> Vec<Part<'a>> {
        let mut parts = Vec::new();
        let step = self.write(step, &mut parts);
        parts.push(Part::Key { key, step });
        parts
    }

    /// Appends a proof step to `parts` after the records that it refers to, unless the step has already been written.
    /// Returns the step's index.
    fn write(&mut self, step: &Arc<Step>, parts: &mut Vec<Part<'_>>) -> u32 {
        let address = Arc::as_ptr(step).addr();
        if let Some(number) = self.steps.get(&address) {
            return *number;
        }
        let part = match &step.content {
            Content::Digests(digests, next) => Part::Digests { digests: *digests, next: self.write(next, parts) },
            Content::Seal(Seal { signer, sequence, rest, signature, .. }) => {
                let next = number(self.signers.len());
                let signer = *self.signers.entry(Arc::as_ptr(signer).addr()).or_insert_with(|| {
                    parts.push(Part::Signer(signer.clone()));
                    next
                });
                Part::Seal { signer, sequence: *sequence, rest: *rest, signature: signature.to_vec() }
            }
        };
        parts.push(part);
        let number = number(self.steps.len());
        self.steps.insert(address, number);
        number
    }
}

fn number(length: usize) -> u32 {
    u32::try_from(length).expect("a store has fewer than 2^32 keys")
}

/// The signers and proof steps that have been decoded from a snapshot so far, by index.
#[derive(Debug, Default)]
pub(super) struct Parts {
    signers: Vec<Arc<Signer>>,
    steps: Vec<Arc<Step>>,
}

impl Parts {
    /// Adds a decoded record, and attaches completed proofs to their keys. Returns `None` if the record is malformed,
    /// or refers to a key, signer or step that does not exist.
    pub(super) fn add(&mut self, part: Part<'_>, keyspace: &mut Keyspace) -> Option<()> {
        let step = |number: u32| self.steps.get(usize::try_from(number).ok()?).cloned();
        let content = match part {
            Part::Signer(signer) => {
                self.signers.push(signer);
                return Some(());
            }
            Part::Key { key, step: number } => {
                keyspace.keys.get_mut(key)?.prove(step(number)?);
                return Some(());
            }
            Part::Digests { digests, next } => Content::Digests(digests, step(next)?),
            Part::Seal { signer, sequence, rest, signature } => {
                let signer = self.signers.get(usize::try_from(signer).ok()?)?.clone();
                let (signature, verified) = (signature.try_into().ok()?, Cached::default());
                Content::Seal(Seal { signer, sequence, rest, signature, verified })
            }
        };
        self.steps.push(Step::new(content, &keyspace.proofs));
        Some(())
    }
}

impl Keyspace {
    /// The current value of a key, with a proof of its author.
    pub fn author(&self, key: &[u8]) -> Option<AuthorBody> {
        let version = self.keys.get(key)?.latest()?;
        Some(AuthorBody {
            key: BASE64_STANDARD.encode(key),
            value: BASE64_STANDARD.encode(&version.value),
            revision: version.mod_revision,
            proof: version.proof.as_ref().map(|step| step.proof()),
        })
    }

    /// Returns each key whose current value has a proof of authorship, together with the first step of that proof.
    pub(crate) fn proven(&self) -> impl Iterator<Item = (Key, Arc<Step>)> {
        self.keys.iter().filter_map(|(key, history)| Some((key.clone(), history.latest()?.proof.clone()?)))
    }
}
