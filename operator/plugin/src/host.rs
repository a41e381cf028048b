//! Accesses programs and files on the host on which the plugin runs.

pub(crate) mod checksum;
pub(crate) mod keys;
pub(crate) mod local_file;
pub(crate) mod processes;

use std::env;
use std::ffi::OsStr;
use std::io::{self, BufRead as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, bail, ensure};

use crate::output::own_errors;

/// Looks up a program in `PATH`.
pub(crate) fn find(name: &str) -> Option<PathBuf> {
    which::which(name).ok()
}

pub(crate) fn home() -> Result<PathBuf> {
    env::home_dir().context("HOME is not set: set it to your home directory")
}

/// Returns `USER@HOST`, which tells other users who has taken a hold.
pub(crate) fn user_at_host() -> String {
    let user = run(Command::new("id").arg("-un")).unwrap_or_default();
    let host = run(Command::new("uname").arg("-n")).unwrap_or_default();
    format!("{}@{}", user.trim(), host.trim())
}

/// Runs a program and returns its output. On failure, the error contains the program's message.
pub(crate) fn run(command: &mut Command) -> Result<String> {
    let name = Path::new(command.get_program()).file_name().unwrap_or_default().display().to_string();
    let output = command.stdin(Stdio::inherit()).output();
    let output = output.with_context(|| format!("cannot run {name}: install it, and add its directory to PATH"))?;
    if !output.status.success() {
        let message = own_errors(&output.stderr);
        ensure!(!message.is_empty(), "{name} failed with {}", output.status);
        bail!("{}", message.trim_start_matches("Error: "));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

pub(crate) fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

/// Builds a command that runs as root, using sudo if necessary.
pub(crate) fn as_root(program: impl AsRef<OsStr>) -> Command {
    if is_root() {
        return Command::new(program);
    }
    let mut sudo = Command::new("sudo");
    sudo.arg("--").arg(program);
    sudo
}

/// Asks the user to confirm the plan that was just shown, and fails if they decline. `is_given` is the value of
/// `--yes`.
pub(crate) fn confirm(is_given: bool) -> Result<()> {
    if is_given {
        return Ok(());
    }
    write!(io::stderr(), "Continue? [y/N] ")?;
    let mut answer = String::new();
    ensure!(
        io::stdin().lock().read_line(&mut answer)? > 0,
        "no answer, so nothing was changed: pass --yes in a script"
    );
    ensure!(["y", "yes"].contains(&&*answer.trim().to_lowercase()), "nothing was changed");
    Ok(())
}
