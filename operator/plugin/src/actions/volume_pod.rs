//! A temporary pod with the sidecar's image that mounts a node's volumes.
//!
//! The program's image may have no `tar` and no shell, and the sidecar does not mount that volume. An ephemeral container would end
//! with the program's pod, which a restore has to stop.

use std::fs::File;
use std::process::Stdio;

use anyhow::{Context as _, Result};
use crds::v1alpha1::files::DATA_VOLUME as VOLUME;
use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};
use sidecar_data::{ExportReport, SetSummary, Settings};
use sidecar_util::random;

use super::backup::{Data, exec, exec_in};
use super::storage;
use super::target::{Target, fault};
use crate::kubectl::Kubectl;
use crate::output;
use crate::wait::{Progress, Timeout};

pub(super) const DIRECTORY: &str = "/var/lib/mycelium-state";
/// The pod of a command that was killed stops after this time.
const LIFETIME_SECONDS: u32 = 3600;
/// Enough for the names of a few million files. Their content is streamed.
pub(super) const MEMORY_MIB: u32 = 1024;
/// The emptyDir in which large SQLite databases are buffered.
const BUFFER: &str = "mycelium-buffer";

/// Deleted when it is dropped.
pub(super) struct VolumePod {
    kubectl: Kubectl,
    name: String,
}

impl VolumePod {
    /// Starts a pod with the volume of `spec.state`. An earlier sidecar needs memory for four times `max_mib`.
    pub(super) fn start(target: &Target, max_mib: u32, timeout: &Timeout) -> Result<Self> {
        let name = format!("mycelium-files-{:08x}", random::value::<u32>());
        let pod = storage::model_pod(target)?;
        state_volume(&pod)
            .context("the pod has no volume of spec.state: add that field, or use `store` for the store")?;
        let manifest = manifest(&pod, &[VOLUME], &storage::settings(&target.node), MEMORY_MIB.max(64 + 4 * max_mib))?;
        let started = Self::create(target, name, manifest)?;
        timeout.until(|| {
            let fault = fault(&started.get()?)?;
            Ok(fault.map_or(Progress::Done(()), |fault| Progress::Pending(format!("pod {}: {fault}", started.name))))
        })?;
        Ok(started)
    }

    pub(super) fn create(target: &Target, name: String, mut manifest: Value) -> Result<Self> {
        let labels = json!({ "app.kubernetes.io/name": "mycelium", "app.kubernetes.io/component": "files" });
        manifest["metadata"]["name"] = json!(name);
        manifest["metadata"]["labels"] = labels;
        target.create_owned(manifest)?;
        Ok(Self { kubectl: target.kubectl.clone(), name })
    }

    pub(super) fn get(&self) -> Result<Pod> {
        self.kubectl.get(&["pod", &self.name])
    }

    /// Runs a command of `mycelium-sidecar state` on the volume.
    pub(super) fn state(&self, args: &[&str], input: Option<Stdio>, result: Stdio) -> Result<()> {
        exec(&self.kubectl, &self.name, &[&["state"], args, &["--dir", DIRECTORY]].concat(), input, result)
    }

    /// The same on the volume with this position in [`manifest`]. Returns the command's standard error.
    pub(super) fn state_at(&self, volume: usize, args: &[&str], input: Option<Stdio>, result: Stdio) -> Result<String> {
        let args = [&["state"], args, &["--dir", DIRECTORY]].concat();
        exec_in(&self.kubectl, (&self.name, &container_name(volume)), &args, input, result)
    }

    /// Streams a volume into an archive, and checks the result.
    pub(super) fn export(&self, volume: usize, flags: &[&str], archive: &File) -> Result<ExportReport> {
        let text =
            self.state_at(volume, &[&["export", "--report"], flags].concat(), None, archive.try_clone()?.into())?;
        Data::State.check_download(archive)?;
        // kubectl can add warnings of its own.
        text.lines().rev().find_map(|line| serde_json::from_str(line).ok()).context("the copy was cut off: try again")
    }

    pub(super) fn sets(&self) -> Result<Vec<SetSummary>> {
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

pub(crate) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

pub(super) fn containers(pod: &Value) -> impl Iterator<Item = &Value> {
    items(&pod["spec"]["containers"]).chain(items(&pod["spec"]["initContainers"]))
}

pub(super) fn state_volume(pod: &Value) -> Option<&Value> {
    pod["spec"]["volumes"].as_array()?.iter().find(|volume| volume["name"] == VOLUME)
}

fn container_name(volume: usize) -> String {
    if volume == 0 { "sidecar".into() } else { format!("sidecar-{volume}") }
}

/// A pod with one container for each of these volumes of `pod`, because their files can belong to different users.
pub(super) fn manifest(pod: &Value, volumes: &[&str], settings: &Settings, memory_mib: u32) -> Result<Value> {
    let container_like = |user: &Value| anyhow::Ok(beside(pod, user, memory_mib)?["spec"]["containers"][0].take());
    let mut all = Vec::new();
    for (position, volume) in volumes.iter().enumerate() {
        let users = containers(pod).filter(|one| items(&one["volumeMounts"]).any(|mount| mount["name"] == *volume));
        let mut users = users.map(container_like).collect::<Result<Vec<_>>>()?;
        // The state belongs to the first program. Only root can read a claim that several users share.
        users.dedup_by(|one, other| {
            *volume == VOLUME || one["securityContext"]["runAsUser"] == other["securityContext"]["runAsUser"]
        });
        let mut container = match users.len() {
            0 => container_like(&Value::Null)?,
            1 => users.remove(0),
            _ => container_like(&json!({ "securityContext": { "runAsUser": 0 } }))?,
        };
        container["name"] = json!(container_name(position));
        container["volumeMounts"] =
            json!([{ "name": volume, "mountPath": DIRECTORY }, { "name": BUFFER, "mountPath": "/tmp" }]);
        // The kubelet expands `$(NAME)` in variables.
        container["env"] =
            json!([{ "name": Settings::VARIABLE, "value": json!(settings).to_string().replace('$', "$$") }]);
        all.push(container);
    }
    let mut made = beside(pod, &Value::Null, memory_mib)?;
    let (spec, model) = (&mut made["spec"], &pod["spec"]);
    let claims = items(&model["volumes"]).filter(|one| volumes.iter().any(|name| one["name"] == *name)).cloned();
    spec["volumes"] = claims.chain([json!({ "name": BUFFER, "emptyDir": {} })]).collect();
    spec["containers"] = all.into();
    if spec["nodeName"].is_null() {
        spec["nodeSelector"] = model["nodeSelector"].clone();
        spec["affinity"] = json!({ "nodeAffinity": model["affinity"]["nodeAffinity"] });
    }
    Ok(made)
}

/// A pod without volumes, with the user of one container. It runs on the same machine, because most volumes can be mounted on only one.
pub(super) fn beside(pod: &Value, program: &Value, memory_mib: u32) -> Result<Value> {
    let spec = &pod["spec"];
    let sidecar = containers(pod).find(|one| one["name"] == "sidecar").context("the pod has no sidecar")?;

    // The files belong to the program's user. If the template names none, only root is sure to read them.
    let of_program = |field: &str| {
        let own = &program["securityContext"][field];
        if own.is_null() { spec["securityContext"][field].clone() } else { own.clone() }
    };
    let mut security = sidecar["securityContext"].clone();
    security["runAsGroup"] = of_program("runAsGroup");
    if of_program("runAsUser").as_u64().map_or(of_program("runAsNonRoot") == true, |user| user != 0) {
        security["runAsUser"] = of_program("runAsUser");
    } else {
        security["runAsUser"] = json!(0);
        security["runAsNonRoot"] = json!(false);
        security["capabilities"] = json!({ "drop": ["ALL"], "add": ["CHOWN", "DAC_OVERRIDE", "FOWNER"] });
    }

    let limits = json!({ "memory": format!("{memory_mib}Mi") });
    let container = json!({
        "name": "sidecar", "image": sidecar["image"], "imagePullPolicy": sidecar["imagePullPolicy"], "args": ["idle"],
        "securityContext": security,
        "resources": { "requests": { "cpu": "10m", "memory": "16Mi" }, "limits": limits },
    });
    let spec = json!({
        "containers": [container], "nodeName": spec["nodeName"],
        "restartPolicy": "Never", "activeDeadlineSeconds": LIFETIME_SECONDS, "automountServiceAccountToken": false,
        "securityContext": spec["securityContext"], "tolerations": spec["tolerations"], "imagePullSecrets": spec["imagePullSecrets"],
    });
    Ok(json!({ "apiVersion": "v1", "kind": "Pod", "spec": spec }))
}

#[cfg(test)]
mod tests {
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
            let made = manifest(&json!({ "spec": spec }), &[VOLUME], &Settings::default(), 1).unwrap();
            assert_eq!(made["spec"]["volumes"], json!([{ "name": VOLUME }, { "name": BUFFER, "emptyDir": {} }]));
            made["spec"]["containers"][0]["securityContext"]["runAsUser"].as_u64()
        };
        assert_eq!(user(json!({}), json!({})), Some(0));
        assert_eq!(user(json!({ "runAsUser": 7 }), json!({ "runAsUser": 8 })), Some(8));
        assert_eq!(user(json!({ "runAsNonRoot": true }), json!({})), None);
    }
}
