//! Restores one workload and leaves it held. Every step is safe to repeat.
//!
//! The restore does not depend on the workload's own images or placement. [`super::obstacles`] checks those afterwards.

use std::collections::BTreeMap;
use std::process::Stdio;

use anyhow::{Result, anyhow, bail};
use crds::v1alpha1::annotations::FIRST_START;
use crds::v1alpha1::files::DATA_VOLUME;
use crds::v1alpha1::restore::{REVISIONS, Revisions};
use k8s_openapi::api::core::v1::{Pod, PodSpec};
use serde_json::{Value, json};

use super::directory::Directory;
use super::index::Cause;
use super::objects::{CLAIM, MANAGED_BY, Object, SECRET};
use super::plan::{Step, WorkloadPlan};
use super::{IN_PROGRESS, RESTORED_FROM, Request, hotkeys, placement, save, say};
use crate::cluster::kubectl::Kubectl;
use crate::cluster::storage;
use crate::cluster::suspension::{self, Suspension};
use crate::cluster::target::Target;
use crate::cluster::wait::Progress;
use crate::volume::manifest::idle_sidecar;
use crate::volume::pod::{Purpose, VolumePod};
use crate::volume::transfer::upload;
use crate::volume::{self, Afterwards};

/// Restores a workload's objects, data and history. `filled` records the namespace and name of each PVC that this run
/// has restored, because workloads can share a PVC.
pub(super) fn run(
    directory: &Directory,
    plan: &WorkloadPlan,
    request: &Request<'_>,
    filled: &mut Vec<(String, String)>,
) -> Result<()> {
    let kubectl = &plan.target.kubectl;
    for mut object in plan.objects.iter().filter(|object| object.kind != CLAIM).cloned() {
        if object.kind == SECRET {
            hotkeys::insert(&mut object, &plan.keys)?;
        }
        object.provide(kubectl)?;
    }
    let mut target = Target { pod: None, ..plan.target.clone() };
    let (mut resource, mut revisions) = (plan.resource.clone(), plan.revisions.clone());
    if request.flags.newest {
        revisions = Revisions { undone: revisions.undone, ..Revisions::default() };
        unpin_followed_images(resource.spec_mut());
    }
    target.workload.spec = resource.field("spec").clone();
    let mut claims = restored_claims(&target, plan)?;
    let key = |claim: &String| (target.workload.namespace().to_owned(), claim.clone());
    claims.retain(|_, claim| !filled.contains(&key(claim)));

    match plan.step {
        Step::Create | Step::Replace => {
            write_volumes(directory, plan, &target, (&claims, &revisions), request)?;
            write_workload(plan, resource)?;
        }
        Step::Recreate => {
            if plan.is_confirmed {
                volume::hold_without_writing(&target)?;
            }
            if plan.takes_newest(request) || !plan.keeps_history {
                write_history(&target, &revisions)?;
            }
            write_workload(plan, resource)?;
        }
        Step::Keep if plan.takes_newest(request) => {
            write_history(&target, &revisions)?;
            plan.target.rewrite(|_, spec, _| {
                unpin_followed_images(spec);
                Ok(())
            })?;
        }
        Step::Keep => {}
    }
    filled.extend(claims.values().map(key));
    mark(&target, &claims, &Value::Null)
}

/// Writes the volumes and the history that belongs to them, under a hold that remains afterwards.
fn write_volumes(
    directory: &Directory,
    plan: &WorkloadPlan,
    target: &Target,
    (claims, revisions): (&BTreeMap<String, String>, &Revisions),
    request: &Request<'_>,
) -> Result<()> {
    for claim in plan.objects.iter().filter(|object| object.kind == CLAIM) {
        provide_claim(&target.kubectl, claim.clone())?;
    }
    if plan.step == Step::Create {
        mark(target, claims, &json!(IN_PROGRESS))?;
    }
    let pod = start_writer(target, plan, claims, request)?;
    if plan.exists() {
        say(&format!(
            "{}: stopping it. If this command is interrupted, it stays stopped until you repeat it",
            plan.name
        ));
        let annotations = json!({ RESTORED_FROM: null });
        target.patch_workload(&json!({ "metadata": { "annotations": annotations }, "spec": { "paused": null } }))?;
    }
    let afterwards = if plan.is_confirmed { Afterwards::OtherSteps } else { Afterwards::Confirmation };
    volume::replace(target, &pod.name, request.timeout, afterwards, || {
        for (position, volume) in claims.keys().enumerate() {
            let mut command = vec!["import", "--all", "--replace"];
            if volume != DATA_VOLUME {
                command.push("--template-volume");
            }
            let archive = directory.read(&plan.saved.volumes[volume].archive)?;
            let activity = format!("{}: restoring the volume `{volume}`", plan.name);
            let imported =
                upload(archive, &activity, |input| pod.state_at(position, &command, Some(input), Stdio::null()));
            // Drop the error's type: even if this volume is unchanged, an earlier one may have been replaced.
            imported.map_err(|error| anyhow!("cannot restore the volume `{volume}`: {error:#}"))?;
        }
        if plan.takes_newest(request) || !plan.keeps_history {
            write_history(target, revisions)?;
        }
        Ok(())
    })
}

/// Returns the PVCs for which the backup has an archive, keyed by volume name.
pub(super) fn restored_claims(target: &Target, plan: &WorkloadPlan) -> Result<BTreeMap<String, String>> {
    let mut claims = storage::data_claims(target)?;
    claims.retain(|volume, claim| {
        let Some(saved) = plan.saved.volumes.get(volume) else { return false };
        // An incomplete backup can keep the archive of a PVC that was deleted.
        let is_missing = saved.loss.as_ref().is_some_and(|loss| loss.cause == Cause::Missing);
        !is_missing || plan.objects.iter().any(|object| object.kind == CLAIM && object.name() == claim)
    });
    Ok(claims)
}

/// Removes the digests from tagged images if the spec enables auto-updates. `adopt` pins the digest that was running at
/// the time of the migration, which the registry may also have deleted.
pub(super) fn unpin_followed_images(spec: &mut Value) {
    if spec["updates"].is_null() {
        return;
    }
    for container in spec["template"]["spec"]["containers"].as_array_mut().into_iter().flatten() {
        let tagged =
            container["image"].as_str().and_then(|image| image.split_once('@')).map(|(name, _)| name.to_owned());
        if let Some(tagged) = tagged.filter(|name| name.rsplit('/').next().is_some_and(|last| last.contains(':'))) {
            container["image"] = json!(tagged);
        }
    }
}

fn provide_claim(kubectl: &Kubectl, mut claim: Object) -> Result<()> {
    if claim.live(kubectl)?.is_some() {
        return Ok(());
    }
    // Kubernetes filled in the old cluster's default StorageClass, which may not exist in this cluster.
    let class = claim.field("spec")["storageClassName"].as_str().unwrap_or_default();
    if class.is_empty() || kubectl.find::<Value>(&format!("storageclass/{class}"))?.is_none() {
        claim.spec_mut()["storageClassName"] = Value::Null;
    }
    claim.create(kubectl)
}

fn mark(target: &Target, claims: &BTreeMap<String, String>, value: &Value) -> Result<()> {
    let patch = json!({ "metadata": { "annotations": { RESTORED_FROM: value } } });
    claims.values().try_for_each(|claim| target.patch(&format!("persistentvolumeclaim/{claim}"), &patch))
}

/// Starts the pod that writes the volumes.
fn start_writer(
    target: &Target,
    plan: &WorkloadPlan,
    claims: &BTreeMap<String, String>,
    request: &Request<'_>,
) -> Result<VolumePod> {
    let mut model = storage::model_pod(target)?;
    placement::remove_unmatched(&target.kubectl, &mut model);
    if let Some(running) = plan.target.pod.as_ref().and_then(|pod| pod.spec.as_ref()) {
        model.node_name.clone_from(&running.node_name);
    }
    let mut manifest = save::manifest(target, &model, &claims.keys().map(String::as_str).collect::<Vec<_>>())?;
    if manifest.containers.is_empty() {
        manifest.containers.push(idle_sidecar(&model, None)?);
    }
    let (pod, missing) = start_pod(target, Purpose::Write, &manifest, request)?;
    if missing.is_empty() {
        return Ok(pod);
    }

    // Retry with the default sidecar image. The spec or Network may name an image that only the old server had.
    drop(pod);
    let image = storage::default_sidecar_image(&target.kubectl)?;
    for container in &mut manifest.containers {
        (container.image, container.image_pull_policy) = (image.clone(), None);
    }
    let (pod, missing) = start_pod(target, Purpose::Write, &manifest, request)?;
    if let Some(MissingImage { image, cause }) = missing.first() {
        bail!("the sidecar image `{image}` is not available ({cause}): run `kubectl mycelium install` again");
    }
    Ok(pod)
}

pub(super) struct MissingImage {
    pub(super) image: String,
    pub(super) cause: String,
}

/// Starts a temporary pod, and waits until each image has been pulled or has failed to pull. Returns the pod and the
/// missing images.
pub(super) fn start_pod(
    target: &Target,
    purpose: Purpose,
    manifest: &PodSpec,
    request: &Request<'_>,
) -> Result<(VolumePod, Vec<MissingImage>)> {
    // A new namespace rejects pods until its default ServiceAccount exists.
    request.timeout.until(|| {
        let account = target.kubectl.find::<Value>("serviceaccount/default")?;
        Ok(account.map_or(Progress::Pending("the namespace is being set up".into()), |_| Progress::Done(())))
    })?;
    let pod = VolumePod::create(target, purpose, manifest)?;
    let missing = pod.until(request.timeout, |pod| Ok(missing_images(pod)))?;
    Ok((pod, missing))
}

fn missing_images(pod: Pod) -> Progress<Vec<MissingImage>> {
    let status = pod.status.unwrap_or_default();
    let Some(containers) = status.container_statuses else {
        let cause = status.conditions.into_iter().flatten().find_map(|condition| condition.message).or(status.message);
        return Progress::Pending(cause.unwrap_or("its volumes are being created".into()));
    };
    let mut missing = BTreeMap::new();
    for container in containers {
        let Some(waiting) = container.state.and_then(|state| state.waiting) else { continue };
        let reason = waiting.reason.unwrap_or_default();
        // The kubelet alternates between `ErrImagePull` and `ImagePullBackOff`, separately for each container.
        if !["ErrImagePull", "ImagePullBackOff", "ErrImageNeverPull", "InvalidImageName"].contains(&&*reason) {
            return Progress::Pending(waiting.message.unwrap_or("its images are being pulled".into()));
        }
        missing.insert(container.image, waiting.message.unwrap_or(reason));
    }
    Progress::Done(missing.into_iter().map(|(image, cause)| MissingImage { image, cause }).collect())
}

/// Replaces the workload's history, so that the operator starts the saved revision.
fn write_history(target: &Target, revisions: &Revisions) -> Result<()> {
    let name = target.workload.history_name();
    target.kubectl.run(&["delete", "configmap", &name, "--ignore-not-found"])?;
    let metadata = json!({ "name": name, "labels": { MANAGED_BY: "mycelium" } });
    let data = json!({ REVISIONS: json!(revisions).to_string() });
    target.create_owned(json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data }))
}

fn write_workload(plan: &WorkloadPlan, mut resource: Object) -> Result<()> {
    resource.annotate(RESTORED_FROM, &plan.mark());
    if !plan.exists() {
        resource.set_suspension(plan.suspension);
        return resource.create(&plan.target.kubectl);
    }
    plan.target.rewrite(|now, spec, annotations| {
        *spec = resource.field("spec").clone();
        annotations.remove(FIRST_START);
        annotations.extend(resource.metadata.annotations.clone().unwrap_or_default());
        suspension::set(spec, annotations, suspension::after_restore(Suspension::of(now), plan.suspension));
        Ok(())
    })
}
