//! Tracks which validators a miner answers, without doing any I/O. Consensus is weighted by stake, so one validator can
//! matter more than all others together.

use std::collections::HashMap;

use sidecar_util::Uid;
use sidecar_util::http::UnservedStake;

/// How long after its last request a validator still counts as querying this miner.
const CALLER_TTL_S: u64 = 24 * 3600;
/// Minimum time for which a validator's requests must keep failing before it counts as unserved, so that brief faults
/// are ignored.
const FAILING_MIN_S: u64 = 5 * 60;
/// Minimum number of consecutive failed requests for a validator that has never been answered to count as unserved.
const MISSES_MIN: u32 = 3;
/// Minimum number of consecutive failed requests for a previously answered validator to count as unserved.
const MISSES_AFTER_ANSWER_MIN: u32 = 10;
/// Minimum percentage of all validator stake that the unserved validators must hold. Otherwise, blacklisting small
/// validators would raise a warning whenever they are the first to query a new pod.
const STAKE_PERCENT_MIN: u128 = 10;

#[derive(Debug, Default)]
struct Caller {
    was_answered: bool,
    last_s: u64,
    /// The number of failed or refused requests since the last answer.
    misses: u32,
    /// When the first request since the last answer failed or was refused.
    first_miss_s: u64,
    /// The result of the most recent failed or refused request.
    result: String,
}

impl Caller {
    fn is_unserved(&self) -> bool {
        let needed = if self.was_answered { MISSES_AFTER_ANSWER_MIN } else { MISSES_MIN };
        self.misses >= needed && self.last_s >= self.first_miss_s + FAILING_MIN_S
    }
}

/// The request history of each validator that has queried this miner. It has at most one entry for each UID of the
/// subnet.
#[derive(Debug, Default)]
pub(super) struct Callers(HashMap<Uid, Caller>);

impl Callers {
    pub(super) fn was_answered(&self, validator: Uid) -> bool {
        self.0.get(&validator).is_some_and(|caller| caller.was_answered)
    }

    pub(super) fn note_answer(&mut self, validator: Uid, now_s: u64) {
        self.0.insert(validator, Caller { was_answered: true, last_s: now_s, ..Caller::default() });
    }

    pub(super) fn note_miss(&mut self, validator: Uid, result: &str, now_s: u64) {
        let caller = self.0.entry(validator).or_default();
        if caller.misses == 0 {
            caller.first_miss_s = now_s;
        }
        caller.misses = caller.misses.saturating_add(1);
        caller.last_s = now_s;
        caller.result = result.into();
    }

    /// Returns the unserved share of the stake that queries this miner. Returns `None` if at least half of that stake
    /// is served, or if the unserved stake is below `STAKE_PERCENT_MIN`. `stakes` lists all validators of the subnet.
    pub(super) fn unserved(&self, stakes: &[(Uid, u64)], now_s: u64) -> Option<UnservedStake> {
        let (mut all, mut asking, mut unserved) = (0, 0, Vec::new());
        for (uid, stake) in stakes {
            let stake = u128::from(*stake);
            all += stake;
            if let Some(caller) = self.0.get(uid).filter(|caller| now_s < caller.last_s + CALLER_TTL_S) {
                asking += stake;
                if caller.is_unserved() {
                    unserved.push((stake, &caller.result));
                }
            }
        }
        let lost: u128 = unserved.iter().map(|(stake, _)| stake).sum();
        if lost * 2 <= asking || lost * 100 < all * STAKE_PERCENT_MIN {
            return None;
        }
        let (_, result) = unserved.into_iter().max()?;
        Some(UnservedStake { percent: u8::try_from(lost * 100 / asking).ok()?, result: result.clone() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STAKES: [(Uid, u64); 3] = [(Uid(0), 91), (Uid(1), 9), (Uid(2), 200)];

    fn percent_after(answered: u16, missed: u16, times: impl Iterator<Item = u64>) -> Option<u8> {
        let mut callers = Callers::default();
        callers.note_answer(Uid(answered), 0);
        times.for_each(|time| callers.note_miss(Uid(missed), "500", time));
        assert_eq!(callers.unserved(&STAKES, 2 * CALLER_TTL_S), None, "nobody asks any more");
        callers.unserved(&STAKES, 3600).map(|unserved| unserved.percent)
    }

    #[test]
    fn failing_most_of_the_stake_that_asks_is_reported() {
        assert_eq!(percent_after(1, 0, (0..=300).step_by(150)), Some(91));
        assert_eq!(percent_after(0, 0, (0..600).step_by(60)), Some(100));
    }

    #[test]
    fn small_validators_and_short_faults_are_not_reported() {
        assert_eq!(percent_after(2, 0, 0..600), None, "a larger one is served");
        assert_eq!(percent_after(1, 1, 0..600), None, "the large ones have not asked yet");
        assert_eq!(percent_after(0, 0, 0..200), None, "a short fault");
        assert_eq!(percent_after(0, 0, (0..3000).step_by(1000)), None, "bad luck");
    }
}
