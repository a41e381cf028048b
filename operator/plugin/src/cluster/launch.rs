//! Corrects the environment in which k3s starts a kubectl plugin.

use std::env;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};

/// Returns the path of the kubectl that started the plugin.
///
/// From version 1.37, kubectl passes its path with all symlinks resolved. k3s only acts as kubectl when it is called
/// through a symlink of that name, so this looks for the symlink in `PATH`.
pub(crate) fn kubectl() -> PathBuf {
    let Some(resolved) = env::var_os("KUBECTL_PATH").map(PathBuf::from) else { return "kubectl".into() };
    let mut links = search_path().into_iter().map(|directory| directory.join("kubectl"));
    links.find(|link| link.canonicalize().is_ok_and(|target| target == resolved)).unwrap_or(resolved)
}

/// Moves the tools that k3s bundles to the end of `PATH`. Its `crontab`, for example, only works for root.
///
/// Safe Rust cannot change its own environment, so the plugin re-executes itself if the order is wrong.
pub(crate) fn prefer_system_tools() -> Result<()> {
    let mut directories = search_path();
    if directories.is_sorted_by_key(|directory| is_bundled(directory)) {
        return Ok(());
    }
    directories.sort_by_key(|directory| is_bundled(directory));
    let mut arguments = env::args_os();
    let mut plugin = Command::new(env::current_exe()?);
    plugin.arg0(arguments.next().unwrap_or_default()).args(arguments).env("PATH", env::join_paths(directories)?);
    Err(plugin.exec()).context("cannot restart with the system's PATH: run `kubectl-mycelium` directly")
}

fn search_path() -> Vec<PathBuf> {
    env::split_paths(&env::var_os("PATH").unwrap_or_default()).collect()
}

/// Returns whether a directory contains the tools that k3s unpacks to `data/CHECKSUM/bin` in its data directory.
fn is_bundled(directory: &Path) -> bool {
    let parts: Vec<_> = directory.iter().collect();
    parts.windows(3).any(|parts| parts[0] == "data" && parts[1].len() == 64 && parts[2] == "bin")
}
