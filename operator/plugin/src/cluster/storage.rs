//! Finds the volumes in which a workload stores its data, even while it has no pod.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result, bail};
use crds::v1alpha1::annotations::{ACTIVE_REPLICA, LEFT_BEHIND};
use crds::v1alpha1::files::{DATA_VOLUME, SIDECAR_ID, data_claim};
use crds::v1alpha1::{GROUP, Network, home};
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{
    Container, LocalObjectReference, PersistentVolumeClaim, PersistentVolumeClaimVolumeSource, PodSpec, Volume,
    VolumeMount,
};
use serde_json::json;
use sidecar_data::Settings;

use super::target::{Target, kube_node};
use crate::cluster::kubectl::{Kubectl, List, NETWORKS};
use crate::cluster::pod_spec;
use crate::cluster::workload::Workload;
use crate::output;

const SIDECAR_IMAGE: &str = "MYCELIUM_SIDECAR_IMAGE";

pub(crate) fn template(workload: &Workload) -> PodSpec {
    serde_json::from_value(workload.spec["template"]["spec"].clone()).unwrap_or_default()
}

/// Returns the names of a pod's PVCs, keyed by volume name.
pub(crate) fn claims(pod: PodSpec) -> BTreeMap<String, String> {
    pod.volumes
        .into_iter()
        .flatten()
        .filter_map(|one| Some((one.name, one.persistent_volume_claim?.claim_name)))
        .collect()
}

pub(crate) fn template_claims(workload: &Workload) -> BTreeMap<String, String> {
    claims(template(workload))
}

/// Returns the images in the pod template, keyed by container name.
pub(crate) fn template_images(workload: &Workload) -> BTreeMap<String, String> {
    let pod = template(workload);
    let containers = pod.containers.into_iter().chain(pod.init_containers.into_iter().flatten());
    containers.filter_map(|one| Some((one.name, one.image?))).collect()
}

/// Returns the names of the PVCs that contain a workload's data, keyed by volume name.
pub(crate) fn data_claims(target: &Target) -> Result<BTreeMap<String, String>> {
    let mut all = template_claims(&target.workload);
    if target.workload.has_state() && !lacks_implied_state(target) {
        all.insert(DATA_VOLUME.into(), state_claim(target)?);
    }
    Ok(all)
}

/// Returns whether the pod runs without the state volume that its validator's wallet implies. The volume only arrives
/// with the pod's next replacement.
fn lacks_implied_state(target: &Target) -> bool {
    let spec = target.pod.as_ref().and_then(|pod| pod.spec.as_ref());
    target.workload.is_state_implied() && spec.is_some_and(|spec| pod_spec::state_volume(spec).is_none())
}

/// Fails if the scores are in the container's own file system, where no backup can reach them.
pub(crate) fn check_scores_are_on_volume(target: &Target) -> Result<()> {
    if !lacks_implied_state(target) {
        return Ok(());
    }
    let containers = template(&target.workload).containers;
    let program = containers.into_iter().find(|one| one.name == target.workload.main_container()).unwrap_or_default();
    let scores = home::of(&program, home::OF_IMAGE).join(home::BITTENSOR).join("miners");
    let scores = output::shell([&*scores.to_string_lossy()]);
    let flags = output::shell(target.kubectl.flags().iter().map(String::as_str));
    let (pod, workload, container) = (target.object_name(), target.workload.reference(), &program.name);
    bail!(
        "the backup does not contain the scores, because the pod has no volume for them yet. Save them yourself:\n  \
         kubectl exec {pod} {flags} --container={container} -- tar -czC {scores} . >{pod}.tar.gz\n\
         Once Mycelium is upgraded, save them again, and then move them to the new volume:\n  \
         kubectl mycelium stop {workload} {flags}\n  \
         kubectl mycelium restore state {workload} {pod}.tar.gz {flags}\n  \
         kubectl mycelium start {workload} {flags}"
    )
}

pub(crate) fn first_state_claim(target: &Target) -> String {
    data_claim(&target.object_name())
}

/// Returns the name of the active replica's `spec.state` PVC, which may not exist yet.
fn state_claim(target: &Target) -> Result<String> {
    if let Some(mounted) = target.pod.clone().and_then(|pod| claims(pod.spec?).remove(DATA_VOLUME)) {
        return Ok(mounted);
    }
    let first = first_state_claim(target);
    let mut all = target.kubectl.get::<List<PersistentVolumeClaim>>(&["persistentvolumeclaims"])?.items;
    all.retain(|claim| claim.metadata.name.as_ref().is_some_and(|name| name.split('.').next() == Some(&first)));
    Ok(of_active_replica(target, all).unwrap_or(first))
}

/// Returns the name of the active replica's PVC for the sidecar, unless no pod has used it yet.
pub(crate) fn sidecar_claim(target: &Target) -> Result<Option<String>> {
    let workload = &target.workload;
    let (kind, hotkey) = (workload.kind.to_lowercase(), workload.status.hotkey.as_deref().unwrap_or_default());
    let selector = format!("--selector={GROUP}/kind={kind},{GROUP}/node={},{GROUP}/hotkey={hotkey}", workload.name());
    let mut all = target.kubectl.get::<List<PersistentVolumeClaim>>(&["persistentvolumeclaims", &selector])?.items;
    all.retain(|claim| claim.spec.as_ref().is_some_and(|spec| spec.volume_name.is_some()));
    Ok(of_active_replica(target, all))
}

/// Chooses among the PVCs that all replicas have for one volume. Their names end in `.REPLICA.GENERATION`, except for
/// the first.
fn of_active_replica(target: &Target, claims: Vec<PersistentVolumeClaim>) -> Option<String> {
    let replica = target.workload.annotation(ACTIVE_REPLICA).unwrap_or("0");
    let in_use = claims
        .into_iter()
        .map(|claim| claim.metadata)
        .filter(|claim| claim.annotations.as_ref().is_none_or(|annotations| !annotations.contains_key(LEFT_BEHIND)));
    in_use.filter_map(|claim| claim.name).filter(|name| name.split('.').nth(1).unwrap_or("0") == replica).min()
}

pub(crate) fn settings(workload: &Workload) -> Settings {
    Settings {
        exclude: serde_json::from_value(workload.spec["state"]["exclude"].clone()).unwrap_or_default(),
        new_revision: workload.status.pod.as_ref().and_then(|pod| pod.image.clone()),
        ..Settings::default()
    }
}

pub(crate) fn operator(kubectl: &Kubectl) -> Result<Deployment> {
    let selector = "--selector=app.kubernetes.io/name=mycelium,app.kubernetes.io/component=operator";
    let mut found: List<Deployment> = kubectl.get(&["deployments", "--all-namespaces", selector])?;
    found.items.pop().context("Mycelium is not installed in this cluster: run `kubectl mycelium install`")
}

pub(crate) fn network_resource(name: &str) -> String {
    format!("{NETWORKS}/{name}")
}

/// Returns the pod spec from which a temporary pod copies its volumes, users and sidecar image. This is the workload's
/// pod if it is scheduled, and is otherwise built from the template.
pub(crate) fn model_pod(target: &Target) -> Result<PodSpec> {
    if let Some(pod) = target.pod.as_ref().filter(|pod| !kube_node(pod).is_empty()) {
        return pod_spec::spec(pod).cloned();
    }
    let (workload, mut pod) = (&target.workload, template(&target.workload));
    let security = pod.security_context.get_or_insert_default();
    security.fs_group.get_or_insert(SIDECAR_ID);
    security.fs_group_change_policy.get_or_insert("OnRootMismatch".into());
    if workload.has_state() {
        let claim = PersistentVolumeClaimVolumeSource { claim_name: state_claim(target)?, read_only: None };
        let volume = Volume { name: DATA_VOLUME.into(), persistent_volume_claim: Some(claim), ..Volume::default() };
        pod.volumes.get_or_insert_default().push(volume);
        if let Some(program) = pod.containers.iter_mut().find(|one| one.name == workload.main_container()) {
            let mount = VolumeMount { name: DATA_VOLUME.into(), ..VolumeMount::default() };
            program.volume_mounts.get_or_insert_default().push(mount);
        }
    }
    add_sidecar(target, &mut pod)?;
    Ok(pod)
}

fn operator_variables(kubectl: &Kubectl) -> Result<BTreeMap<String, String>> {
    let containers = operator(kubectl)?.spec.and_then(|spec| spec.template.spec).unwrap_or_default().containers;
    let variables = containers.into_iter().flat_map(|container| container.env.into_iter().flatten());
    Ok(variables.filter_map(|variable| Some((variable.name, variable.value?))).collect())
}

/// Returns the sidecar image that the operator uses by default.
pub(crate) fn default_sidecar_image(kubectl: &Kubectl) -> Result<Option<String>> {
    Ok(operator_variables(kubectl)?.remove(SIDECAR_IMAGE))
}

fn add_sidecar(target: &Target, pod: &mut PodSpec) -> Result<()> {
    let network: Option<Network> = target.kubectl.find(&network_resource(target.workload.network()))?;
    let of_network = network.map_or_default(|network| network.spec.sidecar);
    let variables = operator_variables(&target.kubectl)?;
    let of_operator = |name: &str| variables.get(name).map(String::as_str);
    let own = target.workload.spec["sidecar"]["image"].as_str();
    let image = own.or(of_network.image.as_deref()).or(of_operator(SIDECAR_IMAGE));
    let security = json!({
        "runAsNonRoot": true, "allowPrivilegeEscalation": false, "readOnlyRootFilesystem": true,
        "capabilities": { "drop": ["ALL"] }, "seccompProfile": { "type": "RuntimeDefault" },
    });
    pod.init_containers.get_or_insert_default().push(Container {
        name: "sidecar".into(),
        image: Some(image.context("the operator has no default sidecar image: set spec.sidecar.image")?.into()),
        image_pull_policy: of_network.image_pull_policy.map(|policy| policy.as_str().into()),
        security_context: serde_json::from_value(security)?,
        ..Container::default()
    });
    let names = of_operator("MYCELIUM_IMAGE_PULL_SECRETS").into_iter().flat_map(|names| names.split(','));
    let secrets = names.map(|name| LocalObjectReference { name: name.into() }).chain(of_network.image_pull_secrets);
    pod.image_pull_secrets.get_or_insert_default().extend(secrets);
    Ok(())
}
