//! Helpers for the commands that act on a workload before its first start, while it waits for its data. See
//! [`crate::cluster::state_gate`] for the design.

use std::fs::File;
use std::io::Read as _;

use anyhow::{Result, bail, ensure};
use crds::v1alpha1::annotations::FIRST_START;
use crds::v1alpha1::conditions::READY;
use crds::v1alpha1::first_start::remove_instructions;
use flate2::read::MultiGzDecoder;
use serde_json::json;
use sidecar_data::for_each_tar_entry;

use super::target::{Target, kube_node};
use crate::cluster::kubectl::Kubectl;
use crate::cluster::state_gate;
use crate::cluster::wait::{Progress, Timeout};
use crate::host::keys::{self, Kind};
use crate::output::{self, shell};

/// Prefix of the workload annotations that mark an unfinished `copy`.
pub(crate) const COPYING: &str = "mycelium.network/copying-";
/// Workload annotation that records a successful `copy`.
pub(crate) const COPIED: &str = "mycelium.network/copied";

/// Finds a workload, and fails unless its whole pod is still waiting for its data behind the state gate, a ConfigMap
/// that does not exist yet.
pub(crate) fn find_held(kubectl: &Kubectl, name: &str) -> Result<Target> {
    let target = Target::find(kubectl, name)?;
    ensure!(
        state_gate::is_mounted(&target.workload) && state_gate::is_closed(kubectl, &target.workload)?,
        "{} is not waiting for its data: this command works between `import` and `start`. \
         Once it has started, use `restore state` or `kubectl cp`",
        target.workload.reference()
    );
    Ok(target)
}

/// Fails if an archive seems to contain a wallet key. The archive for a first start comes from the user's host, where a
/// wallet may be stored next to the scores.
pub(crate) fn refuse_keys(archive: File, not_a_key: &[String]) -> Result<()> {
    for_each_tar_entry(MultiGzDecoder::new(archive), |entry| {
        // Skip the git checkout, whose tests often contain example keys. Only a pod's backup has this directory.
        if !entry.header().entry_type().is_file() || entry.path()?.starts_with(sidecar_data::SOURCE) {
            return Ok(());
        }
        let path = entry.path()?.into_owned();
        let mut content = Vec::new();
        entry.take(keys::SEARCHED_BYTES).read_to_end(&mut content)?;
        let Some(kind) = keys::in_file(&path, &content) else { return Ok(()) };
        let name = output::line(&path.to_string_lossy());
        let found =
            format!("`{name}` in the archive seems to contain {}: pack the files without it", kind.description());
        if kind == Kind::Coldkey {
            bail!("{found}");
        }
        if !not_a_key.iter().any(|allowed| path.starts_with(allowed)) {
            bail!("{found}. If it is not a wallet key, pass `--not-a-key={}`", shell([&*path.to_string_lossy()]));
        }
        Ok(())
    })?;
    Ok(())
}

/// Waits until the pod is scheduled, which may not have happened yet if the user has just applied the workload.
pub(crate) fn until_scheduled(target: &Target, timeout: &Timeout) -> Result<Target> {
    target.until(timeout, |now| {
        // Keep waiting, because the cause can go away, for example when a missing Secret is created.
        if let Err(error) = now.check_managed() {
            return Ok(Progress::Pending(error.to_string()));
        }
        if now.pod.as_ref().is_some_and(|pod| !kube_node(pod).is_empty()) {
            return Ok(Progress::Done(now));
        }
        Ok(now.explain(READY))
    })
}

/// Lets a workload that is waiting for its data start, by creating the ConfigMap that it waits for (the state gate).
pub(crate) fn allow(target: &Target) -> Result<()> {
    let name = state_gate::name(&target.object_name());
    target.create_owned(json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": name } }))
}

/// Removes the settings that only apply to the first start from the spec. Does nothing unless the workload has the
/// `FIRST_START` annotation, without which the change would restart the pod.
pub(crate) fn finish(target: &Target) -> Result<()> {
    if target.workload.annotation(FIRST_START).is_none() {
        return Ok(());
    }
    target.rewrite(|spec, annotations| {
        remove_instructions(spec);
        annotations.remove(FIRST_START);
    })
}
