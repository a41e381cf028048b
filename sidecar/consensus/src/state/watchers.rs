//! The table of watched key ranges. A change wakes only the streams that it affects.
//!
//! The table stores no events. A watcher records only the first revision that its stream has not read, and the stream
//! reads the events from the keyspace. New and historical events therefore reach a client by the same path, and a slow
//! client needs no buffer.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Weak};

use sidecar_store::keyspace::KeyRange;
use tokio::sync::Notify;
use tokio::time::Instant;

/// A range that a stream watches.
#[derive(Debug)]
pub struct Watcher {
    /// The watched keys.
    pub range: KeyRange,
    /// Changes before this revision do not concern the watcher.
    pub start: i64,
    /// The first revision with a change that the stream has not read, or 0 if there is none. This is only modified
    /// while the state is locked.
    unread: AtomicI64,
    /// The first revision of the response that the stream is sending, or 0 if there is none. The stream reads that
    /// response from the history in parts.
    sending: AtomicI64,
    stream: Arc<Notify>,
}

impl Watcher {
    /// Creates a watcher with no unread changes. `stream` is notified when a watched key changes.
    pub fn new(range: KeyRange, start: i64, stream: Arc<Notify>) -> Self {
        Self { range, start, unread: AtomicI64::new(0), sending: AtomicI64::new(0), stream }
    }

    /// Records a change at a revision, and wakes the stream.
    pub fn mark(&self, revision: i64) {
        if revision >= self.start
            && self.unread.compare_exchange(0, revision, Ordering::Relaxed, Ordering::Relaxed).is_ok()
        {
            self.stream.notify_one();
        }
    }

    /// Takes the first revision that the stream has not read. The history from that revision on is retained until
    /// [`Self::sent`] is called.
    pub fn take_unread(&self) -> Option<i64> {
        let unread = self.unread.swap(0, Ordering::Relaxed);
        self.sending.store(unread, Ordering::Relaxed);
        Some(unread).filter(|revision| *revision != 0)
    }

    /// Records that the stream has sent the events since the last [`Self::take_unread`].
    pub fn sent(&self) {
        self.sending.store(0, Ordering::Relaxed);
    }

    /// Returns the oldest revision that the stream still needs. While a response is being sent, this is one before its
    /// first revision, because events include the previous values.
    fn needed(&self) -> Option<i64> {
        let sending = self.sending.load(Ordering::Relaxed);
        if sending == 0 { self.unread() } else { Some(sending - 1) }
    }

    fn unread(&self) -> Option<i64> {
        Some(self.unread.load(Ordering::Relaxed)).filter(|revision| *revision != 0)
    }
}

/// Retains the history from a revision onwards, until this value is dropped or expires.
///
/// A hold with a deadline belongs to a client, and also ends if the retained history grows too large. A hold without a
/// deadline belongs to the member.
#[derive(Debug)]
pub struct Hold {
    revision: i64,
    until: Option<Instant>,
}

/// All watchers of this member.
#[derive(Debug, Default)]
pub struct Watchers {
    /// Watchers of a single key, which is the usual kind. They are indexed by key, so a change does not scan them all.
    of_keys: BTreeMap<Vec<u8>, Vec<Arc<Watcher>>>,
    of_ranges: Vec<Arc<Watcher>>,
    holds: Vec<Weak<Hold>>,
}

impl Watchers {
    /// Number of watchers.
    pub(crate) fn count(&self) -> usize {
        self.of_keys.values().map(Vec::len).sum::<usize>() + self.of_ranges.len()
    }

    /// Adds a watcher.
    pub fn add(&mut self, watcher: Arc<Watcher>) {
        match watcher.range.single() {
            Some(key) => self.of_keys.entry(key.to_vec()).or_default().push(watcher),
            None => self.of_ranges.push(watcher),
        }
    }

    /// Removes a watcher.
    pub fn remove(&mut self, watcher: &Arc<Watcher>) {
        let is_other = |other: &Arc<Watcher>| !Arc::ptr_eq(other, watcher);
        let Some(key) = watcher.range.single() else {
            self.of_ranges.retain(is_other);
            return;
        };
        if let Some(of_key) = self.of_keys.get_mut(key) {
            of_key.retain(is_other);
            if of_key.is_empty() {
                self.of_keys.remove(key);
            }
        }
    }

    /// Retains the history from `revision` on, for a reader that takes several steps. The hold ends when it is dropped,
    /// or at `until`.
    pub(crate) fn hold(&mut self, revision: i64, until: Option<Instant>) -> Arc<Hold> {
        let hold = Arc::new(Hold { revision, until });
        self.holds.retain(|hold| hold.strong_count() > 0);
        self.holds.push(Arc::downgrade(&hold));
        hold
    }

    /// Wakes the streams that watch one of these keys.
    pub(crate) fn wake<'a>(&self, changes: impl Iterator<Item = (i64, &'a [u8])>) {
        for (revision, key) in changes {
            let of_ranges = self.of_ranges.iter().filter(|watcher| watcher.range.contains(key));
            self.of_keys.get(key).into_iter().flatten().chain(of_ranges).for_each(|watcher| watcher.mark(revision));
        }
    }

    /// Wakes all streams, because the state has jumped from the revision before `next` to `current`.
    pub(crate) fn wake_all(&self, next: i64, current: i64) {
        for watcher in self.of_keys.values().flatten().chain(&self.of_ranges) {
            let from = watcher.start.max(next);
            if from <= current {
                watcher.mark(from);
            }
        }
    }

    /// Wakes all streams, because the callers' permissions or the start of the history may have changed.
    pub(crate) fn wake_streams(&self) {
        for watcher in self.of_keys.values().flatten().chain(&self.of_ranges) {
            watcher.stream.notify_one();
        }
    }

    /// Returns the oldest revision that a watcher or `Hold` still needs, or `i64::MAX` if there is none. Clients that
    /// need a revision before `oldest` are too slow, and are ignored.
    pub(crate) fn oldest_unread(&self, oldest: i64) -> i64 {
        let unread = self.of_keys.values().flatten().chain(&self.of_ranges).filter_map(|watcher| watcher.needed());
        let unread = unread.filter(|revision| *revision >= oldest);
        let is_valid =
            |hold: &Arc<Hold>| hold.until.is_none_or(|until| Instant::now() < until && hold.revision >= oldest);
        let held = self.holds.iter().filter_map(Weak::upgrade).filter(is_valid).map(|hold| hold.revision);
        unread.chain(held).min().unwrap_or(i64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn watcher(key: &str, end: &str, start: i64) -> Arc<Watcher> {
        Arc::new(Watcher::new(KeyRange::new(key, end), start, Arc::default()))
    }

    #[test]
    fn change_wakes_only_the_watchers_of_its_key() {
        let mut watchers = Watchers::default();
        let all = [watcher("a", "", 0), watcher("b", "", 0), watcher("a", "c", 0), watcher("a", "", 9)];
        for watcher in &all {
            watchers.add(watcher.clone());
        }
        watchers.wake([(5, &b"a"[..]), (6, b"a")].into_iter());
        assert_eq!(all.each_ref().map(|watcher| watcher.unread()), [Some(5), None, Some(5), None]);
        assert_eq!((watchers.oldest_unread(5), watchers.oldest_unread(6)), (5, i64::MAX));
        assert_eq!((all[0].take_unread(), watchers.oldest_unread(0)), (Some(5), 4));
        all[0].sent();
        assert_eq!((watchers.oldest_unread(0), all[0].take_unread()), (5, None));
        watchers.wake_all(7, 8);
        assert_eq!(all.each_ref().map(|watcher| watcher.unread()), [Some(7), Some(7), Some(5), None]);
        assert_eq!((all[0].take_unread(), all[1].take_unread()), (Some(7), Some(7)));
        watchers.remove(&all[2]);
        watchers.wake([(7, &b"a"[..])].into_iter());
        assert_eq!(all.each_ref().map(|watcher| watcher.unread()), [Some(7), None, Some(5), None]);
        for watcher in &all {
            watchers.remove(watcher);
        }
        assert!(watchers.of_keys.is_empty() && watchers.of_ranges.is_empty());
        let (hold, _late) = (watchers.hold(3, None), watchers.hold(2, Some(Instant::now())));
        let _of_client = watchers.hold(4, Some(Instant::now() + std::time::Duration::from_hours(1)));
        assert_eq!((watchers.oldest_unread(0), watchers.oldest_unread(5)), (3, 3));
        drop(hold);
        assert_eq!((watchers.oldest_unread(0), watchers.oldest_unread(5)), (4, i64::MAX));
    }
}
