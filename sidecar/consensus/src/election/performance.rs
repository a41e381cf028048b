//! Detects members that perform badly. A member with a fault, such as a slow disk, campaigns last in its tier.
//!
//! The leader decides which members have faults. Each heartbeat reply contains the member's flush counters, and each
//! heartbeat contains the faults of all members. The followers therefore know the campaign order when the leader fails,
//! and the next leader starts from the same verdicts.
//!
//! Faults are not written to the log, because they affect neither safety nor membership. A member that lies about
//! its disk can only choose between its usual rank and a lower one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::types::performance::Flushes;
use crate::types::type_config::NodeId;

/// Period over which flush times are averaged. A period without flushes is ignored, but a flush that hangs counts.
pub(crate) const PERIOD: Duration = Duration::from_secs(10);
/// Mean flush time up to which a disk never counts as slow, because clients hardly notice the difference.
const FLUSH_FLOOR: Duration = Duration::from_millis(50);
/// Factor by which a member's mean flush time must exceed the median of the other voters for its disk to be slow.
const SLOW_FACTOR: u32 = 4;
/// Consecutive slow periods after which a disk counts as slow: two minutes. A backup or a download on the same disk
/// often takes a minute.
const PERIODS_TO_FALL: u32 = 12;
/// Number of consecutive fast periods after which a slow disk counts as fast again: ten minutes, so that the leadership
/// does not move back and forth.
const PERIODS_TO_RISE: u32 = 60;

/// Finds slow disks.
#[derive(Debug, Default)]
pub(crate) struct DiskJudge {
    /// Each member's flush counters at the start of the current period.
    earlier: BTreeMap<NodeId, Flushes>,
    /// Number of consecutive periods in which a disk's flush times have contradicted its current verdict (slow or
    /// fast).
    contradictions: BTreeMap<NodeId, u32>,
}

impl DiskJudge {
    /// Ends a period, and returns the members whose disks count as slow. `slow` is the previous result.
    pub(crate) fn judge(
        &mut self,
        flushes: BTreeMap<NodeId, Flushes>,
        voters: &BTreeSet<NodeId>,
        mut slow: BTreeSet<NodeId>,
    ) -> BTreeSet<NodeId> {
        let mean = |(id, now): (&NodeId, &Flushes)| Some((*id, now.mean_since(*self.earlier.get(id)?)?));
        let means: BTreeMap<NodeId, Duration> = flushes.iter().filter_map(mean).collect();
        self.contradictions.retain(|id, _| flushes.contains_key(id));
        self.earlier = flushes;
        for (id, mean) in &means {
            let others = means.iter().filter(|(other, _)| *other != id && voters.contains(other));
            let mut others: Vec<Duration> = others.map(|(_, mean)| *mean).collect();
            others.sort();
            // With two middle values, use the slower one. A member is then slow only if a majority is faster.
            let Some(median) = others.get(others.len() / 2) else { continue };
            let is_slow = *mean > FLUSH_FLOOR && *mean > median.saturating_mul(SLOW_FACTOR);
            let contradictions = self.contradictions.entry(*id).or_default();
            *contradictions = if is_slow == slow.contains(id) { 0 } else { *contradictions + 1 };
            if is_slow && *contradictions >= PERIODS_TO_FALL {
                slow.insert(*id);
                *contradictions = 0;
            } else if *contradictions >= PERIODS_TO_RISE {
                slow.remove(id);
                *contradictions = 0;
            }
        }
        slow
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    /// Three voters.
    #[derive(Default)]
    struct Group {
        judge: DiskJudge,
        flushes: BTreeMap<NodeId, Flushes>,
        slow: BTreeSet<NodeId>,
    }

    impl Group {
        /// Lets periods pass in which each member has ten flushes of this time, or none for 0. Returns the slow members.
        fn pass(&mut self, periods: u32, flush_ms: [u64; 3]) -> Vec<NodeId> {
            for _ in 0..periods {
                for (id, ms) in (1..).zip(flush_ms) {
                    let flushes = self.flushes.entry(id).or_default();
                    flushes.count += if ms == 0 { 0 } else { 10 };
                    flushes.time_us += 10_000 * ms;
                }
                self.slow = self.judge.judge(self.flushes.clone(), &[1, 2, 3].into(), std::mem::take(&mut self.slow));
            }
            self.slow.iter().copied().collect()
        }
    }

    #[test]
    fn disk_is_slow_after_two_minutes_and_fast_after_ten() {
        let mut group = Group::default();
        assert!(group.pass(12, [200, 5, 5]).is_empty());
        assert_eq!(group.pass(1, [200, 5, 5]), [1]);
        assert_eq!(group.pass(500, [0, 0, 0]), [1], "an idle group keeps its verdicts");
        assert_eq!(group.pass(59, [5, 5, 5]), [1]);
        assert!(group.pass(1, [5, 5, 5]).is_empty());
    }

    #[test]
    fn flush_that_never_ends_is_slow() {
        let mut group = Group::default();
        for _ in 0..=PERIODS_TO_FALL {
            let hanging = group.flushes.entry(1).or_default();
            *hanging = hanging.with_time(PERIOD);
            group.pass(1, [0, 5, 5]);
        }
        assert_eq!(group.slow, [1].into());
    }

    #[test]
    fn slow_disk_is_above_the_floor_and_far_behind_the_others() {
        for flush_ms in [[45, 1, 1], [200, 60, 60], [200, 200, 200], [200, 200, 5], [200, 0, 0]] {
            assert!(Group::default().pass(100, flush_ms).is_empty(), "{flush_ms:?}");
        }
    }

    /// Only a verdict changes the ranking, so the leader stays.
    #[test]
    fn day_of_ordinary_noise_changes_no_verdict() {
        for seed in 0..20 {
            let (mut random, mut group) = (StdRng::seed_from_u64(seed), Group::default());
            let mut periods = 0;
            while periods < 24 * 360 {
                let usual: [u64; 3] = [random.random_range(1..40), random.random_range(1..10), 1];
                // Up to 90 seconds of other work on one disk, or an hour of it on storage that all members share.
                let (length, mut busy) = (random.random_range(1..=9), usual);
                busy[random.random_range(0..3)] = random.random_range(100..2000);
                let shared = [(); 3].map(|()| random.random_range(100..300));
                let (length, busy) = if random.random_ratio(1, 50) { (360, shared) } else { (length, busy) };
                let calm = random.random_range(1..60);
                for flush_ms in std::iter::repeat_n(busy, length).chain(std::iter::repeat_n(usual, calm)) {
                    assert!(group.pass(1, flush_ms).is_empty(), "seed {seed}");
                    periods += 1;
                }
            }
        }
    }
}
