//! How long a pod on trial may fail to start, or crash.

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
/// A machine may have to be started first.
const UNSCHEDULABLE_MAX: Duration = Duration::from_mins(5);
/// Some validators load large models.
const STARTING_MAX: Duration = Duration::from_mins(15);
/// The installation of a commit can download gigabytes and compile.
const INSTALLING_MAX: Duration = Duration::from_hours(1);
/// The image of the sidecar is small.
const SIDECAR_MAX: Duration = Duration::from_mins(2);
/// The kubelet's longest backoff. A program that has crashed without the chain gets its next start this late.
const BACKOFF_MAX: Duration = Duration::from_mins(5);

impl Judge<'_> {
    /// When a pod that is not ready has failed, and why it is not ready.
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

    /// Weights decide for a program that runs, whatever a probe says.
    fn is_judged_by_weights(&self) -> bool {
        // The operator reads the chain, so an edit may have cut the pod off.
        let is_cut_off = self.facts.sidecar.body().is_some_and(|sidecar| !sidecar.chain.synced)
            && self.status.hindered_since_block.is_some_and(|since| self.facts.block() >= since + STARTING_BLOCKS);
        (self.required == Proof::Weights || self.has_weights()) && pod_health::program_runs(self.pod) && !is_cut_off
    }

    /// A container that crashes is ready for a moment after each start. So a retry gets more starts, and no longer wait.
    fn after_retries(&self, rule: DeadlineRule) -> Option<Timestamp> {
        if rule != DeadlineRule::Failing || self.phase != Phase::OnTrial {
            return None;
        }
        Some(self.started()? + BACKOFF_MAX * (self.factor() - 1))
    }

    /// A sidecar that returns in place does not end the program's backoff.
    fn after_sidecar(&self) -> Option<Timestamp> {
        if self.phase != Phase::RollbackOnTrial {
            return None;
        }
        Some(watchdog::sidecar_changed(self.pod)? + BACKOFF_MAX)
    }

    /// The program gets one start after an outage of the chain or the operator.
    fn after_outage(&self) -> Option<Timestamp> {
        let synced = self.facts.workload.status.condition(c::CHAIN_SYNCED);
        let chain =
            synced.map(|synced| if synced.status == "True" { synced.last_transition_time.0 } else { self.facts.now });
        let end = chain.max(self.status.resumed_time.as_ref().map(|time| time.0))?;
        let last_start = self.started().max(pod_health::last_failed_start(self.pod));
        (Some(end) > last_start).then(|| end + BACKOFF_MAX)
    }

    /// Time at which the pod got its revision.
    fn started(&self) -> Option<Timestamp> {
        pod_health::created(self.pod).max(watchdog::sidecar_changed(self.pod))
    }
}

/// If the kubelet cannot pull the new image of a sidecar, it reports only that the old container has ended.
fn has_stopped_sidecar(live: &Pod) -> bool {
    watchdog::sidecar_changed(live).is_some() && pod_health::end_of(live, labels::SIDECAR).is_some()
}
