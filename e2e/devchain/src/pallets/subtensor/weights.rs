//! `set_weights` and its checks.

use std::collections::BTreeSet;

use codec::Compact;
use frame_support::ensure;
use sp_runtime::DispatchResult;

use super::pallet::*;
use super::registration::set;
use super::types::{MechId, NetUid, NetUidStorageIndex};

impl<T: Config> Pallet<T> {
    /// Sets weights that were not committed.
    pub(super) fn do_set_plain_weights(
        hotkey: &T::AccountId,
        netuid: NetUid,
        mecid: MechId,
        uids: &[u16],
        values: &[u16],
        version_key: u64,
    ) -> DispatchResult {
        ensure!(!CommitRevealWeightsEnabled::<T>::get(netuid), Error::<T>::CommitRevealEnabled);
        Self::do_set_weights(hotkey, netuid, mecid, uids, values, version_key)
    }

    /// Sets weights. The checks have the order of the public chain, because the order determines the error.
    pub(super) fn do_set_weights(
        hotkey: &T::AccountId,
        netuid: NetUid,
        mecid: MechId,
        uids: &[u16],
        values: &[u16],
        version_key: u64,
    ) -> DispatchResult {
        ensure!(!netuid.is_root(), Error::<T>::CanNotSetRootNetworkWeights);
        ensure!(uids.len() == values.len(), Error::<T>::WeightVecNotEqualSize);
        Self::check_mechanism(netuid, mecid)?;
        let n = SubnetworkN::<T>::get(netuid);
        ensure!(uids.len() <= usize::from(n), Error::<T>::UidsLengthExceedUidsInSubNet);
        let most = Self::max_weights(netuid);
        ensure!(uids.len() <= most, Error::<T>::TooManyWeightsForNullMechanism);
        let uid = Uids::<T>::get(netuid, hotkey).ok_or(Error::<T>::HotKeyNotRegisteredInSubNet)?;
        ensure!(Self::has_stake_for_weights(hotkey, netuid), Error::<T>::NotEnoughStakeToSetWeights);
        ensure!(version_key >= WeightsVersionKey::<T>::get(netuid), Error::<T>::IncorrectWeightVersionKey);
        let index = netuid.index(mecid);
        let commit_reveal = CommitRevealWeightsEnabled::<T>::get(netuid);
        ensure!(
            commit_reveal || Self::weights_rate_limit_passed(netuid, index, uid),
            Error::<T>::SettingWeightsTooFast
        );
        let only_self = uids == [uid];
        let is_null = Self::is_null(netuid);
        let is_exempt = !is_null && (only_self || Self::owner_uid(netuid) == Some(uid));
        ensure!(is_exempt || Self::has_permit(netuid, uid), Error::<T>::NeuronNoValidatorPermit);
        let distinct: BTreeSet<u16> = uids.iter().copied().collect();
        ensure!(distinct.len() == uids.len(), Error::<T>::DuplicateUids);
        ensure!(distinct.last().is_none_or(|last| *last < n), Error::<T>::UidVecContainInvalidOne);
        let least = usize::from(MinAllowedWeights::<T>::get(netuid).min(n)).min(most);
        ensure!(only_self || uids.len() >= least, Error::<T>::WeightVecLengthIsLow);

        let values = if is_null { values.to_vec() } else { max_upscale(values) };
        let row: Vec<(u16, u16)> = uids.iter().copied().zip(values).collect();
        Weights::<T>::insert(index, uid, row);
        if !commit_reveal {
            LastUpdate::<T>::mutate(index, |all| set(all, usize::from(uid), Self::block()));
        }
        Self::deposit_event(Event::WeightsSet(index, uid));
        Ok(())
    }

    /// Sets weights on several subnets. The items are independent, and events report the failed ones.
    pub(super) fn do_batch_set_weights(
        hotkey: T::AccountId,
        netuids: Vec<Compact<NetUid>>,
        weights: Vec<Vec<(Compact<u16>, Compact<u16>)>>,
        version_keys: Vec<Compact<u64>>,
    ) -> DispatchResult {
        let equal = netuids.len() == weights.len() && netuids.len() == version_keys.len();
        ensure!(equal, Error::<T>::InputLengthsUnequal);
        let set = |netuid: NetUid, row: Vec<(Compact<u16>, Compact<u16>)>, version_key: u64| {
            let (uids, values): (Vec<u16>, Vec<u16>) = row.into_iter().map(|(uid, value)| (uid.0, value.0)).unzip();
            Self::do_set_plain_weights(&hotkey, netuid, 0, &uids, &values, version_key)
        };
        let items = netuids.iter().zip(weights).zip(version_keys);
        let results = items.map(|((netuid, row), version_key)| (netuid.0, set(netuid.0, row, version_key.0)));
        Self::report_batch(results.collect());
        Self::deposit_event(Event::BatchWeightsCompleted(netuids, hotkey));
        Ok(())
    }

    /// Reports the failed items of a batch with events.
    pub(super) fn report_batch(results: Vec<(NetUid, DispatchResult)>) {
        let failed: Vec<_> = results.into_iter().filter_map(|(netuid, result)| Some((netuid, result.err()?))).collect();
        if !failed.is_empty() {
            Self::deposit_event(Event::BatchCompletedWithErrors);
        }
        for (netuid, error) in failed {
            Self::deposit_event(Event::BatchWeightItemFailed(netuid, error));
        }
    }

    pub(super) fn has_permit(netuid: NetUid, uid: u16) -> bool {
        ValidatorPermit::<T>::get(netuid).get(usize::from(uid)).copied().unwrap_or(false)
    }

    pub(crate) fn check_mechanism(netuid: NetUid, mecid: MechId) -> Result<(), Error<T>> {
        let known = Self::exists(netuid) && mecid < MechanismCountCurrent::<T>::get(netuid);
        ensure!(known, Error::<T>::MechanismDoesNotExist);
        Ok(())
    }

    /// Whether a hotkey has enough stake to set weights. The owner's hotkey needs no stake.
    pub(super) fn has_stake_for_weights(hotkey: &T::AccountId, netuid: NetUid) -> bool {
        SubnetOwnerHotkey::<T>::get(netuid) == *hotkey
            || Self::stake_weights(hotkey, netuid).2 >= StakeThreshold::<T>::get()
    }

    /// Whether the rate limit allows new weights of a neuron. The first weights are always allowed.
    pub(super) fn weights_rate_limit_passed(netuid: NetUid, index: NetUidStorageIndex, uid: u16) -> bool {
        let last = LastUpdate::<T>::get(index).get(usize::from(uid)).copied().unwrap_or(0);
        last == 0 || Self::block().saturating_sub(last) >= WeightsSetRateLimit::<T>::get(netuid)
    }

    /// UID of the owner's hotkey.
    pub(super) fn owner_uid(netuid: NetUid) -> Option<u16> {
        let hotkey = SubnetOwnerHotkey::<T>::try_get(netuid).ok()?;
        Uids::<T>::get(netuid, hotkey)
    }
}

/// Scales weights so that the maximum is 65535. The rounding is that of the public chain's fixed-point numbers with 32
/// fractional bits.
#[expect(clippy::cast_possible_truncation, reason = "a value is at most the maximum, so the quotient fits")]
pub(super) fn max_upscale(values: &[u16]) -> Vec<u16> {
    const MAX: u64 = u16::MAX as u64;
    const HALF: u64 = 1 << 31;
    let largest = u64::from(values.iter().copied().max().unwrap_or(0));
    if largest == 0 {
        return values.to_vec();
    }
    let scale = |value: u16| {
        let value = u64::from(value);
        // The order of the operations affects the rounding.
        let fixed = if largest > 32_768 { value * ((MAX << 32) / largest) } else { ((value * MAX) << 32) / largest };
        ((fixed + HALF) >> 32) as u16
    };
    values.iter().copied().map(scale).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn maximum_weight_becomes_65535() {
        assert_eq!(max_upscale(&[1, 2, 4]), [16_384, 32_768, 65_535]);
        assert_eq!(max_upscale(&[1, 20_000, 40_000, 65_535]), [1, 20_000, 40_000, 65_535]);
        assert_eq!(max_upscale(&[10_000, 30_000, 40_000]), [16_384, 49_151, 65_535]);
        assert_eq!(max_upscale(&[0, 0]), [0, 0]);
        assert_eq!(max_upscale(&[]), Vec::<u16>::new());
    }
}
