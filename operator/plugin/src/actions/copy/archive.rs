//! Packs the files that may go to the cluster into a `.tar.gz` stream. At most the start of one file is in memory.

use std::collections::BTreeSet;
use std::fs::{self, Metadata};
use std::io::{self, Read, Write};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Component, Path, PathBuf};
use std::process::Command;
use std::rc::Rc;

use anyhow::{Context as _, Result, ensure};
use flate2::Compression;
use flate2::write::GzEncoder;
use sidecar_data::{Class, Entry, Tracked, Walker, format_size};
use tar::{EntryType, Header};

use crate::actions::space::Room;
use crate::keys::{self, Kind};
use crate::output::{self, shell};

/// Paths are relative to the copied directory.
pub(super) struct Rules {
    excluded: BTreeSet<PathBuf>,
    walker: Rc<Walker>,
    not_a_key: Vec<PathBuf>,
    /// Whether the old program ran on the machine itself. Its user and its absolute paths then mean nothing in the pod.
    is_of_machine: bool,
    pub(super) room: Option<Room>,
    /// Whether a file may change or disappear during the copy.
    pub(super) is_in_use: bool,
    /// Files from before this Unix time are left out.
    pub(super) since: Option<i64>,
}

impl Rules {
    pub(super) fn new(excluded: &[PathBuf], not_a_key: &[PathBuf], is_of_machine: bool) -> Self {
        Self {
            excluded: excluded.iter().map(plain).collect(),
            not_a_key: not_a_key.iter().map(plain).collect(),
            walker: Rc::default(),
            is_of_machine,
            room: None,
            is_in_use: false,
            since: None,
        }
    }

    /// The bytes that a copy would write. What cannot be read fails the copy itself.
    pub(super) fn size_of(&self, from: &Path, to: &Path) -> u64 {
        let mut bytes = 0;
        let _ = walk(&self.walker, from, to, |entry, path| {
            let is_taken = !self.is_excluded(path) && is_portable(entry.class, path, entry.metadata.is_dir());
            if is_taken && !self.is_old(&entry.metadata) {
                bytes += entry.bytes();
            }
            Ok(is_taken && entry.metadata.is_dir() && entry.open().is_ok())
        });
        bytes
    }

    /// A rename changes only the second time.
    fn is_old(&self, file: &Metadata) -> bool {
        self.since.is_some_and(|since| file.mtime().max(file.ctime()) < since)
    }

    /// The pod has a commit of its own, which can be newer. Returns the edited files, which are copied.
    pub(super) fn leave_commit(&mut self, clone: &Path) -> Result<BTreeSet<PathBuf>> {
        let list = |args: &[&str]| -> Result<BTreeSet<PathBuf>> {
            let output =
                Command::new("git").args(args).current_dir(clone).output().context("cannot run git: install it")?;
            ensure!(
                output.status.success(),
                "git cannot read the clone: {}",
                String::from_utf8_lossy(&output.stderr).trim()
            );
            Ok(String::from_utf8_lossy(&output.stdout).split_terminator('\0').map(PathBuf::from).collect())
        };
        let edited = list(&["diff", "-z", "--name-only", "--ignore-submodules", "--diff-filter=d", "HEAD", "--"])?;
        let tracked =
            Tracked::unedited(list(&["ls-files", "-z", "--recurse-submodules"])?.difference(&edited).cloned());
        self.walker = Rc::new(Walker { tracked, ..Walker::default() });
        Ok(edited)
    }

    fn is_excluded(&self, path: &Path) -> bool {
        // Python would read the version of the old installation from there.
        let is_generated = |part: &Path| self.is_of_machine && part.extension().is_some_and(|end| end == "egg-info");
        path.ancestors().any(|part| self.excluded.contains(part) || is_generated(part))
    }

    fn is_overruled(&self, path: &Path) -> bool {
        self.not_a_key.iter().any(|allowed| path.starts_with(allowed))
    }
}

fn is_gone(error: &anyhow::Error) -> bool {
    error.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == io::ErrorKind::NotFound)
}

/// Visits the entries of `from` with their relative paths. They are classified by the paths that they will have in the pod.
fn walk(walker: &Walker, from: &Path, to: &Path, mut visit: impl FnMut(&Entry, &Path) -> Result<bool>) -> Result<()> {
    let root = Entry::root(from, &Path::new("/").join(to))?;
    walker.walk(&root, &mut |entry| visit(entry, entry.local.strip_prefix(from)?))
}

/// Whether a migration takes this class. Caches and logs move too, and the pod installs its own code.
fn is_portable(class: Class, path: &Path, is_directory: bool) -> bool {
    match class {
        Class::Data | Class::Cache | Class::Log => true,
        Class::Code => is_directory && !path.ends_with(".git"),
        Class::Environment | Class::Key | Class::Excluded | Class::Special | Class::Internal => false,
    }
}

/// The path without `/`, `.` and `..`.
fn plain(path: impl AsRef<Path>) -> PathBuf {
    path.as_ref().components().filter(|part| matches!(part, Component::Normal(_))).collect()
}

fn way_out(path: &Path) -> String {
    format!(
        ". If it has none, repeat the copy with `--not-a-key={}`",
        shell([&*Path::new(".").join(path).to_string_lossy()])
    )
}

/// Users save these files in their clone. They have the login of the repository, or the variables of other subnets.
fn is_of_import(start: &[u8]) -> bool {
    let text = String::from_utf8_lossy(start);
    text.contains("\"pm2_env\":") || (text.contains("hotkeySecretRef") && text.contains("stringData"))
}

pub(super) struct Packer<W: Write> {
    /// The checksum of gzip shows the receiver that it has everything.
    archive: tar::Builder<GzEncoder<W>>,
    from: PathBuf,
    to: PathBuf,
    rules: Rules,
    files: u64,
    bytes: u64,
}

impl<W: Write> Packer<W> {
    pub(super) fn new(output: W, to: &Path, rules: Rules) -> Self {
        let archive = tar::Builder::new(GzEncoder::new(output, Compression::fast()));
        Self { archive, from: to.into(), to: plain(to), rules, files: 0, bytes: 0 }
    }

    /// Returns the numbers of files and bytes.
    pub(super) fn pack_local(mut self, from: &Path) -> Result<(u64, u64)> {
        self.from = from.into();
        let walked =
            walk(&self.rules.walker.clone(), from, &self.to.clone(), |entry, path| match self.add_local(entry, path) {
                Err(error) if self.rules.is_in_use && is_gone(&error) => Ok(false),
                added => added.with_context(|| format!("`{}`", path.display())),
            });
        let fix = "stop the old program, and read the files of other users with sudo or `docker cp`";
        walked.with_context(|| format!("cannot copy `{}` ({fix})", from.display()))?;
        self.finish()
    }

    /// Returns whether the entry is taken.
    fn add_local(&mut self, entry: &Entry, path: &Path) -> Result<bool> {
        let (metadata, mut header) = (&entry.metadata, Header::new_gnu());
        header.set_metadata(metadata);
        if !self.takes(path, metadata.is_dir(), entry.class) || (metadata.is_file() && self.rules.is_old(metadata)) {
            return Ok(false);
        }
        if metadata.is_symlink() {
            self.add(path, header, Some(&entry.link()?), io::empty())?;
        } else if metadata.is_dir() {
            self.add(path, header, None, io::empty())?;
        } else if metadata.is_file() && self.rules.is_in_use {
            // The header has the size, so a file that shrinks is filled up.
            self.add(path, header, None, entry.open()?.chain(io::repeat(0)))?;
        } else if metadata.is_file() {
            self.add(path, header, None, entry.open()?)?;
            ensure!(fs::metadata(&entry.local)?.modified()? == metadata.modified()?, "it has changed during the copy");
        }
        Ok(true)
    }

    pub(super) fn pack_stream(mut self, input: impl Read) -> Result<(u64, u64)> {
        const DAMAGED: &str =
            "standard input is no whole tar archive: check the command before the `|`, and do not compress it";
        let mut archive = tar::Archive::new(input);
        for entry in archive.entries()? {
            // The library's message quotes the input.
            let entry = entry.ok().context(DAMAGED)?;
            let (path, link, old) = (plain(entry.path()?), entry.link_name()?.map(PathBuf::from), entry.header());
            let mut header = Header::new_gnu();
            header.set_entry_type(match old.entry_type() {
                EntryType::Regular | EntryType::GNUSparse => EntryType::Regular,
                kind @ (EntryType::Directory | EntryType::Symlink | EntryType::Link) => kind,
                _ => continue,
            });
            header.set_size(entry.size());
            header.set_mode(old.mode()?);
            header.set_mtime(old.mtime()?);
            header.set_uid(old.uid()?);
            header.set_gid(old.gid()?);
            let is_directory = header.entry_type().is_dir();
            if self.takes(&path, is_directory, Class::of_path(&path, is_directory)) {
                self.add(&path, header, link.as_deref(), entry)?;
            }
        }
        // The reader has taken the first of the two empty blocks at the end.
        ensure!(io::copy(&mut archive.into_inner(), &mut io::sink())? >= 512, DAMAGED);
        self.finish()
    }

    /// Says why an entry is left out, unless that is obvious.
    fn takes(&mut self, path: &Path, is_directory: bool, class: Class) -> bool {
        // The pod has its own links to the repositories of submodules.
        if self.rules.is_excluded(path) || (self.rules.is_of_machine && path.ends_with(".git") && !is_directory) {
            return false;
        }
        if class == Class::Environment && !path.ends_with("__pycache__") {
            self.leave_out(path, "note", "it is a virtual environment");
        } else if [&self.from, &self.to].iter().any(|side| Class::of_path(&side.join(path), is_directory) == Class::Key)
        {
            self.leave_out(path, "note", "it has your wallets");
        } else if is_directory && path.ends_with("wallets") && !self.rules.is_overruled(path) {
            self.leave_out(path, "warning", &format!("it seems to have wallets{}", way_out(path)));
        } else if !is_portable(class, path, is_directory) {
            self.rules.excluded.insert(path.into());
        }
        !self.rules.is_excluded(path)
    }

    fn leave_out(&mut self, path: &Path, level: &str, reason: &str) {
        let whole: PathBuf = self.from.join(path).components().collect();
        output::note(&output::line(&format!("{level}: `{}` is left out: {reason}", whole.display())));
        self.rules.excluded.insert(path.into());
    }

    fn add(&mut self, path: &Path, mut header: Header, link: Option<&Path>, content: impl Read) -> Result<()> {
        if self.rules.is_of_machine {
            header.set_uid(0);
            header.set_gid(0);
        }
        let name = plain(self.to.join(path));
        match (header.entry_type(), link) {
            (EntryType::Link, Some(link)) if self.rules.is_excluded(&plain(link)) => {
                self.leave_out(path, "warning", "it is a hard link to a file that is left out");
            }
            (EntryType::Link, Some(link)) => self.archive.append_link(&mut header, name, self.to.join(plain(link)))?,
            (_, Some(link)) if self.rules.is_of_machine && link.has_root() => {
                self.leave_out(
                    path,
                    "warning",
                    "it is a link to a path of this machine. If the program needs it, copy it by itself",
                );
            }
            (_, Some(link)) => self.archive.append_link(&mut header, name, link)?,
            (EntryType::Directory, None) => {
                header.set_mode(header.mode()? | 0o700);
                self.archive.append_data(&mut header, name, io::empty())?;
            }
            (_, None) => {
                let (mut start, mut rest) = (Vec::new(), content.take(header.size()?));
                rest.by_ref().take(keys::SEARCHED_BYTES).read_to_end(&mut start)?;
                if self.has_no_key(path, &start, header.size()?) {
                    // The size of a stream is not known before.
                    if let Some(room) = &self.rules.room {
                        room.check(self.bytes + header.size()?)?;
                    }
                    self.archive.append_data(&mut header, name, start.chain(&mut rest))?;
                    ensure!(rest.limit() == 0, "`{}` ends early: repeat the copy", path.display());
                    self.files += 1;
                    self.bytes += header.size()?;
                }
            }
        }
        Ok(())
    }

    fn has_no_key(&mut self, path: &Path, start: &[u8], bytes: u64) -> bool {
        let size = format_size(bytes);
        let (level, reason) = match keys::in_file(&self.from.join(path), start) {
            Some(kind @ Kind::Coldkey) => {
                ("warning", format!("this file of {size} seems to have {}", kind.description()))
            }
            _ if self.rules.is_overruled(path) => return true,
            Some(kind) => {
                ("warning", format!("this file of {size} seems to have {}{}", kind.description(), way_out(path)))
            }
            None if is_of_import(start) => ("note", "it is an input or output of import, with secrets".into()),
            None => return true,
        };
        self.leave_out(path, level, &reason);
        false
    }

    fn finish(self) -> Result<(u64, u64)> {
        self.archive.into_inner()?.finish()?;
        Ok((self.files, self.bytes))
    }
}

#[cfg(test)]
mod tests;
