//! Fetches the files that a stopped node has written below a directory of `copy`.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::PathBuf;

use anyhow::Result;
use serde_json::Value;

use super::target::Target;
use super::{copy, prepare};
use crate::import::{DataOrigin, Transfer};
use crate::wait::Timeout;

/// Writes a `.tar.gz`, and returns the start of its names. `pod` is one that the node has had, and `since` a Unix time.
pub(crate) fn fetch(
    target: &Target,
    pod: &Value,
    (transfer, since): (&Transfer, i64),
    archive: File,
    timeout: &Timeout,
) -> Result<PathBuf> {
    let excluded: Vec<PathBuf> = transfer.excluded.iter().map(Into::into).collect();
    let is_file = matches!(&transfer.from, DataOrigin::Machine(path) if path.is_file());
    let (path, like) = copy::destination(pod, &transfer.to, &excluded, is_file)?;
    let path = path.strip_prefix("/").unwrap_or(&path);
    let volumes = prepare::run_pod(target, prepare::manifest(pod, &BTreeSet::new(), &like, Vec::new())?, timeout)?;
    let flags = [format!("--path={}", path.display()), format!("--newer-than={since}")];
    volumes.state(&["pack", &flags[0], &flags[1]], None, archive.into())?;
    Ok(path.into())
}
