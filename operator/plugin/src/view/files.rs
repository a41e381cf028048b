//! Describes what happened to a workload's files, for `undo`, `restart` and `history`.

use std::time::Duration;

use anyhow::{Result, bail, ensure};
use crds::v1alpha1::files::CONTAINER;
use k8s_openapi::api::core::v1::Pod;
use sidecar_data::SetSummary;

use crate::cluster::target::Target;
use crate::cluster::wait::Timeout;
use crate::volume;
use crate::volume::pod::{Purpose, VolumePod};

/// The timeout for starting the pod that lists the saved file sets. It is short, so that `history` still answers when
/// the volume's Kubernetes node is down.
const LIST_TIMEOUT: Timeout = Timeout::new(Duration::from_secs(30));

/// Lists the file sets saved on the state volume, oldest first.
pub(crate) fn saved_sets(target: &Target) -> Result<Vec<SetSummary>> {
    let pod = VolumePod::of_state(target, Purpose::History, &LIST_TIMEOUT)?;
    volume::read(target, || pod.sets())
}

/// Returns the init container's message about what it did with the files before the program started.
pub(crate) fn result(pod: &Pod) -> Option<&String> {
    let mut containers = pod.status.iter().flat_map(|status| status.init_container_statuses.iter().flatten());
    containers.find(|one| one.name == CONTAINER)?.state.as_ref()?.terminated.as_ref()?.message.as_ref()
}

pub(crate) fn check_clean(target: &Target, is_asked: bool) -> Result<()> {
    ensure!(
        !is_asked || target.workload.has_source(),
        "--clean only applies to code from git, and {} has no source: remove the flag, \
         because every pod starts from a clean image",
        target.workload.reference()
    );
    Ok(())
}

/// Prints what the new pod did with the workload's files, such as restoring them. Fails if the pod reports nothing
/// although the user asked for the files to be restored or cleaned (`is_asked`).
pub(crate) fn report(target: &Target, pod: &Pod, is_asked: bool) -> Result<()> {
    match result(pod) {
        Some(result) => crate::output::print(&format!("Files: {}\n", crate::output::line(result))),
        None if is_asked => bail!(
            "the files of {} are unchanged: the code did not change, or watchdog.copyFiles is false",
            target.workload.reference()
        ),
        None => Ok(()),
    }
}
