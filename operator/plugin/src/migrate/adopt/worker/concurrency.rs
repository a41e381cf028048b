//! Runs each pair of commands at the same time, and kills either at any request. The commands use the production code
//! for holds, suspensions and the steps of `adopt`. [`world`] models the API server, the operator and the volume.

mod world;

use std::cell::Cell;
use std::collections::BTreeSet;
use std::sync::{Condvar, Mutex};
use std::thread;
use std::time::Duration;

use anyhow::{Result, ensure};
use crds::v1alpha1::hold::{Hold, HoldReason, Holds};
use jiff::Timestamp;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use self::world::{Pod, Process, Shared, World};
use super::{Host, Worker, revert};
use crate::backup::stages;
use crate::cluster::control::{Control as _, Pods, Record, Seen};
use crate::cluster::start;
use crate::cluster::suspension::{self, Suspension};
use crate::cluster::wait::{Progress, Timeout};
use crate::migrate::adopt::decide::{self, Action, Observation, OldState, PodState, RevertCause};
use crate::migrate::adopt::record::Stage;
use crate::volume::{self, Afterwards, Arrival};

/// The model counts checks instead of time.
const TIMEOUT: &Timeout = &Timeout::new(Duration::ZERO);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Command {
    Stop,
    Start,
    Backup,
    RestoreState,
    /// `restore all` on the cluster that was backed up.
    RestoreAll,
    /// `restore all --old-server-is-off`.
    Confirm,
    /// `restore all` from another cluster, without `--old-server-is-off`.
    Rehearse,
    /// `restore all` for a deleted resource, which keeps the volumes that it has left.
    Recreate,
    Copy,
    Adopt,
    Back,
    DeleteAndApply,
}

const COMMANDS: [Command; 12] = [
    Command::Stop,
    Command::Start,
    Command::Backup,
    Command::RestoreState,
    Command::RestoreAll,
    Command::Confirm,
    Command::Rehearse,
    Command::Recreate,
    Command::Copy,
    Command::Adopt,
    Command::Back,
    Command::DeleteAndApply,
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Scene {
    /// A migration has finished, and the pod is running.
    Running,
    Stopped,
    /// `adopt` has prepared the pod, and is about to stop the old process.
    Migrating,
    /// The output of `import` was applied, and the user has stopped the old process.
    Imported,
}

impl Scene {
    fn world(self, seed: u64) -> World {
        let is_waiting = matches!(self, Self::Migrating | Self::Imported);
        let mut holds = Holds { has_arrived: !is_waiting, ..Holds::default() };
        if is_waiting {
            let hold = Hold::new(HoldReason::WaitingForData, "0".into(), "0".into(), Timestamp::UNIX_EPOCH);
            // `adopt` has already copied the downloads.
            let is_migration = self == Self::Migrating;
            holds.insert(Hold { has_data: is_migration, is_migration, ..hold });
        }
        let workload = Seen {
            suspension: (self == Self::Stopped).then_some(Suspension::Stop),
            holds: holds.holds.iter().map(Hold::status).collect(),
            is_current: true,
            is_migrating: self == Self::Migrating,
            ..Seen::default()
        };
        let (pod, stage) = match self {
            Self::Running => (Some(Pod::Program), Stage::Migrated),
            Self::Stopped => (None, Stage::Migrated),
            Self::Migrating => (Some(Pod::Placeholder), Stage::Switching),
            Self::Imported => (Some(Pod::Placeholder), Stage::Preparing),
        };
        World {
            random: StdRng::seed_from_u64(seed),
            workload: Some(workload),
            is_deleting: false,
            record: Record { holds, version: Some("0".into()) },
            pod,
            temporary_pods: BTreeSet::new(),
            reconcile: None,
            half_written_by: None,
            changes: 0,
            has_data: !is_waiting,
            old_runs: self == Self::Migrating,
            stage,
            is_copied: !is_waiting,
            is_adopt_locked: false,
            turn: 0,
            has_ended: [false; 2],
            versions: 0,
            trace: Vec::new(),
            violations: BTreeSet::new(),
        }
    }
}

impl Process<'_> {
    fn run(&self, command: Command) -> Result<()> {
        match command {
            Command::Stop => suspension::stop(self).map(drop),
            Command::Start => start::start(self, false, || Ok(()), || Ok(())).map(drop),
            Command::Backup => self.back_up(),
            Command::RestoreState => self.restore(Afterwards::Nothing),
            Command::RestoreAll | Command::Confirm => {
                self.restore(Afterwards::OtherSteps)?;
                self.replace_spec(None)?;
                stages::start_sidecar(self, command == Command::Confirm)?;
                stages::release(self, command == Command::Confirm)
            }
            Command::Rehearse => {
                self.restore(Afterwards::Confirmation)?;
                self.replace_spec(Some(Suspension::Restore))
            }
            Command::Recreate => {
                volume::hold_without_writing(self)?;
                stages::release(self, false)
            }
            Command::Copy => self.copy(),
            Command::Adopt | Command::Back => self.adopt(command == Command::Back),
            Command::DeleteAndApply => self.delete_and_apply(),
        }
    }

    fn write(&self, pod: &str) -> Result<()> {
        let mut world = self.in_pod(pod, "begin to write")?;
        world.half_written_by = Some(pod.into());
        world.changes += 1;
        drop(world);
        drop(self.in_pod(pod, "write")?);
        let mut world = self.in_pod(pod, "finish writing")?;
        let is_alone = world.half_written_by.take().as_deref() == Some(pod);
        world.check(is_alone, "two commands write at once");
        world.has_data = true;
        Ok(())
    }

    /// Reads the volume. Returns whether it was whole, and whether it stayed unchanged.
    fn read(&self, pod: &str) -> Result<(bool, bool)> {
        let world = self.in_pod(pod, "begin to read")?;
        let (was_whole, changes) = (world.half_written_by.is_none(), world.changes);
        drop(world);
        let world = self.in_pod(pod, "finish reading")?;
        // A workload that is waiting for its data is saved as suspended.
        let is_waiting = world.record.holds.get(HoldReason::WaitingForData).is_some();
        Ok((is_waiting || (was_whole && world.half_written_by.is_none()), is_waiting || changes == world.changes))
    }

    fn back_up(&self) -> Result<()> {
        let pod = self.start_pod()?;
        let (is_whole, _) = volume::read(self, || self.read(&pod))?;
        self.world().check(is_whole, "a backup has read half-written data");
        let (is_whole, is_unchanged) = volume::read_stopped(self, &pod, TIMEOUT, || self.read(&pod))?;
        self.world().check(is_whole && is_unchanged, "the files have changed during a backup with --stop");
        Ok(())
    }

    fn restore(&self, afterwards: Afterwards) -> Result<()> {
        let pod = self.start_pod()?;
        volume::replace(self, &pod, TIMEOUT, afterwards, || self.write(&pod))
    }

    fn replace_spec(&self, wanted: Option<Suspension>) -> Result<()> {
        while let Some(seen) = self.observe()? {
            if self.write_suspension(&seen, suspension::after_restore(seen.suspension, wanted))? {
                break;
            }
        }
        Ok(())
    }

    fn copy(&self) -> Result<()> {
        let arrival = Arrival::begin(self, Some("/data"))?;
        ensure!(self.observe()?.is_some_and(|seen| seen.suspension.is_none()), "it has no pod");
        arrival.write(TIMEOUT, || self.start_pod(), |pod| self.write(pod))?;
        arrival.finish(true)
    }

    fn delete_and_apply(&self) -> Result<()> {
        let mut world = self.request("delete")?;
        world.is_deleting = world.workload.is_some();
        let is_migrating = world.stage != Stage::Migrated && world.stage != Stage::Preparing;
        drop(world);
        self.wait(TIMEOUT, || {
            Ok(if self.world().is_deleting { Progress::Pending(String::new()) } else { Progress::Done(()) })
        })?;
        let mut world = self.request("apply")?;
        let version = Some(world.next_version());
        world.workload.get_or_insert(Seen { version, is_migrating, ..Seen::default() });
        Ok(())
    }

    fn adopt(&self, is_back: bool) -> Result<()> {
        while std::mem::replace(&mut self.request("lock")?.is_adopt_locked, true) {}
        let mut stage = self.world().stage;
        if is_back && let Some(next) = decide::back(stage, true) {
            stage = next;
            self.world().stage = next;
        }
        let (mut worker, mut server) = (Worker::at(stage), Server { process: self, is_copied: self.world().is_copied });
        // A pod that another hold keeps stopped would eventually miss its deadline.
        for _ in 0..100 {
            if self.is_killed() || !worker.step(&mut server) {
                break;
            }
        }
        self.world().is_adopt_locked = false;
        Ok(())
    }
}

struct Server<'a> {
    process: &'a Process<'a>,
    is_copied: bool,
}

impl Server<'_> {
    fn pod_state(&self) -> Result<PodState> {
        let (holds, seen) = (self.process.read_holds()?.holds, self.process.observe()?);
        let running =
            if seen.as_ref().is_some_and(|seen| seen.may_run) { PodState::Working } else { PodState::Starting };
        Ok(revert::state(seen.as_ref(), &holds, false).unwrap_or(running))
    }

    fn run(&mut self, action: Action) -> Result<()> {
        let process = self.process;
        match action {
            Action::StopOld => process.request("stop the old process")?.old_runs = false,
            Action::StartOld => process.request("start the old process")?.old_runs = true,
            Action::Copy => {
                process.copy()?;
                self.is_copied = true;
            }
            Action::StartPod => {
                if process.observe()?.unwrap_or_default().is_waiting(&process.read_holds()?.holds) {
                    start::admit(process, |hold| start::check_copies(hold, true))?;
                }
            }
            Action::Verify => {
                if let Some(workload) = &mut process.request("verify")?.workload {
                    workload.is_migrating = false;
                }
            }
            Action::StopPod => revert::hold(process)?,
            Action::ResumePod => revert::release(process)?,
            Action::ReturnFiles => {
                let pod = process.start_pod()?;
                let (is_whole, is_unchanged) = volume::read(process, || process.read(&pod))?;
                process.world().check(is_whole && is_unchanged, "the old process gets half-written data");
                process.remove_pods(Pods::Only(&pod))?;
            }
        }
        Ok(())
    }
}

impl Host for Server<'_> {
    fn observe(&mut self, _: Stage) -> Observation {
        Observation {
            pod: self.pod_state().unwrap_or(PodState::Unknown),
            old: if self.process.world().old_runs { OldState::Running } else { OldState::Stopped },
            signal: None,
            is_overdue: false,
            is_copied: self.is_copied,
            has_worked: false,
            is_verified: false,
            is_old_broken: false,
        }
    }

    fn perform(&mut self, action: Action) -> bool {
        self.run(action).is_ok()
    }

    fn save(&mut self, stage: Stage) -> bool {
        let Ok(mut world) = self.process.request(&format!("save {stage:?}")) else { return false };
        world.stage = stage;
        world.is_copied = self.is_copied;
        true
    }

    fn explain(&mut self, _: RevertCause) {}

    fn wait(&mut self) {}
}

/// Runs the commands at the same time, each until it ends or has made its number of requests. Returns whether each has
/// succeeded.
fn run(shared: &Shared, commands: &[(Command, u32)]) -> Vec<bool> {
    let mut world = shared.world.lock().unwrap();
    world.trace.push(format!("{commands:?}"));
    world.turn = 0;
    world.has_ended = [false, commands.len() < 2];
    drop(world);
    let succeeded = thread::scope(|scope| {
        let spawn = |(number, &(command, requests)): (usize, &(Command, u32))| {
            scope.spawn(move || {
                let process = Process { shared, number, requests_left: Cell::new(requests) };
                let result = process.run(command);
                process.world().trace.push(format!("  {number}: {:?}", result.as_ref().map_err(ToString::to_string)));
                process.end();
                result.is_ok()
            })
        };
        let threads: Vec<_> = commands.iter().enumerate().map(spawn).collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).collect()
    });
    let mut world = shared.world.lock().unwrap();
    for _ in 0..60 {
        world.tick();
    }
    while world.record.holds.get(HoldReason::BackingUp).is_some() && world.workload.is_some() {
        world.tick();
    }
    for _ in 0..60 {
        world.tick();
    }
    succeeded
}

/// Runs one schedule, and returns the commands that have succeeded in it.
fn simulate(scene: Scene, pair: [Command; 2], seed: u64) -> Vec<Command> {
    let mut world = scene.world(seed);
    let commands = pair.map(|command| {
        let is_killed = world.random.random_bool(0.4);
        let requests_max = if matches!(command, Command::Adopt | Command::Back) { 80 } else { 30 };
        (command, if is_killed { world.random.random_range(1..requests_max) } else { u32::MAX })
    });
    let shared = &Shared { world: Mutex::new(world), turns: Condvar::new() };
    let world = || shared.world.lock().unwrap();
    let results = run(shared, &commands);
    let succeeded: Vec<_> = pair.into_iter().zip(results).filter(|(_, is_ok)| *is_ok).map(|(one, _)| one).collect();
    let has_only = |allowed: &[Command]| pair.iter().all(|command| allowed.contains(command));

    let runs = world().pod == Some(Pod::Program);
    let is_stopped = scene == Scene::Stopped || succeeded.contains(&Command::Stop);
    if is_stopped && !pair.contains(&Command::Start) && !pair.contains(&Command::DeleteAndApply) {
        world().check(!runs, "a stopped validator runs");
    }
    if scene == Scene::Migrating && has_only(&[Command::Stop, Command::Adopt]) {
        let is_reverted = world().trace.iter().any(|line| line.contains("start the old process"));
        world().check(!is_reverted, "`stop` has started the old process");
    }
    if scene == Scene::Running && has_only(&[Command::Backup, Command::Start]) {
        let has_touched_spec = world().trace.iter().any(|line| line.contains("suspend:"));
        world().check(runs && !has_touched_spec, "a backup has left the validator stopped, or changed its spec");
    }

    // Whatever has happened, the commands that the messages name must bring exactly one copy back.
    let alone = |command| drop(run(shared, &[(command, u32::MAX)]));
    if world().workload.is_none() {
        alone(Command::DeleteAndApply);
    }
    let suspension = world().workload.as_ref().and_then(|seen| seen.suspension);
    if stages::is_pending(&world().record.holds, suspension) {
        alone(Command::Confirm);
    }
    alone(Command::Adopt);
    alone(Command::Start);
    if scene == Scene::Imported {
        alone(Command::Copy);
        alone(Command::Start);
    }
    alone(Command::Adopt);

    let mut world = world();
    let is_one_running = world.old_runs != (world.pod == Some(Pod::Program));
    world.check(is_one_running, "nothing runs in the end");
    assert!(world.violations.is_empty(), "{scene:?}, seed {seed}: {:?}\n{}", world.violations, world.trace.join("\n"));
    succeeded
}

#[test]
fn any_two_commands_can_run_at_once_and_be_killed() {
    let seeds = std::env::var("SEEDS").map_or(5, |seeds| seeds.parse().unwrap());
    let (mut succeeded, mut seed) = (BTreeSet::new(), 0);
    for scene in [Scene::Running, Scene::Stopped, Scene::Migrating, Scene::Imported] {
        for pair in COMMANDS.into_iter().flat_map(|one| COMMANDS.map(|other| [one, other])) {
            for _ in 0..seeds {
                seed += 1;
                succeeded.extend(simulate(scene, pair, seed));
            }
        }
    }
    assert_eq!(succeeded, COMMANDS.into(), "each command must sometimes succeed");
}
