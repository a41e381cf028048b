//! Decides when to revert a migration because its pod has not set weights or served requests.
//!
//! After a revert, the old validator may need as long as the pod to set its first weights. Each therefore gets half of
//! the time until the activity cutoff.

use std::time::{Duration, Instant};

use crds::v1alpha1::WorkloadStatus;
use crds::v1alpha1::problems::BLOCK_SECONDS;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::baseline::{Baseline, HotkeyState, Subject};
use super::record::Migration;
use super::worker::say;
use crate::cluster::kubectl::Kubectl;
use crate::cluster::workload::Workload;
use crate::host::processes::boot_time;

/// The minimum time that a validator's pod gets to set weights before the migration is reverted, even if the old
/// weights are about to expire. `--revert-after` overrides it.
const VALIDATOR_MIN: Duration = Duration::from_mins(20);
/// The default time that a miner's pod gets to start serving before the migration is reverted. A miner has no activity
/// cutoff, but loses rank with each unanswered request.
const MINER: Duration = Duration::from_hours(1);
/// The interval between chain reads after the deadline.
const READ_INTERVAL: Duration = Duration::from_mins(1);
/// The number of consecutive failed chain reads, after the deadline, at which the migration is reverted. The pod's
/// endpoint may be at fault, and the old validator may use a different one.
const FAILED_READS_MAX: u32 = 10;

/// The time and the block by which the pod must work, or the migration is reverted. Both must have passed, so that a
/// chain halt does not count against the pod.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Deadline {
    pub(super) time: Timestamp,
    block: u64,
}

impl Deadline {
    /// Computes the deadline. Returns `None` if `revert_after` is zero, or if it is unset and the old validator or
    /// miner was not working either.
    pub(super) fn new(hotkey_state: &HotkeyState, is_validator: bool, revert_after: Option<Duration>) -> Option<Self> {
        let duration = match revert_after {
            Some(duration) => duration,
            None if is_validator => {
                let expiry = hotkey_state.oldest_update()?.saturating_add(hotkey_state.lifetime());
                let seconds = expiry.saturating_sub(hotkey_state.block).saturating_mul(BLOCK_SECONDS);
                Duration::from_secs(seconds / 2).max(VALIDATOR_MIN)
            }
            None if hotkey_state.has_axon => MINER,
            None => return None,
        };
        Self::after(Timestamp::now(), hotkey_state.block, duration)
    }

    /// Returns the deadline that lies `duration` after `time` and `block`, or `None` if `duration` is zero or too long.
    pub(super) fn after(time: Timestamp, block: u64, duration: Duration) -> Option<Self> {
        if duration.is_zero() {
            return None;
        }
        Some(Self { time: time.checked_add(duration).ok()?, block: block + duration.as_secs() / BLOCK_SECONDS })
    }

    /// Returns whether the deadline's time has passed. The block is checked separately, by [`excuse`].
    pub(super) fn has_passed(self) -> bool {
        Timestamp::now() >= self.time
    }
}

/// Returns whether this server has rebooted during the migration, and the pod has not had its full time since. After a
/// revert, the old validator would have to warm up from the beginning too.
fn is_extended_by_reboot(baseline: &Baseline, booted: Timestamp, now: Timestamp) -> bool {
    let Some(deadline) = baseline.deadline else { return false };
    booted > baseline.time && now.duration_since(booted) < deadline.time.duration_since(baseline.time)
}

/// Returns the reason to keep waiting for a pod whose deadline has passed, if there is one.
fn excuse(baseline: &Baseline, now: &HotkeyState, status: &WorkloadStatus) -> Option<&'static str> {
    if now.mechanisms.is_empty() {
        return Some("the hotkey has no UID");
    }
    if now.block < baseline.deadline?.block {
        return Some("the chain is lagging or has halted");
    }
    if !baseline.subject.is_validator {
        return None;
    }
    if !now.has_permit {
        return Some("the hotkey has no validator permit");
    }
    if has_pending_commit(baseline, now, status) {
        return Some("the pod has committed weights, which are not confirmed yet");
    }
    None
}

/// Returns whether the pod has recently committed weights, and the chain has rejected none of its commits.
fn has_pending_commit(baseline: &Baseline, now: &HotkeyState, status: &WorkloadStatus) -> bool {
    let watchdog = status.watchdog.clone().unwrap_or_default();
    let started = watchdog.started_block.unwrap_or(baseline.block);
    let is_recent = |block: u64| block > started && now.block.saturating_sub(block) < now.age_limit;

    // Another program with the same hotkey may serve the other mechanisms.
    let mut served = now.numbered().filter(|(number, _)| watchdog.serves(*number));
    let has_committed = served.any(|(_, mechanism)| mechanism.last_update.is_some_and(is_recent));

    // Only rejections count. A weight commit that merely expired says nothing about the next one.
    let mut lost_commits = status.lost_commits.iter().filter(|commit| watchdog.serves(commit.mechanism));
    let is_rejected = lost_commits.any(|commit| commit.block > started && commit.reason.is_some());

    has_committed && !is_rejected
}

/// Tracks whether the pod has missed its deadline for setting weights or serving requests. To save calls, the chain is
/// only read after the deadline. The exception is a migration without a [`Baseline`], which is read at once.
#[derive(Default)]
pub(super) struct Watch {
    last_read: Option<Instant>,
    failed_reads: u32,
    /// The reason to keep waiting that was last printed.
    excuse: Option<&'static str>,
}

impl Watch {
    /// Returns whether the deadline has passed, and there is no reason to keep waiting for the pod:
    ///
    /// 1. Returns `false` if the chain was read less than [`READ_INTERVAL`] ago.
    /// 2. If the migration has no baseline, and so no deadline, tries to read one and returns `false`.
    /// 3. Once the deadline has passed, and no reboot extends it, reads the chain. Only [`FAILED_READS_MAX`] failed
    ///    reads in a row count against the pod.
    /// 4. Looks for a reason to keep waiting, and prints it if it has changed.
    pub(super) fn is_overdue(
        &mut self,
        kubectl: &Kubectl,
        record: &mut Migration,
        workload: Option<&Workload>,
    ) -> bool {
        if self.last_read.is_some_and(|time| time.elapsed() < READ_INTERVAL) {
            return false;
        }

        let Some(baseline) = &record.baseline else {
            // A record of format version 1 has no baseline. The pod has not set weights yet, so the chain
            // still shows the old validator's.
            self.last_read = Some(Instant::now());
            if let Some(workload) = workload
                && let Some(subject) = Subject::of(workload)
            {
                record.baseline = Baseline::read(kubectl, subject, None).ok();
            }
            return false;
        };
        if !baseline.deadline.is_some_and(Deadline::has_passed) {
            return false;
        }

        self.last_read = Some(Instant::now());
        if boot_time().is_some_and(|booted| is_extended_by_reboot(baseline, booted, Timestamp::now())) {
            self.keep_waiting("the server has rebooted, and the pod's time counts from then");
            return false;
        }
        let now = match baseline.subject.read(kubectl) {
            Ok(now) => now,
            Err(error) => {
                say(&format!("warning: the deadline has passed, and the chain cannot be read: {error:#}"));
                self.failed_reads += 1;
                // Without the API server, a revert would only stop a pod that may have worked all along.
                return self.failed_reads >= FAILED_READS_MAX && workload.is_some();
            }
        };
        self.failed_reads = 0;

        let status = workload.map_or_default(|workload| workload.status.clone());
        let Some(reason) = excuse(baseline, &now, &status) else { return true };
        self.keep_waiting(reason);
        false
    }

    fn keep_waiting(&mut self, reason: &'static str) {
        if self.excuse != Some(reason) {
            self.excuse = Some(reason);
            say(&format!("The deadline has passed, but the migration is not reverted yet, because {reason}."));
        }
    }
}

#[cfg(test)]
mod simulation;

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::migrate::adopt::baseline::Mechanism;

    fn hotkey_state(block: u64, last_update: Option<u64>) -> HotkeyState {
        let mechanisms = vec![Mechanism { last_update, ..Mechanism::default() }];
        HotkeyState { block, age_limit: 2500, has_permit: true, has_axon: false, mechanisms }
    }

    #[test]
    fn pod_gets_half_of_the_time_until_the_cutoff() {
        let block = |last_update, hours: Option<u64>| {
            Deadline::new(&hotkey_state(10_000, last_update), true, hours.map(Duration::from_hours))
                .map(|one| one.block)
        };
        assert_eq!([Some(9800), Some(5001), None].map(|last| block(last, None)), [Some(12_400), Some(10_100), None]);
        assert_eq!([0, 1].map(|hours| block(Some(9800), Some(hours))), [None, Some(10_300)]);
    }

    #[test]
    fn pod_gets_its_full_time_again_after_a_reboot() {
        let hour = |number: i64| Timestamp::from_second(number * 3600).unwrap();
        let subject = Subject { network: String::new(), netuid: 7, hotkey: String::new(), is_validator: true };
        let deadline = Deadline::after(hour(10), 0, Duration::from_hours(8));
        let baseline = Baseline { subject, time: hour(10), block: 0, weights: Vec::new(), deadline };
        let is_extended = |(booted, now)| is_extended_by_reboot(&baseline, hour(booted), hour(now));
        assert_eq!([(9, 18), (17, 18), (17, 24), (17, 25)].map(is_extended), [false, true, true, false]);
    }

    #[test]
    fn revert_is_skipped_only_for_a_commit_or_if_the_old_validator_would_fail_too() {
        let subject = Subject { network: String::new(), netuid: 7, hotkey: String::new(), is_validator: true };
        let deadline = Deadline::new(&hotkey_state(10_000, Some(9800)), true, None);
        let baseline = Baseline { subject, time: Timestamp::now(), block: 10_000, weights: Vec::new(), deadline };
        let silent = hotkey_state(12_400, Some(9800));
        let rejected =
            json!([{ "mechanism": 0, "block": 11_000, "reason": "IncorrectWeightVersionKey", "message": "" }]);
        for (now, lost, expected) in [
            (silent.clone(), json!([]), "revert"),
            (hotkey_state(12_400, Some(10_002)), json!([]), "revert"),
            (hotkey_state(12_400, Some(12_300)), json!([]), "committed"),
            (hotkey_state(12_400, Some(12_300)), rejected, "revert"),
            (hotkey_state(14_900, Some(12_300)), json!([]), "revert"),
            (hotkey_state(11_000, Some(9800)), json!([]), "halted"),
            (HotkeyState { has_permit: false, ..silent.clone() }, json!([]), "permit"),
            (HotkeyState { mechanisms: Vec::new(), ..silent }, json!([]), "UID"),
        ] {
            let status = json!({ "watchdog": { "startedBlock": 10_005 }, "lostCommits": lost });
            let found = excuse(&baseline, &now, &serde_json::from_value(status).unwrap()).unwrap_or("revert");
            assert!(found.contains(expected), "{found} at block {}, not {expected}", now.block);
        }
    }
}
