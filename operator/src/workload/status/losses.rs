//! Records the sidecar's request counts in a miner's status, and detects when the miner answers a smaller share of
//! requests than it usually does. Pure.

use crds::v1alpha1::RequestsStatus;
use crds::v1alpha1::requests::{Counts, Period, RequestLoss, Share};
use jiff::{SignedDuration, Timestamp};
use sidecar_util::http::{self, request_result as result};

use crate::model::conditions::whole_seconds;

/// Minimum time between updates, so that a busy miner does not cause a status write for every request.
pub(super) const STEP: SignedDuration = SignedDuration::from_mins(2);
const HOUR: SignedDuration = SignedDuration::from_hours(1);
const DAY: SignedDuration = SignedDuration::from_hours(24);
const WEEK: SignedDuration = SignedDuration::from_hours(7 * 24);

/// Number of consecutive samples that must be bad before a loss is reported. A sample consists of whole periods, so a
/// short fault spoils at most two.
const SAMPLES: usize = 3;
const SAMPLE_REQUESTS: u32 = 10;
/// Minimum number of requests that is needed to establish the usual share of answers.
const USUAL_REQUESTS_MIN: u32 = 20;
/// A sample is bad if its share of answers is `WORSE` below the usual share. After a loss, it is good again once it is
/// within `RECOVERED` of the usual share.
const WORSE: f64 = 0.3;
const RECOVERED: f64 = 0.15;
/// A miner that has answered within this time does not count as silent, however few requests it receives.
const SILENT_AFTER: SignedDuration = SignedDuration::from_hours(6);

/// Adds a period with the requests that the sidecar has counted since the last one. Returns whether a period was added.
pub(crate) fn count(status: &mut RequestsStatus, seen: &http::RequestsStatus, now: Timestamp) -> bool {
    let mut periods = Period::parse_all(&status.results);
    let Some(started) = i64::try_from(seen.started_s).ok().and_then(|seconds| Timestamp::from_second(seconds).ok())
    else {
        return false;
    };
    if periods.last().is_some_and(|last| now < last.time + STEP) {
        return false;
    }
    let known = Period::parse_all(&status.seen).pop().filter(|known| known.time == started);
    let known = known.map(|known| known.counts).unwrap_or_default();
    let (mut all, mut added) = (Counts::default(), Counts::default());
    for (name, count) in &seen.results {
        all.add(name, *count);
        added.add(name, all.get(name).saturating_sub(known.get(name)));
    }
    if added.is_empty() {
        return false;
    }
    periods.push(Period { time: whole_seconds(now).0, counts: added });
    let periods = merged(periods, now);
    status.results = Period::print_all(&periods);
    status.seen = Period::print_all(&[Period { time: started, counts: all }]);
    status.loss = loss(status.loss.take(), &periods, now);
    true
}

/// Clears the loss if the miner has not received a verified request for a day.
pub(super) fn expire(status: &mut RequestsStatus, now: Timestamp) {
    if status.loss.is_some() && verified(&status.since(now - DAY)) == 0 {
        status.loss = None;
    }
}

/// Merges periods older than an hour into hours, and those older than a day into days. Drops periods older than a week,
/// which leaves at most 64.
fn merged(periods: Vec<Period>, now: Timestamp) -> Vec<Period> {
    let mut kept: Vec<Period> = Vec::new();
    for period in periods.into_iter().filter(|period| period.time > now - WEEK) {
        let joins = |last: &Period| {
            let shares = |unit: SignedDuration| {
                last.time.as_second() / unit.as_secs() == period.time.as_second() / unit.as_secs()
            };
            [HOUR, DAY].into_iter().any(|unit| period.time <= now - unit && shares(unit))
        };
        match kept.last_mut() {
            Some(last) if joins(last) => {
                last.counts.merge(&period.counts);
                last.time = period.time;
            }
            _ => kept.push(period),
        }
    }
    kept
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

/// Splits the periods into the latest samples, newest first, and the periods that precede them.
fn samples(mut periods: &[Period]) -> (Vec<Counts>, &[Period]) {
    let (mut samples, mut next) = (Vec::new(), Counts::default());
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

/// Returns the usual share of answers: the best cumulative share from the first period up to any later one. Taking the
/// best ensures that a loss that began before the samples does not become the norm.
fn usual(periods: &[Period]) -> Option<Share> {
    let mut sum = Counts::default();
    let shares = periods.iter().map(|period| {
        sum.merge(&period.counts);
        sum.answered()
    });
    shares
        .filter(|share| share.total >= USUAL_REQUESTS_MIN)
        .max_by(|one, other| one.bounds().0.total_cmp(&other.bounds().0))
}

/// Returns the requests since the last answer, if the miner has been silent for `SILENT_AFTER` or has never answered.
/// They must span at least `SAMPLES` periods.
fn unanswered(periods: &[Period], now: Timestamp) -> Option<Counts> {
    let answer = periods.iter().rposition(|period| period.counts.answered().part > 0);
    if answer.is_some_and(|index| now < periods[index].time + SILENT_AFTER) {
        return None;
    }
    let later = periods[answer.map_or(0, |index| index + 1)..].iter().map(|period| &period.counts);
    let later: Vec<&Counts> = later.filter(|counts| verified(counts) > 0).collect();
    (later.len() >= SAMPLES).then(|| sum(later))
}

fn loss(before: Option<RequestLoss>, periods: &[Period], now: Timestamp) -> Option<RequestLoss> {
    let before = before.filter(|loss| now < loss.since.0 + WEEK);
    let (samples, earlier) = samples(periods);
    let usual = before.as_ref().and_then(|loss| loss.usual).or_else(|| usual(earlier));
    let ratio = |sample: &Counts| sample.answered().ratio();
    let is_worse = |sample: &Counts| {
        sample.answered().part == 0 || usual.is_some_and(|usual| ratio(sample) < usual.bounds().0 - WORSE)
    };
    let is_still_worse =
        |sample: &Counts| is_worse(sample) || usual.is_some_and(|usual| ratio(sample) < usual.ratio() - RECOVERED);
    let has_loss = if before.is_some() {
        samples.first().is_some_and(is_still_worse)
    } else {
        samples.len() == SAMPLES && samples.iter().all(is_worse)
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
    // A change of cause sends a notification. Keep the old cause while it is still frequent, so that two causes do not
    // alternate.
    let main = counts.main_loss().unwrap_or(result::BLACKLIST);
    let (since, cause) = match before {
        Some(loss) if counts.get(&loss.cause).saturating_mul(4) >= counts.get(main) => (loss.since, loss.cause),
        Some(loss) => (loss.since, main.into()),
        None => (whole_seconds(now), main.into()),
    };
    Some(RequestLoss { since, answered, usual, cause })
}

#[cfg(test)]
mod tests;
