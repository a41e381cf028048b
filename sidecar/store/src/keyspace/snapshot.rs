//! Snapshots of the keyspace as a stream of blocks, and hashes for comparing replicas.
//!
//! The first byte of a block gives its kind:
//! - 0: the header (`MYCK`, the format in two bytes, and [`Head`]).
//! - 1: records.
//! - 3: the proofs of the current values ([`super::proofs`]).
//! - 2: the end, with the SHA-256 of all earlier blocks.
//!
//! The storage and network layers add the block lengths. The tests pin the bytes.
//!
//! The records list the keys as of the last compaction, by name, followed by all later changes in order. This is
//! exactly what a client can read, so replicas with the same log produce the same snapshot.

use std::iter;
use std::mem::take;
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::history::Version;
use super::proofs::{Numbers, Parts};
use super::{Change, Key, Keyspace, KeyspaceError};
use crate::SnapshotError;
use crate::proof::{Memory, Step};
use crate::state::append;

const MAGIC: &[u8; 4] = b"MYCK";
/// The format that this version writes. Older formats stay readable while members may have such snapshots.
const FORMAT: u16 = 1;
/// Size in bytes at which a snapshot block is closed. The last record can take the block beyond this size.
const BLOCK_BYTES: usize = 64 * 1024;

const HEAD: u8 = 0;
const RECORDS: u8 = 1;
const END: u8 = 2;
const PROOFS: u8 = 3;

#[derive(Debug, Serialize, Deserialize)]
struct Head<'a> {
    revision: i64,
    compacted: i64,
    /// Id, time to live, and owner.
    #[serde(borrow)]
    leases: Vec<(i64, i64, Option<&'a str>)>,
    /// Names of the callers that have written keys. The records contain their numbers, from 1.
    #[serde(borrow)]
    writers: Vec<&'a str>,
    digest: [u8; 32],
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct Record<'a> {
    #[serde(with = "serde_bytes")]
    key: &'a [u8],
    mod_revision: i64,
    create_revision: i64,
    version: i64,
    lease: i64,
    writer: u32,
    #[serde(with = "serde_bytes")]
    value: &'a [u8],
}

impl<'a> Record<'a> {
    fn new(key: &'a Key, version: &'a Version) -> Self {
        let Version { mod_revision, create_revision, version, lease, writer, value, proof: _ } = version;
        let [mod_revision, create_revision, version, lease] = [*mod_revision, *create_revision, *version, *lease];
        Self { key, mod_revision, create_revision, version, lease, writer: *writer, value }
    }
}

/// Hash of all keys and their history up to a revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Hash {
    /// Equal on all replicas with the same `revision` and `compacted`.
    pub hash: u32,
    /// Revision of the last compaction.
    pub compacted: i64,
    /// Revision up to which the history was hashed.
    pub revision: i64,
}

/// Encodes a keyspace as a sequence of snapshot blocks, while the keyspace continues to change. [`Restore`] rebuilds
/// the keyspace from the blocks.
///
/// Only one block is in memory at a time. The snapshot shows the state at the reader's creation, which it reads from
/// the history. Revisions from [`Self::oldest`] onwards must therefore stay in memory until the last block.
#[derive(Debug, Clone)]
pub struct SnapshotReader {
    revision: i64,
    compacted: i64,
    next: Next,
    /// The keys that have a proof. They are collected at the start, because a new version of a key removes the previous
    /// version's proof.
    proofs: Vec<(Key, Arc<Step>)>,
    numbers: Numbers,
    /// The keyspace's counter of proof memory, used only to detect that the keyspace has been replaced.
    memory: Memory,
    digest: Sha256,
}

/// The section of the snapshot that the reader encodes next, and its position in that section.
#[derive(Debug, Clone)]
enum Next {
    Head(Vec<u8>),
    /// The keys as of the last compaction, continuing after the given key.
    Keys(Option<Key>),
    /// The changes since the last compaction, skipping the given number of them.
    Changes(usize),
    Proofs(usize),
    End,
    Nothing,
}

impl SnapshotReader {
    /// The oldest revision that is still needed.
    pub fn oldest(&self) -> i64 {
        self.compacted
    }

    /// Returns the next block of the encoded snapshot, or `None` after the last block.
    ///
    /// # Errors
    /// The revisions that the reader needs have been swept from memory, or the keyspace has been replaced.
    pub fn next_block(&mut self, keyspace: &Keyspace) -> Result<Option<Vec<u8>>, KeyspaceError> {
        if keyspace.swept > self.compacted || !keyspace.proofs.is(&self.memory) {
            return Err(KeyspaceError::Compacted);
        }
        let mut block = match &mut self.next {
            Next::Head(head) => {
                let head = take(head);
                self.next = Next::Keys(None);
                head
            }
            Next::Keys(_) | Next::Changes(_) => self.records(keyspace),
            _ => Vec::new(),
        };
        if block.is_empty() {
            block = self.proofs();
        }
        if block.is_empty() {
            if let Next::Nothing = self.next {
                return Ok(None);
            }
            self.next = Next::Nothing;
            block = [&[END], &self.digest.clone().finalize()[..]].concat();
        }
        self.digest.update(&block);
        Ok(Some(block))
    }

    /// Encodes the next snapshot block of key records. Returns an empty vector if no records remain.
    fn records(&mut self, keyspace: &Keyspace) -> Vec<u8> {
        let (revision, compacted, mut block) = (self.revision, self.compacted, Vec::new());
        if let Next::Keys(last) = &mut self.next {
            let after = last.clone();
            let start = after.as_deref().map_or(Unbounded, Excluded);
            for (key, history) in keyspace.keys.range::<[u8], _>((start, Unbounded)) {
                let Some(version) = history.at(compacted).filter(|version| version.mod_revision < compacted) else {
                    continue;
                };
                block = append_to(RECORDS, block, &Record::new(key, version));
                *last = Some(key.clone());
                if block.len() >= BLOCK_BYTES {
                    return block;
                }
            }
            self.next = Next::Changes(0);
        }
        if let Next::Changes(read) = &mut self.next {
            for Change { revision, key } in
                keyspace.changes_after(compacted, *read).take_while(|change| change.revision <= revision)
            {
                *read += 1;
                if let Some(version) = keyspace.keys.get(key).and_then(|history| history.changed_at(*revision)) {
                    block = append_to(RECORDS, block, &Record::new(key, version));
                }
                if block.len() >= BLOCK_BYTES {
                    return block;
                }
            }
            self.next = Next::Proofs(0);
        }
        block
    }

    /// Encodes the next snapshot block of proofs. Returns an empty vector if no proofs remain.
    fn proofs(&mut self) -> Vec<u8> {
        let mut block = Vec::new();
        if let Next::Proofs(read) = &mut self.next {
            for (key, step) in self.proofs.iter().skip(*read) {
                *read += 1;
                for part in self.numbers.parts(key, step) {
                    block = append_to(PROOFS, block, &part);
                }
                if block.len() >= BLOCK_BYTES {
                    return block;
                }
            }
            self.next = Next::End;
        }
        block
    }
}

impl Keyspace {
    /// Returns a reader that encodes the keyspace's current state as a snapshot, one block at a time.
    pub fn read_snapshot(&self) -> SnapshotReader {
        let head = Head {
            revision: self.revision,
            compacted: self.compacted,
            leases: self.leases.iter().collect(),
            writers: self.writers.names().collect(),
            digest: self.digest,
        };
        let mut first = vec![HEAD];
        first.extend_from_slice(MAGIC);
        first.extend_from_slice(&FORMAT.to_be_bytes());
        SnapshotReader {
            revision: self.revision,
            compacted: self.compacted,
            next: Next::Head(append(&head, first)),
            proofs: self.proven().collect(),
            numbers: Numbers::default(),
            memory: self.proofs.clone(),
            digest: Sha256::new(),
        }
    }

    /// Encodes the whole keyspace as a sequence of snapshot blocks.
    pub fn snapshot(&self) -> impl Iterator<Item = Vec<u8>> {
        self.blocks(self.read_snapshot())
    }

    fn blocks(&self, mut reader: SnapshotReader) -> impl Iterator<Item = Vec<u8>> {
        iter::from_fn(move || reader.next_block(self).ok().flatten())
    }

    /// Hashes the keys and their history up to a revision, or up to the current one if `revision` is 0. Reads all keys.
    ///
    /// # Errors
    /// The revision is compacted or in the future.
    pub fn hash(&self, revision: i64) -> Result<Hash, KeyspaceError> {
        self.check_revision(revision)?;
        let revision = if revision > 0 { revision } else { self.revision };
        let reader = SnapshotReader { revision, next: Next::Keys(None), proofs: Vec::new(), ..self.read_snapshot() };
        let mut digest = Sha256::new();
        for block in self.blocks(reader) {
            digest.update(block.strip_prefix(&[RECORDS]).unwrap_or_default());
        }
        let [a, b, c, d, ..] = <[u8; 32]>::from(digest.finalize());
        Ok(Hash { hash: u32::from_be_bytes([a, b, c, d]), compacted: self.compacted, revision })
    }

    fn restore_record(&mut self, record: &Record<'_>) {
        let Record { mod_revision, create_revision, version, lease, writer, value, .. } = *record;
        let kept = self.latest(record.key).map(|previous| &previous.value).filter(|previous| ***previous == *value);
        let value = kept.map_or_else(|| value.into(), Arc::clone);
        let version = Version { mod_revision, create_revision, version, lease, writer, value, proof: None };
        let key = self.insert(record.key, version);
        if mod_revision >= self.compacted {
            self.changes.push_back(Change { revision: mod_revision, key });
        }
    }
}

/// Builds a keyspace from the blocks of a snapshot.
#[derive(Debug, Default)]
pub struct Restore {
    digest: Sha256,
    keyspace: Option<Keyspace>,
    parts: Parts,
    is_complete: bool,
}

impl Restore {
    /// Whether a block starts a snapshot.
    pub fn is_first(block: &[u8]) -> bool {
        block.first() == Some(&HEAD)
    }

    /// Whether a block ends a snapshot.
    pub fn is_last(block: &[u8]) -> bool {
        block.first() == Some(&END)
    }

    /// Decodes the next block of the snapshot, and adds its content to the keyspace.
    ///
    /// # Errors
    /// The block is damaged, or a newer version wrote it.
    pub fn add(&mut self, block: &[u8]) -> Result<(), SnapshotError> {
        let (kind, content) = block.split_first().ok_or(SnapshotError::Damaged)?;
        match (*kind, &mut self.keyspace) {
            (HEAD, None) => self.keyspace = Some(restore_head(content)?),
            (RECORDS, Some(keyspace)) if !self.is_complete => {
                let mut rest = content;
                while !rest.is_empty() {
                    let (record, after) = postcard::take_from_bytes(rest).map_err(SnapshotError::Decode)?;
                    keyspace.restore_record(&record);
                    rest = after;
                }
            }
            (PROOFS, Some(keyspace)) if !self.is_complete => {
                let mut rest = content;
                while !rest.is_empty() {
                    let (part, after) = postcard::take_from_bytes(rest).map_err(SnapshotError::Decode)?;
                    self.parts.add(part, keyspace).ok_or(SnapshotError::Damaged)?;
                    rest = after;
                }
            }
            (END, Some(_)) if !self.is_complete => {
                self.is_complete = self.digest.clone().finalize()[..] == *content;
                return if self.is_complete { Ok(()) } else { Err(SnapshotError::Damaged) };
            }
            (_, None) => return Err(SnapshotError::NotASnapshot),
            _ => return Err(SnapshotError::Damaged),
        }
        self.digest.update(block);
        Ok(())
    }

    /// Returns the memory used by the keyspace that has been restored so far, in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        self.keyspace.as_ref().map_or(0, Keyspace::bytes)
    }

    /// Returns the keyspace after the last block.
    ///
    /// # Errors
    /// Blocks are missing.
    pub fn finish(self) -> Result<Keyspace, SnapshotError> {
        self.keyspace.filter(|_| self.is_complete).ok_or(SnapshotError::Damaged)
    }
}

fn restore_head(content: &[u8]) -> Result<Keyspace, SnapshotError> {
    let rest = content.strip_prefix(MAGIC).ok_or(SnapshotError::NotASnapshot)?;
    let (format, rest) = rest.split_first_chunk().ok_or(SnapshotError::Damaged)?;
    let found = u16::from_be_bytes(*format);
    if found > FORMAT {
        return Err(SnapshotError::TooNew { found, known: FORMAT });
    }
    let Head { revision, compacted, leases, writers, digest } =
        postcard::from_bytes(rest).map_err(SnapshotError::Decode)?;
    let mut keyspace = Keyspace { revision, compacted, swept: compacted, digest, ..Keyspace::default() };
    for name in writers {
        keyspace.writers.push(name);
    }
    for (id, ttl_s, owner) in leases {
        keyspace.leases.grant(id, ttl_s, owner).map_err(|_| SnapshotError::Damaged)?;
    }
    Ok(keyspace)
}

/// Appends an entry to a snapshot block. If the block is empty, writes the `kind` byte first.
fn append_to(kind: u8, mut block: Vec<u8>, entry: &impl Serialize) -> Vec<u8> {
    if block.is_empty() {
        block.push(kind);
    }
    append(entry, block)
}
