//! Inspects the user's pm2 apps, removes them from pm2 for a migration, and restores them for a revert.

mod code;
mod files;
mod home;
mod origin;
mod runs;
mod updaters;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::rc::Rc;
use std::{env, fs};

use anyhow::{Context as _, Result, bail, ensure};
use serde::{Deserialize, Serialize};
use serde_json::Value;

pub(super) use self::code::git;
pub(super) use self::runs::{log, run};
use super::decide::OldState;
use super::plan::PlanSummary;
use super::scripts::{Mentions, Script};
use super::{Check, record};
use crate::host;
use crate::host::processes::Sockets;
use crate::migrate::import::{Imported, Running, clone_of};
use crate::output::flag;

const DUMP: &str = "dump.pm2";

/// An app that pm2 manages.
pub(super) struct App {
    pub(super) name: String,
    index: usize,
    /// The output of `pm2 jlist`.
    all: Rc<[Value]>,
}

/// The pm2 apps that a migration stops. Updaters come first.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Stopped {
    definitions: Vec<Value>,
    /// The apps' entries in `dump.pm2`, which pm2 restores after a reboot.
    dumped: Vec<Value>,
    /// The path of the app's git clone, and its commit when the plan was made. `None` unless the pod runs from git.
    pub(super) code: Option<(PathBuf, String)>,
}

/// Returns the directory in which pm2 stores its own files.
fn home() -> Result<PathBuf> {
    if let Some(path) = env::var_os("PM2_HOME") {
        return Ok(path.into());
    }
    Ok(host::home()?.join(".pm2"))
}

/// Returns the entries that `pm2 jlist` prints.
fn list() -> Result<Vec<Value>> {
    let text = host::run(Command::new("pm2").arg("jlist"))?;
    // pm2 can print messages around the list.
    let list = text.lines().find_map(|line| serde_json::from_str(line).ok());
    list.context("`pm2 jlist` did not print a process list: run `pm2 update`")
}

/// Deletes an app by its ID, because pm2 interprets some names as a pattern, a file or all apps.
fn delete(entry: &Value) -> Result<()> {
    host::run(Command::new("pm2").args(["delete", &entry["pm_id"].to_string()])).map(drop)
}

fn name(definition: &Value) -> &str {
    definition["name"].as_str().unwrap_or_default()
}

/// Reads the apps that pm2 restores after a reboot.
fn read_dump() -> Result<Vec<Value>> {
    let path = home()?.join(DUMP);
    if !path.exists() {
        return Ok(Vec::new());
    }
    serde_json::from_slice(&fs::read(&path)?)
        .with_context(|| format!("cannot read `{}`: run `pm2 save`", path.display()))
}

pub(super) fn state(name: &str) -> Result<OldState> {
    let runs = App::all()?.iter().any(|app| app.name == name && app.pid().is_ok());
    Ok(if runs { OldState::Running } else { OldState::Stopped })
}

impl App {
    /// Lists pm2's apps, without its modules.
    pub(super) fn all() -> Result<Vec<Self>> {
        // Avoid running pm2 without a daemon, because any pm2 command would start one.
        if !home()?.join("pm2.pid").exists() {
            return Ok(Vec::new());
        }
        let all: Rc<[Value]> = list()?.into_iter().filter(|entry| entry["pm2_env"]["pmx_module"] != true).collect();
        let mut apps = Vec::new();
        for (index, entry) in all.iter().enumerate() {
            apps.push(Self { name: name(entry).into(), index, all: all.clone() });
        }
        Ok(apps)
    }

    /// Returns the app's settings and status.
    fn definition(&self) -> &Value {
        &self.all[self.index]["pm2_env"]
    }

    fn pid(&self) -> Result<u32> {
        if let Some(pid) = self.all[self.index]["pid"].as_u64()
            && let Ok(pid) = u32::try_from(pid)
            && pid > 0
        {
            return Ok(pid);
        }
        bail!(
            "`{}` is not running, so its packages and connections cannot be detected: start it, or use `import`",
            self.name
        )
    }

    pub(super) fn describe(&self) -> String {
        let field = |name: &str| self.definition()[name].as_str().unwrap_or_default();
        format!("{}: {}", field("status"), field("pm_exec_path"))
    }

    /// Describes pm2's apps for `import`. Fails if this app is not running.
    pub(super) fn running(&self) -> Result<Running> {
        self.pid()?;
        Ok(Running { name: self.name.clone(), text: serde_json::to_string(&*self.all)?, project: None })
    }

    /// Adds findings from the running app to the plan, and returns the apps that the migration stops.
    ///
    /// 1. Detects whether the app listens on a port that other machines can reach.
    /// 2. Pins the first pod to the app's git commit and packages.
    /// 3. Checks for data that would not be copied.
    /// 4. Captures the definitions of the updaters and the migrated apps, so that a revert can restore them.
    pub(super) fn examine(&self, imported: &mut Imported, summary: &mut PlanSummary) -> Result<Stopped> {
        let pid = self.pid()?;
        summary.serves = Sockets::of(pid).fixed_servers().any(|server| !server.ip().is_loopback());
        let code = code::pin(pid, imported, summary)?;
        self.check_files(imported, summary)?;

        let mut names = updaters::to_stop(&self.all, imported, summary);
        names.extend(imported.decided.services.iter().map(|(name, _)| name.clone()));
        Stopped::new(&self.all, &names, code)
    }

    /// Returns the git clone that contains the app's working directory, or else the one that contains its script.
    fn clone_directory(&self) -> Option<PathBuf> {
        let path = |field: &str| self.definition()[field].as_str().map(Path::new);
        if let Some(directory) = path("pm_cwd")
            && let Some(clone) = clone_of(directory)
        {
            return Some(clone);
        }
        clone_of(path("pm_exec_path")?.parent()?)
    }
}

/// Returns the pm2 apps that `--stop` names when a Compose service is migrated. Any other app that could restart the
/// service fails a preflight check.
pub(super) fn updaters_of(service: &Mentions<'_>, summary: &mut PlanSummary) -> Result<Option<Stopped>> {
    let apps = App::all()?;
    let (stopped, staying): (Vec<_>, Vec<_>) = apps.iter().partition(|app| summary.args.stop.contains(&app.name));
    for app in staying {
        // pm2 starts a stopped app again if it has a cron schedule.
        let can_run = app.definition()["status"] != "stopped" || app.definition()["cron_restart"].is_string();
        let script = Script::of_app(app.definition());
        if can_run && !script.is_program() && script.may_restart(service) {
            let question = format!(
                "the pm2 app `{}` may restart `{}`: pass `{}`",
                app.name,
                service.name,
                flag("--stop", &app.name)
            );
            summary.check(Check::Updaters, &question, "If it does not");
        }
    }

    let Some(first) = stopped.first() else { return Ok(None) };
    let names: Vec<_> = stopped.iter().map(|app| app.name.clone()).collect();
    Ok(Some(Stopped::new(&first.all, &names, None)?))
}

impl Stopped {
    /// Captures the definitions of the named apps. `all` is the output of `pm2 jlist`.
    fn new(all: &[Value], names: &[String], code: Option<(PathBuf, String)>) -> Result<Self> {
        let mut definitions = Vec::new();
        for wanted in names {
            let found: Vec<&Value> = all.iter().filter(|entry| name(entry) == wanted).collect();
            let entry = found.first().with_context(|| format!("--stop: no pm2 app named `{wanted}`"))?;
            ensure!(found.len() == 1, "several pm2 apps are named `{wanted}`: give each a unique name");

            let mut definition = entry["pm2_env"].clone();
            // Drop the same fields as `pm2 save`.
            if let Some(fields) = definition.as_object_mut() {
                fields.retain(|field, _| !["instances", "pm_id", "prev_restart_delay"].contains(&field.as_str()));
            }
            definitions.push(definition);
        }

        let dumped = read_dump()?.into_iter().filter(|entry| names.iter().any(|own| own == name(entry))).collect();
        Ok(Self { definitions, dumped, code })
    }

    pub(super) fn names(&self) -> Vec<&str> {
        self.definitions.iter().map(name).collect()
    }

    /// Returns the app's directory, script and interpreter. Skips an interpreter without an absolute path, which pm2
    /// looks up in the app's `PATH`.
    pub(super) fn required_files(&self, app: &str) -> Vec<(&'static str, PathBuf)> {
        let Some(definition) = self.definitions.iter().find(|one| name(one) == app) else { return Vec::new() };
        let fields = [("directory", "pm_cwd"), ("script", "pm_exec_path"), ("interpreter", "exec_interpreter")];
        let mut files = Vec::new();
        for (description, field) in fields {
            if let Some(path) = definition[field].as_str()
                && Path::new(path).is_absolute()
            {
                files.push((description, PathBuf::from(path)));
            }
        }
        files
    }

    /// Fails if the clone has moved to another git commit since the plan was made.
    pub(super) fn check_unchanged(&self) -> Result<()> {
        let Some((clone, commit)) = &self.code else { return Ok(()) };
        ensure!(
            git(clone, &["rev-parse", "HEAD"])? == *commit,
            "the clone's git commit changed after the plan was made: repeat the command"
        );
        Ok(())
    }

    /// Replaces these apps' entries in `dump.pm2`. `pm2 save` would also save changes to other apps, which the user may
    /// not want restored after a reboot.
    fn change_dump(&self, entries: &[Value]) -> Result<()> {
        let before = read_dump()?;
        let others = before.iter().filter(|entry| !self.names().contains(&name(entry)));
        let after: Vec<Value> = others.chain(entries).cloned().collect();
        if after == before {
            return Ok(());
        }
        record::write(&home()?.join(DUMP), &after)
    }

    /// Removes the apps from `dump.pm2`, so that a reboot does not start them, and then deletes them from pm2.
    pub(super) fn stop(&self) -> Result<()> {
        self.change_dump(&[])?;
        for app in self.names() {
            for entry in list()?.iter().filter(|entry| name(entry) == app) {
                delete(entry)?;
            }
        }
        Ok(())
    }

    /// Restores the apps in pm2.
    ///
    /// 1. Deletes any app with one of their names that is not online.
    /// 2. Starts the saved definitions with `pm2 resurrect`, with the updaters last.
    /// 3. Checks that pm2 lists every app.
    /// 4. Restores the apps' entries in `dump.pm2`.
    pub(super) fn start(&self) -> Result<()> {
        // Listing also starts the pm2 daemon, which must not inherit `PM2_DUMP_FILE_PATH` from the command below.
        for entry in list()?.iter().filter(|entry| self.names().contains(&name(entry))) {
            // pm2 does not restore an app whose name is already in use, for example because an updater has added it.
            if entry["pm2_env"]["status"] != "online" {
                delete(entry)?;
            }
        }

        let file = tempfile::NamedTempFile::new()?;
        let mut definitions: Vec<_> = self.definitions.iter().rev().cloned().collect();
        // Clear the exit code from before the migration, so that it is not attributed to this start.
        for fields in definitions.iter_mut().filter_map(Value::as_object_mut) {
            fields.remove("exit_code");
            if let Some(variables) = fields.get_mut("env").and_then(Value::as_object_mut) {
                variables.remove("exit_code");
            }
        }
        serde_json::to_writer(&file, &definitions)?;
        host::run(Command::new("pm2").arg("resurrect").env("PM2_DUMP_FILE_PATH", file.path()))?;

        let listed = list()?;
        for own in self.names() {
            ensure!(listed.iter().any(|entry| name(entry) == own), "pm2 did not start `{own}`");
        }
        self.change_dump(&self.dumped)
    }
}
