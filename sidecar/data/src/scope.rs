//! The scope of a copy: which files it covers. The scope is stored with the copy, so that a restore leaves all other
//! files alone.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::area::Area;
use crate::class::Class;
use crate::report::Skipped;

/// Describes which files a copy covers, and therefore which files a restore of the copy replaces.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Scope {
    /// The directories that a restore replaces.
    pub areas: Vec<Area>,
    /// The classes that the copy leaves out.
    pub omitted: Vec<Class>,
    /// Whether caches, environments and wallets in [`Area::State`] are copied even if `omitted` lists them, because the
    /// user has chosen that directory explicitly.
    pub has_whole_state: bool,
    /// The patterns in `state.exclude` when the copy was made.
    pub exclude: Vec<String>,
    /// The data that the copy lacks.
    pub skipped: Vec<Skipped>,
}

impl Scope {
    /// A scope that has not skipped anything yet.
    pub fn new(areas: Vec<Area>, omitted: &[Class], exclude: &[String]) -> Self {
        Self { areas, omitted: omitted.into(), has_whole_state: false, exclude: exclude.into(), skipped: Vec::new() }
    }

    /// Returns the scope assumed for an archive or checkpoint that does not record one: all of `state.path`.
    pub fn plain() -> Self {
        Self::new(vec![Area::State], &[], &[])
    }

    /// Returns whether the copy covers only `state.path`, in full, so that it can be restored without recording its
    /// scope.
    pub fn is_plain(&self) -> bool {
        self.areas == [Area::State] && self.has_whole_state && self.exclude.is_empty() && self.skipped.is_empty()
    }

    pub(crate) fn takes(&self, area: Area, class: Class) -> bool {
        match class {
            Class::Internal | Class::Excluded => false,
            Class::Cache | Class::Environment | Class::Key if self.has_whole_state && area == Area::State => true,
            _ => !self.omitted.contains(&class),
        }
    }
}

/// Settings that the operator and the plugin pass to the sidecar's `state` commands. They are passed as JSON in an
/// environment variable, so that a pod's sidecar can ignore the settings that its version does not know.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Settings {
    /// The gitignore patterns in `state.exclude`.
    pub exclude: Vec<String>,
    /// Whether the pod runs `spec.source`, with an installer that can complete a checkout from a checkpoint.
    pub has_source: bool,
    /// Id of the update that the pod is trying out, if any.
    pub update: Option<String>,
    /// The commit or image from before the update.
    pub old_revision: Option<String>,
    /// The commit or image that the update installs. Outside an update, the commit or image that is running.
    pub new_revision: Option<String>,
    /// For `state import --merge`: the paths at which the pod mounts each receiving volume as a whole. These volumes
    /// record the migration as their origin.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub merged_volumes: Vec<PathBuf>,
}

impl Settings {
    /// Name of the environment variable that contains the settings.
    pub const VARIABLE: &str = "MYCELIUM_STATE_SETTINGS";

    /// Removes the areas that this pod's checkpoints neither save nor restore.
    pub fn in_checkpoint(&self, mut areas: Vec<Area>) -> Vec<Area> {
        areas.retain(|area| self.has_source || matches!(area, Area::State | Area::Bittensor));
        areas
    }
}
