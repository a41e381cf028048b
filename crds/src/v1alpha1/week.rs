//! The last week of a node, by epoch.
//!
//! It is part of the status, which is written once in an epoch anyway, and which the plugin gets with the list of nodes. The epochs are
//! in a text, because the operator keeps each status in memory. Later releases may add columns, and rows that cannot be read are left out.

use std::ops::Range;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::NodeStatus;

const DAY: SignedDuration = SignedDuration::from_hours(24);
/// One epoch is too noisy for a comparison, so "yesterday" reaches this far to both sides.
const AROUND: SignedDuration = SignedDuration::from_hours(6);

/// The last week of the node, and what the operator has found in it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct WeekStatus {
    /// At most 180 rows, oldest first, each with a semicolon at its end. Commas separate the columns: time in seconds since 1970, number
    /// of epochs, restarts, alpha a day, TAO a day, percent of the disk in use, rank, vtrust, the other validators' vtrust, and stake.
    pub epochs: String,
    /// Block of the last epoch in `epochs`.
    pub epoch_block: u64,
    /// The pod whose restarts are counted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pod: Option<CountedPod>,
    /// Block from which the vtrust is judged. A new validator needs some epochs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub vtrust_judged_from_block: Option<u64>,
    /// Present while the vtrust is well below that of the other validators.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub low_vtrust: Option<LowVtrust>,
    /// Present for up to a day after a large loss of earnings.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub earnings_fall: Option<EarningsFall>,
    /// Whether the disk of the sidecar's volume will soon be full.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub disk_filling: bool,
}

/// A pod, as the operator has last seen it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CountedPod {
    /// Uid of the pod.
    pub uid: String,
    /// Number of its revision.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<u32>,
    /// Restarts of the program's containers in it.
    pub restarts: u32,
    /// Last start of the program. Absent while it does not run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started_time: Option<Time>,
}

/// Epochs in a row with a low vtrust.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct LowVtrust {
    /// Time of the first one.
    pub since: Time,
    /// Their number.
    pub epochs: u32,
    /// Median vtrust of the other validators in the last one.
    pub others: String,
}

/// A large loss of earnings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct EarningsFall {
    /// Time of the first epoch with low earnings.
    pub since: Time,
    /// Median of the alpha a day before it.
    pub usual_alpha_per_day: String,
}

/// An epoch, or the mean of several short ones.
#[derive(Debug, Clone, PartialEq, Default, Serialize)]
#[serde(rename_all = "camelCase")]
#[expect(missing_docs, reason = "`WeekStatus::epochs` describes the columns")]
pub struct Epoch {
    pub time: Timestamp,
    pub count: u32,
    /// From `time` to the next row.
    pub restarts: u32,
    pub alpha_per_day: f64,
    pub tao_per_day: Option<f64>,
    pub disk_percent: Option<f64>,
    pub rank: Option<f64>,
    pub vtrust: Option<f64>,
    pub others_vtrust: Option<f64>,
    pub stake: Option<f64>,
}

impl Epoch {
    fn parse(row: &str) -> Option<Self> {
        let mut columns = row.split(',');
        let time = Timestamp::from_second(columns.next()?.parse().ok()?).ok()?;
        let (count, restarts) = (columns.next()?.parse().ok()?, columns.next()?.parse().ok()?);
        let mut number = || columns.next()?.parse::<f64>().ok().filter(|number| number.is_finite());
        Some(Self {
            time,
            count,
            restarts,
            alpha_per_day: number()?,
            tao_per_day: number(),
            disk_percent: number(),
            rank: number(),
            vtrust: number(),
            others_vtrust: number(),
            stake: number(),
        })
    }

    fn print(&self) -> String {
        let Self {
            time,
            count,
            restarts,
            alpha_per_day,
            tao_per_day,
            disk_percent,
            rank,
            vtrust,
            others_vtrust,
            stake,
        } = *self;
        let numbers = [Some(alpha_per_day), tao_per_day, disk_percent, rank, vtrust, others_vtrust, stake];
        let numbers = numbers.map(|number| number.map(four_digits).unwrap_or_default()).join(",");
        format!("{},{count},{restarts},{};", time.as_second(), numbers.trim_end_matches(','))
    }
}

/// A number with four significant digits.
pub fn four_digits(number: f64) -> String {
    format!("{number:.3e}").parse().unwrap_or(number).to_string()
}

/// The rows of a week, oldest first.
#[derive(Debug, Clone, PartialEq, Default, Serialize)]
pub struct Week(pub Vec<Epoch>);

impl Week {
    /// Reads the format of [`WeekStatus::epochs`].
    pub fn parse(text: &str) -> Self {
        Self(text.split_terminator(';').filter_map(Epoch::parse).collect())
    }

    /// Writes that format.
    pub fn print(&self) -> String {
        self.0.iter().map(Epoch::print).collect()
    }

    /// The mean of a column in a time, if it has a value then.
    pub fn mean(&self, times: Range<Timestamp>, column: impl Fn(&Epoch) -> Option<f64>) -> Option<f64> {
        let (mut sum, mut count) = (0.0, 0.0);
        for epoch in self.0.iter().filter(|epoch| times.contains(&epoch.time)) {
            if let Some(value) = column(epoch) {
                sum += value * f64::from(epoch.count);
                count += f64::from(epoch.count);
            }
        }
        (count > 0.0).then(|| sum / count)
    }

    /// The mean of a column around this time yesterday.
    pub fn yesterday(&self, now: Timestamp, column: impl Fn(&Epoch) -> Option<f64>) -> Option<f64> {
        self.mean(now - DAY - AROUND..now - DAY + AROUND, column)
    }

    /// Restarts since yesterday, and in the epoch that ran then.
    pub fn restarts(&self, now: Timestamp) -> u32 {
        let first = self.0.iter().rposition(|epoch| epoch.time <= now - DAY).unwrap_or(0);
        self.0[first..].iter().fold(0, |sum, epoch| sum.saturating_add(epoch.restarts))
    }
}

impl NodeStatus {
    /// The rows of `week`.
    pub fn epochs(&self) -> Week {
        self.week.as_ref().map(|week| Week::parse(&week.epochs)).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_rows_open_also_with_further_columns() {
        let (validator, miner) =
            ("1767225600,1,2,525.3,5.253,41.5,,0.9812,0.97,1234000;", "1767229920,3,0,0.001234,,,7;");
        let week = Week::parse(&format!("later;1,1,0,NaN;{}{miner}", validator.replace(';', ",new;")));
        assert_eq!(week.print(), [validator, miner].concat());
        assert_eq!((week.0[0].others_vtrust, week.0[1].rank), (Some(0.97), Some(7.0)));
        assert_eq!(four_digits(1_234_567.0), "1235000");
    }
}
