//! Determines which images a pod's containers actually run. A tag can move to another image, but a digest cannot. This
//! module has no I/O.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Container, ContainerStatus, Pod};
use oci_client::Reference;

use crate::model::{labels, pod_health};

/// Images in the form `repository@digest`, by the name of their container.
pub(crate) type Images = BTreeMap<String, String>;

/// Returns the user's containers and init containers, each with its status.
fn containers(pod: &Pod) -> impl Iterator<Item = (&Container, &ContainerStatus)> {
    let all = pod.spec.iter().flat_map(|spec| spec.containers.iter().chain(spec.init_containers.iter().flatten()));
    all.filter(|container| ![labels::SIDECAR, crds::v1alpha1::files::CONTAINER].contains(&&*container.name)).filter_map(
        |container| {
            let status = pod.status.as_ref()?;
            let mut statuses =
                [&status.container_statuses, &status.init_container_statuses].into_iter().flatten().flatten();
            Some((container, statuses.find(|status| status.name == container.name)?))
        },
    )
}

/// Returns the pullable `repository@digest` that a container runs. `None` for an image that was copied to the
/// Kubernetes node, which has either no digest or one in a repository that it cannot be pulled from.
fn running(container: &Container, status: &ContainerStatus) -> Option<String> {
    let id = status.image_id.trim_start_matches("docker-pullable://");
    let asked: Reference = container.image.as_ref()?.parse().ok()?;
    let found: Reference = id.parse().ok()?;
    let is_same = asked.registry() == found.registry() && asked.repository() == found.repository();
    (is_same && found.digest().is_some()).then(|| id.to_owned())
}

/// Returns the `repository@digest` that each of the user's containers runs, as far as the kubelet has reported it.
pub(crate) fn of(pod: &Pod) -> Images {
    containers(pod)
        .filter_map(|(container, status)| Some((container.name.clone(), running(container, status)?)))
        .collect()
}

/// Returns the digest that a container runs. The repository is ignored, because a Kubernetes node that has the same
/// image from several repositories may report any of them.
pub(crate) fn running_digest<'a>(pod: &'a Pod, name: &str) -> Option<&'a str> {
    digest(&containers(pod).find(|(container, _)| container.name == name)?.1.image_id)
}

pub(crate) fn digest(image: &str) -> Option<&str> {
    Some(image.split_once('@')?.1)
}

/// Returns whether two names refer to the same image, such as `redis` and `docker.io/library/redis:latest`.
pub(crate) fn is_same(one: &str, other: &str) -> bool {
    one == other || one.parse::<Reference>().is_ok_and(|one| other.parse::<Reference>().is_ok_and(|other| one == other))
}

/// Returns whether any image tag of the pod has resolved to a different digest than in `known`, or cannot be pulled.
pub(crate) fn have_moved(known: &Images, pod: &Pod) -> bool {
    containers(pod).any(|(container, status)| {
        let Some(known) = known.get(&container.name) else { return false };
        let is_other = running(container, status).is_some_and(|image| digest(&image) != digest(known));
        container.image.as_deref().and_then(digest).is_none() && (pod_health::lacks_image(status) || is_other)
    })
}

/// Sets the image of each container that is named in `images`.
pub(crate) fn pin(pod: &mut Pod, images: &Images) {
    let Some(spec) = &mut pod.spec else { return };
    for container in spec.containers.iter_mut().chain(spec.init_containers.iter_mut().flatten()) {
        let Some(image) = images.get(&container.name) else { continue };
        container.image = Some(image.clone());
        // Avoid depending on the registry if the Kubernetes node already has the image.
        if container.image_pull_policy.as_deref() != Some("Never") {
            container.image_pull_policy = Some("IfNotPresent".into());
        }
    }
}
