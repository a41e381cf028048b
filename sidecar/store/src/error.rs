//! Errors of commands and of snapshots.

use serde::{Deserialize, Serialize};
use sidecar_util::Hotkey;

/// The reason why a command changed nothing. All replicas return the same error for the same log entry.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the messages describe the variants and their fields")]
#[non_exhaustive]
pub enum ApplyError {
    #[error("election weight table has `{entries}` entries: use at most {max}")]
    WeightsSize { entries: u64, max: u64 },
    #[error("band of {hotkey} is `{band}`: use 0 to {max}")]
    Band { hotkey: Hotkey, band: u32, max: u32 },
    #[error("node id `{node_id}` belongs to {owner}: delete the folder `group` on the member's volume")]
    NodeIdTaken { node_id: u64, owner: Hotkey },
    /// The hotkey has a newer node id, so this disk is an old copy.
    #[error(
        "node id `{node_id}` is retired, this disk is an old copy: delete the folder `group` on the member's volume"
    )]
    NodeIdRetired { node_id: u64 },
    #[error("node id `{node_id}` belongs to replica {replica} of this hotkey: give each replica its own volume")]
    NodeOfOtherReplica { node_id: u64, replica: u8 },
    #[error("the group has members of an earlier release: upgrade all their sidecars")]
    OldVersion,
    #[error("the list of members has no valid signature of the founder: it names {signer} as its signer")]
    CharterNotSigned { signer: Hotkey },
    #[error("the list of members has the number {found}, and the next one is {next}")]
    CharterOutdated { found: u64, next: u64 },
    #[error("the list of members has no validator of the founder, so nobody could sign the next one")]
    CharterWithoutFounder,
}

/// The reason why a snapshot cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants and their fields")]
#[non_exhaustive]
pub enum SnapshotError {
    #[error("not a snapshot: the first bytes are not `MYCS`")]
    NotASnapshot,
    #[error("the snapshot has format {found}, and this version reads formats up to {known}: upgrade the sidecar")]
    TooNew { found: u16, known: u16 },
    #[error("snapshot is damaged: wrong checksum")]
    Damaged,
    #[error("cannot read the snapshot: {cause}")]
    Read { cause: String },
    #[error("cannot decode the snapshot")]
    Decode(#[source] postcard::DeserializerError<postcard::UnexpectedEnd, std::convert::Infallible>),
}
