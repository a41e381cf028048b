//! Measures the volume's free space. If the volume is almost full, the member raises an alarm through the log, and the
//! whole group refuses new data, as etcd does. The leader ends the alarm of a member that no longer answers.
//!
//! The remaining space is reserved for deletes, snapshots and the signer's journal. If other processes fill the volume,
//! the member waits for space instead of stopping.

use std::io;
use std::path::Path;
use std::time::Duration;

/// Interval between checks of a full volume.
pub(crate) const FULL_PAUSE: Duration = Duration::from_secs(2);

/// Free space of the volume with this folder, in bytes.
///
/// # Errors
/// The folder does not exist, or its volume cannot be read.
pub fn free_space(folder: &Path) -> io::Result<u64> {
    let volume = rustix::fs::statvfs(folder)?;
    Ok(volume.f_bavail.saturating_mul(volume.f_frsize))
}

/// Whether an error means that the volume has no space.
pub(crate) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}
