//! The record of a move, in a directory that only the user can read. It has the variables of the old program.

use std::env;
use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::Write as _;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use sha2::{Digest as _, Sha256};

use super::app::Old;
use crate::host;
use crate::import::{Transfer, slug};
use crate::kubectl::Kubectl;

pub(super) const VERSION: u32 = 1;
const RECORD: &str = "move.json";
const LOCK: &str = "lock";
pub(super) const RESOURCES: &str = "resources.json";
pub(super) const LOG: &str = "log";
/// While this file exists, the worker ends its work as soon as that is safe.
pub(super) const INTERRUPTED: &str = "interrupted";

/// Each is saved before its first action, and each action can be repeated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Stage {
    Preparing,
    Switching,
    Starting,
    Started,
    Moved,
    /// The move has failed, and the old program continues with its own files.
    Undoing,
    Returning,
    /// The files have returned.
    Restarting,
    Returned,
}

impl Stage {
    /// Whether the old program has its place under pm2 or Compose.
    pub(super) fn is_at_home(self) -> bool {
        matches!(self, Self::Preparing | Self::Returned)
    }
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Move {
    pub(super) version: u32,
    /// The names that the user can enter. The first one is unique.
    pub(super) names: Vec<String>,
    pub(super) stage: Stage,
    pub(super) context: String,
    pub(super) namespace: String,
    /// `validator/NAME` or `miner/NAME`.
    pub(super) node: String,
    pub(super) old: Old,
    pub(super) transfers: Vec<Transfer>,
    pub(super) not_a_key: Vec<String>,
    /// Whether the old program has listened on a port.
    pub(super) serves: bool,
    /// Unix time at which the early copy of the cache began.
    pub(super) cached_at: Option<i64>,
    /// Unix time after the last copy. Newer files are those of the pod.
    pub(super) copied_at: Option<i64>,
    /// The last pod that was seen, which shows where the volumes are.
    pub(super) pod: Value,
    /// Tracked files of the clone, which do not return because it keeps an older commit.
    pub(super) code: Vec<PathBuf>,
}

pub(super) fn root() -> Result<PathBuf> {
    let state = env::var_os("XDG_STATE_HOME").map(PathBuf::from).filter(|path| path.is_absolute());
    Ok(state.map_or_else(|| host::home().map(|home| home.join(".local/state")), Ok)?.join("mycelium/adopt"))
}

pub(super) fn directory(name: &str) -> Result<PathBuf> {
    Ok(root()?.join(format!("{}-{:.8x}", slug(name, 40), Sha256::digest(name))))
}

/// Opens a file of a move for reading and appending.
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

/// `None` while another process works on this move.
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

/// Replaces a file as a whole, with mode 0600.
pub(super) fn write(path: &Path, value: &impl Serialize) -> Result<()> {
    let write = || -> Result<()> {
        let directory = path.parent().context("it has no directory")?;
        let mut file = tempfile::NamedTempFile::new_in(directory)?;
        file.write_all(&serde_json::to_vec_pretty(value)?)?;
        file.as_file().sync_all()?;
        file.persist(path)?;
        Ok(File::open(directory)?.sync_all()?)
    };
    write().with_context(|| format!("cannot write `{}`", path.display()))
}

impl Move {
    pub(super) fn all() -> Result<Vec<Self>> {
        let entries = fs::read_dir(root()?).into_iter().flatten().flatten();
        let mut files: Vec<_> = entries.map(|entry| entry.path().join(RECORD)).filter(|file| file.exists()).collect();
        files.sort();
        files.iter().map(|file| Self::read(file)).collect()
    }

    pub(super) fn find(name: &str) -> Result<Option<Self>> {
        let file = directory(name)?.join(RECORD);
        file.exists().then(|| Self::read(&file)).transpose()
    }

    /// The record as another process has left it.
    pub(super) fn reload(&self) -> Result<Self> {
        Self::read(&self.path(RECORD)?)
    }

    fn read(file: &Path) -> Result<Self> {
        let read = || -> Result<Self> {
            let value: Value = serde_json::from_slice(&fs::read(file)?)?;
            ensure!(value["version"] == VERSION, "it has the version {}: upgrade the plugin", value["version"]);
            Ok(serde_json::from_value(value)?)
        };
        read().with_context(|| format!("cannot read `{}`", file.display()))
    }

    pub(super) fn name(&self) -> &str {
        self.names.first().map_or("", String::as_str)
    }

    pub(super) fn path(&self, file: &str) -> Result<PathBuf> {
        Ok(directory(self.name())?.join(file))
    }

    pub(super) fn enter(&mut self, stage: Stage) -> Result<()> {
        self.stage = stage;
        write(&self.path(RECORD)?, self)
    }

    /// The cluster of the move, also if the user has chosen another context since.
    pub(super) fn kubectl(&self, kubectl: &Kubectl) -> Kubectl {
        kubectl.with_context(&self.context).in_namespace(&self.namespace)
    }

    pub(super) fn pod_name(&self) -> String {
        self.node.replace('/', "-")
    }

    pub(super) fn describe(&self) -> String {
        let node = format!("{} in the namespace {}", self.node, self.namespace);
        match self.stage {
            Stage::Preparing | Stage::Returned => "runs on this machine".into(),
            Stage::Switching => format!("is being stopped and copied to {node}"),
            Stage::Starting => format!("is starting as {node}"),
            Stage::Started => format!("runs as {node}, and has yet to show its work"),
            Stage::Moved => format!("has moved to {node}"),
            Stage::Undoing | Stage::Returning | Stage::Restarting => format!("is on its way back from {node}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_of_version_1_keep_all_their_fields() {
        let samples: Vec<Value> = serde_json::from_str(include_str!("../../tests/adopt/moves-v1.json")).unwrap();
        let released = [
            include_str!("../../../../e2e/compatibility/2f496c57/move-pm2.json"),
            include_str!("../../../../e2e/compatibility/2f496c57/move-compose.json"),
        ];
        for sample in samples.into_iter().chain(released.map(|text| serde_json::from_str(text).unwrap())) {
            let record: Move = serde_json::from_value(sample.clone()).unwrap();
            assert_eq!(serde_json::to_value(record).unwrap(), sample);
        }
    }
}
