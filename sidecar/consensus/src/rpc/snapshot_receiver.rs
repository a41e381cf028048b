//! Assembles an incoming snapshot from its chunks.
//!
//! There is at most one incoming snapshot, because a member follows one leader. Each reply contains the next offset, so
//! chunks that have already arrived are not sent again after a loss or a restart of the sender.

use std::io;
use std::path::PathBuf;

use parking_lot::Mutex;

use crate::rpc::wire::SnapshotChunk;
use crate::storage::snapshot::{NewSnapshot, StoredSnapshot};
use crate::types::type_config::{SnapshotMeta, Vote};

/// The incoming snapshot, if there is one.
pub(crate) struct SnapshotReceiver {
    /// Folder for the file of the snapshot.
    folder: PathBuf,
    incoming: Mutex<Option<Incoming>>,
}

/// A partial snapshot.
struct Incoming {
    /// Vote of the leader that sends the snapshot.
    vote: Vote,
    meta: SnapshotMeta,
    /// Size of the complete snapshot, in bytes.
    total: u64,
    /// The file with the bytes received so far.
    file: NewSnapshot,
}

impl SnapshotReceiver {
    pub(crate) fn new(folder: PathBuf) -> Self {
        Self { folder, incoming: Mutex::default() }
    }

    /// Adds a chunk, with blocking IO. Returns `Ok(Ok(snapshot))` if the snapshot is complete, and otherwise
    /// `Ok(Err(offset))` with the offset of the next chunk.
    pub(crate) fn put(&self, chunk: &SnapshotChunk) -> io::Result<Result<StoredSnapshot, u64>> {
        let mut incoming = self.incoming.lock();
        let is_same =
            |known: &Incoming| (known.vote, known.total) == (chunk.vote, chunk.total) && known.meta == chunk.meta;
        let mut known = match incoming.take().filter(is_same) {
            Some(known) => known,
            None => Incoming {
                vote: chunk.vote,
                meta: chunk.meta.clone(),
                total: chunk.total,
                file: NewSnapshot::create(&self.folder, &chunk.meta)?,
            },
        };
        let length = u64::try_from(chunk.bytes.len()).map_err(io::Error::other)?;
        if chunk.offset == known.file.size && known.file.size + length <= chunk.total {
            known.file.write(&chunk.bytes)?;
        }
        let next = known.file.size;
        if next == known.total {
            return known.file.finish().map(Ok);
        }
        *incoming = Some(known);
        Ok(Err(next))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chunk(term: u64, offset: u64, bytes: &[u8]) -> SnapshotChunk {
        let vote = Vote::new_committed(term, 1);
        SnapshotChunk { vote, meta: SnapshotMeta::default(), total: 6, offset, bytes: bytes.to_vec() }
    }

    fn snapshot_receiver() -> (tempfile::TempDir, impl Fn(&SnapshotChunk) -> Result<Vec<u8>, u64>) {
        let folder = tempfile::tempdir().unwrap();
        let snapshot_receiver = SnapshotReceiver::new(folder.path().to_owned());
        (folder, move |chunk| snapshot_receiver.put(chunk).unwrap().map(|snapshot| snapshot.read(0, 100).unwrap()))
    }

    #[test]
    fn chunks_in_order_give_the_snapshot() {
        let (_folder, snapshot_receiver) = snapshot_receiver();
        assert_eq!(snapshot_receiver(&chunk(1, 0, b"abc")), Err(3));
        assert_eq!(snapshot_receiver(&chunk(1, 3, b"def")).unwrap(), b"abcdef");
        assert_eq!(snapshot_receiver(&chunk(1, 3, b"def")), Err(0), "the next snapshot starts at 0");
    }

    #[test]
    fn reply_to_a_wrong_chunk_contains_the_next_offset() {
        let (_folder, snapshot_receiver) = snapshot_receiver();
        assert_eq!(snapshot_receiver(&chunk(1, 3, b"def")), Err(0));
        assert_eq!(snapshot_receiver(&chunk(1, 0, b"abc")), Err(3));
        assert_eq!(snapshot_receiver(&chunk(1, 0, b"abc")), Err(3), "a restarted sender continues at the next offset");
        assert_eq!(snapshot_receiver(&chunk(1, 3, b"defg")), Err(3), "more bytes than announced");
        assert_eq!(snapshot_receiver(&chunk(1, 3, b"def")).unwrap(), b"abcdef");
    }

    #[test]
    fn snapshot_of_a_new_leader_starts_at_zero() {
        let (_folder, snapshot_receiver) = snapshot_receiver();
        assert_eq!(snapshot_receiver(&chunk(1, 0, b"abc")), Err(3));
        assert_eq!(snapshot_receiver(&chunk(2, 3, b"def")), Err(0));
        assert_eq!(snapshot_receiver(&chunk(2, 0, b"uvw")), Err(3));
        assert_eq!(snapshot_receiver(&chunk(2, 3, b"xyz")).unwrap(), b"uvwxyz");
    }
}
