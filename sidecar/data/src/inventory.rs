//! The list of files that a migration copied. `adopt --back` uses it to find out what the pod has changed since.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// The files, directories and symlinks that a migration copied, by their path in the copied directory. Names that are
/// not UTF-8 are not listed.
pub type Inventory = BTreeMap<PathBuf, Item>;

/// A file, directory or symlink as it was when a migration copied it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Item {
    /// A directory.
    Directory,
    /// A symlink with its target.
    Link(PathBuf),
    /// A regular file.
    File {
        /// Size of the file, in bytes.
        bytes: u64,
        /// Modification time of the file, in seconds since 1970.
        modified: u64,
        /// The checksum of its content, in hexadecimal.
        sha256: String,
    },
}

impl Item {
    /// Returns whether the item is a regular file with this size and modification time.
    pub fn has_stamp(&self, size: u64, time: u64) -> bool {
        matches!(self, Self::File { bytes, modified, .. } if (*bytes, *modified) == (size, time))
    }
}

/// The standard input of `state export --compare`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PackRequest {
    /// The files that the receiver already has.
    pub copied: Inventory,
    /// Subdirectories that another request covers.
    pub skipped: Vec<PathBuf>,
    /// Whether to leave out caches and logs.
    pub only_data: bool,
}
