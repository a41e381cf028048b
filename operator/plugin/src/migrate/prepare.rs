//! Pulls the images and installs the code for a pod that is waiting for its data. The work runs in a
//! temporary pod on the same Kubernetes node.

pub(crate) mod load_check;

use std::collections::BTreeSet;

use anyhow::{Result, bail};
use crds::v1alpha1::source;
use k8s_openapi::api::core::v1::{Container, Pod, PodSpec, ResourceRequirements};

use crate::cluster::pod_spec::{self, containers, mounts};
use crate::cluster::space::Space;
use crate::cluster::target::Target;
use crate::cluster::wait::{Progress, Timeout};
use crate::cluster::workload::Workload;
use crate::cluster::{first_start, state_gate};
use crate::output;
use crate::volume::pod::{self as volume_pod, VolumePod};

/// The names of the init containers that fetch and install the code from `spec.source`.
const INSTALLATION: [&str; 2] = [source::FETCH, source::INSTALL];
/// The maximum lifetime of the temporary pod, in case the plugin is killed before it can delete the pod. No copy takes
/// a week.
pub(crate) const LIFETIME_SECONDS: i64 = 7 * 86400;

/// The failures of [`prepare`] that callers need to distinguish.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PrepareError {
    #[error("`{name}` has failed:\n{message}")]
    Step { name: String, message: String },
    #[error("the pod's packages differ from those in the old environment")]
    OtherPackages,
}

pub(crate) fn prepare(target: &Target, check: &load_check::Flags, space: Space, timeout: &Timeout) -> Result<()> {
    let target = first_start::until_scheduled(target, timeout)?;
    let pod = pod_spec::spec(target.pod()?)?;
    // Check the Secrets early, so that a missing Secret is reported before the old process is stopped.
    let secrets = pod.volumes.iter().flatten().filter_map(|volume| volume.secret.as_ref());
    for secret in secrets.filter(|secret| secret.optional != Some(true)) {
        if let Some(name) = &secret.secret_name {
            target.kubectl.run(&["get", "secret", name, "--output=name"])?;
        }
    }
    space.check_download(&target)?;
    let images = containers(pod).filter_map(|container| container.image.as_deref()).collect();
    let user = pod.containers.first().and_then(|program| program.security_context.as_ref());
    let sidecar = volume_pod::idle_sidecar(pod, user)?;
    let mut steps = installation(pod);
    steps.extend(check.container(pod));
    let prepared = run_pod(&target, &manifest(pod, &images, sidecar, steps), timeout)?;
    check.report(&prepared.get()?).inspect_err(|_| {
        // Print the installer's warnings, because only its log says why a package is missing, and the log is deleted
        // with the pod.
        let log = target.kubectl.run(&["logs", &pod_name(&target.workload), "--container", source::INSTALL]);
        for line in log.unwrap_or_default().lines().filter(|line| line.starts_with("warning: cannot install")) {
            output::note(line);
        }
    })
}

/// Returns the name of the temporary pod that installs the workload's code or copies its files.
pub(crate) fn pod_name(workload: &Workload) -> String {
    format!("mycelium-files-{}", workload.metadata.uid.as_deref().unwrap_or_default())
}

/// Deletes the temporary pod of an earlier command, so that two pods never write the same files. Returns the pod's
/// name.
pub(crate) fn remove_pod(target: &Target) -> Result<String> {
    let name = pod_name(&target.workload);
    target.kubectl.run(&["delete", "pod", &name, "--ignore-not-found"])?;
    Ok(name)
}

/// Returns the init containers that fetch and install the pod's git commit.
pub(crate) fn installation(pod: &PodSpec) -> Vec<Container> {
    containers(pod).filter(|one| INSTALLATION.contains(&&*one.name)).cloned().collect()
}

pub(crate) fn run_pod(target: &Target, manifest: &PodSpec, timeout: &Timeout) -> Result<VolumePod> {
    let started = VolumePod::create(target, remove_pod(target)?, manifest)?;
    started.until(timeout, |pod| progress(target, pod))?;
    Ok(started)
}

/// Builds the spec of the temporary pod, which runs `steps` as init containers, pulls `images` and runs `sidecar`.
pub(crate) fn manifest(
    pod: &PodSpec,
    images: &BTreeSet<&str>,
    sidecar: Container,
    mut steps: Vec<Container>,
) -> PodSpec {
    for step in &mut steps {
        // Use minimal requests, because the waiting pod has already reserved the program's resources.
        step.resources = sidecar.resources.clone().map(|resources| ResourceRequirements { limits: None, ..resources });
        step.volume_mounts.get_or_insert_default().retain(|mount| mount.name != state_gate::VOLUME);
    }
    let mut all = downloads(pod, images, &sidecar);
    all.push(sidecar);

    let used: BTreeSet<_> = all.iter().chain(&steps).flat_map(mounts).map(|mount| &mount.name).collect();
    let volumes = pod.volumes.iter().flatten().filter(|volume| used.contains(&volume.name)).cloned().collect();
    PodSpec {
        volumes: Some(volumes),
        containers: all,
        init_containers: Some(steps),
        active_deadline_seconds: Some(LIFETIME_SECONDS),
        host_aliases: pod.host_aliases.clone(),
        dns_config: pod.dns_config.clone(),
        dns_policy: pod.dns_policy.clone(),
        ..volume_pod::beside(pod)
    }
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

fn progress(target: &Target, pod: Pod) -> Result<Progress<()>> {
    // The pod for a copy does not pull images and rarely has anything left to install, so its steps are not shown.
    let is_preparation =
        pod.spec.is_some_and(|spec| spec.containers.iter().any(|one| one.name.starts_with("download-")));
    let status = pod.status.unwrap_or_default();
    let starting =
        || if is_preparation { "its images are being downloaded" } else { "its volumes are being mounted" }.to_owned();
    for step in status.init_container_statuses.into_iter().flatten() {
        let state = step.state.unwrap_or_default();
        match state.terminated {
            Some(ended) if ended.exit_code == 0 => {}
            Some(ended) => {
                let message = ended.message.or(ended.reason).unwrap_or_default().trim().into();
                bail!(PrepareError::Step { name: step.name, message })
            }
            None => {
                let log = if is_preparation {
                    let selector = format!("{}={}", volume_pod::FILES_OF, target.object_name());
                    format!("`kubectl logs -f -l {selector} -c {}` shows the installation", step.name)
                } else {
                    starting()
                };
                return Ok(Progress::Pending(state.waiting.and_then(|waiting| waiting.message).unwrap_or(log)));
            }
        }
    }
    if status.phase.as_deref() == Some("Failed") {
        bail!("the temporary pod has failed: {}", status.message.or(status.reason).unwrap_or_default());
    }
    let Some(containers) = status.container_statuses else { return Ok(Progress::Pending(starting())) };
    Ok(match containers.into_iter().find_map(|container| container.state?.waiting) {
        Some(waiting) => Progress::Pending(waiting.message.unwrap_or_else(starting)),
        None => Progress::Done(()),
    })
}
