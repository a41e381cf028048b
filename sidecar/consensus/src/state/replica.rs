//! This member's copy of the replicated state, with the watchers and lease deadlines that track its changes.
//!
//! The store is held in memory only once. Snapshots and large reads do not copy it, but read their keys from the
//! history in parts while the store keeps changing ([`Replica::hold`]). A single lock protects the keyspace and the
//! watchers, so no event is missed or repeated.
//!
//! The replica also caches the last reply to each external client, because after a failure the client resends its
//! envelope to another member.

use std::collections::BTreeMap;
use std::iter;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use postcard::serialized_size;
use sidecar_store::envelope::{Envelope, EnvelopeError};
use sidecar_store::keyspace::{self, Keyspace, KeyspaceError, LeaseClock};
use sidecar_store::{Command, FileReader, ReplicatedState, Reply};
use sidecar_util::Hotkey;
use sidecar_util::access::StoreRole;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep_until};

use crate::state::charter::KnownCharter;
use crate::state::watchers::{Hold, Watchers};

/// Maximum number of expired leases that are revoked in one batch.
const EXPIRED_MAX: usize = 256;

/// Maximum number of clients outside the group whose last reply is cached.
const REPLIES_MAX: usize = 1024;
/// Maximum size of a cached reply, in bytes. The whole cache therefore uses at most 16 MiB.
const REPLY_BYTES_MAX: usize = 16 * 1024;

/// Maximum size of the compacted history that a member retains for slow clients, in bytes. One compaction of a full
/// store of the default size frees less than this. The limit rises to a third of the store's memory if that is more.
const HELD_BYTES_MAX: u64 = 32 * 1024 * 1024;

/// The state after the last applied log entry.
#[derive(Debug)]
pub struct Replica {
    live: RwLock<Live>,
    applied: watch::Sender<u64>,
    /// The newest charter that this member knows. It can be ahead of the state.
    pub(crate) charter: KnownCharter,
    /// The deadlines of all leases in the keyspace, which only the leader uses. To hold both locks, lock `live` first.
    leases: Mutex<LeaseClock>,
    /// Notified when the earliest lease deadline may have changed.
    leases_changed: Notify,
    started: Instant,
    /// Number of requests that this member has refused, by the role of the caller.
    denials: Mutex<BTreeMap<StoreRole, u64>>,
}

/// The data that changes together, under one lock.
#[derive(Debug, Default)]
pub(crate) struct Live {
    /// Index of the last applied log entry, 0 before the first one.
    pub(crate) index: u64,
    pub(crate) state: ReplicatedState,
    watchers: Watchers,
    held: Held,
    /// Sequence number and reply of the last envelope (signed batch) of each client outside the group. After a failure,
    /// the client resends the envelope to any member. The reply is stored encoded, because it could need 30 times as
    /// much memory when decoded.
    replies: BTreeMap<Hotkey, (u64, Box<[u8]>)>,
}

impl Live {
    /// Returns the cached reply to an envelope that was sent again, or `EnvelopeError::Repeated` if none is cached.
    fn repeated(&self, hotkey: &Hotkey, sequence: u64) -> Reply {
        let kept = self.replies.get(hotkey).filter(|(last, _)| *last == sequence);
        let reply = kept.and_then(|(_, encoded)| postcard::from_bytes(encoded).ok());
        reply.unwrap_or(Reply::Envelope(Err(EnvelopeError::Repeated)))
    }
}

/// The limit on how much compacted history is retained for clients that still read it.
#[derive(Debug, Default)]
struct Held {
    /// Revision of the compaction for which `oldest` was computed.
    compacted: i64,
    /// Oldest revision that is retained for clients. Watches and time-limited reads that need an older revision are
    /// cancelled. A hold without a time limit, such as a snapshot's, is exempt.
    oldest: i64,
}

/// An iterator over the parts of a snapshot or backup file. The file describes the state at one moment, even if the
/// state changes while the parts are read.
#[derive(Debug, Clone)]
pub struct StateFile {
    /// Revision of the keyspace that the file contains.
    pub revision: i64,
    replica: Arc<Replica>,
    reader: FileReader,
    _hold: Arc<Hold>,
}

impl Iterator for StateFile {
    type Item = Result<Vec<u8>, KeyspaceError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.replica.read(|keyspace| self.reader.next_part(keyspace)).transpose()
    }
}

impl Default for Replica {
    /// An empty state.
    fn default() -> Self {
        Self {
            live: RwLock::default(),
            applied: watch::Sender::new(0),
            charter: KnownCharter::default(),
            leases: Mutex::default(),
            leases_changed: Notify::new(),
            started: Instant::now(),
            denials: Mutex::default(),
        }
    }
}

impl Replica {
    /// Locks the current state for reading. Do not hold the guard across an `await`.
    pub(crate) fn live(&self) -> RwLockReadGuard<'_, Live> {
        self.live.read()
    }

    /// Calls `read` with the keyspace. The state cannot change until `read` returns.
    pub fn read<T>(&self, read: impl FnOnce(&Keyspace) -> T) -> T {
        read(self.live.read().state.keyspace())
    }

    /// Returns the ids of the Raft nodes whose volumes are almost full. The store refuses new data while there are any.
    pub fn alarms(&self) -> Vec<u64> {
        self.live.read().state.alarms().iter().copied().collect()
    }

    /// Calls `read` with the whole state, including the callers' permissions. The state cannot change until `read`
    /// returns.
    pub fn read_state<T>(&self, read: impl FnOnce(&ReplicatedState) -> T) -> T {
        read(&self.live.read().state)
    }

    /// Returns the cached reply to an envelope (signed batch) that an outside client has resent after it took effect,
    /// or `EnvelopeError::Repeated` if none is cached.
    pub fn repeated(&self, envelope: &Envelope) -> Reply {
        self.live.read().repeated(&envelope.hotkey, envelope.sequence)
    }

    /// Number of watches of all clients of this member.
    pub fn watches(&self) -> usize {
        self.live.read().watchers.count()
    }

    /// Counts a request that this member has refused.
    pub fn count_denial(&self, role: StoreRole) {
        *self.denials.lock().entry(role).or_default() += 1;
    }

    /// Number of requests that this member has refused since its start, by the role of the caller.
    pub fn denials(&self) -> BTreeMap<StoreRole, u64> {
        self.denials.lock().clone()
    }

    /// Calls `update` to modify the table of watchers. The state cannot change until `update` returns.
    pub fn update_watchers<T>(&self, update: impl FnOnce(&ReplicatedState, &mut Watchers) -> T) -> T {
        let Live { state, watchers, .. } = &mut *self.live.write();
        update(state, watchers)
    }

    /// Starts a read of the state that takes several steps. `start` returns the oldest revision that the reader needs.
    /// The history from that revision on is retained until the returned [`Hold`] is dropped, but for `time` at most.
    pub fn hold<T>(&self, time: Option<Duration>, start: impl FnOnce(&ReplicatedState) -> (i64, T)) -> (Arc<Hold>, T) {
        self.update_watchers(|state, watchers| {
            let (revision, reader) = start(state);
            (watchers.hold(revision, time.map(|time| Instant::now() + time)), reader)
        })
    }

    /// Starts to read the current state as a file, in parts. The history that the file needs is retained for at most
    /// `time`, if given.
    pub fn file(
        self: &Arc<Self>,
        time: Option<Duration>,
        start: impl FnOnce(&ReplicatedState) -> FileReader,
    ) -> StateFile {
        let (hold, (revision, reader)) = self.hold(time, |state| {
            let reader = start(state);
            (reader.oldest(), (state.keyspace().revision(), reader))
        });
        StateFile { revision, replica: self.clone(), reader, _hold: hold }
    }

    /// Waits until the callers' permissions have been derived from a block of the chain.
    pub async fn until_chain_is_read(&self) {
        let is_read = |_: &u64| self.read_state(|state| state.access().is_some_and(|table| table.block > 0));
        // Waiting cannot fail, because `self` owns the sender.
        let _ = self.applied.subscribe().wait_for(is_read).await;
    }

    /// Index of the last applied log entry, 0 before the first one.
    pub fn applied_index(&self) -> u64 {
        *self.applied.borrow()
    }

    /// Applies a log entry. Entries without a command only raise the index.
    pub fn apply(&self, index: u64, command: Option<Command>) -> Reply {
        let mut live = self.live.write();
        live.index = index;
        let reply = command.map_or(Reply::Nothing, |command| self.execute(&mut live, command));
        self.charter.learn(live.state.charter());
        drop(live);
        self.applied.send_replace(index);
        reply
    }

    fn execute(&self, live: &mut Live, command: Command) -> Reply {
        let Command::Envelope(Envelope { hotkey, sequence, .. }) = command else { return self.change(live, command) };
        let reply = self.change(live, command);
        let Live { state, replies, .. } = live;
        match &reply {
            Reply::Envelope(Err(EnvelopeError::Repeated)) => return live.repeated(&hotkey, sequence),
            // Only the replies to outside clients are kept, because members never resend an envelope.
            Reply::Envelope(Ok(_)) if state.member(&hotkey).is_none() => {
                replies.remove(&hotkey);
                if serialized_size(&reply).is_ok_and(|bytes| bytes <= REPLY_BYTES_MAX)
                    && let Ok(encoded) = postcard::to_vec(&reply)
                {
                    if replies.len() >= REPLIES_MAX {
                        replies.pop_first();
                    }
                    replies.insert(hotkey, (sequence, encoded.into()));
                }
            }
            _ => {}
        }
        reply
    }

    fn change(&self, Live { state, watchers, held, .. }: &mut Live, command: Command) -> Reply {
        let (before, compacted) = (state.keyspace().revision(), state.keyspace().compacted());
        let lease = |command: &keyspace::Command| match command {
            keyspace::Command::GrantLease { id, ttl_s } => Some((*id, Some(*ttl_s))),
            keyspace::Command::RevokeLease { id } => Some((*id, None)),
            _ => None,
        };
        let restores = command.ends_restore();
        let leases: Vec<_> = command.keys().iter().map(lease).collect();
        let changes_rights = matches!(command, Command::ReplaceAccess(_));
        let revokes_leases = matches!(command, Command::Maintain(_));
        let had: Vec<_> = if revokes_leases { state.keyspace().leases().collect() } else { Vec::new() };
        let reply = state.apply(command);
        for (id, _) in had.into_iter().filter(|(id, _)| state.keyspace().lease(*id).is_none()) {
            self.leases.lock().remove(id);
        }
        let revision = state.keyspace().revision();
        if restores && revision > before {
            self.wake_after_snapshot(state, watchers, before + 1);
            return reply;
        }
        if changes_rights || state.keyspace().compacted() != compacted {
            watchers.wake_streams();
        }
        for (lease, reply) in leases.into_iter().zip(reply.keys()) {
            match lease.filter(|_| reply.is_ok()) {
                Some((id, Some(ttl_s))) => {
                    self.leases.lock().start(id, ttl_s, self.started.elapsed());
                    self.leases_changed.notify_one();
                }
                Some((id, None)) => self.leases.lock().remove(id),
                None => {}
            }
        }
        let revision = state.keyspace().revision();
        if revision > before {
            watchers.wake(state.keyspace().changed_keys(before + 1));
        }
        if !state.keyspace().is_swept() {
            sweep(state, watchers, held);
        }
        reply
    }

    /// Replaces the state by a newer one from a snapshot.
    pub(crate) fn replace(&self, index: u64, state: ReplicatedState) {
        let mut live = self.live.write();
        let next = live.state.keyspace().revision() + 1;
        (live.index, live.state) = (index, state);
        self.charter.learn(live.state.charter());
        live.replies.clear();
        live.held = Held::default();
        self.wake_after_snapshot(&live.state, &live.watchers, next);
        drop(live);
        self.applied.send_replace(index);
    }

    /// Wakes the watchers and resets all leases to their full time to live, after a snapshot has replaced the keys.
    /// `next` is the first new revision.
    fn wake_after_snapshot(&self, state: &ReplicatedState, watchers: &Watchers, next: i64) {
        if state.keyspace().compacted() > next {
            // The stream of each watcher finds out whether it has missed something.
            watchers.wake_all(next, state.keyspace().revision());
        } else {
            watchers.wake(state.keyspace().changed_keys(next));
        }
        watchers.wake_streams();
        *self.leases.lock() = LeaseClock::new(state.keyspace(), self.started.elapsed());
        self.leases_changed.notify_one();
    }

    /// Waits until this member has applied a log entry.
    pub(crate) async fn until_applied(&self, index: u64) {
        // Waiting cannot fail, because `self` owns the sender.
        let _ = self.applied.subscribe().wait_for(|applied| *applied >= index).await;
    }

    /// Gives all leases their full time to live.
    pub(crate) fn restart_leases(&self) {
        let live = self.live.read();
        *self.leases.lock() = LeaseClock::new(live.state.keyspace(), self.started.elapsed());
        self.leases_changed.notify_one();
    }

    /// Renews a lease. Returns its time to live in seconds, or `None` if the lease is unknown or has expired.
    pub fn renew_lease(&self, id: i64) -> Option<i64> {
        let ttl_s = self.read(|keyspace| keyspace.lease(id).map(|lease| lease.ttl_s))?;
        self.leases.lock().renew(id, ttl_s, self.started.elapsed()).then_some(ttl_s)
    }

    /// Remaining time of a lease in seconds, or `None` if the lease is unknown.
    pub fn lease_remaining(&self, id: i64) -> Option<i64> {
        let remaining = self.leases.lock().remaining(id, self.started.elapsed())?;
        Some(i64::try_from(remaining.as_secs()).unwrap_or(i64::MAX))
    }

    /// Waits until leases have expired, and returns them. Each lease is returned only once, and the caller revokes it
    /// with a command.
    pub async fn expired_leases(&self) -> Vec<i64> {
        loop {
            self.until_lease_is_due().await;
            let expired = self.take_expired_leases();
            if !expired.is_empty() {
                return expired;
            }
        }
    }

    /// Takes the leases that have expired. Each lease is returned only once, and can then no longer be renewed.
    pub(crate) fn take_expired_leases(&self) -> Vec<i64> {
        let (mut clock, now) = (self.leases.lock(), self.started.elapsed());
        iter::from_fn(|| clock.take_expired(now)).take(EXPIRED_MAX).collect()
    }

    /// Waits until the deadline of a lease has passed.
    pub(crate) async fn until_lease_is_due(&self) {
        loop {
            let next = self.leases.lock().next_deadline();
            if next.is_some_and(|deadline| deadline <= self.started.elapsed()) {
                return;
            }
            let expired = async {
                match next {
                    Some(deadline) => sleep_until(self.started + deadline).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = expired => {}
                () = self.leases_changed.notified() => {}
            }
        }
    }

    /// Makes [`Self::expired_leases`] return a lease again after a delay, because revoking it has failed.
    pub(crate) fn expire_again(&self, id: i64, after: Duration) {
        let live = self.live.read();
        if live.state.keyspace().lease(id).is_some() {
            self.leases.lock().start(id, 0, self.started.elapsed() + after);
            self.leases_changed.notify_one();
        }
    }
}

/// Frees the compacted history, except for a limited amount that clients still have to read.
fn sweep(state: &mut ReplicatedState, watchers: &Watchers, held: &mut Held) {
    let compacted = state.keyspace().compacted();
    if held.compacted != compacted {
        // Sweep first: usually no client reads old revisions, which leaves nothing for `oldest_within` to measure.
        state.sweep(watchers.oldest_unread(i64::MIN));
        let oldest = state.keyspace().oldest_within(HELD_BYTES_MAX.max(state.keyspace().bytes() / 3));
        *held = Held { compacted, oldest };
    }
    state.sweep(watchers.oldest_unread(held.oldest));
}
