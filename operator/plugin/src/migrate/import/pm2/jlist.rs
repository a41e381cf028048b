//! Reads the output of `pm2 jlist`, which shows the running processes regardless of which script started them.
//!
//! The list covers every subnet on the host, and each process has all the environment variables of the shell that
//! started it.

use std::collections::BTreeMap;
use std::env;
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use serde::Deserialize;
use serde_json::Value;

use super::App;
use crate::host::processes;
use crate::migrate::import::service::Service;
use crate::migrate::import::source::{Level, Place};
use crate::migrate::import::text::{Origin, Text};
use crate::migrate::import::variables::{Variable, is_name};
use crate::migrate::import::{Args, Context, git, numbers};

/// Environment variables that belong to the host, the login session or pm2. A trailing `*` matches any text.
const OF_HOST: &str = "_ _CE_* BASH* COLORTERM CONDA_* CUDA_HOME CUDA_VISIBLE_DEVICES DBUS_* DISPLAY DOCKER_HOST EDITOR HOME HOSTNAME \
    INVOCATION_ID JOURNAL_STREAM KUBECONFIG LANG LANGUAGE LC_* LD_* LESS* LOGNAME LS_COLORS MAIL MOTD_SHOWN NODE_APP_INSTANCE NVM_* \
    OLDPWD PAGER PATH PM2_* PS1 PWD PYENV_* PYTHONHOME SHELL SHLVL SSH_AGENT_PID SSH_AUTH_SOCK SSH_CLIENT SSH_CONNECTION SSH_TTY STY \
    SUDO_* SYSTEMD_* TERM TERMCAP TERM_* TMPDIR TMUX* USER UV VIRTUAL_ENV* VSCODE_* XDG_* unique_id";
/// The names of pm2's own settings, which an app inherits as environment variables if another pm2 app starts it.
const OF_PARENT: &str = "pm_* axm_* exec_* kill_retry_time restart_time args automation autorestart autostart created_at cwd env exit_code filter_env instance_var \
    instances km_link merge_logs name namespace node_args pmx status treekill unstable_restarts username version vizion* watch windowsHide";

/// The settings that change how an app runs, apart from its command and `stop_exit_codes`.
const SETTINGS: &str = "kill_timeout max_memory_restart cron_restart restart_delay exp_backoff_restart_delay autorestart \
    instances shutdown_with_message";

#[derive(Deserialize)]
struct Entry {
    pid: Option<u32>,
    pm2_env: Process,
}

#[derive(Deserialize)]
struct Process {
    #[serde(skip)]
    pid: Option<u32>,
    name: String,
    pm_cwd: PathBuf,
    pm_exec_path: PathBuf,
    #[serde(default)]
    env: BTreeMap<String, Value>,
    #[serde(flatten)]
    fields: Value,
}

/// The pm2 processes to import, which share a git clone or working directory unless `--service` names others. Never
/// empty.
pub(in crate::migrate::import) struct Processes(Vec<Process>);

impl Processes {
    /// Parses the list and selects one subnet's processes. Returns `None` if the input is not `pm2 jlist` output.
    pub(in crate::migrate::import) fn read(text: &str, start: &Place, args: &Args) -> Result<Option<Self>> {
        ensure!(
            text.lines().last() != Some("[]"),
            "{start}: pm2 has no apps: run `pm2 jlist` as the user who started them"
        );
        // pm2 can print messages around the list.
        let Some(first) = text.find("\"pm2_env\"") else { return Ok(None) };
        let Some((begin, _)) =
            text[..first].match_indices('[').find(|(at, _)| text[at + 1..].trim_start().starts_with('{'))
        else {
            return Ok(None);
        };
        // Discard the parser's error message, which could quote a secret.
        let list = Vec::<Entry>::deserialize(&mut serde_json::Deserializer::from_str(&text[begin..])).ok();
        let list = list
            .ok_or_else(|| start.error("the pm2 process list is incomplete: save the whole output of `pm2 jlist`"))?;
        let mut all: Vec<_> = list.into_iter().map(|entry| Process { pid: entry.pid, ..entry.pm2_env }).collect();

        narrow(&mut all, |process| process.fields["pmx_module"] != true);
        let root = choose(&all, start, args)?;
        all.retain(|process| process.root() == root || args.service.contains(&process.name));
        narrow(&mut all, |process| process.runs() || args.service.contains(&process.name));
        all.sort_by_key(|process| args.service.first() != Some(&process.name));
        Ok(Some(Self(all)))
    }

    pub(in crate::migrate::import) fn directory(&self) -> &Path {
        &self.0[0].pm_cwd
    }

    pub(in crate::migrate::import) fn root(&self) -> PathBuf {
        self.0[0].root()
    }

    pub(in crate::migrate::import) fn services(&self, place: &Place, context: &Context) -> Result<Vec<Service>> {
        self.0.iter().map(|process| process.service(place, context)).collect()
    }
}

/// Keeps only the items that pass `test`. If no item passes, keeps all of them.
fn narrow<T>(items: &mut Vec<T>, test: impl Fn(&T) -> bool) {
    if items.iter().any(&test) {
        items.retain(test);
    }
}

/// Returns the git clone or working directory of the pm2 apps to import. `--service`, `--netuid` and the current
/// directory select them. Fails if the remaining candidates are in several directories.
fn choose(all: &[Process], start: &Place, args: &Args) -> Result<PathBuf> {
    let (mut candidates, here) = (Vec::from_iter(all), git::root(Path::new(".")));
    narrow(&mut candidates, |process| args.service.first() == Some(&process.name));
    if let Some(netuid) = args.netuid {
        narrow(&mut candidates, |process| {
            format!("{} ", process.words("args").join(" ")).replace('=', " ").contains(&format!("--netuid {netuid} "))
        });
    }
    narrow(&mut candidates, |process| Some(process.root()) == here);
    narrow(&mut candidates, |process| process.runs());
    let (root, names) = (candidates[0].root(), candidates.iter().map(|process| &*process.name).collect::<Vec<_>>());
    ensure!(
        candidates.iter().all(|process| process.root() == root),
        "{start}: pm2 runs apps in several directories: choose one of `{}` with --service",
        names.join("`, `")
    );
    Ok(root)
}

fn scalar(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(number) => numbers::of_pm2(&number.to_string()),
        Value::Bool(_) => Some(value.to_string()),
        _ => None,
    }
}

fn is_listed(list: &str, name: &str) -> bool {
    list.split(' ').any(|entry| entry.strip_suffix('*').map_or(name == entry, |start| name.starts_with(start)))
}

impl Process {
    fn runs(&self) -> bool {
        !matches!(self.fields["status"].as_str(), Some("stopped" | "errored")) || self.setting("cron_restart").is_some()
    }

    /// Returns a setting's value, or `None` if it is unset or disabled with 0.
    fn setting(&self, key: &str) -> Option<String> {
        scalar(&self.fields[key]).filter(|value| value != "0")
    }

    /// Returns the process's git clone, or else its working directory.
    fn root(&self) -> PathBuf {
        git::root(&self.pm_cwd).or_else(|| git::root(self.pm_exec_path.parent()?)).unwrap_or(self.pm_cwd.clone())
    }

    fn words(&self, field: &str) -> Vec<String> {
        match &self.fields[field] {
            Value::Array(items) => items.iter().filter_map(scalar).collect(),
            other => scalar(other).and_then(|line| shlex::split(&line)).unwrap_or_default(),
        }
    }

    fn service(&self, place: &Place, context: &Context) -> Result<Service> {
        let of_pm2 = self.env.iter().filter_map(|(name, value)| Some((name.clone(), scalar(value)?))).collect();
        let (mut service, mut app) = (super::start(place, &of_pm2, context)?, self.app(place));
        let of_files: Vec<_> = service.environment.values().map(|variable| variable.text.reveal()).collect();
        service.name.clone_from(&self.name);
        for key in SETTINGS.split_whitespace() {
            if let Some(value) = self.setting(key) {
                app.set(&mut service, key, vec![value.as_str().into()], false, place)?;
            }
        }
        if !self.words("stop_exit_codes").is_empty() {
            super::report(&mut service, "stop_exit_codes", place);
        }
        let interpreter = Path::new(self.fields["exec_interpreter"].as_str().unwrap_or_default());
        service
            .pythons
            .extend([interpreter, &self.pm_exec_path].iter().filter_map(|path| Some(path.parent()?.parent()?.into())));
        // `uv run` uses the project's environment, whichever one is active.
        if !app.script.reveal().split(' ').take(1).eq(["uv"]) {
            service.pythons.extend(
                ["VIRTUAL_ENV", "CONDA_PREFIX"].iter().filter_map(|name| Some(self.env.get(*name)?.as_str()?.into())),
            );
        }
        self.add_variables(&mut service, context);

        let mut service = app.finish(service, context)?;
        service.conceal(self.env.values().filter_map(scalar).chain(of_files));
        // Verify the PID, because the list may be stale or from another host.
        service.pid = self.pid.filter(|pid| processes::environment(*pid).get("name") == Some(&self.name));
        Ok(service)
    }

    /// Reconstructs the app's command. pm2 has resolved executables to host paths, so they are reduced to names that
    /// the container can look up.
    fn app(&self, place: &Place) -> App {
        let name = |path: &Path| path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let texts = |field: &str| self.words(field).iter().map(|word| word.as_str().into()).collect();
        let (script, root) = (&self.pm_exec_path, self.root());
        let mut app = App {
            script: script
                .strip_prefix(&self.pm_cwd)
                .ok()
                .filter(|_| self.pm_cwd.starts_with(&root))
                .unwrap_or(script)
                .to_string_lossy()
                .as_ref()
                .into(),
            interpreter: self.fields["exec_interpreter"].as_str().map(|path| name(Path::new(path))),
            interpreter_args: texts("node_args"),
            args: texts("args"),
            directory: Some((self.pm_cwd.to_string_lossy().into(), place.clone())),
            ..App::default()
        };
        let directory = script.parent().unwrap_or(script);
        let is_in_environment = directory.join("python").exists() || directory.to_string_lossy().ends_with("venv/bin");
        if directory.ends_with("bin") && (is_in_environment || !script.starts_with(&root)) {
            (app.script, app.interpreter) = (name(script).as_str().into(), Some("none".into()));
        } else if app.interpreter.as_deref() == Some("none") {
            app.script = Path::new(".").join(app.script.reveal()).to_string_lossy().as_ref().into();
        }
        if let ("bash" | "sh", [flag, line]) = (&*app.script.reveal(), &self.words("args")[..])
            && flag == "-c"
        {
            (app.script, app.args) = (line.as_str().into(), Vec::new());
        }
        app
    }

    fn add_variables(&self, service: &mut Service, context: &Context) {
        let (args, place) = (context.args, service.place.clone());
        let (mut of_host, mut of_shell) = (Vec::new(), Vec::new());
        for (name, value) in &self.env {
            let is_set_by_flag = args.env.iter().any(|flag| flag.split('=').next() == Some(name));
            // Skip the empty object that pm2 adds under the app's name.
            let Some(value) = scalar(value).filter(|_| *name != self.name && !is_set_by_flag) else { continue };
            let is_kept = args.keep_env.contains(name);
            if !is_kept && (!is_name(name) || is_listed(OF_HOST, name) || is_listed(OF_PARENT, name)) {
                of_host.push(name.as_str());
            } else if !is_kept
                && !context.is_running
                && env::var(name).is_ok_and(|own| own == value)
                && !service.environment.contains_key(name)
            {
                of_shell.push(name.as_str());
            } else {
                let text = Text::new(&value, Origin::Secret);
                service.environment.insert(name.clone(), Variable { text, place: place.clone() });
            }
        }
        for (level, owner, names) in
            [(Level::Notice, "the machine and pm2", of_host), (Level::Warning, "your shell", of_shell)]
        {
            if !names.is_empty() {
                let message = format!(
                    "environment variables from {owner} are left out, unless --keep-env names them: {}",
                    names.join(",")
                );
                service.report.add(level, &place, message);
            }
        }
    }
}
