//! A temporary pod with the sidecar's image that mounts the volume of `spec.state`.
//!
//! The program's image may have no `tar` and no shell, and the sidecar does not mount that volume. An ephemeral container would end
//! with the program's pod, which a restore has to stop.

use std::process::Stdio;

use anyhow::{Context as _, Result};
use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};
use sidecar_util::random;

use super::backup::exec;
use super::target::{Target, fault};
use crate::kubectl::Kubectl;
use crate::output;
use crate::wait::{Progress, Timeout};

const VOLUME: &str = "mycelium-data";
pub(super) const DIRECTORY: &str = "/var/lib/mycelium-state";
/// The pod of a command that was killed stops after this time.
const LIFETIME_SECONDS: u32 = 3600;

/// Deleted when it is dropped.
pub(super) struct VolumePod {
    kubectl: Kubectl,
    name: String,
}

impl VolumePod {
    pub(super) fn start(target: &Target, max_mib: u32, timeout: &Timeout) -> Result<Self> {
        let name = format!("mycelium-files-{:08x}", random::value::<u32>());
        let manifest = manifest(&json!(target.pod()?), max_mib)?;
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

/// The pod for the volume of this one.
fn manifest(pod: &Value, max_mib: u32) -> Result<Value> {
    let volume = state_volume(pod)
        .context("the pod has no volume of spec.state: add that field, or use `store` for the store")?;
    let mounts = |one: &&Value| items(&one["volumeMounts"]).any(|it| it["name"] == VOLUME);
    let program = containers(pod).find(mounts).unwrap_or(&Value::Null);
    // The files are in memory up to three times.
    let mut made = beside(pod, program, 64 + 4 * max_mib)?;
    made["spec"]["volumes"] = json!([volume]);
    made["spec"]["containers"][0]["volumeMounts"] = json!([{ "name": VOLUME, "mountPath": DIRECTORY }]);
    Ok(made)
}

/// A pod without volumes, with the user of one container. It runs on the same machine, because most volumes can be mounted on only one.
pub(super) fn beside(pod: &Value, program: &Value, memory_mib: u32) -> Result<Value> {
    let spec = &pod["spec"];
    let sidecar = containers(pod).find(|one| one["name"] == "sidecar").context("the pod has no sidecar")?;
    let machine = spec["nodeName"].as_str().context("the pod has no Kubernetes node yet: try again when it runs")?;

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
        "containers": [container], "nodeName": machine,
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
            let made = manifest(&json!({ "spec": spec }), 1).unwrap();
            assert_eq!(made["spec"]["volumes"], json!([{ "name": VOLUME }]));
            made["spec"]["containers"][0]["securityContext"]["runAsUser"].as_u64()
        };
        assert_eq!(user(json!({}), json!({})), Some(0));
        assert_eq!(user(json!({ "runAsUser": 7 }), json!({ "runAsUser": 8 })), Some(8));
        assert_eq!(user(json!({ "runAsNonRoot": true }), json!({})), None);
    }
}
