//! `index.yaml`: what a backup contains.

use std::collections::BTreeMap;

use crds::v1alpha1::restore::Revisions;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use sidecar_data::Area;

/// Version 2 adds the PVC and the loss of a [`Volume`].
pub(super) const VERSION: u32 = 2;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Index {
    pub(super) version: u32,
    pub(super) chart: Option<Chart>,
    /// Snapshots, by the name of their Network.
    pub(super) stores: BTreeMap<String, StoredFile>,
    /// By `NAMESPACE/KIND/NAME`.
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
    /// Each Secret and ConfigMap that the values name.
    pub(super) resources: StoredFile,
}

/// The backups of one validator or miner.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Backups {
    pub(super) complete: Option<Saved>,
    /// A later backup that has problems.
    pub(super) incomplete: Option<Saved>,
    /// Whether it was missing from the cluster at the last backup. It is then only restored by name.
    pub(super) is_deleted: bool,
}

/// Resources, revision and data from one run, which are only restored together. Only the archive of a lost volume is older.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Saved {
    pub(super) time: Timestamp,
    pub(super) network: String,
    pub(super) is_suspended: bool,
    pub(super) revisions: Revisions,
    /// The Validator or Miner, and the objects that it needs.
    pub(super) resources: StoredFile,
    /// By the name of the volume in the pod.
    pub(super) volumes: BTreeMap<String, Volume>,
    pub(super) omitted_keys: Vec<OmittedKey>,
    /// Why it is incomplete.
    pub(super) problems: Vec<String>,
    /// What else a restore will need.
    pub(super) notes: Vec<String>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Volume {
    pub(super) archive: StoredFile,
    pub(super) data_files: BTreeMap<Area, u64>,
    pub(super) data_bytes: u64,
    /// The PVC from which the archive was made.
    pub(super) claim_uid: Option<String>,
    /// The last known value of the PVC's annotation [`crate::cluster::storage::FILLED_AT`].
    pub(super) filled_at: Option<String>,
    /// Set if the archive is kept from an earlier backup.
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
    /// The same PVC had no data.
    Emptied,
    /// The volume has another PVC, which no restore, copy or checkpoint has filled.
    Replaced,
    /// The volume has no bound PVC, or was removed from the spec.
    Missing,
}

/// A Secret entry that the backup leaves out.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct OmittedKey {
    pub(super) secret: String,
    pub(super) key: String,
    /// For people, such as `the hotkey's password`.
    pub(super) content: String,
    /// The SS58 address, if the entry is a wallet file.
    pub(super) address: Option<String>,
    /// Whether the pod reads it.
    pub(super) is_required: bool,
}

impl Index {
    pub(super) fn files(&self) -> impl Iterator<Item = &StoredFile> {
        let of_workloads = self.nodes.values().flat_map(Backups::all).flat_map(Saved::files);
        self.chart
            .iter()
            .flat_map(|chart| [&chart.values, &chart.resources])
            .chain(self.stores.values())
            .chain(of_workloads)
    }
}

impl Backups {
    pub(super) fn all(&self) -> impl Iterator<Item = &Saved> {
        self.complete.iter().chain(&self.incomplete)
    }

    /// An incomplete backup never replaces a complete one.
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

    /// The lost volumes, by their names.
    pub(super) fn losses(&self) -> impl Iterator<Item = (&str, &Loss)> {
        self.volumes.iter().filter_map(|(name, volume)| Some((&**name, volume.loss.as_ref()?)))
    }

    /// Such as `12 files, 3 MiB`.
    pub(super) fn describe_data(&self) -> String {
        let size = sidecar_data::format_size(self.volumes.values().map(|volume| volume.data_bytes).sum());
        match self.volumes.values().flat_map(|volume| volume.data_files.values()).sum::<u64>() {
            0 => "no data".into(),
            1 => format!("1 file, {size}"),
            files => format!("{files} files, {size}"),
        }
    }
}
