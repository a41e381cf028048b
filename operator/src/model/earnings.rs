//! Detects a fall in earnings, and finds its cause. This module has no I/O.
//!
//! Earnings are compared with a *baseline*: the best level that lasted for three days in the last month. An average
//! would follow a slow decline, and the single best day could be luck. A loss that the peers have suffered too is a
//! *shared* fall, which needs no action.

use crds::v1alpha1::problems::{FULL_BURN, LOW_EPOCHS};
use crds::v1alpha1::week::{EarningsFall, Epoch, FallCause, Week, WeekStatus, four_digits};
use jiff::{SignedDuration, Timestamp};

use super::conditions::whole_seconds;

const DAY: SignedDuration = SignedDuration::from_hours(24);
/// How long a baseline, the usual level of earnings, is remembered. A decline that takes longer to halve the earnings
/// is not reported.
const BASELINE_AGE_MAX: SignedDuration = SignedDuration::from_hours(30 * 24);
/// Number of days on which earnings must reach a level for it to become the baseline. Two would be too few, because 24
/// lucky hours can overlap two of the days that are compared.
const GOOD_DAYS: usize = 3;
/// Minimum number of epochs that are needed to calculate a baseline of earnings.
const EPOCHS_MIN: usize = 10;

/// Fraction of the baseline earnings below which an epoch counts as low.
const LOW: f64 = 0.5;
/// Fraction of the baseline that earnings must reach again for a reported fall to end early.
const RECOVERED: f64 = 0.8;
/// Probability below which a run of low epochs counts as a real fall in earnings rather than bad luck. The limit is
/// small because twenty miners have 12,000 epochs a month between them.
const CHANCE_MAX: f64 = 0.000_05;
/// Tolerance for counting how common low epochs are: an earlier epoch counts as equally low if it paid at most this
/// much more, as a fraction of the daily mean.
const SIMILAR: f64 = 0.2;
/// Stake or vtrust is only named as the cause of a fall in earnings if it has dropped below this fraction of its
/// earlier value. For vtrust, the same fraction of the other validators' median also counts.
const CAUSE_MAX: f64 = 0.8;

/// Updates the baseline earnings in `week`, and starts, updates or ends a fall in earnings. The last of `rows` is the
/// epoch that has just ended.
pub(crate) fn judge(week: &mut WeekStatus, rows: &[Epoch], now: Timestamp) {
    let (earlier, latest) = rows.split_at(rows.len().saturating_sub(LOW_EPOCHS as usize));
    let Some(latest) = Epoch::mean(latest) else { return };
    if let Some(fall) = week.earnings_fall.take_if(|fall| now >= fall.end()) {
        accept(week, &fall, &rows[..rows.len() - 1], now);
    }
    let start = week.baseline_reset_time.as_ref().map_or(Timestamp::MIN, |time| time.0);
    let Some(baseline) = update_baseline(week, after(earlier, start), now) else { return };

    let found = find_fall(&baseline, rows, now);
    week.earnings_fall = match (week.earnings_fall.take(), found) {
        // A fall can only start on a day with some earnings. Otherwise a miner that earns nothing would have a new fall
        // every day.
        (None, _) if after(rows, now - DAY).iter().all(|row| row.alpha_per_day == 0.0) => None,
        (None, found) => found,
        (Some(fall), Some(found)) if fall.is_shared() && !found.is_shared() => Some(found),
        (Some(fall), Some(found)) if fall.cause == found.cause => {
            Some(EarningsFall { explanation: found.explanation, ..fall })
        }
        (Some(_), _) if latest.alpha_per_day >= baseline.alpha_per_day * RECOVERED => None,
        (Some(fall), _) => Some(fall),
    };
    // Store the baseline during a fall. In the first days, it would otherwise drop with the earnings.
    if week.earnings_fall.is_some() {
        week.baseline = baseline.print();
    }
}

fn after(rows: &[Epoch], time: Timestamp) -> &[Epoch] {
    &rows[rows.partition_point(|row| row.time <= time)..]
}

/// Splits the epochs into 24-hour days, counted back from the last epoch, and returns each day with its mean.
fn days(rows: &[Epoch]) -> Vec<(Epoch, &[Epoch])> {
    let Some(last) = rows.last() else { return Vec::new() };
    let age_in_days = |row: &Epoch| last.time.duration_since(row.time).as_secs() / DAY.as_secs();
    let days = rows.chunk_by(|one, other| age_in_days(one) == age_in_days(other));
    let mut days: Vec<_> = days.filter_map(|day| Some((Epoch::mean(day)?, day))).collect();
    // Drop days that cover only a few hours, such as at the start of the week.
    let longest = days.iter().map(|(_, day)| day.len()).max().unwrap_or(0);
    days.retain(|(_, day)| day.len() >= EPOCHS_MIN.min(longest / 2));
    days
}

fn stored_baseline(week: &WeekStatus) -> Option<Epoch> {
    Week::parse(&week.baseline).0.pop()
}

/// Returns the baseline earnings: the higher of the stored baseline and the level in `rows`. A new baseline is stored
/// in `week` once there are enough days.
fn update_baseline(week: &mut WeekStatus, rows: &[Epoch], now: Timestamp) -> Option<Epoch> {
    // A stored row may lack the peers' earnings, and would then make a burn look like the miner's own loss for a
    // month.
    let is_usable = |stored: &Epoch| now < stored.time + BASELINE_AGE_MAX && stored.peers_alpha_per_day.is_some();
    let stored = stored_baseline(week).filter(|stored| week.earnings_fall.is_some() || is_usable(stored));
    if rows.len() < EPOCHS_MIN {
        return stored;
    }
    let mut days = days(rows);
    days.sort_by(|(one, _), (other, _)| other.alpha_per_day.total_cmp(&one.alpha_per_day));
    let (level, _) = days.get((GOOD_DAYS - 1).min(days.len() / 2))?;
    if stored.as_ref().is_some_and(|stored| stored.alpha_per_day > level.alpha_per_day) {
        return stored;
    }
    // The level of the first days may be luck, so it is not remembered.
    if days.len() > GOOD_DAYS {
        week.baseline = level.print();
    }
    Some(level.clone())
}

/// Accepts the lower earnings as the new baseline at the end of a fall, so that they must halve again to cause another
/// warning.
///
/// Unpaid epochs do not count. An outage must not erase the baseline that reveals a slow decline.
fn accept(week: &mut WeekStatus, fall: &EarningsFall, rows: &[Epoch], now: Timestamp) {
    let rows = after(rows, fall.since.0);
    let paid: Vec<Epoch> = rows.iter().filter(|row| row.alpha_per_day > 0.0).cloned().collect();
    let Some(mut level) = Epoch::mean(&paid).filter(|level| fall.applies_to(level.alpha_per_day)) else { return };
    if fall.is_shared()
        && let Some(old) = stored_baseline(week)
    {
        // Lower the baseline only by the part of the loss that the peers share. The rest has not been reported yet.
        let alpha_per_day = old.alpha_per_day * shared_factor(&old, &level);
        level = Epoch { alpha_per_day, peers_alpha_per_day: level.peers_alpha_per_day, burn: level.burn, ..old };
    }
    week.baseline = Epoch { time: now, ..level }.print();
    week.baseline_reset_time = Some(fall.since.clone());
}

/// Returns the shortest run of low epochs at the end of `rows` that is too long to be bad luck.
fn low_run(rows: &[Epoch], expected: impl Fn(&Epoch) -> f64) -> Option<&[Epoch]> {
    let low = rows.iter().rev().take_while(|row| row.alpha_per_day < expected(row) * LOW);
    let low: Vec<f64> = low.map(|row| row.alpha_per_day / expected(row)).collect();
    if low.is_empty() {
        return None;
    }
    let mut usual = Vec::new();
    for (mean, day) in days(&rows[..rows.len() - low.len()]) {
        if mean.alpha_per_day > 0.0 {
            usual.extend(day.iter().map(|row| row.alpha_per_day / mean.alpha_per_day));
        }
    }
    let length = (LOW_EPOCHS as usize..=low.len()).find(|length| chance_of(&low[..*length], &usual) < CHANCE_MAX)?;
    Some(&rows[rows.len() - length..])
}

/// Returns the probability that epochs as low as those in `run` occur in a row by chance, judging by the `usual`
/// epochs. Each value is a fraction of a daily mean. Low epochs are normal for a miner that wins only some epochs.
fn chance_of(run: &[f64], usual: &[f64]) -> f64 {
    let highest = run.iter().copied().fold(0.0, f64::max);
    let has_unpaid = run.contains(&0.0);
    let (mut similar, mut total) = (0.0, 0.0_f64);
    for part in usual {
        total += 1.0;
        if *part <= highest + SIMILAR && (*part > 0.0 || has_unpaid) {
            similar += 1.0;
        }
    }
    run.iter().map(|_| similar / total.max(1.0)).product()
}

fn find_fall(baseline: &Epoch, rows: &[Epoch], now: Timestamp) -> Option<EarningsFall> {
    let own = low_run(rows, |row| baseline.alpha_per_day * shared_factor(baseline, row));
    let run = own.or_else(|| low_run(rows, |_| baseline.alpha_per_day))?;
    let latest = Epoch::mean(run)?;
    let shared = if own.is_some() { None } else { shared_cause(baseline, &latest) };
    // The peers' loss may be too small to be the cause, yet large enough to hide the neuron's own. That is still a
    // fall, unless a few unpaid epochs could explain it.
    let has_unpaid = run.iter().any(|row| row.alpha_per_day == 0.0);
    let has_lasted = after(rows, now - DAY).iter().all(|row| row.alpha_per_day < baseline.alpha_per_day * LOW);
    if own.is_none() && shared.is_none() && has_unpaid && !has_lasted {
        return None;
    }
    let (cause, explanation) = shared.unwrap_or_else(|| own_cause(baseline, &latest));
    Some(EarningsFall {
        since: whole_seconds(run[0].time),
        until: Some(whole_seconds(now + DAY)),
        usual_alpha_per_day: four_digits(baseline.alpha_per_day),
        cause: Some(cause),
        explanation: Some(explanation),
    })
}

/// Returns `now / before`, or `None` if either value is unknown or `before` is zero.
fn ratio(before: Option<f64>, now: Option<f64>) -> Option<f64> {
    Some(now? / before.filter(|before| *before > 0.0)?)
}

/// Returns the fraction of their earnings that all miners, or all validators, have kept, from 0 to 1.
fn shared_factor(before: &Epoch, now: &Epoch) -> f64 {
    // The chain rounds small weights to zero, so after a nearly full burn, chance decides who receives the remainder.
    if now.burn >= Some(FULL_BURN) {
        return 0.0;
    }
    let total = |epoch: &Epoch| Some(epoch.alpha_per_day + epoch.peers_alpha_per_day?);
    let of_total = ratio(total(before), total(now)).unwrap_or(1.0);
    // Some subnets burn whatever a miner fails to earn. The total falls then too, but the peers lose nothing.
    let of_peers = ratio(before.peers_alpha_per_day, now.peers_alpha_per_day).unwrap_or(0.0);
    of_total.max(of_peers).min(1.0)
}

/// Returns the main cause of lower earnings, as a clause that follows "because".
pub(crate) fn explain(before: &Epoch, now: &Epoch) -> String {
    shared_cause(before, now).unwrap_or_else(|| own_cause(before, now)).1
}

/// Returns the cause of a fall in earnings that affects the whole subnet, such as a burn. Returns `None` if the
/// neuron's own part of the loss is larger than the part that its peers share.
fn shared_cause(before: &Epoch, now: &Epoch) -> Option<(FallCause, String)> {
    // The change in earnings is the product of a shared factor and the neuron's own factor. The smaller of the two is
    // below the square root of that product.
    let shared = shared_factor(before, now);
    if shared > (now.alpha_per_day / before.alpha_per_day).sqrt() {
        return None;
    }
    if let Some(burn) = now.burn
        && (burn >= FULL_BURN || (1.0 - burn) / (1.0 - before.burn.unwrap_or(0.0)) <= shared.sqrt())
    {
        let text =
            format!("the subnet now burns {:.0}% of the miners' emission, which affects all miners", burn * 100.0);
        return Some((FallCause::Burn, text));
    }
    let text = format!("the subnet's emission has fallen, and its peers have also lost {:.0}%", (1.0 - shared) * 100.0);
    Some((FallCause::SubnetEmission, text))
}

fn own_cause(before: &Epoch, now: &Epoch) -> (FallCause, String) {
    let stake = ratio(before.stake, now.stake).unwrap_or(1.0);
    let vtrust = ratio(before.vtrust, now.vtrust).unwrap_or(1.0);
    if let Some((old, new)) = before.stake.zip(now.stake)
        && stake < CAUSE_MAX
        // A validator that loses its permit along with its stake also loses its vtrust, but the stake is the cause.
        && (stake <= vtrust || stake < LOW)
    {
        let text = format!("its stake weight has fallen from {} to {} alpha", four_digits(old), four_digits(new));
        return (FallCause::Stake, text);
    }
    if let Some((old, new)) = before.vtrust.zip(now.vtrust)
        && vtrust < CAUSE_MAX
    {
        return (FallCause::Vtrust, format!("its vtrust has fallen from {old:.2} to {new:.2}"));
    }
    // Dividends follow the bonds, which keep shrinking for days after the vtrust has fallen.
    if let Some((own, others)) = now.vtrust.zip(now.others_vtrust)
        && own < others * CAUSE_MAX
    {
        return (
            FallCause::Vtrust,
            format!("its vtrust is {own:.2}, while the other validators' median is {others:.2}"),
        );
    }
    match (before.rank, now.rank) {
        (Some(old), Some(new)) if new.round() > old.round() => {
            (FallCause::Rank, format!("it has dropped from rank {} to rank {}", old.round(), new.round()))
        }
        (Some(old), None) => (FallCause::Rank, format!("it has lost rank {} among the paid miners", old.round())),
        _ => (FallCause::Share, "it receives a smaller share of the subnet's emission".into()),
    }
}

#[cfg(test)]
mod tests;
