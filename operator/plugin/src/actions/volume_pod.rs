//! A temporary pod with the sidecar's image that mounts the volume of `spec.state`.
//!
//! The program's image may have no `tar` and no shell, and the sidecar does not mount that volume. An ephemeral container would end
//! with the program's pod, which a restore has to stop.

use std::process::Stdio;

use anyhow::{Context as _, Result};
use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};

use super::backup::exec;
use super::target::{Target, fault};
use super::wait::{Progress, Timeout};
use crate::kubectl::Kubectl;
use crate::output;

const VOLUME: &str = "mycelium-data";
const DIRECTORY: &str = "/var/lib/mycelium-state";
/// The pod of a command that was killed stops after this time.
const LIFETIME_SECONDS: u32 = 3600;

/// Deleted when it is dropped.
pub(super) struct VolumePod {
    kubectl: Kubectl,
    name: String,
    max_mib: u32,
}

impl VolumePod {
    pub(super) fn start(target: &Target, max_mib: u32, timeout: &Timeout) -> Result<Self> {
        let name = format!("mycelium-files-{:08x}", rand::random::<u32>());
        let mut manifest = manifest(&json!(target.pod()?), max_mib)?;
        let labels = json!({ "app.kubernetes.io/name": "mycelium", "app.kubernetes.io/component": "files" });
        manifest["metadata"] = json!({ "name": name, "labels": labels });
        target.create_owned(manifest)?;

        let started = Self { kubectl: target.kubectl.clone(), name, max_mib };
        timeout.until(|| {
            let fault = fault(&started.kubectl.get::<Pod>(&["pod", &started.name])?)?;
            Ok(fault.map_or(Progress::Done(()), |fault| Progress::Pending(format!("pod {}: {fault}", started.name))))
        })?;
        Ok(started)
    }

    /// Runs a command of `mycelium-sidecar state` on the volume.
    pub(super) fn state(&self, args: &[&str], input: Option<Stdio>, result: Stdio) -> Result<()> {
        let limit = format!("--max-mib={}", self.max_mib);
        exec(&self.kubectl, &self.name, &[&["state"], args, &["--dir", DIRECTORY, &limit]].concat(), input, result)
    }
}

impl Drop for VolumePod {
    fn drop(&mut self) {
        if let Err(error) = self.kubectl.run(&["delete", "pod", &self.name, "--wait=false", "--ignore-not-found"]) {
            output::note(&format!("warning: cannot delete the pod {}: {error:#}", self.name));
        }
    }
}

pub(super) fn state_volume(pod: &Value) -> Option<&Value> {
    pod["spec"]["volumes"].as_array()?.iter().find(|volume| volume["name"] == VOLUME)
}

/// The pod for the volume of this one. It runs on the same machine, because most volumes can be mounted on only one.
fn manifest(pod: &Value, max_mib: u32) -> Result<Value> {
    let spec = &pod["spec"];
    let all = |list: &'static str| spec[list].as_array().into_iter().flatten();
    let volume = state_volume(pod)
        .context("the pod has no volume of spec.state: add that field, or use `store` for the store")?;
    let sidecar = all("initContainers").find(|one| one["name"] == "sidecar").context("the pod has no sidecar")?;
    let machine = spec["nodeName"].as_str().context("the pod has no Kubernetes node yet: try again when it runs")?;
    let mounts = |one: &&Value| one["volumeMounts"].as_array().into_iter().flatten().any(|it| it["name"] == VOLUME);
    let program = all("containers").find(mounts).unwrap_or(&Value::Null);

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

    // The files are in memory up to three times.
    let limits = json!({ "memory": format!("{}Mi", 64 + 4 * max_mib) });
    let container = json!({
        "name": "sidecar", "image": sidecar["image"], "imagePullPolicy": sidecar["imagePullPolicy"], "args": ["idle"],
        "securityContext": security,
        "resources": { "requests": { "cpu": "10m", "memory": "16Mi" }, "limits": limits },
        "volumeMounts": [{ "name": VOLUME, "mountPath": DIRECTORY }],
    });
    let spec = json!({
        "containers": [container], "volumes": [volume], "nodeName": machine,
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
