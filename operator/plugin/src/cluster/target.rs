//! The workload that a command acts on, together with its pod.
//!
//! The status can lag behind a command's change. Results are therefore read from the pod, and conditions are only used
//! to explain what the command is waiting for.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result, bail, ensure};
use crds::v1alpha1::annotations::{SETTINGS_HASH, SIDECAR_IMAGE, SOURCE, SPEC_HASH};
use crds::v1alpha1::conditions::{HELD, INVALID_SPEC, UP_TO_DATE, reason};
use crds::v1alpha1::hold::HELD as PLACEHOLDER;
use crds::v1alpha1::{GROUP, Phase};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{ContainerStatus, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use serde_json::{Value, json};

use crate::cluster::changes::{Changes, Lasting};
use crate::cluster::control::Control as _;
use crate::cluster::kubectl::{FIELD_MANAGER, Kubectl, List, is_conflict};
use crate::cluster::wait::{Progress, Timeout};
use crate::cluster::workload::Workload;
use crate::cluster::{hold, operator};
use crate::output;

/// The number of container restarts after which a wait fails. A few are allowed, because a program may crash while its
/// chain or database is starting.
const RESTARTS_MAX: i32 = 3;
/// The age below which a pod's restarts do not fail a wait. With a short restart delay, they add up sooner.
const CRASHING_MIN: SignedDuration = SignedDuration::from_mins(1);

#[derive(Clone)]
pub(crate) struct Target {
    pub(crate) kubectl: Kubectl,
    pub(crate) workload: Workload,
    pub(crate) pod: Option<Pod>,
}

impl Target {
    pub(crate) fn find(kubectl: &Kubectl, name: &str) -> Result<Self> {
        Self::of(kubectl, Workload::find(kubectl, name)?).now()
    }

    /// Creates a target without looking up its pod. The workload need not exist in the cluster.
    pub(crate) fn of(kubectl: &Kubectl, workload: Workload) -> Self {
        Self { kubectl: kubectl.in_namespace(workload.namespace()), workload, pod: None }
    }

    /// Fetches the workload and its pod again. Fails if the workload was deleted.
    pub(crate) fn now(&self) -> Result<Self> {
        self.reload()?.with_context(|| format!("`{}` was deleted", self.workload.reference()))
    }

    /// Like [`Self::find`], for commands that need the operator to act.
    pub(crate) fn find_managed(kubectl: &Kubectl, name: &str) -> Result<Self> {
        Self::find(kubectl, name)?.managed()
    }

    /// Fails unless the operator would act on a request.
    pub(crate) fn managed(self) -> Result<Self> {
        self.check_managed()?;
        if let Some(hold) = self.workload.status.holds.first() {
            return Err(hold::refusal(&self.workload.reference(), hold.reason));
        }
        Ok(self)
    }

    /// Like [`Self::find`], for commands that take or end a hold.
    pub(crate) fn find_for_hold(kubectl: &Kubectl, name: &str, timeout: &Timeout) -> Result<Self> {
        Self::of(kubectl, Workload::find(kubectl, name)?).until_holds_are_known(timeout)
    }

    /// Waits until the status lists the workload's holds. Fails if the operator would ignore them.
    pub(crate) fn until_holds_are_known(&self, timeout: &Timeout) -> Result<Self> {
        self.until(timeout, |now| {
            if now.current(HELD).is_some() {
                return Ok(Progress::Done(now));
            }
            if now.workload.condition(HELD).is_none() && !now.workload.status.conditions.is_empty() {
                operator::check_knows_holds(&now.kubectl)?;
            }
            Ok(Progress::Pending("the operator has not acted yet".into()))
        })
    }

    /// Returns whether there is a pod in which the subnet's code can run.
    pub(crate) fn may_run(&self) -> bool {
        self.pod.as_ref().is_some_and(|pod| annotation(pod, PLACEHOLDER).is_none())
    }

    /// Waits until a workload whose hold has ended is ready again. Returns its pod, or `None` if something else keeps
    /// it stopped.
    pub(crate) fn until_released(&self, timeout: &Timeout, cause: &str) -> Result<Option<Pod>> {
        let name = self.workload.reference();
        if let Some(other) = self.read_holds()?.holds.holds.first() {
            output::note(&format!("note: {}", hold::refusal(&name, other.reason)));
            return Ok(None);
        }
        match self.until_ready(timeout, cause, |now, _| Ok(now.may_run())) {
            Err(_) if self.now().is_ok_and(|now| now.workload.is_suspended()) => {
                output::note(&format!(
                    "{name} stays suspended: `kubectl mycelium start {name}` resumes it, unless another copy may be running"
                ));
                Ok(None)
            }
            ready => ready.map(Some),
        }
    }

    /// Fails if the operator would ignore a change to the workload's spec.
    pub(crate) fn check_not_paused(&self) -> Result<()> {
        let name = self.workload.reference();
        ensure!(self.workload.metadata.deletion_timestamp.is_none(), "{name} is being deleted");
        ensure!(self.workload.spec["paused"] != true, "{name} is paused: set spec.paused to false");
        Ok(())
    }

    pub(crate) fn check_managed(&self) -> Result<()> {
        let name = self.workload.reference();
        self.check_not_paused()?;
        ensure!(!self.workload.is_suspended(), "{name} is suspended: run `kubectl mycelium start {name}` first");
        self.check_valid()
    }

    pub(crate) fn check_valid(&self) -> Result<()> {
        match self.current(INVALID_SPEC).filter(|invalid| invalid.status == "True") {
            Some(invalid) => bail!("the spec of {} is invalid: {}", self.workload.reference(), invalid.message),
            None => Ok(()),
        }
    }

    /// Fails if the workload's next pod could have a new hotkey that is not registered.
    pub(crate) fn check_hotkey_is_settled(&self) -> Result<()> {
        let up_to_date = self.workload.condition(UP_TO_DATE);
        ensure!(
            up_to_date.is_none_or(|condition| condition.reason != reason::AWAITING_REGISTRATION),
            "{} would start again with its new hotkey, which is not registered: \
             swap the hotkeys on the chain first, or revert the change",
            self.workload.reference()
        );
        Ok(())
    }

    /// Fetches the workload and its pod again. Returns `None` if the workload was deleted.
    pub(crate) fn reload(&self) -> Result<Option<Self>> {
        let pod = format!("pod/{}", self.object_name());
        let text = self.kubectl.run(&["get", &self.resource(), &pod, "--ignore-not-found", "--output=json"])?;
        let items = if text.trim().is_empty() { Vec::new() } else { serde_json::from_str::<List<Value>>(&text)?.items };
        let of_kind = |kind: &str| items.iter().find(|item| item["kind"] == kind).cloned();
        let Some(workload) = of_kind(&self.workload.kind) else { return Ok(None) };
        let pod = of_kind("Pod").map(serde_json::from_value).transpose()?;
        Ok(Some(Self { kubectl: self.kubectl.clone(), workload: serde_json::from_value(workload)?, pod }))
    }

    pub(crate) fn resource(&self) -> String {
        format!("{}/{}", self.workload.resource_type(), self.workload.name())
    }

    /// Returns the name of the workload's pod.
    pub(crate) fn object_name(&self) -> String {
        self.workload.object_name()
    }

    pub(crate) fn pod(&self) -> Result<&Pod> {
        let name = self.workload.reference();
        self.pod.as_ref().with_context(|| format!("{name} has no pod: `kubectl mycelium why {name}` shows the cause"))
    }

    /// Returns a condition, or `None` if the status describes an earlier generation of the spec.
    pub(crate) fn current(&self, type_: &str) -> Option<&Condition> {
        self.workload
            .condition(type_)
            .filter(|_| self.workload.status.observed_generation == self.workload.metadata.generation)
    }

    pub(crate) fn has_reason(&self, type_: &str, reason: &str) -> bool {
        self.current(type_).is_some_and(|condition| condition.reason == reason)
    }

    pub(crate) fn patch(&self, object: &str, patch: &Value) -> Result<()> {
        let args = ["patch", object, "--type=merge", "--field-manager", FIELD_MANAGER, &format!("--patch={patch}")];
        self.kubectl.run(&args).map(drop)
    }

    pub(crate) fn patch_workload(&self, patch: &Value) -> Result<()> {
        self.patch(&self.resource(), patch)
    }

    /// Reads the workload again, and replaces its spec and annotations atomically.
    pub(crate) fn rewrite(
        &self,
        change: impl Fn(&Workload, &mut Value, &mut BTreeMap<String, String>) -> Result<()>,
    ) -> Result<()> {
        hold::until_written(|| {
            let workload: Workload = self.kubectl.get(&[&self.resource()])?;
            let (mut spec, mut annotations) =
                (workload.spec.clone(), workload.metadata.annotations.clone().unwrap_or_default());
            change(&workload, &mut spec, &mut annotations)?;
            let patch = json!([
                { "op": "replace", "path": "/metadata/resourceVersion", "value": workload.metadata.resource_version },
                { "op": "replace", "path": "/spec", "value": spec },
                { "op": "add", "path": "/metadata/annotations", "value": annotations },
            ]);
            let args =
                ["patch", &self.resource(), "--type=json", "--field-manager", FIELD_MANAGER, "--patch-file=/dev/stdin"];
            let is_overtaken = is_conflict(self.kubectl.send(&args, &patch).map(drop))?;
            Ok(if is_overtaken { None } else { Some(()) })
        })
    }

    /// Waits until the operator has observed that the workload is suspended, and the pod is gone.
    pub(crate) fn until_stopped(&self, timeout: &Timeout) -> Result<()> {
        self.until(timeout, |now| {
            ensure!(
                now.workload.is_suspended(),
                "something has reset spec.suspend: pause your GitOps tool, and try again"
            );
            let is_stopped =
                now.pod.is_none() && now.workload.status.observed_generation == now.workload.metadata.generation;
            Ok(if is_stopped { Progress::Done(()) } else { Progress::Pending("the pod is stopping".into()) })
        })
    }

    /// Creates an object. If the workload exists, it becomes the owner, so that both are deleted together.
    pub(crate) fn create_owned(&self, mut manifest: Value) -> Result<()> {
        let (workload, version) = (&self.workload, format!("{GROUP}/v1alpha1"));
        let owner = json!({ "apiVersion": version, "kind": workload.kind, "name": workload.name(), "uid": workload.metadata.uid });
        if workload.metadata.uid.is_some() {
            manifest["metadata"]["ownerReferences"] = json!([owner]);
        }
        self.create(&manifest)
    }

    pub(crate) fn create(&self, manifest: &Value) -> Result<()> {
        let mut file = tempfile::NamedTempFile::new()?;
        serde_json::to_writer(&mut file, manifest)?;
        self.kubectl.run(&["create", &format!("--filename={}", file.path().display())]).map(drop)
    }

    /// Annotates the pod. The UID in the patch prevents it from applying to a later pod with the same name.
    pub(crate) fn annotate_pod(&self, annotations: &Value) -> Result<()> {
        let metadata = json!({ "uid": self.pod()?.metadata.uid, "annotations": annotations });
        self.patch(&format!("pod/{}", self.object_name()), &json!({ "metadata": metadata }))
    }

    /// Sends a request to the operator by setting a request annotation on the pod.
    pub(crate) fn request(&self, annotation: &str) -> Result<()> {
        self.annotate_pod(&json!({ annotation: Timestamp::now() }))
    }

    /// Waits until the workload has a pod that is not about to be replaced. A request to the operator is an annotation
    /// on the pod, so it would be lost if the pod were deleted.
    pub(crate) fn until_settled(&self, timeout: &Timeout) -> Result<Self> {
        self.until(timeout, |now| {
            let stays = now.pod.as_ref().is_some_and(|pod| pod.metadata.deletion_timestamp.is_none());
            let is_changing = |reason: &str| [reason::REPLACING, reason::POD_STARTING].contains(&reason);
            if !stays || now.current(UP_TO_DATE).is_none_or(|condition| is_changing(&condition.reason)) {
                return Ok(now.explain(UP_TO_DATE));
            }
            if now.workload.status.phase == Some(Phase::RollingBack) {
                return Ok(Progress::Pending("the rollback has not finished yet".into()));
            }
            Ok(Progress::Done(now))
        })
    }

    pub(crate) fn is_other(&self, pod: &Pod) -> bool {
        self.pod.as_ref().is_none_or(|own| own.metadata.uid != pod.metadata.uid)
    }

    /// Prints the result of a command.
    pub(crate) fn say(&self, result: &str) -> Result<()> {
        output::print(&(output::line(&format!("{} {result}", self.workload.reference())) + "\n"))
    }

    /// Calls `check` whenever the workload or its pod changes, until it is done or fails. Errors from the API server do
    /// not end the wait.
    pub(crate) fn until<T>(&self, timeout: &Timeout, mut check: impl FnMut(Self) -> Result<Progress<T>>) -> Result<T> {
        let pod = self.object_name();
        let objects = [(self.workload.resource_type(), self.workload.name()), ("pods", &pod)];
        // Many waits end with their first check, and need no watches.
        let mut changes = None;
        timeout.until_with_pauses(
            || self.check_now(&mut check),
            |pause, left| changes.get_or_insert_with(|| Changes::watch(&self.kubectl, &objects)).pause(pause, left),
        )
    }

    /// Like [`Self::until`], for a `check` that also depends on something else than the workload and its pod.
    pub(crate) fn poll<T>(&self, timeout: &Timeout, mut check: impl FnMut(Self) -> Result<Progress<T>>) -> Result<T> {
        timeout.until(|| self.check_now(&mut check))
    }

    fn check_now<T>(&self, check: impl FnOnce(Self) -> Result<Progress<T>>) -> Result<Progress<T>> {
        let name = self.workload.reference();
        match self.reload() {
            Ok(now) => Ok(check(now.with_context(|| format!("{name} was deleted"))?)?.of(&name)),
            Err(error) => Ok(Progress::Pending(format!("{error:#}"))),
        }
    }

    /// Waits until a pod that `is_new` accepts is ready. Until that pod exists, the progress message comes from
    /// `UpToDate` or from the condition `cause`.
    pub(crate) fn until_ready(
        &self,
        timeout: &Timeout,
        cause: &str,
        mut is_new: impl FnMut(&Self, &Pod) -> Result<bool>,
    ) -> Result<Pod> {
        let (mut was_new, mut readiness) = (false, Lasting::default());
        let ready = self.until(timeout, |now| {
            now.check_managed()?;
            // Every other outcome of this check starts the time again.
            let mut ready_so_far = std::mem::take(&mut readiness);
            let pod = match &now.pod {
                None => return Ok(now.explain(UP_TO_DATE)),
                Some(pod) if pod.metadata.deletion_timestamp.is_some() => {
                    return Ok(Progress::Pending("the old pod is terminating".into()));
                }
                Some(pod) => pod,
            };
            if !is_new(&now, pod)? {
                ensure!(!was_new, "the new pod did not work, and was rolled back");
                return Ok(now.explain(cause));
            }
            was_new = true;
            let before = if self.is_other(pod) { None } else { self.pod.as_ref() };
            if let Some(fault) = fault(pod, before)? {
                return Ok(Progress::Pending(fault));
            }
            // A crashing program is briefly ready after each start.
            if ready_so_far.confirms(true) {
                return Ok(Progress::Done(pod.clone()));
            }
            readiness = ready_so_far;
            Ok(Progress::Pending("the new pod is starting".into()))
        });
        ready.with_context(|| format!("the request for {} was made, but has not succeeded", self.workload.reference()))
    }

    /// Describes what the operator is waiting for, using `UpToDate` or else the condition `cause`.
    pub(crate) fn explain<T>(&self, cause: &str) -> Progress<T> {
        // Skip these reasons. The user runs a command in response to them, so they describe the state before the
        // request rather than its progress.
        let answered = [reason::ROLLED_BACK, reason::UPDATE_FAILED, reason::AWAITING_APPROVAL];
        let mut conditions = [UP_TO_DATE, cause].into_iter().filter_map(|type_| self.current(type_));
        let found = conditions.find(|found| found.status == "False" && !answered.contains(&found.reason.as_str()));
        Progress::Pending(found.map_or("the operator has not acted yet", |found| &found.message).into())
    }
}

/// Returns why a pod is not ready, or `None` if it is ready. Fails if a container keeps crashing.
///
/// `before` is the same pod before the request, if it existed. Its restarts do not count: they include every earlier
/// change of the sidecar's image, and crashes from long ago.
fn fault(pod: &Pod, before: Option<&Pod>) -> Result<Option<String>> {
    let Some(reason) = unready_reason(pod) else { return Ok(None) };
    let started = pod.status.as_ref().and_then(|status| status.start_time.as_ref());
    if started.is_some_and(|started| Timestamp::now().duration_since(started.0) < CRASHING_MIN) {
        return Ok(Some(reason));
    }
    for container in statuses(pod).filter(|container| !container.ready) {
        let earlier = before.into_iter().flat_map(statuses).find(|earlier| earlier.name == container.name);
        let restarts = container.restart_count - earlier.map_or(0, |earlier| earlier.restart_count);
        ensure!(restarts < RESTARTS_MAX, "{}", keeps_failing(pod, container));
    }
    Ok(Some(reason))
}

pub(crate) fn keeps_failing(pod: &Pod, container: &ContainerStatus) -> String {
    let name = pod.metadata.name.as_deref().unwrap_or_default();
    format!("container `{0}` keeps failing: `kubectl logs {name} -c {0} --previous` shows the cause", container.name)
}

/// Returns why a pod is not ready, or `None` if it is ready.
pub(crate) fn unready_reason(pod: &Pod) -> Option<String> {
    let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    if conditions.clone().any(|condition| condition.type_ == "Ready" && condition.status == "True") {
        return None;
    }
    let unscheduled =
        conditions.find(|condition| condition.type_ == "PodScheduled").and_then(|one| one.message.clone());
    let waiting = |container: &ContainerStatus| {
        let message = container.state.as_ref()?.waiting.as_ref()?.message.as_ref()?;
        Some(format!("container `{}`: {message}", container.name))
    };
    Some(unscheduled.or_else(|| statuses(pod).find_map(waiting)).unwrap_or("the new pod is starting".into()))
}

/// Returns the statuses of all containers, starting with the init containers.
pub(crate) fn statuses(pod: &Pod) -> impl Iterator<Item = &ContainerStatus> {
    pod.status
        .iter()
        .flat_map(|status| [&status.init_container_statuses, &status.container_statuses])
        .flatten()
        .flatten()
}

pub(crate) fn is_running(pod: &Pod, container: &str) -> bool {
    statuses(pod).any(|one| one.name == container && one.state.as_ref().is_some_and(|state| state.running.is_some()))
}

pub(crate) fn annotation<'a>(pod: &'a Pod, name: &str) -> Option<&'a str> {
    pod.metadata.annotations.as_ref()?.get(name).map(String::as_str)
}

pub(crate) fn kube_node(pod: &Pod) -> &str {
    pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref()).unwrap_or_default()
}

/// Returns a string that identifies what a pod runs, and so changes with an update or rollback. It includes the images,
/// because a rollback may only change an image from a tag to the digest that the tag used to point to.
pub(crate) fn fingerprint(pod: &Pod) -> String {
    format!("{:?} {}", [SPEC_HASH, SETTINGS_HASH, SIDECAR_IMAGE].map(|name| annotation(pod, name)), images(pod))
}

/// Lists the pod's git commit and the images of the program's containers.
pub(crate) fn images(pod: &Pod) -> String {
    let containers = pod.spec.iter().flat_map(|spec| &spec.containers);
    annotation(pod, SOURCE)
        .into_iter()
        .chain(containers.filter_map(|container| container.image.as_deref()))
        .collect::<Vec<_>>()
        .join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_container_that_keeps_failing_ends_the_wait() {
        let after = |restarts: i32, ready: &str| {
            let state = json!({ "waiting": { "reason": "CrashLoopBackOff", "message": "back-off" } });
            let container = json!({ "name": "main", "ready": false, "restartCount": restarts, "state": state });
            let status =
                json!({ "conditions": [{ "type": "Ready", "status": ready }], "containerStatuses": [container] });
            fault(&serde_json::from_value(json!({ "status": status })).unwrap(), None)
                .map_err(|error| error.to_string())
        };
        assert_eq!(after(2, "False"), Ok(Some("container `main`: back-off".into())));
        assert!(after(3, "False").unwrap_err().contains("-c main --previous"));
        assert_eq!(after(3, "True"), Ok(None));
    }

    #[test]
    fn quick_restarts_of_a_new_pod_do_not_end_the_wait() {
        let container = json!({ "name": "main", "ready": false, "restartCount": 4 });
        let status = json!({ "startTime": Timestamp::now(), "containerStatuses": [container] });
        assert!(fault(&serde_json::from_value(json!({ "status": status })).unwrap(), None).is_ok());
    }
}
