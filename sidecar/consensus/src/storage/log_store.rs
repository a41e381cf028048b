//! Implements the log storage of openraft on [`Disk`].

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{OptionalSend, RaftLogReader};

use crate::storage::disk::Disk;
use crate::types::type_config::{Entry, LogId, TypeConfig, Vote};

/// Maximum total size of the entries in one append message, in bytes. openraft limits only the number of entries, and
/// one entry can have 1.5 MiB.
const APPEND_BYTES_MAX: usize = 1024 * 1024;

/// openraft's log storage, backed by the member's `Disk`. Clones share the disk.
#[derive(Clone)]
pub(crate) struct LogStore {
    disk: Arc<Disk>,
}

impl LogStore {
    pub(crate) fn new(disk: Arc<Disk>) -> Self {
        Self { disk }
    }
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        let start = match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(start) => start.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(end) => end.saturating_add(1),
            Bound::Excluded(end) => *end,
            Bound::Unbounded => u64::MAX,
        };
        self.disk.log.read(start, end, usize::MAX)
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        self.disk.log.vote()
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.disk.log.read(start, end, APPEND_BYTES_MAX)
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let log = &self.disk.log;
        Ok(LogState { last_purged_log_id: log.purged()?, last_log_id: log.last()? })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.disk.log.save_vote(*vote).await
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.disk.log.commit(committed)
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        self.disk.log.committed()
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        self.disk.log.append(entries.into_iter().collect(), callback)
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> io::Result<()> {
        self.disk.log.truncate(last_log_id.map_or(0, |last| last.index() + 1))
    }

    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        self.disk.log.purge(log_id)
    }
}

#[cfg(test)]
mod tests {
    use openraft::storage::RaftLogStorageExt;
    use openraft::testing::log::{StoreBuilder, Suite};
    use openraft::vote::RaftLeaderId;
    use openraft::{EntryPayload, StorageError};
    use sidecar_store::Command;
    use sidecar_util::Hotkey;
    use tempfile::TempDir;

    use super::*;
    use crate::storage::state_machine::StateMachine;

    struct Builder;

    fn open(dir: &TempDir) -> LogStore {
        let disk = Disk::open(dir.path(), "suite", Hotkey::from([1; 32])).unwrap();
        LogStore::new(Arc::new(disk))
    }

    impl StoreBuilder<TypeConfig, LogStore, StateMachine, TempDir> for Builder {
        async fn build(&self) -> Result<(TempDir, LogStore, StateMachine), StorageError<TypeConfig>> {
            let dir = tempfile::tempdir().unwrap();
            let log = open(&dir);
            let machine = StateMachine::open(dir.path()).unwrap();
            Ok((dir, log, machine))
        }
    }

    fn log_id(index: u64) -> LogId {
        LogId::new(openraft::impls::leader_id_adv::LeaderId::new(1, 1).to_committed(), index)
    }

    fn put(index: u64, bytes: usize) -> Entry {
        let command = Command::Keys(crate::fake::put("k", vec![7; bytes]));
        Entry { log_id: log_id(index), payload: EntryPayload::Normal((&command).into()) }
    }

    #[test]
    fn storage_suite_of_openraft_passes() {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        runtime.block_on(Suite::test_all(Builder)).unwrap();
    }

    #[tokio::test]
    async fn log_and_vote_survive_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let vote = Vote::new_committed(3, 9);
        {
            let mut store = open(&dir);
            store.blocking_append([put(0, 1), put(1, 1), put(2, 1)]).await.unwrap();
            store.save_vote(&vote).await.unwrap();
            store.save_committed(Some(log_id(1))).await.unwrap();
            store.purge(log_id(0)).await.unwrap();
            store.truncate_after(Some(log_id(1))).await.unwrap();
        }
        let mut store = open(&dir);
        let state = store.get_log_state().await.unwrap();
        assert_eq!((state.last_purged_log_id, state.last_log_id), (Some(log_id(0)), Some(log_id(1))));
        assert_eq!(store.read_vote().await.unwrap(), Some(vote));
        assert_eq!(store.read_committed().await.unwrap(), Some(log_id(1)));
        assert_eq!(store.try_get_log_entries(..).await.unwrap(), [put(1, 1)]);
    }

    #[tokio::test]
    async fn limited_read_returns_at_least_one_entry_and_at_most_one_mebibyte() {
        let dir = tempfile::tempdir().unwrap();
        let mut store = open(&dir);
        let large = 700 * 1024;
        store.blocking_append([put(0, large), put(1, large), put(2, 1_048_000)]).await.unwrap();
        assert_eq!(store.limited_get_log_entries(0, 3).await.unwrap().len(), 1);
        assert_eq!(store.limited_get_log_entries(2, 3).await.unwrap().len(), 1);
        assert_eq!(store.try_get_log_entries(0..3).await.unwrap().len(), 3);
    }
}
