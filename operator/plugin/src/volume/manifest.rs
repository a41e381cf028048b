//! Builds the spec of a temporary pod.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result};
use crds::v1alpha1::files::{DATA_VOLUME as VOLUME, SIDECAR_DIR, SIDECAR_ID, SIDECAR_VOLUME};
use k8s_openapi::api::core::v1::{
    Affinity, Capabilities, Container, EmptyDirVolumeSource, EnvVar, PersistentVolumeClaimVolumeSource, PodSpec,
    ResourceRequirements, SecurityContext, Volume, VolumeMount,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use sidecar_data::Settings;

use crate::cluster::pod_spec::{containers, mount, mounts};

/// Where each container mounts its volume.
pub(crate) const DIRECTORY: &str = "/var/lib/mycelium-state";
/// The maximum lifetime of the pod, in case the plugin is killed before it can delete the pod. No copy takes a week.
const LIFETIME_SECONDS: i64 = 7 * 86400;
/// The same for a pod that reads the log, which users often interrupt.
const LOG_LIFETIME_SECONDS: i64 = 300;
/// The memory limit of each container in the temporary pod. It is enough for the names of a few million files,
/// and file contents are streamed.
const MEMORY_MIB: u32 = 1024;
/// The name of the `emptyDir` volume in which large SQLite databases are buffered.
const BUFFER: &str = "mycelium-buffer";

pub(super) fn container_name(volume: usize) -> String {
    if volume == 0 { "sidecar".into() } else { format!("sidecar-{volume}") }
}

/// Builds a pod spec that mounts the given volumes of `pod`. Each volume gets its own container, because the files on
/// different volumes can belong to different users.
pub(crate) fn of_volumes(pod: &PodSpec, volumes: &[&str], settings: impl Fn(&str) -> Settings) -> Result<PodSpec> {
    let mut made = beside(pod);
    for (position, volume) in volumes.iter().enumerate() {
        made.containers.push(Container {
            name: container_name(position),
            volume_mounts: Some(vec![mount(volume, DIRECTORY), mount(BUFFER, "/tmp")]),
            env: Some(vec![variable(&settings(volume))?]),
            ..reader_of(pod, volume)?
        });
    }
    let claims = pod.volumes.iter().flatten().filter(|one| volumes.contains(&&*one.name)).cloned();
    let buffer = Volume { name: BUFFER.into(), empty_dir: Some(EmptyDirVolumeSource::default()), ..Volume::default() };
    made.volumes = Some(claims.chain([buffer]).collect());
    Ok(placed_like(pod, made))
}

/// Builds a pod spec that mounts the sidecar's PVC read-only, as the sidecar's user.
pub(super) fn of_log(pod: &PodSpec, claim_name: String) -> Result<PodSpec> {
    let user = SecurityContext { run_as_user: Some(SIDECAR_ID), run_as_group: Some(SIDECAR_ID), ..<_>::default() };
    let mounts = vec![VolumeMount { read_only: Some(true), ..mount(SIDECAR_VOLUME, SIDECAR_DIR) }];
    let claim = Some(PersistentVolumeClaimVolumeSource { claim_name, read_only: None });
    let made = PodSpec {
        containers: vec![Container { volume_mounts: Some(mounts), ..idle_sidecar(pod, Some(&user))? }],
        volumes: Some(vec![Volume {
            name: SIDECAR_VOLUME.into(),
            persistent_volume_claim: claim,
            ..Volume::default()
        }]),
        active_deadline_seconds: Some(LOG_LIFETIME_SECONDS),
        ..beside(pod)
    };
    Ok(placed_like(pod, made))
}

/// Limits `made` to the Kubernetes nodes on which `pod` can run, unless it already has one.
fn placed_like(pod: &PodSpec, mut made: PodSpec) -> PodSpec {
    if made.node_name.is_none() {
        let node_affinity = pod.affinity.clone().and_then(|affinity| affinity.node_affinity);
        made.affinity = Some(Affinity { node_affinity, ..Affinity::default() });
        made.node_selector.clone_from(&pod.node_selector);
    }
    made
}

/// Returns the environment variable that passes the settings to the sidecar's `state` commands.
pub(crate) fn variable(settings: &Settings) -> Result<EnvVar> {
    // Escape `$`, because the kubelet expands `$(NAME)` in environment variables.
    let value = serde_json::to_string(settings)?.replace('$', "$$");
    Ok(EnvVar { name: Settings::VARIABLE.into(), value: Some(value), value_from: None })
}

/// Returns an idle sidecar container that runs as a user who can read the volume.
pub(crate) fn reader_of(pod: &PodSpec, volume: &str) -> Result<Container> {
    let sidecar_as = |user: Option<&SecurityContext>| idle_sidecar(pod, user);
    let users = containers(pod).filter(|one| mounts(one).any(|mount| mount.name == volume));
    let mut readers = users.map(|one| sidecar_as(one.security_context.as_ref())).collect::<Result<Vec<_>>>()?;
    // The state volume belongs to the first container that mounts it. Other PVCs need root if several users share them.
    readers.dedup_by(|one, other| volume == VOLUME || user_of(one) == user_of(other));
    match readers.len() {
        0 => sidecar_as(None),
        1 => Ok(readers.remove(0)),
        _ => sidecar_as(Some(&SecurityContext { run_as_user: Some(0), ..SecurityContext::default() })),
    }
}

fn user_of(container: &Container) -> Option<i64> {
    container.security_context.as_ref()?.run_as_user
}

/// Returns a pod spec without containers or volumes that runs on the same Kubernetes node as `pod`, because most
/// volumes can only be mounted on one Kubernetes node at a time.
pub(crate) fn beside(pod: &PodSpec) -> PodSpec {
    PodSpec {
        node_name: pod.node_name.clone(),
        restart_policy: Some("Never".into()),
        active_deadline_seconds: Some(LIFETIME_SECONDS),
        automount_service_account_token: Some(false),
        security_context: pod.security_context.clone(),
        tolerations: pod.tolerations.clone(),
        image_pull_secrets: pod.image_pull_secrets.clone(),
        ..PodSpec::default()
    }
}

/// Returns a container that runs the sidecar image as the user of `program`, and waits for commands.
pub(crate) fn idle_sidecar(pod: &PodSpec, program: Option<&SecurityContext>) -> Result<Container> {
    let sidecar = containers(pod).find(|one| one.name == "sidecar").context("the pod has no sidecar")?;
    let own = program.cloned().unwrap_or_default();
    let of_pod = pod.security_context.clone().unwrap_or_default();

    // The files belong to the program's user. If the template does not specify a user, only root can be relied on to
    // read them.
    let mut security = sidecar.security_context.clone().unwrap_or_default();
    security.run_as_group = own.run_as_group.or(of_pod.run_as_group);
    security.run_as_user = own.run_as_user.or(of_pod.run_as_user);
    let may_be_root = match security.run_as_user {
        Some(user) => user == 0,
        None => own.run_as_non_root.or(of_pod.run_as_non_root) != Some(true),
    };
    if may_be_root {
        security.run_as_user = Some(0);
        security.run_as_non_root = Some(false);
        let add = ["CHOWN", "DAC_OVERRIDE", "FOWNER"].map(String::from).into();
        security.capabilities = Some(Capabilities { add: Some(add), drop: Some(vec!["ALL".into()]) });
    }

    let amount = |resource: &str, value: &str| (resource.to_owned(), Quantity(value.into()));
    Ok(Container {
        name: "sidecar".into(),
        image: sidecar.image.clone(),
        image_pull_policy: sidecar.image_pull_policy.clone(),
        args: Some(vec!["idle".into()]),
        security_context: Some(security),
        resources: Some(ResourceRequirements {
            requests: Some([amount("cpu", "10m"), amount("memory", "16Mi")].into()),
            limits: Some([amount("memory", &format!("{MEMORY_MIB}Mi"))].into()),
            claims: None,
        }),
        ..Container::default()
    })
}

/// Returns containers whose only purpose is to pull these images.
pub(crate) fn downloads(pod: &PodSpec, images: &BTreeSet<&str>, sidecar: &Container) -> Vec<Container> {
    let download = |(index, &image): (usize, &&str)| {
        let user = containers(pod).find(|one| one.image.as_deref() == Some(image));
        Container {
            name: format!("download-{index}"),
            image: Some(image.into()),
            // The command does not exist, so none of the image's code runs.
            command: Some(vec!["/mycelium-download-only".into()]),
            image_pull_policy: user.and_then(|one| one.image_pull_policy.clone()),
            security_context: sidecar.security_context.clone(),
            resources: sidecar.resources.clone(),
            ..Container::default()
        }
    };
    images.iter().enumerate().map(download).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn pod_has_only_the_state_and_is_root_only_if_the_program_may_be() {
        let user = |of_pod: Value, of_program: Value| {
            let spec = json!({
                "nodeName": "m", "securityContext": of_pod,
                "volumes": [{ "name": "mycelium-hotkey" }, { "name": VOLUME }],
                "initContainers": [{ "name": "sidecar", "securityContext": { "runAsUser": 65532 } }],
                "containers": [{}, { "securityContext": of_program, "volumeMounts": [{ "name": VOLUME }] }],
            });
            let made = of_volumes(&serde_json::from_value(spec).unwrap(), &[VOLUME], |_| Settings::default()).unwrap();
            assert_eq!(json!(made.volumes), json!([{ "name": VOLUME }, { "name": BUFFER, "emptyDir": {} }]));
            user_of(&made.containers[0])
        };
        assert_eq!(user(json!({}), json!({})), Some(0));
        assert_eq!(user(json!({ "runAsUser": 7 }), json!({ "runAsUser": 8 })), Some(8));
        assert_eq!(user(json!({ "runAsNonRoot": true }), json!({})), None);
    }
}
