//! Reveals of timelocked weights.

use codec::Encode;

use super::*;
use crate::beacon::{self, tests::encrypt};
use crate::pallets::drand::{BeaconConfig, LastStoredRound, OldestStoredRound, Pulses};
use crate::runtime::{Drand, RuntimeEvent};

const ROUND: u64 = 77;

fn with_commit_reveal(run: impl FnOnce()) {
    with_subnet(|| {
        CommitRevealWeightsEnabled::<Runtime>::insert(NET, true);
        WeightsSetRateLimit::<Runtime>::insert(NET, 100);
        go_to(2);
        run();
    });
}

/// The whole weight on one UID, encrypted as a client does.
fn sealed(author: &str, uid: u16, round: u64) -> Vec<u8> {
    let payload = (id(author).encode(), vec![uid], vec![1u16], 0u64).encode();
    encrypt(&BeaconConfig::<Runtime>::get().public_key, round, &payload)
}

fn commit(name: &str, mecid: MechId, bytes: Vec<u8>, round: u64) {
    assert_ok!(Subtensor::commit_timelocked_mechanism_weights(
        by(name),
        NET,
        mecid,
        bytes.try_into().unwrap(),
        round,
        4
    ));
}

fn revealed() -> Vec<(NetUidStorageIndex, AccountId)> {
    let reveal = |event| match event {
        RuntimeEvent::SubtensorModule(Event::TimelockedWeightsRevealed(index, hotkey)) => Some((index, hotkey)),
        _ => None,
    };
    System::events().into_iter().filter_map(|record| reveal(record.event)).collect()
}

fn waiting() -> usize {
    TimelockedWeightCommits::<Runtime>::iter_values().map(|commits| commits.len()).sum()
}

#[test]
fn weights_are_revealed_before_the_epoch_that_uses_them() {
    with_commit_reveal(|| {
        commit("Val", 0, sealed("Val", 2, ROUND), ROUND);
        LastStoredRound::<Runtime>::put(ROUND);
        go_to(9);
        assert_eq!((waiting(), revealed()), (1, vec![]));
        go_to(10);
        assert_eq!((waiting(), revealed()), (0, vec![(NET.index(0), id("Val"))]));
        assert_eq!(Incentive::<Runtime>::get(NET.index(0)), [0, 0, 65_535]);
        assert_eq!(LastUpdate::<Runtime>::get(NET.index(0))[0], 2, "the block of the commit");
        assert_eq!(Pulses::<Runtime>::get(ROUND).unwrap().signature.into_inner(), beacon::sign(ROUND));
    });
}

#[test]
fn commit_waits_for_its_round_until_its_epoch_ends() {
    with_commit_reveal(|| {
        RevealPeriodEpochs::<Runtime>::insert(NET, 2);
        commit("Val", 0, sealed("Val", 2, ROUND), ROUND);
        commit("Two", 0, sealed("Two", 2, ROUND + 1), ROUND + 1);
        go_to(28);
        assert_eq!(waiting(), 2);
        LastStoredRound::<Runtime>::put(ROUND);
        go_to(29);
        assert_eq!(waiting(), 1);
        LastStoredRound::<Runtime>::put(ROUND + 1);
        go_to(30);
        assert_eq!((waiting(), revealed()), (0, vec![(NET.index(0), id("Val"))]));
    });
}

#[test]
fn round_of_a_client_arrives_in_time_with_short_blocks_and_tempos() {
    // Epochs start in the blocks 5 and 10. A commit in block 5 belongs to the second one.
    for (block_ms, best, reveal_block) in [(100, 3, 5), (100, 4, 10), (250, 3, 5), (250, 5, 10), (12_000, 3, 5)] {
        // The round begins exactly with the block that the client aims at, or ends with it.
        for phase_ms in [0, 2999] {
            let aim_ms = u64::from(beacon::GENESIS_SECONDS) * 1000 + ROUND * 3000 + phase_ms;
            with_commit_reveal(|| {
                Tempo::<Runtime>::insert(NET, 5);
                for block in 3..reveal_block + 5 {
                    go_to(block);
                    if block == best + 1 {
                        commit("Val", 0, sealed("Val", 2, ROUND), ROUND);
                    }
                    Drand::import_rounds(aim_ms + u64::from(block) * block_ms - u64::from(reveal_block + 3) * block_ms);
                }
                assert_eq!(revealed().len(), 1, "{block_ms} {best} {phase_ms}");
            });
        }
    }
}

#[test]
fn each_mechanism_reveals_its_own_commits() {
    with_commit_reveal(|| {
        MechanismCountCurrent::<Runtime>::insert(NET, 2);
        commit("Val", 1, sealed("Val", 2, ROUND), ROUND);
        LastStoredRound::<Runtime>::put(ROUND);
        go_to(10);
        assert_eq!(revealed(), [(NET.index(1), id("Val"))]);
        assert_eq!(Weights::<Runtime>::get(NET.index(1), 0), [(2, 65_535)]);
        assert_eq!(Weights::<Runtime>::get(NET.index(0), 0), []);
    });
}

#[test]
fn bad_commits_are_dropped_and_do_not_stop_later_ones() {
    with_commit_reveal(|| {
        WeightsSetRateLimit::<Runtime>::insert(NET, 0);
        let not_weights = encrypt(&beacon::public_key(), ROUND, b"text");
        let (copied, unknown_uid, other_round) =
            (sealed("Val", 2, ROUND), sealed("Two", 9, ROUND), sealed("Two", 2, 5));
        for bytes in [vec![1, 2, 3], not_weights, copied, unknown_uid, other_round] {
            commit("Two", 0, bytes, ROUND);
        }
        commit("Val", 0, sealed("Val", 2, ROUND), ROUND);
        LastStoredRound::<Runtime>::put(ROUND);
        go_to(10);
        assert_eq!((waiting(), revealed()), (0, vec![(NET.index(0), id("Val"))]));
        assert_eq!(Weights::<Runtime>::get(NET.index(0), 1), []);
    });
}

#[test]
fn old_pulses_leave_the_state() {
    with_subnet(|| {
        for round in [1, 900, 1000] {
            LastStoredRound::<Runtime>::put(round);
            assert!(Runtime::drand_signature(round).is_some());
        }
        assert_eq!((Pulses::<Runtime>::iter_keys().count(), OldestStoredRound::<Runtime>::get()), (2, 900));
    });
}
