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
use crate::cluster::kubectl::{FIELD_MANAGER, Kubectl};
use crate::cluster::state_gate;
use crate::cluster::suspension::{PAUSED, REVERTED, STOPPED};
use crate::cluster::target::{Target, keeps_failing, statuses, unready_reason};
use crate::cluster::wait::{Progress, Timeout};
use crate::cluster::workload::Workload;
use crate::migrate::adopt::decide::PodState;
use crate::migrate::adopt::record::{Migration, Stage};
use crate::migrate::{first_start, prepare};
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
    kubectl: Kubectl,
    /// `validator/NAME` or `miner/NAME`.
    reference: String,
    /// The pod's reference for kubectl, `pod/NAME`.
    object: String,
    /// Whether the old validator or miner listened on a port.
    serves: bool,
    /// When the time limit [`START`] began. It begins again whenever the API server does not answer.
    started: Instant,
    /// When the pod last existed, or the workload was last seen without a suspension by `adopt`.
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

    /// Returns a `Kubectl` for one group of requests, which must finish within [`REQUESTS`].
    fn kubectl(&self) -> Kubectl {
        self.kubectl.until(Instant::now() + REQUESTS)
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
        let kubectl = self.kubectl();
        // Forget the previous observation, even if the next line fails.
        self.workload = None;
        self.workload = kubectl.find(&self.reference)?;
        let pod: Option<core::Pod> = kubectl.find(&self.object)?;

        if let Some(workload) = &self.workload
            && !is_suspended_by_adopt(workload)
        {
            let target = Target { kubectl, workload: workload.clone(), pod };
            self.last_seen = Instant::now();
            return Ok(self.judge(&target, stage));
        }

        if pod.is_some() {
            self.last_seen = Instant::now();
        }
        // Until the operator has seen the suspension, it may still create a pod.
        let is_observed = self
            .workload
            .as_ref()
            .is_none_or(|workload| workload.status.observed_generation == workload.metadata.generation);
        let is_gone = pod.is_none() && (is_observed || self.last_seen.elapsed() > OPERATOR_DELAY);
        let found = if is_gone { PodState::Stopped } else { PodState::Stopping };
        Ok((found, "the pod is stopping".into()))
    }

    /// Returns the state of a pod that `adopt` has not suspended, with a description. The first rule that applies wins:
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

    /// Lets the pod start, if it is still being held back until its data has arrived (see [`state_gate`]).
    pub(super) fn start(&mut self, has_data: bool) -> Result<()> {
        self.started = Instant::now();
        let target = Target::find(&self.kubectl.until(self.started + START), &self.reference)?;
        if state_gate::is_closed(&target.kubectl, &target.workload)? {
            first_start::check(&target, has_data)?;
            first_start::open_gate(&target)?;
        }
        Ok(())
    }

    /// Suspends the workload and deletes its pods, without waiting for them to go.
    pub(super) fn stop(&self) -> Result<()> {
        let kubectl = self.kubectl();
        let mut pods = vec![self.object.clone()];
        if let Some(workload) = kubectl.find::<Workload>(&self.reference)? {
            self.suspend(true)?;
            pods.push(format!("pod/{}", prepare::pod_name(&workload)));
        }

        // Delete the pods directly, because the operator may be down.
        let mut delete = vec!["delete", "--wait=false", "--ignore-not-found"];
        delete.extend(pods.iter().map(String::as_str));
        kubectl.run(&delete).map(drop)
    }

    pub(super) fn resume(&self) -> Result<()> {
        self.suspend(false)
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

    fn suspend(&self, is_on: bool) -> Result<()> {
        // In a merge patch, `null` removes the annotation.
        let marker = if is_on { Some("true") } else { None };
        let annotations = json!({ REVERTED: marker, STOPPED: null, PAUSED: null });
        let patch =
            format!("--patch={}", json!({ "metadata": { "annotations": annotations }, "spec": { "suspend": is_on } }));
        self.kubectl()
            .run(&["patch", &self.reference, "--type=merge", "--field-manager", FIELD_MANAGER, &patch])
            .map(drop)
    }

    pub(super) fn show_log(&self) {
        if let Ok(log) = self.kubectl().run(&["logs", &self.object, "--tail=15"]) {
            output::note(&format!("Last lines of the pod's log:\n{}", output::without_colours(log.trim_end())));
        }
    }
}

fn is_suspended_by_adopt(workload: &Workload) -> bool {
    workload.is_suspended() && workload.annotation(REVERTED).is_some()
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
