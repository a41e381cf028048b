//! The pod that pulls a node's next images to its machine. Its containers end at once, and have no token.
//! Only those of [`super::preparation`] have volumes.
//!
//! Ephemeral containers, which standbys use, do not fit a running program. The kubelet restarts no container of a pod while it pulls an
//! image for that pod. They also cannot be removed, and cannot use the pull secrets of the next pod.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Container, Pod, PodSpec, ResourceRequirements};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::ResourceExt as _;
use serde_json::json;

use super::pod::hash;
use super::{owned_meta, preparation};
use crate::model::labels;
use crate::model::workload::{Workload, WorkloadKey};

/// By the name of an image, or of a commit.
pub(crate) type Pulls = BTreeMap<String, Pull>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Pull {
    /// With its pull policy.
    Image(String),
    /// With the paths of which it must change one, if there are any.
    Commit(Vec<String>),
}

impl Pull {
    pub(crate) fn is_commit(&self) -> bool {
        matches!(self, Self::Commit(_))
    }
}

pub(crate) fn name(key: &WorkloadKey) -> String {
    format!("download-{}", key.object_name())
}

/// `next` is the pod that needs the images.
pub(crate) fn pod(workload: &Workload, live: &Pod, next: &Pod, kube_node: &str, images: &Pulls) -> Pod {
    let pods = (live, next);
    let next = next.spec.clone().unwrap_or_default();
    let sidecar = next.init_containers.iter().flatten().find(|container| container.name == labels::SIDECAR);
    // A quota refuses containers without requests and limits.
    let amounts = |cpu: &str, memory: &str| {
        Some([("cpu".into(), Quantity(cpu.into())), ("memory".into(), Quantity(memory.into()))].into())
    };
    let container = |index: usize, image: &String, policy: &String| Container {
        name: container_name(index),
        image: Some(image.clone()),
        image_pull_policy: Some(policy.clone()),
        // An image without this command is pulled all the same.
        command: Some(vec!["true".into()]),
        resources: Some(ResourceRequirements {
            requests: amounts("0", "0"),
            limits: amounts("100m", "64Mi"),
            claims: None,
        }),
        security_context: sidecar.and_then(|sidecar| sidecar.security_context.clone()),
        ..Container::default()
    };

    let mut metadata = owned_meta(workload, name(&workload.key));
    // Services, disruption budgets and affinities select the pods of a node by these labels.
    let own = metadata.labels.get_or_insert_default();
    own.retain(|label, _| {
        ![labels::KIND, labels::WORKLOAD, labels::NETWORK, labels::INSTANCE].contains(&label.as_str())
    });
    own.insert(labels::COMPONENT.into(), "download".into());
    let mut access = vec![json!(kube_node), json!(next.image_pull_secrets), json!(next.service_account_name)];
    let mut spec = PodSpec {
        node_name: Some(kube_node.into()),
        restart_policy: Some("Never".into()),
        termination_grace_period_seconds: Some(1),
        automount_service_account_token: Some(false),
        enable_service_links: Some(false),
        image_pull_secrets: next.image_pull_secrets,
        service_account_name: next.service_account_name,
        tolerations: next.tolerations,
        ..PodSpec::default()
    };
    for (index, (name, pull)) in images.iter().enumerate() {
        match pull {
            Pull::Image(policy) => spec.containers.push(container(index, name, policy)),
            Pull::Commit(paths) => {
                preparation::add(workload, &mut spec, pods, container_name(index), name, paths);
                access.push(json!([spec.containers.last(), spec.volumes]));
            }
        }
    }
    let listed = json!(images.keys().collect::<Vec<_>>()).to_string();
    metadata.annotations =
        Some([(labels::SPEC_HASH.into(), hash(access.into())), (labels::DOWNLOAD.into(), listed)].into());
    Pod { metadata, spec: Some(spec), status: None }
}

pub(crate) fn container_name(index: usize) -> String {
    format!("image-{index}")
}

/// The images in an annotation. An admission webhook may have changed those of the containers.
pub(crate) fn listed(pod: &Pod, annotation: &str) -> Vec<String> {
    pod.annotations().get(annotation).and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
}
