//! Determines whether the last checkpoint is outdated, and whether the validator started from an outdated one. Pure.
//!
//! A checkpoint is not outdated merely because it is old: that of a suspended validator still contains all its scores.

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
pub(super) fn status(workload: &Workload, observed: &Observed, now: Timestamp) -> Option<CheckpointStatus> {
    let interval = Duration::from_secs(workload.spec.checkpoint()?.interval_seconds.into());
    let before = workload.status.checkpoint.clone();
    let Some(reported) = observed.sidecar.body().and_then(|body| body.checkpoint.as_ref()) else { return before };
    let claim = mounted(observed).map(str::to_owned);
    let time = reported.time_ms.and_then(|time_ms| Timestamp::from_millisecond(time_ms.try_into().ok()?).ok());
    let mut status = match time.map(whole_seconds) {
        Some(time) if before.as_ref().is_none_or(|before| before.time != time) => {
            CheckpointStatus { time, bytes: reported.bytes, failing_since: None, outdated: false, claim: None }
        }
        _ => before?,
    };
    // Once saves fail, keep naming the PVC that contains the files which the checkpoint lacks.
    if status.failing_since.is_none() {
        status.claim = claim.or(status.claim);
    }
    match reported.reason.as_deref() {
        None | Some(UNSUPPORTED_FILES | reason::STATIC_FILES_SKIPPED | reason::NO_ROLLBACK_COPY) => {}
        Some(reason::DATA_NOT_COPIED) => status.outdated = true,
        Some(_) => {
            let since = status.failing_since.get_or_insert(whole_seconds(now)).0;
            status.outdated |= now >= since + interval * FAILED_INTERVALS_MAX;
        }
    }
    Some(status)
}

pub(crate) fn recheck(status: &WorkloadStatus) -> Option<Duration> {
    let checkpoint = status.checkpoint.as_ref()?;
    (checkpoint.failing_since.is_some() && !checkpoint.outdated).then_some(FAILING_RECHECK)
}

/// Returns the name of the `spec.state` PVC that the pod mounts, once the pod has started.
fn mounted(observed: &Observed) -> Option<&str> {
    claim::mounted_by_program(observed.pod.as_ref().filter(|pod| pod_health::has_started(pod))?)
}

fn claim_of<'a>(observed: &'a Observed, checkpoint: &CheckpointStatus) -> Option<&'a PersistentVolumeClaim> {
    let in_use = observed.placement.replicas().filter_map(|replica| replica.program.as_ref()?.claim.as_ref());
    let mut all = in_use.chain(&observed.placement.left_behind);
    all.find(|claim| claim.metadata.name == checkpoint.claim && claim.metadata.deletion_timestamp.is_none())
}

/// Returns the outdated checkpoint that the validator started from, if any. It is reported until the PVC with the newer
/// files is deleted or is mounted by the active pod again.
pub(super) fn outdated_start(workload: &Workload, observed: &Observed) -> Option<CheckpointStatus> {
    let mounted = mounted(observed);
    let last = workload.status.checkpoint.as_ref().filter(|last| last.outdated && mounted.is_some());
    let mut candidates = workload.status.outdated_start.iter().chain(last);
    candidates.find(|one| one.claim.as_deref() != mounted && claim_of(observed, one).is_some()).cloned()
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
