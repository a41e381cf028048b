//! What a neuron earns. The values are rates of the last epoch, and no forecast.

use crate::{Alpha, Coldkey, Metagraph, Neuron, RAO_PER_TAO, Score, Tao};

/// With the block time of the public chain.
const BLOCKS_PER_DAY: u128 = 7200;

/// The price of a subnet's alpha, and its owner.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Market {
    /// Moving average of the price of one alpha. Zero if the subnet has none yet.
    pub price: Tao,
    /// The chain burns the incentive of this coldkey's hotkeys.
    pub owner: Option<Coldkey>,
}

impl Metagraph {
    /// The neuron's emission in a day. That of a validator includes the part of its delegators.
    pub fn alpha_per_day(&self, neuron: &Neuron) -> Alpha {
        let rao = u128::from(neuron.emission.rao) * BLOCKS_PER_DAY / u128::from(self.tempo.max(1));
        Alpha::from_rao(rao.try_into().unwrap_or(u64::MAX))
    }

    /// The value of [`Self::alpha_per_day`]. `None` without a price.
    pub fn tao_per_day(&self, neuron: &Neuron) -> Option<Tao> {
        let price = u128::from(self.market.price.rao);
        let rao = u128::from(self.alpha_per_day(neuron).rao) * price / u128::from(RAO_PER_TAO);
        (price > 0).then(|| Tao::from_rao(rao.try_into().unwrap_or(u64::MAX)))
    }

    /// The miners that the last epoch has paid. `incentive` is that of one mechanism, so emission without dividends counts too.
    pub fn paid_miners(&self) -> impl Iterator<Item = &Neuron> {
        self.neurons.iter().filter(|neuron| {
            let mines = neuron.incentive > Score(0) || neuron.dividends == Score(0);
            mines && neuron.emission > Alpha::ZERO && Some(neuron.coldkey) != self.market.owner
        })
    }

    /// Place among the paid miners by emission, from 1. Miners with the same emission share a place.
    pub fn rank(&self, neuron: &Neuron) -> Option<usize> {
        self.paid_miners().find(|paid| paid.uid == neuron.uid)?;
        Some(1 + self.paid_miners().filter(|other| other.emission > neuron.emission).count())
    }
}
