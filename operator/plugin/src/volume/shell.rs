//! The temporary pod of `shell`: one container of a stopped workload, without its command and without the hotkey.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result};
use crds::v1alpha1::files::HOTKEY_VOLUME;
use crds::v1alpha1::hold::shell_config_map;
use k8s_openapi::api::core::v1::{ConfigMap, Container, PodSpec, Volume};

use super::pod::{Purpose, VolumePod};
use crate::cluster::pod_spec;
use crate::cluster::target::Target;
use crate::cluster::wait::{Progress, Timeout};

/// Starts the pod from the spec with which the operator answers the hold `id`. Also returns the original container.
pub(crate) fn start(target: &Target, id: &str, container: &str, timeout: &Timeout) -> Result<(VolumePod, Container)> {
    let name = format!("configmap/{}", shell_config_map(&target.object_name()));
    let next: PodSpec = timeout.until(|| {
        let answer = target.kubectl.find::<ConfigMap>(&name)?.and_then(|found| found.data?.remove(id));
        Ok(match answer {
            Some(json) => Progress::Done(serde_json::from_str(&json).with_context(|| format!("cannot read {name}"))?),
            None => Progress::Pending("the operator has not described the pod yet".into()),
        })
    })?;
    let original = pod_spec::container(&next, container)?.clone();
    let pod = VolumePod::start(target, Purpose::Shell, &idle(next, &original), timeout)
        .context("cannot start the temporary pod, whose image must contain `sh`")?;
    Ok((pod, original))
}

fn idle(pod: PodSpec, original: &Container) -> PodSpec {
    let mut volumes = pod.volumes.clone().unwrap_or_default();
    // The template can also give the hotkey's Secret to its own containers.
    let keys: BTreeSet<String> = volumes.iter().filter(|one| one.name == HOTKEY_VOLUME).flat_map(secrets).collect();
    volumes.retain(|volume| {
        pod_spec::mounts(original).any(|mount| mount.name == volume.name)
            && secrets(volume).iter().all(|secret| !keys.contains(secret))
    });
    let mut container = Container {
        // The shell waits for input that never arrives.
        command: Some(vec!["sh".into()]),
        stdin: Some(true),
        args: None,
        ports: None,
        lifecycle: None,
        restart_policy: None,
        startup_probe: None,
        liveness_probe: None,
        readiness_probe: None,
        ..original.clone()
    };
    container.volume_mounts.get_or_insert_default().retain(|mount| volumes.iter().any(|one| one.name == mount.name));
    container
        .env_from
        .get_or_insert_default()
        .retain(|source| source.secret_ref.as_ref().is_none_or(|secret| !keys.contains(&secret.name)));
    container.env.get_or_insert_default().retain(|variable| {
        let secret = variable.value_from.as_ref().and_then(|source| source.secret_key_ref.as_ref());
        secret.is_none_or(|secret| !keys.contains(&secret.name))
    });
    PodSpec {
        containers: vec![container],
        volumes: Some(volumes),
        init_containers: None,
        readiness_gates: None,
        restart_policy: Some("Never".into()),
        automount_service_account_token: Some(false),
        // As the container's first process, `sh` ignores SIGTERM.
        termination_grace_period_seconds: Some(1),
        ..pod
    }
}

/// Returns the names of the Secrets in a volume.
fn secrets(volume: &Volume) -> Vec<String> {
    let projected = volume.projected.iter().flat_map(|projected| projected.sources.iter().flatten());
    let names = projected.filter_map(|source| Some(source.secret.as_ref()?.name.clone()));
    names.chain(volume.secret.as_ref().and_then(|secret| secret.secret_name.clone())).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn pod_has_the_files_and_variables_but_no_hotkey_even_from_the_template() {
        let from = |secret| json!({ "secretKeyRef": { "name": secret, "key": "k" } });
        let pod: PodSpec = serde_json::from_value(json!({
            "volumes": [
                { "name": HOTKEY_VOLUME, "projected": { "sources": [{ "secret": { "name": "the-hotkey" } }] } },
                { "name": "own-wallet", "secret": { "secretName": "the-hotkey" } },
                { "name": "scores", "persistentVolumeClaim": { "claimName": "scores" } },
            ],
            "initContainers": [{ "name": "sidecar", "volumeMounts": [{ "name": HOTKEY_VOLUME }] }],
            "containers": [{
                "name": "main",
                "ports": [{ "containerPort": 8091, "hostPort": 8091 }],
                "volumeMounts": [{ "name": "own-wallet" }, { "name": "scores" }],
                "envFrom": [{ "secretRef": { "name": "the-hotkey" } }, { "secretRef": { "name": "settings" } }],
                "env": [{ "name": "SEED", "valueFrom": from("the-hotkey") }, { "name": "TOKEN", "valueFrom": from("api") }],
            }],
        }))
        .unwrap();
        let text = json!(idle(pod.clone(), &pod.containers[0])).to_string();
        for absent in ["hotkey", "own-wallet", "sidecar", "8091"] {
            assert!(!text.contains(absent), "{text}");
        }
        for present in ["claimName", "settings", "TOKEN"] {
            assert!(text.contains(present), "{text}");
        }
    }
}
