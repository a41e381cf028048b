//! Detects data in `hostPath` volumes, which a backup does not copy.

use std::path::Path;

use anyhow::{Result, ensure};
use k8s_openapi::api::core::v1::PodSpec;

use crate::cluster::pod_spec::{containers, mounts};

/// Directories for sockets, devices, logs and temporary files, which a new server does not need.
const TRANSIENT: [&str; 7] = ["/dev", "/proc", "/run", "/sys", "/tmp", "/var/log", "/var/run"];

/// Fails if the pod has a writable `hostPath` volume that could contain data.
pub(super) fn check(pod: &PodSpec) -> Result<()> {
    let mut paths = Vec::new();
    for volume in pod.volumes.iter().flatten() {
        let Some(source) = &volume.host_path else { continue };
        let is_writable =
            containers(pod).flat_map(mounts).any(|mount| mount.name == volume.name && mount.read_only != Some(true));
        let is_transient = TRANSIENT.iter().any(|directory| Path::new(&source.path).starts_with(directory));
        if is_writable && !is_transient && source.type_.as_deref() != Some("Socket") {
            paths.push(format!("`{}`", source.path));
        }
    }
    ensure!(
        paths.is_empty(),
        "the backup does not contain the data in the hostPath {}: back that up yourself, and pass --skip-host-paths",
        paths.join(", ")
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_writable_paths_that_can_hold_data_fail_the_backup() {
        for (source, is_read_only, fails) in [
            (json!({ "path": "/srv/scores" }), false, true),
            (json!({ "path": "/runs/scores.db", "type": "File" }), false, true),
            (json!({ "path": "/mnt/models" }), true, false),
            (json!({ "path": "/var/run/docker.sock" }), false, false),
            (json!({ "path": "/srv/docker.sock", "type": "Socket" }), false, false),
        ] {
            let pod = json!({
                "volumes": [{ "name": "host", "hostPath": source }],
                "initContainers": [{ "volumeMounts": [{ "name": "host", "readOnly": is_read_only }] }],
            });
            assert_eq!(check(&serde_json::from_value(pod).unwrap()).is_err(), fails, "{source}");
        }
    }
}
