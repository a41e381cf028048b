//! The further steps of `restore state` for a program that waits for its files. [`crate::state_gate`] has the design.

use std::fs::File;
use std::io::Read as _;

use anyhow::{Result, bail};
use crds::v1alpha1::conditions::READY;
use flate2::read::MultiGzDecoder;
use serde_json::json;

use super::target::{Target, machine};
use super::wait::{Progress, Timeout};
use crate::keys::{self, Kind};
use crate::output::shell;
use crate::state_gate;

pub(super) fn is_waiting(target: &Target) -> Result<bool> {
    let Some(name) = state_gate::of(&target.node) else { return Ok(false) };
    let found = target.kubectl.run(&["get", "configmap", &name, "--ignore-not-found", "--output=name"])?;
    Ok(found.trim().is_empty())
}

/// The first archive comes from the user's machine, where a wallet can be beside the scores.
pub(super) fn refuse_keys(archive: File, not_a_key: &[String]) -> Result<()> {
    for entry in tar::Archive::new(MultiGzDecoder::new(archive)).entries()? {
        let entry = entry?;
        if !entry.header().entry_type().is_file() {
            continue;
        }
        let path = entry.path()?.into_owned();
        let mut content = Vec::new();
        entry.take(keys::SEARCHED_BYTES).read_to_end(&mut content)?;
        let in_content = || keys::find(&path.file_name()?.to_string_lossy(), &content);
        let Some(kind) = keys::at_path(&path).or_else(in_content) else { continue };
        let name = path.to_string_lossy().into_owned();
        let found = format!("`{name}` in the archive seems to have {}: pack the files without it", kind.description());
        if kind == Kind::Coldkey {
            bail!("{found}");
        }
        if !not_a_key.iter().any(|allowed| path.starts_with(allowed)) {
            bail!("{found}. If it is no key of a wallet, pass `--not-a-key={}`", shell([name.as_str()]));
        }
    }
    Ok(())
}

/// The user has just applied the node, so its pod may have no machine yet.
pub(super) fn until_scheduled(target: &Target, timeout: &Timeout) -> Result<Target> {
    target.until(timeout, |now| {
        if now.pod.as_ref().is_some_and(|pod| !machine(pod).is_empty()) {
            return Ok(Progress::Done(now));
        }
        Ok(now.explain(READY))
    })
}

/// Lets the program start.
pub(super) fn allow(target: &Target) -> Result<()> {
    let name = state_gate::name(&target.object_name());
    target.create_owned(json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": name } }))
}
