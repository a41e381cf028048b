//! Finds the Compose containers on the host, and inspects what they run.

mod document;
mod examine;
mod files;
mod hook;
mod stopped;

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Read as _};
use std::process::{ChildStdout, Command, Stdio};
use std::rc::Rc;

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

pub(super) use self::stopped::{Moved, Stopped, check_unchanged, recreate, start, state, stop};
use super::Args;
use crate::migrate::import::Running;
use crate::{host, output};

/// The output of `docker inspect` for a container.
struct Container(Value);

/// A running Compose service that can be migrated.
pub(super) struct Service {
    /// The names that select this service: `PROJECT/SERVICE`, the service name and the container name.
    pub(super) names: Vec<String>,
    index: usize,
    /// All Docker containers on the host.
    all: Rc<[Container]>,
}

fn docker(args: &[&str]) -> Result<String> {
    host::run(Command::new("docker").args(args))
}

/// Runs `docker inspect`. `kind` is `container` or `image`.
fn inspect(kind: &str, name: &str) -> Result<Value> {
    Ok(serde_json::from_str::<Value>(&docker(&[kind, "inspect", "--", name])?)?[0].take())
}

/// Iterates over a JSON array. Any other value counts as empty.
fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// Returns a JSON string. Any other value counts as empty.
fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

impl Container {
    fn name(&self) -> &str {
        text(&self.0["Name"]).trim_start_matches('/')
    }

    /// Returns the Compose label `name`, or an empty string if it is missing.
    fn label(&self, name: &str) -> &str {
        text(&self.0["Config"]["Labels"][format!("com.docker.compose.{name}")])
    }

    /// Returns the service name. A Watchtower uses its container name instead, because it may not be a Compose service,
    /// and several projects can each have one.
    fn service(&self) -> &str {
        if self.is_watchtower() { self.name() } else { self.label("service") }
    }

    fn is_watchtower(&self) -> bool {
        text(&self.0["Config"]["Image"]).rsplit('/').next().is_some_and(|name| name.contains("watchtower"))
    }

    /// Returns whether the container belongs to a Compose service. Containers also inherit Compose labels from images
    /// that Compose built, but those labels do not include a container number.
    fn is_service(&self) -> bool {
        !self.label("container-number").is_empty() && self.label("oneoff") != "True"
    }

    fn runs(&self) -> bool {
        self.0["State"]["Running"] == true
    }

    fn pid(&self) -> Option<u32> {
        let pid = u32::try_from(self.0["State"]["Pid"].as_u64()?).ok()?;
        if pid > 0 { Some(pid) } else { None }
    }

    /// Returns each `depends_on` service with its condition.
    fn dependencies(&self) -> impl Iterator<Item = (&str, &str)> {
        let entries = self.label("depends_on").split(',').filter(|entry| !entry.is_empty());
        entries.map(|entry| {
            let mut parts = entry.split(':');
            let service = parts.next().unwrap_or_default();
            let condition = parts.next().unwrap_or("service_started");
            (service, condition)
        })
    }

    /// Returns whether the container waits for `service` with this `depends_on` condition.
    fn waits_for(&self, service: &str, condition: &str) -> bool {
        self.dependencies().any(|dependency| dependency == (service, condition))
    }
}

impl Service {
    /// Lists the running Compose services, except Watchtowers. The list is empty if Docker is not available.
    pub(super) fn all() -> Result<Vec<Self>> {
        if host::find("docker").is_none() {
            return Ok(Vec::new());
        }
        let ids = docker(&["ps", "--all", "--quiet"]).unwrap_or_else(|error| {
            output::note(&output::line(&format!("note: cannot list Docker containers: {error:#}")));
            String::new()
        });
        if ids.is_empty() {
            return Ok(Vec::new());
        }

        // Ignore the exit status: if a container has just been removed, Docker fails but still prints the others.
        let listed = Command::new("docker").args(["container", "inspect"]).args(ids.lines()).output()?.stdout;
        let all: Rc<[Container]> = serde_json::from_slice::<Vec<Value>>(&listed)?.into_iter().map(Container).collect();

        let mut services = Vec::new();
        for (index, container) in all.iter().enumerate() {
            if container.is_service() && container.runs() && !container.is_watchtower() {
                let full_name = format!("{}/{}", container.label("project"), container.service());
                let names = vec![full_name, container.service().into(), container.name().into()];
                services.push(Self { names, index, all: all.clone() });
            }
        }
        Ok(services)
    }

    /// Returns this service's container.
    fn own(&self) -> &Container {
        &self.all[self.index]
    }

    /// Returns the project's running containers, and the one-off jobs that they depend on.
    fn project(&self) -> Vec<&Container> {
        let project = self.own().label("project");
        let members: Vec<&Container> =
            self.all.iter().filter(|one| one.is_service() && one.label("project") == project).collect();
        let is_awaited = |job: &Container| {
            members.iter().any(|one| one.runs() && one.waits_for(job.service(), "service_completed_successfully"))
        };
        members.iter().copied().filter(|one| one.runs() || is_awaited(one)).collect()
    }

    pub(super) fn describe(&self) -> String {
        format!("{}: {}", text(&self.own().0["State"]["Status"]), text(&self.own().0["Config"]["Image"]))
    }

    /// Describes the project for `import`, without the containers that `--stop` names.
    pub(super) fn running(&self, args: &Args) -> Result<Running> {
        let mut project = self.project();
        project.retain(|one| !args.stop.iter().any(|name| name == one.name() || name == one.service()));
        // Include every running Watchtower, because it determines which images the pod follows. This applies even if it
        // belongs to another project or is passed to `--stop`.
        project.retain(|one| !one.is_watchtower());
        project.extend(self.all.iter().filter(|one| one.runs() && one.is_watchtower()));

        let mut pids = BTreeMap::new();
        for container in &project {
            // A container that shares another container's network namespace has no sockets of its own.
            let shares_network = text(&container.0["HostConfig"]["NetworkMode"]).starts_with("container:");
            if !shares_network && let Some(pid) = container.pid() {
                pids.insert(container.service().to_owned(), pid);
            }
        }

        let directory = self.own().label("project.working_dir").into();
        Ok(Running {
            name: self.own().service().into(),
            text: document::of(&project)?.to_string(),
            project: Some((directory, pids)),
        })
    }
}

/// Returns the old container of a service that was migrated to the pod.
pub(super) fn container_of<'a>(containers: &'a [Stopped], service: &str) -> Result<&'a Stopped> {
    let found = containers.iter().find(|one| one.moved.is_some() && one.service == service);
    found.with_context(|| format!("the migration does not include a service named `{service}`"))
}

/// Returns the validator's or miner's container. `name` is the migration's name, `PROJECT/SERVICE`.
pub(super) fn program<'a>(containers: &'a [Stopped], name: &str) -> Result<&'a Stopped> {
    let service = match name.split_once('/') {
        Some((_, service)) => service,
        None => name,
    };
    container_of(containers, service)
}

/// Returns the ID of a container's image.
pub(super) fn image_of(container: &str) -> Result<String> {
    Ok(text(&inspect("container", container)?["Image"]).into())
}

/// Streams a container's directory to `read` as a tar archive. If the directory does not exist, `read` receives empty
/// input and the result is `None`.
pub(super) fn read_directory<T>(
    container: &str,
    path: &str,
    read: impl FnOnce(ChildStdout) -> Result<T>,
) -> Result<Option<T>> {
    let mut command = Command::new("docker");
    command.args(["cp", "--", &format!("{container}:{path}/."), "-"]).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().context("cannot run docker")?;

    let result = read(child.stdout.take().context("docker has no output")?);
    let mut message = String::new();
    BufReader::new(child.stderr.take().context("docker has no output")?.take(4096)).read_line(&mut message)?;
    let has_succeeded = child.wait()?.success();
    let value = result?;

    let is_missing = message.contains("Could not find the file") || message.contains("No such container:path");
    if !has_succeeded && is_missing {
        return Ok(None);
    }
    ensure!(has_succeeded, "cannot read `{path}` of `{container}`: {}", message.trim());
    Ok(Some(value))
}
