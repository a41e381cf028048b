//! Runs the worker against a model of the host and the cluster, with seeded failures, crashes and Ctrl-C.
//!
//! Each running copy of the validator keeps adding scores to its own files.

use std::collections::BTreeSet;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::*;
use crate::migrate::adopt::decide::{OldState, PodState, Signal};

type Scores = BTreeSet<u32>;

#[derive(Clone, Copy)]
struct Record {
    stage: Stage,
    is_copied: bool,
    has_worked: bool,
}

/// What happens when the old validator is started again.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OldFate {
    Runs,
    Crashes,
    LacksHotkey,
}

#[expect(clippy::struct_excessive_bools, reason = "they are independent facts of the model")]
struct Model {
    random: StdRng,
    fault_rate: f64,
    on_disk: Record,
    in_memory: Record,
    signal: Option<Signal>,
    old: OldState,
    is_gate_open: bool,
    is_suspended: bool,
    /// The number of ticks for which the pod has run.
    pod_age: Option<u32>,
    /// The state that the pod eventually reaches. `Running` means that it never sets weights.
    fate: PodState,
    old_fate: OldFate,
    host: Scores,
    volume: Scores,
    /// The host's files that were saved before the pod's files replaced them.
    saved: Scores,
    written: u32,
    /// Whether the old validator must receive all of the pod's scores.
    wants_files: bool,
    has_pod_started: bool,
    /// The action of the current step, and whether it has failed.
    performed: Option<(Action, bool)>,
    trace: Vec<String>,
}

impl Model {
    fn new(seed: u64) -> Self {
        let (mut random, record) =
            (StdRng::seed_from_u64(seed), Record { stage: Stage::Switching, is_copied: false, has_worked: false });
        Self {
            fault_rate: [0.01, 0.05, 0.2][random.random_range(0..3)],
            fate: [PodState::Working, PodState::Working, PodState::Running, PodState::Failing]
                [random.random_range(0..4)],
            random,
            on_disk: record,
            in_memory: record,
            signal: None,
            old: OldState::Running,
            is_gate_open: false,
            is_suspended: false,
            pod_age: None,
            old_fate: OldFate::Runs,
            host: [0].into(),
            volume: Scores::new(),
            saved: Scores::new(),
            written: 1,
            wants_files: false,
            has_pod_started: false,
            performed: None,
            trace: vec![format!("seed {seed}")],
        }
    }

    fn has_fault(&mut self) -> bool {
        self.random.random_bool(self.fault_rate)
    }

    fn check(&self, holds: bool, rule: &str) {
        assert!(holds, "{rule}:\n{}", self.trace.join("\n"));
    }

    /// Advances time and checks the invariants. The cluster applies spec changes after a random delay.
    fn tick(&mut self) {
        let follows = self.random.random_bool(0.5);
        match self.pod_age {
            None if follows && self.is_gate_open && !self.is_suspended => {
                self.check(self.has_pod_started || self.volume.is_superset(&self.host), "the pod lacks scores");
                self.has_pod_started = true;
                self.pod_age = Some(0);
            }
            Some(_) if follows && self.is_suspended => self.pod_age = None,
            age => self.pod_age = age.map(|age| age + 1),
        }
        let places = [&self.host, &self.volume, &self.saved];
        self.check((0..self.written).all(|score| places.iter().any(|place| place.contains(&score))), "data is lost");
        self.check(self.old != OldState::Running || self.pod_age.is_none(), "both copies run");
        if self.old == OldState::Running || self.pod_age.is_some() {
            let files = if self.pod_age.is_some() { &mut self.volume } else { &mut self.host };
            files.insert(self.written);
            self.written += 1;
        }
    }

    /// Runs `adopt`, or `adopt --back`, until it ends or crashes. Adds each fault with its action to `covered`.
    fn command(&mut self, is_back: bool, covered: &mut BTreeSet<String>) {
        self.trace.push(format!("command, back: {is_back}"));
        self.in_memory = self.on_disk;
        self.signal = None;
        let with_files = self.random.random_bool(0.8) || self.old == OldState::Removed;
        if is_back && let Some(stage) = decide::back(self.on_disk.stage, with_files) {
            if !self.save(stage) {
                return;
            }
            self.wants_files = stage == Stage::Returning;
        }
        let mut worker = Worker::at(self.on_disk.stage);
        for _ in 0..1000 {
            let continues = worker.step(self);
            self.tick();
            let (crashes, is_interrupted) = (self.has_fault(), self.has_fault());
            if let Some((action, has_failed)) = self.performed.take() {
                let faults = [("failure", has_failed), ("crash", crashes), ("Ctrl-C", is_interrupted)];
                covered.extend(
                    faults.iter().filter(|(_, occurs)| *occurs).map(|(fault, _)| format!("{fault} {action:?}")),
                );
            }
            if crashes || !continues {
                return;
            }
            if is_interrupted {
                self.signal = Some(if self.random.random() { Signal::CtrlC } else { Signal::TakeOver });
            }
            // Simulate `docker system prune` while the worker waits for weights.
            let is_waiting = worker.stage == Stage::Started && self.old == OldState::Stopped && !self.is_suspended;
            if is_waiting && self.volume.is_superset(&self.host) && self.has_fault() {
                self.old = OldState::Removed;
                self.host.clear();
            }
        }
        self.check(false, "the worker does not end");
    }
}

impl Host for Model {
    fn observe(&mut self, stage: Stage) -> Observation {
        let is_down = self.has_fault();
        let pod = match self.pod_age {
            _ if is_down => PodState::Unknown,
            Some(_) if self.is_suspended => PodState::Stopping,
            None if self.is_suspended => PodState::Stopped,
            None | Some(0) => PodState::Starting,
            Some(1..4) => PodState::Running,
            Some(_) => self.fate,
        };
        let Record { is_copied, has_worked, .. } = self.in_memory;
        let is_overdue = self.pod_age > Some(8) && self.fate != PodState::Working;
        self.trace.push(format!("{stage:?}: pod {pod:?}, old {:?}, {:?}", self.old, self.signal));
        Observation {
            pod,
            old: self.old,
            signal: self.signal,
            is_overdue,
            is_copied,
            has_worked,
            is_verified: has_worked,
            is_old_broken: self.old_fate == OldFate::LacksHotkey,
        }
    }

    /// Performs an action. A failed action may still have taken effect, fully or partly.
    fn perform(&mut self, action: Action) -> bool {
        let fails = self.has_fault() || (action == Action::StartOld && self.old_fate != OldFate::Runs);
        self.performed = Some((action, fails));
        self.trace.push(format!("  {action:?}, fails: {fails}"));
        match action {
            Action::Verify => self.in_memory.has_worked = true,
            _ if fails && self.random.random() => {}
            Action::StopOld if self.old == OldState::Removed => {}
            Action::StopOld => self.old = OldState::Stopped,
            Action::Copy => {
                self.volume = self.host.iter().copied().skip(fails.into()).collect();
                self.in_memory.is_copied = !fails;
            }
            Action::StartPod => self.is_gate_open = true,
            Action::StopPod => self.is_suspended = true,
            Action::ResumePod => {
                self.is_suspended = false;
                self.wants_files = false;
            }
            Action::ReturnFiles => {
                self.saved.append(&mut self.host);
                // A failed copy writes every file except the newest.
                self.host = self.volume.iter().copied().rev().skip(fails.into()).chain([0]).collect();
            }
            Action::StartOld => {
                let has_files = self.host.contains(&0) && (!self.wants_files || self.host.is_superset(&self.volume));
                self.check(has_files, "the old validator lacks scores");
                self.old = OldState::Running;
            }
        }
        !fails
    }

    fn save(&mut self, stage: Stage) -> bool {
        let fails = self.has_fault();
        self.trace.push(format!("  save {stage:?}, fails: {fails}"));
        if !fails {
            self.on_disk = Record { stage, ..self.in_memory };
        }
        !fails
    }

    fn explain(&mut self, cause: RevertCause) {
        self.trace.push(format!("  revert: {cause:?}"));
    }

    fn wait(&mut self) {}
}

#[test]
fn no_fault_loses_data_runs_two_copies_or_leaves_none() {
    let mut covered = BTreeSet::new();
    for seed in 0..10_000 {
        let mut model = Model::new(seed);
        for number in 0..model.random.random_range(1..8) {
            let is_back = number > 0 && model.random.random_bool(0.4);
            model.command(is_back, &mut covered);
            model.fault_rate = model.fault_rate.max(0.05 * f64::from(number));
        }
        model.fault_rate = 0.0;
        model.command(false, &mut covered);
        let pod_runs = model.is_gate_open && !model.is_suspended;
        model.check(pod_runs != (model.old == OldState::Running), "not exactly one copy runs in the end");
    }
    assert_eq!(covered.len(), 3 * 8, "each fault must hit each action: {covered:?}");
}

#[test]
fn without_faults_only_a_working_pod_stays() {
    for seed in 0..50 {
        let mut model = Model { fault_rate: 0.0, ..Model::new(seed) };
        model.command(false, &mut BTreeSet::new());
        let expected = if model.fate == PodState::Working { Stage::Migrated } else { Stage::Reverted };
        model.check(model.on_disk.stage == expected, "wrong result");
        model.command(true, &mut BTreeSet::new());
        model.check(model.on_disk.stage == Stage::Reverted && model.old == OldState::Running, "--back has failed");
    }
}

#[test]
fn old_validator_that_cannot_run_never_counts_as_reverted() {
    for seed in 0..200 {
        let old_fate = if seed % 2 == 0 { OldFate::Crashes } else { OldFate::LacksHotkey };
        let mut model = Model { fault_rate: 0.0, old_fate, ..Model::new(seed) };
        model.command(false, &mut BTreeSet::new());
        if model.fate == PodState::Working {
            model.command(true, &mut BTreeSet::new());
        }
        model.check(model.on_disk.stage != Stage::Reverted, "a false success");
        let must_keep_pod = model.fate == PodState::Working || old_fate == OldFate::LacksHotkey;
        model.check(!must_keep_pod || (!model.is_suspended && model.old == OldState::Stopped), "the pod does not run");
    }
}
