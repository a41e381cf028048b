//! The data directories on the volume of `spec.state`.
//!
//! Files are named as users know them: by their absolute path below `/code`, or relative to `state.path`.

use std::fs;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

/// Name of the directory on the state volume that contains Mycelium's own files.
pub const INTERNAL: &str = ".mycelium-state";
/// The directory of the volume that is mounted at `/code`. Without `spec.source`, it contains only [`Area::Bittensor`].
pub const SOURCE: &str = ".mycelium-state/source";
/// Path of the marker file that tells the installer that the checkout was restored without its code.
pub const NEEDS_CODE: &str = "/code/subnet/.mycelium-needs-code";
/// Path of the file that tells the installer which package versions a restored validator was running.
pub const PACKAGES: &str = "/code/restored-packages.txt";

/// One of the directories that can contain a validator's data, excluding any other areas nested in it. A restore
/// replaces each area as a whole.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Area {
    /// `state.path`, or the whole volume for a PVC in the pod template.
    State,
    /// Files that the validator writes next to its checkout.
    BesideCheckout,
    /// The git checkout.
    Checkout,
    /// Edited files that a later commit has replaced.
    Replaced,
    /// The home directory.
    Home,
    /// `~/.bittensor`. A validator with a wallet also has this area if it runs from an image.
    Bittensor,
}

impl Area {
    /// All areas, ordered so that each area precedes the areas nested in it.
    pub const ALL: [Self; 6] =
        [Self::State, Self::BesideCheckout, Self::Checkout, Self::Replaced, Self::Home, Self::Bittensor];

    /// The prefix of the paths in this area.
    pub fn path(self) -> &'static Path {
        Path::new(match self {
            Self::State => "",
            Self::BesideCheckout => "/code",
            Self::Checkout => "/code/subnet",
            Self::Replaced => "/code/replaced",
            Self::Home => "/code/home",
            Self::Bittensor => "/code/home/.bittensor",
        })
    }

    /// The area that contains a path.
    pub fn of(path: &Path) -> Self {
        Self::ALL.into_iter().rfind(|area| path.starts_with(area.path())).unwrap_or(Self::State)
    }

    /// Whether a path is the top directory of an area.
    pub fn is_root(path: &Path) -> bool {
        Self::of(path).path() == path
    }

    fn name_in_set(self) -> &'static str {
        match self {
            Self::State => "state",
            Self::BesideCheckout => "code",
            Self::Checkout => "subnet",
            Self::Replaced => "replaced",
            Self::Home => "home",
            Self::Bittensor => "bittensor",
        }
    }
}

/// How the data directories (areas) are arranged on disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Layout {
    /// The layout of the volume and of archives: the content of `state.path` at the top, and the other areas under
    /// [`SOURCE`].
    Volume,
    /// As in a saved file set: one directory for each area.
    Set,
}

impl Layout {
    /// Returns where the file that users know as `path` is stored in this layout, relative to the top directory.
    pub fn locate(self, path: &Path) -> PathBuf {
        let (directory, prefix) = match (self, Area::of(path)) {
            (Self::Volume, Area::State) => return path.into(),
            (Self::Volume, _) => (SOURCE, Area::BesideCheckout.path()),
            (Self::Set, area) => (area.name_in_set(), area.path()),
        };
        Path::new(directory).components().chain(path.strip_prefix(prefix).unwrap_or(path).components()).collect()
    }
}

/// A directory that contains the areas: a volume, or a copy of one.
#[derive(Debug, Clone)]
pub struct Tree {
    /// The top directory. Only this path may lead through symlinks.
    pub root: PathBuf,
    /// How the data directories are arranged under `root`.
    pub layout: Layout,
}

impl Tree {
    /// A tree with [`Layout::Volume`].
    pub fn volume(root: impl Into<PathBuf>) -> Self {
        Self { root: root.into(), layout: Layout::Volume }
    }

    /// A tree with [`Layout::Set`].
    pub fn set(root: impl Into<PathBuf>) -> Self {
        Self { root: root.into(), layout: Layout::Set }
    }

    /// Returns the location on disk of the file that users know as `path`.
    pub fn locate(&self, path: &Path) -> PathBuf {
        self.root.join(self.layout.locate(path))
    }

    /// Returns the location on disk of the directory `path`, which need not exist yet. Returns `None` if the directory
    /// or one of its parents is a symlink or a file.
    pub fn directory(&self, path: &Path) -> Option<PathBuf> {
        let relative = self.layout.locate(path);
        let is_blocked = |part: &Path| fs::symlink_metadata(self.root.join(part)).is_ok_and(|found| !found.is_dir());
        if relative.ancestors().any(is_blocked) { None } else { Some(self.root.join(relative)) }
    }

    /// Returns the areas that a copy of this tree covers: all areas if the tree has a git checkout, and otherwise the
    /// state directory, with `~/.bittensor` if the tree has it.
    pub fn areas(&self) -> Vec<Area> {
        let has = |area: Area| self.directory(area.path()).is_some_and(|directory| directory.exists());
        if has(Area::Checkout) {
            Area::ALL.into()
        } else if has(Area::Bittensor) {
            vec![Area::State, Area::Bittensor]
        } else {
            vec![Area::State]
        }
    }
}
