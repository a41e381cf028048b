//! Limits how long a pod on trial may crash or fail to start.

use std::time::Duration;

use crds::v1alpha1::conditions::{self as c, reason};
use crds::v1alpha1::{DeadlineRule, Phase, Proof};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;

use super::assess::{Judge, STARTING_BLOCKS};
use super::deadline::Deadline;
use super::known::{earliest, latest};
use super::watchdog;
use crate::model::revision::Revision;
use crate::model::{labels, pod_health};

/// How long a pod on trial may have a container that crashes or cannot start.
const FAILING_MAX: Duration = Duration::from_mins(1);
/// How long a pod on trial may keep crashing, if a short restart delay makes it ready again within [`FAILING_MAX`]. With
/// the default delay, the same crashes end the trial sooner.
const CRASHING_MAX: Duration = Duration::from_mins(5);
/// How long the cluster's DNS, the gateway and other services may take to start after a reboot.
const BOOT_MAX: Duration = Duration::from_mins(5);
/// How long a pod on trial may be unschedulable. This allows time for a new Kubernetes node to be started.
const UNSCHEDULABLE_MAX: Duration = Duration::from_mins(5);
/// How long a pod on trial may take to become ready. Some validators load large models.
const STARTING_MAX: Duration = Duration::from_mins(15);
/// How long a pod on trial may take to install its git commit, which can involve downloading gigabytes and compiling
/// code.
const INSTALLING_MAX: Duration = Duration::from_hours(1);
/// How long the sidecar may take to start after its image was changed. The image is small, so this can be short.
const SIDECAR_MAX: Duration = Duration::from_mins(2);
/// The kubelet's longest restart backoff. A program that crashed during a chain outage may wait this long for its next
/// start.
const BACKOFF_MAX: Duration = Duration::from_mins(5);

impl Judge<'_> {
    /// Returns the time at which a pod that is not ready fails its trial, and why the pod is not ready.
    pub(super) fn start_deadline(&self) -> Option<(Deadline<Timestamp>, String)> {
        let (cause, mut why) = pod_health::fault(self.pod)?;
        // A graceful shutdown ends the pod, and the next one cannot start until the Kubernetes node is back.
        if self.facts.kube_node.is_some_and(|kube_node| kube_node.silent_since.is_some()) {
            return None;
        }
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

        // The timeout starts when the pod's readiness last changed, or at the first crash of a crash loop. A retry, a
        // sidecar rollback, an outage or a reboot delays it.
        let delayed = latest([self.after_retries(rule), self.after_sidecar(), self.after_outage(), self.after_boot()]);
        let timeout = |since: Timestamp, wait: Duration| since.max(delayed.unwrap_or(since)) + wait * self.slowness();
        let mut at = timeout(self.since(), wait);
        if rule == DeadlineRule::Failing
            && let Some(crashes) = pod_health::crashes::waiting(self.pod)
        {
            let since = crashes.since.max(self.started().unwrap_or(crashes.since));
            at = at.min(timeout(since, CRASHING_MAX));
        }
        Some((Deadline { at, rule }, why))
    }

    /// Returns whether the trial depends on weights alone. A running validator is judged by its weights, regardless of
    /// its probes.
    fn is_judged_by_weights(&self) -> bool {
        let is_about_weights = self.required == Proof::Weights || self.has_weights();
        is_about_weights && pod_health::program_runs(self.pod) && !self.is_cut_off_from_chain()
    }

    /// Returns whether the sidecar has been unable to read the chain for longer than it needs to start. The operator
    /// can read the chain, so an edit may be the cause.
    fn is_cut_off_from_chain(&self) -> bool {
        let Some(sidecar) = self.facts.sidecar.body() else { return false };
        let Some(since) = self.status.hindered_since_block else { return false };
        !sidecar.chain.synced && self.facts.block() >= since + STARTING_BLOCKS
    }

    /// Returns the earliest time from which crashes count against a revision on trial. Each earlier failure delays that
    /// time, which allows the container more starts. A longer timeout would not help, because a crashing container is
    /// briefly ready after each start.
    fn after_retries(&self, rule: DeadlineRule) -> Option<Timestamp> {
        if rule != DeadlineRule::Failing || self.phase != Phase::OnTrial {
            return None;
        }
        Some(self.started()? + BACKOFF_MAX * (self.factor() - 1))
    }

    /// Returns the time by which the kubelet has restarted a crashing program after a rollback of the sidecar.
    /// Restarting the sidecar in place does not reset the program's backoff.
    fn after_sidecar(&self) -> Option<Timestamp> {
        if self.phase != Phase::RollbackOnTrial {
            return None;
        }
        Some(watchdog::sidecar_changed(self.pod)? + BACKOFF_MAX)
    }

    /// Returns the time by which the cluster works again, if the pod's Kubernetes node has come back during the trial.
    fn after_boot(&self) -> Option<Timestamp> {
        let ready = self.facts.kube_node?.ready_since?;
        let recorded = self.history.entry_of(self.pod).and_then(|entry| entry.time);
        let trial_began = earliest([recorded, pod_health::created(self.pod)])?;
        if trial_began < ready { Some(ready + BOOT_MAX) } else { None }
    }

    /// Returns the time by which the program has had one more start after an outage of the chain or the operator. If it
    /// has had that start, returns the end of the outage, because earlier crashes do not count.
    fn after_outage(&self) -> Option<Timestamp> {
        let chain_outage_end = match self.facts.workload.status.condition(c::CHAIN_SYNCED) {
            Some(synced) if synced.status == "True" => Some(synced.last_transition_time.0),
            Some(_) => Some(self.facts.now),
            None => None,
        };
        let operator_outage_end = self.status.resumed_time.as_ref().map(|time| time.0);
        let outage_end = latest([chain_outage_end, operator_outage_end])?;

        if let Some(last_start) = latest([self.started(), pod_health::last_failed_start(self.pod)])
            && last_start >= outage_end
        {
            return Some(outage_end);
        }
        Some(outage_end + BACKOFF_MAX)
    }

    /// Returns when the pod started to run its current revision.
    fn started(&self) -> Option<Timestamp> {
        latest([pod_health::created(self.pod), watchdog::sidecar_changed(self.pod)])
    }
}

/// Returns whether the sidecar has stopped after its image was changed. If the kubelet cannot pull the new image, it
/// only reports that the old container has terminated.
fn has_stopped_sidecar(live: &Pod) -> bool {
    watchdog::sidecar_changed(live).is_some() && pod_health::end_of(live, labels::SIDECAR).is_some()
}
