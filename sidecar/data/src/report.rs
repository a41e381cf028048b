//! Tells the user which data a copy skipped, and why.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

use serde::{Deserialize, Serialize};
use sidecar_util::escape;

use crate::area::Area;
use crate::volume::origin::Origin;

/// Maximum number of skipped paths that a summary names, so that it fits into the message of a status condition.
const DESCRIBED_MAX: usize = 5;

/// Why a copy lacks some data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Reason {
    /// The data exceeds the limit on the size or the number of files.
    TooLarge,
    /// The data kept changing during the copy.
    Busy,
    /// The data belongs to a running database server.
    InUse,
    /// The user that makes the copy cannot read the data.
    Inaccessible,
    /// The path is a wallet.
    Key,
    /// The path is a symlink that this kind of copy cannot store.
    Symlink,
}

/// A file or directory that was left out of a copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Skipped {
    /// Path of the skipped file or directory. Bytes that are not UTF-8 are replaced.
    pub path: String,
    /// Total size of the skipped files, in bytes.
    pub bytes: u64,
    /// Why the path was skipped.
    pub reason: Reason,
    /// Latest modification time of the skipped files, as seconds since 1970 and nanoseconds.
    #[serde(skip)]
    pub modified: (i64, i64),
}

impl Skipped {
    /// Creates the record of a skipped path, without a modification time.
    pub fn new(path: &Path, bytes: u64, reason: Reason) -> Self {
        Self { path: path.to_string_lossy().into(), bytes, reason, modified: (0, 0) }
    }

    /// Returns the area (data directory) that contains the skipped path.
    pub fn area(&self) -> Area {
        Area::of(Path::new(&self.path))
    }
}

impl fmt::Display for Skipped {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let reason = match self.reason {
            Reason::TooLarge => "over the limit",
            Reason::Busy => "kept changing",
            Reason::InUse => "a running database",
            Reason::Inaccessible => "not accessible",
            Reason::Key => "a wallet",
            Reason::Symlink => "a symlink",
        };
        let path = if self.path.is_empty() { "." } else { &self.path };
        write!(f, "`{}` ({}, {reason})", escape::line(path), format_size(self.bytes))
    }
}

/// Names the largest of the skipped paths on one line, and counts the others.
pub fn describe<'a>(skipped: impl IntoIterator<Item = &'a Skipped>) -> String {
    let mut named = Vec::from_iter(skipped);
    named.sort_by_key(|one| Reverse(one.bytes));
    let others = named.split_off(named.len().min(DESCRIBED_MAX));
    let text = named.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    if others.is_empty() {
        return text;
    }
    format!("{text} and {} more ({})", others.len(), format_size(others.iter().map(|one| one.bytes).sum()))
}

/// A size such as `340 MiB` or `1.5 GiB`.
pub fn format_size(bytes: u64) -> String {
    const GIB: u64 = 1 << 30;
    match bytes {
        ..1_048_576 => format!("{} KiB", bytes.div_ceil(1024)),
        1_048_576..GIB => format!("{} MiB", bytes >> 20),
        _ => format!("{}.{} GiB", bytes / GIB, bytes % GIB * 10 / GIB),
    }
}

/// The result of `state export`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ExportReport {
    /// The number of data files in each area that has any.
    pub data_files: BTreeMap<Area, u64>,
    /// Total size of the data files, in bytes.
    pub data_bytes: u64,
    /// The data that is missing, or that may be inconsistent.
    pub skipped: Vec<Skipped>,
    /// Where the data came from. `None` if the sidecar is too old to report it, or cannot read the record.
    #[serde(default)]
    pub origin: Option<Origin>,
}

impl ExportReport {
    /// Returns whether the volume contains any data, even if the archive lacks it.
    pub fn has_data(&self) -> bool {
        !self.data_files.is_empty() || self.skipped.iter().any(|one| one.reason != Reason::Key)
    }
}

/// A start of the validator from a checkpoint, usually on a standby.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Takeover {
    /// When the checkpoint was restored, in milliseconds since 1970.
    pub time_ms: u64,
    /// The time up to which the checkpoint contained the validator's changes, or 0 if that is unknown.
    pub files_time_ms: u64,
    /// The data that the checkpoint lacked, or only had an earlier version of.
    pub missing: Vec<Skipped>,
}

/// A saved set of files, as `state sets` lists it.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SetSummary {
    /// Name of the file set, used to select it for a restore.
    pub name: String,
    /// The commit or image that wrote the files, if that is on record.
    pub revision: Option<String>,
    /// Time at which the file set was saved, in milliseconds since 1970.
    pub time_ms: i64,
    /// Total size of the saved files, in bytes.
    pub bytes: u64,
    /// The data that was left out of the file set.
    pub skipped: Vec<Skipped>,
}
