//! Summarises the outcomes of a miner's requests in the last hour and day, for `why` and the dashboard.

use crds::v1alpha1::requests::{Fate, explain_result};
use jiff::{SignedDuration, Timestamp};
use serde::Serialize;

use crate::cluster::workload::Workload;
use crate::output;

#[derive(Serialize)]
pub(crate) struct Requests {
    rows: Vec<Row>,
    hint: Option<&'static str>,
}

#[derive(Serialize)]
struct Row {
    fate: Fate,
    label: &'static str,
    hour: u32,
    day: u32,
    /// The main cause of this outcome in the last hour, or else in the last day. `None` for answered requests.
    cause: Option<String>,
}

impl Requests {
    /// Returns the summary, or `None` if the miner's requests are not counted because they do not pass through the
    /// sidecar's axon gate.
    pub(crate) fn of(workload: &Workload, now: Timestamp) -> Option<Self> {
        let requests = workload.status.requests.as_ref().filter(|requests| requests.counted)?;
        let [hour, day] = [1, 24].map(|hours| requests.since(now - SignedDuration::from_hours(hours)));
        let fates = [
            (Fate::Answered, "answered"),
            (Fate::Failed, "failed"),
            (Fate::RefusedByProgram, "refused by the miner"),
            (Fate::RefusedByGate, "refused by the gate"),
        ];
        let row = |(fate, label)| {
            let result = hour.main_result(fate).or_else(|| day.main_result(fate)).filter(|_| fate != Fate::Answered);
            Row { fate, label, hour: hour.with_fate(fate), day: day.with_fate(fate), cause: result.map(explain_result) }
        };
        let rows = Vec::from(fates.map(row));
        let hint = if rows[3].day > 0 && rows[..3].iter().all(|row| row.day == 0) {
            Some(
                "The gate has not verified any request. Unrelated traffic can cause these refusals, but if the subnet uses its own signature scheme, remove axon.gate.",
            )
        } else {
            None
        };
        Some(Self { rows, hint })
    }

    pub(crate) fn lines(&self) -> Vec<String> {
        let mut cells = vec![["RESULT", "HOUR", "DAY", "MAIN CAUSE"].map(String::from).to_vec()];
        for Row { label, hour, day, cause, .. } in &self.rows {
            cells.push(vec![(*label).into(), hour.to_string(), day.to_string(), cause.clone().unwrap_or_default()]);
        }
        let mut lines = output::table(&cells);
        lines.extend(self.hint.map(String::from));
        lines
    }
}
