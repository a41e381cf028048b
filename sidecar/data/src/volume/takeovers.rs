//! The file `from-checkpoint`, which lists the checkpoints that the files on a volume have passed through. A backup
//! compares them with its last archive, to find out whether a takeover has lost data.
//!
//! Each checkpoint carries the list to the next volume, so that a second takeover does not hide what the first one lost.

use std::io;
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::files::{read_record, remove, write_record};
use super::now_ms;
use crate::{Entry, INTERNAL, Takeover, Tree};

const FILE: &str = "from-checkpoint";
const VERSION: u32 = 1;
/// Maximum number of takeovers on record. Only those since the last backup matter.
const TAKEOVERS_MAX: usize = 20;

#[derive(Serialize, Deserialize)]
struct Record {
    version: u32,
    takeovers: Vec<Takeover>,
}

/// Returns the takeovers of the volume at `root`, the oldest first.
pub fn read(root: &Path) -> Vec<Takeover> {
    let path = Path::new(INTERNAL).join(FILE);
    let Ok(Some(file)) = Entry::in_tree(&Tree::volume(root), &path) else { return Vec::new() };
    let json = read_record(root, &path).ok().flatten().unwrap_or_default();
    match serde_json::from_slice(&json) {
        Ok(Record { version: VERSION, takeovers }) => takeovers,
        // Earlier releases wrote an empty file, so the checkpoint may have had any age.
        _ => vec![Takeover { time_ms: milliseconds(file.modified()), files_time_ms: 0, missing: Vec::new() }],
    }
}

/// Records the takeovers that the volume's files have passed through. The validator must not be running.
pub fn record(root: &Path, mut takeovers: Vec<Takeover>) -> io::Result<()> {
    takeovers.drain(..takeovers.len().saturating_sub(TAKEOVERS_MAX));
    write_record(&root.join(INTERNAL).join(FILE), &serde_json::to_vec(&Record { version: VERSION, takeovers })?)
}

/// Records that the validator starts without files, so that backups keep an earlier archive.
pub fn record_empty(root: &Path) -> io::Result<()> {
    let takeovers = vec![Takeover { time_ms: now_ms(), files_time_ms: 0, missing: Vec::new() }];
    write_record(&root.join(INTERNAL).join(FILE), &serde_json::to_vec(&Record { version: VERSION, takeovers })?)
}

/// Forgets the takeovers, after the files have been replaced from an archive.
pub fn forget(root: &Path) -> io::Result<()> {
    remove(&root.join(INTERNAL).join(FILE))
}

/// Converts a modification time to milliseconds since 1970.
pub fn milliseconds((seconds, nanoseconds): (i64, i64)) -> u64 {
    u64::try_from(seconds.saturating_mul(1000).saturating_add(nanoseconds / 1_000_000)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn empty_marker_and_version_1_open() {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir(root.path().join(INTERNAL)).unwrap();
        assert_eq!(read(root.path()), []);
        let open = |text: &str| {
            fs::write(root.path().join(INTERNAL).join(FILE), text).unwrap();
            read(root.path()).remove(0)
        };
        let unknown = open("");
        assert!(unknown.files_time_ms == 0 && unknown.time_ms.abs_diff(now_ms()) < 60_000);
        let known = open(
            r#"{"version":1,"takeovers":[{"timeMs":9,"filesTimeMs":7,"missing":[{"path":"db","bytes":5,"reason":"tooLarge"}]}]}"#,
        );
        assert_eq!((known.time_ms, known.files_time_ms, &*known.missing[0].path), (9, 7, "db"));
    }
}
