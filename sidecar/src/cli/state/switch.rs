//! `state switch`: saves the files before an update and restores them for a rollback, without losing any files that the
//! newer code wrote. Before any start, it finishes an interrupted exchange and notices a wiped volume.

use std::path::PathBuf;

use anyhow::Context as _;
use clap::{Args, ValueEnum};
use sidecar_data::volume::origin;
use sidecar_data::volume::sets::{ASIDE, COPY, Sets};
use sidecar_data::{Settings, describe, format_size};

use super::VolumeArgs;
use crate::cli::client::show;

/// The path at which the operator mounts the saved file sets in the user's containers.
const SHOWN: &str = "/var/run/mycelium-files";

/// Flags of `state switch`.
#[derive(Debug, Args)]
pub(crate) struct SwitchArgs {
    #[command(flatten)]
    volume: VolumeArgs,
    /// Which version of the code starts next
    #[arg(long, value_enum, requires = "id")]
    to: Option<Code>,
    /// ID of the update. Files saved under a different ID are ignored
    #[arg(long, default_value = "")]
    id: String,
    /// Also move the git source's files aside, into a directory whose name ends with this number
    #[arg(long)]
    clean: Option<u64>,
    /// Also write the result to this file
    #[arg(long)]
    report: Option<PathBuf>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Code {
    /// The new version. Saves a copy of the files, once per update
    New,
    /// The old version. Restores the saved copy and moves the newer files aside, unless data that was too large for
    /// the copy has changed
    Old,
    /// The old version. Leaves the newer files in place, and saves a copy of them
    Undone,
    /// The new version again, after the old version also failed. Restores the new version's files
    Returning,
}

pub(super) fn run(args: &SwitchArgs) -> anyhow::Result<()> {
    let result = switch(args)?;
    if let Some(file) = &args.report {
        std::fs::write(file, &result).with_context(|| format!("--report: cannot write `{}`", file.display()))?;
    }
    show(&format!("{result}\n"))
}

/// Saves or restores the files, and returns a message that describes the result. Fails only if the validator would
/// start with a partly restored set, or with files that `--clean` should have moved aside. A failed copy does not stop
/// an update.
fn switch(args: &SwitchArgs) -> anyhow::Result<String> {
    let directory = args.volume.open()?;
    let unfinished =
        || format!("cannot move the files in `{}`: check their owner and the free space", directory.root.display());
    let sets = Sets { root: directory.root.clone() };
    let exclude = &args.volume.settings.exclude;
    // Leftovers that cannot be removed must not keep a validator with complete files from starting.
    if let Err(error) = directory.finish()
        && directory.is_unfinished()
    {
        return Err(error.context(unfinished()));
    }
    // Files that an update deletes during its trial are not lost, because a rollback restores the saved files.
    let has_saved_files = match args.to {
        None => false,
        Some(Code::Returning) if sets.has(ASIDE, &args.id) => true,
        Some(_) => sets.has(COPY, &args.id),
    };
    if !has_saved_files {
        origin::notice_wipe(&directory.root, exclude);
    }
    if args.to.is_none() && args.clean.is_none() {
        return Ok(String::new());
    }
    let mut results = Vec::new();
    if let Err(error) = sets.create() {
        anyhow::ensure!(args.clean.is_none(), "{}: {error}", unfinished());
        return Ok(format!("there is no copy of the files, because the volume cannot be written: {error}"));
    }
    if let Some(code) = args.to {
        let result = begin(&sets, code, &args.id, &args.volume.settings);
        results.push(sets.finish().with_context(unfinished)?.map_or(result, |error| not_exchanged(&error)));
        sets.trim();
    }
    if let Some(number) = args.clean {
        let name = format!("unclean-{number}");
        sets.put_source_aside(&name).with_context(unfinished)?;
        results.push(format!("the git commit is installed from scratch, and the previous /code is in {SHOWN}/{name}"));
    }
    if args.clean.is_some() || matches!(args.to, Some(Code::Old | Code::Returning)) {
        origin::remember_data(&directory.root, exclude);
    }
    Ok(results.join("; "))
}

fn not_exchanged(error: &anyhow::Error) -> String {
    format!("the container starts with the current files, because they cannot be exchanged: {error:#}")
}

/// Saves a copy of the files or begins a swap with a saved set, depending on which code starts next, and returns a
/// message that describes the result. It is safe to repeat, for example after a reboot.
fn begin(sets: &Sets, code: Code, id: &str, settings: &Settings) -> String {
    // The revision that has written the files of a set.
    let revision = |set: &str| if set == COPY { &settings.old_revision } else { &settings.new_revision }.as_deref();
    let exchange = |from: &str, to: &str, result: String| match sets.begin_exchange(from, to, id, revision(to)) {
        Ok(()) => result,
        Err(error) => not_exchanged(&error),
    };
    let copy = |set: &str, result: &str| match sets.copy(set, id, revision(set), &settings.exclude) {
        Ok((bytes, skipped)) if skipped.is_empty() => format!("{result} ({})", format_size(bytes)),
        Ok((bytes, skipped)) => format!("{result} ({}), without {}", format_size(bytes), describe(&skipped)),
        Err(error) => format!("there is no copy of the files, because {error:#}"),
    };
    let copied = format!("a rollback gets the copy of the files in {SHOWN}/{COPY}");
    let restored = format!("the files from before the update were restored, and the newer ones are in {SHOWN}/{ASIDE}");
    let kept = format!("the container keeps the newer files, and a copy is in {SHOWN}/{ASIDE}");
    let keep = || if sets.has(ASIDE, id) { kept.clone() } else { copy(ASIDE, &kept) };
    // If the old code has changed data that the set lacks, the new code continues from its files, as in an update.
    let can_return = || sets.has(ASIDE, id) && sets.changed_beside(ASIDE).is_ok_and(|changed| changed.is_empty());
    match code {
        Code::Returning if can_return() => exchange(ASIDE, COPY, "this revision's own files were restored".into()),
        Code::New | Code::Returning => {
            // The files that were set aside are not those that this code is about to write.
            let _ = sets.retire(ASIDE);
            let result = if sets.has(COPY, id) {
                copied
            } else if sets.has_missed_copy(id) {
                "there is no copy of the files, because the update has already run without one".into()
            } else {
                copy(COPY, &copied)
            };
            // A full disk must not stop the update.
            if sets.has(COPY, id) {
                let _ = sets.prepare_exchange(COPY, id, revision(ASIDE));
            } else {
                let _ = sets.record_missed_copy(id);
            }
            result
        }
        Code::Old if sets.has(COPY, id) => match sets.changed_beside(COPY) {
            Ok(changed) if changed.is_empty() => exchange(COPY, ASIDE, restored),
            Ok(changed) => format!(
                "the files from before the update stay in {SHOWN}/{COPY}, because the new code has changed data that \
                 was too large to copy: {}; {}",
                describe(&changed),
                keep()
            ),
            Err(error) => not_exchanged(&error),
        },
        Code::Old if sets.has(ASIDE, id) => restored,
        Code::Old => "the container keeps the newer files, because there is no copy from before the update".into(),
        Code::Undone => keep(),
    }
}

#[cfg(test)]
mod tests;
