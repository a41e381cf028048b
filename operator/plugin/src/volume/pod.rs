//! A temporary pod that runs the sidecar image and mounts a workload's volumes.
//!
//! The program's image may lack `tar` or a shell, and the real sidecar does not mount these volumes. An ephemeral
//! container would end together with the workload's pod, which a restore has to stop.

use std::process::Stdio;

use anyhow::{Context as _, Result, bail};
use crds::v1alpha1::files::DATA_VOLUME;
use crds::v1alpha1::hold::{FILES_OF, PURPOSE};
use k8s_openapi::api::core::v1::{Pod, PodSpec};
use serde_json::json;
use sidecar_data::{ExportReport, SetSummary};
use sidecar_util::random;

use super::manifest::{self, DIRECTORY, container_name};
use super::transfer::{Data, Download};
use crate::cluster::kubectl::Kubectl;
use crate::cluster::pod_spec::state_volume;
use crate::cluster::sidecar::{exec, exec_in};
use crate::cluster::storage;
use crate::cluster::target::Target;
use crate::cluster::wait::{Progress, Timeout};
use crate::output;

/// What a temporary pod is for. A new pod replaces the one with the same purpose, which a killed command may have left.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    FleetBackup,
    Archive,
    History,
    ImageCheck,
    Log,
    Revert,
    /// The operator knows this name as [`crds::v1alpha1::hold::SHELL_PURPOSE`].
    Shell,
    /// These pods are only removed under a hold, so that a command that fails its checks does not end a running
    /// restore.
    Write,
}

/// An init container of a temporary pod has failed.
#[derive(Debug, thiserror::Error)]
#[error("`{name}` has failed:\n{message}")]
pub(crate) struct StepFailed {
    pub(crate) name: String,
    message: String,
}

/// A handle to the temporary pod. Dropping it deletes the pod.
pub(crate) struct VolumePod {
    kubectl: Kubectl,
    pub(crate) name: String,
    /// The workload's name, which messages show because the user does not know the temporary pod.
    owner: String,
}

impl VolumePod {
    /// Starts a pod that mounts the `spec.state` volume.
    pub(crate) fn of_state(target: &Target, purpose: Purpose, timeout: &Timeout) -> Result<Self> {
        let pod = storage::model_pod(target)?;
        state_volume(&pod).context("the pod has no spec.state volume: add that field, or use `store` for the store")?;
        let spec = manifest::of_volumes(&pod, &[DATA_VOLUME], |_| storage::settings(&target.workload))?;
        Self::start(target, purpose, &spec, timeout)
    }

    /// Starts a pod that can read the log archive on the sidecar's volume.
    pub(crate) fn of_log(target: &Target, timeout: &Timeout) -> Result<Self> {
        let claim = storage::sidecar_claim(target)?.context("it has never run with this hotkey")?;
        Self::start(target, Purpose::Log, &manifest::of_log(&storage::model_pod(target)?, claim)?, timeout)
    }

    /// Creates a pod, and waits until its init containers have finished and its other containers have started.
    pub(crate) fn start(target: &Target, purpose: Purpose, spec: &PodSpec, timeout: &Timeout) -> Result<Self> {
        let started = Self::create(target, purpose, spec)?;
        started.until(timeout, |pod| progress(target, pod))?;
        Ok(started)
    }

    pub(crate) fn create(target: &Target, purpose: Purpose, spec: &PodSpec) -> Result<Self> {
        let (files_of, label) = (target.object_name(), format!("{purpose:?}"));
        if purpose != Purpose::Write {
            let selector = format!("--selector={FILES_OF}={files_of},{PURPOSE}={label}");
            target.kubectl.run(&["delete", "pods", &selector, "--wait=false", "--ignore-not-found"])?;
        }
        let labels = json!({
            "app.kubernetes.io/name": "mycelium",
            "app.kubernetes.io/component": "files",
            FILES_OF: files_of,
            PURPOSE: label,
        });
        let name = format!("mycelium-files-{:08x}", random::value::<u32>());
        let metadata = json!({ "name": name, "labels": labels });
        target.create_owned(json!({ "apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec }))?;
        Ok(Self { kubectl: target.kubectl.clone(), name, owner: target.workload.reference() })
    }

    /// Waits until `check` accepts the pod.
    pub(crate) fn until<T>(&self, timeout: &Timeout, check: impl Fn(Pod) -> Result<Progress<T>>) -> Result<T> {
        timeout.until(|| Ok(check(self.get()?)?.of(&self.owner)))
    }

    pub(crate) fn get(&self) -> Result<Pod> {
        self.kubectl.get(&["pod", &self.name])
    }

    /// Runs a `mycelium-sidecar state` command on the first volume.
    pub(crate) fn state(&self, args: &[&str], input: Option<Stdio>, result: Stdio) -> Result<()> {
        exec(&self.kubectl, &self.name, &[&["state"], args, &["--dir", DIRECTORY]].concat(), input, result)
    }

    /// Runs a `mycelium-sidecar state` command on the volume at this index in [`manifest::of_volumes`]. Returns the
    /// command's standard error.
    pub(crate) fn state_at(&self, volume: usize, args: &[&str], input: Option<Stdio>, result: Stdio) -> Result<String> {
        let args = [&["state"], args, &["--dir", DIRECTORY]].concat();
        let ended = exec_in(&self.kubectl, (&self.name, &container_name(volume)), &args, input, result);
        if ended.is_err() && self.is_deleted() {
            bail!("the temporary pod was deleted, probably by another backup or restore of {}: try again", self.owner);
        }
        ended
    }

    fn is_deleted(&self) -> bool {
        let found = self.kubectl.find::<Pod>(&format!("pod/{}", self.name));
        found.is_ok_and(|pod| pod.is_none_or(|pod| pod.metadata.deletion_timestamp.is_some()))
    }

    /// Streams a volume into an archive, and checks the result.
    pub(crate) fn export(&self, volume: usize, flags: &[&str], archive: Download<'_>) -> Result<ExportReport> {
        let args = [&["export", "--report"], flags].concat();
        let text = archive.receive(|output| self.state_at(volume, &args, None, output))?;
        Data::State.check_download(archive.file)?;
        // Search for the report, because kubectl can add its own warnings.
        text.lines().rev().find_map(|line| serde_json::from_str(line).ok()).context("the copy was cut off: try again")
    }

    pub(crate) fn sets(&self) -> Result<Vec<SetSummary>> {
        let listed = tempfile::NamedTempFile::new()?;
        self.state(&["sets"], None, listed.reopen()?.into())?;
        serde_json::from_slice(&std::fs::read(listed.path())?).context("cannot read the list of sets")
    }
}

impl Drop for VolumePod {
    fn drop(&mut self) {
        if let Err(error) = self.kubectl.run(&["delete", "pod", &self.name, "--wait=false", "--ignore-not-found"]) {
            output::note(&format!("warning: cannot delete the pod {}: {error:#}", self.name));
        }
    }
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
                bail!(StepFailed { name: step.name, message })
            }
            None => {
                let log = if is_preparation {
                    let selector = format!("{}={}", FILES_OF, target.object_name());
                    format!("`kubectl logs -f -l {selector} -c {}` shows the installation", step.name)
                } else {
                    starting()
                };
                return Ok(Progress::Pending(state.waiting.and_then(|waiting| waiting.message).unwrap_or(log)));
            }
        }
    }
    if status.phase.as_deref() == Some("Failed") {
        let mut ends = status.container_statuses.into_iter().flatten().filter_map(|one| one.state?.terminated);
        let of_container = ends.find_map(|end| end.message);
        bail!(
            "the temporary pod has failed: {}",
            status.message.or(of_container).or(status.reason).unwrap_or_default()
        );
    }
    let Some(containers) = status.container_statuses else {
        let unscheduled = status.conditions.into_iter().flatten().find_map(|condition| condition.message);
        return Ok(Progress::Pending(unscheduled.unwrap_or_else(starting)));
    };
    Ok(match containers.into_iter().find_map(|container| container.state?.waiting) {
        Some(waiting) => Progress::Pending(waiting.message.unwrap_or_else(starting)),
        None => Progress::Done(()),
    })
}
