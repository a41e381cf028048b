//! Finds the files that a container has written outside its volumes. Docker preserves them across restarts, but
//! Kubernetes does not.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::Result;
use sidecar_data::Class;

use super::{Container, docker, items, text};
use crate::migrate::adopt::Check;
use crate::migrate::adopt::plan::PlanSummary;
use crate::migrate::import::{DataOrigin, Imported, container_directory};
use crate::output::{flag, shell};

/// Container directories that do not hold validator or miner data.
const SYSTEM: &str =
    "/dev /etc /run /tmp /usr/bin /usr/lib /usr/local/bin /usr/local/lib /usr/share /var/cache /var/log /var/tmp";
/// The maximum number of paths that one check lists.
const LISTED_MAX: usize = 10;

/// Checks the files of the validator's or miner's own container. Each of these fails a preflight check:
///
/// 1. Data outside its volumes, in a directory that `--keep-path` can preserve.
/// 2. Data outside its volumes, in a place where no volume can be mounted.
/// 3. A `--keep-path` that contains the working directory, if the image receives updates.
pub(super) fn check_program(program: &Container, imported: &Imported, summary: &mut PlanSummary) -> Result<()> {
    let changes = docker(&["diff", "--", program.name()])?;
    let name = shell([program.name()]);
    let code = Path::new("/").join(text(&program.0["Config"]["WorkingDir"]));
    let files = lost_files(&changes, &kept_paths(program, imported));
    let (movable, stuck): (Vec<_>, Vec<_>) = files.into_iter().partition(|file| can_keep_directory(file, &code));

    if !movable.is_empty() {
        let flags: Vec<_> = top_directories(&movable).iter().map(|directory| flag("--keep-path", directory)).collect();
        let question = format!(
            "the container has written files outside its volumes, which a pod loses on restart. \
             `docker diff {name}` lists them.\n\
             Keep each directory that contains scores or models, but no code: `{}`",
            flags.join(" ")
        );
        summary.check(Check::Files, &question, "If the remaining files are not needed");
    }

    if !stuck.is_empty() {
        let names: Vec<_> = stuck.iter().take(LISTED_MAX).map(|file| file.to_string_lossy()).collect();
        let question = format!(
            "the container has written {} beside its code, or elsewhere where a volume cannot be. A pod loses such files on \
             restart, as Watchtower does at each update.\n\
             To keep them, configure the service to store them in a directory of their own",
            names.join(", ")
        );
        summary.check(Check::Files, &question, "If these files are not needed");
    }

    let has_updates = imported.resource.spec.updates.is_some();
    if has_updates && let Some(kept) = summary.args.import.keep_path.iter().find(|kept| code.starts_with(kept)) {
        let question = format!(
            "`{kept}` contains the container's working directory. A volume there hides the code of every later image, so \
             the old code would keep running after each update: keep only a directory without code"
        );
        summary.check(Check::Code, &question, "If that directory contains no code");
    }
    Ok(())
}

/// Checks a supporting service, such as a database, for files outside its volumes. `--keep-path` only applies to the
/// main service, so the others need a volume in the Compose file.
pub(super) fn check_supporting(container: &Container, imported: &Imported, summary: &mut PlanSummary) -> Result<()> {
    let changes = docker(&["diff", "--", container.name()])?;
    let directories = top_directories(&lost_files(&changes, &kept_paths(container, imported)));
    if !directories.is_empty() {
        let service = container.service();
        let name = shell([container.name()]);
        let directories = directories.join(", ");
        let question = format!(
            "`{service}` has written files in {directories}, outside its volumes, which would not be migrated. \
             `docker diff {name}` lists them.\n\
             To keep them, stop the container, copy them to the host with `docker cp`, mount that copy in the \
             Compose file, and start the service again"
        );
        summary.check(Check::Files, &question, "If these files are not needed");
    }
    Ok(())
}

/// Returns the container's mount points, and the other directories that the migration copies.
fn kept_paths<'a>(container: &'a Container, imported: &'a Imported) -> Vec<&'a str> {
    let mut kept: Vec<&str> = items(&container.0["Mounts"]).map(|mount| text(&mount["Destination"])).collect();
    for transfer in &imported.transfers {
        if let DataOrigin::Container { service, path } = &transfer.from
            && service == container.service()
        {
            kept.push(path);
        }
    }
    kept
}

/// Returns the added or changed data files in the output of `docker diff` that are outside the `kept` paths.
fn lost_files<'a>(changes: &'a str, kept: &[&str]) -> Vec<&'a Path> {
    let all: BTreeSet<&Path> = changes.lines().filter_map(|line| line.get(2..)).map(Path::new).collect();
    let parents: BTreeSet<&Path> = all.iter().filter_map(|path| path.parent()).collect();
    let is_lost = |path: &&Path| {
        let has_changed_children = parents.contains(path);
        let is_kept = kept.iter().any(|kept| path.starts_with(kept) || Path::new(kept).starts_with(path));
        let is_system = SYSTEM.split(' ').any(|system| path.starts_with(system));
        !has_changed_children && !is_kept && !is_system && is_worth_keeping(path)
    };

    let written = changes.lines().filter(|line| !line.starts_with('D')).filter_map(|line| line.get(2..));
    written.map(Path::new).filter(is_lost).collect()
}

/// Returns whether `--keep-path` accepts the file's directory, and a volume there would not hide the `code` directory.
fn can_keep_directory(file: &Path, code: &Path) -> bool {
    let Some(directory) = file.parent() else { return false };
    !code.starts_with(directory) && container_directory(&directory.to_string_lossy()).is_ok()
}

/// Returns the files' directories, omitting any that is nested in another.
fn top_directories(files: &[&Path]) -> Vec<String> {
    let directories: BTreeSet<&Path> = files.iter().filter_map(|file| file.parent()).collect();
    let is_top =
        |path: &&Path| !path.ancestors().skip(1).any(|above| above.parent().is_some() && directories.contains(above));
    directories.iter().copied().filter(is_top).take(LISTED_MAX).map(|path| path.display().to_string()).collect()
}

/// Returns whether a path holds data. `~/.cache` counts too, because a miner cannot serve while it downloads its models
/// again.
fn is_worth_keeping(path: &Path) -> bool {
    // `docker diff` does not distinguish an empty directory from a file.
    [false, true].into_iter().all(|is_directory| match Class::of_path(path, is_directory) {
        Class::Data => true,
        Class::Cache => path.iter().any(|part| part == ".cache"),
        _ => false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_data_outside_of_volumes_is_lost() {
        let changes = "C /app\nA /app/state\nA /app/state/a\nA /app/state/a/b.db\nA /app/state/c.json\nA /app/out.log\nD /app/old\n\
                       C /tmp\nA /tmp/x\nC /root\nA /root/.bittensor\nA /data\n";
        assert_eq!(top_directories(&lost_files(changes, &["/data", "/root/.bittensor/wallets"])), ["/app/state"]);
        assert!(lost_files(changes, &["/data", "/root/.bittensor", "/app/state"]).is_empty());
    }

    #[test]
    fn directory_with_the_code_is_never_suggested() {
        let files =
            ["/app/src/scores.json", "/app/scores.json", "/scores.json", "/a:b/scores.json", "/app/src/state/a"];
        assert_eq!(
            files.map(|file| can_keep_directory(Path::new(file), Path::new("/app/src"))),
            [false, false, false, false, true]
        );
    }
}
