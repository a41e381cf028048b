//! Classifies files, using lists of names that are known not to be validator data. Add a name only if no subnet could
//! store its scores under it.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::area::{Area, INTERNAL, NEEDS_CODE, PACKAGES};

/// Suffixes of the files that belong to an SQLite database.
pub const SQLITE_SUFFIXES: [&str; 3] = ["-journal", "-wal", "-shm"];

/// Cache directories, whose content a tool downloads or builds again when it is missing.
const CACHES: &[&str] = &[
    ".cache/clip",
    ".cache/go-build",
    ".cache/huggingface/assets",
    ".cache/huggingface/datasets",
    ".cache/huggingface/hub",
    ".cache/huggingface/modules",
    ".cache/huggingface/transformers",
    ".cache/huggingface/xet",
    ".cache/matplotlib",
    ".cache/ms-playwright",
    ".cache/node-gyp",
    ".cache/pip",
    ".cache/puppeteer",
    ".cache/pypoetry",
    ".cache/torch",
    ".cache/torch_extensions",
    ".cache/uv",
    ".cache/vllm",
    ".cache/wandb",
    ".cache/whisper",
    ".cache/yarn",
    ".cargo/registry",
    ".npm",
    ".nv/ComputeCache",
    ".triton/cache",
    "node_modules",
    // The chain metadata that bittensor 11 downloads.
    "runtime-cache",
];

/// Names of the files and directories that the installer of `spec.source` creates in `/code`.
const INSTALLED: &[&str] = &[
    "build-constraints.txt",
    "cache",
    "environments",
    "next",
    "packages",
    "preferences.txt",
    "tools",
    "tools.partial",
];

/// The kind of a file or directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Class {
    /// Everything that is not known to be something else.
    Data,
    /// The checkout's `.git`, its unedited tracked files, and the directories that contain tracked files.
    Code,
    /// Installed code that only works where it was built: virtual environments and bytecode.
    Environment,
    /// Downloads that a tool can fetch again.
    Cache,
    /// A log file.
    Log,
    /// A wallet, recognised by its path.
    Key,
    /// Matches a pattern in `state.exclude`.
    Excluded,
    /// A socket, a pipe or a device, which has no content to copy.
    Special,
    /// Belongs to Mycelium or to the file system.
    Internal,
}

impl Class {
    /// Classifies an entry that is only known by its name, as in a tar stream or in the output of `docker diff`.
    pub fn of_path(path: &Path, is_directory: bool) -> Self {
        let directories = path.ancestors().skip(usize::from(!is_directory));
        // The content of a directory cannot be checked here.
        let of_directory = |path: &Path| match path.file_name().and_then(OsStr::to_str) {
            Some("venv") => Self::Environment,
            Some("wandb") => Self::Cache,
            _ => Self::of_name(path, true),
        };
        let classes = [Self::of_name(path, is_directory)].into_iter().chain(directories.map(of_directory));
        classes.reduce(Self::inside).unwrap_or(Self::Data)
    }

    /// Returns the effective class of an entry whose own class is `self`, inside a directory of class `directory`.
    pub(crate) fn inside(self, directory: Self) -> Self {
        match (self, directory) {
            (Self::Data, Self::Cache) => Self::Cache,
            (Self::Key | Self::Internal, _) | (_, Self::Data | Self::Code | Self::Cache) => self,
            _ => directory,
        }
    }

    pub(crate) fn of_name(path: &Path, is_directory: bool) -> Self {
        let name = path.file_name().unwrap_or_default();
        let is_installed = path.parent() == Some(Area::BesideCheckout.path()) && INSTALLED.iter().any(|it| name == *it);
        let is_in_wallet = path.ancestors().nth(2).is_some_and(|above| above.ends_with("wallets"));
        if name == INTERNAL || name == "lost+found" {
            Self::Internal
        } else if path == Path::new("/code/subnet/.git") || path == Path::new(NEEDS_CODE) {
            Self::Code
        } else if path.ends_with(".bittensor/wallets") || (is_in_wallet && (name == "hotkeys" || name == "coldkey")) {
            Self::Key
        } else if is_installed || name == ".venv" || name == "__pycache__" || path == Path::new(PACKAGES) {
            Self::Environment
        } else if (is_directory && CACHES.iter().any(|cache| path.ends_with(cache)))
            || path.to_string_lossy().contains(".bittensor/btcli_")
        {
            Self::Cache
        } else if !is_directory && (is_log(name) || name == ".bash_history") {
            Self::Log
        } else {
            Self::Data
        }
    }

    /// Classifies a directory by the marker files that tools leave in it.
    pub(crate) fn of_content(directory: &Path) -> Self {
        if contains(directory, "pyvenv.cfg") || contains(directory, "conda-meta") {
            Self::Environment
        } else if contains(directory, "CACHEDIR.TAG")
            || (directory.ends_with("wandb") && contains(directory, "latest-run"))
        {
            Self::Cache
        } else {
            Self::Data
        }
    }
}

/// Returns the known cache paths that begin within the path of `directory`, relative to `directory`. For example,
/// `.cache` yields `pip`. An empty path means that the directory is itself a cache, or is inside one.
pub fn caches_below(directory: &Path) -> impl Iterator<Item = &'static Path> {
    CACHES.iter().map(Path::new).filter_map(move |cache| {
        if directory.ancestors().any(|above| above.ends_with(cache)) {
            return Some(Path::new(""));
        }
        let start = cache.ancestors().find(|start| !start.as_os_str().is_empty() && directory.ends_with(start))?;
        cache.strip_prefix(start).ok()
    })
}

/// The kind of database stored in a directory. A database's files are only usable together.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Database {
    /// LevelDB or RocksDB. A copy is consistent if none of its files changed in the meantime.
    Embedded,
    /// Postgres, MySQL or MongoDB. The server must be stopped for a copy.
    Server,
}

impl Database {
    pub(crate) fn of(directory: &Path) -> Option<Self> {
        if ["PG_VERSION", "ibdata1", "WiredTiger"].iter().any(|marker| contains(directory, marker)) {
            Some(Self::Server)
        } else if contains(directory, "CURRENT") && contains(directory, "LOCK") {
            Some(Self::Embedded)
        } else {
            None
        }
    }
}

/// Returns the path of the SQLite database that a `-journal`, `-wal` or `-shm` file belongs to. Any other path is
/// returned unchanged.
pub fn database_file(path: &Path) -> &Path {
    let bytes = path.as_os_str().as_bytes();
    let stem = SQLITE_SUFFIXES.iter().find_map(|suffix| bytes.strip_suffix(suffix.as_bytes()));
    let stem = stem.filter(|stem| stem.last().is_some_and(|last| *last != b'/'));
    stem.map_or(path, |stem| Path::new(OsStr::from_bytes(stem)))
}

fn contains(directory: &Path, name: &str) -> bool {
    fs::symlink_metadata(directory.join(name)).is_ok()
}

/// Whether a file is a log, such as `events.log` or `events.log.1`. `000012.log` is data of LevelDB or RocksDB.
fn is_log(name: &OsStr) -> bool {
    let name = name.to_string_lossy();
    let Some((stem, rotation)) = name.rsplit_once(".log") else { return false };
    let is_rotation = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit() || b".-_".contains(&byte));
    !stem.bytes().all(|byte| byte.is_ascii_digit()) && is_rotation(rotation.trim_end_matches(".gz"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_known_names_are_not_data() {
        let cases = [
            (Class::Log, "events.log events.log.1 a.log.2026-01-31 a.log.3.gz"),
            (Class::Data, "000012.log state.npz catalog a.logits a.log.db hotkeys/5Grw wallets/scores.json cache/a"),
            (Class::Data, ".cache/subnet/scores .cache/huggingface/token /code/scores.db /code/subnet/tools/a"),
            (Class::Cache, "/root/.cache/huggingface/hub/model .cache/pip/a web/node_modules/a"),
            (Class::Environment, ".venv/a.log venv/a .cache/uv/__pycache__/a /code/tools/uv"),
            (Class::Key, "/root/.bittensor/wallets/a/coldkeypub.txt wallets/a/hotkeys/b wallets/a/coldkey"),
        ];
        for (class, paths) in cases {
            for path in paths.split(' ') {
                assert_eq!(Class::of_path(Path::new(path), false), class, "{path}");
            }
        }
    }
}
