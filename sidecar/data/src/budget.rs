//! Chooses which files to skip when the data exceeds a limit.
//!
//! Scores are small and models are large, so the smallest files and directories are included first. A database is
//! included or skipped as a whole.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use rustix::fs::{Access, access};
use rustix::io::Errno;

use crate::area::Area;
use crate::class::database_file;
use crate::report::{Reason, Skipped};
use crate::selection::Selection;
use crate::walk::{Entry, ReadError};

/// Maximum number of entries below a directory that are considered individually for skipping. Beyond this, directories
/// are included or skipped as a whole, which bounds the memory for a dataset with millions of files.
const DETAILS_MAX: usize = 2000;
/// Maximum number of entries at the top of an area that are considered individually for skipping. Beyond this, they are
/// all included or skipped together.
const CANDIDATES_MAX: usize = 100_000;
/// Maximum number of skipped paths in one area. An area with more is skipped as a whole, because the list of paths is
/// stored with the copy.
const SKIPPED_MAX: usize = 2000;

/// An amount of data, or a limit for it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Size {
    /// The size of the files.
    pub bytes: u64,
    /// The number of files, directories and symlinks.
    pub entries: u64,
}

impl Size {
    /// No limit.
    pub const UNLIMITED: Self = Self { bytes: u64::MAX, entries: u64::MAX };

    /// Whether neither number exceeds the limit.
    pub fn fits(self, limit: Self) -> bool {
        self.bytes <= limit.bytes && self.entries <= limit.entries
    }

    /// Returns what remains of this limit after subtracting `used`, stopping at zero.
    #[must_use]
    pub fn minus(self, used: Self) -> Self {
        Self { bytes: self.bytes.saturating_sub(used.bytes), entries: self.entries.saturating_sub(used.entries) }
    }

    fn plus(self, other: Self) -> Self {
        Self { bytes: self.bytes.saturating_add(other.bytes), entries: self.entries + other.entries }
    }
}

/// Whether a copy, such as a backup or checkpoint, must, may or cannot include a file or directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Need {
    /// The entry is always included, and counts towards the size limit. The copy fails without it.
    Required,
    /// The entry is always included, and does not count towards the size limit.
    Uncounted,
    /// The entry is included if it fits and can be read. The same applies to each entry inside a directory.
    Optional,
    /// The entry cannot be copied. It is skipped for the given reason, unless it is empty.
    Impossible(Reason),
}

/// A file, directory or database that can be skipped to keep a copy within its size limit.
#[derive(Default)]
struct Candidate {
    size: Size,
    modified: (i64, i64),
    /// The entries inside this candidate that can be skipped individually. Empty if it must be included or skipped as a
    /// whole.
    parts: Candidates,
    /// Total number of candidates in `parts`, at any depth.
    details: usize,
}

type Candidates = BTreeMap<PathBuf, Candidate>;

impl Candidate {
    fn of(entry: &Entry) -> Self {
        // Ignore a directory's modification time, because creating or rotating a log file changes it.
        let modified = if entry.metadata.is_dir() { (0, 0) } else { entry.modified() };
        Self { size: Size { bytes: entry.bytes(), entries: 1 }, modified, ..Self::default() }
    }

    fn count(&mut self, other: &Self) {
        self.size = self.size.plus(other.size);
        self.modified = self.modified.max(other.modified);
    }

    /// Adds `part` as a child of this candidate. Once there are more than `parts_max` children, further children only
    /// add to the size and modification time.
    fn add(&mut self, entry: &Entry, part: Self, parts_max: usize) {
        self.count(&part);
        let path = if entry.metadata.is_dir() { &entry.path } else { database_file(&entry.path) };
        if let Some(database) = self.parts.get_mut(path) {
            database.count(&part);
            self.details -= database.make_indivisible();
        } else if self.parts.len() <= parts_max {
            self.details += part.details + 1;
            self.parts.insert(path.into(), part);
        }
        while self.details > self.parts.len() + parts_max {
            let largest = self.parts.values_mut().max_by_key(|part| part.details);
            self.details -= largest.map_or(0, Self::shed);
        }
    }

    /// Makes the innermost directory with the most candidates indivisible, so that the files beside it can still be
    /// chosen individually. Returns the number of discarded candidates.
    fn shed(&mut self) -> usize {
        let largest = self.parts.values_mut().filter(|part| part.details > 0).max_by_key(|part| part.details);
        let Some(discarded) = largest.map(Self::shed) else { return self.make_indivisible() };
        self.details -= discarded;
        discarded
    }

    /// Discards the child candidates, so that this candidate is included or skipped as a whole. Returns the number of
    /// discarded candidates.
    fn make_indivisible(&mut self) -> usize {
        self.parts.clear();
        std::mem::take(&mut self.details)
    }

    fn skipped(&self, path: &Path, reason: Reason) -> Skipped {
        Skipped { modified: self.modified, ..Skipped::new(path, self.size.bytes, reason) }
    }
}

struct Survey<'a> {
    selection: &'a Selection,
    need: &'a dyn Fn(&Entry) -> Need,
    used: Size,
    skipped: Vec<Skipped>,
}

impl Selection {
    /// Skips optional entries in `areas` until the remaining entries fit within `limit`, and returns their size. The
    /// result exceeds the limit if the required entries alone do.
    pub fn fit(&mut self, areas: &[Area], limit: Size, need: &dyn Fn(&Entry) -> Need) -> Result<Size, ReadError> {
        let mut survey = Survey { selection: self, need, used: Size::default(), skipped: Vec::new() };
        let (mut candidates, mut totals) = (Candidates::new(), Vec::new());
        for area in areas.iter().filter(|area| self.scope().areas.contains(area)) {
            let mut optional = Candidate::default();
            let root = self.root(*area);
            match root.and_then(|root| root.map_or(Ok(()), |root| survey.add_root(&root, &mut optional))) {
                Err(error) if *area == Area::State => return Err(error),
                Err(_) => survey.skipped.push(optional.skipped(area.path(), Reason::Inaccessible)),
                Ok(()) => {
                    totals.push(optional.skipped(area.path(), Reason::TooLarge));
                    if optional.parts.len() > CANDIDATES_MAX || survey.is_database(*area) {
                        optional.make_indivisible();
                        optional.parts = [(area.path().into(), std::mem::take(&mut optional))].into();
                    }
                    candidates.extend(optional.parts.into_iter().filter(|(_, part)| part.size.entries > 0));
                }
            }
        }
        survey.choose(candidates, limit);
        let Survey { used, mut skipped, .. } = survey;
        for total in totals {
            if skipped.iter().filter(|one| one.area() == total.area()).count() > SKIPPED_MAX {
                skipped.retain(|one| one.area() != total.area());
                skipped.push(total);
            }
        }
        for one in skipped {
            self.skip(one);
        }
        Ok(used)
    }

    /// Returns the report for skipping `entry`, with the total size of everything that the copy would have included
    /// under it.
    pub fn measure(&self, entry: &Entry, reason: Reason) -> Skipped {
        let mut survey = Survey { selection: self, need: &|_| Need::Optional, used: Size::default(), skipped: vec![] };
        survey.weigh(entry).unwrap_or_else(|_| Candidate::of(entry)).skipped(&entry.path, reason)
    }
}

impl Survey<'_> {
    /// Returns whether `area` is the state directory, is optional, and is itself a database directory, which cannot be
    /// copied in part.
    fn is_database(&self, area: Area) -> bool {
        let root = self.selection.root(area).ok().flatten();
        area == Area::State && root.is_some_and(|root| root.database.is_some() && (self.need)(&root) == Need::Optional)
    }

    fn add_root(&mut self, root: &Entry, optional: &mut Candidate) -> Result<(), ReadError> {
        if let Need::Impossible(reason) = (self.need)(root) {
            self.skipped.push(self.selection.measure(root, reason));
            return Ok(());
        }
        self.add_content(root, optional, CANDIDATES_MAX)
    }

    /// Adds the optional entries of a directory to `optional`, including those inside subdirectories that are always
    /// copied.
    fn add_content(&mut self, directory: &Entry, optional: &mut Candidate, parts_max: usize) -> Result<(), ReadError> {
        let selection = self.selection;
        for entry in selection.children(directory)? {
            let entry = entry?;
            if !selection.takes(&entry) {
                continue;
            }
            match (self.need)(&entry) {
                Need::Impossible(reason) => {
                    let skipped = selection.measure(&entry, reason);
                    // Mount points are empty on the volume.
                    if skipped.bytes > 0 || (entry.metadata.is_dir() && entry.open().is_err()) {
                        self.skipped.push(skipped);
                    }
                }
                Need::Optional => match self.weigh(&entry) {
                    Ok(candidate) => optional.add(&entry, candidate, parts_max),
                    Err(_) => self.skipped.push(Candidate::of(&entry).skipped(&entry.path, Reason::Inaccessible)),
                },
                need @ (Need::Required | Need::Uncounted) => {
                    if need == Need::Required {
                        self.used = self.used.plus(Candidate::of(&entry).size);
                    }
                    if entry.metadata.is_dir() {
                        self.add_content(&entry, optional, parts_max)?;
                    }
                }
            }
        }
        Ok(())
    }

    fn weigh(&mut self, entry: &Entry) -> Result<Candidate, ReadError> {
        let mut candidate = Candidate::of(entry);
        if entry.metadata.is_dir() {
            self.add_content(entry, &mut candidate, DETAILS_MAX)?;
        } else if entry.metadata.is_file() && access(&entry.local, Access::READ_OK) == Err(Errno::ACCESS) {
            return Err(entry.error(Errno::ACCESS.into()));
        }
        if entry.database.is_some() || candidate.parts.len() > DETAILS_MAX {
            candidate.make_indivisible();
        }
        Ok(candidate)
    }

    /// Includes candidates from smallest to largest, and records those that do not fit as skipped. A directory that
    /// does not fit is split into its entries, which are tried in the next round.
    fn choose(&mut self, candidates: Candidates, limit: Size) {
        let mut waiting = Vec::from_iter(candidates);
        while !waiting.is_empty() {
            waiting.sort_by_key(|(_, one)| one.size.bytes);
            for (path, one) in std::mem::take(&mut waiting) {
                let with_directory = self.used.plus(Size { bytes: 0, entries: 1 });
                if self.used.plus(one.size).fits(limit) {
                    self.used = self.used.plus(one.size);
                } else if !one.parts.is_empty() && with_directory.fits(limit) {
                    self.used = with_directory;
                    waiting.extend(one.parts);
                } else {
                    self.skipped.push(one.skipped(&path, Reason::TooLarge));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::{Scope, Tree};

    fn skipped(files: impl IntoIterator<Item = (String, u64)>, limit: Size) -> Vec<(String, u64)> {
        let root = tempfile::tempdir().unwrap();
        for (name, bytes) in files {
            let path = root.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::File::create(path).unwrap().set_len(bytes).unwrap();
        }
        let mut selection = Selection::new(&Tree::volume(root.path()), Scope::plain()).unwrap();
        assert!(selection.fit(&Area::ALL, limit, &|_| Need::Optional).unwrap().fits(limit));
        selection.scope().skipped.iter().map(|one| (one.path.clone(), one.bytes)).collect()
    }

    #[test]
    fn scores_beside_a_model_are_taken_and_databases_are_never_split() {
        let files = [
            ("a/scores", 10),
            ("a/model", 900),
            ("db", 1),
            ("db-wal", 200),
            ("level/CURRENT", 1),
            ("level/LOCK", 0),
            ("level/000012.log", 300),
        ];
        let found = skipped(files.map(|(name, bytes)| (name.into(), bytes)), Size { bytes: 100, entries: 100 });
        assert_eq!(found, [("db".into(), 201), ("level".into(), 301), ("a/model".into(), 900)]);
    }

    #[test]
    fn dataset_with_many_files_is_one_line() {
        let files = (0..2100).map(|number| (format!("data/set/{number}"), 1)).chain([("data/scores".into(), 5000)]);
        assert_eq!(skipped(files, Size { bytes: 10_000, entries: 100 }), [("data/set".into(), 2100)]);
    }
}
