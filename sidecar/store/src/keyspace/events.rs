//! Reads the history as an ordered sequence of events, for watches.

use super::history::Version;
use super::{Change, Key, KeyRange, KeyValue, Keyspace, KeyspaceError, key_bytes};

/// A key was set or deleted.
#[derive(Debug, Clone, Copy)]
pub struct Event<'a> {
    key: &'a Key,
    version: &'a Version,
    previous: Option<&'a Version>,
    position: EventPosition,
}

/// A position in the keyspace's history, at which a reader can resume reading events.
#[derive(Debug, Clone, Copy)]
pub struct EventPosition {
    from: i64,
    /// Number of changes between revision `from` and this position.
    skipped: usize,
    /// The compacted revision at the time when the reader started. Only events after this revision include the previous
    /// value.
    compacted: i64,
}

/// A key at one revision, without a copy of its name and value.
#[derive(Debug, Clone, Copy)]
#[expect(missing_docs, reason = "the field names are those of etcd")]
pub struct KeyValueRef<'a> {
    pub key: &'a [u8],
    pub value: &'a [u8],
    pub create_revision: i64,
    pub mod_revision: i64,
    pub version: i64,
    pub lease: i64,
}

impl<'a> Event<'a> {
    /// Returns the position of this event in the history, for resuming with [`Keyspace::events_at`].
    pub fn position(&self) -> EventPosition {
        self.position
    }

    /// Returns the same data as [`Self::key_value`] and [`Self::previous`], but borrowed instead of copied.
    pub fn borrowed(&self) -> (KeyValueRef<'a>, Option<KeyValueRef<'a>>) {
        let borrow = |entry: &'a Version| {
            let Version { create_revision, mod_revision, version, lease, .. } = *entry;
            KeyValueRef { key: self.key, value: &entry.value, create_revision, mod_revision, version, lease }
        };
        (borrow(self.version), self.previous.map(borrow))
    }

    /// Revision of the change.
    pub fn revision(&self) -> i64 {
        self.version.mod_revision
    }

    /// Whether the key was deleted.
    pub fn is_deletion(&self) -> bool {
        self.version.is_deletion()
    }

    /// The key after the change. A deleted key has only a name and `mod_revision`.
    pub fn key_value(&self) -> KeyValue {
        self.version.key_value(self.key, false)
    }

    /// The key before the change, if it existed and that revision is not compacted.
    pub fn previous(&self) -> Option<KeyValue> {
        self.previous.map(|version| version.key_value(self.key, false))
    }
}

impl Keyspace {
    /// Returns all changes of the keys in a range since revision `from`, in order.
    ///
    /// # Errors
    /// These changes have already been swept from memory.
    pub fn events<'a>(
        &'a self,
        range: &'a KeyRange,
        from: i64,
    ) -> Result<impl Iterator<Item = Event<'a>> + use<'a>, KeyspaceError> {
        self.events_at(range, EventPosition { from, skipped: 0, compacted: self.compacted })
    }

    /// Resumes [`Self::events`] at the position of one of its events.
    ///
    /// # Errors
    /// These changes, or their previous values, have already been swept from memory.
    pub fn events_at<'a>(
        &'a self,
        range: &'a KeyRange,
        position: EventPosition,
    ) -> Result<impl Iterator<Item = Event<'a>> + use<'a>, KeyspaceError> {
        let EventPosition { from, skipped, compacted } = position;
        let has_lost_previous = from == self.swept && from > compacted;
        if from < self.swept || has_lost_previous {
            return Err(KeyspaceError::Compacted);
        }
        let changes = self.changes_since(from).enumerate().skip(skipped);
        let changes = changes.filter(|(_, change)| range.contains(&change.key));
        Ok(changes.filter_map(move |(skipped, Change { revision, key })| {
            let history = self.keys.get(key)?;
            let previous = history.at(revision - 1).filter(|_| *revision > compacted);
            let position = EventPosition { skipped, ..position };
            Some(Event { key, version: history.changed_at(*revision)?, previous, position })
        }))
    }

    /// Returns the oldest compacted revision that may stay in memory for slow readers, given that compacted history may
    /// use at most `max` bytes. Returns `i64::MIN` if all of it fits.
    pub fn oldest_within(&self, max: u64) -> i64 {
        let end = self.changes.partition_point(|change| change.revision <= self.compacted);
        let mut bytes = 0;
        for Change { revision, key } in self.changes.range(..end).rev() {
            let Some(history) = self.keys.get(key) else { continue };
            let replaced = history.at(revision - 1).map_or(0, Version::bytes);
            let deletion = history.changed_at(*revision).filter(|version| version.is_deletion());
            let more = replaced + deletion.map_or(0, |deletion| deletion.bytes() + key_bytes(key));
            if bytes + more > max {
                // Readers can keep a revision only as a whole.
                return revision + 1;
            }
            bytes += more;
        }
        i64::MIN
    }

    /// Names of the keys that have changed since revision `from`, with the revisions, in the order of the changes.
    pub fn changed_keys(&self, from: i64) -> impl Iterator<Item = (i64, &[u8])> {
        self.changes_since(from).map(|change| (change.revision, &*change.key))
    }

    pub(super) fn changes_since(&self, from: i64) -> impl Iterator<Item = &Change> {
        self.changes_after(from, 0)
    }

    /// Returns all changes since revision `from`, except for the first `skipped`.
    pub(super) fn changes_after(&self, from: i64, skipped: usize) -> impl Iterator<Item = &Change> {
        self.changes.range(self.changes.partition_point(|change| change.revision < from) + skipped..)
    }
}
