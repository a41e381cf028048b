//! Commit-reveal of weights, by hash or encrypted for a drand round.

use std::collections::VecDeque;

use codec::{Compact, Decode, Encode};
use frame_support::traits::ConstU32;
use frame_support::{BoundedVec, ensure};
use sp_core::H256;
use sp_runtime::DispatchResult;
use sp_runtime::traits::{BlakeTwo256, Hash};

use super::MAX_COMMIT_BYTES;
use super::pallet::*;
use super::registration::set;
use super::types::{GLOBAL_MAX_SUBNET_COUNT, MechId, NetUid, NetUidStorageIndex};
use crate::beacon;

/// Maximum number of unrevealed commits of a hotkey.
const MAX_UNREVEALED_COMMITS: usize = 10;

/// Data of a reveal.
#[derive(Debug, Clone)]
pub struct Reveal {
    /// UIDs that receive the weights.
    pub uids: Vec<u16>,
    /// Weight of each UID.
    pub values: Vec<u16>,
    /// Random numbers that prevent guessing the weights from the hash.
    pub salt: Vec<u16>,
    /// Version key of the weights.
    pub version_key: u64,
}

/// Why the chain dropped a weight commit.
#[derive(Debug, Clone, Copy, thiserror::Error)]
enum DropReason {
    #[error("it was not revealed in its epoch")]
    Expired,
    #[error("a newer commit of the hotkey replaced it")]
    Replaced,
    #[error("its mechanism or subnet was removed")]
    MechanismRemoved,
    #[error(
        "drand round {0} did not arrive before the end of the reveal epoch: pass this chain's block time to the client"
    )]
    RoundMissing(u64),
    #[error(
        "it is not encrypted for this chain's beacon: set MYCELIUM_LOCAL_CHAIN=1 for the mycelium package, or run \
         e2e/beacon.py for the Bittensor SDK"
    )]
    WrongBeacon,
    #[error("the decrypted data is not a list of weights")]
    Malformed,
    #[error("it was created for another hotkey")]
    WrongHotkey,
    #[error("set_weights rejected its weights with {0}")]
    Rejected(&'static str),
}

impl<T: Config> Pallet<T> {
    /// Logs a dropped commit. Mainnet drops commits silently, which is hard to debug.
    fn log_drop(hotkey: &T::AccountId, index: NetUidStorageIndex, commit_block: u64, reason: DropReason) {
        let netuid = index % GLOBAL_MAX_SUBNET_COUNT;
        let mechanism = index / GLOBAL_MAX_SUBNET_COUNT;
        tracing::warn!(netuid, mechanism, %hotkey, commit_block, %reason, "weight commit dropped");
    }

    /// Drops all commits of a mechanism.
    pub(super) fn drop_commits(index: NetUidStorageIndex) {
        for (hotkey, queue) in WeightCommits::<T>::drain_prefix(index) {
            for (_, _, block, _) in queue {
                Self::log_drop(&hotkey, index, block, DropReason::MechanismRemoved);
            }
        }
        for (hotkey, block, ..) in TimelockedWeightCommits::<T>::drain_prefix(index).flat_map(|(_, queue)| queue) {
            Self::log_drop(&hotkey, index, block, DropReason::MechanismRemoved);
        }
    }

    /// Hash of a commit.
    pub fn commit_hash(who: &T::AccountId, index: NetUidStorageIndex, reveal: &Reveal) -> H256 {
        let parts = (who, index, &reveal.uids, &reveal.values, &reveal.salt, reveal.version_key);
        BlakeTwo256::hash(&parts.encode())
    }

    /// Epoch of a commit in this block: the next epoch, if an epoch runs in this block.
    fn commit_epoch(netuid: NetUid) -> u64 {
        SubnetEpochIndex::<T>::get(netuid) + u64::from(Self::epoch_due(netuid))
    }

    pub(super) fn reveal_epoch_reached(netuid: NetUid, commit_epoch: u64) -> bool {
        Self::commit_epoch(netuid) == commit_epoch + RevealPeriodEpochs::<T>::get(netuid)
    }

    fn check_commit(hotkey: &T::AccountId, netuid: NetUid, mecid: MechId) -> Result<u16, Error<T>> {
        Self::check_mechanism(netuid, mecid)?;
        ensure!(CommitRevealWeightsEnabled::<T>::get(netuid), Error::<T>::CommitRevealDisabled);
        let uid = Uids::<T>::get(netuid, hotkey).ok_or(Error::<T>::HotKeyNotRegisteredInSubNet)?;
        ensure!(!Self::is_null(netuid) || Self::has_permit(netuid, uid), Error::<T>::NeuronNoValidatorPermit);
        Ok(uid)
    }

    fn check_commit_rate(netuid: NetUid, index: NetUidStorageIndex, uid: u16) -> Result<(), Error<T>> {
        ensure!(Self::weights_rate_limit_passed(netuid, index, uid), Error::<T>::CommittingWeightsTooFast);
        Ok(())
    }

    fn touch(index: NetUidStorageIndex, uid: u16) {
        LastUpdate::<T>::mutate(index, |all| set(all, usize::from(uid), Self::block()));
    }

    pub(super) fn do_commit_weights(
        hotkey: &T::AccountId,
        netuid: NetUid,
        mecid: MechId,
        hash: H256,
    ) -> DispatchResult {
        let uid = Self::check_commit(hotkey, netuid, mecid)?;
        let index = netuid.index(mecid);
        Self::check_commit_rate(netuid, index, uid)?;
        let epoch = Self::commit_epoch(netuid);
        WeightCommits::<T>::try_mutate(index, hotkey, |slot| {
            let queue = slot.get_or_insert_with(VecDeque::new);
            let period = RevealPeriodEpochs::<T>::get(netuid);
            while let Some((_, _, block, _)) = queue.pop_front_if(|(_, committed, ..)| epoch > *committed + period) {
                Self::log_drop(hotkey, index, block, DropReason::Expired);
            }
            ensure!(queue.len() < MAX_UNREVEALED_COMMITS, Error::<T>::TooManyUnrevealedCommits);
            queue.push_back((hash, epoch, Self::block(), 0));
            Ok::<_, Error<T>>(())
        })?;
        Self::touch(index, uid);
        Self::deposit_event(Event::WeightsCommitted(hotkey.clone(), index, hash));
        Ok(())
    }

    /// Commits weights on several subnets. The items are independent, and events report the failed ones.
    pub(super) fn do_batch_commit_weights(
        hotkey: T::AccountId,
        netuids: Vec<Compact<NetUid>>,
        hashes: Vec<H256>,
    ) -> DispatchResult {
        ensure!(netuids.len() == hashes.len(), Error::<T>::InputLengthsUnequal);
        let commit =
            |(netuid, hash): (&Compact<NetUid>, H256)| (netuid.0, Self::do_commit_weights(&hotkey, netuid.0, 0, hash));
        Self::report_batch(netuids.iter().zip(hashes).map(commit).collect());
        Self::deposit_event(Event::BatchWeightsCompleted(netuids, hotkey));
        Ok(())
    }

    /// Reveals several commits, or none if one of them fails.
    pub(super) fn do_batch_reveal_weights(hotkey: T::AccountId, netuid: NetUid, reveals: &[Reveal]) -> DispatchResult {
        let index = netuid.index(0);
        let mut hashes = Vec::with_capacity(reveals.len());
        for reveal in reveals {
            Self::do_reveal_weights(&hotkey, netuid, 0, reveal)?;
            hashes.push(Self::commit_hash(&hotkey, index, reveal));
        }
        Self::deposit_event(Event::WeightsBatchRevealed(hotkey, netuid, hashes));
        Ok(())
    }

    pub(super) fn do_reveal_weights(
        hotkey: &T::AccountId,
        netuid: NetUid,
        mecid: MechId,
        reveal: &Reveal,
    ) -> DispatchResult {
        Self::check_mechanism(netuid, mecid)?;
        ensure!(CommitRevealWeightsEnabled::<T>::get(netuid), Error::<T>::CommitRevealDisabled);
        let index = netuid.index(mecid);
        let mut queue = WeightCommits::<T>::get(index, hotkey).ok_or(Error::<T>::NoWeightsCommitFound)?;
        let epoch = Self::commit_epoch(netuid);
        let period = RevealPeriodEpochs::<T>::get(netuid);
        let hash = Self::commit_hash(hotkey, index, reveal);
        let expired = |committed: u64| epoch > committed + period;
        let position = queue.iter().position(|(known, ..)| *known == hash);
        let Some(position) = position else {
            let all_expired = queue.iter().all(|(_, committed, ..)| expired(*committed));
            let error = if queue.is_empty() || all_expired {
                Error::<T>::NoWeightsCommitFound
            } else {
                Error::<T>::InvalidRevealCommitHashNotMatch
            };
            return Err(error.into());
        };
        let committed = queue[position].1;
        ensure!(!expired(committed), Error::<T>::ExpiredWeightCommit);
        ensure!(Self::reveal_epoch_reached(netuid, committed), Error::<T>::RevealTooEarly);
        Self::do_set_weights(hotkey, netuid, mecid, &reveal.uids, &reveal.values, reveal.version_key)?;
        // A reveal also removes older commits.
        for (_, _, block, _) in queue.drain(..=position).take(position) {
            Self::log_drop(hotkey, index, block, DropReason::Replaced);
        }
        if queue.is_empty() {
            WeightCommits::<T>::remove(index, hotkey);
        } else {
            WeightCommits::<T>::insert(index, hotkey, queue);
        }
        Self::deposit_event(Event::WeightsRevealed(hotkey.clone(), index, hash));
        Ok(())
    }

    pub(super) fn do_commit_timelocked(
        hotkey: &T::AccountId,
        netuid: NetUid,
        mecid: MechId,
        commit: BoundedVec<u8, ConstU32<MAX_COMMIT_BYTES>>,
        reveal_round: u64,
        version: u16,
    ) -> DispatchResult {
        Self::check_mechanism(netuid, mecid)?;
        ensure!(CommitRevealWeightsEnabled::<T>::get(netuid), Error::<T>::CommitRevealDisabled);
        ensure!(version == CommitRevealWeightsVersion::<T>::get(), Error::<T>::IncorrectCommitRevealVersion);
        let uid = Self::check_commit(hotkey, netuid, mecid)?;
        let index = netuid.index(mecid);
        Self::check_commit_rate(netuid, index, uid)?;
        ensure!(reveal_round >= T::last_drand_round(), Error::<T>::InvalidRevealRound);
        let size = u32::try_from(commit.len()).unwrap_or(u32::MAX);
        ensure!(size <= Self::max_commit_bytes(netuid), Error::<T>::CommitPayloadTooLarge);
        let hash = BlakeTwo256::hash(&commit);
        TimelockedWeightCommits::<T>::try_mutate(index, Self::commit_epoch(netuid), |queue| {
            if Self::is_null(netuid) {
                for (_, block, ..) in queue.iter().filter(|(who, ..)| who == hotkey) {
                    Self::log_drop(hotkey, index, *block, DropReason::Replaced);
                }
                queue.retain(|(who, ..)| who != hotkey);
            }
            let own = queue.iter().filter(|(who, ..)| who == hotkey).count();
            ensure!(own < MAX_UNREVEALED_COMMITS, Error::<T>::TooManyUnrevealedCommits);
            queue.push_back((hotkey.clone(), Self::block(), commit, reveal_round));
            Ok::<_, Error<T>>(())
        })?;
        Self::touch(index, uid);
        Self::deposit_event(Event::TimelockedWeightsCommitted(hotkey.clone(), index, hash, reveal_round));
        Ok(())
    }

    /// Whether a commit is too old to be revealed.
    fn is_expired(netuid: NetUid, committed: u64) -> bool {
        Self::commit_epoch(netuid) > committed.saturating_add(RevealPeriodEpochs::<T>::get(netuid))
    }

    /// Block of the oldest commit of each neuron that can still be revealed, or `u64::MAX`.
    ///
    /// An epoch ignores weights on neurons that were registered after the commit, because the validator did not know
    /// them.
    pub(super) fn oldest_commits(netuid: NetUid, index: NetUidStorageIndex, n: usize) -> Vec<u64> {
        let mut blocks = vec![u64::MAX; n];
        if !CommitRevealWeightsEnabled::<T>::get(netuid) {
            return blocks;
        }
        let mut note = |hotkey: &T::AccountId, block: u64| {
            let slot = Uids::<T>::get(netuid, hotkey).and_then(|uid| blocks.get_mut(usize::from(uid)));
            if let Some(slot) = slot {
                *slot = block.min(*slot);
            }
        };
        for (hotkey, queue) in WeightCommits::<T>::iter_prefix(index) {
            let oldest = queue.iter().find(|(_, epoch, ..)| !Self::is_expired(netuid, *epoch));
            if let Some((_, _, block, _)) = oldest {
                note(&hotkey, *block);
            }
        }
        for (epoch, queue) in TimelockedWeightCommits::<T>::iter_prefix(index) {
            if !Self::is_expired(netuid, epoch) {
                for (hotkey, block, ..) in &queue {
                    note(hotkey, *block);
                }
            }
        }
        blocks
    }

    /// Reveals the timelocked commits whose epoch has come, and drops older ones. Runs in each block, before the epoch.
    ///
    /// A commit waits for its round until its epoch ends. As on the public chain, no event reports a lost commit.
    pub(super) fn reveal_timelocked(netuid: NetUid) {
        let Some(due) = Self::commit_epoch(netuid).checked_sub(RevealPeriodEpochs::<T>::get(netuid)) else { return };
        for mecid in 0..MechanismCountCurrent::<T>::get(netuid) {
            let index = netuid.index(mecid);
            let epochs: Vec<u64> = TimelockedWeightCommits::<T>::iter_key_prefix(index).collect();
            for epoch in epochs.into_iter().filter(|epoch| *epoch <= due) {
                let mut commits = TimelockedWeightCommits::<T>::take(index, epoch);
                if epoch < due {
                    for (hotkey, block, _, round) in commits {
                        Self::log_drop(&hotkey, index, block, DropReason::RoundMissing(round));
                    }
                    continue;
                }
                commits.retain(|(hotkey, block, commit, round)| {
                    let Some(signature) = T::drand_signature(*round) else { return true };
                    match Self::apply_timelocked(hotkey, netuid, mecid, commit, &signature) {
                        Ok(()) => Self::deposit_event(Event::TimelockedWeightsRevealed(index, hotkey.clone())),
                        Err(reason) => Self::log_drop(hotkey, index, *block, reason),
                    }
                    false
                });
                if !commits.is_empty() {
                    TimelockedWeightCommits::<T>::insert(index, epoch, commits);
                }
            }
        }
    }

    /// Decrypts a commit and sets its weights.
    fn apply_timelocked(
        hotkey: &T::AccountId,
        netuid: NetUid,
        mecid: MechId,
        commit: &[u8],
        signature: &[u8],
    ) -> Result<(), DropReason> {
        let payload = beacon::decrypt(commit, signature).ok_or(DropReason::WrongBeacon)?;
        let (author, uids, values, version_key) =
            <(Vec<u8>, Vec<u16>, Vec<u16>, u64)>::decode(&mut payload.as_slice()).map_err(|_| DropReason::Malformed)?;
        // Otherwise a validator could submit a copy of another validator's commit.
        if author != hotkey.encode() {
            return Err(DropReason::WrongHotkey);
        }
        Self::do_set_weights(hotkey, netuid, mecid, &uids, &values, version_key)
            .map_err(|error| DropReason::Rejected(error.into()))
    }
}
