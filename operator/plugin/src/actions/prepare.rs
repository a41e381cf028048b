//! `prepare`: downloads and installs for a pod that waits for its data, in a temporary pod on the same machine.

use std::collections::BTreeSet;

use anyhow::{Result, bail};
use crds::v1alpha1::source;
use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};

use super::space::Space;
use super::target::Target;
use super::volume_pod::{self, VolumePod, containers, items};
use super::{first_start, load_check};
use crate::kubectl::Kubectl;
use crate::node::Node;
use crate::wait::{Progress, Timeout};
use crate::{output, state_gate};

/// The init containers of `spec.source`.
const INSTALLATION: [&str; 2] = [source::FETCH, source::INSTALL];
/// The pod of a command that was killed stops after a week, which no copy takes.
pub(super) const LIFETIME_SECONDS: u32 = 7 * 86400;

/// Download the images of an imported node, and install its repository, while the old program still runs.
///
/// The node must come from `import --with-data`. It stays stopped, uses no hotkey, and opens no port. The command fails if the
/// libraries that the program imports do not load. It never starts the program.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  kubectl mycelium prepare val-1 --timeout=2h")]
pub(crate) struct Args {
    /// NAME, validator/NAME or miner/NAME.
    name: String,
    #[command(flatten)]
    check: load_check::Flags,
    #[command(flatten)]
    space: Space,
    #[command(flatten)]
    timeout: Timeout,
}

/// The failures of [`prepare`] that a caller can tell apart.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PrepareError {
    #[error("`{name}` has failed:\n{message}")]
    Step { name: String, message: String },
    #[error("the pod has other packages than the old program")]
    OtherPackages,
}

pub(super) fn run(kubectl: &Kubectl, args: &Args) -> Result<()> {
    let target = first_start::find_held(kubectl, &args.name)?;
    prepare(&target, &args.check, args.space, &args.timeout)?;
    target.say("is prepared: stop the old program, and copy its data")
}

pub(crate) fn prepare(target: &Target, check: &load_check::Flags, space: Space, timeout: &Timeout) -> Result<()> {
    let target = first_start::until_scheduled(target, timeout)?;
    let pod = json!(target.pod()?);
    // A missing Secret should not appear only after the old program has stopped.
    for secret in
        items(&pod["spec"]["volumes"]).map(|volume| &volume["secret"]).filter(|secret| secret["optional"] != true)
    {
        if let Some(name) = secret["secretName"].as_str() {
            target.kubectl.run(&["get", "secret", name, "--output=name"])?;
        }
    }
    space.check_download(&target)?;
    let images = containers(&pod).filter_map(|container| container["image"].as_str()).collect();
    let like = json!({ "securityContext": pod["spec"]["containers"][0]["securityContext"] });
    let mut steps = installation(&pod);
    steps.extend(check.container(&pod));
    let prepared = run_pod(&target, manifest(&pod, &images, &like, steps)?, timeout)?;
    check.report(&prepared.get()?).inspect_err(|_| {
        // Only the installer's log says why a package is missing, and it is deleted with the pod.
        let log = target.kubectl.run(&["logs", &pod_name(&target.node), "--container", source::INSTALL]);
        for line in log.unwrap_or_default().lines().filter(|line| line.starts_with("warning: cannot install")) {
            output::note(line);
        }
    })
}

/// The name of the temporary pod.
pub(crate) fn pod_name(node: &Node) -> String {
    format!("mycelium-files-{}", node.metadata.uid.as_deref().unwrap_or_default())
}

/// Removes the pod of an earlier command, so that two never write the same files. Returns its name.
pub(super) fn remove_pod(target: &Target) -> Result<String> {
    let name = pod_name(&target.node);
    target.kubectl.run(&["delete", "pod", &name, "--ignore-not-found"])?;
    Ok(name)
}

/// The init containers that fetch and install a pod's commit.
pub(super) fn installation(pod: &Value) -> Vec<Value> {
    containers(pod).filter(|one| INSTALLATION.iter().any(|name| one["name"] == *name)).cloned().collect()
}

pub(super) fn run_pod(target: &Target, manifest: Value, timeout: &Timeout) -> Result<VolumePod> {
    let started = VolumePod::create(target, remove_pod(target)?, manifest)?;
    timeout.until(|| progress(started.get()?))?;
    Ok(started)
}

/// `steps` are its init containers.
pub(super) fn manifest(pod: &Value, images: &BTreeSet<&str>, like: &Value, mut steps: Vec<Value>) -> Result<Value> {
    let mut made = volume_pod::beside(pod, like, volume_pod::MEMORY_MIB)?;
    let spec = &mut made["spec"];
    let mut sidecar = spec["containers"][0].take();
    let mut all = downloads(pod, images, &sidecar);
    for step in &mut steps {
        // The waiting pod has reserved the program's share of the machine.
        step["resources"] = json!({ "requests": sidecar["resources"]["requests"] });
        step["volumeMounts"] =
            items(&step["volumeMounts"]).filter(|mount| mount["name"] != state_gate::VOLUME).cloned().collect();
    }
    sidecar["volumeMounts"] = like["volumeMounts"].clone();
    all.push(sidecar);

    let used: Vec<_> =
        all.iter().chain(&steps).flat_map(|one| items(&one["volumeMounts"])).map(|mount| &mount["name"]).collect();
    spec["volumes"] =
        items(&pod["spec"]["volumes"]).filter(|volume| used.contains(&&volume["name"])).cloned().collect();
    spec["containers"] = all.into();
    spec["initContainers"] = steps.into();
    spec["activeDeadlineSeconds"] = json!(LIFETIME_SECONDS);
    for field in ["hostAliases", "dnsConfig", "dnsPolicy"] {
        spec[field] = pod["spec"][field].clone();
    }
    Ok(made)
}

/// Containers that only pull these images.
pub(super) fn downloads(pod: &Value, images: &BTreeSet<&str>, sidecar: &Value) -> Vec<Value> {
    let download = |(index, image): (usize, &&str)| {
        // No image has this command, so none of its code runs.
        json!({
            "name": format!("download-{index}"), "image": image, "command": ["/mycelium-download-only"],
            "imagePullPolicy": containers(pod).find(|one| one["image"] == *image).map(|one| &one["imagePullPolicy"]),
            "securityContext": sidecar["securityContext"], "resources": sidecar["resources"],
        })
    };
    images.iter().enumerate().map(download).collect()
}

fn progress(pod: Pod) -> Result<Progress<()>> {
    // The pod of a copy downloads no images. It seldom has anything left to install, so its steps are not news.
    let is_preparation =
        pod.spec.is_some_and(|spec| spec.containers.iter().any(|one| one.name.starts_with("download-")));
    let (name, status) = (pod.metadata.name.unwrap_or_default(), pod.status.unwrap_or_default());
    let starting = || {
        let work = if is_preparation { "downloads its images" } else { "mounts its volumes" };
        format!("pod {name} {work}")
    };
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
                    format!("`kubectl logs {name} -c {}` shows the installation", step.name)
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
