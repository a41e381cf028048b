//! Records epochs and restarts in `status.week`, and uses that history to assess vtrust, earnings and disk usage. Pure.
//!
//! The results are only warnings. They never affect decisions about a pod, because the first validator to update also
//! loses vtrust.

use crds::v1alpha1::WorkloadStatus;
use crds::v1alpha1::problems::LOW_EPOCHS;
use crds::v1alpha1::problems::chain::{NEW_VALIDATOR_EPOCHS, VTRUST_LIMIT, others_vtrust};
use crds::v1alpha1::week::{CountedPod, Epoch, LowVtrust, Week, WeekStatus};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use sidecar_util::http::DiskStatus;
use sidecar_util::{Metagraph, Neuron};

use crate::model::conditions::whole_seconds;
use crate::model::workload::{Kind, Workload};
use crate::model::{earnings, pod_health};
use crate::workload::observe::{Observed, neuron};

const HOUR: SignedDuration = SignedDuration::from_hours(1);
const DAY: SignedDuration = SignedDuration::from_hours(24);
const WEEK: SignedDuration = SignedDuration::from_hours(7 * 24);
/// Maximum number of rows in the week's history of epochs. A week has 140 epochs of the usual length. If epochs are
/// shorter, the older rows are merged into hours, and the newest stay separate.
const ROWS_MAX: usize = 180;

/// Low vtrust remains a problem until it reaches this fraction of the other validators' vtrust.
const VTRUST_RECOVERED: f64 = 0.9;

/// Disk usage in per cent below which an existing disk warning ends, unless usage is growing quickly.
const DISK_RECOVERED: f64 = 88.0;
/// Disk usage in per cent at which a disk warning starts.
const DISK_HIGH: f64 = 90.0;
/// Disk usage in per cent at which k3s evicts pods.
const DISK_FULL: f64 = 95.0;
/// Length of the windows in which the growth of disk usage is measured. Usage must grow in two consecutive windows, so
/// that a single download is not taken for a trend.
const DISK_TREND: SignedDuration = SignedDuration::from_hours(3);

/// Computes `status.week`. `status` is the workload's new status, in which only the week is still missing.
///
/// 1. Discards the history if the hotkey or the subnet has changed.
/// 2. Adds a row if the chain has completed another epoch.
/// 3. Adds the pod's new restarts to the latest row.
pub(super) fn status(
    workload: &Workload,
    observed: &Observed,
    status: &WorkloadStatus,
    now: Timestamp,
) -> Option<WeekStatus> {
    let old = &workload.status;
    let is_other_neuron = has_changed(old.hotkey.as_ref(), status.hotkey.as_ref())
        || has_changed(old.netuid.as_ref(), status.netuid.as_ref());
    let mut week = if is_other_neuron { None } else { old.week.clone() };

    let disk = observed.sidecar.body().and_then(|body| percent(body.disk?));
    if let Some(metagraph) = &observed.chain.metagraph
        && let Some(neuron) = neuron(workload, observed)
        && has_new_epoch(week.as_ref(), metagraph)
    {
        add_epoch(week.get_or_insert_default(), workload.key.kind, (metagraph, neuron), disk, now);
    }

    let mut week = week?;
    let programs = workload.spec.programs(&workload.spec.template.spec.read());
    if let Some(pod) = &observed.pod
        && let Some(counted_pod) = counted(pod, &programs, status.revision)
    {
        count_restarts(&mut week, counted_pod);
    }
    Some(week)
}

/// Returns whether two values differ. A value that is unknown before or after does not count as changed.
fn has_changed<T: PartialEq>(old: Option<&T>, new: Option<&T>) -> bool {
    match (old, new) {
        (Some(old), Some(new)) => old != new,
        _ => false,
    }
}

/// Returns whether the history lacks the metagraph's latest epoch.
pub(super) fn has_new_epoch(week: Option<&WeekStatus>, metagraph: &Metagraph) -> bool {
    week.is_none_or(|week| week.epoch_block != metagraph.last_step)
}

/// Returns the disk usage in per cent, calculated in the same way as by `df`.
fn percent(disk: DiskStatus) -> Option<f64> {
    let permille =
        (u128::from(disk.used_bytes) * 1000).checked_div(u128::from(disk.used_bytes) + u128::from(disk.free_bytes))?;
    Some(f64::from(u16::try_from(permille).ok()?) / 10.0)
}

/// Adds the metagraph's latest epoch to the history, and updates the warnings. `disk` is the disk usage in per cent.
///
/// 1. Builds a row from the neuron's values, and assesses a validator's vtrust.
/// 2. Appends the row, drops rows older than a week, and shortens the history to [`ROWS_MAX`] rows.
/// 3. Assesses earnings and disk usage from the rows.
pub(crate) fn add_epoch(
    week: &mut WeekStatus,
    kind: Kind,
    (metagraph, neuron): (&Metagraph, &Neuron),
    disk: Option<f64>,
    now: Timestamp,
) {
    let number = |text: String| text.parse::<f64>().ok();
    let earnings = metagraph.earnings(neuron);
    let mut epoch = Epoch {
        time: whole_seconds(now).0,
        count: 1,
        alpha_per_day: number(earnings.alpha_per_day.to_string()).unwrap_or(0.0),
        tao_per_day: earnings.tao_per_day.and_then(|tao| number(tao.to_string())),
        disk_percent: disk,
        ..Epoch::default()
    };
    if kind == Kind::Validator {
        epoch.vtrust = Some(neuron.vtrust.as_f64());
        epoch.others_vtrust = others_vtrust(metagraph, neuron);
        epoch.stake = number(neuron.total_stake.to_string());
        epoch.peers_alpha_per_day = number(earnings.other_validators_per_day.to_string());
        judge_vtrust(week, metagraph, neuron, &epoch);
    } else {
        epoch.rank = earnings.rank.and_then(|rank| u32::try_from(rank).ok()).map(f64::from);
        epoch.peers_alpha_per_day = number(earnings.other_miners_per_day.to_string());
        epoch.burn = Some(earnings.burn.as_f64());
    }

    let mut rows = Week::parse(&week.epochs);
    rows.0.push(epoch);
    rows.0.retain(|row| row.time > now - WEEK);
    while rows.0.len() > ROWS_MAX {
        shorten(&mut rows.0);
    }

    earnings::judge(week, &rows.0, now);
    if let Some(used) = disk {
        week.disk_filling = is_disk_filling(week.disk_filling, used, &rows, now);
    }

    week.epochs = rows.print();
    week.epoch_block = metagraph.last_step;
}

/// Removes one row, by merging the oldest two that are less than an hour apart, or else by dropping the oldest.
fn shorten(rows: &mut Vec<Epoch>) {
    let Some(index) = rows.windows(2).position(|pair| pair[1].time < pair[0].time + HOUR) else {
        rows.remove(0);
        return;
    };
    let merged = Epoch::mean(&rows[index..index + 2]);
    rows.splice(index..index + 2, merged);
}

/// Updates `week.low_vtrust`, which counts the consecutive epochs in which a validator's vtrust was well below the
/// vtrust of the other validators.
fn judge_vtrust(week: &mut WeekStatus, metagraph: &Metagraph, neuron: &Neuron, epoch: &Epoch) {
    // A new validator is not judged in its first epochs. It counts as new until it has a permit and has set weights.
    let has_weights = neuron.validator_permit && metagraph.oldest_weights(neuron).is_some();
    let new_at = if has_weights { neuron.registered_at } else { metagraph.last_step };
    let new_until = new_at + NEW_VALIDATOR_EPOCHS * u64::from(metagraph.tempo);
    let judged_from = week.vtrust_judged_from_block.unwrap_or(0).max(new_until);
    if metagraph.last_step < judged_from {
        week.vtrust_judged_from_block = Some(judged_from);
        week.low_vtrust = None;
        return;
    }
    week.vtrust_judged_from_block = None;

    let before = week.low_vtrust.take();
    let is_problem = before.as_ref().is_some_and(|low| low.epochs >= LOW_EPOCHS);
    let limit = if is_problem { VTRUST_RECOVERED } else { VTRUST_LIMIT };
    // Skip inactive neurons, because expired weights are reported as a separate problem.
    if let Some(others) = epoch.others_vtrust
        && neuron.active
        && neuron.vtrust.as_f64() < others * limit
    {
        let others = format!("{others:.4}");
        week.low_vtrust = Some(match before {
            Some(low) => LowVtrust { since: low.since, epochs: low.epochs.saturating_add(1), others },
            None => LowVtrust { since: whole_seconds(epoch.time), epochs: 1, others },
        });
    }
}

/// Returns whether disk usage is high, or will reach [`DISK_FULL`] within a day at its current growth.
///
/// An existing warning uses a lower threshold and looks two days ahead, so that it does not come and go.
fn is_disk_filling(was_filling: bool, used: f64, rows: &Week, now: Timestamp) -> bool {
    let threshold = if was_filling { DISK_RECOVERED } else { DISK_HIGH };
    if used >= threshold {
        return true;
    }
    let days_ahead = if was_filling { 2.0 } else { 1.0 };
    disk_growth_per_day(used, rows, now).is_some_and(|growth| used + growth * days_ahead >= DISK_FULL)
}

/// Returns the growth of disk usage in percentage points per day, in the slower of the last two windows of
/// [`DISK_TREND`]. Returns `None` if the history is too short.
fn disk_growth_per_day(used: f64, rows: &Week, now: Timestamp) -> Option<f64> {
    let (middle_time, middle) = disk_usage_at(rows, now - DISK_TREND)?;
    let (first_time, first) = disk_usage_at(rows, middle_time - DISK_TREND)?;
    let late = (used - middle) * DAY.div_duration_f64(now.duration_since(middle_time));
    let early = (middle - first) * DAY.div_duration_f64(middle_time.duration_since(first_time));
    Some(late.min(early))
}

/// Returns the time and value of the last measurement of disk usage that is not later than `time`.
fn disk_usage_at(rows: &Week, time: Timestamp) -> Option<(Timestamp, f64)> {
    rows.0.iter().rev().filter(|row| row.time <= time).find_map(|row| Some((row.time, row.disk_percent?)))
}

/// Returns the pod's restart count, or `None` until the user's container has run. Replacing a pod that was only waiting
/// for its data does not count as a restart.
fn counted(pod: &Pod, programs: &[String], revision: Option<u32>) -> Option<CountedPod> {
    if !pod_health::program_has_run(pod) {
        return None;
    }
    let containers = pod_health::all_containers(pod).filter(|container| programs.contains(&container.name));
    Some(CountedPod {
        uid: pod.uid().unwrap_or_default(),
        revision,
        restarts: containers.map(|container| container.restart_count.unsigned_abs()).fold(0, u32::saturating_add),
        started_time: pod_health::program_started(pod).map(whole_seconds),
    })
}

/// Adds new restarts to the latest epoch. A new pod with the same revision counts as a restart, while one with a
/// different revision is an update.
fn count_restarts(week: &mut WeekStatus, mut pod: CountedPod) {
    let added = match &week.pod {
        Some(before) if before.uid == pod.uid => {
            pod.restarts = pod.restarts.max(before.restarts);
            pod.revision = pod.revision.or(before.revision);
            pod.restarts - before.restarts
        }
        Some(before) if before.revision == pod.revision => pod.restarts.saturating_add(1),
        Some(_) => pod.restarts,
        // Do not count the first pod's earlier restarts, because it is unknown when they happened.
        None => 0,
    };
    week.pod = Some(pod);

    if added > 0 {
        let mut rows = Week::parse(&week.epochs);
        if let Some(last) = rows.0.last_mut() {
            last.restarts = last.restarts.saturating_add(added);
        }
        week.epochs = rows.print();
    }
}

#[cfg(test)]
mod tests;
