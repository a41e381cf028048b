//! Reads the services in a Compose file.
//!
//! Each service is read key by key, starting with the keys inherited through `extends`. As in Compose, later values
//! replace earlier ones, and lists are appended to.

mod limits;
mod network;
mod shared;
mod storage;
mod values;

use std::env;

use anyhow::{Context as _, Result};
use serde_json::json;

use super::service::{Condition, RestartBehaviour, Service};
use super::source::{self, MAX_DEPTH};
use super::text::Text;
use super::tree::{Node, Value};
use super::variables::{Environment, Scope, Variable};
use super::{Context, yaml};
use crate::output::flag;

const WATCHTOWER_LABEL: &str = "com.centurylinklabs.watchtower.";
const UNKNOWN: &str = "import does not convert it. Add its counterpart to the pod template if the service needs it";
/// The prefixes of labels that make another container route requests to a service, or run commands in it.
const ACTIVE_LABELS: [&str; 4] = ["traefik.", "caddy", "ofelia.", "com.centurylinklabs.watchtower.lifecycle."];
/// The logging drivers that keep the logs on the host.
const LOCAL_LOGS: [&str; 5] = ["", "json-file", "local", "journald", "none"];

pub(crate) fn is_active_label(name: &str) -> bool {
    ACTIVE_LABELS.iter().any(|prefix| name.starts_with(prefix))
}

pub(super) fn services(root: &Node, context: &mut Context) -> Result<Vec<Service>> {
    let mut services = Vec::new();
    for (key, node) in root.entries()? {
        match key.as_str() {
            "services" => {
                for (name, node) in node.entries()? {
                    let mut service =
                        Service { restart_behaviour: RestartBehaviour::MayEnd, ..Service::new(name, &node.place) };
                    service.host_names.push(name.clone());
                    let mut reader =
                        Reader { context, service, from_files: Environment::new(), has_no_entrypoint: false };
                    reader.definition(root, node, 0)?;
                    services.push(reader.finish(root));
                }
            }
            "volumes" | "networks" => {
                for (name, definition) in node.entries()? {
                    for (option, node) in definition.entries()? {
                        let reason = "the pod has new volumes, and one network for all its containers";
                        context.report.needless(&node.place, &format!("{key}.{name}.{option}"), reason);
                    }
                }
            }
            "secrets" | "configs" => {}
            "include" => context.report.unsupported(&node.place, key, "copy the services that you need into this file"),
            "name" => context.report.needless(&node.place, key, "--name sets the name of the Validator or Miner"),
            // Compose ignores these too.
            _ if key == "version" || key.starts_with("x-") => {}
            _ => context.report.unsupported(&node.place, key, UNKNOWN),
        }
    }
    let name_in_docker = |network: &String| {
        let definition = root.get("networks")?.get(network)?;
        let Some(name) = definition.get("name") else { return definition.get("external").map(|_| network.clone()) };
        Some(context.variables.expand(name.scalar().ok()?, Scope::Value, &name.place).ok()?.reveal())
    };
    for service in &mut services {
        service.networks = service.networks.iter().filter_map(name_in_docker).collect();
    }
    let overrides = ["yaml", "yml"].map(|extension| root.place.file.with_extension(format!("override.{extension}")));
    for file in overrides.iter().filter(|file| file.exists()) {
        let reason = "import reads one file. `docker compose config --no-interpolate --no-env-resolution` merges both";
        context.report.unsupported(&root.place, &file.file_name().unwrap_or_default().to_string_lossy(), reason);
    }
    Ok(services)
}

/// Reads one service.
struct Reader<'a, 'b> {
    context: &'a Context<'b>,
    service: Service,
    /// The variables from `env_file`. Those from `environment` take precedence.
    from_files: Environment,
    /// Whether an empty `entrypoint` removes that of the image.
    has_no_entrypoint: bool,
}

impl Reader<'_, '_> {
    /// Applies the rules that depend on several keys.
    fn finish(mut self, root: &Node) -> Service {
        let checked = self.check_volumes(root).and_then(|()| self.check_networks(root));
        let mut service = self.service;
        service.report.defer(checked);
        if self.has_no_entrypoint {
            service.entrypoint = std::mem::take(&mut service.args);
        }
        if service.needs_host_access
            && let Some(security) = service.container.get_mut("securityContext").and_then(|all| all.as_object_mut())
        {
            // Kubernetes rejects this field beside `privileged` or `SYS_ADMIN`.
            security.remove("allowPrivilegeEscalation");
        }
        self.from_files.append(&mut service.environment);
        Service { environment: self.from_files, ..service }
    }

    fn definition(&mut self, root: &Node, node: &Node, depth: usize) -> Result<()> {
        if let Some(extends) = node.get("extends") {
            if depth == MAX_DEPTH {
                return Err(extends
                    .place
                    .error(format!("`extends` has a cycle or more than {MAX_DEPTH} levels: remove one")));
            }
            let other = extends.get("file").map(|file| self.other_file(file)).transpose()?;
            let (root, name) = (other.as_ref().unwrap_or(root), self.text(extends.get("service").unwrap_or(extends))?);
            let base = root.get("services").and_then(|services| services.get(&name.reveal()));
            let base =
                base.ok_or_else(|| extends.place.error(format!("there is no service `{name}`: correct `extends`")))?;
            self.definition(root, base, depth + 1)?;
        }
        self.context.variables.charge(node.size()).map_err(|error| node.place.error(error))?;
        for (key, node) in node.entries()?.iter().filter(|(_, node)| !node.is_null()) {
            if let Err(error) = self.key(root, key, node) {
                self.service.report.errors.push(error);
            }
        }
        Ok(())
    }

    fn other_file(&mut self, node: &Node) -> Result<Node> {
        let path = self.path(node)?;
        let text = source::read(&path).with_context(|| node.place.to_string())?;
        self.context.variables.charge(text.len()).map_err(|error| node.place.error(error))?;
        yaml::parse(&text, &source::Place::start(path))
    }

    fn key(&mut self, root: &Node, key: &str, node: &Node) -> Result<()> {
        match key {
            "image" => self.service.image = Some(self.string(node)?),
            "build" => self.service.build = Some(node.place.clone()),
            "entrypoint" => {
                self.service.entrypoint = self.command(node)?;
                self.has_no_entrypoint = self.service.entrypoint.iter().all(|word| word.0.is_empty());
            }
            "command" => (self.service.args, self.service.args_place) = (self.command(node)?, node.place.clone()),
            "working_dir" => self.service.container["workingDir"] = json!(self.string(node)?),
            "tty" => self.service.container["tty"] = json!(self.flag(node)?),
            "stdin_open" => self.service.container["stdin"] = json!(self.flag(node)?),
            "stop_grace_period" => self.service.grace_seconds = Some(self.seconds(node)?),
            "stop_signal" => self.service.stop_signal = Some((self.string(node)?, node.place.clone())),
            "init" => self.service.init = self.flag(node)?.then(|| node.place.clone()),
            "secrets" | "configs" => node.items().iter().try_for_each(|file| self.file(root, key, file))?,
            "profiles" => self.service.profiles = self.strings(node)?,
            "environment" => self.environment(node),
            "env_file" => node.items().iter().try_for_each(|file| self.env_file(file))?,
            "depends_on" => self.depends_on(node)?,
            "healthcheck" => self.healthcheck(node)?,
            "labels" => self.labels(node),
            "pull_policy" => match self.string(node)?.as_str() {
                "always" => self.service.container["imagePullPolicy"] = json!("Always"),
                "never" => self.service.container["imagePullPolicy"] = json!("Never"),
                "missing" | "if_not_present" => self.service.container["imagePullPolicy"] = json!("IfNotPresent"),
                _ => self.needless(node, key, "Kubernetes has no such policy. `spec.updates` installs new images"),
            },
            "restart" => {
                self.service.restart_behaviour = match self.string(node)?.as_str() {
                    "always" | "unless-stopped" => RestartBehaviour::Restarts,
                    "no" | "false" => RestartBehaviour::Ends,
                    _ => RestartBehaviour::MayEnd,
                };
            }
            "logging" if LOCAL_LOGS.contains(&&*self.field(node, "driver")?) => {
                self.needless(node, key, "Kubernetes keeps and rotates the logs");
            }
            "logging" => self.unsupported(node, key, "Kubernetes keeps the logs on its node. Use a log collector"),
            "develop" | "attach" | "annotations" => self.needless(node, key, "only Docker tools read it"),
            "platform" => self.needless(node, key, "Kubernetes pulls the image for its machine"),
            "sysctls" => self.unsupported(node, key, "add it to the pod's `securityContext`, if the kubelet allows it"),
            "devices" => self.unsupported(node, key, "Kubernetes needs a device plugin. For a GPU, add `gpus: 1`"),
            _ if key == "extends" || key.starts_with("x-") => {}
            _ if self.network(key, node)? || self.storage(key, node)? || self.limits(key, node)? => {}
            _ => self.unsupported(node, key, UNKNOWN),
        }
        Ok(())
    }

    fn command(&mut self, node: &Node) -> Result<Vec<Text>> {
        if let Value::List(items) = &node.value {
            return items.iter().map(|item| self.text(item)).collect();
        }
        let (words, is_cut) = self.text(node)?.words(true).map_err(|error| node.place.error(error))?;
        if is_cut {
            let message =
                "the command ends at its first `;`, `&`, `|`, `<` or `>`, as in Compose: use `sh -c` for the rest";
            self.service.report.warn(&node.place, message);
        }
        Ok(words)
    }

    fn environment(&mut self, node: &Node) {
        for (name, text, place) in self.pairs(node) {
            let own = text.map(|text| Variable { text, place: place.clone() });
            if let Some(variable) = own.or_else(|| self.context.variables.known.get(&name).cloned()) {
                self.service.environment.insert(name, variable);
            } else if env::var_os(&name).is_some() {
                let reason = format!("Compose takes it from your shell. To do that, pass `{}`", flag("--env", &name));
                self.service.report.unsupported(&place, &name, &reason);
            } else {
                let reason =
                    format!("it has no value. To use the value from your shell, pass `{}`", flag("--env", &name));
                self.service.report.left_out(&place, &name, &reason);
            }
        }
    }

    fn env_file(&mut self, node: &Node) -> Result<()> {
        self.only(node, "env_file", &["path", "required"]);
        let path = self.path(node.get("path").unwrap_or(node))?;
        if source::on_disk(&path).exists() {
            let read = self.context.variables.read(&path, &mut self.from_files);
            read.with_context(|| node.place.to_string())?;
        } else if node.get("required").map_or(Ok(true), |required| self.flag(required))? {
            let message = format!("`{}` is missing: create it, or remove it from `env_file`", path.display());
            return Err(node.place.error(message));
        }
        Ok(())
    }

    fn depends_on(&mut self, node: &Node) -> Result<()> {
        for (name, node) in self.named(node)? {
            // `restart` and `required` only affect Compose's own commands.
            self.only(node, "depends_on", &["condition", "restart", "required"]);
            let conditions = [
                ("service_started", Condition::Started),
                ("service_healthy", Condition::Healthy),
                ("service_completed_successfully", Condition::Completed),
            ];
            let find = |text: &str| conditions.iter().find(|(name, _)| *name == text).map(|(_, condition)| *condition);
            let condition =
                node.get("condition").map(|node| self.parse(node, "a condition such as `service_healthy`", find));
            let condition = condition.transpose()?.unwrap_or(Condition::Started);
            self.service.dependencies.insert(name, (condition, node.place.clone()));
        }
        Ok(())
    }

    fn healthcheck(&mut self, node: &Node) -> Result<()> {
        for (key, node) in node.entries()? {
            match key.as_str() {
                "test" => self.service.health.test = self.health_test(node)?,
                "interval" => self.service.health.interval_seconds = Some(self.seconds(node)?),
                "timeout" => self.service.health.timeout_seconds = Some(self.seconds(node)?),
                "start_interval" => self.service.health.start_interval_seconds = Some(self.seconds(node)?),
                "retries" => self.service.health.retries = Some(self.number::<u16>(node)?.into()),
                // A failing probe never kills the container, so no start period is needed. `disable` is handled below.
                "start_period" | "disable" => {}
                _ => self.unsupported(node, &format!("healthcheck.{key}"), UNKNOWN),
            }
        }
        if node.get("disable").map_or(Ok(false), |disable| self.flag(disable))? {
            self.service.health.test.clear();
        }
        Ok(())
    }

    fn health_test(&mut self, node: &Node) -> Result<Vec<Text>> {
        let mut words = node.items().iter().map(|item| self.text(item)).collect::<Result<Vec<_>>>()?;
        let is_list = matches!(node.value, Value::List(_)) && !words.is_empty();
        let kind = if is_list { words.remove(0).reveal() } else { "CMD-SHELL".into() };
        match kind.as_str() {
            _ if words.is_empty() => Ok(words),
            "CMD" => Ok(words),
            "CMD-SHELL" => Ok([vec!["/bin/sh".into(), "-c".into()], words].concat()),
            _ => Err(node.place.error("`test` is invalid: start the list with CMD or CMD-SHELL")),
        }
    }

    fn labels(&mut self, node: &Node) {
        for (name, value, place) in self.pairs(node) {
            if is_active_label(&name) {
                let reason = "the container that acts on this label cannot see the pod";
                self.service.report.unsupported(&place, "labels", reason);
            } else if let Some(name) = name.strip_prefix(WATCHTOWER_LABEL) {
                self.service.watchtower.insert(name.into(), value.unwrap_or_default().reveal());
            } else {
                self.service.report.needless(&place, &format!("labels.{name}"), "only Docker tools read it");
            }
        }
    }
}
