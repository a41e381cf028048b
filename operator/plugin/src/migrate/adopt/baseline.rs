//! Reads a hotkey's state from the chain, and records it as a baseline before the old validator is stopped.

use std::time::Duration;

use anyhow::Result;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use sidecar_util::Neuron;

use super::chain::{Chain, MechanismWeights, SubnetWeights};
use super::deadline::Deadline;
use crate::cluster::kubectl::{Kubectl, NETWORKS};
use crate::cluster::workload::Workload;
use crate::view::plot::{Shares, median};

/// The hotkey whose weights are read, with its Network and subnet.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Subject {
    pub(super) network: String,
    pub(super) netuid: u16,
    pub(super) hotkey: String,
    pub(super) is_validator: bool,
}

/// What the chain showed before the old validator was stopped. The pod is later compared with it.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Baseline {
    pub(super) subject: Subject,
    pub(super) time: Timestamp,
    pub(super) block: u64,
    /// The old validator's last weights in each mechanism.
    pub(super) weights: Vec<Shares>,
    pub(super) deadline: Option<Deadline>,
}

/// A hotkey's state on the chain at one block.
#[derive(Clone, Default)]
pub(super) struct HotkeyState {
    pub(super) block: u64,
    /// The maximum age of a validator's last weights, in blocks, before they count as late.
    pub(super) age_limit: u64,
    pub(super) has_permit: bool,
    pub(super) has_axon: bool,
    /// The hotkey's state in each mechanism. Empty if the hotkey has no UID.
    pub(super) mechanisms: Vec<Mechanism>,
}

/// A hotkey's state in one mechanism, which is one of a subnet's competitions and has its own weights.
#[derive(Clone, Default)]
pub(super) struct Mechanism {
    /// The block of the hotkey's last weights or weight commit, or `None` if they have expired.
    pub(super) last_update: Option<u64>,
    pub(super) weights: Shares,
    /// The stake-weighted median of the other validators' weights. The chain's own consensus is not used, because it
    /// would follow this validator if its stake is large.
    pub(super) consensus: Shares,
    /// Whether the mechanism receives none of the subnet's emissions.
    pub(super) is_unpaid: bool,
}

impl Subject {
    /// Builds the subject from the workload's status, for a migration whose record has no baseline (format version 1).
    pub(super) fn of(workload: &Workload) -> Option<Self> {
        let netuid = workload.status.netuid?;
        let hotkey = workload.status.hotkey.clone()?;
        Some(Self { network: workload.network().into(), netuid, hotkey, is_validator: workload.is_validator() })
    }

    /// Reads the hotkey's current state from the chain.
    pub(super) fn read(&self, kubectl: &Kubectl) -> Result<HotkeyState> {
        let network = kubectl.find(&format!("{NETWORKS}/{}", self.network))?;
        Ok(self.hotkey_state(&Chain::of(kubectl, network.as_ref())?.weights(self.netuid)?))
    }

    fn hotkey_state(&self, subnet: &SubnetWeights) -> HotkeyState {
        let mut hotkey_state =
            HotkeyState { block: subnet.block, age_limit: subnet.age_limit, ..HotkeyState::default() };
        let lifetime = hotkey_state.lifetime();
        let is_recent = |block: u64| block.saturating_add(lifetime) >= subnet.block;

        for mechanism in &subnet.mechanisms {
            let own = mechanism.neurons.iter().find(|neuron| neuron.hotkey.to_string() == self.hotkey);
            let Some(own) = own else { break };
            hotkey_state.has_permit = own.validator_permit;
            hotkey_state.has_axon = own.axon.is_some();
            hotkey_state.mechanisms.push(Mechanism::of(own, mechanism, is_recent));
        }
        hotkey_state
    }
}

impl Mechanism {
    /// Collects the weights of the validator `own` in one mechanism, and the consensus of the other validators. A
    /// validator is ignored if `is_recent` rejects the block of its last weights.
    fn of(own: &Neuron, mechanism: &MechanismWeights, is_recent: impl Fn(u64) -> bool) -> Self {
        let mut weights = Shares::new();
        let mut votes = Vec::new();
        for row in &mechanism.rows {
            let Some(neuron) = mechanism.neurons.get(usize::from(row.uid.0)) else { continue };
            if !is_recent(neuron.last_update) {
                continue;
            }
            let shares: Shares = row.shares().into_iter().map(|(uid, share)| (uid.0, share)).collect();
            if neuron.uid == own.uid {
                weights = shares;
            } else if neuron.validator_permit {
                votes.push((neuron.total_stake.as_f64(), shares));
            }
        }

        let mut consensus: Shares =
            mechanism.neurons.iter().map(|neuron| (neuron.uid.0, median(&votes, neuron.uid.0))).collect();
        consensus.retain(|_, share| *share > 0.0);

        let has_set_weights = own.last_update > own.registered_at;
        let last_update = if has_set_weights && is_recent(own.last_update) { Some(own.last_update) } else { None };
        Self { last_update, weights, consensus, is_unpaid: !mechanism.is_paid }
    }
}

impl HotkeyState {
    /// Returns the number of blocks for which a migration treats weights as current. This is the activity cutoff,
    /// unless the cutoff is too short for a pod to commit weights and have them revealed.
    pub(super) fn lifetime(&self) -> u64 {
        self.age_limit.saturating_mul(2)
    }

    /// Returns the block at which the hotkey's oldest unexpired weights were set. Mechanisms without emissions count
    /// only if no other mechanism has unexpired weights.
    pub(super) fn oldest_update(&self) -> Option<u64> {
        let paid = self.mechanisms.iter().filter(|mechanism| !mechanism.is_unpaid);
        if let Some(block) = paid.filter_map(|mechanism| mechanism.last_update).min() {
            return Some(block);
        }
        self.mechanisms.iter().filter_map(|mechanism| mechanism.last_update).min()
    }

    /// Iterates over the mechanisms with their IDs.
    pub(super) fn numbered(&self) -> impl Iterator<Item = (u8, &Mechanism)> {
        (0..=u8::MAX).zip(&self.mechanisms)
    }
}

impl Baseline {
    /// Reads the hotkey's current weights from the chain, and computes the deadline for the pod to work, counting from
    /// now.
    pub(super) fn read(kubectl: &Kubectl, subject: Subject, revert_after: Option<Duration>) -> Result<Self> {
        let hotkey_state = subject.read(kubectl)?;
        let deadline = Deadline::new(&hotkey_state, subject.is_validator, revert_after);
        let weights = hotkey_state.mechanisms.into_iter().map(|mechanism| mechanism.weights).collect();
        Ok(Self { subject, time: Timestamp::now(), block: hotkey_state.block, weights, deadline })
    }
}
