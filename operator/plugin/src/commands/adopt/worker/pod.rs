//! Observes, starts and stops a migration's pod.

use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use crds::v1alpha1::Proof;
use crds::v1alpha1::conditions::SERVING;
use crds::v1alpha1::problems::Health;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{self as core, ContainerStatus};
use serde_json::json;

use super::crashes::{self, Crashes};
use crate::cluster::kubectl::Kubectl;
use crate::cluster::state_gate;
use crate::cluster::target::{Target, keeps_failing, statuses, unready_reason};
use crate::cluster::wait::{Progress, Timeout};
use crate::cluster::workload::Workload;
use crate::commands::adopt::decide::PodState;
use crate::commands::adopt::record::{Migration, Stage};
use crate::commands::{prepare, start};
use crate::output;

/// How long the container must stay up before it counts as started. Most startup crashes happen sooner.
const RUNS_AFTER: SignedDuration = SignedDuration::from_secs(30);
/// Time limit for the pod to start. Everything is already downloaded and installed, so a pod in which nothing runs by
/// then will not start.
const START: Duration = Duration::from_mins(10);
/// A running operator acts on a suspension within this time, and does not create a pod afterwards.
const OPERATOR_DELAY: Duration = Duration::from_secs(30);
/// Time limit for each group of API requests, so that a frozen API server cannot block a revert that does not need it.
const REQUESTS: Duration = Duration::from_secs(30);
/// Annotation that distinguishes a suspension by `adopt` from one by the user or by a backup.
const REVERTED: &str = "mycelium.network/migration-reverted";

pub(super) struct Pod {
    kubectl: Kubectl,
    /// `validator/NAME` or `miner/NAME`.
    reference: String,
    /// `pod/NAME`.
    object: String,
    serves: bool,
    started: Instant,
    last_seen: Instant,
    crashes: Crashes,
    /// The Validator or Miner at the last observation.
    pub(super) workload: Option<Workload>,
    /// A human-readable description of the last observation.
    pub(super) state: String,
}

impl Pod {
    pub(super) fn new(kubectl: &Kubectl, record: &Migration) -> Self {
        Self {
            kubectl: kubectl.clone(),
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

    fn kubectl(&self) -> Kubectl {
        self.kubectl.until(Instant::now() + REQUESTS)
    }

    pub(super) fn observe(&mut self, stage: Stage) -> PodState {
        let (found, text) = self.read(stage).unwrap_or_else(|error| {
            self.started = Instant::now();
            (PodState::Unknown, format!("for the API server: {error:#}"))
        });
        self.state = text;
        found
    }

    fn read(&mut self, stage: Stage) -> Result<(PodState, String)> {
        let kubectl = self.kubectl();
        self.workload = None;
        self.workload = kubectl.find(&self.reference)?;
        let pod: Option<core::Pod> = kubectl.find(&self.object)?;
        let active = self
            .workload
            .clone()
            .filter(|workload| !workload.is_suspended() || workload.annotation(REVERTED).is_none());
        if pod.is_some() || active.is_some() {
            self.last_seen = Instant::now();
        }
        if let Some(workload) = active {
            return Ok(self.judge(&Target { kubectl, workload, pod }, stage));
        }
        let is_observed = self
            .workload
            .as_ref()
            .is_none_or(|workload| workload.status.observed_generation == workload.metadata.generation);
        let is_gone = pod.is_none() && (is_observed || self.last_seen.elapsed() > OPERATOR_DELAY);
        Ok((if is_gone { PodState::Stopped } else { PodState::Stopping }, "the pod is stopping".into()))
    }

    fn judge(&mut self, target: &Target, stage: Stage) -> (PodState, String) {
        if self.works(target) {
            return (PodState::Working, "the pod is still running".into());
        }
        let absent = core::Pod::default();
        let pod = target.pod.as_ref().filter(|pod| pod.metadata.deletion_timestamp.is_none()).unwrap_or(&absent);
        if let Some(container) = statuses(pod).find(|container| self.crashes.is_looping(container, Timestamp::now())) {
            return (PodState::Failing, keeps_failing(pod, container));
        }
        if has_started(pod) {
            let why = format!("kubectl mycelium why {} --namespace {}", self.reference, target.workload.namespace());
            return (PodState::Running, format!("{}. `{why}` shows its progress", self.awaited()));
        }
        let text = unready_reason(pod).unwrap_or("the container is starting".into());
        // A database can take a long time before the main container starts, and crash loops are handled above.
        let is_active = statuses(pod).any(|one| one.name != "sidecar" && crashes::running_since(one).is_some())
            || program(pod).is_some_and(|program| crashes::last_end(program).is_some());
        if stage == Stage::Starting && self.started.elapsed() > START && !is_active {
            return (PodState::Failing, format!("the pod failed to start: {text}"));
        }
        (PodState::Starting, text)
    }

    fn works(&self, target: &Target) -> bool {
        let Some(watchdog) = &target.workload.status.watchdog else { return false };
        if target.workload.is_validator() {
            // An update that was waiting for the first weights resets the proof immediately, so also check the history.
            let has_worked = watchdog.applied_block.is_some() && target.workload.status.history.len() > 1;
            return watchdog.proof == Some(Proof::Weights) || has_worked;
        }
        watchdog.proof.is_some() && (!self.serves || target.current(SERVING).is_some_and(|one| one.status == "True"))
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

    pub(super) fn start(&mut self, has_data: bool) -> Result<()> {
        self.started = Instant::now();
        let target = Target::find(&self.kubectl.until(self.started + START), &self.reference)?;
        if state_gate::is_closed(&target.kubectl, &target.workload)? {
            start::check(&target, has_data)?;
            start::open_gate(&target)?;
        }
        Ok(())
    }

    pub(super) fn stop(&self) -> Result<()> {
        let kubectl = self.kubectl();
        let mut pods = vec![self.object.clone()];
        if let Some(workload) = kubectl.find::<Workload>(&self.reference)? {
            self.suspend(true)?;
            pods.push(format!("pod/{}", prepare::pod_name(&workload)));
        }
        // Delete the pods directly, because the operator may be down.
        let delete = ["delete", "--wait=false", "--ignore-not-found"].into_iter();
        kubectl.run(&delete.chain(pods.iter().map(String::as_str)).collect::<Vec<_>>()).map(drop)
    }

    pub(super) fn resume(&self) -> Result<()> {
        self.suspend(false)
    }

    /// Waits until the resumed pod's main container runs. Reads the pod, because the workload's status may still
    /// describe the previous pod.
    pub(super) fn until_running(&mut self) -> Result<()> {
        Timeout::new(START).until(|| {
            let pod = match self.kubectl().find::<core::Pod>(&self.object) {
                Ok(pod) => pod.filter(|pod| pod.metadata.deletion_timestamp.is_none()).unwrap_or_default(),
                Err(error) => return Ok(Progress::Pending(format!("for the API server: {error:#}"))),
            };
            if let Some(container) = statuses(&pod).find(|one| self.crashes.is_looping(one, Timestamp::now())) {
                bail!("{}", keeps_failing(&pod, container));
            }
            Ok(if has_started(&pod) {
                Progress::Done(())
            } else {
                Progress::Pending(format!("for {} to run again", self.reference))
            })
        })
    }

    /// Returns whether the operator has ever seen the chain apply this validator's weights.
    pub(super) fn has_set_weights(&self) -> bool {
        let watchdog = self.workload.as_ref().and_then(|workload| workload.status.watchdog.as_ref());
        watchdog.is_some_and(|watchdog| watchdog.applied_block.is_some())
    }

    fn suspend(&self, is_on: bool) -> Result<()> {
        let annotations = json!({ REVERTED: is_on.then_some("true") });
        let patch =
            format!("--patch={}", json!({ "metadata": { "annotations": annotations }, "spec": { "suspend": is_on } }));
        self.kubectl()
            .run(&["patch", &self.reference, "--type=merge", "--field-manager=mycelium-plugin", &patch])
            .map(drop)
    }

    pub(super) fn show_log(&self) {
        if let Ok(log) = self.kubectl().run(&["logs", &self.object, "--tail=15"]) {
            output::note(&format!("Last lines of the pod's log:\n{}", output::without_colours(log.trim_end())));
        }
    }
}

/// Returns the status of the validator's or miner's container.
fn program(pod: &core::Pod) -> Option<&ContainerStatus> {
    let name = &pod.spec.as_ref()?.containers.first()?.name;
    statuses(pod).find(|container| container.name == *name)
}

/// Returns whether the main container has stayed up for `RUNS_AFTER`, or has finished a round of work.
fn has_started(pod: &core::Pod) -> bool {
    let Some(program) = program(pod) else { return false };
    let is_up =
        crashes::running_since(program).is_some_and(|since| Timestamp::now().duration_since(since) >= RUNS_AFTER);
    is_up || crashes::has_ended_normally(program)
}
