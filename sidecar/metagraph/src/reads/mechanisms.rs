//! Reads the values of a subnet's additional mechanisms. The metagraph response only covers the first mechanism.

use serde_json::{Value as Json, json};
use sidecar_util::{Alpha, MechanismColumns, Metagraph, Score};

use super::block::{Block, Encoded};
use super::{PALLET, index_of};
use crate::ChainError;

const WHAT: &str = "the mechanisms";

impl Block {
    /// Adds every mechanism after the first to the metagraph, along with the emission that the mechanisms share. This
    /// takes one RPC call, or none if the subnet has a single mechanism.
    pub(crate) async fn add_mechanisms(&self, metagraph: &mut Metagraph, count: u8) -> Result<(), ChainError> {
        if count < 2 {
            return Ok(());
        }
        let netuid = metagraph.netuid;
        let subnet = [json!(netuid)];
        let key = |mechanism| Ok([json!(index_of(netuid, mechanism)?)]);
        let keys: Vec<[Json; 1]> = (1..count).map(key).collect::<Result<_, ChainError>>()?;
        let columns = keys.iter().flat_map(|key| ["LastUpdate", "Incentive"].map(|entry| ((PALLET, entry), &key[..])));
        let of_emission = [
            ((PALLET, "MechanismEmissionSplit"), &subnet[..]),
            ((PALLET, "SubnetAlphaOutEmission"), &subnet[..]),
            ((PALLET, "SubnetEmissionWeights"), &subnet[..]),
            ((PALLET, "SubnetOwnerCut"), &[][..]),
            ((PALLET, "OwnerCutEnabled"), &subnet[..]),
        ];
        // These entries are optional because only earnings depend on them. The metagraph stays readable if a runtime
        // removes or changes one.
        let of_emission: Vec<_> = of_emission.into_iter().filter(|(name, _)| self.has_entry(*name)).collect();
        let entries: Vec<_> = of_emission.iter().copied().chain(columns).collect();
        let values = self.values(WHAT, &entries).await?;
        let (emission_values, columns) = values.split_at(of_emission.len());
        let value = |entry: &str| {
            let index = of_emission.iter().position(|((_, name), _)| *name == entry)?;
            emission_values[index].as_ref()
        };

        // The emission is only an upper limit on earnings, so treat an unknown emission as unlimited.
        let emitted = value("SubnetAlphaOutEmission").and_then(|emitted| emitted.decode(WHAT).ok()).unwrap_or(u64::MAX);
        let weights: Option<Vec<u64>> = value("SubnetEmissionWeights").and_then(|weights| weights.decode(WHAT).ok());
        // Since spec 481, each subnet divides its emission into parts of `u64::MAX`. The owner's cut is left over from
        // earlier runtimes.
        if let Some(&[_burn, _recycle, _owner, validators, miners, ..]) = weights.as_deref() {
            let paid = validators.saturating_add(miners);
            metagraph.market.block_emission = Alpha::from_rao(scale(emitted, paid, u64::MAX));
            metagraph.market.miner_share = u16::try_from(scale(u16::MAX.into(), miners, paid)).ok().map(Score);
        } else {
            let has_cut = value("OwnerCutEnabled").is_none_or(|enabled| enabled.decode(WHAT).unwrap_or(true));
            let cut: u16 = Encoded::or_default(value("SubnetOwnerCut"), WHAT).unwrap_or(0);
            // An all-zero account means that the subnet has no owner.
            let has_owner = metagraph.market.owner.is_some_and(|owner| owner != [0; 32].into());
            let cut = if has_cut && has_owner { scale(emitted, cut.into(), u16::MAX.into()) } else { 0 };
            metagraph.market.block_emission = Alpha::from_rao(emitted - cut);
        }

        let split: Option<Vec<u16>> = value("MechanismEmissionSplit").and_then(|split| split.decode(WHAT).ok());
        for ([last_update, incentive], mechanism) in columns.as_chunks().0.iter().zip(1..) {
            let incentive: Vec<u16> = Encoded::or_default(incentive.as_ref(), WHAT)?;
            let even = u16::MAX / u16::from(count);
            metagraph.other_mechanisms.push(MechanismColumns {
                last_update: Encoded::or_default(last_update.as_ref(), WHAT)?,
                incentive: incentive.into_iter().map(Score).collect(),
                share: Score(split.as_ref().map_or(even, |split| split.get::<usize>(mechanism).copied().unwrap_or(0))),
            });
        }
        Ok(())
    }
}

/// Returns `amount * part / whole`, where `part` is at most `whole`.
fn scale(amount: u64, part: u64, whole: u64) -> u64 {
    u64::try_from(u128::from(amount) * u128::from(part) / u128::from(whole.max(1))).unwrap_or(amount)
}
