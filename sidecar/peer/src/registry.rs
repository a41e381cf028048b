//! The registry: a thread-safe list of the subnet's validators and miners, with their state.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;

use sidecar_util::http::{EntryState, NodeKind, RegistryStatus};
use sidecar_util::{BlockHash, Hotkey, Metagraph, Uid};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::diff::{Change, Entry, Liveness, Reachability, Rules, block_of_change, diff, state_and_reason};
use crate::handshake::UnixTime;
use crate::sync::{Mutex, RwLock};
use crate::watch::{Watch, WatchEvent};

/// Maximum number of events kept for watchers that are slow or reconnect. This covers two epochs of a full subnet, at
/// about 600 bytes per event. A watcher that is further behind receives a new snapshot, which is smaller than the
/// events it missed.
const RECENT_EVENTS_MAX: usize = 2048;

/// A thread-safe list of the subnet's validators and miners with their state, indexed by hotkey.
///
/// # Guarantees
/// Readers see either all changes of a metagraph or none. The caller and every watcher receive the events of a hotkey
/// in the order in which they happened.
#[derive(Debug)]
pub struct Registry {
    state: RwLock<State>,
    /// When each hotkey last sent a message, and when the next is due. This lock must be taken before `state`.
    contacts: Mutex<BTreeMap<Hotkey, Contact>>,
    /// Number of the last event. A change wakes the watchers.
    last_seq: watch::Sender<u64>,
}

/// When a hotkey last sent an authenticated message, and when the next is due.
#[derive(Debug)]
struct Contact {
    last_message: Instant,
    /// Time at which the hotkey becomes silent if no further message arrives.
    silent_at: Option<Instant>,
}

#[derive(Debug, Default)]
struct State {
    entries: BTreeMap<Hotkey, Entry>,
    /// Registered hotkeys by UID.
    uids: BTreeMap<Uid, Hotkey>,
    /// Rules of the last metagraph. They also apply to changes between two metagraphs.
    rules: Rules,
    /// Number and hash of the last metagraph's block.
    block: Option<(u64, BlockHash)>,
    /// Number of the last event.
    seq: u64,
    /// The latest events, with consecutive numbers up to `seq`.
    recent_events: VecDeque<WatchEvent>,
}

/// All entries at one moment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Snapshot {
    /// Number of the last event that the snapshot includes.
    pub seq: u64,
    /// Block of the last metagraph.
    pub block: Option<u64>,
    /// Sorted by hotkey.
    pub entries: Vec<Entry>,
}

impl Default for Registry {
    fn default() -> Self {
        Self::new()
    }
}

impl Registry {
    /// Creates an empty registry.
    pub fn new() -> Self {
        // Event numbers must also increase across restarts, because a number must never stand for two events. They
        // start at the current second times 2^20: enough for a million events per second, and below 2^53, the limit of
        // exact JSON numbers.
        let seq = UnixTime::now().secs() << 20;
        let state = RwLock::new(State { seq, ..State::default() });
        Self { state, contacts: Mutex::new(BTreeMap::new()), last_seq: watch::Sender::new(seq) }
    }

    /// Applies a metagraph and returns the changes.
    pub fn apply(&self, metagraph: &Metagraph, rules: &Rules) -> Vec<Change> {
        let mut state = self.state.write();
        let changes = diff(&state.entries, metagraph, rules);
        // Remove all old index entries first: a UID can move from one hotkey to another within one block.
        for change in &changes {
            if let Some(before) = &change.before {
                state.unindex(before);
            }
        }
        for change in &changes {
            match &change.after {
                Some(entry) => {
                    state.index(entry);
                    state.entries.insert(change.hotkey, entry.clone());
                }
                None => {
                    state.entries.remove(&change.hotkey);
                }
            }
            state.record_event(|seq| WatchEvent::Entry { seq, change: Arc::new(change.clone()) });
        }
        state.rules.clone_from(rules);
        let (block, block_hash) = (metagraph.block, metagraph.block_hash);
        if state.block.replace((block, block_hash)) != Some((block, block_hash)) {
            state.record_event(|seq| WatchEvent::Metagraph { seq, block, block_hash });
        }
        self.last_seq.send_replace(state.seq);
        changes
    }

    /// Records that an authenticated message arrived from this hotkey. Has no effect for unknown hotkeys.
    ///
    /// The hotkey becomes silent at `silent_at` unless another message arrives. `None` does not set a deadline.
    /// Different kinds of message arrive at different intervals, so the latest deadline wins: a frequent message never
    /// shortens the deadline that a rare message set.
    pub fn heard_from(&self, hotkey: &Hotkey, silent_at: Option<Instant>) -> Option<Change> {
        let mut contacts = self.contacts.lock();
        // Only known hotkeys are recorded, so the map is never larger than the registry.
        if !self.state.read().entries.contains_key(hotkey) {
            return None;
        }
        let contact = contacts.entry(*hotkey).or_insert(Contact { last_message: Instant::now(), silent_at });
        contact.last_message = Instant::now();
        contact.silent_at = contact.silent_at.max(silent_at);
        self.set_liveness(hotkey, Liveness::Alive)
    }

    /// Marks every hotkey whose deadline has passed as silent.
    pub fn mark_silent(&self, now: Instant) -> Vec<Change> {
        let mut contacts = self.contacts.lock();
        let is_silent = |contact: &Contact| contact.silent_at.is_some_and(|at| at <= now);
        let silent: Vec<Hotkey> =
            contacts.iter().filter(|(_, contact)| is_silent(contact)).map(|(hotkey, _)| *hotkey).collect();
        for hotkey in &silent {
            contacts.entry(*hotkey).and_modify(|contact| contact.silent_at = None);
        }
        let state = self.state.read();
        contacts.retain(|hotkey, _| state.entries.contains_key(hotkey));
        drop(state);
        silent.iter().filter_map(|hotkey| self.set_liveness(hotkey, Liveness::Silent)).collect()
    }

    /// Returns whether any hotkey has a deadline after which it becomes silent.
    pub fn expects_messages(&self) -> bool {
        self.contacts.lock().values().any(|contact| contact.silent_at.is_some())
    }

    /// Time of the last authenticated message of a hotkey.
    pub fn last_message(&self, hotkey: &Hotkey) -> Option<Instant> {
        self.contacts.lock().get(hotkey).map(|contact| contact.last_message)
    }

    fn set_liveness(&self, hotkey: &Hotkey, liveness: Liveness) -> Option<Change> {
        let changes = |entry: &Entry| {
            let no_message_yet = liveness == Liveness::Silent && entry.liveness == Liveness::Unknown;
            entry.liveness != liveness && entry.is_registered() && !no_message_yet
        };
        self.update(hotkey, changes, |entry| entry.liveness = liveness)
    }

    /// Records whether a server accepts connections at `probed`. Has no effect if the hotkey's address has changed.
    pub fn reached(&self, hotkey: &Hotkey, probed: SocketAddr, answers: bool, now: UnixTime) -> Option<Change> {
        let changes = |entry: &Entry| {
            entry.address() == Some(probed) && entry.reachability.is_none_or(|known| known.answers != answers)
        };
        self.update(hotkey, changes, |entry| entry.reachability = Some(Reachability { answers, since: now }))
    }

    fn update(
        &self,
        hotkey: &Hotkey,
        changes: impl Fn(&Entry) -> bool,
        change: impl FnOnce(&mut Entry),
    ) -> Option<Change> {
        // Most calls change nothing. A read lock is enough for them and does not block readers.
        if !self.state.read().entries.get(hotkey).is_some_and(&changes) {
            return None;
        }
        let mut state = self.state.write();
        let minimum_stake = state.rules.minimum_stake;
        let block = state.block.map_or_default(|(block, _)| block);
        let entry = state.entries.get_mut(hotkey).filter(|entry| changes(entry))?;
        let before = entry.clone();
        change(entry);
        (entry.state, entry.reason) =
            if before.is_registered() { state_and_reason(entry, minimum_stake) } else { (before.state, before.reason) };
        entry.block = block_of_change(Some(&before), entry, block);
        let change = Change { hotkey: *hotkey, before: Some(before), after: Some(entry.clone()) };
        state.record_event(|seq| WatchEvent::Entry { seq, change: Arc::new(change.clone()) });
        self.last_seq.send_replace(state.seq);
        Some(change)
    }

    /// Watches the registry, starting after the event number `seen`. The watcher first receives a snapshot if `seen` is
    /// `None` or if some of the later events are no longer available.
    pub fn watch(self: &Arc<Self>, seen: Option<u64>) -> Watch {
        Watch::new(Arc::clone(self), self.last_seq.subscribe(), seen)
    }

    /// Returns the event that follows event number `seen`, or `None` if `seen` is the last event.
    pub(crate) fn event_after(&self, seen: Option<u64>) -> Option<WatchEvent> {
        let state = self.state.read();
        match seen.and_then(|seen| usize::try_from(state.seq.checked_sub(seen)?).ok()) {
            Some(0) => None,
            Some(missed) if missed <= state.recent_events.len() => {
                Some(state.recent_events[state.recent_events.len() - missed].clone())
            }
            // `seen` is `None`, too old, or a number that no event ever had.
            _ => Some(WatchEvent::Snapshot(state.snapshot())),
        }
    }

    /// Number of the last event. It changes with every change of the registry.
    pub fn seq(&self) -> u64 {
        self.state.read().seq
    }

    /// Returns all entries.
    pub fn snapshot(&self) -> Snapshot {
        self.state.read().snapshot()
    }

    /// Returns the entry of a hotkey.
    pub fn get(&self, hotkey: &Hotkey) -> Option<Entry> {
        self.state.read().entries.get(hotkey).cloned()
    }

    /// Returns the entry that has this UID on the chain.
    pub fn by_uid(&self, uid: Uid) -> Option<Entry> {
        let state = self.state.read();
        state.uids.get(&uid).and_then(|hotkey| state.entries.get(hotkey)).cloned()
    }

    /// Returns the entries of one kind, sorted by UID, and the block of the last metagraph.
    pub fn list(&self, kind: NodeKind) -> (Option<u64>, Vec<Entry>) {
        let state = self.state.read();
        let mut entries: Vec<Entry> = state.entries.values().filter(|entry| entry.kind == kind).cloned().collect();
        entries.sort_by_key(|entry| (entry.uid, entry.hotkey));
        (state.block.map(|(block, _)| block), entries)
    }

    /// Returns the number of entries by state.
    pub fn status(&self) -> RegistryStatus {
        let state = self.state.read();
        let mut states: BTreeMap<EntryState, usize> = BTreeMap::new();
        for entry in state.entries.values() {
            *states.entry(entry.state).or_default() += 1;
        }
        RegistryStatus { total: state.entries.len(), states }
    }
}

impl State {
    fn snapshot(&self) -> Snapshot {
        let block = self.block.map(|(block, _)| block);
        Snapshot { seq: self.seq, block, entries: self.entries.values().cloned().collect() }
    }

    /// Assigns the next number to an event. The caller holds the lock, so watchers receive the events in order.
    fn record_event(&mut self, event: impl FnOnce(u64) -> WatchEvent) {
        self.seq += 1;
        if self.recent_events.len() == RECENT_EVENTS_MAX {
            self.recent_events.pop_front();
        }
        self.recent_events.push_back(event(self.seq));
    }

    fn index(&mut self, entry: &Entry) {
        // The UID of a deregistered hotkey may already belong to another one.
        if entry.is_registered() {
            self.uids.insert(entry.uid, entry.hotkey);
        }
    }

    fn unindex(&mut self, entry: &Entry) {
        if self.uids.get(&entry.uid) == Some(&entry.hotkey) {
            self.uids.remove(&entry.uid);
        }
    }
}

#[cfg(test)]
mod tests;
