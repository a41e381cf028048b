//! A model of one workload, its operator and its old process, in which two commands take turns.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::sync::{Condvar, Mutex, MutexGuard};

use anyhow::{Result, bail, ensure};
use crds::v1alpha1::hold::{Hold, HoldReason};
use rand::RngExt as _;
use rand::rngs::StdRng;

use crate::cluster::control::{Control, Pods, Record, Seen};
use crate::cluster::suspension::Suspension;
use crate::cluster::wait::{Progress, Timeout};
use crate::migrate::adopt::record::Stage;

/// The number of checks after which a wait times out.
const CHECKS_MAX: u32 = 200;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Pod {
    Placeholder,
    Program,
}

#[expect(clippy::struct_excessive_bools, reason = "they are independent facts of the model")]
pub(super) struct World {
    pub(super) random: StdRng,
    /// The workload. `may_run` is taken from `pod`.
    pub(super) workload: Option<Seen>,
    pub(super) is_deleting: bool,
    pub(super) record: Record,
    pub(super) pod: Option<Pod>,
    pub(super) temporary_pods: BTreeSet<String>,
    /// What the operator read at the start of the reconcile that is in progress.
    pub(super) reconcile: Option<(Seen, Vec<Hold>)>,
    /// The temporary pod that has begun to write the volume, and has not finished.
    pub(super) half_written_by: Option<String>,
    /// Counts the changes of the volume.
    pub(super) changes: u32,
    pub(super) has_data: bool,
    pub(super) old_runs: bool,
    pub(super) stage: Stage,
    pub(super) is_copied: bool,
    pub(super) is_adopt_locked: bool,
    /// The command whose turn it is, and whether each has ended.
    pub(super) turn: usize,
    pub(super) has_ended: [bool; 2],
    pub(super) versions: u32,
    pub(super) trace: Vec<String>,
    pub(super) violations: BTreeSet<&'static str>,
}

impl World {
    pub(super) fn check(&mut self, holds: bool, rule: &'static str) {
        if !holds && self.violations.insert(rule) {
            self.trace.push(format!("VIOLATION: {rule}"));
        }
    }

    pub(super) fn next_version(&mut self) -> String {
        self.versions += 1;
        self.versions.to_string()
    }

    /// Lets the operator take one step, and the subnet's code write its files.
    pub(super) fn tick(&mut self) {
        if self.random.random_bool(0.6) {
            self.operate();
        }
        if self.pod == Some(Pod::Program) {
            self.changes += 1;
            self.check(self.half_written_by.is_none(), "a pod runs on half-written data");
            self.check(self.has_data, "a pod runs before its data has arrived");
            self.check(!self.old_runs, "two copies run");
        }
    }

    /// Starts or finishes a reconcile. Commands can act in between, so the operator acts on outdated state.
    fn operate(&mut self) {
        let Some((seen, holds)) = self.reconcile.take() else {
            self.reconcile = self.workload.clone().map(|seen| (seen, self.record.holds.holds.clone()));
            return;
        };
        let wanted = if seen.suspension.is_some() || self.is_deleting {
            None
        } else if holds.is_empty() {
            Some(Pod::Program)
        } else {
            holds.iter().all(|hold| hold.reason.has_placeholder()).then_some(Pod::Placeholder)
        };
        let before = self.pod;
        if self.pod.is_none() {
            self.pod = wanted;
        } else if self.pod != wanted && self.random.random_bool(0.5) {
            self.pod = None;
        }
        if self.pod != before {
            self.trace.push(format!("    operator: {:?}", self.pod));
        }
        if self.is_deleting && self.pod.is_none() {
            self.workload = None;
            self.is_deleting = false;
            self.temporary_pods.clear();
        }

        // A backup can stall at any moment, so that its hold expires.
        if self.record.holds.get(HoldReason::BackingUp).is_some() && self.random.random_bool(0.05) {
            self.temporary_pods.clear();
            self.record.holds.remove(HoldReason::BackingUp);
            self.record.version = Some(self.next_version());
        }

        let (version, holds) = (self.next_version(), holds.iter().map(Hold::status).collect());
        if let Some(workload) = &mut self.workload {
            let is_current = workload.suspension.is_some() == seen.suspension.is_some();
            if workload.holds != holds || workload.is_current != is_current {
                *workload = Seen { version: Some(version), holds, is_current, ..workload.clone() };
            }
        }
    }
}

pub(super) struct Shared {
    pub(super) world: Mutex<World>,
    pub(super) turns: Condvar,
}

/// One command's access to the world.
pub(super) struct Process<'a> {
    pub(super) shared: &'a Shared,
    pub(super) number: usize,
    /// The number of requests after which the command is killed.
    pub(super) requests_left: Cell<u32>,
}

impl Process<'_> {
    pub(super) fn is_killed(&self) -> bool {
        self.requests_left.get() == 0
    }

    /// Waits for this command's turn.
    pub(super) fn world(&self) -> MutexGuard<'_, World> {
        self.shared.turns.wait_while(self.shared.world.lock().unwrap(), |world| world.turn != self.number).unwrap()
    }

    /// Lets time pass, in which the other command may act, and then begins a request. Fails once the command is killed.
    pub(super) fn request(&self, what: &str) -> Result<MutexGuard<'_, World>> {
        ensure!(!self.is_killed(), "killed");
        self.requests_left.set(self.requests_left.get() - 1);
        let mut world = self.world();
        world.tick();
        if !world.has_ended[1 - self.number] && world.random.random_bool(0.3) {
            world.turn = 1 - self.number;
            self.shared.turns.notify_all();
        }
        drop(world);
        let mut world = self.world();
        world.trace.push(format!("  {}: {what}", self.number));
        Ok(world)
    }

    pub(super) fn end(&self) {
        let mut world = self.world();
        world.has_ended[self.number] = true;
        world.turn = 1 - self.number;
        self.shared.turns.notify_all();
    }

    pub(super) fn start_pod(&self) -> Result<String> {
        let mut world = self.request("start a temporary pod")?;
        let name = world.next_version();
        world.temporary_pods.insert(name.clone());
        Ok(name)
    }

    /// Like [`Self::request`], for a step that runs in a temporary pod.
    pub(super) fn in_pod(&self, pod: &str, what: &str) -> Result<MutexGuard<'_, World>> {
        let world = self.request(what)?;
        ensure!(world.temporary_pods.contains(pod), "the temporary pod is gone");
        Ok(world)
    }
}

impl Control for Process<'_> {
    fn name(&self) -> String {
        "validator/a".into()
    }

    fn owner(&self) -> String {
        self.number.to_string()
    }

    fn observe(&self) -> Result<Option<Seen>> {
        let workload = self.request("read the workload")?.workload.clone();
        let may_run = self.request("read the pod")?.pod == Some(Pod::Program);
        Ok(workload.map(|seen| Seen { may_run, ..seen }))
    }

    fn read_holds(&self) -> Result<Record> {
        Ok(self.request("read the holds")?.record.clone())
    }

    fn write_holds(&self, record: &Record) -> Result<bool> {
        let reasons: Vec<_> = record.holds.holds.iter().map(|hold| hold.reason).collect();
        let mut world = self.request(&format!("write {reasons:?}"))?;
        if world.record.version != record.version {
            return Ok(false);
        }
        world.record = Record { holds: record.holds.clone(), version: Some(world.next_version()) };
        Ok(true)
    }

    fn write_suspension(&self, seen: &Seen, wanted: Option<Suspension>) -> Result<bool> {
        let mut world = self.request(&format!("suspend: {wanted:?}"))?;
        let version = Some(world.next_version());
        let Some(workload) = &mut world.workload else { bail!("not found") };
        if workload.version != seen.version {
            return Ok(false);
        }
        let is_current = workload.is_current && workload.suspension.is_some() == wanted.is_some();
        *workload = Seen { version, suspension: wanted, is_current, ..workload.clone() };
        Ok(true)
    }

    fn remove_pods(&self, pods: Pods<'_>) -> Result<()> {
        self.request(&format!("remove {pods:?}"))?.temporary_pods.retain(|name| match pods {
            Pods::All => false,
            Pods::Only(own) => name != own,
            Pods::Except(own) => name == own,
        });
        Ok(())
    }

    fn wait(&self, _: &Timeout, mut check: impl FnMut() -> Result<Progress<()>>) -> Result<()> {
        for _ in 0..CHECKS_MAX {
            drop(self.request("wait")?);
            if let Progress::Done(()) = check()? {
                return Ok(());
            }
        }
        self.world().check(false, "a command waits for ever");
        bail!("timeout")
    }

    fn renewing<T>(&self, renew: impl Fn(&Self) + Send, work: impl FnOnce() -> T) -> T {
        renew(self);
        work()
    }
}
