//! Decides when a working pod may be stopped for a release, or for the retry of a failed revision.

use std::time::Duration;

use crds::v1alpha1::{UpdateWindow, UpdatesSpec};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use sha2::{Digest as _, Sha256};

use super::assess::Assessment;
use super::facts::Facts;
use super::history::{Entry, Update};
use super::watchdog;
use crate::model::{images, pod_health};

/// Requeue delay while a revision is waiting for its retry.
pub(super) const RETRY_RECHECK: Duration = Duration::from_mins(1);
/// Number of epochs before the first retry of a revision that was rolled back. The pause doubles with each failure.
pub(super) const PAUSE_EPOCHS: u64 = 5;

/// Returns the digest with which the user approves a release: the image's digest, or a hash of all digests if there are
/// several.
pub(super) fn digest(updates: &[Update]) -> String {
    let digests: Vec<&str> = updates.iter().filter_map(|update| images::digest(&update.image)).collect();
    if let [only] = digests[..] {
        return only.to_owned();
    }
    format!("sha256:{}", hex::encode(Sha256::digest(digests.join(" "))))
}

pub(super) fn is_approved(spec: &UpdatesSpec, updates: &[Update]) -> bool {
    !spec.require_approval || spec.approved_digest == Some(digest(updates))
}

pub(super) fn is_in_window(facts: &Facts<'_>) -> bool {
    let Some(updates) = &facts.workload.spec.updates else { return true };
    let Some(window) = &updates.window else { return true };
    is_open(window, facts.now)
}

/// Returns the block after which the revision in `entry` may be retried, if its pause begins now.
pub(super) fn retry_block(facts: &Facts<'_>, entry: &Entry) -> u64 {
    facts.block().saturating_add(facts.epochs(pause_epochs(entry.failures)))
}

/// Returns the earliest block at which to retry a release that has just crashed. The cause is often temporary and
/// another crash only costs minutes, so one early retry precedes the usual pauses.
pub(super) fn retry_block_after_crash(facts: &Facts<'_>, failures: u32) -> u64 {
    let epochs = if failures <= 1 { 1 } else { pause_epochs(failures - 1) };
    facts.block().saturating_add(facts.epochs(epochs))
}

fn pause_epochs(failures: u32) -> u64 {
    PAUSE_EPOCHS.saturating_mul(2_u64.saturating_pow(failures.saturating_sub(1)))
}

/// Returns whether a revision that was rolled back should be tried again now. That is so once its pause has ended, or
/// earlier if the chain no longer accepts the version key of the old code.
pub(super) fn is_retry_due(facts: &Facts<'_>, assessment: &Assessment, entry: &Entry) -> bool {
    let Some(due) = entry.retry_block else { return false };
    if !facts.retries() || facts.chain.problem.is_some() || !is_in_window(facts) {
        return false;
    }
    if entry.change.has_release()
        && let Some(updates) = &facts.workload.spec.updates
        && !is_approved(updates, &entry.updates)
    {
        return false;
    }

    // Only a version key problem justifies an early retry. If the old code stops for another reason, the subnet owner's
    // API may be down. Both the trial and the rollback would then fail, leaving the bad revision running.
    let status = &assessment.watchdog;
    let has_stopped = watchdog::is_silent(facts, status)
        || watchdog::rejected_commit(facts, status).is_some()
        || facts.pod.is_some_and(|pod| pod_health::is_in_crash_loop(pod, facts.now));
    let is_refused =
        watchdog::is_version_refused(facts, status) || (watchdog::is_version_key_raised(status) && has_stopped);
    is_refused || facts.block() >= due
}

fn is_open(window: &UpdateWindow, now: Timestamp) -> bool {
    let now = now.to_zoned(TimeZone::UTC);
    let time = now.strftime("%H:%M").to_string();
    let opens = |day: jiff::civil::Weekday| {
        window.days.is_empty() || window.days.iter().any(|listed| *listed as i8 == day.to_monday_zero_offset())
    };
    let has_opened_today = opens(now.weekday()) && window.start <= time;
    if window.start < window.end {
        return has_opened_today && time < window.end;
    }
    // The window lasts past midnight.
    let is_open_since_yesterday = opens(now.weekday().previous()) && time < window.end;
    has_opened_today || is_open_since_yesterday
}
