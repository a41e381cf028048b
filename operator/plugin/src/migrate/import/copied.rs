//! Decides where the directories passed to `adopt --copy` go in the pod.
//!
//! A pod that runs from git persists its checkout and its home directory. Any other directory gets a volume at the same
//! path as on the host. Rewriting the settings would not be enough, because code and configuration files also contain
//! such paths.

use std::collections::BTreeSet;
use std::env;
use std::path::{Path, PathBuf};

use anyhow::{Result, bail};

use super::service::{Mount, Service, Source};
use super::source::on_disk;
use super::volumes;

/// Directories in which no volume can be mounted.
const RESERVED: [&str; 6] = ["/code", "/dev", "/proc", "/run", "/sys", "/var/run"];
/// Directories that contain the image's own files. A volume must not be mounted at or above any of them, because it
/// would hide those files.
const OF_IMAGE: [&str; 12] = [
    "/bin",
    "/etc",
    "/lib",
    "/lib64",
    "/sbin",
    "/tmp",
    "/usr/bin",
    "/usr/lib",
    "/usr/local/bin",
    "/usr/local/lib",
    "/usr/share",
    "/var/lib",
];

/// Returns why `--copy` rejects a path, with the fix. The path must be absolute, and outside any copied directory.
pub(crate) fn obstacle(path: &Path, runs_from_git: bool) -> Option<&'static str> {
    let home = env::home_dir().unwrap_or_default();
    if home.starts_with(path) {
        return Some("it contains your whole home directory: pass the files and directories in it");
    }
    if runs_from_git && path.starts_with(&home) {
        return None;
    }
    if !path.is_dir() {
        return Some("it is not a directory: move it into one, and pass that");
    }
    let is_reserved = RESERVED.iter().any(|reserved| path.starts_with(reserved));
    let hides_image = OF_IMAGE.iter().any(|needed| Path::new(needed).starts_with(path));
    if is_reserved || hides_image || path.to_str().is_none_or(|text| text.contains(':')) {
        return Some("a pod cannot have a volume at that path: move the data to another directory");
    }
    None
}

/// Adds a volume for each path that the pod would not otherwise persist.
pub(super) fn add_volumes(app: &mut Service, paths: &[PathBuf], clone: Option<&Path>) -> Result<()> {
    let home = env::home_dir().unwrap_or_default();
    // Sort the paths, so that a directory comes before the paths inside it.
    for path in BTreeSet::from_iter(paths) {
        let is_in_copy = |mount: &Mount| match &mount.source {
            Source::Bind(copied) | Source::Copied(copied) => path.starts_with(on_disk(copied)),
            _ => false,
        };
        if clone.is_some_and(|clone| path.starts_with(clone)) || app.mounts.iter().any(is_in_copy) {
            continue;
        }
        if let Some(obstacle) = obstacle(path, clone.is_some()) {
            bail!("--copy {}: {obstacle}", path.display());
        }
        let mut targets = vec![path.clone()];
        match path.strip_prefix(&home) {
            Ok(_) if clone.is_some() => continue,
            // Also mount it under the container's home directory, because the code may find it through `~`.
            Ok(below) => targets.push(Path::new(&volumes::home(app)).join(below)),
            Err(_) => {}
        }
        targets.dedup();
        for target in targets {
            app.mounts.push(Mount::new(&app.place, Source::Copied(path.clone()), &target.to_string_lossy(), false));
        }
    }
    Ok(())
}
