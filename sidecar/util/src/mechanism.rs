//! Values that the chain keeps for each mechanism of a subnet.
//!
//! The mechanisms of a subnet share its neurons. Each has its own weights, and computes its own incentives from them.

use crate::{Metagraph, Neuron, Score};

/// The values of all neurons in one mechanism, by UID. A missing value is 0.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct MechanismColumns {
    /// For each UID, the block in which the neuron last set weights.
    pub last_update: Vec<u64>,
    /// For each UID, the neuron's share of the miners' emission.
    pub incentive: Vec<Score>,
    /// This mechanism's share of the subnet's emission. Mechanism 0 receives whatever the other mechanisms leave.
    pub share: Score,
}

/// The values of one neuron in one mechanism.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NeuronMechanism {
    /// Number of the mechanism.
    pub mechanism: u8,
    /// Block in which the neuron last set or committed weights, or was registered.
    pub last_update: u64,
    /// Whether the neuron has set or committed weights since its registration.
    pub has_set_weights: bool,
    /// Whether the neuron's weights were recent enough to count in the last epoch.
    pub active: bool,
    /// Share of the miners' emission.
    pub incentive: Score,
    /// Whether the mechanism receives any of the subnet's emission.
    pub is_paid: bool,
}

impl Metagraph {
    /// Number of mechanisms of the subnet.
    pub fn mechanism_count(&self) -> usize {
        1 + self.other_mechanisms.len()
    }

    /// Whether a mechanism receives any of the subnet's emission.
    pub fn pays_mechanism(&self, mechanism: u8) -> bool {
        let mut shares = self.other_mechanisms.iter().map(|columns| columns.share.0);
        match usize::from(mechanism).checked_sub(1) {
            Some(index) => shares.nth(index).is_some_and(|share| share > 0),
            None => shares.fold(0, u16::saturating_add) < u16::MAX,
        }
    }

    /// The values of a neuron in each mechanism, beginning with mechanism 0.
    pub fn mechanisms_of<'a>(&'a self, neuron: &'a Neuron) -> impl Iterator<Item = NeuronMechanism> + 'a {
        let others = self.other_mechanisms.iter().map(|columns| columns.of(neuron));
        let all = [(neuron.last_update, neuron.incentive)].into_iter().chain(others);
        (0..=u8::MAX).zip(all).map(|(mechanism, (last_update, incentive))| {
            // The chain has a single `active` flag per neuron, which recent weights in any mechanism set.
            let is_recent = last_update.saturating_add(self.limits.activity_cutoff) >= self.last_step;
            let active = neuron.active && (is_recent || self.other_mechanisms.is_empty());
            let has_set_weights = last_update > neuron.registered_at;
            let is_paid = self.pays_mechanism(mechanism);
            NeuronMechanism { mechanism, last_update, has_set_weights, active, incentive, is_paid }
        })
    }

    /// Returns the neuron's values in the mechanism where its weights are oldest, or `None` if it has never set
    /// weights.
    ///
    /// The chain keeps old weights in a mechanism that no longer receives emission and that the subnet's code has
    /// abandoned. Such a mechanism therefore only counts if the neuron has no weights in a paid mechanism.
    pub fn oldest_weights(&self, neuron: &Neuron) -> Option<NeuronMechanism> {
        let used = || self.mechanisms_of(neuron).filter(|values| values.has_set_weights);
        let paid = used().filter(|values| values.is_paid).min_by_key(|values| values.last_update);
        paid.or_else(|| used().min_by_key(|values| values.last_update))
    }

    /// Returns the age in blocks of [`Self::oldest_weights`], or of the neuron's registration if it has never set
    /// weights.
    pub fn weights_age(&self, neuron: &Neuron) -> u64 {
        self.block.saturating_sub(self.oldest_weights(neuron).map_or(neuron.last_update, |oldest| oldest.last_update))
    }

    /// Returns the age in blocks above which any validator's weights count as late: half of the activity cutoff, but at
    /// least two epochs. The minimum is for subnets with a cutoff of one epoch, where setting weights once per epoch is
    /// healthy.
    pub fn weights_age_limit(&self) -> u64 {
        (self.limits.activity_cutoff / 2).max(2 * u64::from(self.tempo))
    }

    /// Returns a copy of the metagraph in which each neuron's `last_update` and `incentive` come from the given
    /// mechanism, or `None` if the subnet has no such mechanism.
    pub fn of_mechanism(&self, mechanism: u8) -> Option<Self> {
        let of_mechanism = |neuron: &Neuron| {
            let NeuronMechanism { last_update, incentive, .. } = self.mechanisms_of(neuron).nth(mechanism.into())?;
            Some(Neuron { incentive, last_update, ..neuron.clone() })
        };
        let neurons = self.neurons.iter().filter_map(of_mechanism).collect();
        (usize::from(mechanism) < self.mechanism_count()).then(|| Self {
            neurons,
            other_mechanisms: Vec::new(),
            market: crate::Market::default(),
            ..*self
        })
    }
}

impl MechanismColumns {
    fn of(&self, neuron: &Neuron) -> (u64, Score) {
        let slot = usize::from(neuron.uid.0);
        (self.last_update.get(slot).copied().unwrap_or(0), self.incentive.get(slot).copied().unwrap_or_default())
    }
}
