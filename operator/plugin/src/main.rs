//! `kubectl mycelium`: installs Mycelium, and imports, inspects and repairs validators and miners.

mod actions;
mod adopt;
mod checksum;
mod complete;
mod dashboard;
mod disk;
mod doctor;
mod help;
mod history;
mod host;
mod import;
mod install;
mod keys;
mod kubectl;
mod last_lines;
mod launch;
mod logs;
mod node;
mod notify;
mod operator;
mod output;
mod plot;
mod problems;
mod processes;
mod progress;
mod requests;
mod state_gate;
mod status;
mod summary;
mod wait;
mod why;

use std::io::{self, Write as _};
use std::process::ExitCode;

use anyhow::Result;
use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};

use crate::kubectl::Kubectl;

/// Install Mycelium and manage Bittensor validators and miners on Kubernetes.
#[derive(Parser)]
#[command(bin_name = "kubectl mycelium", version = sidecar_util::version::text())]
struct Args {
    #[command(flatten)]
    kubectl: Kubectl,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    Install(Box<install::Args>),
    Adopt(Box<adopt::Args>),
    Import(Box<import::Args>),
    Status(status::Args),
    Why(why::Args),
    Logs(logs::Args),
    Doctor(doctor::Args),
    History(history::Args),
    Dashboard(dashboard::Args),
    Notify(notify::Args),
    #[command(flatten)]
    Action(actions::Command),
}

fn run(Args { kubectl, command }: Args) -> Result<ExitCode> {
    match command {
        Command::Install(args) => install::run(&kubectl, &args),
        Command::Adopt(args) => adopt::run(&kubectl, &args),
        Command::Import(args) => import::run(&kubectl, &args),
        Command::Status(args) => status::run(&kubectl, &args),
        Command::Why(args) => why::run(&kubectl, &args),
        Command::Logs(args) => logs::run(&kubectl, &args),
        Command::Doctor(args) => doctor::run(&kubectl, &args),
        Command::History(args) => history::run(&kubectl, &args),
        Command::Dashboard(args) => dashboard::run(&kubectl, &args),
        Command::Notify(_) => notify::run(&kubectl),
        Command::Action(command) => actions::run(&kubectl, &command),
    }
}

fn parse() -> Args {
    let matches = help::with_command_groups(Args::command()).try_get_matches();
    matches.and_then(|matches| Args::from_arg_matches(&matches)).unwrap_or_else(|error| {
        // As in kubectl, wrong usage has the exit code 1.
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
        // A reader such as `head` has seen enough.
        if error.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == io::ErrorKind::BrokenPipe) {
            return ExitCode::SUCCESS;
        }
        writeln!(io::stderr(), "error: {}", output::lines(&format!("{error:#}"))).ok();
        ExitCode::FAILURE
    })
}
