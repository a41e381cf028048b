//! Tells a pod's sidecar to archive the log of the main container. This is not part of the pod's revision.

use crds::v1alpha1::annotations::{ARCHIVED_CONTAINER, LOG_NOTE};
use k8s_openapi::api::core::v1::{EnvVar, Pod};
use kube::ResourceExt as _;

use super::variables::field_variable;
use crate::model::workload::Workload;
use crate::model::{labels, quantity};

/// The part of the sidecar's volume that the archive may take. The store's log, snapshots and backups need the rest.
const SHARE: f64 = 1.0 / 8.0;
/// The smallest archive that the sidecar accepts.
const MIB_MIN: f64 = 4.0;
const MIB_ENV: &str = "MYCELIUM_LOG_ARCHIVE_MIB";

/// Configures the archive in a pod that has not been created yet. `note` marks the start of the pod's log.
pub(crate) fn add(workload: &Workload, pod: &mut Pod, note: String) {
    let name = pod.name_any();
    let Some(spec) = &mut pod.spec else { return };
    // The last working pod may be from before its container was renamed.
    let program = workload.spec.programs(spec).into_iter().next();
    let mut containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
    let main = containers.find(|one| Some(&one.name) == program.as_ref()).or(spec.containers.first());
    let Some(main) = main.map(|main| main.name.clone()) else { return };
    let Some(sidecar) = spec.init_containers.iter_mut().flatten().find(|one| one.name == labels::SIDECAR) else {
        return;
    };

    let env = sidecar.env.get_or_insert_default();
    let variable = |name: &str, value: String| EnvVar { name: name.into(), value: Some(value), value_from: None };
    match env.iter().find(|own| own.name == MIB_ENV) {
        Some(own) if own.value.as_deref() == Some("0") => return,
        Some(_) => {}
        None => {
            let volume_mib = quantity::value(&workload.spec.storage.size).unwrap_or_default() / f64::from(1 << 20);
            env.push(variable(MIB_ENV, (volume_mib * SHARE).max(MIB_MIN).floor().to_string()));
        }
    }
    env.extend([
        field_variable("MYCELIUM_POD_UID", "metadata.uid"),
        variable("MYCELIUM_LOG_ARCHIVE_SOURCE", format!("{name}/$(MYCELIUM_POD_UID)/{main}")),
        field_variable("MYCELIUM_LOG_ARCHIVE_NOTE", &format!("metadata.annotations['{LOG_NOTE}']")),
    ]);
    pod.annotations_mut().extend([(LOG_NOTE.into(), note), (ARCHIVED_CONTAINER.into(), main)]);
}
