//! The `set.json` file, which records the revision that wrote a saved file set, and what the set contains. Version 1
//! sets do not have this file.

use std::fs;
use std::path::PathBuf;

use anyhow::Context as _;
use serde::{Deserialize, Serialize};
use sidecar_util::check_version;

use super::files::{read_record, write_record};
use crate::{Area, Class, INTERNAL, Layout, Scope, Tree};

const VERSION: u32 = 2;
const FILE: &str = "set.json";

/// The classes of files that rollback copies, checkpoints and backups all leave out.
pub(super) const NEVER_COPIED: [Class; 4] = [Class::Environment, Class::Cache, Class::Log, Class::Special];
/// The areas of the volume that a copy for a rollback includes first. Version 1 file sets contain exactly these
/// areas.
pub(super) const CORE_AREAS: [Area; 4] = [Area::State, Area::Checkout, Area::Replaced, Area::Bittensor];

/// The content of `set.json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Description {
    version: u32,
    /// The commit or image that wrote the files.
    pub revision: Option<String>,
    /// The files that the set covers.
    pub scope: Scope,
}

impl Description {
    /// Describes a set in the current format.
    pub fn new(revision: Option<&str>, scope: Scope) -> Self {
        Self { version: VERSION, revision: revision.map(String::from), scope }
    }

    /// Returns the path of `set.json`, relative to the root of a saved file set.
    pub(super) fn path(layout: Layout) -> PathBuf {
        match layout {
            Layout::Set => FILE.into(),
            Layout::Volume => [INTERNAL, FILE].iter().collect(),
        }
    }

    /// Reads the description of a set, or returns the one that version 1 implies.
    pub fn read(set: &Tree) -> anyhow::Result<Self> {
        let Some(json) = read_record(&set.root, Self::path(set.layout))? else {
            let scope = match set.layout {
                Layout::Set => Scope::new(CORE_AREAS.into(), &NEVER_COPIED, &[".cache/".into()]),
                Layout::Volume => Scope::plain(),
            };
            return Ok(Self::new(None, scope));
        };
        let path = set.root.join(Self::path(set.layout));
        check_version(&path, &json, "version", VERSION)?;
        serde_json::from_slice(&json).with_context(|| format!("`{}` is damaged", path.display()))
    }

    pub(super) fn write(&self, set: &Tree) -> std::io::Result<()> {
        let path = set.root.join(Self::path(set.layout));
        fs::create_dir_all(path.with_file_name(""))?;
        write_record(&path, &serde_json::to_vec(self)?)
    }
}
