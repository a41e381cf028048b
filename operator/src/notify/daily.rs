//! Builds the daily summary of what the workloads earned in the last day and what changed. This module does no I/O.
//!
//! The summary contains only names, reasons and numbers, so it needs no redaction.

use std::collections::BTreeMap;

use crds::v1alpha1::problems::{self, Health};
use crds::v1alpha1::week::{Epoch, four_digits};
use crds::v1alpha1::{Change, Outcome, WorkloadStatus};
use jiff::civil::Time;
use jiff::tz::Offset;
use jiff::{SignedDuration, Timestamp};

use super::pending::{self, Message};
use super::sent::{DAILY, Record, Sent};
use crate::model::earnings;
use crate::model::workload::{Kind, WorkloadKey};

const DAY: SignedDuration = SignedDuration::from_hours(24);
/// Maximum delay of the daily summary. A summary that is later, for example after an outage, is skipped.
const LATE_MAX: SignedDuration = SignedDuration::from_hours(6);
/// No summary is sent until a workload has this much history, because a new installation has nothing to report.
const KNOWN_MIN: SignedDuration = SignedDuration::from_hours(12);
/// Minimum relative change in a workload's earnings that the summary mentions. Smaller changes are treated as noise.
const CHANGE_MIN: f64 = 0.2;

/// Returns whether the summary that is scheduled for `time` (UTC) is due and has not been sent yet.
pub(super) fn is_due(time: Time, sent: &Sent, now: Timestamp) -> bool {
    let late = Offset::UTC.to_datetime(now).time().duration_since(time);
    let late = if late.is_negative() { late + DAY } else { late };
    late < LATE_MAX && sent.get(DAILY).is_none_or(|last| last.time < now - late)
}

/// Sum of the workloads' mean daily earnings in the last day, with a comparison to the day before.
#[derive(Default)]
struct Sum {
    today: f64,
    /// Sums for the last day and the day before, counting only workloads that have values for both.
    compared: (f64, f64),
}

impl Sum {
    fn add(&mut self, [today, before]: [Option<f64>; 2]) {
        self.today += today.unwrap_or(0.0);
        if let Some((today, before)) = today.zip(before) {
            self.compared = (self.compared.0 + today, self.compared.1 + before);
        }
    }

    fn text(&self, unit: &str) -> String {
        let change = change(self.compared).map(|change| format!(" ({:+.0}%)", change * 100.0));
        format!("{} {unit}{}", four_digits(self.today), change.unwrap_or_default())
    }
}

fn change((today, before): (f64, f64)) -> Option<f64> {
    (before > 0.0).then(|| today / before - 1.0)
}

/// The earnings of all validators, or of all miners. The two are not added together, because most of a validator's
/// dividends go to other people.
#[derive(Default)]
struct Total {
    workloads: usize,
    tao: Option<Sum>,
    alpha: BTreeMap<u16, Sum>,
}

impl Total {
    /// Formats the total, such as "3 miners in the last day: 1.2 TAO". Returns `None` if there are no workloads of this
    /// kind.
    fn text(&self, kind: Kind) -> Option<String> {
        let plural = match self.workloads {
            0 => return None,
            1 => "",
            _ => "s",
        };
        // Alpha amounts from different subnets cannot be added together.
        let mut sums = Vec::from_iter(self.tao.as_ref().map(|tao| tao.text("TAO")));
        if self.alpha.len() == 1 || sums.is_empty() {
            sums.extend(self.alpha.iter().map(|(netuid, alpha)| alpha.text(&format!("alpha on subnet {netuid}"))));
        }
        Some(format!("{} {}{plural} in the last day: {}", self.workloads, kind.as_str(), sums.join(", ")))
    }
}

#[derive(Default)]
pub(super) struct Daily {
    knows_a_day: bool,
    validators: Total,
    miners: Total,
    lines: Vec<(Health, String)>,
}

impl Daily {
    pub(super) fn add(&mut self, key: &WorkloadKey, status: &WorkloadStatus, now: Timestamp) {
        let week = status.epochs();
        let rows_before = |time| week.0.partition_point(|row| row.time < time);
        let means = [now - DAY, now - 2 * DAY]
            .map(|start| Epoch::mean(week.0.get(rows_before(start)..rows_before(start + DAY))?));
        // A hotkey without a UID earns nothing.
        let days = |column: fn(&Epoch) -> Option<f64>| {
            let [today, before] = means.each_ref().map(|mean| mean.as_ref().and_then(column));
            [if status.neuron.is_some() { today } else { before.map(|_| 0.0) }, before]
        };
        let (alpha, tao) = (days(|epoch| Some(epoch.alpha_per_day)), days(|epoch| epoch.tao_per_day));
        self.knows_a_day |= week.0.first().is_some_and(|first| first.time <= now - KNOWN_MIN);
        let total = if key.kind == Kind::Validator { &mut self.validators } else { &mut self.miners };
        total.workloads += 1;
        if tao[0].is_some() {
            total.tao.get_or_insert_default().add(tao);
        }
        if let Some(netuid) = status.netuid {
            total.alpha.entry(netuid).or_default().add(alpha);
        }

        let mut parts = Vec::new();
        let health = problems::health(&status.problems);
        if let Some(problem) = status.problems.iter().find(|problem| !problem.is_shared_loss())
            && (health != Health::Suspended || !status.holds.is_empty())
        {
            parts.push(format!("reports {}", problem.reason));
        }
        if let [Some(today), Some(before)] = alpha
            && change((today, before)).map_or(today > 0.0, |change| change.abs() >= CHANGE_MIN)
        {
            parts.push(format!("earned {} instead of {} alpha", four_digits(today), four_digits(before)));
        }
        // A subnet-wide loss causes no notification, so only the summary explains it.
        if let Some(problem) = status.problems.iter().find(|problem| problem.is_shared_loss()) {
            parts.push(format!("is affected by a subnet-wide loss ({})", problem.message));
        } else if let [Some(today), Some(before)] = &means
            && status.neuron.is_some()
            && change((today.alpha_per_day, before.alpha_per_day)).is_some_and(|change| change <= -CHANGE_MIN)
        {
            parts.push(format!("because {}", earnings::explain(before, today)));
        }
        let today = || status.history.iter().filter(|entry| entry.time.as_ref().is_some_and(|time| time.0 > now - DAY));
        if today().any(|entry| entry.result == Outcome::Proven && entry.change != Change::First) {
            parts.push("was updated".into());
        }
        if today().any(|entry| entry.result.is_barred() || entry.result == Outcome::Failed) {
            parts.push("had a failed update".into());
        }
        match week.restarts(now) {
            0 => {}
            1 => parts.push("restarted once".into()),
            count => parts.push(format!("restarted {count} times")),
        }
        if !parts.is_empty() {
            self.lines.push((health, format!("{} {}", pending::name(key), parts.join(", "))));
        }
    }

    pub(super) fn message(mut self, now: Timestamp) -> Option<Message> {
        if !self.knows_a_day {
            return None;
        }
        let mut lines = Vec::new();
        if let Some(text) = self.validators.text(Kind::Validator) {
            lines.push(format!("Dividends of {text}, before they are shared with delegators and parents"));
        }
        if let Some(text) = self.miners.text(Kind::Miner) {
            lines.push(format!("Earnings of {text}"));
        }
        if self.lines.is_empty() {
            lines.push("No problems, updates or restarts.".into());
        }
        self.lines.sort();
        lines.extend(self.lines.into_iter().map(|(_, line)| line));
        let record = Record { value: String::new(), cause: None, time: now };
        Some(Message { text: lines.join("\n"), records: vec![(DAILY.into(), Some(record))] })
    }
}

#[cfg(test)]
mod tests {
    use crds::v1alpha1::hold::{Hold, HoldReason};
    use crds::v1alpha1::problems::Problem;

    use super::*;
    use crate::fixtures::key;

    #[test]
    fn summary_names_a_hold_but_not_a_suspension() {
        let now = Timestamp::UNIX_EPOCH;
        let hold = Hold::new(HoldReason::MigrationReverted, "id".into(), "user@host".into(), now);
        let mut daily = Daily::default();
        for (reason, holds) in [("Suspended", Vec::new()), ("MigrationReverted", vec![hold.status()])] {
            let problems = vec![Problem::new(Health::Suspended, reason, "")];
            daily.add(&key(), &WorkloadStatus { holds, problems, ..WorkloadStatus::default() }, now);
        }
        assert_eq!(daily.lines, [(Health::Suspended, "validator default/v1 reports MigrationReverted".to_owned())]);
    }
}
