//! Adds findings from the host's containers to the plan: image digests, neighbouring containers and updaters.

use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use super::{Container, Moved, Service, Stopped, files, hook, inspect, items, text};
use crate::host::processes::Sockets;
use crate::install::Loader;
use crate::migrate::adopt::plan::PlanSummary;
use crate::migrate::adopt::scripts::{self, Mentions};
use crate::migrate::adopt::{Check, pm2};
use crate::migrate::import::{CHAIN_PORTS, Imported, OpenedPort, slug};
use crate::output::flag;

impl Service {
    /// Returns the containers and the pm2 apps that the migration stops.
    ///
    /// 1. Pins each migrated service to its current image, and orders the services before their dependencies.
    /// 2. Checks for files that the containers have written outside their volumes.
    /// 3. Makes the main container's Python load the hook, which forwards signing requests to the sidecar.
    /// 4. Checks for cron jobs and pm2 apps that could restart the old container.
    /// 5. Selects the other containers to stop: those that `--stop` names, and Watchtowers that are no longer needed.
    /// 6. Checks the containers that stay in Docker.
    pub(in crate::migrate::adopt) fn examine(
        &self,
        imported: &mut Imported,
        summary: &mut PlanSummary,
    ) -> Result<(Vec<Stopped>, Option<pm2::Stopped>)> {
        let project = self.project();
        let mut moved = Vec::new();
        for (service, name) in imported.decided.services.clone() {
            let container =
                *project.iter().find(|one| one.service() == service).context("a service has no container")?;
            let image = pin(container, &name, imported, summary)?;
            moved.push((container, Moved { container: name, image }));
        }
        moved.sort_by_key(|(container, _)| std::cmp::Reverse(depth(container, &project, project.len())));
        let in_pod: Vec<&Container> = moved.iter().map(|(container, _)| *container).collect();

        summary.serves = imported.ports.iter().any(OpenedPort::is_public);

        files::check_program(self.own(), imported, summary)?;
        for supporting in in_pod.iter().filter(|one| one.runs() && one.name() != self.own().name()) {
            files::check_supporting(supporting, imported, summary)?;
        }
        hook::configure(self.own(), &mut imported.resource.spec, summary)?;

        let working_dir = Path::new(self.own().label("project.working_dir"));
        let directory = if working_dir.is_absolute() { Some(working_dir) } else { None };
        let old = Mentions { managers: &["docker", "docker-compose"], name: self.own().name(), directory };
        scripts::check_crontab(&old, summary);
        let apps = pm2::updaters_of(&old, summary)?;

        let mut stopped = self.containers_named(&summary.args.stop, apps.as_ref())?;
        let is_stopped = |one: &Container| in_pod.iter().chain(&stopped).any(|other| other.name() == one.name());
        let (watchtowers, staying): (Vec<&Container>, Vec<&Container>) =
            self.all.iter().filter(|one| one.runs() && !is_stopped(one)).partition(|one| one.is_watchtower());
        for watchtower in watchtowers {
            let is_in_project = watchtower.label("project") == self.own().label("project");
            if staying.is_empty() && is_in_project {
                stopped.push(watchtower);
            } else {
                check_watchtower(watchtower, summary);
            }
        }

        for neighbour in staying {
            check_neighbour(neighbour, &in_pod, summary);
        }

        let updaters = stopped.into_iter().map(|container| Stopped::new(container, None));
        let services = moved.into_iter().map(|(container, moved)| Stopped::new(container, Some(moved)));
        Ok((updaters.chain(services).collect(), apps))
    }

    /// Returns the containers that the values of `--stop` name, by container name or as a service of this project.
    /// Fails if a value names neither a container nor one of the pm2 `apps`.
    fn containers_named(&self, names: &[String], apps: Option<&pm2::Stopped>) -> Result<Vec<&Container>> {
        let project = self.own().label("project");
        let mut containers = Vec::new();
        for name in names {
            let has_name =
                |one: &&Container| one.name() == name || (one.service() == name && one.label("project") == project);
            if let Some(container) = self.all.iter().find(has_name) {
                containers.push(container);
            } else {
                let is_app = apps.is_some_and(|apps| apps.names().contains(&name.as_str()));
                ensure!(is_app, "--stop: no Docker container or pm2 app named `{name}`");
            }
        }
        Ok(containers)
    }
}

/// Checks that a Watchtower that keeps running does not restart stopped containers.
fn check_watchtower(watchtower: &Container, summary: &mut PlanSummary) {
    let name = watchtower.name();
    // The setting can be a flag or an environment variable.
    let settings = watchtower.0["Config"].to_string().to_lowercase().replace('_', "-");
    if settings.contains("revive-stopped") {
        let question = format!(
            "`{name}` restarts stopped containers: remove its revive-stopped setting, or pass `{}`",
            flag("--stop", name)
        );
        summary.check(Check::Updaters, &question, "If it does not manage this service");
    } else {
        summary
            .row("keeps", format!("{name}, which other containers may need. It does not restart stopped containers"));
    }
}

/// Returns the length of the container's longest dependency chain, up to `limit`.
fn depth(container: &Container, project: &[&Container], limit: usize) -> usize {
    if limit == 0 {
        return 0;
    }
    let needed = project.iter().filter(|one| container.dependencies().any(|(name, _)| name == one.service()));
    needed.map(|one| depth(one, project, limit - 1) + 1).max().unwrap_or(0)
}

/// Returns an image's repository without tag or digest, in Docker's short form.
fn repository(image: &str) -> &str {
    let image = image.split('@').next().unwrap_or(image);
    let image = match image.rsplit_once(':') {
        // A colon before a slash belongs to the registry's port.
        Some((name, tag)) if !tag.contains('/') => name,
        _ => image,
    };
    image.trim_start_matches("docker.io/").trim_start_matches("library/")
}

/// Pins the pod's container `name` to the image that is currently running, unless the user has chosen another. Returns
/// the image reference.
fn pin(container: &Container, name: &str, imported: &mut Imported, summary: &mut PlanSummary) -> Result<String> {
    let spec = &mut imported.resource.spec;
    let has_updates = spec.updates.is_some();
    let pod_container = spec.containers().find(|one| one.name == name).context("the pod lacks a service")?;
    let named = text(&container.0["Config"]["Image"]);
    let service = container.service();
    if let Some(other) = &pod_container.image
        && other != named
    {
        summary.row("code", format!("{other} for `{service}`, in place of {named}"));
        return Ok(other.clone());
    }

    let id = text(&container.0["Image"]);
    let image = inspect("image", id)?;
    let pinned = if let Some(reference) = registry_reference(named, &image) {
        reference
    } else {
        let local = format!("localhost/adopted/{}:{:.12}", slug(service, 60), id.trim_start_matches("sha256:"));
        if has_updates || Loader::find(&summary.kubectl)?.is_none() {
            summary.ask(format!(
                "the image {named} of `{service}` is not in a registry: push it to one, and pass `{}`",
                flag("--image", &format!("{service}=IMAGE"))
            ));
        }
        summary.local_images.push((id.into(), local.clone()));
        pod_container.image_pull_policy = Some("Never".into());
        local
    };

    pod_container.image = Some(pinned.clone());
    summary.row("code", format!("{pinned} for `{service}`"));
    Ok(pinned)
}

/// Returns the image name `named` with its digest appended, or `None` if the image is not in a registry. `image` is the
/// output of `docker inspect` for that image.
fn registry_reference(named: &str, image: &Value) -> Option<String> {
    if named.contains('@') {
        return Some(named.to_owned());
    }

    // With the containerd image store, an image that Compose built locally also has a digest.
    let is_built = image["Config"]["Labels"]["com.docker.compose.project"].is_string() && !named.contains('/');
    if is_built {
        return None;
    }

    let pulled = items(&image["RepoDigests"]).map(text).find(|pulled| repository(pulled) == repository(named))?;
    let (_, digest) = pulled.split_once('@')?;
    let has_tag = named.rsplit('/').next().is_some_and(|name| name.contains(':'));
    Some(if has_tag { format!("{named}@{digest}") } else { format!("{named}:latest@{digest}") })
}

/// Checks whether a container that stays in Docker depends on a migrated service or vice versa, because the pod cannot
/// join Docker's networks. Also checks whether that container could restart the old validator's container.
fn check_neighbour(neighbour: &Container, in_pod: &[&Container], summary: &mut PlanSummary) {
    let name = neighbour.name();
    let stop = flag("--stop", name);
    for own in in_pod {
        let service = own.service();
        let is_needed = neighbour.label("project") == own.label("project")
            && neighbour.dependencies().any(|(name, _)| name == service);
        if is_connected_to(own, neighbour) {
            let question = format!(
                "`{service}` is connected to the container `{name}`, which stays in Docker's network: \
                 publish its port and configure the service to use that address, or do not migrate this service"
            );
            summary.check(Check::Neighbours, &question, "If it works without that container");
        } else if is_needed || is_connected_to(neighbour, own) {
            let question = format!(
                "`{name}` stays in Docker, but depends on `{service}`: migrate it too with --service, \
                 or pass `{stop}`"
            );
            summary.check(Check::Neighbours, &question, "If it works without that service");
        }
    }

    let project = in_pod.first().map_or("", |own| own.label("project.working_dir"));
    let sources: Vec<&str> = items(&neighbour.0["Mounts"]).map(|mount| text(&mount["Source"])).collect();
    let has_files =
        sources.iter().any(|source| Path::new(project).starts_with(source) || Path::new(source).starts_with(project));
    let has_docker_socket = sources.iter().any(|source| source.ends_with("docker.sock"));
    if !project.is_empty() && has_files && has_docker_socket {
        let question = format!(
            "`{name}` has access to Docker and the project's files, so it may restart the old container: \
             pass `{stop}`"
        );
        summary.check(Check::Updaters, &question, "If it does not");
    }
}

/// Returns whether `client` has a TCP connection to one of `server`'s addresses. Connections to the ports of a
/// subtensor node do not count.
fn is_connected_to(client: &Container, server: &Container) -> bool {
    let Some(pid) = client.pid() else { return false };
    let is_on_host = client.0["HostConfig"]["NetworkMode"] == "host";
    let sockets = if is_on_host { Sockets::of(pid) } else { Sockets::beside(pid) };

    let networks = server.0["NetworkSettings"]["Networks"].as_object().into_iter().flatten();
    let addresses: Vec<&str> = networks.map(|(_, network)| text(&network["IPAddress"])).collect();
    sockets
        .called()
        .iter()
        .any(|called| addresses.contains(&&*called.ip().to_string()) && !CHAIN_PORTS.contains(&called.port()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_one_repository_are_equal() {
        assert_eq!(["redis:7", "docker.io/library/redis", "redis@sha256:0"].map(repository), ["redis"; 3]);
        assert_eq!(repository("registry.example:5000/a"), "registry.example:5000/a");
    }
}
