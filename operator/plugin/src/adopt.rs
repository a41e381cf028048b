//! `adopt`: moves a program that pm2 or Compose runs on this machine into the cluster, and back.
//!
//! | modules | job |
//! |---|---|
//! | [`pm2`], [`compose`], [`plan`], [`data`] | Read what runs, convert it with `import`, and show the plan |
//! | [`preparation`] | Do everything that is possible while the old validator runs |
//! | [`decide`], [`worker`], [`transfer`] | Choose and take each step after that, in a process that outlives the terminal |
//! | [`baseline`], [`deadline`], [`verify`] | Judge the result by the chain |
//! | [`record`], [`follow`] | Save the stage and show the worker's log, so that the same command continues after any interruption |
//! | [`back`] | Revert a migration with the pod's files |

mod app;
mod back;
mod baseline;
mod chain;
mod compose;
mod data;
mod deadline;
mod decide;
mod follow;
mod hotkey;
mod plan;
mod pm2;
mod preparation;
mod record;
mod transfer;
mod verify;
mod worker;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use clap::ValueEnum;

use self::app::App;
use self::deadline::Deadline;
use self::record::{Move, Stage};
use crate::kubectl::Kubectl;
use crate::{host, import, output, wait};

/// A check whose question the user can overrule.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Check {
    /// The chain accepts weights of this hotkey.
    Doctor,
    /// The new environment loads the program's libraries, and the hook.
    Libraries,
    /// The pod gets the same packages.
    Packages,
    /// The program's files are among the copied ones. With --back: the pod's files return.
    Files,
    /// Nothing that stays can start the old program again.
    Updaters,
    /// Nothing that stays is needed by the program, or needs what moves.
    Neighbours,
    /// The public endpoint does not replace your own subtensor node.
    Endpoint,
    /// With --back: the machine has the code that last ran in the pod.
    Code,
}

/// Move a validator or miner that pm2 or Compose runs on this machine into the cluster, with its scores.
///
/// Shows a plan, and asks once. The first pod runs the same code with the same packages. If it crashes or stays silent, the
/// migration is reverted. The command fails if the pod's first weights match neither the old validator's nor the consensus.
/// The same command continues an interrupted migration. Without NAME, it lists what it could adopt.
#[derive(clap::Args)]
#[group(skip)]
#[command(
    mut_arg("input", |arg| arg.required(false).value_name("NAME").help("An app of pm2, or a service of Compose as SERVICE or PROJECT/SERVICE")),
    mut_arg("profile", |arg| arg.hide(true)),
    mut_arg("project_name", |arg| arg.hide(true)),
    mut_arg("git", |arg| arg.hide(true)),
    mut_arg("with_data", |arg| arg.hide(true)),
    mut_arg("wait_for_state", |arg| arg.hide(true)),
    mut_arg("output", |arg| arg.hide(true)),
    after_help = "Examples:
  kubectl mycelium adopt
  kubectl mycelium adopt sn7 --dry-run
  kubectl mycelium adopt sn7
  kubectl mycelium adopt sn7 --back"
)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
pub(crate) struct Args {
    /// Show the plan, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask.
    #[arg(short, long)]
    yes: bool,
    /// Stop the pod, return the files that it has written, and start the old program.
    #[arg(long)]
    back: bool,
    /// Stop this app of pm2 or this container too, such as an updater. --back starts it again.
    #[arg(long, value_name = "NAME")]
    stop: Vec<String>,
    /// For a pm2 app: also copy this directory of your home, or the target of this symlink in a copied directory.
    #[arg(long, value_name = "PATH")]
    copy: Vec<PathBuf>,
    /// Do not copy this file or directory, such as the models of another subnet. For a path in a container, write SERVICE:PATH.
    #[arg(long, value_name = "PATH")]
    leave_out: Vec<PathBuf>,
    /// The hotkey's file, if it is not in the program's wallet on this machine.
    #[arg(long, value_name = "FILE")]
    hotkey_file: Option<PathBuf>,
    /// Revert if the pod has not set weights this long after the stop, such as `3h`. 0 turns the deadline off. Default: half of
    /// the time until the old weights expire, or one hour for a miner.
    #[arg(long, value_name = "DURATION", value_parser = wait::parse)]
    revert_after: Option<Duration>,
    /// Delete the volumes of an earlier attempt, even if they contain data that was not returned to this machine.
    #[arg(long)]
    delete_volumes: bool,
    /// Continue although this preflight check fails.
    #[arg(long, value_name = "CHECK", value_delimiter = ',')]
    skip_check: Vec<Check>,
    /// Be the process that outlives the terminal.
    #[arg(long, hide = true)]
    worker: bool,
    #[command(flatten, next_help_heading = "Options of import")]
    import: import::Args,
}

impl Args {
    fn skips(&self, check: Check) -> bool {
        self.skip_check.contains(&check)
    }
}

pub(crate) fn run(kubectl: &Kubectl, args: &Args) -> Result<ExitCode> {
    let Some(name) = args.import.input.as_ref().map(|name| name.to_string_lossy()) else {
        ensure!(!args.back, "name the program to take back: `kubectl mycelium adopt` lists the moves");
        return list();
    };
    if args.worker {
        return worker::run(kubectl, &name);
    }
    let mut moved = Move::all()?;
    // Until its stop and after its return, the app itself is listed.
    moved.retain(|one| !one.stage.is_at_home() && one.names.iter().any(|own| *own == name));
    if args.back {
        return back::run(kubectl, args, &only(moved, &name, Move::name)?);
    }
    let mut apps = App::all()?;
    apps.retain(|app| app.names().iter().any(|own| *own == name) && moved.iter().all(|one| one.name() != app.name()));
    match (moved.len(), apps.len()) {
        (1, 0) => resume(kubectl, args, moved.remove(0)),
        (0, _) => start(kubectl, args, &only(apps, &name, App::name)?),
        _ => {
            let names: Vec<_> = moved.iter().map(Move::name).chain(apps.iter().map(App::name)).collect();
            bail!("`{name}` can be `{}`: use one of these names", names.join("` or `"))
        }
    }
}

fn only<T>(mut found: Vec<T>, name: &str, name_of: fn(&T) -> &str) -> Result<T> {
    let names: Vec<_> = found.iter().map(name_of).collect();
    ensure!(names.len() < 2, "`{name}` can be `{}`: use one of these names", names.join("` or `"));
    found.pop().with_context(|| {
        format!("nothing has the name `{name}` for this: `kubectl mycelium adopt` lists the names. Run it as the user who started the program")
    })
}

fn list() -> Result<ExitCode> {
    let (at_home, moves): (Vec<_>, Vec<_>) = Move::all()?.into_iter().partition(|one| one.stage.is_at_home());
    let mut rows = vec![["NAME", "UNDER", "STATE"].map(String::from).to_vec()];
    for app in App::all()?.iter().filter(|app| moves.iter().all(|one| one.name() != app.name())) {
        let reverted = at_home.iter().find(|one| one.name() == app.name() && one.failure.is_some());
        rows.push(vec![app.name().into(), app.manager().into(), reverted.map_or(app.describe(), Move::describe)]);
    }
    rows.extend(moves.iter().map(|one| vec![one.name().into(), "Mycelium".into(), one.describe()]));
    if rows.len() == 1 {
        output::note(
            "Neither pm2 nor Compose runs anything here. Run this command as the user who started your programs.",
        );
        return Ok(ExitCode::SUCCESS);
    }
    for cell in rows.iter_mut().flatten() {
        *cell = output::line(cell);
    }
    output::print(&(output::table(&rows).join("\n") + "\n"))?;
    Ok(ExitCode::SUCCESS)
}

fn start(kubectl: &Kubectl, args: &Args, app: &App) -> Result<ExitCode> {
    let mut plan = plan::make(kubectl, args, app)?;
    plan.sheet.show()?;
    if args.dry_run {
        return Ok(ExitCode::SUCCESS);
    }
    host::confirm(args.yes)?;
    let lock = record::lock(app.name())?.context("another `adopt` of this program is under way: wait for it")?;
    preparation::run(kubectl, args, &mut plan).context("the old program keeps running")?;
    plan.record.enter(Stage::Switching)?;
    drop(lock);
    if let Some(deadline) = plan.record.deadline() {
        output::note(&format!("The deadline for the pod is {}.", output::time(deadline.time)));
    }
    follow::run(kubectl, &plan.record, Stage::Moved)
}

fn resume(kubectl: &Kubectl, args: &Args, mut record: Move) -> Result<ExitCode> {
    output::print(&(output::line(&format!("{}: {}", record.name(), record.describe())) + "\n"))?;
    if args.dry_run || record.has_succeeded() {
        return Ok(ExitCode::SUCCESS);
    }
    if record.stage == Stage::Moved {
        let _lock = record::wait_for_lock(record.name())?;
        record = record.reload()?;
        record.verdict = Some(verify::run(&record.kubectl(kubectl), &record));
        record.enter(record.stage)?;
        return verify::conclude(&record).map(|()| ExitCode::SUCCESS);
    }
    if let Some(duration) = args.revert_after
        && record.stage == Stage::Started
    {
        let _lock = record::take_over(record.name())?;
        record = record.reload()?;
        if let Some(baseline) = &mut record.baseline {
            baseline.deadline = Deadline::after(baseline.time, baseline.block, duration);
        }
        record.enter(record.stage)?;
    }
    follow::run(kubectl, &record, Stage::Moved)
}
