//! Caches data that several responses share: a block's encoded metagraph, and the validators and miners with their
//! registry state.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use jiff::Timestamp;
use parking_lot::Mutex;
use serde::Serialize;
use sidecar_peer::{Entry, Reachability, Snapshot};
use sidecar_util::http::{EntryReason, EntryState, NodeBody, NodeKind};
use sidecar_util::{BlockHash, Hotkey, Metagraph, Neuron};
use tokio::sync::OnceCell;
use utoipa::ToSchema;

use crate::app::App;

/// A cache of the data that several responses share. The first request after a change rebuilds it.
#[derive(Default)]
pub(crate) struct Recent {
    encoded: Mutex<BTreeMap<u8, Encoded>>,
    listing: Mutex<Option<Arc<NodeListing>>>,
}

/// The metagraph of one mechanism as JSON, with the hash of its block.
type Encoded = (BlockHash, Arc<OnceCell<Bytes>>);

/// Response of `GET /v1/metagraph`.
#[derive(Serialize, ToSchema)]
pub(crate) struct MetagraphBody {
    #[serde(flatten)]
    metagraph: Metagraph,
    /// Mechanism whose `incentive` and `last_update` the neurons have.
    mechanism: u8,
}

/// The neurons of a metagraph, with their state in the registry at one time.
pub(crate) struct NodeListing {
    /// Sequence number of the last registry change that this listing includes.
    pub(crate) sequence: u64,
    /// The metagraph that contains the neurons.
    pub(crate) metagraph: Arc<Metagraph>,
    /// The registry state of each neuron, in the same order as in the metagraph.
    states: Vec<NodeState>,
}

/// State of a neuron in the registry.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NodeState {
    /// Validator or miner.
    pub(crate) kind: NodeKind,
    /// State.
    pub(crate) state: EntryState,
    /// Reason for the state.
    reason: EntryReason,
    /// Result of the last probe of the axon.
    pub(crate) reachability: Option<Reachability>,
    /// Block of the last change of the state.
    since: u64,
}

impl Recent {
    /// Returns a mechanism's metagraph as JSON, encoding it at most once per block. The mechanism must exist.
    pub(crate) async fn encoded(&self, metagraph: &Arc<Metagraph>, mechanism: u8) -> Result<Bytes, String> {
        let encoded = {
            let mut held = self.encoded.lock();
            let held = held.entry(mechanism).or_default();
            if held.0 != metagraph.block_hash {
                *held = (metagraph.block_hash, Arc::default());
            }
            held.1.clone()
        };
        let encode = || async {
            let metagraph = metagraph.clone();
            // This takes milliseconds, which must not delay other requests.
            let body =
                move || metagraph.of_mechanism(mechanism).map(|metagraph| MetagraphBody { metagraph, mechanism });
            let bytes = tokio::task::spawn_blocking(move || serde_json::to_vec(&body())).await;
            bytes.map_err(|error| error.to_string())?.map(Bytes::from).map_err(|error| error.to_string())
        };
        encoded.get_or_try_init(encode).await.cloned()
    }

    /// Returns the neurons with their current registry state. The cached listing is reused unless the block or the
    /// registry has changed.
    pub(crate) fn listing(&self, app: &App, metagraph: &Arc<Metagraph>) -> Arc<NodeListing> {
        let sequence = app.subnet.registry.seq();
        let mut held = self.listing.lock();
        if let Some(listing) = &*held
            && listing.sequence == sequence
            && listing.metagraph.block_hash == metagraph.block_hash
        {
            return listing.clone();
        }
        // The snapshot can be newer than `sequence`, so use the snapshot's own sequence number.
        let Snapshot { seq, entries, .. } = app.subnet.registry.snapshot();
        let entry = |hotkey: &Hotkey| entries.binary_search_by_key(hotkey, |entry| entry.hotkey).ok();
        let node = |neuron: &Neuron| NodeState::of(neuron, entry(&neuron.hotkey).map(|index| &entries[index]));
        let states = metagraph.neurons.iter().map(node).collect();
        held.insert(Arc::new(NodeListing { sequence: seq, metagraph: metagraph.clone(), states })).clone()
    }
}

impl NodeState {
    fn of(neuron: &Neuron, entry: Option<&Entry>) -> Self {
        match entry {
            Some(entry) => Self {
                kind: entry.kind,
                state: entry.state,
                reason: entry.reason,
                reachability: entry.reachability,
                since: entry.block,
            },
            // The registry has not applied this metagraph yet.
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

impl NodeListing {
    /// All neurons with their state, sorted by UID.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = (&Neuron, &NodeState)> {
        self.metagraph.neurons.iter().zip(&self.states)
    }

    /// Returns the response body for one validator or miner.
    pub(crate) fn body((neuron, node): (&Neuron, &NodeState)) -> NodeBody {
        NodeBody {
            neuron: neuron.clone(),
            kind: node.kind,
            state: node.state,
            reason: node.reason,
            reachable: node.reachability.map(|found| found.answers),
            reachable_since: node.reachability.and_then(|found| {
                let since = Timestamp::from_second(found.since.secs().try_into().ok()?).ok()?;
                Some(since.to_string())
            }),
            state_since: node.since,
        }
    }

    /// The `ETag` of the listing.
    pub(crate) fn etag(&self) -> String {
        format!("W/\"{}-{:x}\"", self.metagraph.block_hash, self.sequence)
    }
}
