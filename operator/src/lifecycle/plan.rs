//! Computes the next history. Other modules report events, but only this module sets outcomes.

use crds::v1alpha1::conditions::reason;
use crds::v1alpha1::{Change, Outcome, Phase, Proof};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;

use super::assess::{Assessment, Finding};
use super::facts::Facts;
use super::history::{Entry, FilesCopy, History, Working};
use super::release::Following;
use super::target::Target;
use super::{cannot_start, deadline, requests, timing, watchdog};
use crate::cluster::events::EventMessage;
use crate::model::{images, kube_node, labels, pod_health};
use crate::resources::{files, source};

const UNDONE: &str = "a user rolled it back with `kubectl mycelium undo`";

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Transition {
    pub(crate) history: History,
    pub(crate) event: Option<EventMessage>,
}

/// Something that changes the history, other than the pod working or failing. It is handled before the pod's result.
pub(super) enum Event {
    /// The group's state has this version, which the last working pod's sidecar has never read.
    NewerState(u16),
    /// The entries with these numbers no longer apply to the spec.
    Superseded(Vec<u32>),
    /// The user wants to undo the running pod's last change, which is of the given kind.
    Undo(Change),
    /// The user wants to retry the entries with these numbers.
    Retry(Vec<u32>),
    /// The user wants a clean installation of the git commit.
    Clean,
    /// The revision that should run cannot start, and is blocking another change. The value is the cause.
    CannotStart(String),
}

/// Returns the next history, which equals `history` if nothing has happened. Only the first of these steps that changes
/// anything takes effect, because the change must be stored before the next one is decided.
///
/// 1. Handle an event, such as an edit or `undo`. Without one, record the pod's result.
/// 2. Plan or forget the copy of the working pod's files.
/// 3. Record a new release, either as waiting or as the one to run.
pub(super) fn transition(
    facts: &Facts<'_>,
    history: &History,
    target: &Target,
    assessment: &Assessment,
    release: &Following,
) -> Transition {
    let event = event(facts, history, target, assessment);
    let mut next = Next { facts, target, assessment, history: history.clone(), event: None };

    match (event, facts.pod, assessment.phase, &assessment.finding) {
        (Some(Event::NewerState(version)), Some(pod), ..) => {
            next.history.working.iter_mut().for_each(|working| working.keep_sidecar_of(pod, version));
        }
        (Some(Event::Superseded(numbers)), ..) => next.entries(&numbers).for_each(close),
        (Some(Event::Retry(numbers)), ..) => next.lift(&numbers),
        (Some(Event::CannotStart(cause)), ..) => next.pause_target(cause),
        (Some(Event::Undo(change)), Some(pod), ..) => next.undo(pod, change),
        (Some(Event::Clean), ..) => next.clean(),
        // → Working
        (_, Some(pod), Phase::Starting | Phase::OnTrial | Phase::Kept, Finding::Works(proof)) => {
            next.prove(pod, *proof);
        }
        (_, _, Phase::RollbackOnTrial, Finding::Works(_)) => next.start_pauses(),
        // Every weight commit extends the deadline, so expiring commits could keep this trial open. Either the drand
        // beacon or the old code may be at fault, so schedule the next retry of the newest revision.
        (_, _, Phase::RollbackOnTrial, Finding::Nothing)
            if watchdog::has_expired_commit(facts, &assessment.watchdog) =>
        {
            next.start_pauses();
        }
        // → OnTrial, without the packages of earlier commits
        (_, Some(pod), Phase::OnTrial, Finding::Fails(cause)) if next.may_have_old_packages(pod) => {
            next.reinstall(pod, cause);
        }
        // → Kept
        (_, Some(pod), Phase::OnTrial, Finding::Fails(cause)) if !next.has_way_back(pod) => next.keep(pod, cause),
        (_, Some(pod), Phase::RollbackOnTrial, Finding::Fails(cause)) => next.bring_newest_back(pod, cause),
        // → RollingBack → Working
        (_, Some(pod), Phase::OnTrial, Finding::Fails(cause)) if pod_health::has_server_fault(pod) => {
            next.postpone(pod, cause);
        }
        // → RollingBack → RollbackOnTrial
        (_, Some(pod), Phase::OnTrial, Finding::Fails(cause)) => next.roll_back(pod, cause),
        (_, Some(pod), Phase::OnTrial, _) if history.entry_of(pod).is_none() => {
            next.record(pod, target.change_of(history, pod), Outcome::Trial);
        }
        // → OnTrial, after a pause
        (_, Some(pod), Phase::Working, _) => {
            next.refresh_working(pod);
            next.end_pause();
        }
        // The pod has no result yet, or `action` is replacing it.
        _ => {}
    }

    if next.history == *history {
        next.note_files();
    }
    // → OnTrial, from any phase: a newer release ends every trial and every pause.
    if let Some(pod) = facts.pod
        && next.history == *history
    {
        next.history.waiting.clone_from(&release.waiting);
        if let Some(updates) = &release.install {
            next.history.updates.clone_from(updates);
            next.history.machine = kube_node::name_of(pod).map(str::to_owned);
        }
    }
    Transition { history: next.history, event: next.event }
}

/// Returns the most urgent event, if there is one.
fn event(facts: &Facts<'_>, history: &History, target: &Target, assessment: &Assessment) -> Option<Event> {
    // A group waits for the trials of its members, but not for a validator that was stopped during the upgrade.
    if let Some(group) = facts.live().and(facts.sidecar.body()).and_then(|body| body.group.as_ref())
        && history.working.as_ref().is_some_and(|working| working.state_version() < group.state_version)
    {
        return Some(Event::NewerState(group.state_version));
    }
    if !target.superseded.is_empty() {
        return Some(Event::Superseded(target.superseded.clone()));
    }
    if let Some(requested) = requests::event(facts, history, target) {
        return Some(requested);
    }
    cannot_start::event(facts, history, target, assessment)
}

/// Builds the next history, and the Kubernetes event that announces the change.
struct Next<'a> {
    facts: &'a Facts<'a>,
    target: &'a Target,
    assessment: &'a Assessment,
    history: History,
    event: Option<EventMessage>,
}

impl Next<'_> {
    /// Records that the pod has passed its trial, which makes it the pod to roll back to.
    fn prove(&mut self, pod: &Pod, proof: Proof) {
        let Some(source) = self.target.source_of(pod) else { return };
        let number = self.record(pod, self.target.change_of(&self.history, pod), Outcome::Proven).number;
        let mut working =
            Working { number, pod: source.clone().into(), images: images::of(pod), proof, ..Working::default() };
        working.record_state_version(self.history.working.as_ref().map_or(0, Working::state_version));
        self.history.previous = self.history.working.take();
        self.history.working = Some(working);
        self.start_pauses();
    }

    /// Starts the pause before the retry of each failed revision, once the rollback to an older revision is complete.
    fn start_pauses(&mut self) {
        for entry in &mut self.history.entries {
            if entry.outcome != Outcome::RollingBack {
                continue;
            }
            entry.outcome = Outcome::RolledBack;
            if entry.retry_block.is_none() {
                entry.retry_block = Some(timing::retry_block(self.facts, entry));
            }
        }
    }

    /// Starts a new trial of the most preferred revision among those whose retry is due.
    fn end_pause(&mut self) {
        let is_due = |entry: &&Entry| timing::is_retry_due(self.facts, self.assessment, entry);
        let Some(number) = self.target.barred_by(&self.history).find(is_due).map(|entry| entry.number) else { return };
        self.set_outcomes(&[number], Outcome::Trial);
        self.event = Some(EventMessage::normal("Retrying", format!("retrying revision {number}")));
    }

    /// Returns whether a new git commit has crashed in an environment that was copied from an earlier commit.
    fn may_have_old_packages(&self, pod: &Pod) -> bool {
        let Some(commit) = source::commit(pod) else { return false };
        if let Some(working) = &self.history.working
            && source::commit(&working.pod) == Some(commit)
        {
            return false;
        }
        pod_health::program_has_ended(pod) && !source::has_empty_environment(pod)
    }

    /// Gives a crashed git commit a second attempt in an empty Python environment.
    fn reinstall(&mut self, pod: &Pod, cause: &str) {
        if self.history.entry_of(pod).is_some_and(|entry| entry.needs_empty_environment) {
            return;
        }
        let entry = self.record(pod, self.target.change_of(&self.history, pod), Outcome::Trial);
        entry.needs_empty_environment = true;
        entry.cause = Some(format!("with the packages of the last working commit: {cause}"));
    }

    /// Rolls back after a fault of the git server or a package index, which does not count as a failure of the
    /// revision. The pause is only long enough for the old program to set its next weights.
    fn postpone(&mut self, pod: &Pod, cause: &str) {
        let text = format!("rolling back to the last working pod until the git commit can be installed: {cause}");
        self.event = Some(EventMessage::warning(reason::ROLLED_BACK, text));
        let mut retry_block = self.facts.block();
        if let Some(metagraph) = self.facts.metagraph() {
            retry_block += deadline::blocks_needed_for_weights(metagraph, &self.assessment.watchdog);
        }
        let entry = self.record(pod, self.target.change_of(&self.history, pod), Outcome::RolledBack);
        entry.retry_block = Some(retry_block);
        entry.cause = Some(cause.to_owned());
    }

    /// Returns whether a rollback of `pod` could help. It cannot if the chain rejects the last working pod's version
    /// key, unless `pod` contains an edit and the newest release has yet to be tried without that edit.
    fn has_way_back(&self, pod: &Pod) -> bool {
        let is_refused = self.history.working.as_ref().is_some_and(|working| working.is_refused);
        if !is_refused {
            return true;
        }
        let has_untried_release =
            self.target.candidates.iter().any(|one| one.change == Some(Change::Release) && one.entry.is_none());
        has_untried_release && self.target.change_of(&self.history, pod).has_edit()
    }

    /// Records a failed trial, but lets the pod keep running, because a rollback would not help.
    fn keep(&mut self, pod: &Pod, cause: &str) {
        let cause = format!("{cause}; and the chain rejects the version key of the last working pod");
        self.event = Some(EventMessage::warning(reason::ROLLBACK_FAILED, format!("keeping the new pod: {cause}")));
        self.fail(pod, Outcome::Kept, cause);
    }

    /// Records a failed trial, which makes an older revision the one to run.
    fn roll_back(&mut self, pod: &Pod, cause: &str) {
        let text = format!("rolling back to the last working pod, because the new pod does not work: {cause}");
        self.event = Some(EventMessage::warning(reason::ROLLED_BACK, text));
        // A revision with `Outcome::Kept` does not work either, so it must not become the rollback target.
        let kept = self.history.numbers(|entry| entry.outcome == Outcome::Kept);
        self.set_outcomes(&kept, Outcome::RollingBack);

        let facts = self.facts;
        let sets_weights = self.assessment.required == Proof::Weights;
        let entry = self.fail(pod, Outcome::RollingBack, cause.to_owned());
        if pod_health::is_failing(pod) && sets_weights && entry.change == Change::Release {
            // This retry block only takes effect once the old release has passed its trial.
            entry.retry_block = Some(timing::retry_block_after_crash(facts, entry.failures));
        }
    }

    fn fail(&mut self, pod: &Pod, outcome: Outcome, cause: String) -> &mut Entry {
        let entry = self.record(pod, self.target.change_of(&self.history, pod), outcome);
        entry.failures += 1;
        entry.cause = Some(cause);
        entry
    }

    /// Returns to the newest failed revision, after the rollback to the last working pod has failed too.
    fn bring_newest_back(&mut self, pod: &Pod, cause: &str) {
        let text = format!("restoring the newest revision, because the last working pod does not work either: {cause}");
        self.event = Some(EventMessage::warning(reason::ROLLBACK_FAILED, text));
        self.refresh_working(pod);
        // A revision that is barred without a failed trial could not even start, so it is not restored.
        let can_return = |entry: &&Entry| entry.outcome != Outcome::Final && entry.failures > 0;
        let Some(newest) = self.target.barred_by(&self.history).find(can_return).map(|entry| entry.number) else {
            return;
        };
        self.set_outcomes(&[newest], Outcome::Kept);
        if let Some(own) = &mut self.entry(newest).cause {
            *own = format!("{own}; and after the rollback: {cause}");
        }
    }

    /// Postpones a revision that cannot start, as if it had been rolled back.
    fn pause_target(&mut self, cause: String) {
        let facts = self.facts;
        let Some(chosen) = self.target.chosen() else { return };
        let change = chosen.change.unwrap_or_default();
        let number = chosen.entry.unwrap_or_else(|| self.history.push(Entry::of(&chosen.pod, change)));
        let entry = self.entry(number);
        set(entry, Outcome::RolledBack, facts.now);
        entry.retry_block = Some(timing::retry_block(facts, entry));
        entry.cause = Some(cause);
    }

    /// Rolls back the running pod's revision for good. If that revision had passed its trial, the one before it becomes
    /// the last working pod again, and continues with the current files, because the copy may be weeks old. Otherwise
    /// the files are treated as in an automatic rollback.
    fn undo(&mut self, pod: &Pod, change: Change) {
        let has_unproven_code =
            self.history.working.as_ref().is_some_and(|working| !working.is_of(pod) && !working.has_code_of(pod));
        let restores_files = has_unproven_code && self.facts.workload.spec.watchdog.restore_files.unwrap_or(true);
        if let Some(working) = &self.history.working
            && working.is_of(pod)
        {
            let (undone, state_version) = (working.number, working.state_version());
            self.history.working = self.history.previous.take();
            // The group may have raised the version of its state as soon as this pod's trial had ended.
            self.history.working.iter_mut().for_each(|earlier| earlier.keep_sidecar_of(pod, state_version));
            self.set_outcomes(&[undone], Outcome::Final);
        }
        self.record(pod, change, Outcome::Final).cause = Some(UNDONE.into());
        if change.has_release() {
            self.history.updates = self.history.working_updates();
        }
        if let Some(working) = &mut self.history.working
            && let Some(copy) = &mut working.copy
        {
            copy.is_restored = restores_files || self.facts.is_requested(labels::RESTORE_FILES);
        }
        self.event =
            Some(EventMessage::warning(reason::ROLLED_BACK, format!("rolling back to the last working pod: {UNDONE}")));
    }

    /// Records a request for a clean installation. Combined with `undo`, it also stops the retries of a change that has
    /// already been rolled back.
    fn clean(&mut self) {
        self.history.clean = Some(self.facts.now);
        if self.facts.is_requested(labels::UNDO) {
            let barred: Vec<u32> = self.target.barred_by(&self.history).map(|entry| entry.number).collect();
            self.set_outcomes(&barred, Outcome::Final);
            self.history.updates = self.history.working_updates();
        }
    }

    /// Plans a copy of the working pod's files before other code starts, and forgets the copy once the working code
    /// runs again. Also clears a request for a clean installation once a new pod has carried it out.
    fn note_files(&mut self) {
        let facts = self.facts;
        if let Some(pod) = facts.pod
            && !pod.annotations().contains_key(labels::CLEAN)
            && files::result(pod).is_some()
        {
            self.history.clean = None;
        }

        let Some(working) = &mut self.history.working else { return };
        let Some(next) = self.target.pod() else { return };
        if working.has_code_of(next) {
            if self.assessment.phase == Phase::Working && facts.pod.is_some_and(pod_health::program_has_run) {
                working.copy = None;
            }
            return;
        }
        let has_copy_to_restore = matches!(working.copy, Some(FilesCopy { is_restored: true, .. }));
        if facts.copies_files() && !has_copy_to_restore {
            working.copy = Some(FilesCopy { id: facts.now, is_restored: true });
        }
    }

    /// Allows the failed or undone revisions with these entry numbers to run again. A release has to wait for its
    /// approval, delay and window again, as if it were new.
    fn lift(&mut self, numbers: &[u32]) {
        let history = &mut self.history;
        let now = self.facts.now;
        let working = history.working_updates();
        for entry in &mut history.entries {
            if !numbers.contains(&entry.number) {
                continue;
            }
            if entry.change.has_release() {
                close(entry);
                if entry.updates == history.updates {
                    history.updates.clone_from(&working);
                }
            } else {
                entry.failures = 0;
                set(entry, Outcome::Trial, now);
            }
        }
    }

    /// Updates the record of the working pod with what has been observed since its trial.
    fn refresh_working(&mut self, pod: &Pod) {
        let Assessment { finding, watchdog: status, .. } = self.assessment;
        let Some(working) = &mut self.history.working else { return };
        let has_weights = *finding == Finding::Works(Proof::Weights);
        if watchdog::is_version_refused(self.facts, status) {
            working.is_refused = true;
        } else if has_weights {
            working.is_refused = false;
        }
        if watchdog::is_silent(self.facts, status) || matches!(finding, Finding::Fails(_)) {
            working.has_stopped = true;
        } else if has_weights {
            working.has_stopped = false;
        }
        let Finding::Works(proof) = finding else { return };
        working.proof = working.proof.max(*proof);
        working.images.extend(images::of(pod));
        // The revision may have been recreated with newer defaults. A rollback to the earlier manifest would then start
        // without the volume that now contains the scores.
        let defaults = |pod: &Pod| pod.metadata.annotations.as_ref()?.get(labels::POD_DEFAULTS).cloned();
        if let Some(source) = self.target.source_of(pod)
            && defaults(source) == defaults(pod)
            && defaults(source) != defaults(&working.pod)
        {
            let state_version = working.state_version();
            working.pod = source.clone().into();
            working.record_state_version(state_version);
        }
        // An entry for a tag that had moved to another image no longer applies once the tag resolves to the working
        // image again. If that entry has failed, only a pod that was created since can show this.
        for entry in &mut self.history.entries {
            if entry.change != Change::Tag || !entry.is_open() || entry.is_barred() {
                continue;
            }
            let is_pod_newer = match (pod_health::created(pod), entry.time) {
                (Some(created), Some(recorded)) => created > recorded,
                (Some(_), None) => true,
                (None, _) => false,
            };
            if entry.cause.is_none() || is_pod_newer {
                close(entry);
            }
        }
    }

    /// Sets the outcome of a running pod, and returns its entry.
    fn record(&mut self, live: &Pod, change: Change, outcome: Outcome) -> &mut Entry {
        let number = if let Some(entry) = self.history.entry_of(live) {
            entry.number
        } else {
            let unfinished = self.history.numbers(|entry| entry.outcome == Outcome::Trial && entry.failures == 0);
            self.entries(&unfinished).for_each(close);
            self.history.push(Entry::default())
        };
        let now = self.facts.now;
        let entry = self.entry(number);
        *entry = Entry { number, failures: entry.failures, cause: entry.cause.take(), ..Entry::of(live, change) };
        set(entry, outcome, now);
        entry
    }

    fn set_outcomes(&mut self, numbers: &[u32], outcome: Outcome) {
        let now = self.facts.now;
        for entry in self.entries(numbers) {
            set(entry, outcome, now);
        }
    }

    fn entry(&mut self, number: u32) -> &mut Entry {
        self.history.entries.iter_mut().find(|entry| entry.number == number).expect("the history keeps open entries")
    }

    fn entries(&mut self, numbers: &[u32]) -> impl Iterator<Item = &mut Entry> {
        self.history.entries.iter_mut().filter(|entry| numbers.contains(&entry.number))
    }
}

fn set(entry: &mut Entry, outcome: Outcome, now: Timestamp) {
    entry.outcome = outcome;
    entry.time = Some(now);
    entry.retry_block = None;
}

/// Marks a history entry as `Failed` or `Replaced`, after which it no longer affects which revision runs.
fn close(entry: &mut Entry) {
    entry.outcome = if entry.cause.is_some() { Outcome::Failed } else { Outcome::Replaced };
    entry.retry_block = None;
}
