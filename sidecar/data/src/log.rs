//! The log archive: the output of a validator's or miner's container across all of its pods.
//!
//! The sidecar appends what Kubernetes' log API returns, and the plugin reads it through `mycelium-sidecar logs`.
//!
//! | Type | Job |
//! |---|---|
//! | [`Splitter`], [`Cursor`] | Split a response of the log API into lines, and skip those that were already seen |
//! | [`Record`] | One line of the archive |
//! | [`Archive`] | Appends records, compresses them, and deletes the oldest |
//! | [`Query`] | Selects records by time and number |
//!
//! The archive is a directory of numbered segments. The newest is the text file `NUMBER.v1.log`, and the others are
//! named `NUMBER-TIME.v1.log.gz` after their newest record, so that a query only opens those that it needs. Each
//! segment starts with a [`Position`], which lets the sidecar continue after a crash from the newest segment alone.
//!
//! Rotation libraries such as `file-rotate` limit the number or the age of the files. This archive must limit their
//! compressed size, yield to a full volume, and stay readable by another process during a rotation.

mod archive;
mod query;
mod record;
mod segment;
mod stream;

pub use self::archive::Archive;
pub use self::query::Query;
pub use self::record::{Kind, Position, Record};
pub use self::stream::{Cursor, Line, Resume, Splitter};

/// The archive's directory in the sidecar's data directory.
pub const DIRECTORY: &str = "log";
/// The note for lines that the log API no longer serves.
pub const GAP: &str = "gap: lines may be missing here, because Kubernetes no longer had them";

#[cfg(test)]
mod tests;
