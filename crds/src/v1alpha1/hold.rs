//! Holds: the reasons why a workload's code may not run, other than `spec.suspend`.
//!
//! The plugin takes and releases holds, and the operator enforces them. They are stored in the ConfigMap `POD-holds`,
//! so that Flux and Argo CD see no drift, and so that they outlive the Validator or Miner together with its volumes.
//! Every write of that record names the version that it replaces.
//!
//! A hold is in force once the workload's status lists its ID, and the pod is gone or has the annotation [`HELD`].

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::conditions::reason;

/// Suffix of the name of the ConfigMap that stores the holds.
pub const SUFFIX: &str = "holds";
/// The key of [`Holds`] in that ConfigMap.
pub const KEY: &str = "holds.v1.json";
/// Pod annotation on a placeholder: a pod in which the subnet's code can never start. Its value is the [`HoldReason`].
/// The operator replaces the pod when the hold ends.
pub const HELD: &str = "mycelium.network/held";
/// Label on each temporary pod that mounts a workload's volumes. Its value is the name of the workload's own pod.
pub const FILES_OF: &str = "mycelium.network/files-of";
/// Label that says what a temporary pod is for.
pub const PURPOSE: &str = "mycelium.network/purpose";
/// The value of [`PURPOSE`] for the pod of a shell.
pub const SHELL_PURPOSE: &str = "Shell";
/// How long the hold of a backup or a shell lasts without a renewal. The operator measures this on its own clock.
pub const EXPIRY: Duration = Duration::from_mins(1);

/// Why the subnet's code may not run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub enum HoldReason {
    /// A restore is writing to the volumes, or was interrupted.
    Restoring,
    /// The migration was reverted, so the old process may be running with the same hotkey.
    MigrationReverted,
    /// The data comes from the backup of another server, which may still be running with the same hotkey.
    RestoreUnconfirmed,
    /// A backup is copying the volumes.
    BackingUp,
    /// A shell has the files of a stopped validator or miner open.
    ShellOpen,
    /// The data of an imported validator or miner has not arrived yet.
    WaitingForData,
    /// A restore is loading the store, for which only the sidecar runs.
    RestoringStore,
}

/// One reason why the subnet's code may not run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Hold {
    /// Why the hold exists. A workload has at most one hold for each reason.
    pub reason: HoldReason,
    /// Identifies the command that has the hold. It changes when another command takes the hold over.
    pub id: String,
    /// Who took the hold, as `USER@HOST`.
    pub owner: String,
    /// When the hold was taken, by its owner's clock.
    pub since: Timestamp,
    /// Counts the renewals of a hold that expires.
    #[serde(default)]
    pub renewals: u64,
    /// While waiting for data: the destinations of the copies that have begun, but not finished.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unfinished: BTreeSet<String>,
    /// While waiting for data: whether any copy has finished. While restoring: whether all volumes are written.
    #[serde(default)]
    pub has_data: bool,
    /// While waiting for data: whether `adopt` brings the data, so that the old process may still be running.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_migration: bool,
    /// While restoring: whether the command is `restore all`, which also writes other volumes, the history and the
    /// store.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_restore_all: bool,
}

/// The record in a workload's ConfigMap. Once created, it is only deleted with the workload's volumes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Holds {
    /// The holds, sorted by their reason.
    #[serde(default)]
    pub holds: Vec<Hold>,
    /// Whether the data has arrived, so that the manifest's request to wait for it no longer applies.
    #[serde(default)]
    pub has_arrived: bool,
    /// The replica whose volumes have the newest data, unless it is the first. A Validator that is applied again has
    /// lost its own note of that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub active_replica: Option<u8>,
}

/// A hold that keeps the validator or miner from running.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct HoldStatus {
    /// Why the hold exists.
    pub reason: HoldReason,
    /// Identifies the command that has the hold. Empty if only the manifest asks for it.
    pub id: String,
    /// Who took the hold.
    pub owner: String,
    /// When the operator first saw the hold.
    pub since: Time,
}

impl Hold {
    /// Creates a hold.
    pub fn new(reason: HoldReason, id: String, owner: String, since: Timestamp) -> Self {
        Self {
            reason,
            id,
            owner,
            since,
            renewals: 0,
            unfinished: BTreeSet::new(),
            has_data: false,
            is_migration: false,
            is_restore_all: false,
        }
    }

    /// Returns the hold as the status lists it.
    pub fn status(&self) -> HoldStatus {
        HoldStatus { reason: self.reason, id: self.id.clone(), owner: self.owner.clone(), since: Time(self.since) }
    }
}

impl HoldReason {
    /// Returns the reason as conditions and the annotation [`HELD`] show it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Restoring => reason::RESTORING,
            Self::MigrationReverted => reason::MIGRATION_REVERTED,
            Self::RestoreUnconfirmed => reason::RESTORE_UNCONFIRMED,
            Self::BackingUp => reason::BACKING_UP,
            Self::ShellOpen => reason::SHELL_OPEN,
            Self::WaitingForData => reason::WAITING_FOR_DATA,
            Self::RestoringStore => reason::RESTORING_STORE,
        }
    }

    /// Returns whether the hold ends after [`EXPIRY`], unless its command renews it.
    pub fn expires(self) -> bool {
        matches!(self, Self::BackingUp | Self::ShellOpen)
    }

    /// Returns whether the workload keeps a placeholder pod under this hold, instead of having no pod.
    pub fn has_placeholder(self) -> bool {
        matches!(self, Self::WaitingForData | Self::RestoringStore)
    }

    /// Says what the hold means, as a phrase that follows the workload's name.
    pub fn describe(self) -> &'static str {
        match self {
            Self::Restoring => "is being restored, or its restore was interrupted",
            Self::MigrationReverted => {
                "had its migration reverted, so the old process may be running with the same hotkey"
            }
            Self::RestoreUnconfirmed => {
                "was restored from a backup, so the old server may be running with the same hotkey"
            }
            Self::BackingUp => "is stopped for a backup",
            Self::ShellOpen => "has its files open in `kubectl mycelium shell`",
            Self::WaitingForData => "is waiting for its data",
            Self::RestoringStore => "is waiting until its store is restored",
        }
    }

    /// Says how the hold ends. `workload` is `KIND/NAME`.
    pub fn advice(self, workload: &str) -> String {
        match self {
            Self::Restoring => "let `kubectl mycelium restore` finish, or repeat it".into(),
            Self::MigrationReverted => "run `kubectl mycelium adopt` to migrate it again with its newest data".into(),
            Self::RestoreUnconfirmed => {
                "turn that server off, and repeat `kubectl mycelium restore all` with --old-server-is-off".into()
            }
            Self::BackingUp => "wait for the backup. If the backup was killed, its hold ends within a minute".into(),
            Self::ShellOpen => "exit that shell. If it was killed, its hold ends within a minute".into(),
            Self::WaitingForData => format!(
                "finish `kubectl mycelium adopt`, or run `kubectl mycelium copy` and then `kubectl mycelium start {workload}`"
            ),
            Self::RestoringStore => "let `kubectl mycelium restore all` finish, or repeat it".into(),
        }
    }
}

impl Holds {
    /// Reads the data of a workload's ConfigMap. A record that cannot be read must be treated as a hold.
    pub fn read(data: &BTreeMap<String, String>) -> Result<Self> {
        ensure!(data.keys().all(|key| key == KEY), "it has a newer format: upgrade Mycelium");
        serde_json::from_str(data.get(KEY).context("it is empty")?).context("it is damaged")
    }

    /// Returns the data of the ConfigMap.
    pub fn to_data(&self) -> BTreeMap<String, String> {
        BTreeMap::from([(KEY.into(), serde_json::json!(self).to_string())])
    }

    /// Returns the hold with this reason.
    pub fn get(&self, reason: HoldReason) -> Option<&Hold> {
        self.holds.iter().find(|hold| hold.reason == reason)
    }

    /// Adds a hold, in place of any other with the same reason.
    pub fn insert(&mut self, hold: Hold) {
        self.remove(hold.reason);
        self.holds.push(hold);
        self.holds.sort_by_key(|hold| hold.reason);
    }

    /// Removes the hold with this reason.
    pub fn remove(&mut self, reason: HoldReason) {
        self.holds.retain(|hold| hold.reason != reason);
    }
}

/// Returns the name of the ConfigMap that stores the holds. `pod` is the name of the workload's pod.
pub fn config_map(pod: &str) -> String {
    format!("{pod}-{SUFFIX}")
}

/// Returns the name of the ConfigMap in which the operator answers a shell's hold. The hold's ID is the key of the spec
/// that the workload's next pod would have.
pub fn shell_config_map(pod: &str) -> String {
    format!("{pod}-next-pod")
}
