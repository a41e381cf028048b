//! Reads the services in a Compose file.
//!
//! Each service is read key by key, starting with the keys inherited through `extends`. As in Compose, later values
//! replace earlier ones, and lists are appended to.

mod limits;
mod network;
mod storage;
mod values;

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

pub(super) fn services(root: &Node, context: &mut Context) -> Result<Vec<Service>> {
    let mut services = Vec::new();
    for (key, node) in root.entries()? {
        match key.as_str() {
            "services" => {
                for (name, node) in node.entries()? {
                    let mut service =
                        Service { restart_behaviour: RestartBehaviour::MayEnd, ..Service::new(name, &node.place) };
                    service.host_names.push(name.clone());
                    let mut reader = Reader { context, service, from_files: Environment::new() };
                    reader.definition(root, node, 0)?;
                    reader.from_files.append(&mut reader.service.environment);
                    services.push(Service { environment: reader.from_files, ..reader.service });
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
            "include" => context.report.left_out(&node.place, key, "copy the services that you need into this file"),
            "name" => context.report.needless(&node.place, key, "--name sets the name of the Validator or Miner"),
            // Compose ignores these too.
            _ if key == "version" || key.starts_with("x-") => {}
            _ => context.report.left_out(&node.place, key, UNKNOWN),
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
        context.report.left_out(&root.place, &file.to_string_lossy(), reason);
    }
    Ok(services)
}

/// Reads one service.
struct Reader<'a, 'b> {
    context: &'a Context<'b>,
    service: Service,
    /// The variables from `env_file`. Those from `environment` take precedence.
    from_files: Environment,
}

impl Reader<'_, '_> {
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
            if let Err(error) = self.key(key, node) {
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

    fn key(&mut self, key: &str, node: &Node) -> Result<()> {
        match key {
            "image" => self.service.image = Some(self.string(node)?),
            "build" => self.service.build = Some(node.place.clone()),
            "entrypoint" => self.service.entrypoint = self.command(node)?,
            "command" => (self.service.args, self.service.args_place) = (self.command(node)?, node.place.clone()),
            "working_dir" => self.service.container["workingDir"] = json!(self.string(node)?),
            "tty" => self.service.container["tty"] = json!(self.flag(node)?),
            "stdin_open" => self.service.container["stdin"] = json!(self.flag(node)?),
            "stop_grace_period" => self.service.grace_seconds = Some(self.seconds(node)?),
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
            "logging" => self.needless(node, key, "Kubernetes keeps and rotates the logs"),
            "platform" => self.needless(node, key, "Kubernetes pulls the image for its machine"),
            "init" => self.needless(node, key, "the hook lets SIGTERM stop a Python process that runs as PID 1"),
            "ulimits" | "sysctls" => self.left_out(node, key, "set it on the Kubernetes nodes"),
            "devices" => self.left_out(node, key, "Kubernetes needs a device plugin. For a GPU, add `gpus: 1`"),
            _ if key == "extends" || key.starts_with("x-") => {}
            _ if self.network(key, node)? || self.storage(key, node)? || self.limits(key, node)? => {}
            _ => self.left_out(node, key, UNKNOWN),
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
            self.only(node, "depends_on", &["condition"]);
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
                _ => self.left_out(node, &format!("healthcheck.{key}"), UNKNOWN),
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
            if let Some(name) = name.strip_prefix(WATCHTOWER_LABEL) {
                self.service.watchtower.insert(name.into(), value.unwrap_or_default().reveal());
            } else {
                self.service.report.needless(&place, &format!("labels.{name}"), "only Docker tools read it");
            }
        }
    }
}
