//! Adds the sidecar's counts of requests to the status of a miner, and compares its share of answers with its own past. Pure.

use crds::v1alpha1::RequestsStatus;
use crds::v1alpha1::requests::{Counts, Period, RequestLoss, Share};
use jiff::{SignedDuration, Timestamp};
use sidecar_util::http::{self, request_result as result};

use crate::model::conditions::whole_seconds;

/// A busy miner must not cause a write of its status with each request.
pub(super) const STEP: SignedDuration = SignedDuration::from_mins(2);
const HOUR: SignedDuration = SignedDuration::from_hours(1);
const DAY: SignedDuration = SignedDuration::from_hours(24);
const WEEK: SignedDuration = SignedDuration::from_hours(7 * 24);

/// This many samples in a row must be bad. Each has whole periods, so a short fault spoils at most two.
const SAMPLES: usize = 3;
const SAMPLE_REQUESTS: u32 = 10;
/// Fewer requests show no habit.
const USUAL_REQUESTS_MIN: u32 = 20;
/// A sample is bad this far below the usual share of answers, and good again this near.
const WORSE: f64 = 0.3;
const RECOVERED: f64 = 0.15;
/// A miner that has answered in this time is not silent, however few requests it gets.
const SILENT_AFTER: SignedDuration = SignedDuration::from_hours(6);

/// Adds what the sidecar has counted since the last period, and returns whether that has made a new one.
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

/// A loss ends when nobody has asked for a day.
pub(super) fn expire(status: &mut RequestsStatus, now: Timestamp) {
    if status.loss.is_some() && verified(&status.since(now - DAY)) == 0 {
        status.loss = None;
    }
}

/// Periods before the last hour become hours, and those before the last day become days. So there are at most 64.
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

/// The requests that a running program has got, with those that its blacklist has refused.
fn verified(counts: &Counts) -> u32 {
    counts.answered().total.saturating_add(counts.get(result::BLACKLIST).try_into().unwrap_or(u32::MAX))
}

/// The newest samples, newest first, and the periods before them.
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

/// The best share from the start of the week up to some period. So a loss that has begun before the samples does not become usual.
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

/// The requests since the last answer, if that is long ago or there was none.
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
    // Another cause is news, so two frequent ones must not take turns.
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
