//! Reads pm2 apps. Command-line options are first converted to the keys of an ecosystem file.

mod jlist;
mod named_paths;
mod paths;
mod script;
mod supervisor;

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Result;

pub(super) use self::jlist::Processes;
pub(super) use self::script::services as of_script;
use super::service::{self, Mount, Service, Source};
use super::source::Place;
use super::text::Text;
use super::tree::{Node, Value};
use super::variables::{Environment, Variable};
use super::{Context, numbers};

/// The longest `restart_delay` that only slows down a crash loop, as Kubernetes does too. A longer one is a schedule.
const BACKOFF_SECONDS: u32 = 60;
/// The settings for pm2's logs that lack `log` in their name.
const OF_LOGS: &str = "time output out out_file error err error_file err_file";
/// Settings that concern pm2 itself, or that it ignores for a single process that is not written in JavaScript.
const OF_PM2: &str = "namespace pid pid_file vizion no_vizion automation no_automation pmx no_pmx force f silent s attach \
    no_daemon exec_mode x instance_var wait_ready listen_timeout kill_retry_time treekill source_map_support env_file";

/// The command that pm2 runs for an app.
#[derive(Default)]
struct App {
    script: Text,
    interpreter: Option<String>,
    interpreter_args: Vec<Text>,
    args: Vec<Text>,
    directory: Option<(String, Place)>,
    /// Whether `exp_backoff_restart_delay` is set, which overrides `restart_delay`.
    has_backoff: bool,
    /// `max_memory_restart` as a Kubernetes quantity.
    memory: Option<(String, Place)>,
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
            own.insert(name.clone(), Variable { text: received(node)?, place: node.place.clone() });
        }
    }
    let values = own.iter().map(|(name, variable)| (name.clone(), variable.text.reveal())).collect();
    let (mut service, mut app) = (start(&node.place, &values, context)?, App::default());
    service.environment.extend(own);
    for (key, node) in node.entries()?.iter().filter(|(key, node)| !node.is_null() && !sections.contains(key)) {
        let values = match &node.value {
            Value::Map(_) => Vec::new(),
            _ => node.items().iter().filter(|item| item.scalar().is_ok()).map(received).collect::<Result<_>>()?,
        };
        app.set(&mut service, key, values, matches!(node.value, Value::List(_)), &node.place)?;
    }
    app.finish(service, context)
}

fn received(node: &Node) -> Result<Text> {
    Ok(node.received(numbers::of_pm2)?.as_str().into())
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
            "script" | "exec" => self.script = first.clone(),
            "args" => (self.args, service.args_place) = (words()?, place.clone()),
            "interpreter" | "exec_interpreter" => self.interpreter = Some(value),
            "interpreter_args" | "interpreterArgs" | "node_args" => self.interpreter_args = words()?,
            "cwd" => self.directory = Some((value, place.clone())),
            "kill_timeout" => {
                service.grace_seconds = Some(service::seconds(&format!("{value}ms")).ok_or_else(|| invalid("5000"))?);
            }
            "max_memory_restart" => {
                let limit = service::quantity(service::bytes(&value).ok_or_else(|| invalid("2G"))?);
                self.memory = Some((limit, place.clone()));
            }
            "restart_delay" => {
                let seconds = service::seconds(&format!("{value}ms")).ok_or_else(|| invalid("5000"))?;
                if seconds > BACKOFF_SECONDS {
                    service.restart_delay = Some((seconds, place.clone()));
                }
            }
            "exp_backoff_restart_delay" => self.has_backoff = true,
            _ if matches!(
                (key, &*value),
                ("autorestart" | "autostart", "true")
                    | ("watch" | "shutdown_with_message", "false")
                    | ("instances", "1")
                    | ("exec_mode", "fork")
                    | ("stop_exit_codes", "")
            ) => {}
            _ => {
                if matches!(key, "cron" | "cron_restart") {
                    service.cron = Some(value);
                }
                report(service, key, place);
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
        if self.has_backoff {
            service.restart_delay = None;
        }
        if let Some((limit, place)) = self.memory
            && context.args.memory_limit.is_none()
        {
            let reason = format!(
                "Kubernetes kills a container at its limit without letting it save, and also counts child processes \
                 and the installation. To set such a limit, pass `--memory-limit {limit}` or more"
            );
            service.report.unsupported(&place, "max_memory_restart", &reason);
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

/// Reports a setting that is not converted. The import only continues if the app works in the same way without it.
fn report(service: &mut Service, key: &str, place: &Place) {
    let report = &mut service.report;
    match key {
        "autorestart" | "no_autorestart" | "stop_exit_codes" => {
            report.unsupported(place, key, "Kubernetes restarts the app whenever it exits");
        }
        "instances" => report.unsupported(place, key, "the pod runs the app once"),
        "cron_restart" | "cron" => {
            let reason = "the pod has no schedule. The watchdog restarts a validator that stops setting weights";
            report.unsupported(place, key, reason);
        }
        "min_uptime" | "max_restarts" => report.needless(place, key, "Kubernetes never stops restarting the app"),
        "watch" | "ignore_watch" | "watch_delay" | "watch_options" | "ext" | "update_env" | "filter_env" => {
            report.needless(place, key, "code and environment variables change only with a new pod");
        }
        _ if key.starts_with("env_") && key != "env_file" => {
            report.left_out(place, key, "to use the section `env_NAME`, pass `--profile NAME`");
        }
        _ if key.contains("log") || OF_LOGS.split(' ').any(|known| known == key) => {
            report.needless(place, key, "Kubernetes keeps and rotates the logs");
        }
        _ if OF_PM2.split_whitespace().any(|known| known == key) => report.needless(place, key, "only pm2 needs it"),
        _ => report.unsupported(place, key, "import does not convert it"),
    }
}
