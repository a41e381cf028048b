//! Reads keys at any revision that is not compacted.

use std::borrow::Cow;
use std::ops::Bound::{self, Excluded, Included, Unbounded};

use serde::{Deserialize, Serialize};

use super::history::{History, Version};
use super::request::{KeyValue, Range, RangeOutput, SortOrder, SortTarget};
use super::{Key, Keyspace, KeyspaceError, count, wide};

/// One key, or all keys from `key` up to `end`.
///
/// The notation is that of etcd. Without `end` the range has one key. An `end` of one zero byte means all keys from `key` on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyRange {
    #[serde(with = "serde_bytes")]
    key: Vec<u8>,
    #[serde(with = "serde_bytes")]
    end: Vec<u8>,
}

impl KeyRange {
    /// A range in the notation of etcd.
    pub fn new(key: impl Into<Vec<u8>>, end: impl Into<Vec<u8>>) -> Self {
        Self { key: key.into(), end: end.into() }
    }

    /// All keys that start with a prefix.
    pub fn prefix(prefix: impl Into<Vec<u8>>) -> Self {
        let key = prefix.into();
        let mut end = key.clone();
        // The next key that has another prefix: without trailing 255s, the last byte is raised by one.
        while let Some(last) = end.pop() {
            if last < u8::MAX {
                end.push(last + 1);
                return Self { key, end };
            }
        }
        Self { key: if key.is_empty() { vec![0] } else { key }, end: vec![0] }
    }

    /// The fields `key` and `range_end` of a request to etcd.
    pub fn into_parts(self) -> (Vec<u8>, Vec<u8>) {
        (self.key, self.end)
    }

    /// Whether the range contains a key.
    pub fn contains(&self, key: &[u8]) -> bool {
        match &*self.end {
            [] => key == self.key,
            [0] => key >= &*self.key,
            end => key >= &*self.key && key < end,
        }
    }

    /// Returns the combined length of the range's start and end keys, in bytes.
    pub fn bytes(&self) -> usize {
        self.key.len() + self.end.len()
    }

    /// The key, if the range has only one.
    pub fn single(&self) -> Option<&[u8]> {
        self.end.is_empty().then_some(&*self.key)
    }

    /// Whether no key can be in the range.
    pub fn is_empty(&self) -> bool {
        !matches!(&*self.end, [] | [0]) && self.end <= self.key
    }

    /// Whether all keys of another range are in this one.
    pub(crate) fn covers(&self, other: &Self) -> bool {
        self.first_key() <= other.first_key()
            && match (self.upper(), other.upper()) {
                (None, _) => true,
                (Some(upper), Some(other)) => other <= upper,
                (Some(_), None) => false,
            }
    }

    /// Whether a key can be in both ranges.
    pub(crate) fn overlaps(&self, other: &Self) -> bool {
        self.upper().is_none_or(|upper| *other.first_key() < *upper)
            && other.upper().is_none_or(|upper| *self.first_key() < *upper)
    }

    /// Returns the lowest key that can be in the range. An empty start is treated as `[0]`, because keys are never
    /// empty and a range without a start key is only rejected later.
    pub(crate) fn first_key(&self) -> &[u8] {
        if self.key.is_empty() { &[0] } else { &self.key }
    }

    /// The first key after the range, if there is one.
    fn upper(&self) -> Option<Cow<'_, [u8]>> {
        match &*self.end {
            [] => Some([&*self.key, &[0]].concat().into()),
            [0] => None,
            end => Some(end.into()),
        }
    }

    pub(super) fn check(&self) -> Result<(), KeyspaceError> {
        if self.key.is_empty() { Err(KeyspaceError::KeyMissing) } else { Ok(()) }
    }

    /// Returns bounds that are safe to pass to a map, which would panic if they were in the wrong order.
    pub(super) fn bounds(&self) -> (Bound<&[u8]>, Bound<&[u8]>) {
        let key = &*self.key;
        match &*self.end {
            [] => (Included(key), Included(key)),
            [0] => (Included(key), Unbounded),
            _ if self.is_empty() => (Included(key), Excluded(key)),
            end => (Included(key), Excluded(end)),
        }
    }
}

impl Keyspace {
    /// Reads keys.
    ///
    /// # Errors
    /// The key is empty, or the revision is compacted or in the future.
    pub fn range(&self, request: &Range) -> Result<RangeOutput, KeyspaceError> {
        request.range.check()?;
        self.check_revision(request.revision)?;
        Ok(self.read(request))
    }

    pub(super) fn check_revision(&self, revision: i64) -> Result<(), KeyspaceError> {
        if revision > self.revision {
            Err(KeyspaceError::FutureRevision)
        } else if revision > 0 && revision < self.compacted {
            Err(KeyspaceError::Compacted)
        } else {
            Ok(())
        }
    }

    /// All keys that exist at a revision.
    pub(super) fn existing<'a>(
        &'a self,
        range: &KeyRange,
        revision: i64,
    ) -> impl Iterator<Item = (&'a Key, &'a Version)> + use<'a> {
        self.keys
            .range::<[u8], _>(range.bounds())
            .filter_map(move |(key, history)| Some((key, self.version_at(history, revision)?)))
    }

    fn version_at<'a>(&self, history: &'a History, revision: i64) -> Option<&'a Version> {
        if revision <= 0 || revision >= self.revision { history.latest() } else { history.at(revision) }
    }

    /// Visits the keys of a read by name, in the read's direction. Each has its version if the read's filters accept it.
    fn visit<'a>(&'a self, request: &Range) -> impl Iterator<Item = (&'a Key, Option<&'a Version>)> {
        let mut keys = self.keys.range::<[u8], _>(request.range.bounds());
        let is_reversed = request.is_by_name() && request.sort_order == SortOrder::Descend;
        std::iter::from_fn(move || {
            let (key, history) = if is_reversed { keys.next_back() } else { keys.next() }?;
            Some((key, self.version_at(history, request.revision).filter(|version| request.matches(version))))
        })
    }

    /// The keys that pass the filters of a read, by name.
    fn matching<'a>(&'a self, request: &Range) -> impl Iterator<Item = (&'a Key, &'a Version)> {
        self.visit(request).filter_map(|(key, version)| Some((key, version?)))
    }

    /// Like [`Self::range`], for a request that was checked.
    pub(super) fn read(&self, request: &Range) -> RangeOutput {
        let Selection { found, more, count } = self.select(request);
        let keys = found.into_iter().map(|(key, version)| version.key_value(key, request.keys_only)).collect();
        RangeOutput { revision: self.revision, keys, more, count }
    }

    /// Starts a range read that returns its keys one at a time.
    ///
    /// # Errors
    /// Fails for the same reasons as [`Self::range`].
    pub fn read_range(&self, request: &Range) -> Result<RangeReader, KeyspaceError> {
        request.range.check()?;
        self.check_revision(request.revision)?;
        let Selection { found, more, count } = self.select(request);
        let found: Vec<_> = found.into_iter().map(|(key, version)| (key.clone(), version.mod_revision)).collect();
        Ok(RangeReader {
            output: RangeOutput { revision: self.revision, keys: Vec::new(), more, count },
            found: found.into_iter(),
            keys_only: request.keys_only,
            oldest: if request.revision > 0 { request.revision } else { self.revision },
        })
    }

    /// Size of the keys and values that a read returns, in bytes.
    pub fn read_bytes(&self, request: &Range) -> u64 {
        self.sum_returned(request, |key, value| wide(key.len() + if request.keys_only { 0 } else { value.len() }))
    }

    /// Returns the sum of `size(name, value)` over the keys that a read would return.
    pub(super) fn sum_returned(&self, request: &Range, size: impl Fn(&[u8], &[u8]) -> u64) -> u64 {
        let bytes = |(key, version): (&Key, &Version)| size(key, &version.value);
        if request.count_only {
            0
        } else if request.is_by_name() {
            self.matching(request).take(request.keys_max()).map(bytes).sum()
        } else {
            self.select(request).found.into_iter().map(bytes).sum()
        }
    }

    /// Returns the number of keys that reading these ranges would visit, up to `max`. Deleted keys count as long as
    /// their history is in memory.
    pub fn visited_keys<'a>(&self, ranges: impl Iterator<Item = &'a KeyRange>, max: usize) -> usize {
        ranges.flat_map(|range| self.keys.range::<[u8], _>(range.bounds())).take(max).count()
    }

    /// Like [`Self::visited_keys`] for one read, which may end before its range does.
    pub fn visited_by(&self, request: &Range, max: usize) -> usize {
        if request.needs_count() || !request.is_by_name() {
            return self.visited_keys(std::iter::once(&request.range), max);
        }
        let (mut visited, mut matching) = (0, 0);
        for (_, version) in self.visit(request).take(max) {
            visited += 1;
            matching += usize::from(version.is_some());
            if matching > request.keys_max() {
                break;
            }
        }
        visited
    }

    fn select(&self, request: &Range) -> Selection<'_> {
        let total = if request.needs_count() { self.existing(&request.range, request.revision).count() } else { 0 };
        if request.count_only {
            return Selection { found: Vec::new(), more: false, count: count(total) };
        }
        let limit = request.keys_max();
        let mut found: Vec<_>;
        if request.is_by_name() {
            // One further key shows whether there are more.
            found = self.matching(request).take(limit.saturating_add(1)).collect();
        } else {
            found = self.matching(request).collect();
            sort(&mut found, request.sort_target, request.sort_order);
        }
        let more = found.len() > limit;
        found.truncate(limit);
        Selection { found, more, count: count(total) }
    }
}

/// Returns the keys of a range read one at a time, while the keyspace continues to change. Revisions from
/// [`Self::oldest`] onwards must stay in memory until the last key has been read.
#[derive(Debug, Clone)]
pub struct RangeReader {
    /// The result without its keys.
    pub output: RangeOutput,
    /// The name and modification revision of each key that has not been returned yet.
    found: std::vec::IntoIter<(Key, i64)>,
    keys_only: bool,
    oldest: i64,
}

impl RangeReader {
    /// The oldest revision that is still needed.
    pub fn oldest(&self) -> i64 {
        self.oldest
    }

    /// Whether there are no more keys.
    pub fn is_empty(&self) -> bool {
        self.found.as_slice().is_empty()
    }

    /// Returns the next key.
    ///
    /// # Errors
    /// The revisions that the reader needs have been swept from memory.
    pub fn next_key(&mut self, keyspace: &Keyspace) -> Result<Option<KeyValue>, KeyspaceError> {
        let Some((key, revision)) = self.found.next() else { return Ok(None) };
        let version = keyspace.keys.get(&key).and_then(|history| history.changed_at(revision));
        version.map(|version| Some(version.key_value(&key, self.keys_only))).ok_or(KeyspaceError::Compacted)
    }
}

/// The versions that a read returns.
struct Selection<'a> {
    found: Vec<(&'a Key, &'a Version)>,
    more: bool,
    count: i64,
}

impl Range {
    pub(super) fn keys_max(&self) -> usize {
        usize::try_from(self.limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX)
    }

    /// Whether the keys are returned in the order of the map, or in the reverse order.
    fn is_by_name(&self) -> bool {
        self.sort_target == SortTarget::Key
    }

    fn needs_count(&self) -> bool {
        self.count_only || !self.skip_count
    }

    fn matches(&self, version: &Version) -> bool {
        let is_within = |revision, min, max| (min == 0 || revision >= min) && (max == 0 || revision <= max);
        is_within(version.mod_revision, self.min_mod_revision, self.max_mod_revision)
            && is_within(version.create_revision, self.min_create_revision, self.max_create_revision)
    }
}

/// Sorts the result of a read by `target`. Keys that compare equal stay in the order of their names.
fn sort(entries: &mut [(&Key, &Version)], target: SortTarget, order: SortOrder) {
    entries.sort_by(|(key, version), (other_key, other)| {
        let ordering = match target {
            SortTarget::Key => key.cmp(other_key),
            SortTarget::Version => version.version.cmp(&other.version),
            SortTarget::CreateRevision => version.create_revision.cmp(&other.create_revision),
            SortTarget::ModRevision => version.mod_revision.cmp(&other.mod_revision),
            SortTarget::Value => version.value.cmp(&other.value),
        };
        if order == SortOrder::Descend { ordering.reverse() } else { ordering }
    });
}
