//! Observes, starts and stops a migration's pod.

use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use crds::v1alpha1::Proof;
use crds::v1alpha1::conditions::SERVING;
use crds::v1alpha1::hold::FILES_OF;
use crds::v1alpha1::problems::Health;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{self as core, ContainerStatus};

use super::crashes::{self, Crashes};
use super::revert;
use crate::cluster::control::{Control as _, Seen};
use crate::cluster::kubectl::Kubectl;
use crate::cluster::start;
use crate::cluster::target::{Target, keeps_failing, statuses, unready_reason};
use crate::cluster::wait::{Progress, Timeout};
use crate::cluster::workload::Workload;
use crate::migrate::adopt::decide::PodState;
use crate::migrate::adopt::record::{Migration, Stage};
use crate::migrate::first_start;
use crate::output;

/// How long the container must stay up before it counts as started. Most startup crashes happen sooner.
const RUNS_AFTER: SignedDuration = SignedDuration::from_secs(30);
/// Time limit for the pod to start. Everything is already downloaded and installed, so a pod in which nothing runs by
/// then will not start.
const START: Duration = Duration::from_mins(10);
/// How long to wait for the operator to notice that the workload is suspended. A running operator does so within this
/// time, and does not create a pod afterwards.
const OPERATOR_DELAY: Duration = Duration::from_secs(30);
/// Time limit for each group of API requests, so that a frozen API server cannot block a revert that does not need it.
const REQUESTS: Duration = Duration::from_secs(30);

pub(super) struct Pod {
    /// The workload's identity, which is also known while the workload does not exist.
    target: Target,
    /// `validator/NAME` or `miner/NAME`.
    reference: String,
    /// The pod's reference for kubectl, `pod/NAME`.
    object: String,
    /// Whether the old validator or miner listened on a port.
    serves: bool,
    /// When the time limit [`START`] began. It begins again whenever the API server does not answer.
    started: Instant,
    /// When the pod last existed, or the workload was last seen without a suspension.
    last_seen: Instant,
    crashes: Crashes,
    /// The Validator or Miner at the last observation.
    pub(super) workload: Option<Workload>,
    /// A human-readable description of the last observation.
    pub(super) state: String,
}

impl Pod {
    pub(super) fn new(kubectl: &Kubectl, record: &Migration) -> Self {
        let name = record.node.split_once('/').map_or("", |(_, name)| name);
        let kind = if record.is_validator() { "Validator" } else { "Miner" };
        Self {
            target: Target::of(kubectl, Workload::named(kind, &record.namespace, name)),
            reference: record.node.clone(),
            object: format!("pod/{}", record.pod_name()),
            serves: record.serves,
            started: Instant::now(),
            last_seen: Instant::now(),
            crashes: Crashes::default(),
            workload: None,
            state: String::new(),
        }
    }

    /// Returns the workload for one group of requests, which must finish within `limit`.
    fn target(&self, limit: Duration) -> Target {
        Target { kubectl: self.target.kubectl.until(Instant::now() + limit), ..self.target.clone() }
    }

    fn kubectl(&self) -> Kubectl {
        self.target(REQUESTS).kubectl
    }

    /// Returns the pod's current state, and updates the fields `workload` and `state`.
    pub(super) fn observe(&mut self, stage: Stage) -> PodState {
        let (found, text) = match self.read(stage) {
            Ok(observed) => observed,
            Err(error) => {
                self.started = Instant::now();
                (PodState::Unknown, format!("for the API server: {error:#}"))
            }
        };
        self.state = text;
        found
    }

    /// Reads the workload and its pod, and returns their state with a description.
    fn read(&mut self, stage: Stage) -> Result<(PodState, String)> {
        let identity = self.target(REQUESTS);
        // Forget the previous observation, even if the next line fails.
        self.workload = None;
        let holds = identity.read_holds()?.holds;
        let target = identity.reload()?;
        self.workload = target.as_ref().map(|target| target.workload.clone());

        let seen = target.as_ref().map(Seen::of);
        if seen.as_ref().is_some_and(|seen| seen.may_run || seen.suspension.is_none()) {
            self.last_seen = Instant::now();
        }
        let stopped = revert::state(seen.as_ref(), &holds, self.last_seen.elapsed() > OPERATOR_DELAY);
        match (stopped, target) {
            (None, Some(target)) => Ok(self.judge(&target, stage)),
            (stopped, _) => Ok((stopped.unwrap_or(PodState::Stopped), "the pod is stopping".into())),
        }
    }

    /// Returns the state of a pod that nobody has stopped, with a description. The first rule that applies wins:
    ///
    /// 1. `Working` if it has set weights or served requests.
    /// 2. `Failing` if any container is in a crash loop.
    /// 3. `Running` if the main container has started.
    /// 4. `Failing` in the stage `Starting`, if nothing but the sidecar runs after [`START`] and the main container has
    ///    never exited.
    /// 5. `Starting` otherwise.
    fn judge(&mut self, target: &Target, stage: Stage) -> (PodState, String) {
        if self.works(target) {
            return (PodState::Working, "the pod is still running".into());
        }

        let absent = core::Pod::default();
        let pod = match &target.pod {
            Some(pod) if pod.metadata.deletion_timestamp.is_none() => pod,
            _ => &absent,
        };
        for container in statuses(pod) {
            let is_looping = self.crashes.is_looping(container, Timestamp::now());
            if is_looping {
                return (PodState::Failing, keeps_failing(pod, container));
            }
        }

        if has_started(pod) {
            let why = format!("kubectl mycelium why {} --namespace {}", self.reference, target.workload.namespace());
            return (PodState::Running, format!("{}. `{why}` shows its progress", self.awaited()));
        }

        let text = unready_reason(pod).unwrap_or("the container is starting".into());
        // A database can take a long time before the main container starts, and crash loops are handled above.
        let runs_more_than_sidecar =
            statuses(pod).any(|container| container.name != "sidecar" && crashes::running_since(container).is_some());
        let has_main_exited = main_container(pod).is_some_and(|main| crashes::last_end(main).is_some());
        let is_active = runs_more_than_sidecar || has_main_exited;
        if stage == Stage::Starting && self.started.elapsed() > START && !is_active {
            return (PodState::Failing, format!("the pod failed to start: {text}"));
        }
        (PodState::Starting, text)
    }

    /// Returns whether the operator has seen the pod work. The status's `proof` field holds the evidence: a validator
    /// needs weights, while any evidence will do for a miner. A miner that listened on a port must also be serving.
    fn works(&self, target: &Target) -> bool {
        let Some(watchdog) = &target.workload.status.watchdog else { return false };
        if target.workload.is_validator() {
            // An update that was waiting for the first weights resets `watchdog.proof` immediately, so also check the
            // history.
            let has_worked = watchdog.applied_block.is_some() && target.workload.status.history.len() > 1;
            return watchdog.proof == Some(Proof::Weights) || has_worked;
        }

        let is_serving = target.current(SERVING).is_some_and(|condition| condition.status == "True");
        watchdog.proof.is_some() && (!self.serves || is_serving)
    }

    /// Describes what the migration is waiting for, such as `for the first weights`.
    pub(super) fn awaited(&self) -> String {
        let awaited = match &self.workload {
            Some(workload) if workload.is_validator() => "for the first weights",
            Some(_) if self.serves => "for the miner to serve",
            _ => "for the pod to keep running",
        };
        let mut problems = self.workload.iter().flat_map(|workload| &workload.status.problems);
        match problems.find(|problem| problem.health == Health::Failing) {
            Some(problem) => format!("{awaited}, with the problem {}", problem.reason),
            None => awaited.into(),
        }
    }

    /// Lets the pod start, if it is still waiting for its data.
    pub(super) fn start(&mut self, has_data: bool) -> Result<()> {
        self.started = Instant::now();
        let target = self.target(START).until_holds_are_known(&Timeout::new(START))?;
        if !Seen::of(&target).is_waiting(&target.read_holds()?.holds) {
            return Ok(());
        }
        first_start::refuse_taken_ports(&target)?;
        start::admit(&target, |hold| start::check_copies(hold, has_data))
    }

    /// Holds the workload and deletes its pod, without waiting for it to go.
    pub(super) fn stop(&self, is_copied: bool) -> Result<()> {
        let target = self.target(REQUESTS);
        revert::hold(&target)?;
        // Delete the pod directly, because the operator may be down.
        let delete =
            |pods: &[&str]| target.kubectl.run(&[&["delete", "--wait=false", "--ignore-not-found"], pods].concat());
        delete(&[&self.object])?;
        if !is_copied {
            delete(&["pods", &format!("--selector={FILES_OF}={}", target.object_name())])?;
        }
        Ok(())
    }

    /// Ends the revert's hold. Returns whether the pod will run, which it does not if the user has stopped it.
    pub(super) fn resume(&self) -> Result<bool> {
        let target = self.target(REQUESTS);
        revert::release(&target)?;
        Ok(!target.now()?.workload.is_suspended())
    }

    /// Waits until the resumed pod's main container runs. Reads the pod, because the workload's status may still
    /// describe the previous pod.
    pub(super) fn until_running(&mut self) -> Result<()> {
        Timeout::new(START).until(|| {
            let pod = match self.kubectl().find::<core::Pod>(&self.object) {
                Ok(Some(pod)) if pod.metadata.deletion_timestamp.is_none() => pod,
                Ok(_) => core::Pod::default(),
                Err(error) => return Ok(Progress::Pending(format!("for the API server: {error:#}"))),
            };
            for container in statuses(&pod) {
                let is_looping = self.crashes.is_looping(container, Timestamp::now());
                if is_looping {
                    bail!("{}", keeps_failing(&pod, container));
                }
            }
            if has_started(&pod) {
                return Ok(Progress::Done(()));
            }
            Ok(Progress::Pending(format!("for {} to run again", self.reference)))
        })
    }

    /// Returns whether the operator has ever seen the chain apply this validator's weights.
    pub(super) fn has_set_weights(&self) -> bool {
        let Some(workload) = &self.workload else { return false };
        workload.status.watchdog.as_ref().is_some_and(|watchdog| watchdog.applied_block.is_some())
    }

    pub(super) fn show_log(&self) {
        if let Ok(log) = self.kubectl().run(&["logs", &self.object, "--tail=15"]) {
            output::note(&format!("Last lines of the pod's log:\n{}", output::without_colours(log.trim_end())));
        }
    }
}

/// Returns the status of the validator's or miner's container.
fn main_container(pod: &core::Pod) -> Option<&ContainerStatus> {
    let name = &pod.spec.as_ref()?.containers.first()?.name;
    statuses(pod).find(|container| container.name == *name)
}

/// Returns whether the main container has stayed up for `RUNS_AFTER`, or has finished a round of work.
fn has_started(pod: &core::Pod) -> bool {
    let Some(main) = main_container(pod) else { return false };
    let is_up = crashes::running_since(main).is_some_and(|since| Timestamp::now().duration_since(since) >= RUNS_AFTER);
    is_up || crashes::has_ended_normally(main)
}
