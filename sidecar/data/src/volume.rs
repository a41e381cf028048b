//! Reads and replaces the files on a validator's volume, for checkpoints, rollbacks, backups and migrations.
//!
//! | module | job |
//! |---|---|
//! | [`live`] | Copies a directory while the validator is writing to it |
//! | [`tarball`] | Writes and reads archives. [`export`] fills one for a backup, and [`changes`] for a reverted migration |
//! | [`staging`] | Writes untrusted names into a directory |
//! | [`directory`] | Replaces the validator's files with staged files, and resumes after a crash |
//! | [`sets`] | Saves and restores the file sets of updates and rollbacks |
//! | [`origin`] | Records where the data came from |

pub mod changes;
pub mod description;
pub mod directory;
pub mod export;
pub mod files;
pub mod live;
pub mod origin;
pub mod sets;
pub mod staging;
pub mod tarball;

mod busy;
mod exchange;
mod packages;
mod sqlite;

/// Returns the current time in milliseconds since 1970.
pub fn now_ms() -> u64 {
    u64::try_from(jiff::Timestamp::now().as_millisecond()).unwrap_or_default()
}

/// Converts a modification time to milliseconds since 1970.
pub fn milliseconds((seconds, nanoseconds): (i64, i64)) -> u64 {
    u64::try_from(seconds.saturating_mul(1000).saturating_add(nanoseconds / 1_000_000)).unwrap_or_default()
}
