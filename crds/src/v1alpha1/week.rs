//! A workload's history of the last week, by epoch.
//!
//! The history is part of the status, which is written once per epoch anyway, and which the plugin receives when it
//! lists workloads. The epochs are encoded in a string to save memory, because the operator caches every status. Later
//! releases may add columns, and rows that cannot be parsed are skipped.

use std::ops::Range;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::WorkloadStatus;

const DAY: SignedDuration = SignedDuration::from_hours(24);
/// A single epoch is too noisy to compare against, so "yesterday" extends this far in both directions.
const AROUND: SignedDuration = SignedDuration::from_hours(6);
/// A drop in earnings is shown while earnings are below this fraction of their usual level.
const STILL_LOW: f64 = 0.6;

/// The last week of the node, and what the operator has found in it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct WeekStatus {
    /// Up to 180 semicolon-terminated rows, oldest first. The comma-separated columns are: Unix timestamp, number of
    /// epochs, restarts, alpha per day, TAO per day, disk usage in percent, rank, vtrust, the other validators' vtrust,
    /// stake, alpha per day of all other validators or miners, and the fraction of miner emissions burned.
    pub epochs: String,
    /// Block of the last epoch in `epochs`.
    pub epoch_block: u64,
    /// The pod whose restarts are counted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pod: Option<CountedPod>,
    /// Block at which low-vtrust checks begin. A new validator needs several epochs to build up vtrust.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub vtrust_judged_from_block: Option<u64>,
    /// Present while this validator's vtrust is well below the other validators' vtrust.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub low_vtrust: Option<LowVtrust>,
    /// Baseline for detecting a drop in earnings: the best level sustained for three days in the last month. Uses the
    /// row format of `epochs`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub baseline: String,
    /// Start of the last drop in earnings that lowered the baseline. Epochs before this time cannot raise the baseline
    /// again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub baseline_reset_time: Option<Time>,
    /// Present for up to a day after a large drop in earnings.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub earnings_fall: Option<EarningsFall>,
    /// Whether the disk that holds the sidecar's volume is running out of space.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub disk_filling: bool,
}

/// A pod, as the operator has last seen it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CountedPod {
    /// Kubernetes UID of the pod.
    pub uid: String,
    /// Revision that the pod is running.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<u32>,
    /// Number of times that your containers have restarted in this pod.
    pub restarts: u32,
    /// Time when your container last started. Absent while it is not running.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started_time: Option<Time>,
}

/// Epochs in a row with a low vtrust.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct LowVtrust {
    /// Time of the first epoch with low vtrust.
    pub since: Time,
    /// Number of consecutive epochs with low vtrust.
    pub epochs: u32,
    /// Median vtrust of the other validators in the latest of these epochs.
    pub others: String,
}

/// A large loss of earnings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct EarningsFall {
    /// Time of the first epoch with low earnings.
    pub since: Time,
    /// Time at which the warning ends, and the lower earnings become the baseline.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<Time>,
    /// Earnings in alpha per day before the drop.
    pub usual_alpha_per_day: String,
    /// The factor that has changed most. `Burn` and `SubnetEmission` affect all peers, and cause no notification.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<FallCause>,
    /// Human-readable explanation of the cause, with figures.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub explanation: Option<String>,
}

impl EarningsFall {
    /// Time at which the warning ends: after a day, unless `until` is set.
    pub fn end(&self) -> Timestamp {
        self.until.as_ref().map_or(self.since.0 + DAY, |until| until.0)
    }

    /// Whether the peers have lost as much, so that the owner has nothing to fix.
    pub fn is_shared(&self) -> bool {
        matches!(self.cause, Some(FallCause::Burn | FallCause::SubnetEmission))
    }

    /// Whether these earnings are still far below the usual ones.
    pub fn applies_to(&self, alpha_per_day: f64) -> bool {
        self.usual_alpha_per_day.parse().is_ok_and(|usual: f64| alpha_per_day < usual * STILL_LOW)
    }
}

/// Main cause of the drop in earnings.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum FallCause {
    /// The subnet burns more of the miners' emission.
    Burn,
    /// The subnet emits less.
    SubnetEmission,
    /// Stake has left the validator.
    Stake,
    /// The validator's weights agree less with the consensus.
    Vtrust,
    /// Other miners have overtaken this one.
    Rank,
    /// The share of the emission is smaller, but stake, vtrust and rank do not explain that.
    Share,
}

impl FallCause {
    /// The value of a problem's `cause`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Burn => "Burn",
            Self::SubnetEmission => "SubnetEmission",
            Self::Stake => "Stake",
            Self::Vtrust => "Vtrust",
            Self::Rank => "Rank",
            Self::Share => "Share",
        }
    }
}

/// An epoch, or the mean of several short ones.
#[derive(Debug, Clone, PartialEq, Default, Serialize)]
#[serde(rename_all = "camelCase")]
#[expect(missing_docs, reason = "`WeekStatus::epochs` describes the columns")]
pub struct Epoch {
    pub time: Timestamp,
    pub count: u32,
    /// Number of restarts between `time` and the next row.
    pub restarts: u32,
    pub alpha_per_day: f64,
    pub tao_per_day: Option<f64>,
    pub disk_percent: Option<f64>,
    pub rank: Option<f64>,
    pub vtrust: Option<f64>,
    pub others_vtrust: Option<f64>,
    pub stake: Option<f64>,
    pub peers_alpha_per_day: Option<f64>,
    pub burn: Option<f64>,
}

fn column_mean<'a>(rows: impl IntoIterator<Item = &'a Epoch>, column: impl Fn(&Epoch) -> Option<f64>) -> Option<f64> {
    let (mut sum, mut count) = (0.0, 0.0);
    for epoch in rows {
        if let Some(value) = column(epoch) {
            sum += value * f64::from(epoch.count);
            count += f64::from(epoch.count);
        }
    }
    (count > 0.0).then(|| sum / count)
}

impl Epoch {
    /// Merges rows into one, which has the time of the first. `None` if they contain no epoch.
    pub fn mean(rows: &[Self]) -> Option<Self> {
        Some(Self {
            time: rows.first()?.time,
            count: rows.iter().map(|row| row.count).fold(0, u32::saturating_add),
            restarts: rows.iter().map(|row| row.restarts).fold(0, u32::saturating_add),
            alpha_per_day: column_mean(rows, |row| Some(row.alpha_per_day))?,
            tao_per_day: column_mean(rows, |row| row.tao_per_day),
            disk_percent: column_mean(rows, |row| row.disk_percent),
            rank: column_mean(rows, |row| row.rank),
            vtrust: column_mean(rows, |row| row.vtrust),
            others_vtrust: column_mean(rows, |row| row.others_vtrust),
            stake: column_mean(rows, |row| row.stake),
            peers_alpha_per_day: column_mean(rows, |row| row.peers_alpha_per_day),
            burn: column_mean(rows, |row| row.burn),
        })
    }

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
            peers_alpha_per_day: number(),
            burn: number(),
        })
    }

    /// One row in the format of [`WeekStatus::epochs`].
    pub fn print(&self) -> String {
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
            peers_alpha_per_day: peers,
            burn,
        } = *self;
        let numbers = [Some(alpha_per_day), tao_per_day, disk_percent, rank, vtrust, others_vtrust, stake, peers, burn];
        let numbers = numbers.map(|number| number.map_or_default(four_digits)).join(",");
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

    /// Writes the format of [`WeekStatus::epochs`].
    pub fn print(&self) -> String {
        self.0.iter().map(Epoch::print).collect()
    }

    /// Returns the mean of a column over a time range, or `None` if the column has no values in that range.
    pub fn mean(&self, times: Range<Timestamp>, column: impl Fn(&Epoch) -> Option<f64>) -> Option<f64> {
        column_mean(self.0.iter().filter(|epoch| times.contains(&epoch.time)), column)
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

impl WorkloadStatus {
    /// The rows of `week`.
    pub fn epochs(&self) -> Week {
        self.week.as_ref().map_or_default(|week| Week::parse(&week.epochs))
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
        let with_peers = "1767225600,1,0,45.4,0.454,41.5,7,,,,190.8,0.92;";
        let week = Week::parse(&with_peers.replace(';', ",1;"));
        assert_eq!((&*week.print(), week.0[0].burn), (with_peers, Some(0.92)));
        assert_eq!(four_digits(1_234_567.0), "1235000");
    }
}
