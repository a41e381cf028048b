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

use anyhow::{Context as _, Result, ensure};
use serde::{Deserialize, Serialize};
use serde_json::Value;

pub(super) use self::code::git;
pub(super) use self::runs::{log, run};
use super::decide::OldState;
use super::plan::PlanSummary;
use super::scripts::{Mentions, Script};
use super::{Check, record};
use crate::commands::import::{Imported, Running, clone_of};
use crate::host;
use crate::host::processes::Sockets;
use crate::output::flag;

const DUMP: &str = "dump.pm2";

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
    /// The clone and its git commit.
    pub(super) code: Option<(PathBuf, String)>,
}

fn home() -> Result<PathBuf> {
    env::var_os("PM2_HOME").map_or_else(|| Ok(host::home()?.join(".pm2")), |path| Ok(path.into()))
}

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
    pub(super) fn all() -> Result<Vec<Self>> {
        // Avoid running pm2 without a daemon, because any pm2 command would start one.
        if !home()?.join("pm2.pid").exists() {
            return Ok(Vec::new());
        }
        let all: Rc<[Value]> = list()?.into_iter().filter(|entry| entry["pm2_env"]["pmx_module"] != true).collect();
        Ok(all
            .iter()
            .enumerate()
            .map(|(index, entry)| Self { name: name(entry).into(), index, all: all.clone() })
            .collect())
    }

    fn definition(&self) -> &Value {
        &self.all[self.index]["pm2_env"]
    }

    fn pid(&self) -> Result<u32> {
        let pid = self.all[self.index]["pid"].as_u64().and_then(|pid| pid.try_into().ok()).filter(|pid| *pid > 0);
        pid.with_context(|| {
            format!(
                "`{}` is not running, so its packages and connections cannot be detected: start it, or use `import`",
                self.name
            )
        })
    }

    pub(super) fn describe(&self) -> String {
        let field = |name: &str| self.definition()[name].as_str().unwrap_or_default();
        format!("{}: {}", field("status"), field("pm_exec_path"))
    }

    pub(super) fn running(&self) -> Result<Running> {
        self.pid()?;
        Ok(Running { name: self.name.clone(), text: serde_json::to_string(&*self.all)?, project: None })
    }

    pub(super) fn examine(&self, imported: &mut Imported, summary: &mut PlanSummary) -> Result<Stopped> {
        let pid = self.pid()?;
        summary.serves = Sockets::of(pid).fixed_servers().any(|server| !server.ip().is_loopback());
        let code = code::pin(pid, imported, summary)?;
        self.check_files(imported, summary)?;

        let mut names = updaters::to_stop(&self.all, imported, summary);
        names.extend(imported.decided.services.iter().map(|(name, _)| name.clone()));
        Stopped::new(&self.all, &names, code)
    }

    fn clone_directory(&self) -> Option<PathBuf> {
        let path = |field: &str| self.definition()[field].as_str().map(Path::new);
        path("pm_cwd").and_then(clone_of).or_else(|| clone_of(path("pm_exec_path")?.parent()?))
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
    let names: Vec<_> = stopped.iter().map(|app| app.name.clone()).collect();
    stopped.first().map(|app| Stopped::new(&app.all, &names, None)).transpose()
}

impl Stopped {
    /// Captures the definitions of the named apps. `all` is the output of `pm2 jlist`.
    fn new(all: &[Value], names: &[String], code: Option<(PathBuf, String)>) -> Result<Self> {
        let mut definitions = Vec::new();
        for wanted in names {
            let mut found = all.iter().filter(|entry| name(entry) == wanted);
            let mut definition =
                found.next().with_context(|| format!("--stop: no pm2 app named `{wanted}`"))?["pm2_env"].clone();
            ensure!(found.next().is_none(), "several pm2 apps are named `{wanted}`: give each a unique name");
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
        let paths =
            fields.into_iter().filter_map(|(what, field)| Some((what, PathBuf::from(definition[field].as_str()?))));
        paths.filter(|(_, path)| path.is_absolute()).collect()
    }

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
        if after == before { Ok(()) } else { record::write(&home()?.join(DUMP), &after) }
    }

    pub(super) fn stop(&self) -> Result<()> {
        self.change_dump(&[])?;
        for own in self.names() {
            for entry in list()?.iter().filter(|entry| name(entry) == own) {
                delete(entry)?;
            }
        }
        Ok(())
    }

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
