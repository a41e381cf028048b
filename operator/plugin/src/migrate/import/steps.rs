//! The steps that the user follows after an import, ordered to preserve the scores and to stop the old validator as
//! late as possible.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use crds::v1alpha1::source::WORK_TREE;

use super::ports::OpenedPort;
use super::selection::Selection;
use super::service::Service;
use super::volumes::{CACHE, Origin, SCORES, Volumes};
use super::{Args, Context};
use crate::cluster::kubectl::Kubectl;
use crate::output::shell;

const GO_BACK: &str = "To revert the migration:";

/// The Compose or pm2 commands that manage the old validator or miner.
pub(super) struct OldProgram {
    /// `docker compose` with the user's files and profiles.
    compose: String,
    /// A command that lists the files that the main container has written outside its volumes.
    diff: Option<String>,
    stop: Vec<String>,
    start: Vec<String>,
}

impl OldProgram {
    pub(super) fn of(selection: &Selection, context: &Context) -> Self {
        let args = context.args;
        let services: Vec<&str> = selection.services.iter().map(|service| &*service.name).collect();
        let all = || selection.updaters.iter().chain(&selection.services);
        let names = shell(all().map(|service| &*service.name));
        if !context.is_compose {
            let (mut stop, mut start) = (Vec::new(), Vec::new());
            for (name, cron) in all().filter_map(|app| Some((&app.name, app.cron.as_ref()?))) {
                stop.push(shell(["pm2", "restart", name, "--cron-restart", "0"]));
                start.push(shell(["pm2", "restart", name, "--cron-restart", cron]));
            }
            stop.push(format!("pm2 stop {names} && pm2 save"));
            start.push(format!("pm2 restart {names} && pm2 save"));
            return Self { compose: String::new(), diff: None, stop, start };
        }
        let mut words = vec!["docker compose".to_owned()];
        if let Some(file) = args.input.as_deref().filter(|file| *file != Path::new("-")) {
            words.push(format!("--file {}", local(file)));
        }
        words.extend(args.project_name.iter().map(|name| shell(["--project-name", name])));
        words.extend(args.env_file.iter().map(|file| format!("--env-file {}", local(file))));
        words.extend(args.profile.iter().map(|name| shell(["--profile", name])));
        let compose = words.join(" ");
        let diff = Some(format!("docker diff \"$({compose} ps --all --quiet {})\"", shell([services[0]])));
        // With `restart: always`, a stopped container would start again when the host boots.
        let running = format!("{compose} ps --quiet {}", shell(services));
        let stop =
            vec![format!("docker update --restart=unless-stopped $({running})"), format!("{compose} stop {names}")];
        Self { start: vec![format!("{compose} start {names}")], compose, diff, stop }
    }

    /// Returns a command that prints a stopped container's directory as a tar archive.
    fn archive(&self, service: &str, path: &str) -> String {
        format!("docker cp \"$({} ps --all --quiet {})\":{}/. -", self.compose, shell([service]), shell([path]))
    }
}

/// Returns all directories to copy, each with its destination in the pod.
pub(super) fn data(volumes: &Volumes, program: &Service, context: &Context) -> Vec<(Origin, String)> {
    let mut data = volumes.data.clone();
    if let Some(repository) = &context.repository {
        data.push((Origin::Host(repository.clone.clone().unwrap_or("CLONE".into())), WORK_TREE.into()));
        data.extend(["~/.bittensor", CACHE].map(|path| (Origin::Host(path.into()), path.into())));
    } else if matches!(volumes.state, Some((_, None))) && !data.iter().any(|(_, to)| to.ends_with("/.bittensor")) {
        data.extend(volumes.old_state(program, context.is_compose).map(|origin| (origin, SCORES.into())));
    }
    data
}

pub(super) struct Steps {
    /// `validator/NAME` or `miner/NAME`.
    pub(super) workload: String,
    /// The hotkey Secret's name, and the hotkey file if it is known.
    pub(super) hotkey: (String, Option<PathBuf>),
    /// The other Secrets, each with the key and path for `--from-file`.
    pub(super) files: BTreeMap<String, (&'static str, PathBuf)>,
    pub(super) ports: Vec<OpenedPort>,
    pub(super) data: Vec<(Origin, String)>,
    pub(super) old: OldProgram,
}

/// The arguments for one `copy` command.
#[derive(Clone, serde::Serialize, serde::Deserialize)]
pub(crate) struct Transfer {
    pub(crate) from: Origin,
    pub(crate) to: String,
    pub(crate) excluded: Vec<String>,
    /// Whether the directory may be missing, because not every validator or miner has it.
    pub(crate) is_optional: bool,
}

impl Transfer {
    /// Returns the source directory on the host, or `None` if it is in a container.
    pub(crate) fn local(&self) -> Option<&Path> {
        match &self.from {
            Origin::Host(path) => Some(path),
            Origin::Container { .. } => None,
        }
    }
}

/// One step of the printed instructions: its title and its shell commands.
type Step = (&'static str, Vec<String>);

/// Formats the steps for all workloads as one list, with indented commands.
pub(super) fn lines(workloads: &[Steps], kubectl: &Kubectl, args: &Args) -> Vec<String> {
    let mut lines: Vec<_> = workloads
        .iter()
        .flat_map(|workload| &workload.ports)
        .map(|port| format!("opens: {}", port.description))
        .collect();
    if !args.with_data {
        lines.push("The pod starts with empty volumes, unless it has run in the cluster before.".into());
    } else if workloads.len() > 1 {
        lines.push("To keep the other miners serving, stop, copy and start one miner at a time.".into());
    }
    if args.with_data {
        lines.push("If it already runs in the cluster, only apply the output.".into());
        lines.push(
            "If it has never run anywhere, there is nothing to copy: import again with --with-data=false.".into(),
        );
    }
    let mut steps: Vec<Step> = Vec::new();
    for (title, commands) in workloads.iter().flat_map(|workload| workload.steps(kubectl, args)) {
        match steps.iter_mut().find(|(known, _)| *known == title) {
            Some((_, all)) => {
                all.extend(commands.into_iter().filter(|command| !all.contains(command)).collect::<Vec<_>>());
            }
            None => steps.push((title, commands)),
        }
    }
    for (number, (title, commands)) in (1..).zip(steps) {
        lines.push(if title == GO_BACK { title.into() } else { format!("{number}. {title}") });
        lines.extend(commands.iter().map(|command| format!("  {command}")));
    }
    lines
}

impl Steps {
    fn steps(&self, kubectl: &Kubectl, args: &Args) -> Vec<Step> {
        let workload = &self.workload;
        // Put the flags last, because kubectl only finds a plugin if its name precedes the flags.
        let flags = shell(kubectl.flags().iter().map(String::as_str));
        let run = |words: &str| format!("kubectl {words} {flags}").trim_end().to_owned();
        let stop = ("Stop the old process and its updater. Keep its files and the wallet:", self.old.stop.clone());

        let apply = run(&format!("apply --filename={}", output_file()));

        let mut steps = vec![(
            "While the old process is still running, review the output. Create these Secrets, \
             unless they already exist:",
            self.secrets(kubectl),
        )];
        if let Some(diff) = self.old.diff.as_ref().filter(|_| args.with_data) {
            steps.push((
                "Files outside of volumes are lost on every restart. If this lists scores or models, import again with --keep-path DIRECTORY:",
                vec![diff.clone(), "# If Docker finds no container, import again with the --project-name that `docker compose ls` shows.".into()],
            ));
        }
        if args.with_data {
            steps.extend([
                (
                    "Apply the output, which starts nothing yet. Download and install:",
                    vec![apply, run(&format!("mycelium prepare {workload} --timeout=2h"))],
                ),
                stop,
                ("Copy its data:", self.copies(&run)),
                (
                    "Start:",
                    vec![run(&format!(
                        "mycelium start {workload}{}",
                        if self.data.is_empty() { " --force" } else { "" }
                    ))],
                ),
            ]);
        } else {
            steps.extend([stop, ("Apply the output:", vec![apply])]);
        }
        if workload.starts_with("validator/") {
            let wait = run(&format!("wait {workload} --for='jsonpath={{.status.watchdog.appliedBlock}}' --timeout=6h"));
            steps.push(("Wait for its own weights:", vec![wait]));
        }
        steps.push(("Check that it works:", vec![run(&format!("mycelium why {workload}"))]));

        let suspend = run(&format!(r#"patch {workload} --type=merge --patch='{{"spec":{{"suspend":true}}}}'"#));
        let wait = run(&format!("wait pod/{} --for=delete --timeout=10m", workload.replace('/', "-")));
        let old_scores = "# This resumes with the scores from before the migration. \
            `kubectl cp` fetches newer ones from the running pod."
            .into();
        steps.push((GO_BACK, [old_scores, suspend, wait].into_iter().chain(self.old.start.clone()).collect()));
        steps
    }

    fn secrets(&self, kubectl: &Kubectl) -> Vec<String> {
        let kubectl = shell(["kubectl"].into_iter().chain(kubectl.flags().iter().map(String::as_str)));
        let create = |secret: &str, key: &str, path: &Path| {
            format!("{kubectl} create secret generic {secret} --from-file={key}{}", local(path))
        };
        let mut commands = vec![match &self.hotkey {
            (secret, Some(file)) => create(secret, "hotkey=", file),
            (secret, None) => format!(
                "# `{secret}` must contain the hotkey. Import does not know its file: pass `--wallet WALLET/HOTKEY`, or take it from its volume."
            ),
        }];
        commands.extend(self.files.iter().map(|(secret, (key, path))| create(secret, key, path)));
        commands
    }

    pub(super) fn transfers(&self) -> Vec<Transfer> {
        let transfer = |(from, to): &(Origin, String)| {
            // Exclude paths hidden by a nested mount, because the old container could not see those files.
            let nested = self.data.iter().filter_map(|(_, other)| other.strip_prefix(to)?.strip_prefix('/'));
            let is_cache = matches!(from, Origin::Host(path) if path == Path::new(CACHE));
            let excluded = if is_cache { vec!["pip", "uv", "pypoetry"] } else { nested.collect() };
            let is_optional = is_cache || to.starts_with('~') || to.ends_with(&SCORES[1..]);
            Transfer {
                from: from.clone(),
                to: to.clone(),
                excluded: excluded.into_iter().map(Into::into).collect(),
                is_optional,
            }
        };
        self.data.iter().map(transfer).collect()
    }

    fn copies(&self, run: &dyn Fn(&str) -> String) -> Vec<String> {
        let mut commands = Vec::new();
        for Transfer { from: origin, to, excluded, is_optional } in &self.transfers() {
            let rest = shell([to.as_str()].into_iter().chain(excluded.iter().flat_map(|path| ["--exclude", path])));
            let optional = if *is_optional { " --optional" } else { "" };
            let copy = |from: &str| run(&format!("mycelium copy {} {from} {rest}{optional}", self.workload));
            commands.push(match origin {
                Origin::Host(path) => copy(&local(path)),
                Origin::Container { service, path } => format!("{} | {}", self.old.archive(service, path), copy("-")),
            });
        }
        if self.data.iter().any(|(_, to)| to == WORK_TREE) {
            commands.push("# Copy other files from your home directory in the same way, if the app uses them.".into());
        }
        commands
    }
}

/// Returns the shell-quoted file that standard output is redirected to, or a placeholder.
fn output_file() -> String {
    let file = std::fs::read_link("/proc/self/fd/1").ok().filter(|file| file.is_file());
    file.map_or("OUTPUT".into(), |file| local(&file))
}

/// Quotes a host path for a shell.
fn local(path: &Path) -> String {
    let (home, path) = path.strip_prefix("~").map_or(("", path), |rest| ("\"$HOME\"/", rest));
    let text = path.to_string_lossy();
    let start = if text.is_empty() || text.starts_with('-') { "./" } else { "" };
    format!("{home}{}", shell([&*format!("{start}{text}")]))
}
