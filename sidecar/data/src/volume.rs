//! Reads and replaces the files on a validator's volume, for checkpoints, rollbacks, backups and migrations.

pub mod description;
pub mod directory;
pub mod export;
pub mod files;
pub mod sets;
pub mod sqlite;
pub mod staging;
pub mod takeovers;
pub mod tarball;

mod busy;
mod exchange;
mod packages;

use std::time::Duration;

/// How long the files must remain unchanged for a copy to count as consistent. This delays a pod's final checkpoint,
/// and therefore every planned move to another replica.
pub const QUIET: Duration = Duration::from_millis(200);

/// Maximum time to wait for the validator to pause its writes, so that a consistent copy can be taken.
pub const PATIENCE: Duration = Duration::from_secs(5);

/// Returns the current time in milliseconds since 1970.
pub fn now_ms() -> u64 {
    u64::try_from(jiff::Timestamp::now().as_millisecond()).unwrap_or_default()
}
