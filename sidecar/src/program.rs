//! The entry point: parses the command line, protects the process's memory, and reports errors.
//!
//! This is not in `main.rs` because async code is compiled in the crate that polls it, so the sidecar would be compiled
//! twice.

use std::ffi::OsString;
use std::process::ExitCode;

use rustix::process::{Resource, Rlimit, setrlimit};

use crate::cli::{self, Cli, Command};

/// Runs the command that the arguments name.
pub fn main() -> ExitCode {
    let cli = Cli::of(arguments()).unwrap_or_else(|error| error.exit());
    // `exec` holds no key, and the command that it runs would inherit the core dump limit.
    if !matches!(cli.command, Command::Exec(_)) {
        forbid_core_dumps();
    }
    cli::run(cli.command).unwrap_or_else(|error| {
        // One line only: the kubelet reports the last line of a container that ended.
        eprintln!("error: {error:#}");
        ExitCode::FAILURE
    })
}

/// Returns the arguments, with a trailing `--version` replaced by `MYCELIUM_NEWER_COMMAND` if that is set. Operators
/// before 0.4.0 pass the commands that save and restore files this way, and so do the pods that they have created.
fn arguments() -> Vec<OsString> {
    let mut arguments: Vec<OsString> = std::env::args_os().collect();
    if let Ok(command) = std::env::var("MYCELIUM_NEWER_COMMAND")
        && arguments.pop_if(|last| *last == "--version").is_some()
    {
        arguments.extend(command.split(' ').map(OsString::from));
    }
    arguments
}

/// Disables core dumps, because they would contain the hotkey. On Linux, this also stops other processes of the same
/// user from reading this process's memory.
fn forbid_core_dumps() {
    // Both can only fail on systems that have no core dumps.
    let _ = setrlimit(Resource::Core, Rlimit { current: Some(0), maximum: Some(0) });
    #[cfg(target_os = "linux")]
    let _ = rustix::process::set_dumpable_behavior(rustix::process::DumpableBehavior::NotDumpable);
}
