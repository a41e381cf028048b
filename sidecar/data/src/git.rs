//! Distinguishes the unmodified files in a git checkout from edited and untracked files.
//!
//! The sidecar image does not contain git, and git would run commands from a configuration that the validator can
//! write. This module therefore parses the index itself, following `gitformat-index(5)`. The `gix-index` crate would
//! pull in much of gitoxide for one table. If the index cannot be read, every file counts as data.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io::{self, Read};
use std::ops::Bound;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use digest_io::IoWrapper;
use sha1::{Digest, Sha1};
use sha2::Sha256;
use sha2::digest::Update;

use crate::area::{Area, Tree};
use crate::class::Class;
use crate::walk::Entry;

/// Maximum number of bytes read from a git index. This is enough for about 150,000 tracked files.
const INDEX_BYTES_MAX: u64 = 16 << 20;
const SUBMODULE_MODE: u32 = 0o160_000;
const EXTENDED_FLAG: u8 = 0x40;
/// Size of the ten numbers at the start of an index entry.
const STAT_BYTES: usize = 40;
const SHA1_BYTES: usize = 20;
const SHA256_BYTES: usize = 32;

#[derive(Debug)]
struct Blob {
    id: Vec<u8>,
    mode: u32,
    /// Size and modification time from the git index. A file that still has both is unchanged. `None` if the file is
    /// not older than the index, because an edit within the same clock tick would go unnoticed.
    stamp: Option<(u64, (i64, i64))>,
}

/// The files that git tracks in a checkout, each with its index entry. A file without an index entry (`None`) is known
/// to be unedited.
#[derive(Debug, Default)]
pub struct Tracked(BTreeMap<PathBuf, Option<Blob>>);

impl Tracked {
    /// Creates the list from files that are known to be unedited, for callers that can run git. The paths are relative
    /// to the checkout.
    pub fn unedited(paths: impl Iterator<Item = PathBuf>) -> Self {
        Self(paths.map(|path| (Area::Checkout.path().join(path), None)).collect())
    }

    /// Reads the tracked files from the git index, given a directory `root` in which the pod's `/code` is mounted as
    /// `code`.
    pub fn of_mounts(root: &Path) -> Self {
        // The layout of a saved file set fits here, because it also stores the checkout in `subnet`.
        Self::read(&Tree::set(root.join("code")))
    }

    pub(crate) fn read(tree: &Tree) -> Self {
        let (checkout, mut files) = (Area::Checkout.path(), BTreeMap::new());
        let mut repositories = vec![(checkout.to_owned(), checkout.join(".git"))];
        while let Some((work_tree, repository)) = repositories.pop() {
            for (name, blob) in read_index(tree, &repository.join("index")).unwrap_or_default() {
                if blob.mode == SUBMODULE_MODE {
                    files.insert(work_tree.join(&name).join(".git"), None);
                    repositories.push((work_tree.join(&name), repository.join("modules").join(name)));
                } else {
                    files.insert(work_tree.join(name), Some(blob));
                }
            }
        }
        Self(files)
    }

    /// Returns `Code` for an unedited tracked file or a directory that contains tracked files, `Data` for an edited
    /// tracked file, and `None` for an untracked entry.
    pub(crate) fn class(&self, entry: &Entry) -> Option<Class> {
        if entry.metadata.is_dir() {
            let (next, _) = self.0.range::<Path, _>((Bound::Included(&*entry.path), Bound::Unbounded)).next()?;
            return next.starts_with(&entry.path).then_some(Class::Code);
        }
        let is_unedited = self.0.get(&entry.path)?.as_ref().is_none_or(|blob| blob.matches(entry).unwrap_or(false));
        // The changes to a tracked SQLite database can all be in its write-ahead log.
        let mut log = entry.local.clone().into_os_string();
        log.push("-wal");
        Some(if is_unedited && !Path::new(&log).exists() { Class::Code } else { Class::Data })
    }
}

impl Blob {
    fn matches(&self, entry: &Entry) -> io::Result<bool> {
        let size = entry.metadata.len();
        if entry.metadata.is_file() && (entry.metadata.mode() ^ self.mode) & 0o100 != 0 {
            return Ok(false);
        }
        match self.stamp {
            Some(stamp) if stamp == (size, entry.modified()) => return Ok(true),
            // git records the size 0 for a file that it has not checked yet.
            Some((indexed, _)) if indexed != size && indexed != 0 => return Ok(false),
            _ => {}
        }
        let content: Box<dyn Read> = if entry.metadata.is_symlink() {
            Box::new(io::Cursor::new(entry.link()?.into_os_string().into_encoded_bytes()))
        } else {
            Box::new(entry.open()?)
        };
        let object = io::Cursor::new(format!("blob {size}\0")).chain(content.take(size));
        Ok(self.id == if self.id.len() == SHA1_BYTES { hash::<Sha1>(object)? } else { hash::<Sha256>(object)? })
    }
}

fn hash<D: Digest + Update>(mut content: impl Read) -> io::Result<Vec<u8>> {
    let mut digest = IoWrapper(D::new());
    io::copy(&mut content, &mut digest)?;
    Ok(digest.0.finalize().to_vec())
}

fn read_index(tree: &Tree, path: &Path) -> Option<Vec<(PathBuf, Blob)>> {
    let (index, mut bytes) = (Entry::in_tree(tree, path).ok()??, Vec::new());
    index.open().ok()?.take(INDEX_BYTES_MAX).read_to_end(&mut bytes).ok()?;
    // Only the checksum at its end shows which hash function the repository uses.
    let (content, checksum) = bytes.split_last_chunk::<SHA256_BYTES>()?;
    let id_bytes = if Sha256::digest(content)[..] == *checksum { SHA256_BYTES } else { SHA1_BYTES };
    parse(&bytes, id_bytes, index.modified())
}

fn parse(index: &[u8], id_bytes: usize, written: (i64, i64)) -> Option<Vec<(PathBuf, Blob)>> {
    let number = |bytes: &[u8], position: usize| Some(u32::from_be_bytes(*bytes.get(4 * position..)?.first_chunk()?));
    if !index.starts_with(b"DIRC") || !matches!(number(index, 1)?, 2 | 3) {
        return None;
    }
    let (mut rest, mut files) = (index.get(12..)?, Vec::new());
    for _ in 0..number(index, 2)? {
        let flags = STAT_BYTES + id_bytes;
        let name_start = flags + if rest.get(flags)? & EXTENDED_FLAG == 0 { 2 } else { 4 };
        let name = rest.get(name_start..)?.split(|byte| *byte == 0).next().filter(|name| !name.starts_with(b"/"))?;
        let modified = (number(rest, 2)?.into(), number(rest, 3)?.into());
        let stamp = (modified < written).then_some((number(rest, 9)?.into(), modified));
        let blob = Blob { id: rest[STAT_BYTES..flags].to_vec(), mode: number(rest, 6)?, stamp };
        files.push((OsStr::from_bytes(name).into(), blob));
        rest = rest.get((name_start + name.len() + 1).next_multiple_of(8)..)?;
    }
    // `git add` invalidates the cached tree. The index then contains files that the commit lacks.
    let has_staged_files = rest.starts_with(b"TREE") && rest.get(8..)?.starts_with(b"\0-1");
    (!has_staged_files).then_some(files)
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use crate::{Class, ReadError, Scope, Selection, Tree};

    fn data_after(format: &str, change: &str) -> String {
        let root = tempfile::tempdir().unwrap();
        let script = format!(
            "commit() {{ git add .; git -c user.name=a -c user.email=a@git.example commit -qm a; }}
             git init -q --object-format={format} library; cd library; echo 1 >code; commit; cd ..
             git init -q --object-format={format} subnet; cd subnet; echo 1 | tee a b; ln -s a link
             git -c protocol.file.allow=always submodule -q add ../library; commit; {change}"
        );
        let output = Command::new("sh").args(["-ec", &script]).current_dir(&root).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        let (tree, mut names) = (Tree::set(root.path()), Vec::new());
        let selection = Selection::new(&tree, Scope::new(tree.areas(), &[], &[])).unwrap();
        let walked = selection.walk(|entry| {
            if entry.class == Class::Data && !entry.metadata.is_dir() {
                names.push(entry.path.to_string_lossy().replace("/code/subnet/", ""));
            }
            Ok::<_, ReadError>(())
        });
        walked.unwrap();
        names.join(" ")
    }

    #[test]
    fn edited_and_untracked_files_are_data() {
        for format in ["sha1", "sha256"] {
            assert_eq!(data_after(format, "touch -h a link"), "");
            assert_eq!(data_after(format, "echo 2 | tee a library/scores; ln -sf b link"), "a library/scores link");
            assert_eq!(data_after(format, "chmod +x b"), "b");
        }
    }

    #[test]
    fn staged_files_and_a_damaged_index_lose_no_data() {
        for change in ["echo 2 >a; git add a", "echo 2 >a; head -c 90 .git/index >cut; mv cut .git/index"] {
            assert!(data_after("sha1", change).contains(" a b "), "{change}");
        }
    }
}
