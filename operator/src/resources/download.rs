//! The download pod, which pre-pulls a workload's next images onto its Kubernetes node. It has no service account
//! token, and its pull containers exit immediately. Only the [`super::preparation`] containers mount volumes.
//!
//! Standbys pull with ephemeral containers, but those do not suit a running validator or miner. The kubelet does not
//! restart a pod's containers while it pulls an image for that pod. Ephemeral containers also cannot be removed, and
//! cannot use the next pod's pull secrets.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Container, Pod, PodSpec, ResourceRequirements};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::ResourceExt as _;
use serde_json::json;

use super::pod::hash;
use super::{owned_meta, preparation};
use crate::model::labels;
use crate::model::workload::{Workload, WorkloadKey};

/// What to download, keyed by image name or git commit.
pub(crate) type Pulls = BTreeMap<String, Pull>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Pull {
    /// An image, with its pull policy.
    Image(String),
    /// A git commit, with the paths in `updates.paths`. The commit is skipped unless it changes at least one of them.
    /// An empty list accepts every commit.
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

/// Builds the download pod. `live` is the running pod, and `next` is the pod that needs the images.
pub(crate) fn pod(workload: &Workload, live: &Pod, next: &Pod, kube_node: &str, images: &Pulls) -> Pod {
    let pods = (live, next);
    let next = next.spec.clone().unwrap_or_default();
    let sidecar = next.init_containers.iter().flatten().find(|container| container.name == labels::SIDECAR);
    // A resource quota rejects containers without requests and limits.
    let amounts = |cpu: &str, memory: &str| {
        Some([("cpu".into(), Quantity(cpu.into())), ("memory".into(), Quantity(memory.into()))].into())
    };
    let container = |index: usize, image: &String, policy: &String| Container {
        name: container_name(index),
        image: Some(image.clone()),
        image_pull_policy: Some(policy.clone()),
        // The image is pulled even if it lacks this command.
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
    // Remove the labels by which Services, disruption budgets and affinity rules select a workload's pods.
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

/// Returns the images listed in a pod's annotation. The containers' images are not used, because an admission webhook
/// may have changed them.
pub(crate) fn listed(pod: &Pod, annotation: &str) -> Vec<String> {
    pod.annotations().get(annotation).and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
}
