//! Compares a validator's weights with the consensus. Both are expressed as shares of a validator's total weight.
//!
//! The consensus is not normalised to a sum of 1, because the chain clips each share at the unnormalised value.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result};
use serde::{Deserialize, Serialize};

use crate::cluster::kubectl::Kubectl;
use crate::cluster::workload::Workload;

/// The largest difference between a weight and the consensus that is ignored, because the chain rounds shares to
/// 1/65535.
const NOISE: f64 = 0.0001;

/// The output of `mycelium-sidecar weights`.
#[derive(Deserialize)]
struct Matrix {
    block: u64,
    mechanism: u8,
    rows: Vec<Row>,
}

#[derive(Deserialize)]
struct Row {
    uid: u16,
    values: Vec<Weight>,
}

#[derive(Deserialize)]
struct Weight {
    uid: u16,
    value: u16,
}

/// The output of `mycelium-sidecar nodes`.
#[derive(Deserialize)]
struct Neurons {
    nodes: Vec<Neuron>,
}

#[derive(Deserialize)]
struct Neuron {
    uid: u16,
    consensus: f64,
    active: bool,
    validator_permit: bool,
    total_stake: String,
}

/// Each miner's share of a validator's total weight, keyed by UID.
pub(crate) type Shares = BTreeMap<u16, f64>;

/// A validator's weights and the consensus in one mechanism, which is one of a subnet's competitions.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Plot {
    block: u64,
    mechanism: u8,
    /// Whether the plugin estimated the consensus, instead of reading it from the chain.
    is_estimate: bool,
    /// The miners with a weight or a consensus, the highest consensus first.
    miners: Vec<Miner>,
}

#[derive(Debug, Clone, Serialize)]
struct Miner {
    uid: u16,
    weight: f64,
    consensus: f64,
}

#[derive(Debug, Clone, Serialize)]
pub(crate) struct Difference {
    pub(crate) mechanism: u8,
    pub(crate) uid: u16,
    pub(crate) weight: f64,
    pub(crate) consensus: f64,
}

impl Plot {
    /// Reads the weights of each mechanism through the workload's sidecar, which calls the chain endpoint.
    pub(crate) fn read(kubectl: &Kubectl, workload: &Workload) -> Result<Vec<Self>> {
        let neuron = workload.status.neuron.as_ref().context("the hotkey has no UID on the subnet")?;
        let neurons: Neurons = workload.ask_sidecar(kubectl, &["nodes"])?;
        if neuron.mechanisms.is_empty() {
            let matrix: Matrix = workload.ask_sidecar(kubectl, &["weights", &format!("--uid={}", neuron.uid)])?;
            return Ok(vec![Self::with_consensus(neuron.uid, &matrix, &neurons)]);
        }
        let plot = |mechanism: u8| {
            let matrix: Matrix = workload.ask_sidecar(kubectl, &["weights", &format!("--mechanism={mechanism}")])?;
            Ok(Self::with_median(neuron.uid, &matrix, &neurons))
        };
        neuron.mechanisms.iter().map(|one| plot(one.mechanism)).collect()
    }

    /// Returns the miners whose weight differs from the consensus in any of these mechanisms, largest difference first.
    pub(crate) fn differences(plots: &[Self]) -> Vec<Difference> {
        let mut all = Vec::new();
        for plot in plots {
            let differing = plot.miners.iter().filter(|miner| (miner.weight - miner.consensus).abs() > NOISE);
            all.extend(differing.map(|&Miner { uid, weight, consensus }| Difference {
                mechanism: plot.mechanism,
                uid,
                weight,
                consensus,
            }));
        }
        all.sort_by(|a, b| (b.weight - b.consensus).abs().total_cmp(&(a.weight - a.consensus).abs()));
        all
    }

    /// Compares a validator's weights with the consensus of the last epoch. Used for a subnet with one mechanism.
    fn with_consensus(uid: u16, matrix: &Matrix, neurons: &Neurons) -> Self {
        Self::new(uid, matrix, &neurons.nodes.iter().map(|neuron| (neuron.uid, neuron.consensus)).collect(), false)
    }

    /// Compares a validator's weights with the stake-weighted median of the active validators. Used for a subnet with
    /// several mechanisms, where the metagraph's consensus combines all of them.
    fn with_median(uid: u16, matrix: &Matrix, neurons: &Neurons) -> Self {
        let validators = neurons.nodes.iter().filter(|neuron| neuron.active && neuron.validator_permit);
        let votes: Vec<(f64, Shares)> = validators
            .map(|neuron| (neuron.total_stake.parse().unwrap_or(0.0), matrix.shares(neuron.uid)))
            .filter(|(_, shares)| !shares.is_empty())
            .collect();
        let medians = neurons.nodes.iter().map(|miner| (miner.uid, median(&votes, miner.uid)));
        Self::new(uid, matrix, &medians.collect(), true)
    }

    fn new(uid: u16, matrix: &Matrix, consensus: &Shares, is_estimate: bool) -> Self {
        let weights = matrix.shares(uid);
        let miner = |&uid| (uid, Miner { uid, weight: share(&weights, uid), consensus: share(consensus, uid) });
        let miners: BTreeMap<_, _> = weights.keys().chain(consensus.keys()).map(miner).collect();
        let mut miners: Vec<_> = miners.into_values().filter(|one| one.weight + one.consensus > 0.0).collect();
        miners.sort_by(|a, b| b.consensus.total_cmp(&a.consensus).then(b.weight.total_cmp(&a.weight)));
        Self { block: matrix.block, mechanism: matrix.mechanism, is_estimate, miners }
    }
}

impl Matrix {
    /// Returns a validator's weights, normalised to a sum of 1. The result is empty if it has no weights.
    fn shares(&self, uid: u16) -> Shares {
        let row = self.rows.iter().filter(|row| row.uid == uid);
        let weights = row.flat_map(|row| &row.values).filter(|weight| weight.value > 0);
        let sum: f64 = weights.clone().map(|weight| f64::from(weight.value)).sum();
        weights.map(|weight| (weight.uid, f64::from(weight.value) / sum)).collect()
    }
}

pub(crate) fn share(shares: &Shares, uid: u16) -> f64 {
    shares.get(&uid).copied().unwrap_or(0.0)
}

/// Returns the stake-weighted median: the highest share that at least half of the stake gives to a miner.
pub(crate) fn median(votes: &[(f64, Shares)], miner: u16) -> f64 {
    let mut votes: Vec<_> = votes.iter().map(|(stake, shares)| (*stake, share(shares, miner))).collect();
    votes.sort_by(|a, b| b.1.total_cmp(&a.1));
    let mut missing = votes.iter().map(|(stake, _)| stake).sum::<f64>() / 2.0;
    for (stake, share) in votes {
        missing -= stake;
        if missing <= 0.0 {
            return share;
        }
    }
    0.0
}

#[cfg(test)]
mod tests {
    use super::*;

    fn matrix(rows: &[(u16, &[(u16, u16)])]) -> Matrix {
        let weights = |values: &[(u16, u16)]| values.iter().map(|&(uid, value)| Weight { uid, value }).collect();
        let rows = rows.iter().map(|&(uid, values)| Row { uid, values: weights(values) }).collect();
        Matrix { block: 1, mechanism: 0, rows }
    }

    fn neuron(uid: u16, stake: &str, consensus: f64) -> Neuron {
        Neuron { uid, consensus, active: true, validator_permit: stake != "0", total_stake: stake.into() }
    }

    fn values(plot: &Plot) -> Vec<(u16, f64, f64)> {
        plot.miners.iter().map(|miner| (miner.uid, miner.weight, miner.consensus)).collect()
    }

    #[test]
    fn weights_become_shares_and_the_consensus_keeps_its_scale() {
        let workloads = vec![neuron(0, "9", 0.0), neuron(1, "0", 0.25), neuron(2, "0", 0.0), neuron(3, "0", 0.5)];
        let plot = Plot::with_consensus(0, &matrix(&[(0, &[(1, 65535), (2, 21845)])]), &Neurons { nodes: workloads });
        assert_eq!(values(&plot), [(3, 0.0, 0.5), (1, 0.75, 0.25), (2, 0.25, 0.0)]);
    }

    #[test]
    fn a_row_of_zeros_has_no_shares() {
        let neurons = Neurons { nodes: vec![neuron(0, "9", 0.0), neuron(1, "0", 1.0)] };
        let matrix = matrix(&[(0, &[(1, 0)])]);
        assert_eq!(values(&Plot::with_consensus(0, &matrix, &neurons)), [(1, 0.0, 1.0)]);
        assert_eq!(values(&Plot::with_median(0, &matrix, &neurons)), []);
    }

    #[test]
    fn the_median_of_a_mechanism_follows_the_active_stake() {
        let workloads = vec![
            neuron(0, "40", 0.0),
            neuron(1, "35.5", 0.0),
            neuron(2, "25", 0.0),
            Neuron { active: false, ..neuron(3, "900", 0.0) },
            Neuron { validator_permit: false, ..neuron(4, "900", 0.0) },
            neuron(5, "0", 0.9),
            neuron(6, "0", 0.1),
        ];
        let all_to_5: &[_] = &[(5, 7)];
        let rows = [(0, all_to_5), (1, &[(5, 1), (6, 3)]), (2, &[(6, 9)]), (3, all_to_5), (4, all_to_5)];
        let plot = Plot::with_median(0, &matrix(&rows), &Neurons { nodes: workloads });
        assert_eq!(values(&plot), [(6, 0.0, 0.75), (5, 1.0, 0.25)]);
    }
}
