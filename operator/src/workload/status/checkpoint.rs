//! Determines whether the last checkpoint is outdated, and whether the validator started from an outdated one. Pure.
//!
//! A checkpoint is a copy of a validator's data in the store. It is not outdated merely because it is old: the
//! checkpoint of a suspended validator still contains all its scores.

use std::time::Duration;

use crds::v1alpha1::conditions::reason;
use crds::v1alpha1::{CheckpointStatus, WorkloadStatus};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;

use crate::model::conditions::{Verdict, whole_seconds};
use crate::model::pod_health;
use crate::model::replicas::home_of;
use crate::model::workload::Workload;
use crate::resources::claim;
use crate::workload::observe::Observed;

/// Number of checkpoint intervals for which saves must fail before the checkpoint counts as outdated. Brief failures
/// are normal, for example during a leader election.
const FAILED_INTERVALS_MAX: u32 = 3;
/// The reason that the sidecar reports for a checkpoint that is complete except for sockets and device files.
const UNSUPPORTED_FILES: &str = "UnsupportedFiles";
/// Requeue delay while saves are failing, because a repeat of the same failure does not trigger a reconcile.
const FAILING_RECHECK: Duration = Duration::from_secs(10);

/// Computes `status.checkpoint`. The last known checkpoint is kept while the sidecar is unreachable, because that is
/// when a failover needs it.
///
/// 1. Starts a new status if the sidecar reports a new checkpoint, and otherwise continues with the previous status.
/// 2. Notes which PVC contains the validator's files.
/// 3. Marks the checkpoint as outdated if data was not copied, or if saves have been failing for too long.
pub(super) fn status(workload: &Workload, observed: &Observed, now: Timestamp) -> Option<CheckpointStatus> {
    let interval = Duration::from_secs(workload.spec.checkpoint()?.interval_seconds.into());
    let before = workload.status.checkpoint.clone();
    let Some(reported) = observed.sidecar.body().and_then(|body| body.checkpoint.as_ref()) else { return before };

    let saved_at = reported.time_ms.and_then(timestamp_of_millis).map(whole_seconds);
    let mut status = match saved_at {
        Some(time) if before.as_ref().is_none_or(|before| before.time != time) => {
            CheckpointStatus { time, bytes: reported.bytes, failing_since: None, outdated: false, claim: None }
        }
        _ => before?,
    };

    // Once saves fail, keep naming the PVC that contains the files which the checkpoint lacks.
    if status.failing_since.is_none()
        && let Some(claim) = mounted_claim(observed)
    {
        status.claim = Some(claim.to_owned());
    }

    match reported.reason.as_deref() {
        None | Some(UNSUPPORTED_FILES | reason::STATIC_FILES_SKIPPED | reason::NO_ROLLBACK_COPY) => {}
        Some(reason::DATA_NOT_COPIED) => status.outdated = true,
        Some(_) => {
            let since = status.failing_since.get_or_insert(whole_seconds(now)).0;
            if now >= since + interval * FAILED_INTERVALS_MAX {
                status.outdated = true;
            }
        }
    }
    Some(status)
}

fn timestamp_of_millis(millis: u64) -> Option<Timestamp> {
    Timestamp::from_millisecond(millis.try_into().ok()?).ok()
}

/// Returns a requeue delay while saves are failing and the checkpoint does not count as outdated yet.
pub(crate) fn recheck(status: &WorkloadStatus) -> Option<Duration> {
    let checkpoint = status.checkpoint.as_ref()?;
    if checkpoint.failing_since.is_some() && !checkpoint.outdated {
        return Some(FAILING_RECHECK);
    }
    None
}

/// Returns the name of the `spec.state` PVC that the pod mounts, once the pod has started.
fn mounted_claim(observed: &Observed) -> Option<&str> {
    let pod = observed.pod.as_ref()?;
    if !pod_health::has_started(pod) {
        return None;
    }
    claim::mounted_by_program(pod)
}

/// Returns the PVC from which a checkpoint was saved, unless that PVC is gone or is being deleted.
fn claim_of<'a>(observed: &'a Observed, checkpoint: &CheckpointStatus) -> Option<&'a PersistentVolumeClaim> {
    let in_use = observed.placement.replicas().filter_map(|replica| replica.program.as_ref()?.claim.as_ref());
    let mut all = in_use.chain(&observed.placement.left_behind);
    all.find(|claim| claim.metadata.name == checkpoint.claim && claim.metadata.deletion_timestamp.is_none())
}

/// Returns the outdated checkpoint that the validator started from, if any. It is reported until the PVC with the newer
/// files is deleted or is mounted by the active pod again.
pub(super) fn outdated_start(workload: &Workload, observed: &Observed) -> Option<CheckpointStatus> {
    let mounted = mounted_claim(observed);
    let is_of_unmounted_claim = |checkpoint: &CheckpointStatus| {
        checkpoint.claim.as_deref() != mounted && claim_of(observed, checkpoint).is_some()
    };

    if let Some(already_reported) = &workload.status.outdated_start
        && is_of_unmounted_claim(already_reported)
    {
        return Some(already_reported.clone());
    }

    let last = workload.status.checkpoint.as_ref()?;
    if last.outdated && mounted.is_some() && is_of_unmounted_claim(last) {
        return Some(last.clone());
    }
    None
}

/// Returns the `DataLeftBehind` condition for a validator that started from an outdated checkpoint.
pub(super) fn newer_files(workload: &Workload, observed: &Observed) -> Option<Verdict> {
    let start = outdated_start(workload, observed)?;
    let kube_node = home_of(claim_of(observed, &start)?).unwrap_or_default();
    let message = format!(
        "the validator started from the checkpoint of {}, but the PVC {} on `{kube_node}` contains newer files: \
         switch back to that Kubernetes node, which keeps them or saves them in .mycelium-state/previous, \
         or delete that PVC",
        start.time.0, start.claim?
    );
    Some(Verdict { status: "True", reason: reason::CHECKPOINT_OUTDATED.into(), message })
}
