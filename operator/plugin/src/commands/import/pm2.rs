//! Reads pm2 apps. Command-line options are first converted to the keys of an ecosystem file.

mod jlist;
mod named_paths;
mod paths;
mod script;
mod supervisor;

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Result;
use serde_json::json;

pub(super) use self::jlist::Processes;
pub(super) use self::script::services as of_script;
use super::Context;
use super::service::{self, Mount, Service, Source};
use super::source::{Level, Place};
use super::text::Text;
use super::tree::{Node, Value};
use super::variables::{Environment, Variable};

/// The command that pm2 runs for an app.
#[derive(Default)]
struct App {
    script: Text,
    interpreter: Option<String>,
    interpreter_args: Vec<Text>,
    args: Vec<Text>,
    directory: Option<(String, Place)>,
}

/// Returns the apps in an ecosystem file, or `None` for any other document.
pub(super) fn apps(root: &Node) -> Option<&[Node]> {
    let apps = root.get("apps").unwrap_or(root).items();
    apps.iter().any(|app| app.get("script").is_some()).then_some(apps)
}

/// Converts the apps in an ecosystem file to services. `profiles` selects the `env_NAME` sections.
pub(super) fn services(root: &Node, profiles: &[String], context: &mut Context) -> Result<Vec<Service>> {
    if root.get("apps").is_some() {
        for (key, node) in root.entries()?.iter().filter(|(key, _)| key != "apps") {
            context.report.needless(&node.place, key, "import converts only `apps`");
        }
    }
    apps(root).unwrap_or_default().iter().map(|app| of_app(app, profiles, context)).collect()
}

fn of_app(node: &Node, profiles: &[String], context: &Context) -> Result<Service> {
    let sections: Vec<_> =
        ["env".into()].into_iter().chain(profiles.iter().map(|name| format!("env_{name}"))).collect();
    let mut own = Environment::new();
    for section in sections.iter().filter_map(|name| node.get(name)) {
        for (name, node) in section.entries()?.iter().filter(|(_, node)| !node.is_null()) {
            own.insert(name.clone(), Variable { text: node.scalar()?.into(), place: node.place.clone() });
        }
    }
    let values = own.iter().map(|(name, variable)| (name.clone(), variable.text.reveal())).collect();
    let (mut service, mut app) = (start(&node.place, &values, context)?, App::default());
    service.environment.extend(own);
    for (key, node) in node.entries()?.iter().filter(|(key, node)| !node.is_null() && !sections.contains(key)) {
        let values = match &node.value {
            Value::Scalar(_) | Value::List(_) => {
                node.items().iter().filter_map(|item| item.scalar().ok()).map(Text::from).collect()
            }
            _ => Vec::new(),
        };
        app.set(&mut service, key, values, matches!(node.value, Value::List(_)), &node.place)?;
    }
    app.finish(service, context)
}

/// Creates a service with the variables from `.env`, which the app would read from its working directory.
fn start(place: &Place, of_pm2: &BTreeMap<String, String>, context: &Context) -> Result<Service> {
    let environment = context.environment_of_app(of_pm2)?;
    let size = environment.iter().map(|(name, variable)| name.len() + variable.text.0.len()).sum();
    context.variables.charge(size).map_err(|error| place.error(error))?;
    // By default, a container has only 64 MiB of shared memory.
    let mounts = vec![Mount::new(place, Source::Memory(None), "/dev/shm", false)];
    Ok(Service { environment, mounts, is_on_host_network: true, ..Service::new("", place) })
}

impl App {
    fn set(&mut self, service: &mut Service, key: &str, values: Vec<Text>, is_list: bool, place: &Place) -> Result<()> {
        let first = values.first().cloned().unwrap_or_default();
        let words = || if is_list { Ok(values) } else { split(&first, place) };
        let value = first.reveal();
        let invalid = |example: &str| place.error(format!("`{key}` is invalid: enter a value such as `{example}`"));
        match key {
            "name" => service.name = value,
            "script" => self.script = first.clone(),
            "args" => (self.args, service.args_place) = (words()?, place.clone()),
            "interpreter" | "exec_interpreter" => self.interpreter = Some(value),
            "interpreter_args" | "node_args" => self.interpreter_args = words()?,
            "cwd" => self.directory = Some((value, place.clone())),
            "kill_timeout" => {
                service.grace_seconds = Some(service::seconds(&format!("{value}ms")).ok_or_else(|| invalid("5000"))?);
            }
            "max_memory_restart" => {
                let limit = service::quantity(service::bytes(&value).ok_or_else(|| invalid("2G"))?);
                service.container["resources"] =
                    json!({ "limits": { "memory": limit }, "requests": { "memory": "0" } });
            }
            _ if matches!(
                (key, &*value),
                ("autorestart", "true") | ("watch", "false") | ("instances", "1") | ("exec_mode", "fork")
            ) => {}
            _ => {
                if matches!(key, "cron" | "cron_restart") {
                    service.cron = Some(value);
                }
                let (level, reason) = reason(key);
                service.report.add(level, place, format!("`{key}` is left out: {reason}"));
            }
        }
        Ok(())
    }

    fn finish(mut self, mut service: Service, context: &Context) -> Result<Service> {
        let place = service.place.clone();
        if self.script.0.is_empty() {
            return Err(place.error("the app has no script: add one"));
        }
        // pm2 runs a script that contains spaces through a shell.
        let mut words = vec![self.script.clone()];
        let script = self.script.reveal();
        if script.contains(' ') {
            self.interpreter = Some("none".into());
            words = command_line(&self.script, &place)?;
        }
        if service.name.is_empty() {
            let stem = Path::new(&self.script.to_string()).file_stem().map(|stem| stem.to_string_lossy().into_owned());
            service.name = stem.unwrap_or_default();
        }
        let by_extension = match script.rsplit_once('.').map(|(_, extension)| extension) {
            Some("py") => "python3",
            Some("sh") => "bash",
            Some("js" | "cjs" | "mjs") => "node",
            _ => "none",
        };
        let interpreter = self.interpreter.as_deref().unwrap_or(by_extension);
        if interpreter != "none" {
            words.splice(0..0, [interpreter.into()].into_iter().chain(self.interpreter_args));
        }
        words.extend(self.args);
        paths::relocate(&mut words, self.directory, &mut service, context);
        service.entrypoint = words;
        if let Some(repository) = &context.repository {
            supervisor::recognise(&mut service, repository);
        }
        if service.container.pointer("/resources/limits/memory").is_some() && context.args.memory_limit.is_none() {
            let message = "`max_memory_restart` becomes a hard limit, also for child processes and the installation: \
                           if they need more, pass --memory-limit";
            service.report.warn(&place, message);
        }
        // Make Python's output appear immediately, as it does under pm2.
        service.environment.entry("PYTHONUNBUFFERED".into()).or_insert(Variable { text: "1".into(), place });
        Ok(service)
    }
}

/// Splits a command line into words, or wraps it in `bash -c` if it uses shell syntax.
pub(super) fn command_line(line: &Text, place: &Place) -> Result<Vec<Text>> {
    let text = line.reveal();
    if text.contains(|c| "$;&|<>*(`".contains(c)) || text.split(' ').next().is_some_and(|word| word.contains('=')) {
        return Ok(vec!["bash".into(), "-c".into(), line.clone()]);
    }
    split(line, place)
}

fn split(text: &Text, place: &Place) -> Result<Vec<Text>> {
    match text.words(false).map_err(|error| place.error(error))? {
        (words, false) => Ok(words),
        (_, true) => Err(place.error("an argument has `;`, `&`, `|`, `<` or `>`: put it in quotes")),
    }
}

fn reason(key: &str) -> (Level, &'static str) {
    match key {
        "autorestart"
        | "no_autorestart"
        | "min_uptime"
        | "max_restarts"
        | "restart_delay"
        | "exp_backoff_restart_delay" => {
            (Level::Harmless, "Kubernetes always restarts the container, with a growing delay")
        }
        "watch" | "ignore_watch" | "update_env" => {
            (Level::Harmless, "code and environment variables change only with a new pod")
        }
        "instances" | "exec_mode" => (Level::Warning, "one process uses the hotkey"),
        "cron_restart" | "cron" => {
            (Level::Warning, "`watchdog.restartAfterEpochs` restarts a validator that stops setting weights")
        }
        _ if key.starts_with("env_") => (Level::Warning, "to use the section `env_NAME`, pass `--profile NAME`"),
        _ if key.contains("log") || key.ends_with("_file") || matches!(key, "time" | "output" | "error") => {
            (Level::Harmless, "Kubernetes keeps and rotates the logs")
        }
        _ => (Level::Warning, "import does not convert it"),
    }
}
