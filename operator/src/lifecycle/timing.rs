//! When a working pod may be stopped for a release, or for another try of a failed revision.

use std::time::Duration;

use crds::v1alpha1::{Proof, UpdateWindow, UpdatesSpec};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use sha2::{Digest as _, Sha256};

use super::assess::Assessment;
use super::facts::Facts;
use super::history::{Entry, Update};
use super::{deadline, watchdog};
use crate::model::{images, pod_health};

/// Requeue delay of a node with a revision that waits for its next try.
pub(super) const RETRY_RECHECK: Duration = Duration::from_mins(1);
/// The first pause after a rollback. It doubles with each failure.
pub(super) const PAUSE_EPOCHS: u64 = 5;
/// Weights are fresh for an eighth of an epoch, and at least for the blocks that the operator may need to see them.
const FRESH_BLOCKS_MIN: u64 = 10;
/// This long before the end of the window, nothing waits for weights any more. Two reconciles fall into that time.
const WINDOW_END: Duration = Duration::from_mins(2);

/// The digest that approves a release: that of its image, or a hash of all its digests.
pub(super) fn digest(updates: &[Update]) -> String {
    match updates.iter().filter_map(|update| images::digest(&update.image)).collect::<Vec<_>>()[..] {
        [one] => one.to_owned(),
        ref several => format!("sha256:{}", hex::encode(Sha256::digest(several.join(" ")))),
    }
}

pub(super) fn is_approved(spec: &UpdatesSpec, updates: &[Update]) -> bool {
    !spec.require_approval || spec.approved_digest == Some(digest(updates))
}

pub(super) fn is_in_window(facts: &Facts<'_>, time: Timestamp) -> bool {
    facts.node.spec.updates.as_ref().and_then(|spec| spec.window.as_ref()).is_none_or(|window| is_open(window, time))
}

/// The longest wait for the next weights, in blocks.
pub(super) fn wait_max(facts: &Facts<'_>, assessment: &Assessment) -> u64 {
    assessment.watchdog.interval_blocks.or(facts.metagraph().map(deadline::period)).unwrap_or(0)
}

/// Whether a working pod has stopped working, so that there is nothing to wait for.
fn has_stopped(facts: &Facts<'_>, assessment: &Assessment) -> bool {
    let status = &assessment.watchdog;
    if status.hindrance.is_some() {
        return false;
    }
    let is_silent = facts.metagraph().zip(status.counting_since_block).is_some_and(|(metagraph, since)| {
        let since = since.max(status.newest_weights_block.unwrap_or(0));
        metagraph.block > since + deadline::trial(metagraph, status, since)
    });
    (assessment.required == Proof::Weights && is_silent)
        || facts.pod.is_some_and(|pod| pod_health::is_in_crash_loop(pod, facts.now))
        || watchdog::is_version_refused(facts, status)
        || watchdog::rejected_commit(facts, status).is_some()
}

/// Whether a working pod should set its next weights first, which leaves the new pod a whole interval.
pub(super) fn awaits_weights(facts: &Facts<'_>, assessment: &Assessment) -> bool {
    let status = &assessment.watchdog;
    let is_fresh = facts.metagraph().zip(status.newest_weights_block).is_some_and(|(metagraph, newest)| {
        metagraph.block <= newest + FRESH_BLOCKS_MIN.max(deadline::period(metagraph) / 8)
    });
    // The trial needs the usual time between weights.
    let is_good_moment = is_fresh && status.interval_blocks.is_some() && facts.chain.problem.is_none();
    assessment.required == Proof::Weights
        && !is_good_moment
        && !has_stopped(facts, assessment)
        && !watchdog::is_version_key_raised(status)
        && is_in_window(facts, facts.now + WINDOW_END)
}

/// The end of the pause that begins now.
pub(super) fn retry_block(facts: &Facts<'_>, entry: &Entry) -> u64 {
    let epochs = PAUSE_EPOCHS.saturating_mul(2_u64.saturating_pow(entry.failures.saturating_sub(1)));
    facts.block().saturating_add(epochs.saturating_mul(facts.metagraph().map_or(0, deadline::period)))
}

pub(super) fn is_retry_due(facts: &Facts<'_>, assessment: &Assessment, entry: &Entry) -> bool {
    let (spec, Some(due)) = (&facts.node.spec, entry.retry_block) else { return false };
    let lacks_approval =
        entry.change.has_release() && spec.updates.as_ref().is_some_and(|spec| !is_approved(spec, &entry.updates));
    let can_be_judged = facts.chain.problem.is_none();
    if !facts.retries() || lacks_approval || !can_be_judged || !is_in_window(facts, facts.now) {
        return false;
    }
    let wait = if awaits_weights(facts, assessment) { wait_max(facts, assessment) } else { 0 };
    // Any other stop can be an outage of the owner's API. Trial and rollback would both fail in it, and the bad revision would stay.
    let is_refused = watchdog::is_version_refused(facts, &assessment.watchdog)
        || (watchdog::is_version_key_raised(&assessment.watchdog) && has_stopped(facts, assessment));
    is_refused || facts.block() >= due.saturating_add(wait)
}

fn is_open(window: &UpdateWindow, now: Timestamp) -> bool {
    let now = now.to_zoned(TimeZone::UTC);
    let time = now.strftime("%H:%M").to_string();
    let opens = |day: jiff::civil::Weekday| {
        window.days.is_empty() || window.days.iter().any(|listed| *listed as i8 == day.to_monday_zero_offset())
    };
    let (today, yesterday) = (opens(now.weekday()), opens(now.weekday().previous()));
    if window.start < window.end {
        today && window.start <= time && time < window.end
    } else {
        (today && window.start <= time) || (yesterday && time < window.end)
    }
}
