//! Runs the plugin's commands with a script in place of kubectl.

#![cfg(test)]

#[path = "commands/backup.rs"]
mod backup;
#[path = "commands/doctor.rs"]
mod doctor;
#[path = "commands/retry.rs"]
mod retry;
#[path = "commands/several.rs"]
mod several;

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use anyhow::Result;

/// Returns the plugin, with `script` as its kubectl. Both run in `home`.
fn plugin_with(script: &str, home: &Path) -> Result<Command> {
    let kubectl = home.join("kubectl");
    fs::write(&kubectl, script)?;
    fs::set_permissions(&kubectl, fs::Permissions::from_mode(0o755))?;
    let mut plugin = Command::new(env!("CARGO_BIN_EXE_kubectl-mycelium"));
    plugin.env("KUBECTL_PATH", kubectl).current_dir(home);
    Ok(plugin)
}
