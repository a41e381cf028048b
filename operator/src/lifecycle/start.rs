//! Limits how long a pod on trial may crash or fail to start.

use std::time::Duration;

use crds::v1alpha1::conditions::{self as c, reason};
use crds::v1alpha1::{DeadlineRule, Phase, Proof};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;

use super::assess::{Judge, STARTING_BLOCKS};
use super::deadline::Deadline;
use super::watchdog;
use crate::model::revision::Revision;
use crate::model::{labels, pod_health};

const FAILING_MAX: Duration = Duration::from_mins(1);
/// Allows time for a new Kubernetes node to be started.
const UNSCHEDULABLE_MAX: Duration = Duration::from_mins(5);
/// Some validators load large models.
const STARTING_MAX: Duration = Duration::from_mins(15);
/// Installing a git commit can involve downloading gigabytes and compiling code.
const INSTALLING_MAX: Duration = Duration::from_hours(1);
/// The sidecar image is small, so the sidecar should start quickly.
const SIDECAR_MAX: Duration = Duration::from_mins(2);
/// The kubelet's longest restart backoff. A program that crashed during a chain outage may wait this long for its next
/// start.
const BACKOFF_MAX: Duration = Duration::from_mins(5);

impl Judge<'_> {
    /// Returns the time at which a pod that is not ready fails its trial, and why the pod is not ready.
    pub(super) fn start_deadline(&self) -> Option<(Deadline<Timestamp>, String)> {
        let (cause, mut why) = pod_health::fault(self.pod)?;
        let (rule, wait) = match cause {
            reason::POD_FAILING if self.phase == Phase::RollbackOnTrial && pod_health::cannot_pull(self.pod) => {
                (DeadlineRule::Starting, STARTING_MAX * self.factor())
            }
            reason::POD_FAILING => (DeadlineRule::Failing, FAILING_MAX),
            reason::POD_UNSCHEDULABLE => (DeadlineRule::Unschedulable, UNSCHEDULABLE_MAX * self.factor()),
            reason::INSTALLING => {
                why = "its installation did not finish in time".into();
                (DeadlineRule::Installing, INSTALLING_MAX * self.factor())
            }
            _ if has_stopped_sidecar(self.pod) => {
                let image = Revision::of(self.pod).shared.sidecar;
                why = format!("container `sidecar` does not start with the image {image}");
                (DeadlineRule::SidecarStarting, SIDECAR_MAX * self.factor())
            }
            _ if self.is_judged_by_weights() => return None,
            _ => (DeadlineRule::Starting, STARTING_MAX * self.factor()),
        };
        let since = [self.after_retries(rule), self.after_sidecar(), self.after_outage()];
        let since = since.into_iter().flatten().fold(self.since(), Timestamp::max);
        Some((Deadline { at: since + wait * self.slowness(), rule }, why))
    }

    /// Returns whether the trial depends on weights alone. A running validator is judged by its weights, regardless of
    /// its probes.
    fn is_judged_by_weights(&self) -> bool {
        // If the operator can read the chain but the sidecar cannot, an edit may have cut the pod off.
        let is_cut_off = self.facts.sidecar.body().is_some_and(|sidecar| !sidecar.chain.synced)
            && self.status.hindered_since_block.is_some_and(|since| self.facts.block() >= since + STARTING_BLOCKS);
        (self.required == Proof::Weights || self.has_weights()) && pod_health::program_runs(self.pod) && !is_cut_off
    }

    /// Returns the earliest time from which crashes count during a retry, which allows the container more starts. A
    /// longer timeout would not help, because a crashing container is briefly ready after each start.
    fn after_retries(&self, rule: DeadlineRule) -> Option<Timestamp> {
        if rule != DeadlineRule::Failing || self.phase != Phase::OnTrial {
            return None;
        }
        Some(self.started()? + BACKOFF_MAX * (self.factor() - 1))
    }

    /// Returns when the program's backoff has ended after a rollback of the sidecar. Restarting the sidecar in place
    /// does not reset that backoff.
    fn after_sidecar(&self) -> Option<Timestamp> {
        if self.phase != Phase::RollbackOnTrial {
            return None;
        }
        Some(watchdog::sidecar_changed(self.pod)? + BACKOFF_MAX)
    }

    /// Returns the time by which the program has had one more start after an outage of the chain or the operator.
    fn after_outage(&self) -> Option<Timestamp> {
        let synced = self.facts.workload.status.condition(c::CHAIN_SYNCED);
        let chain =
            synced.map(|synced| if synced.status == "True" { synced.last_transition_time.0 } else { self.facts.now });
        let end = chain.max(self.status.resumed_time.as_ref().map(|time| time.0))?;
        let last_start = self.started().max(pod_health::last_failed_start(self.pod));
        (Some(end) > last_start).then(|| end + BACKOFF_MAX)
    }

    /// Returns when the pod started to run its current revision.
    fn started(&self) -> Option<Timestamp> {
        pod_health::created(self.pod).max(watchdog::sidecar_changed(self.pod))
    }
}

/// Returns whether the sidecar has stopped after its image was changed. If the kubelet cannot pull the new image, it
/// only reports that the old container has terminated.
fn has_stopped_sidecar(live: &Pod) -> bool {
    watchdog::sidecar_changed(live).is_some() && pod_health::end_of(live, labels::SIDECAR).is_some()
}
