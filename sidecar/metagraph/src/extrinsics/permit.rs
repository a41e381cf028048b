//! Predicts the validator permits of the next epoch. A weight commit only needs a permit when it is revealed, and the
//! chain silently drops the commit if the permit is missing.

use serde_json::json;
use sidecar_util::{Hotkey, NetUid, Tao};
use tracing::warn;

use crate::ChainError;
use crate::reads::block::{Block, Encoded};

/// Percentage by which another neuron's stake must be higher to count as ahead, because stakes grow every epoch.
const LEAD_PERCENT: u128 = 1;

/// Returns whether the hotkey's stake is too low for a permit in the next epoch. If in doubt, returns false.
pub(super) async fn is_out_of_reach(block: &Block, netuid: NetUid, hotkey: &Hotkey) -> bool {
    forecast(block, netuid, hotkey).await.unwrap_or_else(|error| {
        warn!(error = error.chain(), "cannot forecast the validator permits: the commit is sent");
        false
    })
}

async fn forecast(block: &Block, netuid: NetUid, hotkey: &Hotkey) -> Result<bool, ChainError> {
    const WHAT: &str = "the number of validator permits";
    let Some(permits) = block.storage(WHAT, ("SubtensorModule", "MaxAllowedValidators"), &[json!(netuid)]).await?
    else {
        return Ok(false);
    };
    let permits: u16 = Encoded::decode(&permits, WHAT)?;
    let Some(subnet) = block.subnet(netuid, None).await? else { return Ok(false) };
    let metagraph = subnet.metagraph?;
    let Some(own) = metagraph.by_hotkey(hotkey) else { return Ok(false) };
    let stakes = metagraph.neurons.iter().map(|neuron| neuron.total_stake);
    Ok(is_too_low(own.total_stake, stakes, permits))
}

/// Returns whether the stake `own` is too low for one of the subnet's `permits` validator permits. The chain gives them
/// to the highest non-zero stakes.
fn is_too_low(own: Tao, stakes: impl Iterator<Item = Tao>, permits: u16) -> bool {
    let is_ahead = |stake: &Tao| u128::from(stake.rao) * 100 > u128::from(own.rao) * (100 + LEAD_PERCENT);
    own == Tao::ZERO || stakes.filter(is_ahead).count() >= usize::from(permits)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn close_race_is_not_decided() {
        let is_too_low =
            |own, permits| is_too_low(Tao::from_rao(own), [5000, 1010, own].map(Tao::from_rao).into_iter(), permits);
        assert!(is_too_low(999, 2) && is_too_low(1010, 1) && is_too_low(0, 64));
        assert!(!is_too_low(1000, 2) && !is_too_low(1010, 2) && !is_too_low(1, 3));
    }
}
