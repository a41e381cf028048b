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

/// How many entries below a directory are weighed one by one. This bounds the memory for a dataset with millions of files.
const DETAILS_MAX: usize = 2000;
/// The same for the entries at the top of an area.
const CANDIDATES_MAX: usize = 100_000;
/// An area with more skipped paths is skipped as a whole, because the list is stored with the copy.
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

    /// What remains of a limit.
    #[must_use]
    pub fn minus(self, used: Self) -> Self {
        Self { bytes: self.bytes.saturating_sub(used.bytes), entries: self.entries.saturating_sub(used.entries) }
    }

    fn plus(self, other: Self) -> Self {
        Self { bytes: self.bytes.saturating_add(other.bytes), entries: self.entries + other.entries }
    }
}

/// How a mechanism treats an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Need {
    /// The copy fails without it.
    Required,
    /// It is always taken, and does not count towards the limit.
    Uncounted,
    /// It is taken if it fits and can be read. The same then applies to its content.
    Optional,
    /// It is skipped, unless it is empty.
    Impossible(Reason),
}

/// Something that can be skipped.
#[derive(Default)]
struct Candidate {
    size: Size,
    modified: (i64, i64),
    /// Empty if it cannot be taken in part.
    parts: Candidates,
    /// The number of candidates below it.
    details: usize,
}

type Candidates = BTreeMap<PathBuf, Candidate>;

impl Candidate {
    fn of(entry: &Entry) -> Self {
        // Logs change the time of their directory.
        let modified = if entry.metadata.is_dir() { (0, 0) } else { entry.modified() };
        Self { size: Size { bytes: entry.bytes(), entries: 1 }, modified, ..Self::default() }
    }

    fn count(&mut self, other: &Self) {
        self.size = self.size.plus(other.size);
        self.modified = self.modified.max(other.modified);
    }

    /// Adds a part. Beyond `parts_max`, it is only counted.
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
            self.details -= largest.map_or(0, Self::make_indivisible);
        }
    }

    /// Returns the number of candidates that are forgotten.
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
    /// Skips optional entries in some areas until the rest fits. Returns the size of that rest, which exceeds the limit if the
    /// required entries do.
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

    /// Describes an entry with everything that the copy would take below it.
    pub fn measure(&self, entry: &Entry, reason: Reason) -> Skipped {
        let mut survey = Survey { selection: self, need: &|_| Need::Optional, used: Size::default(), skipped: vec![] };
        survey.weigh(entry).unwrap_or_else(|_| Candidate::of(entry)).skipped(&entry.path, reason)
    }
}

impl Survey<'_> {
    /// Whether an optional area is itself the directory of a database.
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

    /// Adds the optional entries of a directory to `optional`, also those in subdirectories that must be taken.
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

    /// Takes the smallest candidates first. A directory that does not fit is replaced by its content.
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
