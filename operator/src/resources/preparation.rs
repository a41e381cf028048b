//! The containers in a download pod that fetch and install a `spec.source` commit while the current code keeps running.
//!
//! They are the next pod's two init containers with different mounts. See `operator/installer/src/prepare.py` for the
//! design.

use std::collections::BTreeMap;

use crds::v1alpha1::source::HOME;
use k8s_openapi::api::core::v1::{Container, Pod, PodSpec, ResourceRequirements, VolumeMount};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use serde_json::json;

use super::mounts::{DATA_VOLUME, SOURCE_SUB_PATH};
use super::sidecar::mount;
use super::source::{self, ROOT, ROOT_OF_FETCH};
use crate::model::workload::Workload;
use crate::model::{labels, pod_health};

/// The termination message of the installer's `prepare` command if a git commit changes none of `updates.paths`.
pub(crate) const UNCHANGED: &str = "unchanged";

/// Returns whether the next pod's commit can be prepared on the running pod's volume. This is skipped for a pod that is
/// still installing, because it has no running code to protect from downtime.
pub(crate) fn is_possible(live: &Pod, next: &Pod) -> bool {
    source::commit(live).is_some() && source::commit(next).is_some() && pod_health::program_has_run(live)
}

/// Adds the fetch and install containers to a download pod's spec. `name` is the name of the install container.
pub(super) fn add(
    workload: &Workload,
    spec: &mut PodSpec,
    (live, next): (&Pod, &Pod),
    name: String,
    commit: &str,
    paths: &[String],
) {
    let mut pinned = next.clone();
    source::pin(&mut pinned, commit);
    let own = pinned.spec.unwrap_or_default();
    let step = |name: &str| own.init_containers.iter().flatten().find(|one| one.name == name).map(beside_program);
    let (Some(fetch), Some(install)) = (step(labels::FETCH), step(labels::INSTALL)) else { return };

    let mut prepare = Container { name, ..install };
    for word in prepare.command.iter_mut().flatten().filter(|word| *word == "install") {
        *word = "prepare".into();
    }
    let on_volume = |path: &str, sub_path: &str| VolumeMount {
        sub_path: Some(format!("{SOURCE_SUB_PATH}{sub_path}")),
        ..mount(DATA_VOLUME, path, false)
    };
    let mounts = prepare.volume_mounts.get_or_insert_default();
    mounts.retain(|mount| mount.name != DATA_VOLUME);
    mounts.insert(0, on_volume(ROOT, "/next"));
    mounts.push(on_volume(ROOT_OF_FETCH, ""));
    if mounts.iter().all(|mount| mount.mount_path != HOME) {
        mounts.insert(1, on_volume(HOME, "/home"));
    }
    source::set(&mut prepare, "SOURCE_VOLUME", ROOT_OF_FETCH);
    source::set(&mut prepare, "SOURCE_RUNNING", source::commit(live).unwrap_or_default());
    source::set(&mut prepare, "SOURCE_PATHS", &json!(paths).to_string());
    source::set(&mut prepare, "SOURCE_RESULT", "/dev/termination-log");

    // Take the PVC from the running pod, which mounts its replica's volume. Use the current installer, because a pod
    // from the history may have one that lacks `prepare`.
    let claim = live.spec.iter().flat_map(|spec| spec.volumes.iter().flatten()).filter(|one| one.name == DATA_VOLUME);
    let mut volumes = BTreeMap::new();
    for volume in own.volumes.iter().flatten().chain(claim).cloned().chain([source::installer_volume(workload)]) {
        if [&fetch, &prepare].iter().flat_map(|one| one.volume_mounts.iter().flatten()).any(|it| it.name == volume.name)
        {
            volumes.insert(volume.name.clone(), volume);
        }
    }
    spec.volumes = Some(volumes.into_values().collect());
    spec.init_containers = Some(vec![fetch]);
    spec.containers.push(prepare);
    // Let the kubelet retry until the remote servers are reachable again.
    spec.restart_policy = Some("OnFailure".into());
    spec.security_context = own.security_context;
    spec.host_network = own.host_network;
    spec.host_aliases = own.host_aliases;
    spec.dns_policy = own.dns_policy;
    spec.dns_config = own.dns_config;
}

/// Adapts an init container to run next to the live pod, which has already reserved the workload's resources and
/// devices. The container requests no resources, so the kernel kills it first if memory runs out.
fn beside_program(step: &Container) -> Container {
    let mut limits = step.resources.as_ref().and_then(|resources| resources.limits.clone()).unwrap_or_default();
    limits.retain(|name, _| name == "cpu" || name == "memory");
    let requests = ["cpu", "memory"].map(|name| (name.to_owned(), Quantity("0".into())));
    let resources = ResourceRequirements { requests: Some(requests.into()), limits: Some(limits), claims: None };
    let mut container = Container { resources: Some(resources), ..step.clone() };
    source::set(&mut container, source::ORIGIN_ENV, "");
    container
}
