//! Records the sidecar's request counts in a miner's status, and detects when the miner answers a smaller share of
//! requests than it usually does. Pure.
//!
//! Such a drop is called a *loss*. A *period* holds the requests counted between two updates of the status, by result.
//! A *sample* is a run of consecutive periods with enough requests to be judged.

use crds::v1alpha1::RequestsStatus;
use crds::v1alpha1::requests::{Counts, Period, RequestLoss, Share};
use jiff::{SignedDuration, Timestamp};
use sidecar_util::http::{self, request_result as result};

use crate::model::conditions::whole_seconds;

/// Minimum time between updates of the request counts in the status, so that a busy miner does not cause a status write
/// for every request.
pub(super) const STEP: SignedDuration = SignedDuration::from_mins(2);
const HOUR: SignedDuration = SignedDuration::from_hours(1);
const DAY: SignedDuration = SignedDuration::from_hours(24);
const WEEK: SignedDuration = SignedDuration::from_hours(7 * 24);

/// How many consecutive samples must have too few answers before a loss is reported. A sample is a batch of a miner's
/// requests, and only ends at a status update, so a short fault spoils at most two samples.
const SAMPLES: usize = 3;
/// Minimum number of requests in a sample.
const SAMPLE_REQUESTS: u32 = 10;
/// Minimum number of requests that is needed to establish the usual share of answers.
const USUAL_REQUESTS_MIN: u32 = 20;
/// How far the share of answered requests (from 0 to 1) must fall below the usual share for a sample to count as bad.
const WORSE: f64 = 0.3;
/// How close the share of answered requests must come to the usual share again for a reported loss to end.
const RECOVERED: f64 = 0.15;
/// Minimum time since a miner's last answer before it can be reported as no longer answering, however few requests it
/// receives.
const SILENT_AFTER: SignedDuration = SignedDuration::from_hours(6);

/// Adds a period with the requests that the sidecar has counted since the last one. Returns whether a period was added.
///
/// 1. Stops if the last period is more recent than [`STEP`].
/// 2. Subtracts the totals in `status.seen` from the sidecar's totals, and stops if no request is new.
/// 3. Appends the new period, merges old ones, and stores the sidecar's totals for the next call.
/// 4. Starts, updates or ends the loss.
pub(crate) fn count(status: &mut RequestsStatus, seen: &http::RequestsStatus, now: Timestamp) -> bool {
    let mut periods = Period::parse_all(&status.results);
    let Ok(started_s) = i64::try_from(seen.started_s) else { return false };
    let Ok(started) = Timestamp::from_second(started_s) else { return false };
    if periods.last().is_some_and(|last| now < last.time + STEP) {
        return false;
    }

    // A sidecar with another start time has restarted, and counts from zero.
    let previous_totals = match Period::parse_all(&status.seen).pop() {
        Some(previous) if previous.time == started => previous.counts,
        _ => Counts::default(),
    };
    let mut totals = Counts::default();
    let mut added = Counts::default();
    for (name, count) in &seen.results {
        totals.add(name, *count);
        added.add(name, totals.get(name).saturating_sub(previous_totals.get(name)));
    }
    if added.is_empty() {
        return false;
    }

    periods.push(Period { time: whole_seconds(now).0, counts: added });
    let periods = merged(periods, now);
    status.results = Period::print_all(&periods);
    status.seen = Period::print_all(&[Period { time: started, counts: totals }]);

    status.loss = current_loss(status.loss.take(), &periods, now);
    true
}

/// Clears the warning that a miner answers too few requests, if the miner has not received a verified request for a
/// day.
pub(super) fn expire(status: &mut RequestsStatus, now: Timestamp) {
    if status.loss.is_some() && verified(&status.since(now - DAY)) == 0 {
        status.loss = None;
    }
}

/// Merges request counts older than an hour into one period per hour, and those older than a day into one per day.
/// Drops counts older than a week, which leaves at most 64 periods.
fn merged(periods: Vec<Period>, now: Timestamp) -> Vec<Period> {
    let mut kept: Vec<Period> = Vec::new();
    for period in periods.into_iter().filter(|period| period.time > now - WEEK) {
        match kept.last_mut() {
            Some(last) if should_merge(last, &period, now) => {
                last.counts.merge(&period.counts);
                last.time = period.time;
            }
            _ => kept.push(period),
        }
    }
    kept
}

/// Returns whether two periods are in the same hour and over an hour old, or on the same day and over a day old.
fn should_merge(earlier: &Period, later: &Period, now: Timestamp) -> bool {
    [HOUR, DAY].into_iter().any(|unit| {
        let is_old_enough = later.time <= now - unit;
        let is_same_unit = earlier.time.as_second() / unit.as_secs() == later.time.as_second() / unit.as_secs();
        is_old_enough && is_same_unit
    })
}

fn sum<'a>(all: impl IntoIterator<Item = &'a Counts>) -> Counts {
    let mut sum = Counts::default();
    for counts in all {
        sum.merge(counts);
    }
    sum
}

/// Returns the number of requests that reached the running miner, including those that its blacklist rejected.
fn verified(counts: &Counts) -> u32 {
    counts.answered().total.saturating_add(counts.get(result::BLACKLIST).try_into().unwrap_or(u32::MAX))
}

/// Groups the newest periods into up to `SAMPLES` samples of at least `SAMPLE_REQUESTS` requests each. Returns the
/// samples, newest first, and the older periods that were not used.
fn samples(mut periods: &[Period]) -> (Vec<Counts>, &[Period]) {
    let mut samples = Vec::new();
    let mut next = Counts::default();
    while let Some((last, earlier)) = periods.split_last()
        && samples.len() < SAMPLES
    {
        next.merge(&last.counts);
        if next.answered().total >= SAMPLE_REQUESTS {
            samples.push(std::mem::take(&mut next));
        }
        periods = earlier;
    }
    (samples, periods)
}

/// Returns the share of requests that the miner usually answers: the best cumulative share from the first period up to
/// any later period. Taking the best prevents a drop that has already begun from becoming the norm.
fn usual_share(periods: &[Period]) -> Option<Share> {
    let mut cumulative = Counts::default();
    let mut shares = Vec::new();
    for period in periods {
        cumulative.merge(&period.counts);
        let share = cumulative.answered();
        if share.total >= USUAL_REQUESTS_MIN {
            shares.push(share);
        }
    }
    shares.into_iter().max_by(|one, other| lower_bound(*one).total_cmp(&lower_bound(*other)))
}

/// Returns the lower end of the confidence interval of a share. The fewer the requests, the lower it is.
fn lower_bound(share: Share) -> f64 {
    share.bounds().0
}

/// Returns the requests since the last answer, if the miner has been silent for `SILENT_AFTER` or has never answered.
/// They must span at least `SAMPLES` periods.
fn unanswered(periods: &[Period], now: Timestamp) -> Option<Counts> {
    let last_answer = periods.iter().rposition(|period| period.counts.answered().part > 0);
    let silent_periods = match last_answer {
        Some(index) if now < periods[index].time + SILENT_AFTER => return None,
        Some(index) => &periods[index + 1..],
        None => periods,
    };

    let with_requests: Vec<&Counts> =
        silent_periods.iter().map(|period| &period.counts).filter(|counts| verified(counts) > 0).collect();
    if with_requests.len() < SAMPLES {
        return None;
    }
    Some(sum(with_requests))
}

/// Returns whether a sample of requests is bad enough to start a warning: it has no answers, or far fewer than usual.
fn is_bad(sample: &Counts, usual: Option<Share>) -> bool {
    let answered = sample.answered();
    answered.part == 0 || usual.is_some_and(|usual| answered.ratio() < lower_bound(usual) - WORSE)
}

/// Returns whether a sample of requests still has too few answers for an existing warning to end.
fn is_still_bad(sample: &Counts, usual: Option<Share>) -> bool {
    is_bad(sample, usual) || usual.is_some_and(|usual| sample.answered().ratio() < usual.ratio() - RECOVERED)
}

/// Returns the loss to report, if the miner has stopped answering or answers far less than usual.
///
/// `before` is the loss in the previous status. A loss keeps the usual share from when it began, for up to a week.
fn current_loss(before: Option<RequestLoss>, periods: &[Period], now: Timestamp) -> Option<RequestLoss> {
    let before = before.filter(|loss| now < loss.since.0 + WEEK);
    let (samples, earlier) = samples(periods);
    let usual = match &before {
        Some(loss) if loss.usual.is_some() => loss.usual,
        _ => usual_share(earlier),
    };
    let has_loss = if before.is_some() {
        samples.first().is_some_and(|newest| is_still_bad(newest, usual))
    } else {
        samples.len() == SAMPLES && samples.iter().all(|sample| is_bad(sample, usual))
    };

    let (counts, answered) = if let Some(counts) = unanswered(periods, now) {
        let answered = Share { part: 0, total: verified(&counts) };
        (counts, answered)
    } else if has_loss {
        let counts = sum(&samples);
        let answered = counts.answered();
        (counts, answered)
    } else {
        return None;
    };

    let main_cause = counts.main_loss().unwrap_or(result::BLACKLIST);
    let Some(before) = before else {
        return Some(RequestLoss { since: whole_seconds(now), answered, usual, cause: main_cause.into() });
    };
    // A change of cause sends a notification. Keep the old cause while it is still frequent, so that two causes do not
    // alternate.
    let is_still_frequent = counts.get(&before.cause).saturating_mul(4) >= counts.get(main_cause);
    let cause = if is_still_frequent { before.cause } else { main_cause.into() };
    Some(RequestLoss { since: before.since, answered, usual, cause })
}

#[cfg(test)]
mod tests;
