//! Pulls the images and installs the code for a pod that is waiting for its data. The work runs in a
//! temporary pod on the same Kubernetes node.

pub(crate) mod load_check;

use std::collections::BTreeSet;

use anyhow::Result;
use crds::v1alpha1::source;
use k8s_openapi::api::core::v1::{Container, PodSpec, ResourceRequirements};

use super::first_start;
use crate::cluster::pod_spec::{self, containers, mounts};
use crate::cluster::space::Space;
use crate::cluster::state_gate;
use crate::cluster::target::Target;
use crate::cluster::wait::Timeout;
use crate::output;
use crate::volume::Arrival;
use crate::volume::manifest::{beside, downloads, idle_sidecar};
use crate::volume::pod::{Purpose, VolumePod};

/// The names of the init containers that fetch and install the code from `spec.source`.
const INSTALLATION: [&str; 2] = [source::FETCH, source::INSTALL];

/// The pod has installed other package versions than the old environment has.
#[derive(Debug, thiserror::Error)]
#[error("the pod's packages differ from those in the old environment")]
pub(crate) struct OtherPackages;

pub(crate) fn prepare(target: &Target, check: &load_check::Flags, space: Space, timeout: &Timeout) -> Result<()> {
    let arrival = Arrival::begin(target, None)?;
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
    let sidecar = idle_sidecar(pod, user)?;
    let mut steps = installation(pod);
    steps.extend(check.container(pod));
    let spec = manifest(pod, &images, sidecar, steps);
    let start = || VolumePod::start(&target, Purpose::Write, &spec, timeout);
    arrival.write(timeout, start, |prepared| {
        check.report(&prepared.get()?).inspect_err(|_| {
            // Print the installer's warnings, because only its log says why a package is missing, and the log is
            // deleted with the pod.
            let log = target.kubectl.run(&["logs", &prepared.name, "--container", source::INSTALL]);
            for line in log.unwrap_or_default().lines().filter(|line| line.starts_with("warning: cannot install")) {
                output::note(line);
            }
        })
    })
}

/// Returns the init containers that fetch and install the pod's git commit.
pub(crate) fn installation(pod: &PodSpec) -> Vec<Container> {
    containers(pod).filter(|one| INSTALLATION.contains(&&*one.name)).cloned().collect()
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
        host_aliases: pod.host_aliases.clone(),
        dns_config: pod.dns_config.clone(),
        dns_policy: pod.dns_policy.clone(),
        ..beside(pod)
    }
}
