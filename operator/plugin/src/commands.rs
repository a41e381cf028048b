//! The subcommands, each in a module with the name that the user types. No command imports another.
//!
//! A command sends a request about one pod to the operator as an annotation of that pod. The request therefore ends
//! with the pod, and Argo CD and Flux see no drift.

mod acknowledge;
mod adopt;
mod approve;
mod backup;
mod copy;
mod dashboard;
mod doctor;
mod env;
mod history;
mod import;
mod install;
mod logs;
mod r#move;
mod notify;
mod prepare;
mod report;
mod restart;
mod restore;
mod retry;
mod shell;
mod start;
mod status;
mod stop;
mod top;
mod undo;
mod update;
mod why;

use std::process::ExitCode;

use anyhow::Result;

use crate::cluster::kubectl::Kubectl;

#[derive(clap::Subcommand)]
pub(crate) enum Command {
    Install(Box<install::Args>),
    #[command(alias = "migrate")]
    Adopt(Box<adopt::Args>),
    Import(Box<import::Args>),
    #[command(aliases = ["list", "ls", "ps"])]
    Status(status::Args),
    #[command(aliases = ["monit", "stats"])]
    Top(top::Args),
    #[command(alias = "describe")]
    Why(why::Args),
    Logs(logs::Args),
    Doctor(doctor::Args),
    History(history::Args),
    Dashboard(dashboard::Args),
    Notify(notify::Args),
    Prepare(prepare::Args),
    Copy(copy::Args),
    #[command(alias = "resume")]
    Start(start::Args),
    #[command(alias = "suspend")]
    Stop(stop::Args),
    Restart(restart::Args),
    Env(env::Args),
    #[command(aliases = ["exec", "sh"])]
    Shell(shell::Args),
    Move(r#move::Args),
    Update(update::Args),
    #[command(alias = "rollback")]
    Undo(undo::Args),
    Retry(retry::Args),
    Approve(approve::Args),
    Acknowledge(acknowledge::Args),
    Backup(backup::Args),
    Restore(restore::Args),
    Report(report::Args),
}

pub(crate) fn run(kubectl: &Kubectl, command: &Command) -> Result<ExitCode> {
    let succeeded = |result: Result<()>| result.map(|()| ExitCode::SUCCESS);
    match command {
        Command::Install(args) => install::run(kubectl, args),
        Command::Adopt(args) => adopt::run(kubectl, args),
        Command::Import(args) => import::run(kubectl, args),
        Command::Status(args) => status::run(kubectl, args),
        Command::Top(args) => succeeded(top::run(kubectl, args)),
        Command::Why(args) => why::run(kubectl, args),
        Command::Logs(args) => logs::run(kubectl, args),
        Command::Doctor(args) => doctor::run(kubectl, args),
        Command::History(args) => history::run(kubectl, args),
        Command::Dashboard(args) => dashboard::run(kubectl, args),
        Command::Notify(_) => notify::run(kubectl),
        Command::Prepare(args) => succeeded(prepare::run(kubectl, args)),
        Command::Copy(args) => succeeded(copy::run(kubectl, args)),
        Command::Start(args) => succeeded(start::run(kubectl, args)),
        Command::Stop(args) => succeeded(stop::run(kubectl, args)),
        Command::Restart(args) => succeeded(restart::run(kubectl, args)),
        Command::Env(args) => succeeded(env::run(kubectl, args)),
        Command::Shell(args) => shell::run(kubectl, args),
        Command::Move(args) => succeeded(r#move::run(kubectl, args)),
        Command::Update(args) => succeeded(update::run(kubectl, args)),
        Command::Undo(args) => succeeded(undo::run(kubectl, args)),
        Command::Retry(args) => succeeded(retry::run(kubectl, args)),
        Command::Approve(args) => succeeded(approve::run(kubectl, args)),
        Command::Acknowledge(args) => succeeded(acknowledge::run(kubectl, args)),
        Command::Backup(args) => succeeded(backup::run(kubectl, args)),
        Command::Restore(args) => succeeded(restore::run(kubectl, args)),
        Command::Report(args) => succeeded(report::run(kubectl, args)),
    }
}
