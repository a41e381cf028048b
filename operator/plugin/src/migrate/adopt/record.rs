//! The saved record of a migration. It contains the old validator's environment variables, so it is stored in a
//! directory that only the user can read.

mod legacy;

use std::env;
use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::Write as _;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use sidecar_data::Inventory;

use super::app::StoppedApps;
use super::baseline::Baseline;
use super::deadline::Deadline;
use super::pm2;
use super::verify::Verdict;
use crate::cluster::kubectl::Kubectl;
use crate::host;
use crate::migrate::import::{Transfer, slug};

pub(super) const VERSION: u32 = 3;
const RECORD: &str = "move.json";
const LOCK: &str = "lock";
pub(super) const RESOURCES: &str = "resources.json";
pub(super) const LOG: &str = "log";
/// The file through which the worker, the migration's background process, shares its current progress line.
pub(super) const PROGRESS: &str = "progress";
/// Together with [`INTERRUPTED`], this file asks the worker to hand the migration over to another command.
pub(super) const TAKEN_OVER: &str = "taken-over";
/// The file that asks the worker, the migration's background process, to revert the migration. Ctrl-C creates it.
pub(super) const INTERRUPTED: &str = "interrupted";

/// The stage of a migration. See [`super::decide`] for the transitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Stage {
    /// The pod is being prepared, while the old validator still runs.
    Preparing,
    /// The old validator is being stopped, and its data copied to the pod.
    Switching,
    /// The data is copied, and the pod is being started.
    Starting,
    /// The pod runs, but has not yet shown that it works.
    Started,
    /// The pod has set weights or served requests. [`Migration::verdict`] says whether the result is as expected.
    #[serde(rename = "Moved")]
    Migrated,
    /// The pod is being stopped, and the old validator will continue with its own files.
    Undoing,
    /// The pod is being stopped, and its files copied back to the host.
    Returning,
    /// The old validator is being started, after any files have been copied back.
    Restarting,
    #[serde(rename = "Returned")]
    Reverted,
    /// The revert has failed, so the pod is being started again.
    Resuming,
}

impl Stage {
    /// Returns whether pm2 or Compose still manages the old validator, or manages it again.
    pub(super) fn is_on_host(self) -> bool {
        matches!(self, Self::Preparing | Self::Reverted)
    }
}

/// The record of a migration: everything that is needed to resume or revert it, as saved on the host.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Migration {
    pub(super) version: u32,
    /// The names that the user can enter. The first one is unique.
    pub(super) names: Vec<String>,
    pub(super) stage: Stage,
    pub(super) context: String,
    pub(super) namespace: String,
    /// `validator/NAME` or `miner/NAME`.
    pub(super) node: String,
    pub(super) old: StoppedApps,
    pub(super) transfers: Vec<Transfer>,
    pub(super) not_a_key: Vec<String>,
    /// Whether the old validator or miner listened on a port.
    pub(super) serves: bool,
    /// The Unix time at which the final copy finished. Newer files were written by the pod.
    pub(super) copied_at: Option<i64>,
    /// The last observed pod, which shows where the volumes are mounted.
    pub(super) pod: Value,
    /// Tracked files that are not copied back, because the clone stays at a different git commit.
    pub(super) code: Vec<PathBuf>,
    /// Persistent directories in the pod that were not copied from the host, or only in part. Format version 2 adds
    /// this field and those below.
    #[serde(default)]
    pub(super) not_copied: Vec<String>,
    pub(super) baseline: Option<Baseline>,
    /// The result of comparing the pod's weights with the old ones and with the consensus. Set once the pod has set
    /// weights or served requests.
    pub(super) verdict: Option<Verdict>,
    /// Why the worker has reverted the migration.
    pub(super) failure: Option<String>,
    /// The generation of the suspended workload when all its data was copied back. If the generation has changed since,
    /// the pod may have run again.
    pub(super) returned_generation: Option<i64>,
    /// The pm2 apps that update a Compose service. Version 3 adds this field and the one below.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) pm2_updaters: Option<pm2::Stopped>,
    /// The file on the host from which the old validator reads its hotkey.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) hotkey_file: Option<PathBuf>,
}

/// Returns the directory that contains all migrations. A relative `XDG_STATE_HOME` is ignored.
pub(super) fn root() -> Result<PathBuf> {
    let state_home = match env::var_os("XDG_STATE_HOME").map(PathBuf::from) {
        Some(path) if path.is_absolute() => path,
        _ => host::home()?.join(".local/state"),
    };
    Ok(state_home.join("mycelium/adopt"))
}

/// Returns a migration's directory. Its name ends with a hash, because different migration names can be shortened to
/// the same text.
pub(super) fn directory(name: &str) -> Result<PathBuf> {
    Ok(root()?.join(format!("{}-{}", slug(name, 40), hex::encode(&Sha256::digest(name)[..4]))))
}

/// Opens a file in a migration's directory for reading and appending, and creates it if necessary.
pub(super) fn open(name: &str, file: &str) -> Result<File> {
    let directory = directory(name)?;
    let path = directory.join(file);
    let opened = DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(&directory)
        .and_then(|()| File::options().read(true).append(true).create(true).mode(0o600).open(&path));
    opened.with_context(|| format!("cannot write `{}`", path.display()))
}

/// Locks a migration, or returns `None` if another process holds the lock.
pub(super) fn lock(name: &str) -> Result<Option<File>> {
    let file = open(name, LOCK)?;
    match file.try_lock() {
        Ok(()) => Ok(Some(file)),
        Err(TryLockError::WouldBlock) => Ok(None),
        Err(TryLockError::Error(error)) => Err(error.into()),
    }
}

pub(super) fn wait_for_lock(name: &str) -> Result<File> {
    let file = open(name, LOCK)?;
    file.lock()?;
    Ok(file)
}

/// Takes over a migration whose background process is waiting for the pod: asks that process to exit, and returns the
/// migration's lock once it is free. During `Stage::Switching`, the process would revert the migration instead.
pub(super) fn take_over(name: &str) -> Result<File> {
    open(name, TAKEN_OVER)?;
    open(name, INTERRUPTED)?;
    wait_for_lock(name)
}

/// Replaces a file atomically with `value` as JSON, with mode 0600.
pub(super) fn write(path: &Path, value: &impl Serialize) -> Result<()> {
    let write = || -> Result<()> {
        let directory = path.parent().context("it has no directory")?;
        let mut file = tempfile::NamedTempFile::new_in(directory)?;
        file.write_all(&serde_json::to_vec_pretty(value)?)?;
        file.as_file().sync_all()?;
        file.persist(path)?;
        // Ignore a failed sync: the new content is already visible, so the caller must not treat the write as failed.
        File::open(directory).and_then(|directory| directory.sync_all()).ok();
        Ok(())
    };
    write().with_context(|| format!("cannot write `{}`", path.display()))
}

impl Migration {
    pub(super) fn all() -> Result<Vec<Self>> {
        let entries = fs::read_dir(root()?).into_iter().flatten().flatten();
        let mut files: Vec<_> = entries.map(|entry| entry.path().join(RECORD)).filter(|file| file.exists()).collect();
        files.sort();
        files.iter().map(|file| Self::read(file)).collect()
    }

    pub(super) fn find(name: &str) -> Result<Option<Self>> {
        let file = directory(name)?.join(RECORD);
        if !file.exists() {
            return Ok(None);
        }
        Self::read(&file).map(Some)
    }

    /// Reads the record from disk again, to pick up changes by another process.
    pub(super) fn reload(&self) -> Result<Self> {
        Self::read(&self.path(RECORD)?)
    }

    fn read(file: &Path) -> Result<Self> {
        let read = || Self::parse(serde_json::from_slice(&fs::read(file)?)?);
        read().with_context(|| format!("cannot read `{}`", file.display()))
    }

    fn parse(value: Value) -> Result<Self> {
        let version = &value["version"];
        ensure!((1..=VERSION).any(|known| *version == known), "it uses format version {version}: upgrade the plugin");
        Ok(legacy::upgrade(serde_json::from_value(value)?))
    }

    pub(super) fn name(&self) -> &str {
        self.names.first().map_or("", String::as_str)
    }

    pub(super) fn path(&self, file: &str) -> Result<PathBuf> {
        Ok(directory(self.name())?.join(file))
    }

    /// Sets the stage and saves the record. The stage changes in memory even if saving fails.
    pub(super) fn enter(&mut self, stage: Stage) -> Result<()> {
        self.stage = stage;
        write(&self.path(RECORD)?, self)
    }

    /// Returns the files that the transfer at `index` has copied, or `None` if the migration began with a version 1
    /// record.
    pub(super) fn inventory(&self, index: usize) -> Result<Option<Inventory>> {
        let file = self.inventory_file(index)?;
        if !file.exists() {
            return Ok(None);
        }
        let read = || anyhow::Ok(serde_json::from_slice(&fs::read(&file)?)?);
        let inventory: Inventory = read().with_context(|| format!("cannot read `{}`", file.display()))?;
        Ok(Some(inventory))
    }

    pub(super) fn save_inventory(&self, index: usize, inventory: &Inventory) -> Result<()> {
        write(&self.inventory_file(index)?, inventory)
    }

    fn inventory_file(&self, index: usize) -> Result<PathBuf> {
        self.path(&format!("copied-{}.json", index + 1))
    }

    /// Lists the apps and containers that the migration stops, in the order in which it stops them.
    pub(super) fn stopped_names(&self) -> String {
        let updaters = self.pm2_updaters.iter().flat_map(pm2::Stopped::names);
        updaters.chain(self.old.names()).collect::<Vec<_>>().join(", ")
    }

    pub(super) fn deadline(&self) -> Option<Deadline> {
        self.baseline.as_ref()?.deadline
    }

    pub(super) fn is_validator(&self) -> bool {
        self.node.starts_with("validator/")
    }

    pub(super) fn has_succeeded(&self) -> bool {
        self.stage == Stage::Migrated && self.verdict.is_some_and(Verdict::is_success)
    }

    /// Returns a `Kubectl` for the migration's cluster and namespace, even if the user has since switched context.
    pub(super) fn kubectl(&self, kubectl: &Kubectl) -> Kubectl {
        kubectl.with_context(&self.context).in_namespace(&self.namespace)
    }

    pub(super) fn pod_name(&self) -> String {
        self.node.replace('/', "-")
    }

    pub(super) fn describe(&self) -> String {
        let workload = format!("{} in the namespace {}", self.node, self.namespace);
        match self.stage {
            Stage::Preparing | Stage::Reverted => match &self.failure {
                Some(failure) => format!("runs on this machine. Its last migration was reverted: {failure}"),
                None => "runs on this machine".into(),
            },
            Stage::Switching => format!("is being stopped and copied to {workload}"),
            Stage::Starting | Stage::Resuming => format!("is starting as {workload}"),
            Stage::Started => format!("runs as {workload}, but has not yet shown that it works"),
            Stage::Migrated if self.has_succeeded() => format!("was migrated to {workload}"),
            Stage::Migrated => format!("runs as {workload}, with weights that did not pass the comparison"),
            Stage::Undoing | Stage::Returning | Stage::Restarting => format!("is being reverted from {workload}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_of_version_3_opens() {
        let text = include_str!("../../../../../e2e/compatibility/187c083b/move.v3.json");
        let sample: Value = serde_json::from_str(text).unwrap();
        let record = Migration::parse(sample.clone()).unwrap();
        assert_eq!(record.stopped_names(), "updater, subnet-validator-1, watchtower");
        assert_eq!(serde_json::to_value(record).unwrap(), sample);
    }
}
