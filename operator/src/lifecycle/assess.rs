//! Determines the phase of a pod, and whether the pod works.
//!
//! A changed pod must give the same proof as the last working pod: weights, a responding axon, or just readiness. A
//! program that never sets weights is therefore not rolled back for that. Conversely, a pod that does not set weights
//! never replaces one that did as the last working pod.

use std::time::Duration;

use crds::v1alpha1::{AxonExposure, DeadlineRule, Outcome, Phase, Proof, WatchdogStatus};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use sidecar_util::{Metagraph, Neuron};

use super::deadline::Deadline;
use super::facts::Facts;
use super::history::History;
use super::target::Target;
use super::{deadline, serving, watchdog};
use crate::model::conditions::whole_seconds;
use crate::model::workload::{Kind, Workload};
use crate::model::{images, pod_health};
use crate::probes::chains::ChainState;
use crate::resources::pod::program_containers;

/// How long a pod must stay ready to count as working. A pod in a crash loop is only ready for moments.
const PROVEN_AFTER: Duration = Duration::from_mins(1);
/// How long a miner may take to start its axon, and a sidecar to read its first block. This is 15 minutes on mainnet.
pub(super) const STARTING_BLOCKS: u64 = 75;
/// Intervals between checks during a trial, and while any other deadline applies. Each check writes the status, so that
/// an operator outage can be detected afterwards.
const TRIAL_CHECK: Duration = Duration::from_mins(1);
const DEADLINE_CHECK: Duration = Duration::from_mins(5);
/// A rollback may take this many times longer to start, because wrongly failing it would leave a bad revision running.
const ROLLBACK_FACTOR: u32 = 4;
/// Startup timeouts stop doubling after this many failures. By then, the pauses between retries add up to years.
const DOUBLINGS_MAX: u32 = 12;
/// A trial of fewer epochs than this may be too short for a good release. Retries of such a trial are longer, up to
/// `RETRY_EPOCHS_MAX`, which is the usual activity cutoff.
const SHORT_TRIAL_EPOCHS: u64 = 7;
const RETRY_EPOCHS_MAX: u64 = 14;

/// The result of assessing a pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Finding {
    Nothing,
    /// The pod has given enough proof that it works.
    Works(Proof),
    /// The pod has failed its trial, with the given cause.
    Fails(String),
    /// The pod has stopped working, and the watchdog restarts it instead of rolling it back.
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
    let phase = phase(facts, history, target);
    let excused = facts.pod.and_then(|pod| without_side_faults(facts, history, target, pod));
    let facts = &Facts { pod: excused.as_ref().or(facts.pod), ..*facts };
    let required = required_proof(facts.workload, facts.chain, facts.neuron, history);
    let mut watchdog = watchdog::measure(facts, history);
    let working = history.working.as_ref().filter(|working| facts.live().is_some_and(|pod| working.is_of(pod)));
    watchdog.proof = working.map(|working| working.proof);

    let has_verdict = phase.is_trial() || matches!(phase, Phase::Starting | Phase::Working | Phase::Kept);
    let (Some(pod), true) = (facts.pod, has_verdict && facts.may_replace && facts.repair.is_none()) else {
        set_deadlines(&mut watchdog, None, None);
        watchdog.next_check_time = None;
        return Assessment { phase, finding: Finding::Nothing, required, watchdog, recheck: None };
    };
    if facts.metagraph().is_none() && facts.chain.problem.is_some() {
        return Assessment { phase, finding: Finding::Nothing, required, watchdog, recheck: None };
    }

    let judge = Judge { facts, history, pod, phase, required, status: &watchdog };
    let (finding, next) = judge.finding();
    let of_work = judge.deadline();
    // A sidecar cannot become ready without the chain, which is not the pod's fault.
    let of_start = if phase.is_trial() && facts.chain.problem.is_none() { judge.start_deadline() } else { None };
    set_deadlines(&mut watchdog, of_work, of_start.map(|(deadline, _)| deadline));
    if phase.is_trial() || of_work.is_some() {
        let interval = if phase.is_trial() { TRIAL_CHECK } else { DEADLINE_CHECK };
        watchdog.next_check_time.get_or_insert(whole_seconds(facts.now + interval));
    } else {
        watchdog.next_check_time = None;
    }
    let check = watchdog.next_check_time.as_ref().and_then(|time| facts.until(time.0));
    Assessment { phase, finding, required, watchdog, recheck: next.into_iter().chain(check).min() }
}

/// Returns the pod with the faults of unchanged side containers hidden, or `None` if there is nothing to hide. Such
/// faults say nothing about the change on trial.
fn without_side_faults(facts: &Facts<'_>, history: &History, target: &Target, pod: &Pod) -> Option<Pod> {
    let source = target.source_of(pod)?;
    pod_health::without_faults_of(pod, |status| {
        let is_unchanged = history.working.as_ref().is_none_or(|working| {
            let mut own = program_containers(source).filter(|container| container.name == status.name);
            own.any(|container| working.has_container(container)) && !images::have_moved(&working.images, pod)
        });
        is_unchanged && facts.workload.spec.is_side_container(&status.name)
    })
}

fn set_deadlines(status: &mut WatchdogStatus, of_work: Option<Deadline<u64>>, of_start: Option<Deadline<Timestamp>>) {
    status.deadline_block = of_work.map(|deadline| deadline.at);
    status.deadline_time = of_start.map(|deadline| whole_seconds(deadline.at));
    status.deadline_rule = of_start.map(|deadline| deadline.rule).or(of_work.map(|deadline| deadline.rule));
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

/// Returns the proof that a changed pod must give: the same as the last working pod, if that is still possible for the
/// workload, and otherwise readiness.
pub(crate) fn required_proof(
    workload: &Workload,
    chain: &ChainState,
    neuron: Option<&Neuron>,
    history: &History,
) -> Proof {
    let proof = history.working.as_ref().map(|working| working.proof).unwrap_or_default();
    let is_possible = match proof {
        // Just after it starts, the operator does not yet know whether the hotkey has a validator permit.
        Proof::Weights => chain.metagraph.is_none() || neuron.is_some_and(|neuron| neuron.validator_permit),
        Proof::Axon => workload.spec.axon.exposure != AxonExposure::None,
        Proof::Ready => true,
    };
    if is_possible && workload.spec.watchdog.trial_epochs != Some(0) { proof } else { Proof::Ready }
}

pub(super) struct Judge<'a> {
    pub(super) facts: &'a Facts<'a>,
    history: &'a History,
    pub(super) pod: &'a Pod,
    pub(super) phase: Phase,
    pub(super) required: Proof,
    pub(super) status: &'a WatchdogStatus,
}

impl Judge<'_> {
    /// Returns the finding, and how long it takes until the finding can change without an event.
    fn finding(&self) -> (Finding, Option<Duration>) {
        let facts = self.facts;
        if facts.chain.problem.is_some() {
            return (Finding::Nothing, None);
        }
        // Each finding takes effect at a certain time. The first one in the list whose time has come wins.
        let proof = self.proof().filter(|(_, proof)| *proof >= self.required || self.phase == Phase::Working);
        let works = proof.map(|(time, proof)| (time, Finding::Works(proof)));
        let fault = if self.phase.is_trial() { self.start_deadline() } else { None };
        let fault = fault.map(|(deadline, cause)| (deadline.at, Finding::Fails(cause)));
        let findings = if self.awaits_work() {
            [works, fault, self.no_work().map(|(time, cause)| (time, Finding::Fails(cause)))]
        } else {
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

    /// Returns whether the pod is on trial and must prove more than readiness.
    fn awaits_work(&self) -> bool {
        self.phase.is_trial() && self.required != Proof::Ready
    }

    pub(super) fn has_weights(&self) -> bool {
        watchdog::applied_weights(self.facts, self.status).is_some()
    }

    /// Returns the strongest proof that the pod has given, and the time from which that proof counts.
    fn proof(&self) -> Option<(Timestamp, Proof)> {
        if self.has_weights() && !pod_health::is_in_crash_loop(self.pod, self.facts.now) {
            if self.phase != Phase::Starting || watchdog::has_sent_weights(self.facts, self.status) {
                return Some((self.facts.now, Proof::Weights));
            }
            // These weights may be the last ones from before a migration, and the new program may still fail to load.
            if pod_health::program_runs(self.pod) {
                let started = pod_health::program_started(self.pod).unwrap_or(self.since());
                return Some((started + PROVEN_AFTER, Proof::Weights));
            }
        }
        let ready = self.since() + PROVEN_AFTER;
        let axon =
            serving::works_from(self.facts, self.phase, self.required, self.awaits_work() || self.phase == Phase::Kept);
        pod_health::is_ready(self.pod)
            .then(|| axon.map_or((ready, Proof::Ready), |time| (ready.max(time), Proof::Axon)))
    }

    fn no_work(&self) -> Option<(Timestamp, String)> {
        let (facts, status) = (self.facts, self.status);
        // Every weight commit extends the deadline, even one that is never applied, so a rejected commit fails the
        // trial directly.
        if let Some(problem) = watchdog::rejected_commit(facts, status) {
            return Some((facts.now, problem.to_owned()));
        }
        if watchdog::is_version_refused(facts, status) {
            return Some((facts.now, "the chain rejects its version key".into()));
        }
        let idle = match facts.workload.key.kind {
            Kind::Validator => "it did not set weights in time (if it needs longer, raise watchdog.trialEpochs)",
            Kind::Miner => serving::shortfall(facts, self.phase)?,
        };
        Some((self.late()?, with_restarts(idle, self.pod)))
    }

    /// Returns the time from which the pod counts as late, or `None` before the deadline block. The pod always gets
    /// `PROVEN_AFTER` to start, because epochs on a development chain can be shorter than a program's startup.
    fn late(&self) -> Option<Timestamp> {
        let created = pod_health::created(self.pod).unwrap_or(self.facts.now);
        (self.facts.block() >= self.deadline()?.at).then(|| created + PROVEN_AFTER)
    }

    /// Returns the block by which the pod must have set weights or served requests.
    fn deadline(&self) -> Option<Deadline<u64>> {
        let (metagraph, spec) = (self.facts.metagraph()?, &self.facts.workload.spec.watchdog);
        let since = watchdog::silent_since(self.status)?;
        let after = |blocks: u64, rule| Deadline { at: since + blocks * u64::from(self.slowness()), rule };
        let chosen = spec.trial_epochs.map(|epochs| deadline::epochs_to_blocks(metagraph, epochs));
        let least = Deadline {
            at: since + deadline::blocks_needed_for_weights(metagraph, self.status),
            rule: DeadlineRule::WarmUp,
        };
        Some(match (self.facts.workload.key.kind, self.awaits_work(), chosen) {
            (Kind::Validator, true, None) => {
                self.expiry(metagraph).or_later(least).or_later(self.retry(metagraph, since))
            }
            (Kind::Validator, true, Some(blocks)) if self.phase == Phase::RollbackOnTrial => {
                after(blocks, DeadlineRule::TrialEpochs).or_later(least)
            }
            (Kind::Validator, true, Some(blocks)) => after(blocks, DeadlineRule::TrialEpochs),
            (Kind::Validator, false, _) => {
                let warm_up =
                    deadline::warm_up(metagraph, self.status).unwrap_or(0) + deadline::epochs_to_blocks(metagraph, 0);
                let by_epochs = spec.restart_after_epochs.map(|epochs| {
                    after(deadline::epochs_to_blocks(metagraph, epochs), DeadlineRule::RestartAfterEpochs)
                        .or_later(after(warm_up, DeadlineRule::WarmUp))
                });
                by_epochs.into_iter().chain(self.before_cutoff(metagraph, since)).min_by_key(|deadline| deadline.at)?
            }
            (Kind::Miner, true, Some(blocks)) => after(blocks * u64::from(self.factor()), DeadlineRule::TrialEpochs),
            (Kind::Miner, true, None) => after(STARTING_BLOCKS * u64::from(self.factor()), DeadlineRule::Axon),
            (Kind::Miner, false, _) => return None,
        })
    }

    /// Returns the deadline of `watchdog.restartBeforeCutoff`, which only applies to a validator that has set weights
    /// before.
    fn before_cutoff(&self, metagraph: &Metagraph, since: u64) -> Option<Deadline<u64>> {
        let has_worked = self.history.working.as_ref().is_some_and(|working| working.proof == Proof::Weights);
        if self.facts.workload.spec.watchdog.restart_before_cutoff != Some(true) || !has_worked {
            return None;
        }
        Some(Deadline {
            at: deadline::restart_block(metagraph, self.status, since)?,
            rule: DeadlineRule::RestartBeforeCutoff,
        })
    }

    /// Returns the block at which the last weights are about to expire. If a rollback could not renew them anyway,
    /// there is no hurry, and the time counts from the pod's start instead.
    fn expiry(&self, metagraph: &Metagraph) -> Deadline<u64> {
        let (last, started) = (self.status.newest_weights_block.unwrap_or(0), self.status.started_block.unwrap_or(0));
        let blocks = deadline::expiring_age(metagraph, self.status);
        let had_stopped = self.history.working.as_ref().is_some_and(|working| working.has_stopped)
            || last + metagraph.limits.activity_cutoff <= started;
        if self.phase == Phase::OnTrial && had_stopped && last < started {
            return Deadline { at: started + blocks, rule: DeadlineRule::OldPodStopped };
        }
        Deadline { at: last + blocks, rule: DeadlineRule::WeightsExpire }
    }

    /// Returns the extended deadline for a retry whose first trial was short. For any other pod, the returned deadline
    /// has already passed.
    fn retry(&self, metagraph: &Metagraph, since: u64) -> Deadline<u64> {
        let first = deadline::expiring_age(metagraph, self.status)
            .max(deadline::blocks_needed_for_weights(metagraph, self.status));
        let mut blocks = 0;
        if self.failures() > 0 && first < self.facts.epochs(SHORT_TRIAL_EPOCHS) {
            blocks = (first * u64::from(self.factor())).min(self.facts.epochs(RETRY_EPOCHS_MAX));
        }
        Deadline { at: since + blocks, rule: DeadlineRule::LongerRetry }
    }

    fn failures(&self) -> u32 {
        self.history.entry_of(self.pod).map_or(0, |entry| entry.failures)
    }

    /// Returns the multiplier for startup timeouts. It doubles with each failure of the revision.
    pub(super) fn factor(&self) -> u32 {
        if self.phase == Phase::RollbackOnTrial { ROLLBACK_FACTOR } else { 1 << self.failures().min(DOUBLINGS_MAX) }
    }

    /// Returns the multiplier for fixed timeouts, which are doubled while calls are delayed by the endpoint's rate
    /// limit. Measured durations already include that delay.
    pub(super) fn slowness(&self) -> u32 {
        if self.status.slowed { 2 } else { 1 }
    }

    /// Returns when the pod's readiness last changed, but no earlier than its installation or a sidecar change. Until
    /// the kubelet has stopped the old sidecar, the pod still reports its earlier readiness.
    pub(super) fn since(&self) -> Timestamp {
        pod_health::since(self.pod)
            .max(pod_health::installed(self.pod))
            .max(watchdog::sidecar_changed(self.pod))
            .unwrap_or(self.facts.now)
    }
}

/// Adds to `why` that a container has restarted, if one has. A crashing program can miss its deadline before the
/// kubelet reports a failure.
fn with_restarts(why: &str, live: &Pod) -> String {
    let mut containers = live.status.iter().flat_map(|status| status.container_statuses.iter().flatten());
    match containers.find(|container| container.restart_count > 0) {
        Some(container) => format!("{why}, and container `{}` has restarted", container.name),
        None => why.to_owned(),
    }
}
