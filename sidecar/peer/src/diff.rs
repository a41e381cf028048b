//! Computes how a new metagraph changes the registry.
//!
//! The new entries depend only on the previous entries, the metagraph and the rules, not on a clock or on the order of
//! arrival within a block. A validator is deactivated in the same block in which its stake falls below the minimum.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use sidecar_util::http::{EntryEvent, EntryReason, EntryState, NodeKind};
use sidecar_util::{Axon, Coldkey, Hotkey, Metagraph, Neuron, Tao, Uid};

use crate::handshake::UnixTime;

/// Rules that decide the kind and state of an entry.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Rules {
    /// Minimum total stake of an accepted validator.
    pub minimum_stake: Tao,
    /// Hotkeys that are validators even without a validator permit, such as the members of the group.
    pub declared: BTreeSet<Hotkey>,
}

impl Rules {
    /// Number of blocks for which a deregistered hotkey stays in the registry: one tempo of an ordinary subnet.
    pub const RETENTION_BLOCKS: u64 = 360;
}

/// The registry's data about one hotkey.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names of the other fields are clear")]
pub struct Entry {
    pub hotkey: Hotkey,
    /// A neuron with a validator permit is a validator, and so is a declared one. All others are miners, whatever their
    /// stake: miners that earn well have stake too.
    pub kind: NodeKind,
    /// UID on the chain. A deregistered hotkey keeps its last UID.
    pub uid: Uid,
    pub coldkey: Coldkey,
    pub state: EntryState,
    /// Reason for `state`.
    pub reason: EntryReason,
    /// Total stake.
    pub stake: Tao,
    pub validator_permit: bool,
    /// Address that the neuron published on the chain.
    pub axon: Option<Axon>,
    /// Block of the last change of `state` or `reason`.
    pub block: u64,
    pub liveness: Liveness,
    /// Result of the last probe of the axon. `None` if its current address has not been probed.
    pub reachability: Option<Reachability>,
}

impl Entry {
    /// Whether the hotkey has a UID on the chain.
    pub fn is_registered(&self) -> bool {
        self.reason != EntryReason::Deregistered
    }

    /// Socket address of the axon.
    pub fn address(&self) -> Option<SocketAddr> {
        self.axon.as_ref().map(address)
    }
}

fn address(axon: &Axon) -> SocketAddr {
    SocketAddr::new(axon.ip, axon.port)
}

/// Whether this sidecar has recently received an authenticated message from a hotkey.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Liveness {
    /// No message was received yet.
    #[default]
    Unknown,
    /// A message was received recently.
    Alive,
    /// The hotkey has sent messages before, but its next message is overdue.
    Silent,
}

/// Whether a server accepts connections at a neuron's axon. Only [`Liveness`] proves that this server has the hotkey.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reachability {
    /// Whether the last connection attempt succeeded.
    pub answers: bool,
    /// When `answers` changed to its current value.
    pub since: UnixTime,
}

/// The change of one entry.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names of the other fields are clear")]
pub struct Change {
    pub hotkey: Hotkey,
    /// Previous entry; `None` if the hotkey is new.
    pub before: Option<Entry>,
    /// New entry; `None` if the entry was removed.
    pub after: Option<Entry>,
}

impl Change {
    /// Returns the event, or `None` if only amounts or addresses changed.
    pub fn event(&self) -> Option<EntryEvent> {
        let accepted = |entry: &Entry| matches!(entry.state, EntryState::Verified | EntryState::Active);
        let is_validator = |entry: &Entry| entry.kind == NodeKind::Validator;
        match (&self.before, &self.after) {
            (None, None) => None,
            (None, Some(_)) => Some(EntryEvent::Discovered),
            (Some(_), None) => Some(EntryEvent::Removed),
            // The validator has lost its validator permit.
            (Some(before), Some(after)) if accepted(before) && is_validator(before) && !is_validator(after) => {
                Some(EntryEvent::Deactivated)
            }
            (Some(before), Some(after)) if (before.state, before.reason) == (after.state, after.reason) => None,
            (Some(before), Some(after)) => Some(match (accepted(before), accepted(after)) {
                (false, true) => EntryEvent::Activated,
                (true, false) => EntryEvent::Deactivated,
                _ => EntryEvent::Changed,
            }),
        }
    }
}

/// Returns the changes that bring `entries` in line with a metagraph, sorted by hotkey.
pub fn diff(entries: &BTreeMap<Hotkey, Entry>, metagraph: &Metagraph, rules: &Rules) -> Vec<Change> {
    let neurons: BTreeMap<Hotkey, &Neuron> = metagraph.neurons.iter().map(|neuron| (neuron.hotkey, neuron)).collect();
    let hotkeys: BTreeSet<Hotkey> = entries.keys().chain(neurons.keys()).copied().collect();
    let mut changes = Vec::new();
    for hotkey in hotkeys {
        let before = entries.get(&hotkey);
        let after = match neurons.get(&hotkey) {
            Some(neuron) => Some(registered_entry(before, neuron, metagraph.block, rules)),
            None => before.and_then(|before| deregistered_entry(before, metagraph.block)),
        };
        if before != after.as_ref() {
            changes.push(Change { hotkey, before: before.cloned(), after });
        }
    }
    changes
}

fn registered_entry(before: Option<&Entry>, neuron: &Neuron, block: u64, rules: &Rules) -> Entry {
    // A hotkey that registers again does not keep its previous state.
    let before = before.filter(|before| before.reason != EntryReason::Deregistered);
    let is_validator = neuron.validator_permit || rules.declared.contains(&neuron.hotkey);
    let kind = if is_validator { NodeKind::Validator } else { NodeKind::Miner };
    let liveness = before.map_or_default(|before| before.liveness);
    // A new address has not been probed yet.
    let same_address = before.filter(|before| before.address() == neuron.axon.as_ref().map(address));
    let mut entry = Entry {
        hotkey: neuron.hotkey,
        kind,
        uid: neuron.uid,
        coldkey: neuron.coldkey,
        state: EntryState::Discovered,
        reason: EntryReason::Registered,
        stake: neuron.total_stake,
        validator_permit: neuron.validator_permit,
        axon: neuron.axon.clone(),
        block,
        liveness,
        reachability: same_address.and_then(|before| before.reachability),
    };
    (entry.state, entry.reason) = state_and_reason(&entry, rules.minimum_stake);
    entry.block = block_of_change(before, &entry, block);
    entry
}

/// State and reason of a neuron that is registered on the chain.
pub(crate) fn state_and_reason(entry: &Entry, minimum_stake: Tao) -> (EntryState, EntryReason) {
    let is_validator = entry.kind == NodeKind::Validator;
    if is_validator && entry.stake < minimum_stake {
        return (EntryState::BelowStake, EntryReason::BelowMinimumStake);
    }
    if is_validator && !entry.validator_permit {
        return (EntryState::Discovered, EntryReason::NoValidatorPermit);
    }
    match (entry.liveness, entry.kind) {
        (Liveness::Alive, _) => (EntryState::Active, EntryReason::Alive),
        (Liveness::Silent, _) => (EntryState::Inactive, EntryReason::Silent),
        (Liveness::Unknown, NodeKind::Validator) => (EntryState::Verified, EntryReason::Verified),
        (Liveness::Unknown, NodeKind::Miner) => (EntryState::Discovered, EntryReason::Registered),
    }
}

fn deregistered_entry(before: &Entry, block: u64) -> Option<Entry> {
    if before.reason != EntryReason::Deregistered {
        let (state, reason) = (EntryState::Inactive, EntryReason::Deregistered);
        return Some(Entry {
            state,
            reason,
            block,
            liveness: Liveness::Unknown,
            reachability: None,
            validator_permit: false,
            axon: None,
            ..before.clone()
        });
    }
    // If the chain restarted from genesis, its block numbers are lower than the entry's. The entry is removed at once.
    let age = block.checked_sub(before.block);
    age.is_some_and(|age| age < Rules::RETENTION_BLOCKS).then(|| before.clone())
}

pub(crate) fn block_of_change(before: Option<&Entry>, after: &Entry, block: u64) -> u64 {
    before
        .filter(|before| (before.state, before.reason) == (after.state, after.reason))
        .map_or(block, |before| before.block)
}
