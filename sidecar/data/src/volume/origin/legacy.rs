//! The empty file with which 187c083b marked a volume that had received a checkpoint.

use std::path::Path;

use crate::volume::milliseconds;
use crate::{Entry, INTERNAL, Takeover, Tree};

pub(super) const MARKER: &str = "from-checkpoint";

/// Returns the takeover that the marker stands for. Its checkpoint may have had any age.
pub(super) fn takeover(root: &Path) -> Option<Takeover> {
    let marker = Entry::in_tree(&Tree::volume(root), &Path::new(INTERNAL).join(MARKER)).ok()??;
    Some(Takeover { time_ms: milliseconds(marker.modified()), files_time_ms: 0, missing: Vec::new() })
}
