//! Stops a migration's containers and starts them again, even if `docker system prune` has removed them.

use std::process::Command;

use anyhow::{Context as _, Result, bail, ensure};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::{Container, docker, inspect, items, text};
use crate::migrate::adopt::decide::OldState;
use crate::migrate::adopt::restart::{LOG_LINES, Run};
use crate::migrate::adopt::worker::say;
use crate::output::shell;

/// A container that a migration stops. In a list, updaters come first, and a service precedes its dependencies.
#[derive(Clone, Serialize, Deserialize)]
pub(in crate::migrate::adopt) struct Stopped {
    pub(in crate::migrate::adopt) name: String,
    id: String,
    pub(in crate::migrate::adopt) service: String,
    restart: String,
    /// Whether the container was running. False for a one-off job that had already finished.
    runs: bool,
    pub(in crate::migrate::adopt) moved: Option<Moved>,
    /// How to recreate the container if it is removed. `None` in a version 1 migration record, and for a container that
    /// is not a Compose service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    recipe: Option<Recipe>,
}

/// The name and image of the pod container that replaces a service.
#[derive(Clone, Serialize, Deserialize)]
pub(in crate::migrate::adopt) struct Moved {
    pub(in crate::migrate::adopt) container: String,
    pub(in crate::migrate::adopt) image: String,
}

/// The information needed to recreate a removed container.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Recipe {
    /// The `docker` arguments that create the container from the project's files without starting it.
    args: Vec<String>,
    tag: String,
    image_id: String,
    /// Compose's hash of the service's settings.
    config_hash: String,
}

impl Recipe {
    fn of(container: &Container) -> Self {
        let mut args = vec!["compose"];
        for (flag, label) in [("--project-name", "project"), ("--project-directory", "project.working_dir")] {
            args.extend([flag, container.label(label)]);
        }
        for (flag, label) in [("--file", "project.config_files"), ("--env-file", "project.environment_file")] {
            for file in container.label(label).split_terminator(',') {
                args.extend([flag, file]);
            }
        }
        args.extend(["up", "--no-start", "--no-deps", container.label("service")]);
        Self {
            args: args.into_iter().map(Into::into).collect(),
            tag: text(&container.0["Config"]["Image"]).into(),
            image_id: text(&container.0["Image"]).into(),
            config_hash: container.label("config-hash").into(),
        }
    }

    fn args(&self) -> Vec<&str> {
        self.args.iter().map(String::as_str).collect()
    }
}

impl Stopped {
    pub(super) fn new(container: &Container, moved: Option<Moved>) -> Self {
        let policy = &container.0["HostConfig"]["RestartPolicy"];
        let restart = match (text(&policy["Name"]), policy["MaximumRetryCount"].as_u64()) {
            ("", _) => "no".into(),
            (name, Some(retries @ 1..)) => format!("{name}:{retries}"),
            (name, _) => name.into(),
        };
        let recipe = if container.is_service() { Some(Recipe::of(container)) } else { None };
        Self {
            name: container.name().into(),
            id: text(&container.0["Id"]).into(),
            service: container.service().into(),
            restart,
            runs: container.runs(),
            moved,
            recipe,
        }
    }

    /// Looks up the container by name. Returns `None` if it was removed. The result may be a newer container with the
    /// same name.
    fn find(&self) -> Result<Option<Container>> {
        match inspect("container", &self.name) {
            Ok(found) => Ok(Some(Container(found))),
            Err(error) if error.to_string().to_lowercase().contains("no such") => Ok(None),
            Err(error) => Err(error),
        }
    }

    pub(in crate::migrate::adopt) fn exists(&self) -> Result<bool> {
        Ok(self.find()?.is_some())
    }

    /// Returns whether the container was removed, or another container has taken its name.
    pub(in crate::migrate::adopt) fn is_replaced(&self) -> Result<bool> {
        Ok(self.find()?.is_none_or(|now| now.0["Id"] != self.id))
    }

    /// Returns whether the container is running, restarting, finished or failed, after a revert started it at
    /// `started`.
    pub(in crate::migrate::adopt) fn run(&self, started: Timestamp) -> Result<Run> {
        // A restart resets the exit code, so only Docker's events show a normal exit.
        let since = format!("--since={started}");
        let until = format!("--until={}", Timestamp::now());
        let container = format!("--filter=container={}", self.name);
        let format = "--format={{.Action}} {{.Actor.Attributes.name}} {{.Actor.Attributes.exitCode}}";
        let events =
            docker(&["events", &since, &until, &container, "--filter=event=die", "--filter=event=kill", format])?;
        if has_completed(&events, &self.name) {
            return Ok(Run::Completed);
        }

        // An updater may be replacing the container.
        let Some(now) = self.find()? else { return Ok(Run::Restarting) };
        let state = &now.0["State"];
        let has_crashed = !was_stopped(&events, &self.name) && state["ExitCode"] != 0;
        Ok(match text(&state["Status"]) {
            "running" => Run::Since(text(&state["StartedAt"]).parse()?),
            "exited" | "dead" if has_crashed => Run::Failed,
            _ => Run::Restarting,
        })
    }

    pub(in crate::migrate::adopt) fn log(&self) -> Result<String> {
        let output =
            Command::new("docker").args(["logs", &format!("--tail={LOG_LINES}"), "--", &self.name]).output()?;
        Ok(String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into())
    }

    /// Returns the shell commands that switch this container to the pod's image. Returns `None` if the container
    /// already has that image, or will have it once recreated.
    pub(in crate::migrate::adopt) fn commands_for(&self, image: &str) -> Result<Option<String>> {
        let current_recipe = self.find()?.as_ref().map(Recipe::of);
        let (recipe, local_name) = match (&current_recipe, &self.recipe) {
            (Some(current), _) => (current, &current.image_id),
            // A recreated container gets the image that the tag refers to now.
            (None, Some(saved)) => (saved, &saved.tag),
            (None, None) => return Ok(None),
        };
        let local_image = inspect("image", local_name).unwrap_or_default();

        let pod_has_original = self.moved.as_ref().is_some_and(|moved| digest(&moved.image) == digest(image));
        let docker_has_original =
            !self.is_replaced()? || self.recipe.as_ref().is_some_and(|saved| local_image["Id"] == saved.image_id);
        let has_same_digest = items(&local_image["RepoDigests"]).any(|pulled| digest(text(pulled)) == digest(image));
        if (pod_has_original && docker_has_original) || has_same_digest {
            return Ok(None);
        }

        let commands = [vec!["pull", image], vec!["tag", image, &recipe.tag], recipe.args()];
        Ok(Some(commands.map(|args| format!("docker {}", shell(args))).join(" && ")))
    }

    /// Recreates the container, and checks that its settings are unchanged. The Compose files may have been edited, or
    /// may depend on environment variables from a shell that has exited.
    fn create(&self) -> Result<()> {
        let name = &self.name;
        let Some(recipe) = &self.recipe else {
            let command = shell(["docker", "compose", "up", "--no-start", "--no-deps", &self.service]);
            bail!(
                "the container `{name}` was removed: create it without starting it, such as with `{command}` in its project"
            );
        };

        let fix = format!("run `docker {}` with the project's environment variables", shell(recipe.args()));
        docker(&recipe.args()).with_context(|| format!("cannot create the removed container `{name}` ({fix})"))?;
        if Container(inspect("container", name)?).label("config-hash") != recipe.config_hash {
            docker(&["rm", "--", name])?;
            bail!("the container `{name}` was removed, and Compose would recreate it with different settings: {fix}");
        }
        docker(&["update", "--restart=no", "--", name]).map(drop)
    }
}

/// Returns the digest of an image reference, or the whole reference if it has none.
fn digest(image: &str) -> &str {
    image.rsplit('@').next().unwrap_or_default()
}

/// Returns whether the events show that this container, and not one with a longer name, was stopped on purpose.
fn was_stopped(events: &str, name: &str) -> bool {
    let kill = format!("kill {name} ");
    events.lines().any(|event| event.starts_with(&kill))
}

/// Returns whether the events show an exit with code 0 that was not caused by `docker stop`. The name is compared again
/// here, because Docker's filter also matches longer names.
fn has_completed(events: &str, name: &str) -> bool {
    let kill = format!("kill {name} ");
    let exit = format!("die {name} ");
    let mut is_killed = false;
    for event in events.lines() {
        if event.starts_with(&kill) {
            is_killed = true;
        } else if let Some(code) = event.strip_prefix(&exit) {
            if code == "0" && !is_killed {
                return true;
            }
            is_killed = false;
        }
    }
    false
}

/// Returns the state of the migrated services: running if any of them runs, and otherwise removed if any container was
/// removed or replaced.
pub(in crate::migrate::adopt) fn state(containers: &[Stopped]) -> Result<OldState> {
    let mut state = OldState::Stopped;
    for old in containers.iter().filter(|old| old.moved.is_some()) {
        match old.find()? {
            Some(now) if now.runs() => return Ok(OldState::Running),
            Some(now) if now.0["Id"] == old.id => {}
            _ => state = OldState::Removed,
        }
    }
    Ok(state)
}

/// Fails if the container of a migrated service was removed or replaced after the plan was made.
pub(in crate::migrate::adopt) fn check_unchanged(containers: &[Stopped]) -> Result<()> {
    for old in containers.iter().filter(|old| old.moved.is_some()) {
        ensure!(!old.is_replaced()?, "`{}` was replaced after the plan was made: repeat the command", old.name);
    }
    Ok(())
}

/// Disables the restart policy of each container and stops it, in the order of the list.
pub(in crate::migrate::adopt) fn stop(containers: &[Stopped]) -> Result<()> {
    for old in containers {
        if old.exists()? {
            // With `restart: always`, a stopped container would start again when the host boots.
            docker(&["update", "--restart=no", "--", &old.name])?;
            docker(&["stop", "--", &old.name])?;
        }
    }
    Ok(())
}

/// Recreates the containers of migrated services that have been removed.
pub(in crate::migrate::adopt) fn recreate(containers: &[Stopped]) -> Result<()> {
    for old in containers.iter().rev().filter(|old| old.moved.is_some()) {
        if !old.exists()? {
            old.create()?;
        }
    }
    Ok(())
}

/// Recreates removed containers, restores the restart policies, and starts the containers that were running.
/// Dependencies start first, and updaters last.
pub(in crate::migrate::adopt) fn start(containers: &[Stopped]) -> Result<()> {
    recreate(containers)?;
    for old in containers.iter().rev() {
        if !old.exists()? {
            let created = old.create();
            // Only warn, because the validator can run without its updater.
            if let Err(error) = created {
                say(&format!("warning: `{}` was not started: {error:#}", old.name));
                continue;
            }
        }
        docker(&["update", &format!("--restart={}", old.restart), "--", &old.name])?;
        if old.runs {
            docker(&["start", "--", &old.name])?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_exit_of_its_own_completes_a_container() {
        let events =
            ["die a 0", "die a 1", "die a-2 0", "kill a <no value>\ndie a 0", "kill a <no value>\ndie a 0\ndie a 0"];
        assert_eq!(events.map(|events| has_completed(events, "a")), [true, false, false, false, true]);
    }

    #[test]
    fn stopping_another_container_does_not_hide_a_crash() {
        let events = ["kill a <no value>\ndie a 1", "kill a-2 <no value>\ndie a 1", "die a 1"];
        assert_eq!(events.map(|events| was_stopped(events, "a")), [true, false, false]);
    }

    #[test]
    fn container_is_created_from_the_files_of_its_project() {
        let labels = serde_json::json!({
            "com.docker.compose.project": "sn7", "com.docker.compose.service": "validator",
            "com.docker.compose.project.working_dir": "/my subnet",
            "com.docker.compose.project.config_files": "/my subnet/a.yml,/b.yml",
        });
        assert_eq!(
            shell(Recipe::of(&Container(serde_json::json!({ "Config": { "Labels": labels } }))).args()),
            "compose --project-name sn7 --project-directory '/my subnet' --file '/my subnet/a.yml' --file /b.yml \
             up --no-start --no-deps validator"
        );
    }
}
