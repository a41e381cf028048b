//! Decides what the next checkpoint contains when not all data fits, and whether the rest matters for a failover.
//!
//! `state.path` comes first, then the other data, and then the copy for a rollback. Skipped data that never changes,
//! such as a model, can be downloaded again. Skipped data that the validator keeps writing is worth waiting for.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use sidecar_data::volume::description::Description;
use sidecar_data::volume::origin;
use sidecar_data::volume::sets::{COPY, Sets};
use sidecar_data::{Area, Class, Need, Reason, Scope, Selection, Settings, Size, Skipped, Tree, describe};

use super::archive::{Entry, Files, Snapshot};
use super::scan::{self, NAMES_MAX, ScanError};

/// The classes of files that checkpoints leave out. Special files such as sockets are not in this list, so that the
/// scan finds and reports those in `state.path`.
const OMITTED: [Class; 4] = [Class::Code, Class::Environment, Class::Cache, Class::Log];
/// How long after its last change data still counts as actively written. Some validators score only once a day.
const RECENT_SECONDS: i64 = 36 * 3600;

/// The content of the next checkpoint. If it lacks any data, `problem` holds the reason and the message for the status.
pub(super) struct Plan {
    pub(super) snapshot: Snapshot,
    pub(super) problem: Option<(&'static str, String)>,
}

pub(super) struct Planner {
    volume: Tree,
    settings: Settings,
    limit: Size,
    /// The files of the last published checkpoint.
    pub(super) published: Files,
    /// The number of the current periodic save, starting at 1.
    pub(super) round: u64,
    /// For each skipped path: its last modification time, and whether the validator keeps writing it, as opposed to
    /// having downloaded it once.
    changes: BTreeMap<String, ((i64, i64), bool)>,
    /// The first round in which newly created data was skipped. Data that appears in that round counts as a download.
    download_round: Option<u64>,
}

impl Planner {
    pub(super) fn new(root: PathBuf, settings: Settings, bytes_max: u64) -> Self {
        Self {
            volume: Tree::volume(root),
            settings,
            limit: Size { bytes: bytes_max, entries: NAMES_MAX },
            published: Files { scope: Scope::plain(), entries: Vec::new() },
            round: 0,
            changes: BTreeMap::new(),
            download_round: None,
        }
    }

    fn scope(&self) -> Scope {
        let areas = self.settings.in_checkpoint(self.volume.areas());
        Scope { has_whole_state: true, ..Scope::new(areas, &OMITTED, &self.settings.exclude) }
    }

    /// Whether a checkpoint can contain more than `state.path`.
    pub(super) fn has_more_than_state(&self) -> bool {
        self.scope().areas != [Area::State] || self.settings.update.is_some()
    }

    /// Reads the files for the next checkpoint. `is_last` marks the final checkpoint of a stopping pod, which has no
    /// time to measure oversized data again.
    pub(super) fn plan(&mut self, is_only_state: bool, is_last: bool) -> Result<Plan, ScanError> {
        let mut selection = Selection::new(&self.volume, self.scope())?;
        let state = selection.fit(&[Area::State], self.limit, &need)?;
        if !self.written(&selection.scope().skipped).is_empty() || !selection.scope().areas.contains(&Area::State) {
            // An older checkpoint with all scores is better than a new one without them, so the scan must fail.
            selection = Selection::new(&self.volume, self.scope())?;
        }
        if is_last {
            let known = self.published.scope.skipped.iter().filter(|one| one.area() != Area::State);
            known.filter(|one| one.bytes > self.limit.bytes).for_each(|one| selection.skip(one.clone()));
        }
        let room = if is_only_state { Size::default() } else { self.limit.minus(state) };
        selection.fit(&Area::ALL[1..], room, &need)?;

        let (mut files, unsupported) = scan::capture(&mut selection, self.limit.bytes)?;
        let skipped = files.scope.skipped.clone();
        let written = self.written(&skipped);
        let mut copy = None;
        if !is_only_state {
            self.keep_earlier_versions(&mut files, &written);
            copy = self.rollback_copy(&files);
        }

        let fix = if is_only_state { "spec.store.sizeMiB of the Network" } else { "spec.state.checkpoint.maxMiB" };
        let problem = if !written.is_empty() {
            let message = format!(
                "a failover waits for the disk, because the checkpoint lacks data that the validator keeps writing: {}. \
                 Raise {fix}, or add the paths to spec.state.exclude",
                describe(&written)
            );
            Some(("DataNotCopied", message))
        } else if self.settings.update.is_some() && copy.is_none() {
            let mut message = format!(
                "a rollback on a standby would keep the newer files, because the checkpoint lacks those from before the \
                 update: check status.pod.files, or raise {fix}"
            );
            if !skipped.is_empty() {
                message = format!("{message}. It also lacks {}", describe(&skipped));
            }
            Some(("NoRollbackCopy", message))
        } else if !skipped.is_empty() {
            Some((
                "StaticFilesSkipped",
                format!("the checkpoint lacks files that do not change: {}", describe(&skipped)),
            ))
        } else {
            unsupported.map(|message| ("UnsupportedFiles", message))
        };
        let outdated = written.into_iter().filter(|one| !files.scope.skipped.contains(one)).collect();
        let origin = origin::identify(&self.volume.root).filter(|origin| origin.id.is_some());
        let snapshot = Snapshot { files, update: self.settings.update.clone(), copy, outdated, origin };
        Ok(Plan { snapshot, problem })
    }

    /// Returns the skipped data that the validator keeps writing. Files that appear once and then stay the same count
    /// as a download, and are not returned.
    fn written(&mut self, skipped: &[Skipped]) -> Vec<Skipped> {
        let now = jiff::Timestamp::now().as_second();
        let mut written = Vec::new();
        for one in skipped {
            let is_recent = now - one.modified.0 < RECENT_SECONDS;
            let has_changed = match self.changes.get(&one.path) {
                Some((modified, has_changed)) => *has_changed || *modified != one.modified,
                None if !is_recent => false,
                // Assume that the data keeps changing, because there is no record of how often an earlier pod wrote it.
                None if self.round == 1
                    || self.published.entries.iter().any(|entry| entry.belongs_to(Path::new(&one.path))) =>
                {
                    true
                }
                None => *self.download_round.get_or_insert(self.round) != self.round,
            };
            if self.changes.len() as u64 <= NAMES_MAX || self.changes.contains_key(&one.path) {
                self.changes.insert(one.path.clone(), (one.modified, has_changed));
            }
            if (has_changed && is_recent) || one.reason != Reason::TooLarge {
                written.push(one.clone());
            }
        }
        written
    }

    /// Reuses the last published version of skipped files where it fits, because outdated scores are better than none.
    fn keep_earlier_versions(&self, files: &mut Files, written: &[Skipped]) {
        for one in written.iter().filter(|one| !Area::is_root(Path::new(&one.path))) {
            let earlier = || self.published.entries.iter().filter(|entry| entry.belongs_to(Path::new(&one.path)));
            let bytes: u64 = earlier().map(Entry::bytes).sum();
            if bytes > 0 && files.bytes() + bytes <= self.limit.bytes {
                files.entries.extend(earlier().cloned());
                files.scope.skipped.retain(|other| other.path != one.path);
            }
        }
    }

    /// Returns the revision and the files from before the update that this pod is trying, if they fit into the
    /// checkpoint alongside the current files.
    fn rollback_copy(&self, present: &Files) -> Option<(Option<String>, Files)> {
        let sets = Sets { root: self.volume.root.clone() };
        if !sets.has(COPY, self.settings.update.as_ref()?) {
            return None;
        }
        let Description { revision, mut scope, .. } = Description::read(&sets.tree(COPY)).ok()?;
        scope.omitted.push(Class::Code);
        scope.areas = self.settings.in_checkpoint(scope.areas);
        let mut selection = Selection::new(&sets.tree(COPY), scope).ok()?;
        present.scope.skipped.iter().for_each(|one| selection.skip(one.clone()));
        Some((revision, scan::read_unused(&mut selection, self.limit.bytes.saturating_sub(present.bytes())).ok()?))
    }
}

fn need(entry: &sidecar_data::Entry) -> Need {
    if entry.class == Class::Code { Need::Uncounted } else { Need::Optional }
}
