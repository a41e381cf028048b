//! Detects a running app's git commit and packages, so that its first pod uses the same ones.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};
use crds::v1alpha1::source::MAX_REQUIREMENTS;
use serde::Deserialize;

use super::origin::{Origin, Package};
use crate::host;
use crate::host::processes;
use crate::migrate::adopt::Check;
use crate::migrate::adopt::plan::PlanSummary;
use crate::migrate::import::{Imported, ImportedSpec};

/// The output of `packages.py`.
#[derive(Deserialize)]
struct Environment {
    minor: u32,
    executable: PathBuf,
    packages: Vec<Package>,
}

/// Runs git in `clone` without prompting for credentials, and returns its trimmed output.
pub(in crate::migrate::adopt) fn git(clone: &Path, args: &[&str]) -> Result<String> {
    Ok(host::run(Command::new("git").args(args).current_dir(clone).env("GIT_TERMINAL_PROMPT", "0"))?.trim().into())
}

/// Pins the first pod to the app's git commit and packages. Returns the clone and its commit, or `None` if the pod runs
/// from an image.
///
/// 1. Reads the clone's commit, and checks it against `--revision`.
/// 2. Sets that commit as the first one that the pod runs.
/// 3. Lists the Python modules that git does not track.
/// 4. Sets the packages of the running Python as the pod's initial requirements.
pub(super) fn pin(pid: u32, imported: &mut Imported, summary: &mut PlanSummary) -> Result<Option<(PathBuf, String)>> {
    let spec = &mut imported.resource.spec;
    let Some(clone) = imported.decided.clone.clone() else {
        if let Some(program) = spec.containers().next()
            && let Some(image) = &program.image
        {
            summary.row("code", format!("{image}, instead of the code that is currently running"));
        }
        return Ok(None);
    };

    let commit = git(&clone, &["rev-parse", "HEAD"])?;
    if let Some(revision) = &summary.args.import.revision
        && *revision != commit
    {
        summary.ask(format!("the clone's git commit does not match --revision: pass `--revision {commit}`"));
    }

    let source = spec.source.get_or_insert_default();
    source.initial_commit = Some(commit.clone());
    let followed = if let Some(updates) = &spec.updates
        && let Some(versions) = &updates.versions
    {
        format!("the tags {versions}")
    } else {
        source.git_ref.clone().unwrap_or_default()
    };
    summary.row("code", format!("commit {commit:.7} of {}, which follows {followed}", source.repository));
    summary.untracked_modules = untracked_modules(&clone)?;

    if let Some(environment) = environment(pid)? {
        pin_packages(&environment, &clone, spec, summary);
    } else {
        let question = "the app has no running Python process, so its packages cannot be detected: \
            repeat the command while one is running";
        summary.check(Check::Packages, question, "If the repository's own requirements are sufficient");
    }
    Ok(Some((clone, commit)))
}

/// Returns the names of the untracked directories and Python files that could be imported as modules.
fn untracked_modules(clone: &Path) -> Result<Vec<String>> {
    let listed = git(clone, &["ls-files", "-z", "--others", "--directory"])?;
    let paths = listed
        .split('\0')
        .filter(|path| path.ends_with('/') || Path::new(path).extension().is_some_and(|end| end == "py"));
    let stems = paths.filter_map(|path| Path::new(path).file_stem()?.to_str());
    let names: BTreeSet<&str> =
        stems.filter(|name| name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')).collect();
    // Limit the list, because it is passed to the pod as a single argument.
    Ok(names.into_iter().take(200).map(String::from).collect())
}

/// Reads the installed packages from the first Python in the app's process tree, which a script or `uv run` may have
/// started.
fn environment(root: u32) -> Result<Option<Environment>> {
    let Some((pid, binary)) = first_python(root) else { return Ok(None) };
    let variables = processes::environment(pid);
    let python = interpreter(pid, &variables).unwrap_or(binary);

    let mut command = Command::new(&python);
    command.args(["-c", include_str!("packages.py")]).env_clear().envs(variables).current_dir("/");
    let text = host::run(&mut command).with_context(|| format!("`{}` cannot list its packages", python.display()))?;
    Ok(Some(serde_json::from_str(text.lines().last().unwrap_or_default())?))
}

fn is_python(path: &Path) -> bool {
    path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("python"))
}

/// Returns the PID and the binary of the first Python in the process tree of `root`.
fn first_python(root: u32) -> Option<(u32, PathBuf)> {
    for pid in processes::tree(root) {
        if let Some(binary) = processes::link(pid, "exe")
            && is_python(&binary)
        {
            return Some((pid, binary));
        }
    }
    None
}

/// Returns the path through which a Python process was started. `variables` are its environment variables.
fn interpreter(pid: u32, variables: &BTreeMap<String, String>) -> Option<PathBuf> {
    let directory = processes::link(pid, "cwd").unwrap_or_default();
    // Only `argv[0]` reveals a virtual environment, but a process can overwrite it with its title.
    let command = match processes::words(pid, "cmdline").first() {
        Some(word) if is_python(Path::new(word)) => PathBuf::from(word),
        _ => PathBuf::from("python3"),
    };
    which::which_in(command, variables.get("PATH"), directory).ok()
}

/// Pins the first pod to the app's packages and Python version. A package that the pod cannot install in the same
/// version fails a preflight check.
fn pin_packages(environment: &Environment, clone: &Path, spec: &mut ImportedSpec, summary: &mut PlanSummary) {
    let mut requirements = Vec::new();
    let mut direct = Vec::new();
    let mut differences = Vec::new();
    for package @ Package { name, version, .. } in &environment.packages {
        let (public, build) = version.split_once('+').unwrap_or((version, ""));
        match package.origin(clone) {
            Origin::Repository => {}
            Origin::Direct(source) => {
                direct.push(format!("{name} from {source}"));
                requirements.push(format!("{name}@{source}"));
            }
            Origin::Unreachable => {
                differences.push(format!("{name} {version} is from a path or a URL that the pod cannot use"));
            }
            Origin::Index => {
                // A `+cpu` build is not a difference, because the default build can do everything that it can.
                if !matches!(build, "" | "cpu") {
                    differences.push(format!("{name} {version} becomes {public}"));
                }
                requirements.push(format!("{name}=={public}"));
            }
        }
    }
    if requirements.len() > MAX_REQUIREMENTS {
        differences.push(format!(
            "{} packages are above the limit of {MAX_REQUIREMENTS}",
            requirements.len() - MAX_REQUIREMENTS
        ));
        requirements.truncate(MAX_REQUIREMENTS);
    }

    summary.row(
        "packages",
        format!(
            "Python 3.{} and {} packages, as in {}",
            environment.minor,
            requirements.len(),
            environment.executable.display()
        ),
    );
    for line in direct.iter().chain(&differences) {
        summary.row("packages", line);
    }
    if !differences.is_empty() {
        let question = format!(
            "the pod cannot install the same version of {} of the packages: specify their source with --install",
            differences.len()
        );
        summary.check(Check::Packages, &question, "If you have done that, or the app works without them");
    }

    spec.source.get_or_insert_default().initial_requirements = requirements;
    for container in spec.containers() {
        let is_python_image = container.image.as_ref().is_some_and(|image| image.starts_with("python:3."));
        if is_python_image && summary.args.import.image.is_empty() {
            container.image = Some(format!("python:3.{}", environment.minor));
        }
    }
    if spec.has_hook() {
        summary.python = Some(environment.executable.clone());
    }
}
