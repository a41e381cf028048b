//! Decodes new commands and verifies their signatures while the disk writes them. So they take effect sooner.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use openraft::EntryPayload;
use parking_lot::Mutex;
use sidecar_store::Command;
use tokio::task::JoinHandle;

use crate::proposals::Proposal;
use crate::replica::Replica;
use crate::type_config::{Entry, LogId};

type Decoding = JoinHandle<io::Result<Command>>;

/// The commands of new entries, by index, until they are applied.
#[derive(Debug)]
pub(crate) struct Early {
    replica: Arc<Replica>,
    tasks: Mutex<BTreeMap<u64, (LogId, Decoding)>>,
}

impl Early {
    pub(crate) fn new(replica: Arc<Replica>) -> Self {
        Self { replica, tasks: Mutex::default() }
    }

    /// Starts to decode the command of a new entry.
    pub(crate) fn start(&self, entry: &Entry) {
        let EntryPayload::Normal(proposal) = &entry.payload else { return };
        let (proposal, replica) = (proposal.clone(), self.replica.clone());
        let task = tokio::spawn(async move {
            // The leader first sends the entry to its followers.
            tokio::task::yield_now().await;
            let mut command = proposal.command()?;
            if let Command::Envelope(envelope) = &mut command
                && let Some(signer) = replica.read_state(|state| state.signer(&envelope.hotkey))
            {
                envelope.verify(signer);
            }
            Ok(command)
        });
        self.tasks.lock().insert(entry.log_id.index(), (entry.log_id, task));
    }

    /// The command of the next entry that is applied.
    pub(crate) async fn take(&self, log_id: LogId, proposal: &Proposal) -> io::Result<Command> {
        let task = {
            let mut tasks = self.tasks.lock();
            let later = tasks.split_off(&(log_id.index() + 1));
            std::mem::replace(&mut *tasks, later).pop_last()
        };
        match task {
            Some((_, (found, task))) if found == log_id => task.await.map_err(io::Error::other)?,
            // The entry was in the log at the start, or another one was in its place.
            _ => proposal.command(),
        }
    }
}

#[cfg(test)]
mod tests {
    use openraft::impls::leader_id_adv::LeaderId;
    use openraft::vote::RaftLeaderId as _;

    use super::*;
    use crate::fake;

    fn put(value: &str) -> Command {
        Command::Keys(fake::put("key", value))
    }

    fn entry(term: u64, index: u64, value: &str) -> Entry {
        let log_id = LogId::new(LeaderId::new(term, 1).to_committed(), index);
        Entry { log_id, payload: EntryPayload::Normal((&put(value)).into()) }
    }

    #[tokio::test]
    async fn an_entry_that_was_replaced_takes_no_effect() {
        let early = Early::new(Arc::default());
        let take = async |entry: &Entry| {
            let EntryPayload::Normal(proposal) = &entry.payload else { panic!("no command") };
            early.take(entry.log_id, proposal).await.unwrap()
        };
        let (old, new) = (entry(1, 5, "old"), entry(2, 5, "new"));
        let (before, after) = (entry(1, 4, "before"), entry(2, 6, "after"));
        for entry in [&before, &old, &new, &after] {
            early.start(entry);
        }
        assert_eq!(take(&new).await, put("new"));
        assert_eq!(early.tasks.lock().len(), 1, "only the next one is kept");
        assert_eq!(take(&after).await, put("after"));
        early.start(&old);
        assert_eq!(take(&new).await, put("new"));
        assert_eq!(take(&before).await, put("before"), "it was in the log at the start");
    }
}
