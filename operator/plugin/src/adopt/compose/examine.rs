//! What the containers of the machine add to the plan: digests, files outside of volumes, neighbours and updaters.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Context as _, Result};
use sidecar_data::Class;

use super::{Container, Moved, Service, Stopped, docker, hook, inspect, items, text};
use crate::adopt::Check;
use crate::adopt::plan::Sheet;
use crate::import::{CHAIN_PORTS, DataOrigin, Imported, slug};
use crate::install::Loader;
use crate::output::{flag, shell};
use crate::processes::Sockets;

/// These directories of a container have no data of the program.
const SYSTEM: &str =
    "/dev /etc /run /tmp /usr/bin /usr/lib /usr/local/bin /usr/local/lib /usr/share /var/cache /var/log /var/tmp";

impl Service {
    pub(in crate::adopt) fn examine(&self, imported: &mut Imported, sheet: &mut Sheet) -> Result<Vec<Stopped>> {
        let project = self.project();
        let mut moved = Vec::new();
        for (service, name) in imported.decided.services.clone() {
            let container =
                *project.iter().find(|one| one.service() == service).context("a service has no container")?;
            let image = pin(container, &name, imported, sheet)?;
            moved.push((container, Moved { container: name, image }));
        }
        moved.sort_by_key(|(container, _)| std::cmp::Reverse(depth(container, &project, project.len())));
        let in_pod: Vec<&Container> = moved.iter().map(|(container, _)| *container).collect();
        let is_public = |port: &String| !port.contains("127.0.0.1");
        sheet.serves = imported.ports.iter().any(is_public);
        check_files(self.own(), imported, sheet)?;
        for supporting in in_pod.iter().filter(|one| one.runs() && one.name() != self.own().name()) {
            check_supporting_files(supporting, imported, sheet)?;
        }
        hook::reach(self.own(), &mut imported.resource.spec, sheet)?;

        let mut stopped = Vec::new();
        for name in &sheet.args.stop {
            let is_meant = |one: &&Container| {
                one.name() == name || (one.service() == name && one.label("project") == self.own().label("project"))
            };
            stopped.push(
                self.all
                    .iter()
                    .find(is_meant)
                    .with_context(|| format!("--stop: no Docker container named `{name}`"))?,
            );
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
                sheet.check(Check::Updaters, &question, "If it does not manage this service");
            } else {
                sheet.row(
                    "keeps",
                    format!("{name}, which other containers may need. It does not restart stopped containers"),
                );
            }
        }
        for neighbour in staying {
            check_neighbour(neighbour, &in_pod, sheet);
        }
        let updaters = stopped.into_iter().map(|container| Stopped::new(container, None));
        Ok(updaters.chain(moved.into_iter().map(|(container, moved)| Stopped::new(container, Some(moved)))).collect())
    }
}

/// The length of its longest chain of dependencies.
fn depth(container: &Container, project: &[&Container], limit: usize) -> usize {
    let needed =
        project.iter().filter(|one| limit > 0 && container.dependencies().any(|(name, _)| name == one.service()));
    needed.map(|one| depth(one, project, limit - 1) + 1).max().unwrap_or(0)
}

/// The name without tag and digest, as Docker writes it.
fn repository(image: &str) -> &str {
    let image = image.split('@').next().unwrap_or(image);
    let image = image.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')).map_or(image, |(name, _)| name);
    image.trim_start_matches("docker.io/").trim_start_matches("library/")
}

/// Gives the container `name` of the pod the image that runs now, and returns that.
fn pin(container: &Container, name: &str, imported: &mut Imported, sheet: &mut Sheet) -> Result<String> {
    let spec = &mut imported.resource.spec;
    let is_followed = spec.updates.is_some();
    let own = spec.containers().find(|one| one.name == name).context("the pod lacks a service")?;
    let (named, service) = (text(&container.0["Config"]["Image"]), container.service());
    if let Some(other) = own.image.clone().filter(|image| image != named) {
        sheet.row("code", format!("{other} for `{service}`, in place of {named}"));
        return Ok(other);
    }
    let (id, image) = (text(&container.0["Image"]), inspect("image", text(&container.0["Image"]))?);
    // With containerd's store, an image that Compose has built has a digest too.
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
            if is_followed || Loader::find(&sheet.kubectl)?.is_none() {
                sheet.ask(format!(
                    "the image {named} of `{service}` is not in a registry: push it to one, and pass `{}`",
                    flag("--image", &format!("{service}=IMAGE"))
                ));
            }
            sheet.local_images.push((id.into(), local.clone()));
            own.image_pull_policy = Some("Never".into());
            local
        }
    };
    own.image = Some(pinned.clone());
    sheet.row("code", format!("{pinned} for `{service}`"));
    Ok(pinned)
}

/// Docker keeps the files of a container when it restarts, and Kubernetes does not.
fn unsaved_directories(container: &Container, imported: &Imported) -> Result<Vec<String>> {
    let mut kept: Vec<&str> = items(&container.0["Mounts"]).map(|mount| text(&mount["Destination"])).collect();
    for transfer in &imported.transfers {
        if let DataOrigin::Container { service, path } = &transfer.from
            && service == container.service()
        {
            kept.push(path);
        }
    }
    let changes = docker(&["diff", "--", container.name()])?;
    Ok(lost_directories(&changes, &kept).iter().take(10).map(|directory| directory.display().to_string()).collect())
}

fn check_files(program: &Container, imported: &Imported, sheet: &mut Sheet) -> Result<()> {
    let directories = unsaved_directories(program, imported)?;
    if !directories.is_empty() {
        let flags: Vec<_> = directories.iter().map(|directory| flag("--keep-path", directory)).collect();
        let question = format!(
            "the container has written files outside its volumes, which a pod loses on restart. \
             `docker diff {}` lists them.\n\
             Keep each directory that contains scores or models, but no code: `{}`",
            shell([program.name()]),
            flags.join(" ")
        );
        sheet.check(Check::Files, &question, "If the remaining files are not needed");
    }
    Ok(())
}

/// `--keep-path` only applies to the main service, so the others need a volume in the Compose file.
fn check_supporting_files(container: &Container, imported: &Imported, sheet: &mut Sheet) -> Result<()> {
    let directories = unsaved_directories(container, imported)?;
    if !directories.is_empty() {
        let (service, name, directories) = (container.service(), shell([container.name()]), directories.join(", "));
        let question = format!(
            "`{service}` has written files in {directories}, outside its volumes, which would not be migrated. \
             `docker diff {name}` lists them.\n\
             To keep them, stop the container, copy them to the host with `docker cp`, mount that copy in the \
             Compose file, and start the service again"
        );
        sheet.check(Check::Files, &question, "If these files are not needed");
    }
    Ok(())
}

/// The directories of the added and changed files, without those that are below another one.
fn lost_directories<'a>(changes: &'a str, kept: &[&str]) -> BTreeSet<&'a Path> {
    let all: BTreeSet<&Path> = changes.lines().filter_map(|line| line.get(2..)).map(Path::new).collect();
    let parents: BTreeSet<&Path> = all.iter().filter_map(|path| path.parent()).collect();
    let is_lost = |path: &&Path| {
        !parents.contains(path)
            && !kept.iter().any(|kept| path.starts_with(kept) || Path::new(kept).starts_with(path))
            && !SYSTEM.split(' ').any(|system| path.starts_with(system))
            && is_worth_keeping(path)
    };
    let written = changes.lines().filter(|line| !line.starts_with('D')).filter_map(|line| line.get(2..)).map(Path::new);
    let directories: BTreeSet<&Path> = written.filter(is_lost).filter_map(Path::parent).collect();
    let is_top =
        |path: &&Path| !path.ancestors().skip(1).any(|above| above.parent().is_some() && directories.contains(above));
    directories.iter().copied().filter(is_top).collect()
}

/// A miner serves nothing while it downloads its models again, so `~/.cache` counts too.
fn is_worth_keeping(path: &Path) -> bool {
    // `docker diff` does not tell an empty directory from a file.
    [false, true].into_iter().all(|is_directory| match Class::of_path(path, is_directory) {
        Class::Data => true,
        Class::Cache => path.iter().any(|part| part == ".cache"),
        _ => false,
    })
}

/// The pod is in none of Docker's networks.
fn check_neighbour(neighbour: &Container, in_pod: &[&Container], sheet: &mut Sheet) {
    let calls = |client: &Container, server: &Container| {
        let networks = server.0["NetworkSettings"]["Networks"].as_object().into_iter().flatten();
        let addresses: Vec<&str> = networks.map(|(_, network)| text(&network["IPAddress"])).collect();
        let is_on_machine = client.0["HostConfig"]["NetworkMode"] == "host";
        let sockets = client
            .pid()
            .map(|pid| if is_on_machine { Sockets::of(pid) } else { Sockets::beside(pid) })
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
            sheet.check(Check::Neighbours, &question, "If it works without that container");
        } else if is_needed || calls(neighbour, own) {
            let question = format!(
                "`{name}` stays in Docker, but depends on `{service}`: migrate it too with --service, \
                 or pass `{stop}`"
            );
            sheet.check(Check::Neighbours, &question, "If it works without that service");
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
        sheet.check(Check::Updaters, &question, "If it does not");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_data_outside_of_volumes_is_lost() {
        let changes = "C /app\nA /app/state\nA /app/state/a\nA /app/state/a/b.db\nA /app/state/c.json\nA /app/out.log\nD /app/old\n\
                       C /tmp\nA /tmp/x\nC /root\nA /root/.bittensor\nA /data\n";
        assert_eq!(lost_directories(changes, &["/data", "/root/.bittensor/wallets"]), [Path::new("/app/state")].into());
        assert!(lost_directories(changes, &["/data", "/root/.bittensor", "/app/state"]).is_empty());
    }

    #[test]
    fn names_of_one_repository_are_equal() {
        assert_eq!(["redis:7", "docker.io/library/redis", "redis@sha256:0"].map(repository), ["redis"; 3]);
        assert_eq!(repository("registry.example:5000/a"), "registry.example:5000/a");
    }
}
