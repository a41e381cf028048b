//! Lists the saved sets, and keeps them within their limits.
//!
//! Only earlier sets, which have a time in their name, are ever deleted. Copies from before an update go first: the
//! validator has continued from those, while the other sets contain files that exist nowhere else.

use std::collections::BTreeMap;
use std::fs;
use std::io;

use jiff::Timestamp;
use sidecar_util::rename_durably;

use super::skipped::is_in_cache;
use super::{ASIDE, BEFORE_RESTORE, COPY, SETS, Sets};
use crate::volume::description::{CORE_AREAS, Description, NEVER_COPIED};
use crate::volume::directory::{Directory, PREVIOUS};
use crate::volume::files::{discard, exists, is_directory, is_foreign};
use crate::{
    Area, Class, Entry, Need, ReadError, Reason, Scope, Selection, SetSummary, Size, Skipped, Tree, database_file,
};

/// Maximum size of a new file set, because the validator is down while it is copied. The byte limit also applies to the
/// total of all earlier sets, which have a time in their name.
const LIMIT: Size = Size { bytes: 2 << 30, entries: 500_000 };
/// The disk space that even the smallest file occupies.
const BLOCK_BYTES: u64 = 4096;
/// Size above which a file is left out of a directory that would otherwise be skipped as a whole.
const LARGE_BYTES: u64 = 64 << 20;
const EARLIER_SETS_MAX: usize = 5;
/// A copy should leave half of the volume free, but may always use the free space divided by this number. Local volumes
/// share the disk of their Kubernetes node, so they can be more than half full anyway.
const SMALL_SHARE: u64 = 20;
const KINDS: [&str; 3] = [COPY, ASIDE, BEFORE_RESTORE];

/// Returns the original name of a set that was renamed to `NAME-TIME`, or `None` for any other name.
fn former_name(name: &str) -> Option<&'static str> {
    let is_time = |rest: &str| rest.starts_with('-') && rest.bytes().all(|byte| byte == b'-' || byte.is_ascii_digit());
    KINDS.into_iter().find(|kind| name.strip_prefix(kind).is_some_and(is_time))
}

impl Sets {
    /// Returns all saved sets by name, including `previous`: the files that the last restored archive or checkpoint
    /// replaced.
    pub(super) fn all(&self) -> BTreeMap<String, Tree> {
        let mut all = BTreeMap::from([(PREVIOUS.into(), Directory { root: self.root.clone() }.previous())]);
        for found in fs::read_dir(self.root.join(SETS)).into_iter().flatten().flatten() {
            let name = found.file_name().to_string_lossy().into_owned();
            if KINDS.contains(&&*name) || former_name(&name).is_some() {
                all.insert(name, Tree::set(found.path()));
            }
        }
        all.retain(|_, set| is_directory(&set.root));
        all
    }

    /// All sets, the oldest first.
    pub fn list(&self) -> Vec<SetSummary> {
        summarize(self.all().into_iter())
    }

    /// Returns the earlier sets, which have a time in their name, in the order in which they may be deleted.
    fn earlier(&self) -> Vec<SetSummary> {
        let mut earlier = summarize(self.all().into_iter().filter(|(name, _)| former_name(name).is_some()));
        earlier.sort_by_key(|set| former_name(&set.name) != Some(COPY));
        earlier
    }

    /// Frees the name of a set by renaming or discarding the set. If one release is tried several times, only the sets
    /// of the first and the latest attempt are kept.
    pub(super) fn shelve(&self, name: &str) -> io::Result<()> {
        let set = self.tree(name);
        let own = revision(&set).filter(|_| name != BEFORE_RESTORE);
        let is_first_try = |(other, tree): (&String, &Tree)| former_name(other) == Some(name) && revision(tree) == own;
        if !is_directory(&set.root) || (own.is_some() && self.all().iter().any(is_first_try)) {
            return discard(&set.root);
        }
        let mut new_name = format!("{name}-{}", time(&set).strftime("%Y%m%d-%H%M%S"));
        while exists(&self.own(&new_name)) {
            new_name += "-2";
        }
        rename_durably(&set.root, &self.own(&new_name))
    }

    /// Deletes earlier sets, which have a time in their name, until their number and total size are within the limits.
    pub fn trim(&self) {
        let (mut count, mut bytes) = (0, 0);
        for set in self.earlier().into_iter().rev() {
            if count < EARLIER_SETS_MAX && bytes + set.bytes <= LIMIT.bytes {
                count += 1;
                bytes += set.bytes;
            } else {
                let _ = discard(&self.own(&set.name));
            }
        }
    }

    /// The free and the total bytes of the volume.
    pub(super) fn space(&self) -> io::Result<(u64, u64)> {
        let volume = rustix::fs::statvfs(&self.root)?;
        Ok((volume.f_bavail * volume.f_frsize, volume.f_blocks * volume.f_frsize))
    }

    /// Returns how many files a copy may have, so that it leaves half of the free blocks and inodes.
    fn entries_max(&self) -> io::Result<u64> {
        let volume = rustix::fs::statvfs(&self.root)?;
        // A file system without a fixed number of inodes reports that it has none.
        let inodes = if volume.f_files == 0 { u64::MAX } else { volume.f_favail };
        let blocks = volume.f_bavail * volume.f_frsize / BLOCK_BYTES;
        Ok(LIMIT.entries.min(inodes.min(blocks) / 2))
    }

    /// Selects the files for a new copy, and deletes earlier sets if the copy needs their space. Also returns the
    /// copy's size.
    pub(super) fn make_room(&self, exclude: &[String]) -> anyhow::Result<(Selection, u64)> {
        let volume = Tree::volume(&self.root);
        let choose = |bytes: u64| Choice::within(&volume, exclude, Size { bytes, entries: self.entries_max()? });
        let room_with = |freed: u64| self.space().map(|(free, total)| room(free + freed, total));
        let wanted = choose(LIMIT.bytes)?;
        if wanted.bytes <= room_with(0)? {
            return Ok((wanted.selection, wanted.bytes));
        }
        let earlier = self.earlier();
        let can_fit = wanted.core_bytes <= room_with(earlier.iter().map(|set| set.bytes).sum())?;
        for set in earlier {
            let is_copy = former_name(&set.name) == Some(COPY);
            if (is_copy && wanted.bytes > room_with(0)?) || (can_fit && wanted.core_bytes > room_with(0)?) {
                discard(&self.own(&set.name))?;
            }
        }
        let Choice { selection, bytes, .. } = choose(room_with(0)?)?;
        Ok((selection, bytes))
    }
}

/// The files that fit into a copy.
struct Choice {
    selection: Selection,
    bytes: u64,
    /// The size of the selected files for which [`is_core`] holds.
    core_bytes: u64,
}

impl Choice {
    /// Selects the smallest of the core files first, and fills the remaining room with the others.
    fn within(volume: &Tree, exclude: &[String], limit: Size) -> anyhow::Result<Self> {
        let first = Self::thinning(volume, exclude, limit, &[])?;
        let mut whole = first.selection.scope().skipped.clone();
        whole.retain(|one| one.reason == Reason::TooLarge && volume.locate(one.path.as_ref()).is_dir());
        if whole.is_empty() {
            return Ok(first);
        }
        // A directory with thousands of files may fit without the shards of a model.
        let second = Self::thinning(volume, exclude, limit, &whole)?;
        Ok(if second.core_bytes > first.core_bytes { second } else { first })
    }

    /// Selects files as [`Self::within`] does, but skips the large files in `directories`.
    fn thinning(volume: &Tree, exclude: &[String], limit: Size, directories: &[Skipped]) -> anyhow::Result<Self> {
        let limit_of = |entry: &Entry| {
            let is_inside = |one: &Skipped| one.area() == Area::of(&entry.path) && entry.path.starts_with(&one.path);
            let is_large = entry.bytes() > LARGE_BYTES && directories.iter().any(is_inside);
            if is_large { Size { bytes: LARGE_BYTES, ..limit } } else { limit }
        };
        let mut selection = Selection::new(volume, Scope::new(volume.areas(), &NEVER_COPIED, exclude))?;
        let need = |entry: &Entry, of_core: Need, of_others: Need| match obstacle(entry, limit_of(entry)) {
            Some(reason) => Need::Impossible(reason),
            None if is_core(entry) => of_core,
            None => of_others,
        };
        let core = selection.fit(&CORE_AREAS, limit, &|entry| need(entry, Need::Optional, Need::Uncounted))?;
        let all = selection.fit(&Area::ALL, limit, &|entry| need(entry, Need::Required, Need::Optional))?;
        Ok(Self { selection, bytes: all.bytes, core_bytes: core.bytes })
    }
}

/// Returns whether an entry is where validators usually keep their scores. The rest of the home directory and `.cache`
/// often contain models, which must not crowd out a larger database.
fn is_core(entry: &Entry) -> bool {
    CORE_AREAS.contains(&Area::of(&entry.path)) && (entry.class == Class::Code || !is_in_cache(&entry.path))
}

/// Returns why no copy within `limit` can contain an entry.
fn obstacle(entry: &Entry, limit: Size) -> Option<Reason> {
    if entry.metadata.is_dir() && is_foreign(&entry.local) {
        return Some(Reason::Inaccessible);
    }
    // Skip an oversized file at once, because a directory with thousands of files is only taken or skipped as a whole.
    let is_part_of_database = entry.database.is_some() || database_file(&entry.path) != entry.path;
    if entry.bytes() > limit.bytes && !is_part_of_database {
        return Some(Reason::TooLarge);
    }
    None
}

/// Returns the maximum size of a copy in bytes, given the volume's free and total space.
fn room(free: u64, total: u64) -> u64 {
    free.saturating_sub(total / 2).max(free / SMALL_SHARE).min(LIMIT.bytes)
}

fn summarize(sets: impl Iterator<Item = (String, Tree)>) -> Vec<SetSummary> {
    let summary = |(name, set): (String, Tree)| {
        let skipped = Description::read(&set).map_or_default(|found| found.scope.skipped);
        SetSummary { name, revision: revision(&set), time_ms: time(&set).as_millisecond(), bytes: size(&set), skipped }
    };
    let mut summaries: Vec<_> = sets.map(summary).collect();
    summaries.sort_by_key(|set| set.time_ms);
    summaries
}

fn revision(set: &Tree) -> Option<String> {
    Description::read(set).ok()?.revision
}

fn time(set: &Tree) -> Timestamp {
    let paths = [set.root.join(Description::path(set.layout)), set.root.clone()];
    paths.iter().find_map(|path| fs::symlink_metadata(path).ok()?.modified().ok()?.try_into().ok()).unwrap_or_default()
}

/// Returns the size of a saved set in bytes, counting only what can be read.
pub(super) fn size(set: &Tree) -> u64 {
    let mut bytes = 0;
    if let Ok(everything) = Selection::replaced_by(set, Scope::new(Area::ALL.into(), &[], &[])) {
        let _ = everything.walk(|entry| {
            bytes += entry.bytes();
            Ok::<_, ReadError>(())
        });
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copy_leaves_half_of_the_volume_free_unless_it_is_small() {
        let fits = |(bytes, free): (u64, u64)| bytes << 20 <= room(free << 20, 30_000 << 20);
        assert_eq!(
            [(2048, 20_000), (2049, 29_000), (1000, 16_000), (1000, 15_999), (50, 1000)].map(fits),
            [true, false, true, false, true]
        );
    }

    #[test]
    fn scores_come_before_a_dataset_and_before_smaller_files_in_the_home_directory() {
        let root = tempfile::tempdir().unwrap();
        let volume = Tree::volume(root.path());
        let dataset = (0..2100).map(|number| (format!("dataset/{number}"), 0));
        let others = [("scores", 800), ("/code/subnet/db", 100), ("/code/home/model", 500), (".cache/model", 500)];
        for (path, bytes) in dataset.chain(others.map(|(path, bytes)| (path.into(), bytes))) {
            let path = volume.locate(path.as_ref());
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::File::create(path).unwrap().set_len(bytes).unwrap();
        }
        let choice = Choice::within(&volume, &[], Size { bytes: 1000, entries: 100 }).unwrap();
        let mut skipped: Vec<_> = choice.selection.scope().skipped.iter().map(|one| &*one.path).collect();
        skipped.sort_unstable();
        assert_eq!((skipped, choice.bytes), (vec![".cache/model", "/code/home/model", "dataset"], 900));
    }
}
