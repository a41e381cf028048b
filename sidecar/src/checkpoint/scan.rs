//! Copies the data directory into memory for a checkpoint, using [`LiveCopy`].
//!
//! A checkpoint needs all of `state.path` from one moment, and fails otherwise. It skips other data that keeps
//! changing.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::FileTypeExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use sidecar_data::volume::files::{leads_down, read};
use sidecar_data::volume::live::{Change, Destination, LiveCopy, PATIENCE, QUIET};
use sidecar_data::volume::staging::{Attributes, Item};
use sidecar_data::{Area, Class, PatternError, ReadError, Reason, Selection, Skipped, database_file, format_size};

use super::archive::{Content, Entry, Files};

/// The shorter wait that applies once `state.path` has stopped changing. Other data that still changes is then skipped.
const SHORT_PATIENCE: Duration = Duration::from_secs(2);

/// Maximum number of files and directories in a checkpoint.
pub(super) const NAMES_MAX: u64 = 10_000;

/// Why the data directory could not be copied.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ScanError {
    #[error(
        "the directory has {}, which exceeds the limit of {}. The largest file is `{}`: raise `spec.state.checkpoint.maxMiB` \
         (--max-mib), or add files that the validator can create again to `spec.state.exclude`",
        format_size(*bytes), format_size(*bytes_max), largest.display()
    )]
    TooLarge { bytes: u64, bytes_max: u64, largest: PathBuf },
    #[error(
        "the directory has more than {NAMES_MAX} files, at `{}`: add files that the validator can create again to \
         `spec.state.exclude`", .0.display()
    )]
    TooManyFiles(PathBuf),
    #[error(transparent)]
    Unreadable(#[from] ReadError),
    #[error(transparent)]
    Pattern(#[from] PatternError),
    #[error(
        "`{}` did not stay the same for {} ms within {} s: write it less often, or add it to `spec.state.exclude` \
         if it needs no copy", .0.display(), QUIET.as_millis(), PATIENCE.as_secs()
    )]
    KeepsChanging(PathBuf),
}

impl ScanError {
    pub(crate) fn reason(&self) -> &'static str {
        match self {
            Self::TooLarge { .. } | Self::TooManyFiles(_) => "TooLarge",
            Self::Unreadable(_) | Self::Pattern(_) => "Unreadable",
            Self::KeepsChanging(_) => "KeepsChanging",
        }
    }
}

/// Returns whether the file is in JSON Lines format, and so is usable up to its last complete line while it grows.
fn has_lines(path: &Path) -> bool {
    path.extension().is_some_and(|ending| ending == "jsonl" || ending == "ndjson")
}

/// Reads a consistent copy of the selected files. Also returns a message if `state.path` has files that a checkpoint
/// cannot contain, such as sockets. Blocks for at least [`QUIET`].
///
/// # Errors
/// No complete and consistent copy of `state.path` could be taken.
pub(super) fn capture(selection: &mut Selection, bytes_max: u64) -> Result<(Files, Option<String>), ScanError> {
    let mut memory = Memory::new(bytes_max);
    LiveCopy::new(selection, &mut memory).settle()?;
    let (mut scan, changes) = memory.usable.unwrap_or((memory.scan, Vec::new()));
    scan.skip_busy(&changes, selection);
    let unsupported = scan.describe_unsupported();
    Ok((scan.into_files(selection), unsupported))
}

/// Reads the selected files in a single pass. No process may be writing to them.
pub(super) fn read_unused(selection: &mut Selection, bytes_max: u64) -> Result<Files, ScanError> {
    let mut memory = Memory::new(bytes_max);
    LiveCopy::new(selection, &mut memory).once()?;
    memory.check_size()?;
    Ok(memory.scan.into_files(selection))
}

/// The destination of a checkpoint's files.
struct Memory {
    scan: Scan,
    begun: Instant,
    /// The files after the last pass in which only data outside `state.path` changed, and those changes.
    usable: Option<(Scan, Vec<Change>)>,
    /// The later content of the JSON Lines files that have grown, which the next pass starts from.
    grown: Vec<Entry>,
    /// The size of each file, even if there was no room for its content.
    sizes: BTreeMap<PathBuf, u64>,
    bytes: u64,
    bytes_max: u64,
    /// Whether the content of a file was left out for lack of room.
    has_overflowed: bool,
    names: u64,
}

impl Memory {
    fn new(bytes_max: u64) -> Self {
        Self {
            scan: Scan::default(),
            begun: Instant::now(),
            usable: None,
            grown: Vec::new(),
            sizes: BTreeMap::new(),
            bytes: 0,
            bytes_max,
            has_overflowed: false,
            names: 0,
        }
    }

    fn set_size(&mut self, path: &Path, bytes: u64) {
        let before = self.sizes.insert(path.into(), bytes).unwrap_or_default();
        self.bytes = self.bytes.saturating_sub(before).saturating_add(bytes);
    }

    fn check_size(&self) -> Result<(), ScanError> {
        if self.bytes <= self.bytes_max && !self.has_overflowed {
            return Ok(());
        }
        let largest = self.sizes.iter().rev().max_by_key(|(_, bytes)| **bytes).map(|(path, _)| path.clone());
        Err(ScanError::TooLarge { bytes: self.bytes, bytes_max: self.bytes_max, largest: largest.unwrap_or_default() })
    }

    /// Returns whether a file equals its copy. The content is compared, because a write through a memory map need not
    /// change the metadata. A JSON Lines file that has only grown also counts as equal, and its copy is truncated to
    /// the last complete line.
    fn has_file(&mut self, found: &sidecar_data::Entry) -> io::Result<bool> {
        let Some(copy) = self.scan.entries.get_mut(&found.path) else { return Ok(false) };
        let has_same_attributes = copy.attributes() == Attributes::of(&found.metadata);
        let Content::File(bytes) = &mut copy.content else { return Ok(false) };
        if !(has_same_attributes || has_lines(&found.path)) || self.bytes > self.bytes_max {
            return Ok(false);
        }
        let (metadata, present) = read(&found.open()?, self.bytes_max + 1)?;
        if !(has_lines(&found.path) && present.len() > bytes.len() && present.starts_with(bytes)) {
            return Ok(has_same_attributes && present == *bytes);
        }
        bytes.truncate(bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |last| last + 1));
        self.set_size(&found.path, present.len() as u64);
        self.grown.push(Entry::new(&found.path, Attributes::of(&metadata), Content::File(present)));
        Ok(true)
    }
}

impl Destination for Memory {
    type Error = ScanError;

    fn failure(path: &Path, cause: io::Error) -> ScanError {
        ReadError { path: path.into(), cause }.into()
    }

    fn memory_bytes_max(&self) -> Option<u64> {
        Some(self.bytes_max)
    }

    fn begin_pass(&mut self) {
        self.names = 0;
        self.scan.code_directories.clear();
        self.scan.unsupported.clear();
        self.scan.entries.extend(self.grown.drain(..).map(|entry| (entry.path().to_owned(), entry)));
    }

    fn admits(&mut self, found: &sidecar_data::Entry) -> Result<bool, ScanError> {
        self.names += u64::from(found.class != Class::Code && !Area::is_root(&found.path));
        if self.names > NAMES_MAX {
            return Err(ScanError::TooManyFiles(found.path.clone()));
        }
        match self.scan.admits(found) {
            Err(cause) if cause.kind() == ErrorKind::NotFound => Ok(false),
            admitted => Ok(admitted.map_err(|cause| found.error(cause))?),
        }
    }

    fn is_current(&mut self, found: &sidecar_data::Entry, has_same_metadata: bool) -> io::Result<bool> {
        if found.metadata.is_file() {
            return self.has_file(found);
        }
        if found.metadata.is_symlink() {
            let link = Entry::link(&found.path, found.link()?.into_os_string().into_encoded_bytes());
            return Ok(self.scan.entries.get(&found.path) == Some(&link));
        }
        // A directory's new attributes do not count as a change, because logs and journals change its time.
        if has_same_metadata {
            self.add(&found.path, Attributes::of(&found.metadata), 0, Item::<File>::Directory)?;
        }
        Ok(has_same_metadata)
    }

    fn add(&mut self, path: &Path, attributes: Attributes, bytes: u64, item: Item<impl Read>) -> io::Result<()> {
        self.set_size(path, bytes);
        let entry = match item {
            Item::Directory => Entry::new(path, attributes, Content::Directory),
            Item::Link(target) => Entry::link(path, target.into_os_string().into_encoded_bytes()),
            Item::File(content) => {
                let mut copy = Vec::new();
                // Until the end of a pass, a renamed file is in memory under both names.
                if bytes <= self.bytes_max && self.bytes <= 2 * self.bytes_max {
                    copy.reserve_exact(usize::try_from(bytes).unwrap_or_default());
                    content.take(bytes).read_to_end(&mut copy)?;
                } else {
                    self.has_overflowed = true;
                }
                Entry::new(path, attributes, Content::File(copy))
            }
        };
        self.scan.entries.insert(path.into(), entry);
        Ok(())
    }

    fn remove(&mut self, path: &Path) {
        self.bytes = self.bytes.saturating_sub(self.sizes.remove(path).unwrap_or_default());
        self.scan.entries.remove(path);
    }

    fn is_done(&mut self, changes: &[Change]) -> Result<bool, ScanError> {
        self.check_size()?;
        if changes.is_empty() {
            self.usable = None;
            return Ok(true);
        }
        match changes.iter().find(|change| Area::of(&change.path) == Area::State) {
            None => self.usable = Some((self.scan.clone(), changes.into())),
            Some(change) if self.usable.is_none() && self.begun.elapsed() >= PATIENCE => {
                return Err(ScanError::KeepsChanging(change.path.clone()));
            }
            Some(_) => {}
        }
        Ok(self.usable.is_some() && self.begun.elapsed() >= SHORT_PATIENCE)
    }
}

/// The files as the last pass has left them.
#[derive(Clone, Default)]
struct Scan {
    /// Sorting by path puts each directory before its content.
    entries: BTreeMap<PathBuf, Entry>,
    /// The directories of databases other than SQLite, outside `state.path`.
    database_directories: BTreeSet<PathBuf>,
    /// Directories that belong to the git commit. They are only kept in the copy if they contain data.
    code_directories: Vec<PathBuf>,
    unsupported: Vec<(PathBuf, &'static str)>,
}

impl Scan {
    /// Returns whether a checkpoint can contain an entry, and notes the entries that need special treatment.
    fn admits(&mut self, found: &sidecar_data::Entry) -> io::Result<bool> {
        let (path, kind) = (&found.path, found.metadata.file_type());
        let is_state = Area::of(path) == Area::State;
        if kind.is_dir() {
            if found.database.is_some() && !is_state {
                self.database_directories.insert(path.clone());
            }
            if found.class == Class::Code {
                self.code_directories.push(path.clone());
            }
            return Ok(path != Area::State.path());
        }
        // A restore refuses a checkpoint if a link in `state.path` is absolute or contains `..`.
        if kind.is_file() || (kind.is_symlink() && (!is_state || leads_down(&found.link()?))) {
            return Ok(true);
        }
        if kind.is_symlink() {
            self.unsupported.push((path.clone(), "a link whose target starts with `/` or contains `..`"));
        } else if is_state {
            self.unsupported.push((path.clone(), if kind.is_socket() { "a socket" } else { "a pipe or a device" }));
        }
        Ok(false)
    }

    /// Removes each changing file from the copy, together with the rest of its database, and records it as skipped. A
    /// new file is not recorded, because it can wait for the next checkpoint.
    fn skip_busy(&mut self, changes: &[Change], selection: &mut Selection) {
        for change in changes.iter().filter(|change| change.is_new) {
            self.entries.remove(&change.path);
        }
        let mut skipped: Vec<&Path> = Vec::new();
        for Change { path, is_new } in changes {
            let database = self.database_directories.iter().find(|directory| path.starts_with(directory));
            let unit = database.map_or(database_file(path), |directory| directory);
            let dropped: Vec<_> = self.entries.extract_if(.., |_, entry| entry.belongs_to(unit)).collect();
            let is_covered = skipped.iter().any(|other| unit.starts_with(other) && Area::of(other) == Area::of(unit));
            if !is_covered && (!is_new || !dropped.is_empty()) {
                selection.skip(Skipped::new(unit, dropped.iter().map(|(_, entry)| entry.bytes()).sum(), Reason::Busy));
                skipped.push(unit);
            }
        }
    }

    fn describe_unsupported(&self) -> Option<String> {
        let (path, kind) = self.unsupported.first()?;
        let others = match self.unsupported.len() - 1 {
            0 => String::new(),
            count => format!(" and {count} more"),
        };
        Some(format!(
            "the checkpoint has all files but `{}` ({kind}){others}: move such files out of the directory, or replace a link \
             by its target",
            path.display()
        ))
    }

    fn into_files(mut self, selection: &Selection) -> Files {
        let scope = selection.scope().clone();
        for directory in self.code_directories.into_iter().rev() {
            let next = self.entries.range(directory.clone()..).nth(1).map(|(path, _)| &**path);
            let mut inside = next.into_iter().chain(scope.skipped.iter().map(|one| Path::new(&one.path)));
            if !inside.any(|path| path.starts_with(&directory)) {
                self.entries.remove(&directory);
            }
        }
        Files { scope, entries: self.entries.into_values().collect() }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use sidecar_data::{Scope, Tree};

    use super::*;

    /// Runs the passes of a checkpoint, and calls `change` with the number of each pass before it begins.
    struct Scripted<F> {
        memory: Memory,
        passes: u32,
        change: F,
    }

    impl<F: FnMut(u32)> Destination for Scripted<F> {
        type Error = ScanError;

        fn failure(path: &Path, cause: io::Error) -> ScanError {
            Memory::failure(path, cause)
        }

        fn memory_bytes_max(&self) -> Option<u64> {
            self.memory.memory_bytes_max()
        }

        fn begin_pass(&mut self) {
            self.passes += 1;
            (self.change)(self.passes);
            self.memory.begin_pass();
        }

        fn admits(&mut self, found: &sidecar_data::Entry) -> Result<bool, ScanError> {
            self.memory.admits(found)
        }

        fn is_current(&mut self, found: &sidecar_data::Entry, has_same_metadata: bool) -> io::Result<bool> {
            self.memory.is_current(found, has_same_metadata)
        }

        fn add(&mut self, path: &Path, attributes: Attributes, bytes: u64, item: Item<impl Read>) -> io::Result<()> {
            self.memory.add(path, attributes, bytes, item)
        }

        fn remove(&mut self, path: &Path) {
            self.memory.remove(path);
        }

        fn is_done(&mut self, changes: &[Change]) -> Result<bool, ScanError> {
            self.memory.is_done(changes)
        }
    }

    /// Returns `PATH=CONTENT` for each file in the checkpoint of a directory that `scripts` change, one before each
    /// pass.
    fn copy(bytes_max: u64, scripts: &[&str]) -> Vec<String> {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir(root.path().join("d")).unwrap();
        let change = |pass: u32| {
            let script = scripts.get(pass as usize - 1).unwrap_or(&"");
            let status = std::process::Command::new("sh").args(["-ec", script]).current_dir(&root).status();
            assert!(status.unwrap().success());
        };
        let mut scripted = Scripted { memory: Memory::new(bytes_max), passes: 0, change };
        let mut selection = Selection::new(&Tree::volume(root.path()), Scope::plain()).unwrap();
        LiveCopy::new(&mut selection, &mut scripted).settle().unwrap();
        let files = scripted.memory.scan.entries.into_iter().filter_map(|(path, entry)| match entry.content {
            Content::File(bytes) => Some(format!("{}={}", path.display(), String::from_utf8(bytes).unwrap())),
            _ => None,
        });
        files.collect()
    }

    #[test]
    fn file_that_is_renamed_during_the_copy_counts_once() {
        assert_eq!(copy(4, &["printf 1234 >d/old", "mv d new"]), ["new/old=1234"]);
    }

    #[test]
    fn new_content_with_the_same_size_and_time_is_a_change() {
        assert_eq!(copy(4, &["printf 1 >a; touch -t 200101010000 a", "printf 2 >a; touch -t 200101010000 a"]), ["a=2"]);
    }

    #[test]
    fn growing_lines_are_from_the_same_moment_as_the_other_files() {
        let scripts = ["echo 1 >a.jsonl; printf 1 >b", r"printf '2\n3' >>a.jsonl; printf 2 >b", "echo >>a.jsonl"];
        assert_eq!(copy(100, &scripts), ["a.jsonl=1\n2\n", "b=2"]);
    }

    #[test]
    fn database_that_appears_or_disappears_during_the_copy_follows_the_directory() {
        let create = |name: &str| format!(r"printf 'SQLite format 3\0' >{name}");
        assert_eq!(copy(100, &[&create("old"), &format!("rm old; {}", create("new"))]), ["new=SQLite format 3\0"]);
    }
}
