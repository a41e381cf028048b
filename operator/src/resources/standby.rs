//! Builds standby pods, and assigns pods to their replicas.
//!
//! A standby pod is the active pod with idle containers in place of the user's containers. It keeps their resources,
//! host ports and volumes, so it is only scheduled where the validator fits. To promote a standby, the operator
//! replaces its pod.
//!
//! The alternative would be to hold back the real containers with a startup probe. But such a pod is Pending, and
//! evictions of Pending pods ignore disruption budgets.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{Container, EnvVar, Pod, PodAffinityTerm};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::ResourceExt as _;
use serde_json::{Value, json};

use super::mounts::DATA_VOLUME;
use super::sidecar::{SNAPSHOTS_ENV, STATE_VOLUME};
use super::{checkpoint, claim};
use crate::model::labels;
use crate::model::replicas::{self, Replica};
use crate::model::workload::{Workload, WorkloadKey};

/// The environment variable that passes the replica number to the sidecar.
const REPLICA_ENV: &str = "MYCELIUM_REPLICA";
/// Name prefix of the ephemeral containers that pull the user's images.
const PULL_PREFIX: &str = "mycelium-pull-";

/// Name of a replica's standby pod.
pub(crate) fn name(key: &WorkloadKey, replica: u8) -> String {
    format!("standby{replica}-{}", key.name)
}

/// Sets a replica's PVCs, number and labels on a pod that has not been created yet.
pub(crate) fn assign(mut pod: Pod, workload: &Workload, replica: &Replica) -> Pod {
    if workload.spec.replicas > 1 || replica.number > 0 {
        pod.labels_mut().extend(labels::of_replica(&workload.key, replica.number));
    }
    for volume in pod.spec.iter_mut().flat_map(|spec| spec.volumes.iter_mut().flatten()) {
        let own = match volume.name.as_str() {
            STATE_VOLUME => Some(&replica.sidecar),
            DATA_VOLUME => replica.program.as_ref(),
            _ => None,
        };
        if let Some((source, own)) = volume.persistent_volume_claim.as_mut().zip(own) {
            source.claim_name = format!("{}{}", replicas::base_name(&source.claim_name), own.suffix);
        }
    }
    if let Some(sidecar) = sidecar_of(&mut pod) {
        let env = sidecar.env.get_or_insert_default();
        // All replicas write snapshots, so each needs its own directory to prune on the shared PVC.
        let snapshots = env.iter_mut().filter(|variable| variable.name == SNAPSHOTS_ENV && replica.number > 0);
        for directory in snapshots.filter_map(|variable| variable.value.as_mut()) {
            *directory = format!("{}.{}", replicas::base_name(directory), replica.number);
        }
        env.retain(|variable| variable.name != REPLICA_ENV);
        env.extend((replica.number > 0).then(|| variable(REPLICA_ENV, &replica.number.to_string())));
    }
    pod
}

/// Returns whether a pod mounts a replica's PVCs. Only the suffixes are compared, so this also matches a pod with
/// another hotkey, whose PVC has a different base name.
pub(crate) fn is_assigned(pod: &Pod, replica: &Replica) -> bool {
    let suffix = |claim: &str| claim[replicas::base_name(claim).len()..].to_owned();
    let mounted =
        [(claim::mounted(pod), Some(&replica.sidecar)), (claim::mounted_by_program(pod), replica.program.as_ref())];
    mounted.into_iter().filter_map(|(claim, own)| claim.zip(own)).all(|(claim, own)| suffix(claim) == own.suffix)
}

/// Builds a replica's standby pod from the active pod.
pub(crate) fn standby(active: &Pod, workload: &Workload, replica: &Replica) -> Pod {
    let mut pod = active.clone();
    pod.metadata.name = Some(name(&workload.key, replica.number));
    // Drop the template's labels and the workload label, because Services use them to select the active pod.
    let mut own = labels::of_workload(&workload.key, &workload.spec.network);
    own.remove(labels::WORKLOAD);
    own.insert(labels::COMPONENT.into(), "standby".into());
    pod.metadata.labels = Some(own);

    let sidecar = sidecar_of(&mut pod).expect("the operator has added the sidecar");
    sidecar.env.get_or_insert_default().push(variable("MYCELIUM_STANDBY", "true"));
    let sidecar = sidecar.clone();
    let spec = pod.spec.get_or_insert_default();
    for container in &mut spec.containers {
        *container = Container {
            name: container.name.clone(),
            resources: container.resources.take(),
            ports: container.ports.take(),
            args: Some(vec!["idle".into()]),
            image: sidecar.image.clone(),
            image_pull_policy: sidecar.image_pull_policy.clone(),
            security_context: sidecar.security_context.clone(),
            ..Container::default()
        };
    }
    spec.init_containers = Some(vec![sidecar]);
    spec.readiness_gates = None;

    // Keep the replicas on different Kubernetes nodes. The scheduler also applies this rule to the active pod.
    let same_node = [(labels::REPLICA_OF.to_owned(), workload.key.name.clone())];
    let apart = PodAffinityTerm {
        topology_key: "kubernetes.io/hostname".into(),
        label_selector: Some(LabelSelector { match_labels: Some(same_node.into()), match_expressions: None }),
        ..PodAffinityTerm::default()
    };
    let anti_affinity = spec.affinity.get_or_insert_default().pod_anti_affinity.get_or_insert_default();
    anti_affinity.required_during_scheduling_ignored_during_execution.get_or_insert_default().push(apart);
    assign(pod, workload, replica)
}

/// Returns the patch that pre-pulls the user's images onto a standby's Kubernetes node. It uses ephemeral containers,
/// because an image may lack the `true` command, and only ephemeral containers can fail without affecting the pod.
pub(crate) fn pull_images(active: &Pod) -> Value {
    let containers =
        || active.spec.iter().flat_map(|spec| spec.init_containers.iter().flatten().chain(&spec.containers));
    let is_ours = |container: &&Container| container.name == labels::SIDECAR || checkpoint::is_own(container);
    let security = containers().find(is_ours).map(|sidecar| &sidecar.security_context);
    let images: BTreeSet<_> = containers().filter(|one| !is_ours(one)).filter_map(|one| one.image.as_ref()).collect();
    let pull = |(index, image)| json!({ "name": format!("{PULL_PREFIX}{index}"), "image": image, "command": ["true"], "securityContext": security });
    json!({ "spec": { "ephemeralContainers": images.into_iter().enumerate().map(pull).collect::<Vec<_>>() } })
}

/// Whether [`pull_images`] was applied to a standby pod.
pub(crate) fn pulls_images(standby: &Pod) -> bool {
    let mut containers = standby.spec.iter().flat_map(|spec| spec.ephemeral_containers.iter().flatten());
    containers.any(|container| container.name.starts_with(PULL_PREFIX))
}

/// Returns whether a standby's Kubernetes node has pulled all of the user's images.
pub(crate) fn has_images(standby: &Pod) -> bool {
    let statuses = standby.status.iter().flat_map(|status| status.ephemeral_container_statuses.iter().flatten());
    let mut pulls = statuses.filter(|status| status.name.starts_with(PULL_PREFIX)).peekable();
    pulls.peek().is_some() && pulls.all(|status| !status.image_id.is_empty())
}

fn sidecar_of(pod: &mut Pod) -> Option<&mut Container> {
    pod.spec.as_mut()?.init_containers.as_mut()?.iter_mut().find(|container| container.name == labels::SIDECAR)
}

fn variable(name: &str, value: &str) -> EnvVar {
    EnvVar { name: name.into(), value: Some(value.into()), value_from: None }
}
