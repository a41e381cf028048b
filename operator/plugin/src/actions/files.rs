//! What `undo` and `restart` say about the program's files.

use anyhow::{Result, bail, ensure};
use crds::v1alpha1::files::CONTAINER;
use k8s_openapi::api::core::v1::Pod;

use super::target::Target;

pub(super) fn check_clean(target: &Target, is_asked: bool) -> Result<()> {
    ensure!(
        !is_asked || target.node.spec["source"].is_object(),
        "--clean is for a program from git, and {} has no source: leave the flag out, as each pod has a clean image",
        target.node.reference()
    );
    Ok(())
}

/// Prints what the new pod has done with the files. `is_asked` tells that it must have done something.
pub(super) fn report(target: &Target, pod: &Pod, is_asked: bool) -> Result<()> {
    let mut containers = pod.status.iter().flat_map(|status| status.init_container_statuses.iter().flatten());
    let end = containers.find(|one| one.name == CONTAINER).and_then(|one| one.state.as_ref()?.terminated.as_ref());
    match end.and_then(|end| end.message.as_ref()) {
        Some(result) => crate::output::print(&format!("Files: {}\n", crate::output::line(result))),
        None if is_asked => bail!(
            "the files of {} are unchanged: the change had no other code, watchdog.copyFiles is false, or the operator or the sidecar is \
             too old for that",
            target.node.reference()
        ),
        None => Ok(()),
    }
}
