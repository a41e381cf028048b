//! Adds findings from the host's containers to the plan: image digests, neighbouring containers and updaters.

use std::path::Path;

use anyhow::{Context as _, Result, ensure};

use super::{Container, Moved, Service, Stopped, files, hook, inspect, items, text};
use crate::commands::adopt::plan::PlanSummary;
use crate::commands::adopt::scripts::{self, Mentions};
use crate::commands::adopt::{Check, pm2};
use crate::commands::import::{CHAIN_PORTS, Imported, slug};
use crate::commands::install::Loader;
use crate::host::processes::Sockets;
use crate::output::flag;

impl Service {
    /// Returns the containers and the pm2 apps that the migration stops.
    pub(in crate::commands::adopt) fn examine(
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
        let is_public = |port: &String| !port.contains("127.0.0.1");
        summary.serves = imported.ports.iter().any(is_public);
        files::check_program(self.own(), imported, summary)?;
        for supporting in in_pod.iter().filter(|one| one.runs() && one.name() != self.own().name()) {
            files::check_supporting(supporting, imported, summary)?;
        }
        hook::reach(self.own(), &mut imported.resource.spec, summary)?;

        let directory = Some(Path::new(self.own().label("project.working_dir"))).filter(|path| path.is_absolute());
        let old = Mentions { managers: &["docker", "docker-compose"], name: self.own().name(), directory };
        scripts::check_crontab(&old, summary);
        let apps = pm2::updaters_of(&old, summary)?;

        let mut stopped = Vec::new();
        for name in &summary.args.stop {
            let is_meant = |one: &&Container| {
                one.name() == name || (one.service() == name && one.label("project") == self.own().label("project"))
            };
            let container = self.all.iter().find(is_meant);
            let is_app = apps.as_ref().is_some_and(|apps| apps.names().contains(&name.as_str()));
            ensure!(container.is_some() || is_app, "--stop: no Docker container or pm2 app named `{name}`");
            stopped.extend(container);
        }
        let is_taken = |one: &Container| in_pod.iter().chain(&stopped).any(|other| other.name() == one.name());
        let (watchtowers, staying): (Vec<&Container>, Vec<&Container>) =
            self.all.iter().filter(|one| one.runs() && !is_taken(one)).partition(|one| one.is_watchtower());
        for watchtower in watchtowers {
            let (name, settings) =
                (watchtower.name(), watchtower.0["Config"].to_string().to_lowercase().replace('_', "-"));
            if staying.is_empty() && watchtower.label("project") == self.own().label("project") {
                stopped.push(watchtower);
            } else if settings.contains("revive-stopped") {
                let question = format!(
                    "`{name}` restarts stopped containers: remove its revive-stopped setting, or pass `{}`",
                    flag("--stop", name)
                );
                summary.check(Check::Updaters, &question, "If it does not manage this service");
            } else {
                summary.row(
                    "keeps",
                    format!("{name}, which other containers may need. It does not restart stopped containers"),
                );
            }
        }
        for neighbour in staying {
            check_neighbour(neighbour, &in_pod, summary);
        }
        let updaters = stopped.into_iter().map(|container| Stopped::new(container, None));
        let services = moved.into_iter().map(|(container, moved)| Stopped::new(container, Some(moved)));
        Ok((updaters.chain(services).collect(), apps))
    }
}

/// Returns the length of the container's longest dependency chain, up to `limit`.
fn depth(container: &Container, project: &[&Container], limit: usize) -> usize {
    let needed =
        project.iter().filter(|one| limit > 0 && container.dependencies().any(|(name, _)| name == one.service()));
    needed.map(|one| depth(one, project, limit - 1) + 1).max().unwrap_or(0)
}

/// Returns an image's repository without tag or digest, in Docker's short form.
fn repository(image: &str) -> &str {
    let image = image.split('@').next().unwrap_or(image);
    let image = image.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')).map_or(image, |(name, _)| name);
    image.trim_start_matches("docker.io/").trim_start_matches("library/")
}

/// Pins the pod's container `name` to the image that is currently running, unless the user has chosen another. Returns
/// the image reference.
fn pin(container: &Container, name: &str, imported: &mut Imported, summary: &mut PlanSummary) -> Result<String> {
    let spec = &mut imported.resource.spec;
    let is_followed = spec.updates.is_some();
    let own = spec.containers().find(|one| one.name == name).context("the pod lacks a service")?;
    let (named, service) = (text(&container.0["Config"]["Image"]), container.service());
    if let Some(other) = own.image.clone().filter(|image| image != named) {
        summary.row("code", format!("{other} for `{service}`, in place of {named}"));
        return Ok(other);
    }
    let (id, image) = (text(&container.0["Image"]), inspect("image", text(&container.0["Image"]))?);
    // With the containerd image store, an image that Compose built locally also has a digest.
    let is_built = image["Config"]["Labels"]["com.docker.compose.project"].is_string() && !named.contains('/');
    let mut digests =
        items(&image["RepoDigests"]).map(text).filter(|digest| !is_built && repository(digest) == repository(named));
    let pinned = match digests.next().and_then(|digest| digest.split_once('@')) {
        _ if named.contains('@') => named.to_owned(),
        Some((_, digest)) if named.rsplit('/').next().is_some_and(|name| name.contains(':')) => {
            format!("{named}@{digest}")
        }
        Some((_, digest)) => format!("{named}:latest@{digest}"),
        None => {
            let local = format!("localhost/adopted/{}:{:.12}", slug(service, 60), id.trim_start_matches("sha256:"));
            if is_followed || Loader::find(&summary.kubectl)?.is_none() {
                summary.ask(format!(
                    "the image {named} of `{service}` is not in a registry: push it to one, and pass `{}`",
                    flag("--image", &format!("{service}=IMAGE"))
                ));
            }
            summary.local_images.push((id.into(), local.clone()));
            own.image_pull_policy = Some("Never".into());
            local
        }
    };
    own.image = Some(pinned.clone());
    summary.row("code", format!("{pinned} for `{service}`"));
    Ok(pinned)
}

/// Checks whether a container that stays in Docker depends on a migrated service or vice versa, because the pod cannot
/// join Docker's networks. Also checks whether that container could restart the old one.
fn check_neighbour(neighbour: &Container, in_pod: &[&Container], summary: &mut PlanSummary) {
    let calls = |client: &Container, server: &Container| {
        let networks = server.0["NetworkSettings"]["Networks"].as_object().into_iter().flatten();
        let addresses: Vec<&str> = networks.map(|(_, network)| text(&network["IPAddress"])).collect();
        let is_on_host = client.0["HostConfig"]["NetworkMode"] == "host";
        let sockets = client
            .pid()
            .map(|pid| if is_on_host { Sockets::of(pid) } else { Sockets::beside(pid) })
            .unwrap_or_default();
        sockets
            .called()
            .iter()
            .any(|called| addresses.contains(&&*called.ip().to_string()) && !CHAIN_PORTS.contains(&called.port()))
    };
    let (name, stop) = (neighbour.name(), flag("--stop", neighbour.name()));
    for own in in_pod {
        let service = own.service();
        let is_needed = neighbour.label("project") == own.label("project")
            && neighbour.dependencies().any(|(name, _)| name == service);
        if calls(own, neighbour) {
            let question = format!(
                "`{service}` is connected to the container `{name}`, which stays in Docker's network: \
                 publish its port and configure the service to use that address, or do not migrate this service"
            );
            summary.check(Check::Neighbours, &question, "If it works without that container");
        } else if is_needed || calls(neighbour, own) {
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
    if !project.is_empty() && has_files && sources.iter().any(|source| source.ends_with("docker.sock")) {
        let question = format!(
            "`{name}` has access to Docker and the project's files, so it may restart the old container: \
             pass `{stop}`"
        );
        summary.check(Check::Updaters, &question, "If it does not");
    }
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
