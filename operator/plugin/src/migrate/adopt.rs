//! Migrates a validator or miner from pm2 or Compose on this host into the cluster, and reverts migrations.
//!
//! | Modules | Responsibility |
//! |---|---|
//! | [`pm2`], [`compose`], [`plan`], [`data`], [`scripts`] | Inspect the app, convert it with `import`, show the plan |
//! | [`preparation`] | Do everything that is possible while the old validator is still running |
//! | [`decide`], [`worker`], [`transfer`] | Choose and run each later step, in a process that outlives the terminal |
//! | [`baseline`], [`deadline`], [`verify`] | Check the result against the chain |
//! | [`record`], [`follow`] | Save the stage and show the worker's log, so that an interrupted command can resume |
//! | [`back`], [`restart`] | Revert a migration, copy the pod's files back, and check that the old validator runs |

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
mod restart;
mod scripts;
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
use self::record::{Migration, Stage};
use crate::cluster::kubectl::Kubectl;
use crate::cluster::wait;
use crate::help::heading;
use crate::migrate::import;
use crate::{host, output};

/// A check whose question the user can overrule.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Check {
    /// The chain accepts weights from this hotkey. With --back, the host still has the hotkey file and the script.
    Doctor,
    /// The subnet's libraries and the signing hook load in the new environment.
    Libraries,
    /// The pod installs the same package versions as the host.
    Packages,
    /// All required files are copied to the pod or, with --back, to the host.
    Files,
    /// No updater left on the host can restart the old process.
    Updaters,
    /// There are no dependencies between the migrated services and those left on the host.
    Neighbours,
    /// The migration does not leave testnet, or switch from your own subtensor node to the public endpoint.
    Endpoint,
    /// No volume hides the code of later images. With --back, the host has the same code version that the pod last ran.
    Code,
}

/// The options of a migration.
#[derive(clap::Args)]
#[group(skip)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
pub(crate) struct Args {
    /// Show the plan without changing anything.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation.
    #[arg(short, long)]
    yes: bool,
    /// Revert the migration: stop the pod, copy the files that it wrote back to the host, and restart the old process.
    #[arg(long, alias = "revert", help_heading = heading::MIGRATION)]
    back: bool,
    /// Also stop this pm2 app or container, such as an auto-updater. --back restarts it.
    #[arg(long, value_name = "NAME", help_heading = heading::MIGRATION)]
    stop: Vec<String>,
    /// Also copy this directory, which can be on any disk, or the target of this symlink in a copied directory. For pm2
    /// apps only.
    #[arg(long, value_name = "PATH", help_heading = heading::DATA)]
    copy: Vec<PathBuf>,
    /// Do not copy this file or directory, for example another subnet's models. For a path inside a container, use
    /// SERVICE:PATH.
    #[arg(long, value_name = "PATH", help_heading = heading::DATA)]
    leave_out: Vec<PathBuf>,
    /// Path to the hotkey file, if it is not in the validator's or miner's wallet on this machine.
    #[arg(long, value_name = "FILE", help_heading = heading::WALLET)]
    hotkey_file: Option<PathBuf>,
    /// Revert the migration if the pod has not set weights this long after the old process stopped, for example `3h`. 0
    /// disables the deadline. Default: half the time until the old weights expire, or one hour for a miner.
    #[arg(long, value_name = "DURATION", value_parser = wait::parse, help_heading = heading::MIGRATION)]
    revert_after: Option<Duration>,
    /// Delete volumes left by an earlier attempt, even if they contain data that was never copied back to this machine.
    #[arg(long, help_heading = heading::DATA)]
    delete_volumes: bool,
    /// Continue even if this preflight check fails.
    #[arg(long, value_name = "CHECK", value_delimiter = ',', help_heading = heading::MIGRATION)]
    skip_check: Vec<Check>,
    /// Be the process that outlives the terminal.
    #[arg(long, hide = true)]
    worker: bool,
    #[command(flatten)]
    import: import::Args,
}

impl Args {
    fn skips(&self, check: Check) -> bool {
        self.skip_check.contains(&check)
    }
}

/// Runs `adopt` in the first of these modes that applies:
///
/// 1. Without a name, lists the apps and the migrations.
/// 2. With `--worker`, acts as the background process of a migration.
/// 3. With `--back`, reverts the migration with that name.
/// 4. Otherwise, resumes the migration with that name, or starts one for the app with that name.
pub(crate) fn run(kubectl: &Kubectl, args: &Args) -> Result<ExitCode> {
    let Some(name) = args.import.input.as_ref().map(|name| name.to_string_lossy()) else {
        ensure!(
            !args.back,
            "--back needs the name of an app or service: `kubectl mycelium adopt` lists the migrations"
        );
        return list();
    };
    if args.worker {
        return worker::run(kubectl, &name);
    }

    let is_selected = |names: &[String]| names.iter().any(|own| *own == name);
    let mut migrations = Migration::all()?;
    // Before the app is stopped and after a revert, the name refers to the app rather than to its migration.
    migrations.retain(|migration| !migration.stage.is_on_host() && is_selected(&migration.names));
    if args.back {
        return back::run(kubectl, args, &exactly_one(migrations, &name, Migration::name)?);
    }

    let mut apps = App::all()?;
    apps.retain(|app| is_selected(app.names()) && !has_migration(app, &migrations));
    match (migrations.len(), apps.len()) {
        (1, 0) => resume(kubectl, args, migrations.remove(0)),
        (0, _) => start(kubectl, args, &exactly_one(apps, &name, App::name)?),
        _ => {
            let names: Vec<_> = migrations.iter().map(Migration::name).chain(apps.iter().map(App::name)).collect();
            bail!("`{name}` is ambiguous: use `{}`", names.join("` or `"))
        }
    }
}

fn has_migration(app: &App, migrations: &[Migration]) -> bool {
    migrations.iter().any(|migration| migration.name() == app.name())
}

/// Returns the single app or migration that `name` has matched. Fails if there are several, or none.
fn exactly_one<T>(mut found: Vec<T>, name: &str, name_of: fn(&T) -> &str) -> Result<T> {
    let names: Vec<_> = found.iter().map(name_of).collect();
    ensure!(names.len() < 2, "`{name}` is ambiguous: use `{}`", names.join("` or `"));
    found.pop().with_context(|| {
        format!("no pm2 app or Compose service named `{name}` to migrate or revert: `kubectl mycelium adopt` lists the names. Run it as the user who started the validator or miner")
    })
}

/// Prints a table of the apps on this host, followed by the apps that have been, or are being, migrated to the cluster.
fn list() -> Result<ExitCode> {
    let (on_host, off_host): (Vec<_>, Vec<_>) =
        Migration::all()?.into_iter().partition(|migration| migration.stage.is_on_host());

    let mut rows = vec![["NAME", "UNDER", "STATE"].map(String::from).to_vec()];
    for app in App::all()? {
        if has_migration(&app, &off_host) {
            continue;
        }
        let reverted = on_host.iter().find(|migration| migration.name() == app.name() && migration.failure.is_some());
        let mut state = app.describe();
        if let Some(migration) = reverted {
            state = migration.describe();
        }
        rows.push(vec![app.name().into(), app.manager().into(), state]);
    }
    for migration in &off_host {
        rows.push(vec![migration.name().into(), "Mycelium".into(), migration.describe()]);
    }

    if rows.len() == 1 {
        output::note("No pm2 apps or Compose services found. Run this command as the user who started them.");
        return Ok(ExitCode::SUCCESS);
    }

    for cell in rows.iter_mut().flatten() {
        *cell = output::line(cell);
    }
    output::print(&(output::table(&rows).join("\n") + "\n"))?;
    Ok(ExitCode::SUCCESS)
}

/// Starts a new migration:
///
/// 1. Makes and shows the plan, and asks for confirmation.
/// 2. Prepares the pod while the old validator is still running.
/// 3. Starts the worker, the background process that does the rest, and shows its log.
fn start(kubectl: &Kubectl, args: &Args, app: &App) -> Result<ExitCode> {
    let mut plan = plan::make(kubectl, args, app)?;
    plan.summary.show()?;
    if args.dry_run {
        return Ok(ExitCode::SUCCESS);
    }

    host::confirm(args.yes)?;
    let lock = record::lock(app.name())?
        .context("another `adopt` is already running for this app or service: wait for it to finish")?;
    preparation::run(kubectl, args, &mut plan).context("the old process is still running")?;
    plan.record.enter(Stage::Switching)?;
    drop(lock);

    if let Some(deadline) = plan.record.deadline() {
        output::note(&format!("The deadline for the pod is {}.", output::time(deadline.time)));
    }
    follow::run(kubectl, &plan.record, Stage::Migrated)
}

/// Prints the state of an existing migration, and continues it unless it has succeeded.
///
/// If the migration has finished without passing the comparison of weights, they are compared again. Otherwise, this
/// shows the log of the worker. `--revert-after` changes the deadline only in the stage `Started`.
fn resume(kubectl: &Kubectl, args: &Args, mut record: Migration) -> Result<ExitCode> {
    output::print(&(output::line(&format!("{}: {}", record.name(), record.describe())) + "\n"))?;
    if args.dry_run || record.has_succeeded() {
        return Ok(ExitCode::SUCCESS);
    }

    if record.stage == Stage::Migrated {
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
    if args.revert_after.is_some() && matches!(record.stage, Stage::Switching | Stage::Starting) {
        output::note(
            "warning: --revert-after has not changed the deadline: repeat the command once the pod is running",
        );
    }
    follow::run(kubectl, &record, Stage::Migrated)
}
