//! Backup files, which contain all keys of a store. `etcdctl snapshot save` writes them, and
//! `mycelium-sidecar snapshot restore` reads them.
//!
//! A file contains the blocks of [`Keyspace::snapshot`], each prefixed with its length in four bytes. It is padded with
//! zeros to a multiple of 512 bytes, followed by the SHA-256 of all preceding bytes. `etcdctl` rejects files of any
//! other size.
//!
//! The format number in the first block applies to the whole file.

use std::io::{self, Read};

use sha2::{Digest as _, Sha256};

use crate::SnapshotError;
use crate::keyspace::Keyspace;
use crate::snapshot::FileReader;

const PAGE_BYTES: usize = 512;

/// Maximum size of one block of a backup file, in bytes. A block contains at most one large value.
const BLOCK_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Returns a reader that produces a backup file of the keyspace, one part at a time.
pub fn read(keyspace: &Keyspace) -> FileReader {
    FileReader { end: Some((0, Sha256::new())), ..FileReader::new(keyspace) }
}

/// Returns the trailer (padding and digest) for a file with the given size and running digest.
pub(crate) fn end(size: usize, digest: Sha256) -> Vec<u8> {
    let mut end = vec![0; size.next_multiple_of(PAGE_BYTES) - size];
    let digest = digest.chain_update(&end).finalize();
    end.extend_from_slice(&digest);
    end
}

/// Returns whether a backup file of `size` bytes is complete, by checking the digest at its end. Only a small part of
/// the file is in memory at a time.
///
/// # Errors
/// The file cannot be read.
pub fn is_complete(mut file: impl Read, size: u64) -> io::Result<bool> {
    let Some(content) = size.checked_sub(32) else { return Ok(false) };
    let (mut digest, mut part, mut content) = (Sha256::new(), Vec::new(), file.by_ref().take(content));
    while content.by_ref().take(1 << 16).read_to_end(&mut part)? > 0 {
        digest.update(&part);
        part.clear();
    }
    file.take(32).read_to_end(&mut part)?;
    Ok(digest.finalize()[..] == part)
}

/// Removes the first block from the buffered bytes of a file. [`Command::RestorePart`] adds each block to a store, and
/// the last block contains the digest of all the others. Returns `None` while the block is incomplete, and after the
/// last block.
///
/// [`Command::RestorePart`]: crate::Command::RestorePart
///
/// # Errors
/// The file is damaged, or is not a snapshot of a store.
pub fn take_block(bytes: &mut Vec<u8>) -> Result<Option<Vec<u8>>, SnapshotError> {
    let Some((length, rest)) = bytes.split_first_chunk() else { return Ok(None) };
    let length = usize::try_from(u32::from_be_bytes(*length)).unwrap_or(usize::MAX);
    if length > BLOCK_BYTES_MAX {
        return Err(SnapshotError::Damaged);
    }
    // A length of 0 is part of the padding at the end of the file.
    if length == 0 || rest.len() < length {
        return Ok(None);
    }
    let rest = bytes.split_off(4 + length);
    let mut block = std::mem::replace(bytes, rest);
    block.drain(..4);
    Ok(Some(block))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keyspace::{self, KeyspaceError, Operation, Put};
    use crate::{Command, ReplicatedState, Reply};

    fn put(key: &str, value: Vec<u8>) -> Command {
        let put = Put { key: key.into(), value, ..Put::default() };
        Command::Keys(keyspace::Command::from(Operation::Put(put)))
    }

    #[test]
    fn restored_store_has_the_same_keys_history_and_leases() {
        let mut old = ReplicatedState::default();
        old.apply(Command::Keys(keyspace::Command::GrantLease { id: 7, ttl_s: 60 }));
        for index in 0..5 {
            old.apply(put("k", vec![index; 50_000]));
        }
        let (mut reader, mut file, mut blocks) = (read(old.keyspace()), Vec::new(), Vec::new());
        let (mut size, mut digest) = (0, Sha256::new());
        while let Some(part) = reader.next_part(old.keyspace()).unwrap() {
            assert_eq!(take_block(&mut part[..part.len() - 1].to_vec()), Ok(None), "a block can arrive in parts");
            let content = part.len() - if reader.end.is_none() { 32 } else { 0 };
            (size, digest) = (size + part.len(), digest.chain_update(&part[..content]));
            file.extend(part);
            blocks.extend(take_block(&mut file).unwrap());
        }
        assert_eq!(size % 512, 32, "etcdctl expects this size");
        assert!(file.ends_with(&digest.finalize()), "etcdctl checks this digest");
        assert!(blocks.len() > 3);
        let mut new = ReplicatedState::default();
        let restore = |block: &Vec<u8>| Command::Restore { block: block.clone() };
        // Another attempt has stopped in the middle.
        for block in blocks.iter().take(2).chain(&blocks) {
            assert!(matches!(new.apply(restore(block)), Reply::Keys(Ok(_))));
            assert_eq!(
                ReplicatedState::decode(&new.encode()[..]).unwrap(),
                new,
                "a snapshot can have a part of the blocks"
            );
        }
        assert_eq!(new, old);
        let refused = |error| Reply::Keys(Err(error));
        assert_eq!(new.apply(restore(&blocks[0])), refused(KeyspaceError::NotEmpty));
        let mut new = ReplicatedState::default();
        assert_eq!(new.apply(restore(&blocks[1])), refused(KeyspaceError::InvalidSnapshot));
        new.apply(restore(&blocks[0]));
        assert_eq!(new.apply(restore(blocks.last().unwrap())), refused(KeyspaceError::InvalidSnapshot));
        assert_eq!(new, ReplicatedState::default(), "nothing has changed");
    }
}
