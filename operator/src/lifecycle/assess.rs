//! The phase of a pod, and what the pod has shown in it.
//!
//! A changed pod must show as much as the last working one did: weights, an axon that answers, or only readiness. So a program that
//! never sets weights is not rolled back for that, and one that did is never replaced on record by one that does not.

use std::time::Duration;

use crds::v1alpha1::conditions::{self as c, reason};
use crds::v1alpha1::{AxonExposure, Proof, WatchdogStatus, phase};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use sidecar_util::Neuron;

use super::facts::Facts;
use super::history::{History, Outcome};
use super::target::Target;
use super::{deadline, serving, watchdog};
use crate::model::conditions::whole_seconds;
use crate::model::node::{Kind, NodeObject};
use crate::model::revision::Revision;
use crate::model::{labels, pod_health};
use crate::probes::chains::ChainState;

/// A pod that has been ready for this long works. One that crashes again and again is ready for moments.
const PROVEN_AFTER: Duration = Duration::from_mins(1);
/// The last working pod returns after this time if a container fails, if no machine can run the pod, and if the pod is just not
/// ready. A machine may have to be started first, and some validators load large models.
const FAILING_MAX: Duration = Duration::from_mins(1);
const UNSCHEDULABLE_MAX: Duration = Duration::from_mins(5);
const STARTING_MAX: Duration = Duration::from_mins(15);
/// The same for the installation of a commit, which can download gigabytes and compile.
const INSTALLING_MAX: Duration = Duration::from_hours(1);
/// The same for a sidecar that does not start with its new image, which is small.
const SIDECAR_MAX: Duration = Duration::from_mins(2);
/// The kubelet's longest backoff. A program that has crashed without the chain gets its next start this late.
const BACKOFF_MAX: Duration = Duration::from_mins(5);
/// [`STARTING_MAX`] on the public chain. A miner has this time for its axon, and a sidecar for its first block.
const STARTING_BLOCKS: u64 = 75;
/// Time between two checks of a trial, and of another deadline. Each check writes the status, so that an outage shows afterwards.
const TRIAL_CHECK: Duration = Duration::from_mins(1);
const DEADLINE_CHECK: Duration = Duration::from_mins(5);
/// A rollback that fails by mistake leaves a bad revision running, so it may take this much longer to start.
const ROLLBACK_FACTOR: u32 = 4;
/// Trials stop doubling after this many failures. The pauses before them add up to years.
const DOUBLINGS_MAX: u32 = 12;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    /// There is no pod.
    Absent,
    /// The pod is terminating, or has ended.
    Stopping,
    /// Its machine is not available. That is no fault of the revision.
    Lost,
    /// No pod has worked yet, so there is nothing to go back to.
    Starting,
    /// It differs from the last working pod.
    OnTrial,
    /// It is the last working pod.
    Working,
    /// It has failed or was undone, and is about to be replaced.
    RollingBack,
    /// The last working pod has returned, and must show that it still works.
    RollbackOnTrial,
    /// It has failed, and stays because a rollback does not help.
    Kept,
}

impl Phase {
    /// The value of `status.phase`.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Absent => "Absent",
            Self::Stopping => "Stopping",
            Self::Lost => "Lost",
            Self::Starting => "Starting",
            Self::OnTrial => phase::ON_TRIAL,
            Self::Working => "Working",
            Self::RollingBack => phase::ROLLING_BACK,
            Self::RollbackOnTrial => phase::ROLLBACK_ON_TRIAL,
            Self::Kept => phase::KEPT,
        }
    }

    pub(super) fn is_trial(self) -> bool {
        matches!(self, Self::OnTrial | Self::RollbackOnTrial)
    }

    fn is_judged(self) -> bool {
        self.is_trial() || matches!(self, Self::Starting | Self::Working | Self::Kept)
    }
}

/// What a pod has shown.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Finding {
    Nothing,
    /// As much as it must.
    Works(Proof),
    /// It has failed its trial, for this cause.
    Fails(String),
    /// It is not on trial, and the watchdog restarts it.
    Stalls,
}

pub(super) struct Assessment {
    pub(super) phase: Phase,
    pub(super) finding: Finding,
    pub(super) required: Proof,
    pub(super) watchdog: WatchdogStatus,
    pub(super) recheck: Option<Duration>,
}

pub(super) fn assess(facts: &Facts<'_>, history: &History, target: &Target) -> Assessment {
    let (phase, required) =
        (phase(facts, history, target), required_proof(facts.node, facts.chain, facts.neuron, history));
    let mut watchdog = watchdog::measure(facts, history);
    let working = history.working.as_ref().filter(|working| facts.live().is_some_and(|pod| working.is_of(pod)));
    watchdog.proof = working.map(|working| working.proof);

    let is_judged = phase.is_judged() && facts.may_replace && facts.repair.is_none();
    let (Some(pod), true) = (facts.pod, is_judged) else {
        (watchdog.deadline_block, watchdog.next_check_time) = (None, None);
        return Assessment { phase, finding: Finding::Nothing, required, watchdog, recheck: None };
    };
    if facts.metagraph().is_none() && facts.chain.problem.is_some() {
        return Assessment { phase, finding: Finding::Nothing, required, watchdog, recheck: None };
    }

    let failures = history.entry_of(pod).map_or(0, |entry| entry.failures.min(DOUBLINGS_MAX));
    let factor = if phase == Phase::RollbackOnTrial { ROLLBACK_FACTOR } else { 1 << failures };
    let judge = Judge { facts, pod, phase, required, status: &watchdog, factor };
    let (deadline, (finding, next)) = (judge.deadline(), judge.finding());
    watchdog.deadline_block = deadline;
    if phase.is_trial() || deadline.is_some() {
        let interval = if phase.is_trial() { TRIAL_CHECK } else { DEADLINE_CHECK };
        watchdog.next_check_time.get_or_insert(whole_seconds(facts.now + interval));
    } else {
        watchdog.next_check_time = None;
    }
    let check = watchdog.next_check_time.as_ref().and_then(|time| facts.until(time.0));
    Assessment { phase, finding, required, watchdog, recheck: next.into_iter().chain(check).min() }
}

fn phase(facts: &Facts<'_>, history: &History, target: &Target) -> Phase {
    if facts.is_lost {
        return Phase::Lost;
    }
    let Some(pod) = facts.pod else { return Phase::Absent };
    if pod.metadata.deletion_timestamp.is_some() || pod_health::has_ended(pod) {
        return Phase::Stopping;
    }
    if history.working.is_none() {
        return Phase::Starting;
    }
    if history.is_working(pod) {
        return if target.is_rollback(history) { Phase::RollbackOnTrial } else { Phase::Working };
    }
    match history.entry_of(pod) {
        Some(entry) if entry.is_barred() => Phase::RollingBack,
        Some(entry) if entry.outcome == Outcome::Kept => Phase::Kept,
        _ => Phase::OnTrial,
    }
}

/// What a changed pod must show: as much as the last working one, if the node still can.
pub(crate) fn required_proof(
    node: &NodeObject,
    chain: &ChainState,
    neuron: Option<&Neuron>,
    history: &History,
) -> Proof {
    let proof = history.working.as_ref().map(|working| working.proof).unwrap_or_default();
    let is_possible = match proof {
        // An operator that has just started does not know the permit.
        Proof::Weights => chain.metagraph.is_none() || neuron.is_some_and(|neuron| neuron.validator_permit),
        Proof::Axon => node.spec.axon.exposure != AxonExposure::None,
        Proof::Ready => true,
    };
    if is_possible && node.spec.watchdog.trial_epochs != Some(0) { proof } else { Proof::Ready }
}

struct Judge<'a> {
    facts: &'a Facts<'a>,
    pod: &'a Pod,
    phase: Phase,
    required: Proof,
    status: &'a WatchdogStatus,
    /// Factor for the length of the trial. It doubles with each failure of a revision.
    factor: u32,
}

impl Judge<'_> {
    /// The finding, and the time after which it can change by itself.
    fn finding(&self) -> (Finding, Option<Duration>) {
        let facts = self.facts;
        // Sidecars are not ready without the chain, and that is not the pod's fault.
        if facts.chain.problem.is_some() {
            return (Finding::Nothing, None);
        }
        // Each finding counts from a time on, and the first one that counts wins.
        let proof = self.proof().filter(|(_, proof)| *proof >= self.required || self.phase == Phase::Working);
        let works = proof.map(|(time, proof)| (time, Finding::Works(proof)));
        let fails = |(time, cause)| (time, Finding::Fails(cause));
        let findings = if self.awaits_work() {
            [works, self.fault().map(fails), self.no_work().map(fails)]
        } else {
            let fault = if self.phase.is_trial() { self.fault().map(fails) } else { None };
            let stalls = self.late().or_else(|| serving::stalls_at(facts));
            [fault, stalls.map(|time| (time, Finding::Stalls)), works]
        };

        let mut waits = Vec::new();
        for (time, finding) in findings.into_iter().flatten() {
            let Some(left) = facts.until(time) else { return (finding, waits.into_iter().min()) };
            waits.push(left);
        }
        (Finding::Nothing, waits.into_iter().min())
    }

    /// Whether the pod must do more than be ready.
    fn awaits_work(&self) -> bool {
        self.phase.is_trial() && self.required != Proof::Ready
    }

    fn has_weights(&self) -> bool {
        watchdog::applied_weights(self.facts, self.status).is_some()
    }

    /// The best that the pod has shown, and the time from which it counts.
    fn proof(&self) -> Option<(Timestamp, Proof)> {
        if self.has_weights() && !pod_health::is_in_crash_loop(self.pod, self.facts.now) {
            return Some((self.facts.now, Proof::Weights));
        }
        let ready = self.since() + PROVEN_AFTER;
        let axon = serving::works_from(self.facts, self.required, self.awaits_work() || self.phase == Phase::Kept);
        pod_health::is_ready(self.pod)
            .then(|| axon.map_or((ready, Proof::Ready), |time| (ready.max(time), Proof::Axon)))
    }

    /// Why the pod is not ready, and when that has lasted too long.
    fn fault(&self) -> Option<(Timestamp, String)> {
        let (cause, mut why) = pod_health::fault(self.pod)?;
        let is_rollback = self.phase == Phase::RollbackOnTrial;
        // The operator reads the chain, so an edit may have cut the pod off.
        let is_cut_off = self.facts.sidecar.body().is_some_and(|sidecar| !sidecar.chain.synced)
            && self.status.hindered_since_block.is_some_and(|since| self.facts.block() >= since + STARTING_BLOCKS);
        let wait = match cause {
            reason::POD_FAILING if is_rollback && pod_health::cannot_pull(self.pod) => STARTING_MAX * self.factor,
            reason::POD_FAILING => FAILING_MAX,
            reason::POD_UNSCHEDULABLE => UNSCHEDULABLE_MAX * self.factor,
            reason::INSTALLING => {
                why = "its installation has not ended in time".into();
                INSTALLING_MAX * self.factor
            }
            _ if has_stopped_sidecar(self.pod) => {
                why = format!(
                    "container `sidecar` does not start with the image {}",
                    Revision::of(self.pod).shared.sidecar
                );
                SIDECAR_MAX * self.factor
            }
            // Its weights decide, whatever a probe says.
            _ if (self.required == Proof::Weights || self.has_weights())
                && pod_health::program_runs(self.pod)
                && !is_cut_off =>
            {
                return None;
            }
            _ => STARTING_MAX * self.factor,
        };
        let wait = if self.status.slowed { wait * 2 } else { wait };
        let mut since = self.since();
        // A container that crashes is ready for a moment after each start. So a retry gets more starts, and no longer wait.
        if cause == reason::POD_FAILING && self.phase == Phase::OnTrial && self.factor > 1 {
            since = since.max(self.started().unwrap_or(since) + BACKOFF_MAX * (self.factor - 1));
        }
        // A new sidecar does not end the program's backoff.
        if is_rollback && let Some(changed) = watchdog::sidecar_changed(self.pod) {
            since = since.max(changed + BACKOFF_MAX);
        }
        // The program gets one start after an outage.
        if let Some(end) =
            self.outage_end().filter(|end| Some(*end) > self.started().max(pod_health::last_failed_start(self.pod)))
        {
            since = since.max(end + BACKOFF_MAX);
        }
        Some((since + wait, why))
    }

    fn no_work(&self) -> Option<(Timestamp, String)> {
        let (facts, status) = (self.facts, self.status);
        // Each commit moves the deadline, also one that never becomes weights.
        if let Some(problem) = watchdog::rejected_commit(facts, status) {
            return Some((facts.now, problem.to_owned()));
        }
        if watchdog::is_version_refused(facts, status) {
            return Some((facts.now, "the chain refuses its version key".into()));
        }
        let idle = match facts.node.key.kind {
            Kind::Validator => "it has set no weights in time",
            Kind::Miner => serving::shortfall(facts)?,
        };
        Some((self.late()?, with_restarts(idle, self.pod)))
    }

    /// `None` before the deadline. The epochs of a development chain can be shorter than the start of a program.
    fn late(&self) -> Option<Timestamp> {
        let created = pod_health::created(self.pod).unwrap_or(self.facts.now);
        (self.facts.block() >= self.deadline()?).then(|| created + PROVEN_AFTER)
    }

    fn deadline(&self) -> Option<u64> {
        let (metagraph, status, spec) = (self.facts.metagraph()?, self.status, &self.facts.node.spec.watchdog);
        if status.hindrance.is_some() {
            return None;
        }
        let since = status.counting_since_block?.max(status.newest_weights_block.unwrap_or(0));
        let chosen = spec.trial_epochs.map(|epochs| deadline::epochs(metagraph, epochs));
        let measured = deadline::trial(metagraph, status, since);
        let warm_up = deadline::warm_up(metagraph, status).unwrap_or(0);
        let blocks = match (self.facts.node.key.kind, self.awaits_work()) {
            // A rollback can start at any point of the epoch.
            (Kind::Validator, true) if self.phase == Phase::RollbackOnTrial => {
                measured.max(warm_up + deadline::silence(metagraph, status)).max(chosen.unwrap_or(0))
            }
            (Kind::Validator, true) => chosen.unwrap_or(measured) * u64::from(self.factor),
            (Kind::Miner, true) => chosen.unwrap_or(STARTING_BLOCKS) * u64::from(self.factor),
            (Kind::Validator, false) => {
                deadline::epochs(metagraph, spec.restart_after_epochs?).max(warm_up + deadline::epochs(metagraph, 0))
            }
            (Kind::Miner, false) => return None,
        };
        Some(since + if status.slowed { blocks * 2 } else { blocks })
    }

    /// End of the last outage of the chain or the operator.
    fn outage_end(&self) -> Option<Timestamp> {
        let synced = self.facts.node.status.condition(c::CHAIN_SYNCED);
        let chain =
            synced.map(|synced| if synced.status == "True" { synced.last_transition_time.0 } else { self.facts.now });
        chain.max(self.status.resumed_time.as_ref().map(|time| time.0))
    }

    /// Time at which the pod got its revision.
    fn started(&self) -> Option<Timestamp> {
        pod_health::created(self.pod).max(watchdog::sidecar_changed(self.pod))
    }

    /// Time since which the pod has been ready, or not. Until the kubelet has stopped an old sidecar, the pod is as ready as before.
    fn since(&self) -> Timestamp {
        pod_health::since(self.pod)
            .max(pod_health::installed(self.pod))
            .max(watchdog::sidecar_changed(self.pod))
            .unwrap_or(self.facts.now)
    }
}

/// A program that crashes can miss its deadline before the kubelet reports a failure.
fn with_restarts(why: &str, live: &Pod) -> String {
    let mut containers = live.status.iter().flat_map(|status| status.container_statuses.iter().flatten());
    match containers.find(|container| container.restart_count > 0) {
        Some(container) => format!("{why}, and container `{}` has restarted", container.name),
        None => why.to_owned(),
    }
}

/// If the kubelet cannot pull the new image of a sidecar, it reports only that the old container has ended.
fn has_stopped_sidecar(live: &Pod) -> bool {
    let mut containers = live.status.iter().flat_map(|status| status.init_container_statuses.iter().flatten());
    let state =
        containers.find(|container| container.name == labels::SIDECAR).and_then(|sidecar| sidecar.state.as_ref());
    watchdog::sidecar_changed(live).is_some() && state.is_some_and(|state| state.terminated.is_some())
}
