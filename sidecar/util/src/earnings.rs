//! Computes a neuron's earnings. The values are rates based on the last epoch, not forecasts.
//!
//! On a subnet with several mechanisms, the chain's `Emission` value is not what the neuron earns, because each
//! mechanism's amount is multiplied by that mechanism's share a second time. Earnings are therefore computed from the
//! epoch's total emission: the miners' part is divided by incentive, and the validators' part by dividends.

use crate::{Alpha, Coldkey, EpochConsensus, Metagraph, Neuron, RAO_PER_TAO, Score, Tao};

/// Number of blocks per day at the mainnet block time.
const BLOCKS_PER_DAY: f64 = 7200.0;

/// Subnet data that is needed to compute earnings: the alpha price, the owner and the emission per block.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Market {
    /// Moving average of the price of one alpha, in TAO. Zero if the subnet has no price yet.
    pub price: Tao,
    /// Coldkey of the subnet's owner. The chain burns the miner rewards of this coldkey's hotkeys.
    pub owner: Option<Coldkey>,
    /// Alpha emitted per block for miners and validators together. It is only read from the chain if the subnet has
    /// several mechanisms.
    pub block_emission: Alpha,
    /// The miners' part of `block_emission`, if the subnet defines it. Otherwise, miners receive half.
    pub miner_share: Option<Score>,
}

/// The income of a neuron.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Earnings {
    /// Alpha earned per day. For a validator, this is before its dividends are shared with delegators and parent
    /// hotkeys. The subnet owner's cut is not included.
    pub alpha_per_day: Alpha,
    /// Value of `alpha_per_day` in TAO. `None` if the subnet has no price.
    pub tao_per_day: Option<Tao>,
    /// Rank by earnings among the paid miners, starting at 1. Equal earnings share a rank. `None` if the neuron is not
    /// a paid miner.
    pub rank: Option<usize>,
    /// Number of miners that the last epoch has paid.
    pub paid_miners: usize,
    /// Combined daily earnings of all other paid miners.
    pub other_miners_per_day: Alpha,
    /// Combined daily earnings of all other validators.
    pub other_validators_per_day: Alpha,
    /// The part of the miners' emission that the chain burns, because it goes to hotkeys of the subnet's owner.
    pub burn: Score,
}

impl Metagraph {
    /// The income of a neuron.
    pub fn earnings(&self, neuron: &Neuron) -> Earnings {
        let payout = Payout::of(self);
        let pay = payout.pay(neuron);
        let (mut paid_miners, mut ahead) = (0, 0);
        for other in self.neurons.iter().filter(|other| payout.is_paid_miner(other)) {
            paid_miners += 1;
            ahead += usize::from(payout.pay(other) > pay);
        }
        let (mut miners, mut validators) = (0.0, 0.0);
        for other in self.neurons.iter().filter(|other| other.uid != neuron.uid) {
            let mined = payout.mined(other);
            miners += mined;
            validators += payout.pay(other) - mined;
        }
        let daily = |rao: f64| rao * BLOCKS_PER_DAY / f64::from(self.tempo.max(1));
        let per_day = daily(pay);
        let value = per_day * float(self.market.price.rao) / float(RAO_PER_TAO);
        Earnings {
            alpha_per_day: Alpha::from_rao(whole(per_day)),
            tao_per_day: (self.market.price > Tao::ZERO).then(|| Tao::from_rao(whole(value))),
            rank: payout.is_paid_miner(neuron).then_some(1 + ahead),
            paid_miners,
            other_miners_per_day: Alpha::from_rao(whole(daily(miners))),
            other_validators_per_day: Alpha::from_rao(whole(daily(validators))),
            burn: Score::from_f64(payout.burn()),
        }
    }
}

/// How the last epoch has divided its emission. Amounts are in rao.
struct Payout<'a> {
    metagraph: &'a Metagraph,
    /// Share of each mechanism in the emission.
    shares: Vec<f64>,
    /// Total amount that the epoch paid out. `None` if each neuron's `Emission` value can be used directly as its
    /// earnings.
    total: Option<f64>,
    /// The miners' part of the emission. Validators receive the rest.
    miner_share: f64,
    emission: f64,
    dividends: f64,
}

impl<'a> Payout<'a> {
    fn of(metagraph: &'a Metagraph) -> Self {
        let mut shares: Vec<f64> = metagraph.other_mechanisms.iter().map(|other| other.share.as_f64()).collect();
        shares.insert(0, (1.0 - shares.iter().sum::<f64>()).max(0.0));
        let emission: f64 = metagraph.neurons.iter().map(|neuron| float(neuron.emission.rao)).sum();
        let dividends = metagraph.neurons.iter().map(|neuron| neuron.dividends.as_f64()).sum();

        let mut total = None;
        if shares.len() > 1 && metagraph.epoch_consensus == EpochConsensus::Yuma {
            let unweighted = emission / shares.iter().map(|share| share * share).sum::<f64>();
            // Cap the total at what the epoch's blocks emitted. This keeps the result correct on a chain that applies
            // each mechanism's share only once.
            let emitted = float(metagraph.market.block_emission.rao) * f64::from(metagraph.tempo);
            total = Some(unweighted.min(emitted).max(emission));
        }
        let mut payout = Self { metagraph, shares, total, miner_share: 0.5, emission, dividends };
        if let Some(share) = metagraph.market.miner_share {
            payout.miner_share = share.as_f64();
        } else if total.is_none() {
            payout.miner_share = payout.observed_miner_share().unwrap_or(0.5);
        }
        payout
    }

    /// Derives the miners' part of the emission from the neurons that only earn dividends, which saves a call to the
    /// chain. Returns `None` if the metagraph does not show it.
    fn observed_miner_share(&self) -> Option<f64> {
        let (mut emission, mut dividends) = (0.0, 0.0);
        for neuron in &self.metagraph.neurons {
            if neuron.dividends > Score(0) && self.incentive(neuron) <= 0.0 {
                emission += float(neuron.emission.rao);
                dividends += neuron.dividends.as_f64();
            }
        }
        // Dividends are rounded to 1/65535, so a tiny sum would give an arbitrary result.
        if dividends < 0.01 {
            return None;
        }
        let share = 1.0 - emission / dividends / self.emission;
        (share > 0.0 && share < 1.0).then_some(share)
    }

    /// Returns the part of a neuron's emission that is incentive rather than dividends.
    fn mined_part(&self, neuron: &Neuron) -> f64 {
        let mined = self.miner_share * self.incentive(neuron);
        if mined <= 0.0 {
            return 0.0;
        }
        mined / (mined + (1.0 - self.miner_share) * neuron.dividends.as_f64())
    }

    /// Returns the neuron's share of the miners' emission across all mechanisms.
    fn incentive(&self, neuron: &Neuron) -> f64 {
        let mechanisms = self.metagraph.mechanisms_of(neuron).zip(&self.shares);
        mechanisms.map(|(values, share)| values.incentive.as_f64() * share).sum()
    }

    fn burn(&self) -> f64 {
        let owned = self.metagraph.neurons.iter().filter(|neuron| self.is_owner(neuron));
        owned.map(|neuron| self.incentive(neuron)).sum()
    }

    fn is_owner(&self, neuron: &Neuron) -> bool {
        Some(neuron.coldkey) == self.metagraph.market.owner
    }

    fn pay(&self, neuron: &Neuron) -> f64 {
        let (emission, incentive, dividends) =
            (float(neuron.emission.rao), self.incentive(neuron), neuron.dividends.as_f64());
        let is_burnt = self.is_owner(neuron) && incentive > 0.0;
        match self.total {
            None if is_burnt => emission * (1.0 - self.mined_part(neuron)),
            None => emission,
            Some(total) if self.dividends > 0.0 => {
                let mined = if is_burnt { 0.0 } else { incentive };
                total * (self.miner_share * mined + (1.0 - self.miner_share) * dividends / self.dividends)
            }
            // Until weights are set, emission is divided by stake, which is the same in every mechanism.
            Some(total) => total * emission / self.emission.max(1.0),
        }
    }

    /// Returns the part of [`Self::pay`] that the neuron earned as a miner. A neuron can earn both miner rewards and
    /// validator dividends.
    fn mined(&self, neuron: &Neuron) -> f64 {
        if !self.is_paid_miner(neuron) {
            return 0.0;
        }
        if neuron.dividends == Score(0) {
            return self.pay(neuron);
        }
        self.pay(neuron) * self.mined_part(neuron)
    }

    /// Returns whether the last epoch paid the neuron as a miner. The chain stores an incentive below 1/65535 as 0, so
    /// a neuron with emission but no dividends also counts.
    fn is_paid_miner(&self, neuron: &Neuron) -> bool {
        let mines = neuron.dividends == Score(0) || self.incentive(neuron) > 0.0;
        mines && neuron.emission > Alpha::ZERO && !self.is_owner(neuron)
    }
}

#[expect(clippy::cast_precision_loss, reason = "the amounts of a day are far below 2^53 rao")]
fn float(rao: u64) -> f64 {
    rao as f64
}

#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the cast saturates")]
fn whole(rao: f64) -> u64 {
    rao.round() as u64
}
