//! Determines the phase of a pod, and whether the pod works.
//!
//! A *proof* is evidence that a pod works: weights, a responding axon, or just readiness. A changed pod must give the
//! same proof as the last working pod. A program that never sets weights is therefore not rolled back for that.
//! Conversely, a pod that does not set weights never replaces one that did as the last working pod.

use std::time::Duration;

use crds::v1alpha1::{AxonExposure, DeadlineRule, Outcome, Phase, Proof, WatchdogStatus};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{ContainerStatus, Pod};
use sidecar_util::{Metagraph, Neuron};

use super::deadline::Deadline;
use super::facts::Facts;
use super::history::History;
use super::known::{earliest, latest};
use super::target::Target;
use super::{deadline, serving, watchdog};
use crate::model::conditions::whole_seconds;
use crate::model::workload::{Kind, Workload};
use crate::model::{images, pod_health};
use crate::probes::chains::ChainState;
use crate::resources::pod::program_containers;

/// How long a pod must stay ready to count as working. A pod in a crash loop is only ready for moments.
const PROVEN_AFTER: Duration = Duration::from_mins(1);
/// Number of blocks that a miner may take to start its axon, and that a sidecar may take to read its first block. This
/// is 15 minutes on mainnet.
pub(super) const STARTING_BLOCKS: u64 = 75;
/// Interval between checks of a pod that is on trial after a change. Each check writes the status, so that an operator
/// outage can be detected afterwards.
const TRIAL_CHECK: Duration = Duration::from_mins(1);
/// Interval between checks of a pod that is not on trial, but has a deadline for its next weights.
const DEADLINE_CHECK: Duration = Duration::from_mins(5);
/// Multiplier for the startup timeouts of a rollback. They are longer because wrongly failing a rollback would leave a
/// bad revision running.
const ROLLBACK_FACTOR: u32 = 4;
/// Startup timeouts stop doubling after this many failures. By then, the pauses between retries add up to years.
const DOUBLINGS_MAX: u32 = 12;
/// A trial of fewer epochs than this may be too short for a good release to set weights, so its retries get more time.
const SHORT_TRIAL_EPOCHS: u64 = 7;
/// Maximum number of epochs to which the retry of a short trial is extended. This is the usual activity cutoff.
const RETRY_EPOCHS_MAX: u64 = 14;

/// The result of assessing a pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Finding {
    Nothing,
    /// The pod has shown that it works, with this evidence.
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

/// Assesses the workload's pod.
///
/// 1. Determine its phase, and the evidence that it must give: weights, a responding axon or readiness.
/// 2. Update the watchdog's measurements.
/// 3. Stop here if the pod cannot be judged, for example because it is being replaced.
/// 4. Decide whether it works, has failed or has stalled.
/// 5. Record its deadlines, and schedule the next check.
pub(super) fn assess(facts: &Facts<'_>, history: &History, target: &Target) -> Assessment {
    let phase = phase(facts, history, target);
    let excused = without_side_faults(facts, history, target);
    let facts = &Facts { pod: excused.as_ref().or(facts.pod), ..*facts };
    let required = required_proof(facts.workload, facts.chain, facts.neuron, history);

    let mut watchdog = watchdog::measure(facts, history);
    watchdog.proof = match (&history.working, facts.live()) {
        (Some(working), Some(pod)) if working.is_of(pod) => Some(working.proof),
        _ => None,
    };

    let Some(pod) = pod_to_judge(facts, phase) else {
        set_deadlines(&mut watchdog, None, None);
        watchdog.next_check_time = None;
        return Assessment { phase, finding: Finding::Nothing, required, watchdog, recheck: None };
    };
    if facts.metagraph().is_none() && facts.chain.problem.is_some() {
        return Assessment { phase, finding: Finding::Nothing, required, watchdog, recheck: None };
    }

    let judge = Judge { facts, history, pod, phase, required, status: &watchdog };
    let (finding, until_next_finding) = judge.finding();

    let work_deadline = judge.deadline();
    let mut start_deadline = None;
    // A sidecar cannot become ready without the chain, which is not the pod's fault.
    if phase.is_trial() && facts.chain.problem.is_none() {
        start_deadline = judge.start_deadline().map(|(deadline, _)| deadline);
    }
    set_deadlines(&mut watchdog, work_deadline, start_deadline);

    let mut until_next_check = None;
    if phase.is_trial() || work_deadline.is_some() {
        let interval = if phase.is_trial() { TRIAL_CHECK } else { DEADLINE_CHECK };
        let next_check = watchdog.next_check_time.get_or_insert(whole_seconds(facts.now + interval));
        until_next_check = facts.until(next_check.0);
    } else {
        watchdog.next_check_time = None;
    }
    Assessment { phase, finding, required, watchdog, recheck: earliest([until_next_finding, until_next_check]) }
}

/// Returns the pod to assess, or `None` if it is about to be replaced anyway, or could not be replaced if it failed.
fn pod_to_judge<'a>(facts: &Facts<'a>, phase: Phase) -> Option<&'a Pod> {
    let is_running = phase.is_trial() || matches!(phase, Phase::Starting | Phase::Working | Phase::Kept);
    if !is_running || !facts.may_replace || facts.repair.is_some() {
        return None;
    }
    facts.pod
}

/// Returns a copy of the pod in which unchanged side containers, such as a log shipper, appear healthy. Their faults
/// say nothing about the change on trial. Returns `None` if there is no fault to hide.
fn without_side_faults(facts: &Facts<'_>, history: &History, target: &Target) -> Option<Pod> {
    let pod = facts.pod?;
    let manifest = target.source_of(pod)?;
    let is_unchanged = |status: &ContainerStatus| {
        let Some(working) = &history.working else { return true };
        let has_same_settings = program_containers(manifest)
            .any(|container| container.name == status.name && working.has_container(container));
        has_same_settings && !images::have_moved(&working.images, pod)
    };
    pod_health::without_faults_of(pod, |status| {
        is_unchanged(status) && facts.workload.spec.is_side_container(&status.name)
    })
}

/// Writes the deadlines for working and for starting into the status. If both are set, `deadline_rule` describes the
/// deadline for starting.
fn set_deadlines(status: &mut WatchdogStatus, work: Option<Deadline<u64>>, start: Option<Deadline<Timestamp>>) {
    status.deadline_block = work.map(|deadline| deadline.at);
    status.deadline_time = start.map(|deadline| whole_seconds(deadline.at));
    status.deadline_rule = match start {
        Some(deadline) => Some(deadline.rule),
        None => work.map(|deadline| deadline.rule),
    };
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

/// Returns how a changed pod must show that it works: in the same way as the last working pod, such as by setting
/// weights. If that is no longer possible for the workload, or trials are turned off, readiness is enough.
pub(crate) fn required_proof(
    workload: &Workload,
    chain: &ChainState,
    neuron: Option<&Neuron>,
    history: &History,
) -> Proof {
    let Some(working) = &history.working else { return Proof::Ready };
    if workload.spec.watchdog.trial_epochs == Some(0) {
        return Proof::Ready;
    }
    let is_possible = match working.proof {
        // Just after it starts, the operator does not yet know whether the hotkey has a validator permit.
        Proof::Weights => chain.metagraph.is_none() || neuron.is_some_and(|neuron| neuron.validator_permit),
        Proof::Axon => workload.spec.axon.exposure != AxonExposure::None,
        Proof::Ready => true,
    };
    if is_possible { working.proof } else { Proof::Ready }
}

/// A finding, and the time from which it applies.
type DatedFinding = (Timestamp, Finding);

/// Decides whether one running pod works, and what its deadlines are.
pub(super) struct Judge<'a> {
    pub(super) facts: &'a Facts<'a>,
    pub(super) history: &'a History,
    pub(super) pod: &'a Pod,
    pub(super) phase: Phase,
    pub(super) required: Proof,
    pub(super) status: &'a WatchdogStatus,
}

impl Judge<'_> {
    /// Returns whether the pod works, has failed or has stalled, and the time until that finding can change without an
    /// event.
    fn finding(&self) -> (Finding, Option<Duration>) {
        if self.facts.chain.problem.is_some() {
            return (Finding::Nothing, None);
        }
        let by_priority = if self.awaits_work() {
            [self.works(), self.fails_to_start(), self.fails_to_work()]
        } else {
            [self.fails_to_start(), self.stalls(), self.works()]
        };

        // The first finding whose time has come wins.
        let mut shortest_wait = None;
        for (time, finding) in by_priority.into_iter().flatten() {
            let Some(wait) = self.facts.until(time) else { return (finding, shortest_wait) };
            shortest_wait = earliest([shortest_wait, Some(wait)]);
        }
        (Finding::Nothing, shortest_wait)
    }

    /// Returns the time from which the pod counts as working, or `None` if it has not given the required evidence. Any
    /// evidence is enough for a pod that has already passed its trial.
    fn works(&self) -> Option<DatedFinding> {
        let (time, proof) = self.proof()?;
        if proof < self.required && self.phase != Phase::Working {
            return None;
        }
        Some((time, Finding::Works(proof)))
    }

    /// Returns when a pod that crashes or does not become ready fails its trial.
    fn fails_to_start(&self) -> Option<DatedFinding> {
        if !self.phase.is_trial() {
            return None;
        }
        let (deadline, cause) = self.start_deadline()?;
        Some((deadline.at, Finding::Fails(cause)))
    }

    /// Returns when the watchdog restarts a pod that has stopped setting weights or serving requests.
    fn stalls(&self) -> Option<DatedFinding> {
        let time = self.late().or_else(|| serving::stalls_at(self.facts))?;
        Some((time, Finding::Stalls))
    }

    /// Returns whether the pod is on trial and must set weights or answer requests to pass, rather than just be ready.
    fn awaits_work(&self) -> bool {
        self.phase.is_trial() && self.required != Proof::Ready
    }

    pub(super) fn has_weights(&self) -> bool {
        watchdog::applied_weights(self.facts, self.status).is_some()
    }

    /// Returns the strongest evidence that the pod works, and the time from which it counts. Weights are stronger than
    /// a responding axon, which is stronger than readiness.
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
        if !pod_health::is_ready(self.pod) {
            return None;
        }
        let ready = self.since() + PROVEN_AFTER;
        let waits_for_requests = self.awaits_work() || self.phase == Phase::Kept;
        match serving::works_from(self.facts, self.phase, self.required, waits_for_requests) {
            Some(answering) => Some((ready.max(answering), Proof::Axon)),
            None => Some((ready, Proof::Ready)),
        }
    }

    /// Returns when a running pod fails its trial because it does not set valid weights or answer requests.
    fn fails_to_work(&self) -> Option<DatedFinding> {
        let facts = self.facts;
        // Every weight commit extends the deadline, even one that is never applied, so a rejected commit fails the
        // trial directly.
        if let Some(problem) = watchdog::rejected_commit(facts, self.status) {
            return Some((facts.now, Finding::Fails(problem.to_owned())));
        }
        if watchdog::is_version_refused(facts, self.status) {
            return Some((facts.now, Finding::Fails("the chain rejects its version key".into())));
        }
        let cause = match facts.workload.key.kind {
            Kind::Validator => "it did not set weights in time (if it needs longer, raise watchdog.trialEpochs)",
            Kind::Miner => serving::shortfall(facts, self.phase)?,
        };
        Some((self.late()?, Finding::Fails(with_restarts(cause, self.pod))))
    }

    /// Returns the time from which the pod counts as late, or `None` before the deadline block. The pod always gets
    /// `PROVEN_AFTER` to start, because epochs on a development chain can be shorter than a program's startup.
    fn late(&self) -> Option<Timestamp> {
        if self.facts.block() < self.deadline()?.at {
            return None;
        }
        let created = pod_health::created(self.pod).unwrap_or(self.facts.now);
        Some(created + PROVEN_AFTER)
    }

    /// Returns the block by which the pod must have set weights or served requests.
    fn deadline(&self) -> Option<Deadline<u64>> {
        let metagraph = self.facts.metagraph()?;
        let since = watchdog::silent_since(self.status)?;
        match self.facts.workload.key.kind {
            Kind::Validator if self.awaits_work() => Some(self.validator_trial_deadline(metagraph, since)),
            Kind::Validator => self.restart_deadline(metagraph, since),
            Kind::Miner if self.awaits_work() => Some(self.miner_trial_deadline(metagraph, since)),
            Kind::Miner => None,
        }
    }

    /// Returns the deadline that is `blocks` after block `since`. The timeout is doubled while the chain endpoint's
    /// rate limit delays calls.
    fn after(&self, since: u64, blocks: u64, rule: DeadlineRule) -> Deadline<u64> {
        Deadline { at: since + blocks * u64::from(self.slowness()), rule }
    }

    /// Returns the block at which a validator that has not set weights fails its trial.
    fn validator_trial_deadline(&self, metagraph: &Metagraph, since: u64) -> Deadline<u64> {
        let measured = Deadline {
            at: since + deadline::blocks_needed_for_weights(metagraph, self.status),
            rule: DeadlineRule::WarmUp,
        };
        let Some(epochs) = self.facts.workload.spec.watchdog.trial_epochs else {
            return self.expiry(metagraph).or_later(measured).or_later(self.retry(metagraph, since));
        };
        let configured = self.after(since, deadline::epochs_to_blocks(metagraph, epochs), DeadlineRule::TrialEpochs);
        // The old code gets at least the time that it is known to need.
        if self.phase == Phase::RollbackOnTrial { configured.or_later(measured) } else { configured }
    }

    /// Returns the block at which a miner that does not answer requests fails its trial.
    fn miner_trial_deadline(&self, metagraph: &Metagraph, since: u64) -> Deadline<u64> {
        let factor = u64::from(self.factor());
        match self.facts.workload.spec.watchdog.trial_epochs {
            Some(epochs) => {
                self.after(since, deadline::epochs_to_blocks(metagraph, epochs) * factor, DeadlineRule::TrialEpochs)
            }
            None => self.after(since, STARTING_BLOCKS * factor, DeadlineRule::Axon),
        }
    }

    /// Returns the block at which the watchdog restarts a validator that has stopped setting weights: the earlier of
    /// the deadlines from `watchdog.restartAfterEpochs` and `watchdog.restartBeforeCutoff`.
    fn restart_deadline(&self, metagraph: &Metagraph, since: u64) -> Option<Deadline<u64>> {
        match (self.after_epochs(metagraph, since), self.before_cutoff(metagraph, since)) {
            (Some(after_epochs), Some(before_cutoff)) if before_cutoff.at < after_epochs.at => Some(before_cutoff),
            (Some(after_epochs), _) => Some(after_epochs),
            (None, before_cutoff) => before_cutoff,
        }
    }

    /// Returns the deadline of `watchdog.restartAfterEpochs`. It is extended if the program is known to need longer for
    /// its first weights.
    fn after_epochs(&self, metagraph: &Metagraph, since: u64) -> Option<Deadline<u64>> {
        let epochs = self.facts.workload.spec.watchdog.restart_after_epochs?;
        let configured =
            self.after(since, deadline::epochs_to_blocks(metagraph, epochs), DeadlineRule::RestartAfterEpochs);
        let warm_up = deadline::warm_up(metagraph, self.status).unwrap_or(0) + deadline::epochs_to_blocks(metagraph, 0);
        Some(configured.or_later(self.after(since, warm_up, DeadlineRule::WarmUp)))
    }

    /// Returns the deadline of `watchdog.restartBeforeCutoff`, which only applies to a validator that has set weights
    /// before.
    fn before_cutoff(&self, metagraph: &Metagraph, since: u64) -> Option<Deadline<u64>> {
        let is_enabled = self.facts.workload.spec.watchdog.restart_before_cutoff.unwrap_or(self.facts.keeps_data());
        let has_set_weights = self.history.working.as_ref()?.proof == Proof::Weights;
        if !is_enabled || !has_set_weights {
            return None;
        }
        Some(Deadline {
            at: deadline::restart_block(metagraph, self.status, since)?,
            rule: DeadlineRule::RestartBeforeCutoff,
        })
    }

    /// Returns the block at which the validator's last weights are about to expire. If the old pod had stopped working,
    /// or the weights had already expired, a rollback is not urgent, and the time counts from the new pod's start
    /// instead.
    fn expiry(&self, metagraph: &Metagraph) -> Deadline<u64> {
        let last = self.status.newest_weights_block.unwrap_or(0);
        let started = self.status.started_block.unwrap_or(0);
        let blocks = deadline::expiring_age(metagraph, self.status);

        let old_pod_had_stopped = self.history.working.as_ref().is_some_and(|working| working.has_stopped);
        let had_expired = last + metagraph.limits.activity_cutoff <= started;
        if self.phase == Phase::OnTrial && last < started && (old_pod_had_stopped || had_expired) {
            return Deadline { at: started + blocks, rule: DeadlineRule::OldPodStopped };
        }
        Deadline { at: last + blocks, rule: DeadlineRule::WeightsExpire }
    }

    /// Returns the extended deadline for retrying a revision whose first trial was short. In all other cases it returns
    /// block `since`, which extends nothing.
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
        let events =
            [pod_health::since(self.pod), pod_health::installed(self.pod), watchdog::sidecar_changed(self.pod)];
        latest(events).unwrap_or(self.facts.now)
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
