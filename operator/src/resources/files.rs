//! The init container that copies the files in `spec.state` before an update, and swaps the copy back in for a
//! rollback. It also notices a volume that was wiped. It is not part of the pod's revision.

use crds::v1alpha1::files::{CONTAINER, REPORT, SETS_DIR};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Container, EmptyDirVolumeSource, Pod, VolumeMount};
use serde_json::json;
use sidecar_data::Settings;

use super::checkpoint;
use super::mounts::DATA_VOLUME;
use super::sidecar::mount;
use super::wallet::empty_dir;
use crate::model::workload::Workload;
use crate::model::{labels, pod_health};

const SETS_SUB_PATH: &str = ".mycelium-state/files-v1";
const COVER_VOLUME: &str = "mycelium-files-cover";

/// Which code a pod starts, relative to the last working pod. It is passed to `state switch --to`, and determines
/// whether the program's files are copied or restored.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Code {
    New,
    Old,
    Undone,
    Returning,
}

/// Returns the user's containers that mount the `spec.state` directory.
pub(crate) fn writers(pod: &Pod) -> impl Iterator<Item = &Container> {
    super::pod::program_containers(pod).filter(|one| one.volume_mounts.iter().flatten().any(is_state))
}

fn is_state(mount: &VolumeMount) -> bool {
    mount.name == DATA_VOLUME && mount.sub_path.is_none()
}

/// Adds the mounts for the saved copies of `spec.state`.
pub(crate) fn mount_sets(pod: &mut Pod) {
    let names: Vec<String> = writers(pod).map(|container| container.name.clone()).collect();
    let Some(spec) = pod.spec.as_mut().filter(|_| !names.is_empty()) else { return };
    // Hide the saved copies, so that code that searches or empties its state directory can neither find nor delete
    // them.
    for container in super::pod::named(spec, &names) {
        let mounts = container.volume_mounts.get_or_insert_default();
        let states = mounts.iter().filter(|mount| is_state(mount));
        let covers: Vec<_> =
            states.map(|state| mount(COVER_VOLUME, &format!("{}/{SETS_SUB_PATH}", state.mount_path), false)).collect();
        mounts.extend(covers);
        mounts.push(VolumeMount { sub_path: Some(SETS_SUB_PATH.into()), ..mount(DATA_VOLUME, SETS_DIR, false) });
    }
    spec.volumes.get_or_insert_default().push(empty_dir(COVER_VOLUME, EmptyDirVolumeSource::default()));
}

/// Adds the init container. `switch` says which code starts and contains the ID of the copy, and `clean` is when the
/// user requested a clean installation.
pub(crate) fn add(workload: &Workload, pod: &mut Pod, switch: Option<(Code, Timestamp)>, clean: Option<Timestamp>) {
    let has_state = writers(pod).next().is_some();
    let Some(spec) = pod.spec.as_mut().filter(|_| has_state) else { return };
    let mut flags = Vec::new();
    if let Some((code, id)) = switch {
        flags.push(format!("--to={code:?}").to_lowercase());
        flags.push(format!("--id={id}"));
    }
    if let Some(time) = clean {
        flags.push(format!("--clean={}", time.as_millisecond()));
    }
    if !flags.is_empty() {
        flags.insert(0, REPORT.into());
    }
    let sidecar = spec.init_containers.iter().flatten().find(|container| container.name == labels::SIDECAR);
    let Some(sidecar) = sidecar else { return };
    let command = vec!["state".into(), "switch".into(), format!("--dir={}", checkpoint::DIR)];
    let container = Container {
        name: CONTAINER.into(),
        // Reuse the sidecar's resources, which the namespace's quotas and policies accept.
        resources: sidecar.resources.clone(),
        args: Some([command, flags].concat()),
        ..checkpoint::with_state(workload, spec, sidecar)
    };
    // Run after the restore container, because a promoted standby has no files until then. Run before the save
    // container, so that no checkpoint contains an incomplete set.
    let containers = spec.init_containers.get_or_insert_default();
    let restore = containers.iter().position(|one| one.name == checkpoint::RESTORE);
    containers.insert(restore.unwrap_or(0) + 1, container);
}

/// Passes `settings` to the containers that save or restore the files in `spec.state`, in an environment variable.
pub(crate) fn configure(pod: &mut Pod, settings: &Settings) {
    let containers = pod.spec.iter_mut().flat_map(|spec| spec.init_containers.iter_mut().flatten());
    for container in containers.filter(|container| checkpoint::is_own(container)) {
        super::source::set(container, Settings::VARIABLE, &json!(settings).to_string());
    }
}

/// Returns the report of the init container that copies or restores `spec.state`, once it has finished successfully.
/// A plain start has no report.
pub(crate) fn result(pod: &Pod) -> Option<String> {
    let end = pod_health::end_of(pod, CONTAINER).filter(|end| end.exit_code == 0)?;
    end.message.clone().filter(|message| !message.is_empty())
}
