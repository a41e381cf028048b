//! Which files of the pod may return. The program has chosen their names, so none of them is trusted.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::path::{Component, Path, PathBuf};

use anyhow::Result;
use flate2::read::GzDecoder;

use crate::adopt::worker::say;
use crate::keys;

/// A database would apply such a file of the old program to its newer data. An empty one has no effect.
const JOURNALS: [&str; 2] = ["-wal", "-journal"];

pub(super) type Entry<'a> = tar::Entry<'a, GzDecoder<File>>;

/// What the old program has at a path.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Existing {
    Nothing,
    File {
        modified: u64,
    },
    Directory,
    /// Also a device or a socket.
    Link,
}

/// The output of `state pack`.
pub(super) struct Returned<'a> {
    pub(super) archive: &'a Path,
    /// The start of its names.
    pub(super) prefix: PathBuf,
    pub(super) excluded: Vec<PathBuf>,
}

impl Returned<'_> {
    /// Visits the files and directories below the prefix, and fails if the archive is damaged.
    pub(super) fn visit(&self, mut visit: impl FnMut(&Path, &mut Entry) -> Result<()>) -> Result<()> {
        let mut archive = tar::Archive::new(GzDecoder::new(File::open(self.archive)?));
        for entry in archive.entries()? {
            let mut entry = entry?;
            let (name, kind) = (entry.path()?.into_owned(), entry.header().entry_type());
            let is_plain = |path: &&Path| path.components().all(|part| matches!(part, Component::Normal(_)));
            if let Some(path) = name.strip_prefix(&self.prefix).ok().filter(is_plain)
                && (kind.is_file() || kind.is_dir())
                && !self.excluded.iter().any(|excluded| path.starts_with(excluded))
            {
                visit(path, &mut entry)?;
            }
        }
        io::copy(&mut archive.into_inner(), &mut io::sink())?;
        Ok(())
    }

    pub(super) fn files(&self) -> Result<BTreeSet<PathBuf>> {
        let mut files = BTreeSet::new();
        self.visit(|path, entry| {
            if entry.header().entry_type().is_file() {
                files.insert(path.to_owned());
            }
            Ok(())
        })?;
        Ok(files)
    }
}

/// The journals that would stay beside a returned file.
pub(super) fn journals(file: &Path, returned: &BTreeSet<PathBuf>) -> Vec<PathBuf> {
    let with = |end: &str| {
        let mut name = file.as_os_str().to_owned();
        name.push(end);
        PathBuf::from(name)
    };
    JOURNALS.into_iter().map(with).filter(|journal| !returned.contains(journal)).collect()
}

/// Whether an entry may be written below `root`. The newer of two files wins. It says why another file stays away.
pub(super) fn permits(root: &Path, path: &Path, entry: &Entry, existing: &dyn Fn(&Path) -> Existing) -> Result<bool> {
    let is_file = entry.header().entry_type().is_file();
    // An update of the clone has just written the files of the code, and other subnets keep writing theirs.
    let time = entry.header().mtime()?;
    if matches!(existing(path), Existing::File { modified } if modified > time) {
        return Ok(false);
    }
    let refusal = refusal(root, path, existing);
    if let (Some(reason), true) = (refusal, is_file) {
        say(&format!("note: `{}` does not return: {reason}", root.join(path).display()));
    }
    Ok(refusal.is_none())
}

fn refusal(root: &Path, path: &Path, existing: &dyn Fn(&Path) -> Existing) -> Option<&'static str> {
    let has = |directory: &Path, names: [&str; 2]| {
        names.iter().any(|name| existing(&directory.join(name)) != Existing::Nothing)
    };
    let whole = root.join(path);
    let is_wallet =
        whole.ancestors().skip(1).any(|part| part.ends_with(".bittensor/wallets") || part.ends_with("hotkeys"));
    // Programs also save the subnet's hotkeys beside their scores, in a file with that name.
    let has_keys = |directory: &Path| {
        existing(&directory.join("hotkeys")) == Existing::Directory || has(directory, ["coldkey", "coldkeypub.txt"])
    };
    if is_wallet || keys::at_path(&whole).is_some() || path.ancestors().any(has_keys) {
        return Some("it is in a wallet");
    }
    if path.ancestors().any(|part| existing(part) == Existing::Link) {
        return Some("it is a link here, or below one");
    }
    if path.ancestors().any(|part| part.ends_with(".git") || has(part, ["pyvenv.cfg", "conda-meta"])) {
        return Some("it belongs to git or to a virtual environment");
    }
    (existing(path) == Existing::Directory).then_some("it is a directory here")
}
