//! Encodes the state as bytes: `MYCS`, the format in two bytes, and blocks that are each prefixed with a four-byte
//! length.
//!
//! The format is the state's [version](crate::VERSION), so members on an earlier release can read a snapshot during an
//! upgrade. The first block contains a SHA-256 checksum and the group's data. The blocks of [`Keyspace::snapshot`]
//! follow, and then those of any unfinished restore.
//!
//! [`Keyspace::snapshot`]: crate::keyspace::Keyspace::snapshot

use std::io::{self, Read};
use std::mem::take;
use std::sync::Arc;

use sha2::{Digest, Sha256};

use crate::access::AccessTable;
use crate::keyspace::{Keyspace, KeyspaceError, Restore, SnapshotReader};
use crate::state::{Version2, append};
use crate::{ReplicatedState, SnapshotError, VERSION};

const MAGIC: &[u8; 4] = b"MYCS";

/// Produces a snapshot or backup file one part at a time, while the keyspace continues to change. Only one part is in
/// memory at a time.
#[derive(Debug, Clone)]
pub struct FileReader {
    /// The file header, which precedes the keyspace's blocks. Empty for a backup.
    pub(crate) head: Vec<u8>,
    pub(crate) keys: SnapshotReader,
    /// The blocks of an unfinished restore, which follow the keyspace's blocks.
    pub(crate) staged: std::vec::IntoIter<Arc<[u8]>>,
    /// Size and running digest of the output so far. Only set for backup files, which end with their digest.
    pub(crate) end: Option<(usize, Sha256)>,
}

impl FileReader {
    pub(crate) fn new(keyspace: &Keyspace) -> Self {
        Self { head: Vec::new(), keys: keyspace.read_snapshot(), staged: Vec::new().into_iter(), end: None }
    }

    /// Returns the oldest revision that the reader still needs. Later revisions must not be swept until the whole file
    /// has been read.
    pub fn oldest(&self) -> i64 {
        self.keys.oldest()
    }

    /// The next part, or `None` at the end.
    ///
    /// # Errors
    /// Fails for the same reasons as [`SnapshotReader::next_block`].
    pub fn next_part(&mut self, keyspace: &Keyspace) -> Result<Option<Vec<u8>>, KeyspaceError> {
        if !self.head.is_empty() {
            return Ok(Some(take(&mut self.head)));
        }
        let Some(block) = self.keys.next_block(keyspace)?.or_else(|| Some(self.staged.next()?.to_vec())) else {
            return Ok(self.end.take().map(|(size, digest)| crate::backup::end(size, digest)));
        };
        let part = [&length(&block), &block[..]].concat();
        if let Some((size, digest)) = &mut self.end {
            *size += part.len();
            digest.update(&part);
        }
        Ok(Some(part))
    }
}

impl ReplicatedState {
    /// Returns a reader that encodes the whole state, one part at a time.
    pub fn reader(&self) -> FileReader {
        let access = self.access.as_deref();
        let Self { weights, members, node_ids, alarms, elections, restored, writers, .. } = self;
        let group = (weights, members, node_ids, alarms, elections, restored, access, writers);
        let prefix = MAGIC.len() + 2 + 4;
        // The length and the checksum follow from the content.
        let head = [&MAGIC[..], &self.version().to_be_bytes(), &[0; 4 + 32]].concat();
        let mut head = self.v2.iter().fold(append(&group, head), |head, v2| append(v2, head));
        let length = length(&head[prefix..]);
        head[prefix - 4..prefix].copy_from_slice(&length);
        let checksum = Sha256::digest(&head[prefix + 32..]);
        head[prefix..prefix + 32].copy_from_slice(&checksum);
        FileReader { head, staged: self.staged_blocks().into_iter(), ..FileReader::new(&self.keyspace) }
    }

    /// Encodes the whole state.
    pub fn encode(&self) -> Vec<u8> {
        let (mut reader, mut bytes) = (self.reader(), Vec::new());
        while let Ok(Some(part)) = reader.next_part(&self.keyspace) {
            bytes.extend(part);
        }
        bytes
    }

    /// Checks the formats of an encoded state and of its keys, without decoding the keys.
    ///
    /// # Errors
    /// Fails for the same reasons as [`Self::decode`].
    pub fn check_format(mut bytes: impl Read) -> Result<(), SnapshotError> {
        read_format(&mut bytes)?;
        let _group = read_block(&mut bytes)?;
        Restore::default().add(&read_block(&mut bytes)?.ok_or(SnapshotError::Damaged)?)
    }

    /// Decodes a state that this version or an earlier one encoded.
    ///
    /// # Errors
    /// The bytes are damaged, or a newer version encoded them.
    pub fn decode(mut bytes: impl Read) -> Result<Self, SnapshotError> {
        let format = read_format(&mut bytes)?;
        let group = read_block(&mut bytes)?.ok_or(SnapshotError::Damaged)?;
        let (checksum, group) = group.split_first_chunk::<32>().ok_or(SnapshotError::Damaged)?;
        if Sha256::digest(group)[..] != checksum[..] {
            return Err(SnapshotError::Damaged);
        }
        let ((weights, members, node_ids, alarms, elections, restored, access, writers), rest) =
            postcard::take_from_bytes(group).map_err(SnapshotError::Decode)?;
        let mut v2: Option<Version2> =
            (format >= 2).then(|| postcard::from_bytes(rest)).transpose().map_err(SnapshotError::Decode)?;
        let access: Option<AccessTable> = access;
        let mut restore = Restore::default();
        while let Some(block) = read_block(&mut bytes)? {
            restore.add(&block)?;
            if Restore::is_last(&block) {
                break;
            }
        }
        if let Some(staged) = v2.as_mut().and_then(|v2| v2.staged.as_mut()) {
            staged.load(|| read_block(&mut bytes))?;
        }
        if read_block(&mut bytes)?.is_some() {
            return Err(SnapshotError::Damaged);
        }
        let (access, keyspace) = (access.map(Arc::new), restore.finish()?);
        let is_v3 = format >= 3;
        Ok(Self { weights, members, node_ids, alarms, elections, restored, access, writers, keyspace, v2, is_v3 })
    }
}

/// Reads the magic bytes and format number at the start of an encoded state, and returns the format.
fn read_format(bytes: &mut impl Read) -> Result<u16, SnapshotError> {
    let mut start = [0; 6];
    bytes.read_exact(&mut start).map_err(|error| match error.kind() {
        io::ErrorKind::UnexpectedEof => SnapshotError::NotASnapshot,
        _ => failed(&error),
    })?;
    let format = start.strip_prefix(MAGIC).ok_or(SnapshotError::NotASnapshot)?;
    let found = u16::from_be_bytes([format[0], format[1]]);
    if found > VERSION {
        return Err(SnapshotError::TooNew { found, known: VERSION });
    }
    Ok(found)
}

fn length(block: &[u8]) -> [u8; 4] {
    u32::try_from(block.len()).expect("a store has a few hundred MiB at most").to_be_bytes()
}

/// Reads the length of a block, and the block. Returns `None` at the end.
fn read_block(bytes: &mut impl Read) -> Result<Option<Vec<u8>>, SnapshotError> {
    let mut length = Vec::new();
    bytes.take(4).read_to_end(&mut length).map_err(|error| failed(&error))?;
    if length.is_empty() {
        return Ok(None);
    }
    let length = u32::from_be_bytes(length.try_into().map_err(|_| SnapshotError::Damaged)?);
    let mut block = Vec::new();
    // A wrong length must not reserve memory.
    bytes.take(length.into()).read_to_end(&mut block).map_err(|error| failed(&error))?;
    if u32::try_from(block.len()) == Ok(length) { Ok(Some(block)) } else { Err(SnapshotError::Damaged) }
}

fn failed(error: &io::Error) -> SnapshotError {
    SnapshotError::Read { cause: error.to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keyspace::{Command, Operation, Put};

    #[test]
    fn damaged_foreign_and_newer_snapshots_are_rejected() {
        let mut state = ReplicatedState::newest();
        let put = Put { key: b"k".to_vec(), value: b"v".to_vec(), ..Put::default() };
        state.apply(crate::Command::Keys(Command::from(Operation::Put(put))));
        let bytes = state.encode();
        assert_eq!(ReplicatedState::decode(&bytes[..]).unwrap(), state);
        assert_eq!(ReplicatedState::decode(&b"nothing"[..]), Err(SnapshotError::NotASnapshot));
        assert_eq!(ReplicatedState::decode(&bytes[..20]), Err(SnapshotError::Damaged));
        for at in 6..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[at] ^= 1;
            assert!(ReplicatedState::decode(&damaged[..]).is_err(), "byte {at}");
        }
        let mut newer = bytes;
        newer[5] = 4;
        assert_eq!(ReplicatedState::decode(&newer[..]), Err(SnapshotError::TooNew { found: 4, known: 3 }));
    }
}
