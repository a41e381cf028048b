//! Data that several responses share: the encoded metagraph of a block, and the nodes with their state in the registry.

use std::sync::Arc;

use bytes::Bytes;
use jiff::Timestamp;
use parking_lot::Mutex;
use sidecar_peer::{Entry, Reachability, Snapshot};
use sidecar_util::http::{EntryReason, EntryState, NodeBody, NodeKind};
use sidecar_util::{BlockHash, Hotkey, Metagraph, Neuron};
use tokio::sync::OnceCell;

use crate::app::App;

/// The last shared data. The first request after a change creates it again.
#[derive(Default)]
pub(crate) struct Recent {
    encoded: Mutex<Option<(BlockHash, Arc<OnceCell<Bytes>>)>>,
    moment: Mutex<Option<Arc<Moment>>>,
}

/// The nodes of a metagraph and where each stood in the registry when somebody asked.
pub(crate) struct Moment {
    /// Number of the last change of the registry that is contained.
    pub(crate) sequence: u64,
    /// The subnet.
    pub(crate) metagraph: Arc<Metagraph>,
    /// Where the neuron of the same index stands.
    standings: Vec<Standing>,
}

/// Where a neuron stands in the registry.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Standing {
    /// Validator or miner.
    pub(crate) kind: NodeKind,
    /// State.
    pub(crate) state: EntryState,
    /// Why.
    reason: EntryReason,
    /// Whether something answers at its axon, where that was tried.
    pub(crate) reachability: Option<Reachability>,
    /// Block of the last change of the state.
    since: u64,
}

impl Recent {
    /// The metagraph as JSON.
    pub(crate) async fn encoded(&self, metagraph: &Arc<Metagraph>) -> Result<Bytes, String> {
        let encoded = {
            let mut held = self.encoded.lock();
            match &*held {
                Some((hash, encoded)) if *hash == metagraph.block_hash => encoded.clone(),
                _ => held.insert((metagraph.block_hash, Arc::default())).1.clone(),
            }
        };
        let encode = || async {
            let metagraph = metagraph.clone();
            // This takes milliseconds, which must not delay other requests.
            let bytes = tokio::task::spawn_blocking(move || serde_json::to_vec(&*metagraph)).await;
            bytes.map_err(|error| error.to_string())?.map(Bytes::from).map_err(|error| error.to_string())
        };
        encoded.get_or_try_init(encode).await.cloned()
    }

    /// The nodes now.
    pub(crate) fn moment(&self, app: &App, metagraph: &Arc<Metagraph>) -> Arc<Moment> {
        let sequence = app.subnet.registry.seq();
        let mut held = self.moment.lock();
        if let Some(moment) = &*held
            && moment.sequence == sequence
            && moment.metagraph.block_hash == metagraph.block_hash
        {
            return moment.clone();
        }
        // The snapshot can contain later changes than `sequence`. Its own number includes them.
        let Snapshot { seq, entries, .. } = app.subnet.registry.snapshot();
        let entry = |hotkey: &Hotkey| entries.binary_search_by_key(hotkey, |entry| entry.hotkey).ok();
        let standing = |neuron: &Neuron| Standing::of(neuron, entry(&neuron.hotkey).map(|index| &entries[index]));
        let standings = metagraph.neurons.iter().map(standing).collect();
        held.insert(Arc::new(Moment { sequence: seq, metagraph: metagraph.clone(), standings })).clone()
    }
}

impl Standing {
    fn of(neuron: &Neuron, entry: Option<&Entry>) -> Self {
        match entry {
            Some(entry) => Self {
                kind: entry.kind,
                state: entry.state,
                reason: entry.reason,
                reachability: entry.reachability,
                since: entry.block,
            },
            // Read from the chain a moment ago; the registry takes it in now.
            None => Self {
                kind: if neuron.validator_permit { NodeKind::Validator } else { NodeKind::Miner },
                state: EntryState::Discovered,
                reason: EntryReason::Registered,
                reachability: None,
                since: 0,
            },
        }
    }
}

impl Moment {
    /// Every neuron with its standing, in the order of uids.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = (&Neuron, &Standing)> {
        self.metagraph.neurons.iter().zip(&self.standings)
    }

    /// One of them as it is sent.
    pub(crate) fn body((neuron, standing): (&Neuron, &Standing)) -> NodeBody {
        NodeBody {
            neuron: neuron.clone(),
            kind: standing.kind,
            state: standing.state,
            reason: standing.reason,
            reachable: standing.reachability.map(|found| found.answers),
            reachable_since: standing.reachability.and_then(|found| {
                let since = Timestamp::from_second(found.since.secs().try_into().ok()?).ok()?;
                Some(since.to_string())
            }),
            state_since: standing.since,
        }
    }

    /// What names the state of the list to caches.
    pub(crate) fn etag(&self) -> String {
        format!("W/\"{}-{:x}\"", self.metagraph.block_hash, self.sequence)
    }
}
