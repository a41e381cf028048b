//! The commands that change a node, or copy its data.
//!
//! A request for one pod is an annotation of that pod. So it ends with the pod, and Argo CD and Flux see no drift.

mod acknowledge;
mod approve;
mod backup;
pub(crate) mod copy;
mod files;
pub(crate) mod first_start;
mod fleet;
pub(crate) mod load_check;
mod local_file;
pub(crate) mod prepare;
mod relocate;
mod report;
mod restart;
mod restore;
mod retry;
pub(crate) mod space;
pub(crate) mod start;
mod storage;
pub(crate) mod target;
mod transfer;
mod undo;
mod update;
mod volume_pod;
pub(crate) mod written;

use std::process::ExitCode;

use anyhow::Result;

pub(crate) use self::files::saved_sets;
use crate::kubectl::Kubectl;

#[derive(clap::Subcommand)]
pub(crate) enum Command {
    Prepare(prepare::Args),
    Copy(copy::Args),
    Start(start::Args),
    Restart(restart::Args),
    Move(relocate::Args),
    Update(update::Args),
    Undo(undo::Args),
    Retry(retry::Args),
    Approve(approve::Args),
    Acknowledge(acknowledge::Args),
    Backup(backup::Args),
    Restore(restore::Args),
    Report(report::Args),
}

pub(crate) fn run(kubectl: &Kubectl, command: &Command) -> Result<ExitCode> {
    match command {
        Command::Prepare(args) => prepare::run(kubectl, args),
        Command::Copy(args) => copy::run(kubectl, args),
        Command::Start(args) => start::run(kubectl, args),
        Command::Restart(args) => restart::run(kubectl, args),
        Command::Move(args) => relocate::run(kubectl, args),
        Command::Update(args) => update::run(kubectl, args),
        Command::Undo(args) => undo::run(kubectl, args),
        Command::Retry(args) => retry::run(kubectl, args),
        Command::Approve(args) => approve::run(kubectl, args),
        Command::Acknowledge(args) => acknowledge::run(kubectl, args),
        Command::Backup(args) => backup::run(kubectl, args),
        Command::Restore(args) => restore::run(kubectl, args),
        Command::Report(args) => report::run(kubectl, args),
    }?;
    Ok(ExitCode::SUCCESS)
}
