//! The init container that copies the program's files before an update, and exchanges them for a rollback. It is no part of a revision.
//!
//! It runs `state switch` of the sidecar. An earlier sidecar lacks that command, and must not keep the pod from starting. So the command
//! is in a variable, beside an argument with which an earlier sidecar ends at once.

use crds::v1alpha1::files::{CONTAINER, SETS_DIR};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Container, EmptyDirVolumeSource, EnvVar, Pod, VolumeMount};
use serde_json::json;
use sidecar_data::Settings;

use super::checkpoint;
use super::mounts::DATA_VOLUME;
use super::sidecar::mount;
use super::wallet::empty_dir;
use crate::model::workload::Workload;
use crate::model::{labels, pod_health};

pub(crate) const COMMAND_ENV: &str = "MYCELIUM_NEWER_COMMAND";
const SETS_SUB_PATH: &str = ".mycelium-state/files-v1";
const COVER_VOLUME: &str = "mycelium-files-cover";

/// The code that a pod starts, as `state switch` names it.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Code {
    New,
    Old,
    Undone,
    Returning,
}

/// The containers that mount the directory of `spec.state`.
pub(crate) fn writers(pod: &Pod) -> impl Iterator<Item = &Container> {
    super::pod::program_containers(pod).filter(|one| one.volume_mounts.iter().flatten().any(is_state))
}

fn is_state(mount: &VolumeMount) -> bool {
    mount.name == DATA_VOLUME && mount.sub_path.is_none()
}

/// `switch` has the id of the copy, and `clean` the time of that request.
pub(crate) fn add(workload: &Workload, pod: &mut Pod, switch: Option<(Code, Timestamp)>, clean: Option<Timestamp>) {
    let names: Vec<String> = writers(pod).map(|container| container.name.clone()).collect();
    let Some(spec) = pod.spec.as_mut().filter(|_| !names.is_empty()) else { return };
    // A program that searches or empties its directory must neither find nor delete the sets.
    for container in super::pod::named(spec, &names) {
        let mounts = container.volume_mounts.get_or_insert_default();
        let states = mounts.iter().filter(|mount| is_state(mount));
        let covers: Vec<_> =
            states.map(|state| mount(COVER_VOLUME, &format!("{}/{SETS_SUB_PATH}", state.mount_path), false)).collect();
        mounts.extend(covers);
        mounts.push(VolumeMount { sub_path: Some(SETS_SUB_PATH.into()), ..mount(DATA_VOLUME, SETS_DIR, false) });
    }
    spec.volumes.get_or_insert_default().push(empty_dir(COVER_VOLUME, EmptyDirVolumeSource::default()));

    let mut flags = Vec::new();
    if let Some((code, id)) = switch {
        flags.push(format!("--to={} --id={id}", format!("{code:?}").to_lowercase()));
    }
    if let Some(time) = clean {
        flags.push(format!("--clean={}", time.as_millisecond()));
    }
    let sidecar = spec.init_containers.iter().flatten().find(|container| container.name == labels::SIDECAR);
    let (Some(sidecar), false) = (sidecar, flags.is_empty()) else { return };
    let command = format!("state switch --dir={} --report=/dev/termination-log {}", checkpoint::DIR, flags.join(" "));
    let container = Container {
        name: CONTAINER.into(),
        // Quotas and policies of the namespace accept these values.
        resources: sidecar.resources.clone(),
        args: Some(vec!["--version".into()]),
        env: Some(vec![EnvVar { name: COMMAND_ENV.into(), value: Some(command), value_from: None }]),
        ..checkpoint::with_state(workload, spec, sidecar)
    };
    // A standby has its files only after the restore. And no checkpoint must be saved with a part of a set.
    let containers = spec.init_containers.get_or_insert_default();
    let restore = containers.iter().position(|one| one.name == checkpoint::RESTORE);
    containers.insert(restore.unwrap_or(0) + 1, container);
}

/// Passes the settings to all containers that copy the files.
pub(crate) fn configure(pod: &mut Pod, settings: &Settings) {
    let containers = pod.spec.iter_mut().flat_map(|spec| spec.init_containers.iter_mut().flatten());
    for container in containers.filter(|container| checkpoint::is_own(container)) {
        super::source::set(container, Settings::VARIABLE, &json!(settings).to_string());
    }
}

/// What the container has done, once it has ended.
pub(crate) fn result(pod: &Pod) -> Option<String> {
    const TOO_OLD: &str = "the files were neither saved nor restored, because the sidecar image is too old";
    let end = pod_health::end_of(pod, CONTAINER).filter(|end| end.exit_code == 0)?;
    Some(end.message.clone().filter(|message| !message.is_empty()).unwrap_or(TOO_OLD.into()))
}
