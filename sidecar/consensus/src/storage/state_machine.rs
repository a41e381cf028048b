//! Applies the log to [`Replica`], and stores snapshots on disk.
//!
//! The state is kept in memory and rebuilt at each start: [`StateMachine::open`] reads the latest snapshot, and
//! openraft applies the log up to the committed index. Only the log must be durable, so there are never two durable
//! copies that could differ.

use std::io;
use std::path::Path;
use std::sync::Arc;

use futures::{Stream, TryStreamExt};
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend};
use sidecar_store::ReplicatedState;
use tokio::sync::{OwnedRwLockReadGuard, RwLock};

use crate::state::proposals::Proposals;
use crate::state::replica::{Replica, StateFile};
use crate::storage::log::Log;
use crate::storage::snapshot::{self, NewSnapshot, Snapshot, SnapshotFile, StoredSnapshot};
use crate::storage::space::{FULL_PAUSE, is_full};
use crate::types::type_config::{LogId, SnapshotMeta, StoredMembership, TypeConfig};

/// Minimum size of an entry, in bytes, after which the state machine yields. This lets replication and replies run on
/// the group's only thread.
const LARGE_BYTES: usize = 32 * 1024;

/// The handle to openraft.
pub(crate) type Raft = openraft::Raft<TypeConfig, StateMachine>;

/// The state machine of openraft.
pub(crate) struct StateMachine {
    last: Option<LogId>,
    membership: StoredMembership,
    replica: Arc<Replica>,
    proposals: Arc<Proposals>,
    file: Arc<SnapshotFile>,
    /// Makes a restore wait for any running [`SnapshotBuilder`], which would fail if the keys that it reads were
    /// replaced. Each builder holds a read lock.
    building: Arc<RwLock<()>>,
}

impl StateMachine {
    /// Opens the folder, and reads the snapshot. A damaged snapshot is an error, because the log no longer contains the
    /// entries that it covers.
    pub(crate) fn open(folder: &Path) -> io::Result<Self> {
        let file = Arc::new(SnapshotFile::of(folder)?);
        let (replica, proposals) = <(Arc<Replica>, Arc<Proposals>)>::default();
        let (membership, building) = (StoredMembership::default(), Arc::default());
        let mut machine = Self { last: None, membership, replica, proposals, file, building };
        if let Some((meta, mut snapshot)) = machine.file.open()? {
            machine.restore(&meta, snapshot.take_state().map_err(|_| snapshot::damaged(folder))?);
        }
        Ok(machine)
    }

    /// Returns the last log id and the state after applying the snapshot and all log entries in a folder, committed or
    /// not. Uses blocking IO.
    pub(crate) fn replay(folder: &Path, log: &Log) -> io::Result<(Option<LogId>, ReplicatedState)> {
        let (mut last, mut state) = match SnapshotFile::of(folder)?.open()? {
            Some((meta, mut snapshot)) => (meta.last_log_id, snapshot.take_state()?),
            None => (None, ReplicatedState::default()),
        };
        for entry in log.read(last.map_or(0, |last| last.index() + 1), u64::MAX, usize::MAX)? {
            if let EntryPayload::Normal(proposal) = entry.payload {
                state.apply(proposal.command()?);
            }
            last = Some(entry.log_id);
        }
        Ok((last, state))
    }

    /// Writes a state as the snapshot of a folder. Blocks.
    pub(crate) fn write(folder: &Path, meta: &SnapshotMeta, state: &ReplicatedState) -> io::Result<()> {
        let file = SnapshotFile::of(folder)?;
        let mut new = NewSnapshot::create(folder, meta)?;
        let mut reader = state.reader();
        while let Some(part) = reader.next_part(state.keyspace()).map_err(io::Error::other)? {
            new.write(&part)?;
        }
        file.replace(meta, &mut new.finish()?)
    }

    fn restore(&mut self, meta: &SnapshotMeta, state: ReplicatedState) {
        (self.last, self.membership) = (meta.last_log_id, meta.last_membership.clone());
        self.replica.replace(self.last.map_or(0, |last| last.index()), state);
        self.proposals.skip(self.last.map(|last| *last.committed_leader_id()));
    }

    /// The state, shared with other tasks.
    pub(crate) fn replica(&self) -> Arc<Replica> {
        self.replica.clone()
    }

    /// The file with the latest snapshot, shared with the tasks that send it.
    pub(crate) fn snapshot_file(&self) -> Arc<SnapshotFile> {
        self.file.clone()
    }

    /// Replaces a damaged snapshot with the current state. No entries are applied meanwhile, so this does not wait for
    /// space on a full volume. openraft asks for the snapshot again after each failed transfer.
    async fn replace_damaged_snapshot(&mut self) {
        let folder = self.file.folder.clone();
        tracing::warn!(folder = %folder.display(), "the snapshot is damaged: writing a new one. Check the volume");
        if let Err(error) = self.get_snapshot_builder().await.write_once().await {
            tracing::error!(folder = %folder.display(), %error, "cannot replace the damaged snapshot");
        }
    }

    /// The proposals whose callers wait for this state machine.
    pub(crate) fn proposals(&self) -> Arc<Proposals> {
        self.proposals.clone()
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = StoredSnapshot;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.last, self.membership.clone()))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> io::Result<()>
    where
        Strm: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            let index = entry.log_id.index();
            self.last = Some(entry.log_id);
            self.proposals.follow(*entry.log_id.committed_leader_id());
            let is_large = matches!(&entry.payload, EntryPayload::Normal(proposal) if proposal.size() >= LARGE_BYTES);
            let reply = match entry.payload {
                EntryPayload::Blank => self.replica.apply(index, None),
                EntryPayload::Normal(proposal) => {
                    let command = proposal.command()?;
                    if command.ends_restore() {
                        drop(self.building.write().await);
                    }
                    self.proposals.reply(proposal.id(), self.replica.apply(index, Some(command)))
                }
                EntryPayload::Membership(membership) => {
                    self.membership = StoredMembership::new(Some(entry.log_id), membership);
                    self.replica.apply(index, None)
                }
            };
            if let Some(responder) = responder {
                responder.send(reply);
            }
            if is_large {
                tokio::task::yield_now().await;
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        let meta = SnapshotMeta { last_log_id: self.last, last_membership: self.membership.clone() };
        let building = self.building.clone().read_owned().await;
        let state = self.replica.file(None, ReplicatedState::reader);
        SnapshotBuilder { meta, state, file: self.file.clone(), _building: building }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, mut snapshot: StoredSnapshot) -> io::Result<()> {
        let (file, replaced) = (self.file.clone(), meta.clone());
        let install = move || {
            let state = snapshot.take_state()?;
            file.replace(&replaced, &mut snapshot).map(|()| state)
        };
        let state = tokio::task::spawn_blocking(install).await.map_err(io::Error::other)??;
        self.restore(meta, state);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        if self.file.is_damaged() {
            self.replace_damaged_snapshot().await;
        }
        Ok(self.file.open()?.map(|(meta, snapshot)| Snapshot { meta, snapshot }))
    }
}

/// Writes a state to disk, while the state machine applies the next entries.
pub(crate) struct SnapshotBuilder {
    meta: SnapshotMeta,
    state: StateFile,
    file: Arc<SnapshotFile>,
    _building: OwnedRwLockReadGuard<()>,
}

impl SnapshotBuilder {
    async fn write_once(&self) -> io::Result<StoredSnapshot> {
        let (meta, state, file) = (self.meta.clone(), self.state.clone(), self.file.clone());
        tokio::task::spawn_blocking(move || write(&meta, state, &file)).await.map_err(io::Error::other)?
    }
}

/// Writes the state to a new snapshot that replaces the current one, with blocking IO.
fn write(meta: &SnapshotMeta, state: StateFile, file: &SnapshotFile) -> io::Result<StoredSnapshot> {
    let mut new = NewSnapshot::create(&file.folder, meta)?;
    for part in state {
        match part {
            Ok(part) => new.write(&part)?,
            // Meanwhile, this member has received a newer snapshot.
            Err(error) => return file.open()?.map(|(_, newer)| newer).ok_or_else(|| io::Error::other(error)),
        }
    }
    let mut snapshot = new.finish()?;
    file.replace(meta, &mut snapshot).map(|()| snapshot)
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = StoredSnapshot;

    /// Writes the snapshot to disk. While the volume is full, waits and retries.
    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        loop {
            match self.write_once().await {
                Err(error) if is_full(&error) => {
                    let folder = self.file.folder.display();
                    tracing::warn!(%folder, "the volume is full: the snapshot waits for space");
                    tokio::time::sleep(FULL_PAUSE).await;
                }
                written => return written.map(|snapshot| Snapshot { meta: self.meta.clone(), snapshot }),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use openraft::vote::RaftLeaderId;

    use super::*;

    fn meta(index: u64) -> SnapshotMeta {
        let leader = openraft::impls::leader_id_adv::LeaderId::new(1, 1).to_committed();
        SnapshotMeta { last_log_id: Some(LogId::new(leader, index)), ..SnapshotMeta::default() }
    }

    /// Installs a snapshot of a leader.
    async fn install(machine: &mut StateMachine, folder: &Path) {
        let mut received = NewSnapshot::create(folder, &meta(5)).unwrap();
        received.write(&ReplicatedState::default().encode()).unwrap();
        machine.install_snapshot(&meta(5), received.finish().unwrap()).await.unwrap();
    }

    #[tokio::test]
    async fn older_snapshot_never_replaces_a_newer_one() {
        let dir = tempfile::tempdir().unwrap();
        let mut machine = StateMachine::open(dir.path()).unwrap();
        let mut late = machine.get_snapshot_builder().await;
        late.meta = meta(3);
        install(&mut machine, dir.path()).await;
        late.build_snapshot().await.unwrap();
        assert_eq!(machine.get_current_snapshot().await.unwrap().unwrap().meta, meta(5));
        let mut reopened = StateMachine::open(dir.path()).unwrap();
        assert_eq!(reopened.get_current_snapshot().await.unwrap().unwrap().meta, meta(5));
    }

    #[tokio::test]
    async fn restore_waits_for_the_snapshot_that_reads_the_old_keys() {
        let dir = tempfile::tempdir().unwrap();
        let mut machine = StateMachine::open(dir.path()).unwrap();
        let mut builder = machine.get_snapshot_builder().await;
        let backup = ReplicatedState::default();
        let entries = (1..).zip(backup.keyspace().snapshot()).map(|(index, block)| {
            let payload = EntryPayload::Normal((&sidecar_store::Command::Restore { block }).into());
            Ok((openraft::Entry { log_id: meta(index).last_log_id.unwrap(), payload }, None))
        });
        let build = async move { builder.build_snapshot().await.map(drop) };
        let entries = futures::stream::iter(entries.collect::<Vec<_>>());
        let (applied, written) = futures::future::join(machine.apply(entries), build).await;
        applied.unwrap();
        written.unwrap();
    }

    #[tokio::test]
    async fn running_member_replaces_its_snapshot_after_damage_of_any_byte() {
        let dir = tempfile::tempdir().unwrap();
        let mut machine = StateMachine::open(dir.path()).unwrap();
        install(&mut machine, dir.path()).await;
        let path = dir.path().join("snapshot");
        let whole = std::fs::read(&path).unwrap();
        for at in 0..whole.len() {
            assert!(machine.file.verify() && !machine.file.is_damaged());
            let mut damaged = whole.clone();
            damaged[at] ^= 1;
            std::fs::write(&path, damaged).unwrap();
            assert!(!machine.file.verify(), "byte {at}");
            assert_eq!(machine.get_current_snapshot().await.unwrap().unwrap().meta, meta(5));
            assert_eq!(std::fs::read(&path).unwrap(), whole);
        }
    }

    #[tokio::test]
    async fn damaged_snapshot_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        let mut machine = StateMachine::open(dir.path()).unwrap();
        install(&mut machine, dir.path()).await;
        let path = dir.path().join("snapshot");
        let mut bytes = std::fs::read(&path).unwrap();
        *bytes.last_mut().unwrap() ^= 1;
        std::fs::write(&path, bytes).unwrap();
        let error = StateMachine::open(dir.path()).err().unwrap().to_string();
        assert!(error.contains("damaged") && error.contains("delete the folder"), "{error}");
    }
}
