//! The volume that stores the files of the user's validator or miner.

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::KubeSchema;
use serde::{Deserialize, Serialize};

use super::CheckpointSpec;

/// A persistent volume for the files of your program, such as its scores. `storage.retention` also applies to this volume.
///
/// Example: `{path: /app/data, size: 10Gi}`
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, KubeSchema)]
#[x_kube(validation = Rule::new("has(self.storageClassName) == has(oldSelf.storageClassName) && (!has(self.storageClassName) || self.storageClassName == oldSelf.storageClassName)")
    .message("state.storageClassName cannot be changed: remove state, add it again with the new class, and then delete its PersistentVolumeClaim"))]
#[x_kube(validation = Rule::new("!isQuantity(string(oldSelf.size)) || isQuantity(string(self.size))")
    .message("state.size is not a valid quantity: enter a size such as 10Gi"))]
#[serde(rename_all = "camelCase")]
pub struct StateSpec {
    /// Path of the volume in your container. Must start with `/` or `~/`, where `~` is the container's `HOME`
    /// environment variable in `template`, or `/root` if unset. Default: `~/.bittensor/miners`, where code based on the
    /// subnet template stores its scores. If you change the path, the volume's files move with it.
    #[serde(default = "StateSpec::default_path")]
    #[schemars(length(min = 1, max = 512))]
    pub path: String,
    /// Volume size. You can increase it if the StorageClass supports expansion. An existing volume never shrinks.
    /// Default: `1Gi`. If `source` is set, `1Gi` is treated as `30Gi`.
    #[schemars(extend("nullable" = false))]
    #[serde(default = "StateSpec::default_size")]
    pub size: Quantity,
    /// Storage class of the volume. Cannot be changed. Default: `storage.storageClassName`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub storage_class_name: Option<String>,
    /// Configures the checkpoints that copy a Validator's data to its standbys when `replicas` is set. Default: every
    /// minute, up to 16 MiB.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checkpoint: Option<CheckpointSpec>,
    /// Up to 64 gitignore patterns for files to exclude from backups, checkpoints and rollbacks. Patterns are relative
    /// to each data directory: `path`, the git checkout, the home directory and each PVC in `template`. If you use
    /// standbys, changing this list restarts the pod.
    ///
    /// Example: `["models/", "*.ckpt"]`
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(min = 1, max = 256)))]
    pub exclude: Vec<String>,
}

impl StateSpec {
    /// Returns the settings of the state volume that `source` or a Validator's `wallet` implies. Its user has not
    /// chosen a size, so it has room for Python environments, or for the subnet template's 20 GB of logs.
    pub fn implied() -> Self {
        let size = Quantity("30Gi".into());
        Self { path: Self::default_path(), size, storage_class_name: None, checkpoint: None, exclude: Vec::new() }
    }

    /// Returns the state volume settings for a workload with `source`. The API server fills in the default size, so
    /// that value counts as not set.
    pub fn with_source(own: Option<Self>) -> Self {
        let mut state = own.unwrap_or_else(Self::implied);
        if state.size == Self::default_size() {
            state.size = Self::implied().size;
        }
        state
    }

    fn default_path() -> String {
        "~/.bittensor/miners".into()
    }

    fn default_size() -> Quantity {
        Quantity("1Gi".into())
    }
}
