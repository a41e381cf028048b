//! `kubectl mycelium`: installs Mycelium, and imports, inspects and repairs validators and miners.
//!
//! `commands` contains each subcommand's arguments and output. The work is done in the layers below it, from top to
//! bottom: `backup` and `migrate`, `install`, `view`, `volume`, `cluster` and `host`. All of them print through
//! `output` and `progress`.

mod backup;
mod cluster;
mod commands;
mod complete;
mod guesses;
mod help;
mod host;
mod install;
mod migrate;
mod output;
mod progress;
mod view;
mod volume;

use std::io::{self, Write as _};
use std::process::ExitCode;

use anyhow::Result;
use clap::{CommandFactory as _, FromArgMatches as _, Parser};

use crate::cluster::kubectl::Kubectl;
use crate::cluster::launch;
use crate::commands::Command;

/// Install Mycelium and manage Bittensor validators and miners on Kubernetes.
#[derive(Parser)]
#[command(bin_name = "kubectl mycelium", version = sidecar_util::version::text())]
struct Args {
    #[command(flatten)]
    kubectl: Kubectl,
    #[command(subcommand)]
    command: Command,
}

fn run(Args { kubectl, command }: Args) -> Result<ExitCode> {
    commands::run(&kubectl, &command)
}

fn parse() -> Args {
    let matches = help::with_command_groups(Args::command()).try_get_matches();
    matches.and_then(|matches| Args::from_arg_matches(&matches)).unwrap_or_else(|error| {
        let error = guesses::with_hint(error);
        // Usage errors exit with code 1, as in kubectl.
        error.print().ok();
        std::process::exit(error.use_stderr().into())
    })
}

fn main() -> ExitCode {
    sidecar_util::version::set_commit(option_env!("MYCELIUM_COMMIT"));
    let result = launch::prefer_system_tools().and_then(|()| match complete::requested() {
        Some(words) => complete::run(Args::command(), &words),
        None => run(parse()),
    });
    result.unwrap_or_else(|error| {
        if output::is_closed(&error) {
            return ExitCode::SUCCESS;
        }
        writeln!(io::stderr(), "error: {}", output::lines(&format!("{error:#}"))).ok();
        ExitCode::FAILURE
    })
}
