//! The format of `index.yaml`, which lists the contents of a backup.

use std::collections::BTreeMap;

use crds::v1alpha1::restore::Revisions;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Namespace;
use serde::{Deserialize, Serialize};
use sidecar_data::Area;

use crate::cluster::kubectl::Kubectl;

/// The format version. Version 2 adds the PVC's identity and the loss record to [`Volume`], and version 3 adds
/// [`Cause::Takeover`] and the snapshots of earlier groups.
pub(super) const VERSION: u32 = 3;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Index {
    pub(super) version: u32,
    pub(super) chart: Option<Chart>,
    /// Store snapshots, keyed by Network name.
    pub(super) stores: BTreeMap<String, StoredFile>,
    /// The ID of the group that each of those snapshots is from.
    #[serde(default, rename = "storeGroups", skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) store_groups: BTreeMap<String, String>,
    /// The last snapshot of each group that was replaced, keyed by its ID.
    #[serde(default, rename = "earlierStores", skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) earlier_stores: BTreeMap<String, StoredFile>,
    /// The backups of each workload, keyed by `NAMESPACE/KIND/NAME`.
    pub(super) nodes: BTreeMap<String, Backups>,
}

/// A file in the subdirectory `files`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct StoredFile {
    pub(super) name: String,
    pub(super) bytes: u64,
    pub(super) sha256: String,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Chart {
    pub(super) values: StoredFile,
    /// Every Secret and ConfigMap that the values refer to.
    pub(super) resources: StoredFile,
}

/// The backups of one validator or miner.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Backups {
    pub(super) complete: Option<Saved>,
    /// A backup that has problems, and is newer than the complete backup.
    pub(super) incomplete: Option<Saved>,
    /// Whether the workload was missing from the cluster at the last backup. If so, it is only restored when the user
    /// names it.
    pub(super) is_deleted: bool,
}

/// A workload's resources, revision and data from one backup run, which are always restored together. Only the archive
/// of a lost volume comes from an earlier run.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Saved {
    pub(super) time: Timestamp,
    pub(super) network: String,
    pub(super) is_suspended: bool,
    /// The [`cluster_id`], unless the workload was itself an unconfirmed restore from another cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) cluster: Option<String>,
    pub(super) revisions: Revisions,
    /// The Validator or Miner, and the objects that it needs.
    pub(super) resources: StoredFile,
    /// The archive of each volume, keyed by the volume's name in the pod.
    pub(super) volumes: BTreeMap<String, Volume>,
    pub(super) omitted_keys: Vec<OmittedKey>,
    /// The reasons why the backup is incomplete. Empty if it is complete.
    pub(super) problems: Vec<String>,
    /// Notes on what a restore will need besides the backup.
    pub(super) notes: Vec<String>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Volume {
    pub(super) archive: StoredFile,
    pub(super) data_files: BTreeMap<Area, u64>,
    pub(super) data_bytes: u64,
    /// The UID of the PVC from which the archive was made.
    pub(super) claim_uid: Option<String>,
    /// The ID in the origin record of the archived data. Before version 3, volumes had no such record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) origin_id: Option<String>,
    /// The latest time at which a restore or migration is known to have filled the volume.
    pub(super) filled_at: Option<String>,
    /// Set if the volume has lost its data, in which case `archive` is kept from an earlier backup.
    pub(super) loss: Option<Loss>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Loss {
    pub(super) cause: Cause,
    pub(super) archive_time: Timestamp,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Cause {
    /// The PVC is the same, but no longer contained any data.
    Emptied,
    /// The volume has a different PVC, which was not filled by a restore, copy or checkpoint.
    Replaced,
    /// The volume has no bound PVC, or was removed from the spec.
    Missing,
    /// The validator started from a checkpoint that lacked some of the archive's data, or had an older version of it.
    Takeover,
}

/// A Secret entry that the backup leaves out.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct OmittedKey {
    pub(super) secret: String,
    pub(super) key: String,
    /// A human-readable description, such as `the hotkey's password`.
    pub(super) content: String,
    /// The SS58 address, if the entry is a wallet file.
    pub(super) address: Option<String>,
    /// Whether the pod reads this entry.
    pub(super) is_required: bool,
}

/// Returns what identifies a cluster, or `None` if the user may not read it.
pub(super) fn cluster_id(kubectl: &Kubectl) -> Option<String> {
    kubectl.find::<Namespace>("namespace/kube-system").ok()??.metadata.uid
}

impl Index {
    pub(super) fn files(&self) -> impl Iterator<Item = &StoredFile> {
        let of_workloads = self.nodes.values().flat_map(Backups::all).flat_map(Saved::files);
        self.chart
            .iter()
            .flat_map(|chart| [&chart.values, &chart.resources])
            .chain(self.stores.values())
            .chain(self.earlier_stores.values())
            .chain(of_workloads)
    }

    /// Records the snapshot of a Network's store. The previous one is kept if it is from another group, because a new
    /// group starts without the old keys.
    pub(super) fn add_store(&mut self, network: &str, group: &str, snapshot: StoredFile) {
        let previous = self.stores.insert(network.into(), snapshot);
        if let Some(previous_group) = self.store_groups.insert(network.into(), group.into())
            && previous_group != group
            && let Some(previous) = previous
        {
            self.earlier_stores.insert(previous_group, previous);
        }
    }
}

impl Backups {
    pub(super) fn all(&self) -> impl Iterator<Item = &Saved> {
        self.complete.iter().chain(&self.incomplete)
    }

    /// Records a new backup. An incomplete backup never replaces a complete backup.
    pub(super) fn add(&mut self, saved: Saved) {
        if saved.problems.is_empty() {
            *self = Self { complete: Some(saved), ..Self::default() };
        } else {
            self.incomplete = Some(saved);
        }
    }
}

impl Saved {
    pub(super) fn files(&self) -> impl Iterator<Item = &StoredFile> {
        self.volumes.values().map(|volume| &volume.archive).chain([&self.resources])
    }

    /// Returns the name and loss record of each lost volume.
    pub(super) fn losses(&self) -> impl Iterator<Item = (&str, &Loss)> {
        self.volumes.iter().filter_map(|(name, volume)| Some((&**name, volume.loss.as_ref()?)))
    }

    /// Summarises the data, such as `12 files, 3 MiB`.
    pub(super) fn describe_data(&self) -> String {
        let size = sidecar_data::format_size(self.volumes.values().map(|volume| volume.data_bytes).sum());
        match self.volumes.values().flat_map(|volume| volume.data_files.values()).sum::<u64>() {
            0 => "no data".into(),
            1 => format!("1 file, {size}"),
            files => format!("{files} files, {size}"),
        }
    }
}
