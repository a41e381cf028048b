//! Changes that the store makes on its own: removing the data of departed callers, and continuing after a restore.

use std::collections::BTreeSet;

use super::history::Version;
use super::{Key, KeyRange, Keyspace};

impl Keyspace {
    /// Returns the callers that are listed as writers of keys or that own a lease. A name can appear more than once.
    pub(crate) fn callers(&self) -> impl Iterator<Item = &str> {
        self.writers.callers().chain(self.leases.iter().filter_map(|(.., owner)| owner))
    }

    /// Returns whether a caller selected by `is_wanted` wrote the current value of any key in `range`.
    pub(crate) fn has_writer(&self, range: &KeyRange, is_wanted: impl Fn(&str) -> bool) -> bool {
        self.existing(range, 0)
            .any(|(_, version)| self.writers.name(version.writer).is_some_and(|name| is_wanted(&name)))
    }

    pub(crate) fn has_keys(&self, range: &KeyRange) -> bool {
        self.existing(range, 0).next().is_some()
    }

    /// Returns each distinct `NAME` among the keys that start with `{prefix}NAME/`. Visits one key for each.
    pub(crate) fn directories(&self, prefix: &'static str) -> impl Iterator<Item = &str> {
        let (mut start, end) = KeyRange::prefix(prefix).into_parts();
        std::iter::from_fn(move || {
            loop {
                let (key, _) = self.existing(&KeyRange::new(&*start, &*end), 0).next()?;
                let Some(length) = key[prefix.len()..].iter().position(|byte| *byte == b'/') else {
                    start = [&**key, &[0]].concat();
                    continue;
                };
                let directory = &key[..=prefix.len() + length];
                (_, start) = KeyRange::prefix(directory).into_parts();
                if let Ok(name) = str::from_utf8(&directory[prefix.len()..][..length]) {
                    return Some(name);
                }
            }
        })
    }

    /// Returns whether a caller owns a lease, or is still listed as a writer although it has no keys.
    pub(crate) fn has_lease_or_unused_number(&self, caller: &str) -> bool {
        let is_unused = self.writers.find(caller) != 0 && self.usage(caller).keys == 0;
        is_unused || self.leases.iter().any(|(.., owner)| owner == Some(caller))
    }

    /// Revokes all leases of a caller.
    pub(crate) fn revoke_leases_of(&mut self, caller: &str) {
        let ids: Vec<i64> =
            self.leases.iter().filter(|(.., owner)| *owner == Some(caller)).map(|(id, ..)| id).collect();
        for id in ids {
            self.revoke_lease(id).expect("the lease exists");
        }
    }

    /// Deletes the keys in `ranges` whose current value `caller` wrote. If the caller has no other keys, also removes
    /// it from the list of writers.
    pub(crate) fn delete_keys_of(&mut self, caller: &str, ranges: &[KeyRange]) {
        let writer = self.writers.find(caller);
        if writer != 0 {
            self.delete_where(ranges, |version| version.writer == writer);
            self.writers.release(caller);
        }
    }

    /// Deletes the keys in `range`, whoever wrote them.
    pub(crate) fn delete_all(&mut self, range: KeyRange) {
        self.delete_where(&[range], |_| true);
    }

    /// Deletes the keys in `ranges`. If any of them appears in the history, compacts the whole history, so that the old
    /// values cannot be read.
    pub(crate) fn erase(&mut self, ranges: &[KeyRange]) {
        let mut histories = ranges.iter().flat_map(|range| self.keys.range::<[u8], _>(range.bounds()));
        if histories.any(|(_, history)| !history.ended_before(self.compacted)) {
            self.delete_where(ranges, |_| true);
            // A watch from the revision of the deletions would get the names of the keys.
            self.skip_to(self.revision + 1);
        }
    }

    /// Prepares this keyspace to replace `previous`, continuing at a revision later than any that either has used. If
    /// `previous` has ever had keys, the whole history is compacted. Leases of `previous` are carried over only if they
    /// have no keys, because the owners of the others must notice that their keys are gone.
    pub(crate) fn succeed(&mut self, previous: &Self, revision_min: i64) {
        for (id, ttl_s, owner) in previous.leases.iter() {
            if previous.lease(id).is_some_and(|lease| lease.keys().next().is_none()) {
                // If the backup contains a lease with the same id, the backup's lease is kept.
                let _ = self.leases.grant(id, ttl_s, owner);
            }
        }
        // An up-to-date watch resumes at the next revision, so that revision must be compacted too.
        let revision = revision_min.max(self.revision.max(previous.revision).saturating_add(2));
        if previous.revision == Self::default().revision {
            self.note([&revision.to_be_bytes()]);
            self.revision = revision;
        } else {
            self.skip_to(revision);
            self.sweep(i64::MAX);
        }
    }

    /// Advances to `revision` without changing any key, and compacts all earlier revisions.
    fn skip_to(&mut self, revision: i64) {
        self.note([&revision.to_be_bytes()]);
        (self.revision, self.compacted, self.history_bytes) = (revision, revision, 0);
    }

    /// Deletes the keys in `ranges` whose current version satisfies `is_wanted`, all in one revision. The ranges may
    /// overlap.
    fn delete_where(&mut self, ranges: &[KeyRange], is_wanted: impl Fn(&Version) -> bool) {
        let existing = ranges.iter().flat_map(|range| self.existing(range, 0));
        let keys: BTreeSet<Key> =
            existing.filter(|(_, version)| is_wanted(version)).map(|(key, _)| key.clone()).collect();
        let revision = self.revision + 1;
        for key in keys {
            self.record(&key, Version::deletion(revision));
        }
    }
}
