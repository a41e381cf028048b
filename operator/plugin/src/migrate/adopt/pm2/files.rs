//! Finds a pm2 app's data that is not being copied, and would therefore be missing in the pod.
//!
//! There are three signs of such data: a setting names it, the app's code refers to it ([`mod@home`]), or the app has it
//! open.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::Result;
use sidecar_data::Class;

use super::{App, home};
use crate::host;
use crate::host::processes;
use crate::migrate::adopt::plan::PlanSummary;
use crate::migrate::adopt::{Check, record};
use crate::migrate::import::{Imported, Transfer, copy_obstacle, normalised};
use crate::output::flag;

/// The maximum number of paths in the home directory that the plan lists as possible state.
const SUGGESTED_MAX: usize = 5;
/// Directories whose contents do not survive a reboot, or are not meant to.
const TRANSIENT: [&str; 6] = ["/dev", "/proc", "/run", "/sys", "/var/log", "/var/run"];
/// Temporary directories. Open files here are ignored as scratch files, but a subdirectory that a setting names may
/// contain scores.
const TEMPORARY: [&str; 2] = ["/tmp", "/var/tmp"];
/// System directories. The image has its own, so a file here only counts as data if it changed while the app ran.
const SYSTEM: [&str; 5] = ["/bin", "/etc", "/lib", "/sbin", "/usr"];

fn is_in(path: &Path, directories: &[impl AsRef<Path>]) -> bool {
    directories.iter().any(|directory| path.starts_with(directory))
}

impl App {
    /// Fails a preflight check for each path that the app uses for data, but that is not copied.
    ///
    /// 1. Finds the paths that the app's settings name.
    /// 2. Searches the home directory for paths that the app's code names.
    /// 3. Finds the files that the app has open for writing.
    /// 4. Reports all of these, and mentions other paths in the home directory that have changed since the app started.
    pub(super) fn check_files(&self, imported: &Imported, summary: &mut PlanSummary) -> Result<()> {
        let home = &host::home()?;
        let started = self.definition()["pm_uptime"].as_i64().unwrap_or_default() / 1000;
        // The paths that need no check, with their symlinks resolved.
        let mut known = vec![super::home()?, record::root()?];
        known.extend(imported.transfers.iter().filter_map(Transfer::local).map(Path::to_owned));
        known.extend(summary.args.leave_out.iter().flat_map(fs::canonicalize));

        // Maps each path that is not copied to the evidence that the app uses it.
        let mut lost = BTreeMap::new();
        let settled = settled_paths(imported, summary, home, &known);
        for (path, setting) in imported.decided.named_paths.iter().filter(|(path, _)| !is_in(path, &settled)) {
            match content(path, home, started) {
                Content::Data => {
                    lost.insert(to_copy(path, home), format!("{setting} names"));
                }
                Content::Other => {
                    summary.row("check", format!("{setting} names {}, which is not copied", path.display()));
                }
                Content::Irrelevant => {}
            }
        }

        let uses = format!("`{}` uses", self.name);
        let mut known_in_home = known.clone();
        // In the pod, a symlink in the home directory would not lead to a directory that has its own volume.
        let own_volumes = imported.transfers.iter().filter(|one| one.to.contains(':')).filter_map(Transfer::local);
        for directory in own_volumes.filter(|directory| !directory.starts_with(home)) {
            if !is_linked(directory, &settled, home) {
                known_in_home.retain(|path| path != directory);
            }
        }
        known_in_home.extend(lost.keys().filter(|path| path.starts_with(home)).flat_map(fs::canonicalize));
        let found = self.search_home(home, known_in_home, started);
        for path in found.named {
            lost.insert(path, uses.clone());
        }

        known.extend(lost.keys().flat_map(fs::canonicalize));
        for file in processes::written(self.pid()?) {
            let is_data = file.is_file() && Class::of_path(&file, false) == Class::Data;
            let is_scratch = is_in(&file, &TRANSIENT) || is_in(&file, &TEMPORARY);
            if is_data && !is_in(&file, &known) && !is_scratch {
                lost.insert(to_copy(&file, home), uses.clone());
            }
        }

        for (path, sign) in &lost {
            let question = describe(path, sign, imported.decided.clone.is_some());
            summary.check(Check::Files, &question, "If it does not need any files outside the copied directories");
        }

        let changed: Vec<_> = found.changed.iter().filter(|path| !lost.contains_key(*path)).collect();
        for path in changed.iter().take(SUGGESTED_MAX) {
            let text = "has changed since the app started. If the app stores data there, pass it to --copy";
            summary.row("check", format!("{} {text}", path.display()));
        }
        if changed.len() > SUGGESTED_MAX {
            summary.row("check", format!("{} more have older changes", changed.len() - SUGGESTED_MAX));
        }
        Ok(())
    }

    /// Searches the home directory for this app's data, ignoring the `known` paths and the files of other apps.
    fn search_home(&self, home: &Path, mut known: Vec<PathBuf>, started: i64) -> home::Candidates {
        let mut other_clones = BTreeSet::new();
        for other in (0..self.all.len()).filter(|index| *index != self.index) {
            let other = Self { name: String::new(), index: other, all: self.all.clone() };
            other_clones.extend(other.clone_directory());
            known.extend(other.pid().into_iter().flat_map(processes::written));
            known.extend(other.definition()["pm_exec_path"].as_str().map(PathBuf::from));
        }

        let own_code = self.clone_directory().map_or_default(|clone| home::references(&clone));
        let other_code = other_clones.iter().map(|clone| home::references(clone) + "\n").collect();
        home::Search { home, known, own_code, other_code, started }.run()
    }
}

/// Returns the paths that exist under the same name in the pod, or that `--copy` or `--leave-out` names.
fn settled_paths(imported: &Imported, summary: &PlanSummary, home: &Path, copied: &[PathBuf]) -> Vec<PathBuf> {
    let usual = [".bittensor", ".cache"].map(|name| home.join(name));
    let is_copied = |path: &PathBuf| fs::canonicalize(path).is_ok_and(|real| copied.contains(&real));
    let from_flags = summary.args.copy.iter().chain(&summary.args.leave_out).map(|path| normalised(path));
    usual.into_iter().filter(is_copied).chain(imported.decided.clone.clone()).chain(from_flags).collect()
}

/// Returns whether one of the `settled` paths is a symlink in the home directory that leads to `directory`.
fn is_linked(directory: &Path, settled: &[PathBuf], home: &Path) -> bool {
    let mut in_home = settled.iter().filter(|path| path.starts_with(home)).flat_map(fs::canonicalize);
    in_home.any(|real| real == directory)
}

#[derive(Debug, PartialEq, Eq)]
enum Content {
    Data,
    /// A program, a cache or logs. The app may need it, but it is not data.
    Other,
    /// The path does not exist, or belongs to the system, the shell or Python.
    Irrelevant,
}

/// Classifies the contents of a path that a setting names. `started` is the Unix time at which the app started.
fn content(path: &Path, home: &Path, started: i64) -> Content {
    let belongs_to_python =
        path.ancestors().any(|above| above.join("pyvenv.cfg").exists() || above.join("conda-meta").exists());
    let belongs_to_tool = is_in_tool_directory(path, home);
    let is_shared = home.starts_with(path) || TEMPORARY.iter().any(|shared| path == Path::new(shared));
    if belongs_to_python || belongs_to_tool || is_shared || is_in(path, &TRANSIENT) {
        return Content::Irrelevant;
    }

    let Ok(metadata) = fs::metadata(path) else { return Content::Irrelevant };
    let last_change = home::last_change(path, &[]);
    if is_in(path, &SYSTEM) {
        let has_changed = last_change.is_some_and(|time| time >= started);
        return if has_changed { Content::Data } else { Content::Irrelevant };
    }

    let is_program = metadata.is_file() && metadata.permissions().mode() & 0o111 != 0 && path.extension().is_none();
    // An empty directory counts: the app may not have written scores yet, and the pod would lose them on every restart.
    let is_empty = !path.starts_with(home) && fs::read_dir(path).is_ok_and(|mut entries| entries.next().is_none());
    let has_data = last_change.is_some() || is_empty || path.join(".git").exists();
    if has_data && !is_program { Content::Data } else { Content::Other }
}

/// Returns whether `path` is in an entry of the home directory that belongs to a shell, an editor or another tool.
/// `.local`, `.config` and `.cache` do not count, because any program can use them.
fn is_in_tool_directory(path: &Path, home: &Path) -> bool {
    let Ok(relative) = path.strip_prefix(home) else { return false };
    let Some(name) = relative.iter().next() else { return false };
    name != ".local" && name != ".config" && name != ".cache" && home::is_tool(&name.to_string_lossy())
}

/// Returns the path to copy. For a file this is its directory, because a database consists of several files, unless
/// that would copy the whole home directory.
fn to_copy(path: &Path, home: &Path) -> PathBuf {
    if let Some(directory) = path.parent()
        && path.is_file()
        && !home.starts_with(directory)
    {
        return directory.into();
    }
    path.into()
}

/// Formats the failed check for a path that is not copied, suggesting only the flags that `adopt` accepts for that
/// path. `sign` says how the app is known to use the path.
fn describe(path: &Path, sign: &str, runs_from_git: bool) -> String {
    let name = path.to_string_lossy();
    let copy = flag("--copy", &name);
    let leave_out = flag("--leave-out", &name);
    match copy_obstacle(path, runs_from_git) {
        None => format!("{sign} `{name}`, which is not copied: pass `{copy}` or `{leave_out}`"),
        Some(obstacle) => {
            format!(
                "{sign} `{name}`, which cannot be copied, because {obstacle}. If it is not needed, pass `{leave_out}`"
            )
        }
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn only_a_named_path_with_data_fails_the_check() {
        let root = tempfile::tempdir().unwrap();
        let script = "mkdir -p disk/sn7 disk/new disk/logs venv/bin home/.cargo home/empty
            touch disk/sn7/scores.db disk/logs/a.log venv/pyvenv.cfg venv/bin/activate home/scores.json home/.cargo/env
            install /dev/null disk/tool";
        assert!(Command::new("sh").args(["-ec", script]).current_dir(&root).status().unwrap().success());
        let home = &root.path().join("home");
        for (paths, expected) in [
            ("disk/sn7 disk/sn7/scores.db disk/new home/scores.json", Content::Data),
            ("disk/logs disk/tool home/empty", Content::Other),
            ("venv/bin/activate home home/.cargo /dev/null /etc/passwd /tmp", Content::Irrelevant),
        ] {
            for path in paths.split(' ') {
                assert_eq!(content(&root.path().join(path), home, i64::MAX), expected, "{path}");
            }
        }
        let copied = ["disk/sn7/scores.db", "home/scores.json"].map(|path| to_copy(&root.path().join(path), home));
        assert_eq!(copied, [root.path().join("disk/sn7"), home.join("scores.json")]);
    }

    #[test]
    fn copy_is_only_suggested_if_it_is_accepted() {
        let disk = tempfile::tempdir().unwrap();
        assert!(describe(disk.path(), "A names", true).contains("`--copy /"));
        for path in ["/var", "/etc/passwd", "/dev/shm"] {
            assert!(!describe(Path::new(path), "A names", true).contains("--copy"), "{path}");
        }
    }
}
