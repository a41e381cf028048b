//! `state pack`: streams the files that have changed since a given time. It does not follow symlinks, and reports the
//! links that it skips.
//!
//! With `--compare`, the archive lists the whole directory, so that the receiver also sees what was renamed or deleted.

use std::io::{self, Write};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use clap::Args;
use flate2::Compression;
use flate2::write::GzEncoder;
use sidecar_data::{Class, Entry, PackRequest, Reason, Skipped, Tracked, Walker, describe};

/// Flags of `state pack`.
#[derive(Debug, Args)]
pub(crate) struct PackArgs {
    /// Directory that paths in the archive are relative to
    #[arg(long)]
    dir: PathBuf,
    /// File or directory to pack, relative to --dir. A missing path is not an error
    #[arg(long)]
    path: PathBuf,
    /// Skip files last modified at or before this Unix time
    #[arg(long, value_name = "SECONDS")]
    newer_than: i64,
    /// Compare against a JSON list of previously copied files on standard input. Unchanged files are written as empty
    /// FIFO entries. All other entries, including symlinks, are packed
    #[arg(long)]
    compare: bool,
}

type Archive<W> = tar::Builder<GzEncoder<W>>;

pub(super) fn run(args: &PackArgs) -> anyhow::Result<()> {
    if !args.compare {
        return pack(&args.dir, &args.path, args.newer_than, io::stdout().lock());
    }
    let request = serde_json::from_reader(io::stdin().lock()).context("--compare: cannot read the standard input")?;
    compare(args, &request, io::stdout().lock())
}

fn compare<W: Write>(args: &PackArgs, request: &PackRequest, output: W) -> anyhow::Result<()> {
    let walker = Walker { tracked: Tracked::of_mounts(&args.dir), ..Walker::default() };
    let top = Path::new("/").join(&args.path);
    write_archive(&walker, &args.dir, &args.path, output, |archive, entry| {
        let (path, metadata) = (entry.path.strip_prefix(&top)?, &entry.metadata);
        let copied = request.copied.get(path);
        let is_wanted = match entry.class {
            Class::Special | Class::Internal => false,
            _ if copied.is_some() => true,
            Class::Data | Class::Excluded | Class::Key => true,
            Class::Cache | Class::Log => !request.only_data,
            Class::Code => metadata.is_dir() && entry.name() != ".git",
            Class::Environment => false,
        };
        if !is_wanted || request.skipped.iter().any(|skipped| skipped == path) {
            return Ok(false);
        }
        let has_stamp = copied.is_some_and(|item| item.has_stamp(metadata.len(), metadata.mtime().unsigned_abs()));
        if metadata.is_file() && has_stamp && !may_be_renamed(entry, args.newer_than) {
            let mut header = tar::Header::new_gnu();
            header.set_entry_type(tar::EntryType::Fifo);
            header.set_size(0);
            archive.append_data(&mut header, entry.path.strip_prefix("/")?, io::empty())?;
        } else {
            append(archive, entry)?;
        }
        Ok(true)
    })
}

/// Returns whether a data file may have been renamed after `since`, judging by its ctime. The kubelet also updates the
/// ctime when it changes a file's group, so only data files are considered. Otherwise, all models would be packed
/// again.
fn may_be_renamed(entry: &Entry, since: i64) -> bool {
    entry.class == Class::Data && entry.metadata.is_file() && entry.metadata.ctime() > since
}

fn append<W: Write>(archive: &mut Archive<W>, entry: &Entry) -> anyhow::Result<()> {
    let name = Path::new(".").join(entry.path.strip_prefix("/")?);
    Ok(archive.append_path_with_name(&entry.local, name).map_err(|cause| entry.error(cause))?)
}

fn write_archive<W: Write>(
    walker: &Walker,
    root: &Path,
    start: &Path,
    output: W,
    mut add: impl FnMut(&mut Archive<W>, &Entry) -> anyhow::Result<bool>,
) -> anyhow::Result<()> {
    let mut archive = tar::Builder::new(GzEncoder::new(output, Compression::fast()));
    archive.sparse(false);
    archive.follow_symlinks(false);
    match Entry::root(&root.join(start), &Path::new("/").join(start)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        top => {
            let top = top.with_context(|| format!("cannot read `/{}`", start.display()))?;
            walker.walk(&top, &mut |entry| add(&mut archive, entry))?;
        }
    }
    Ok(archive.into_inner()?.finish()?.flush()?)
}

fn pack(root: &Path, start: &Path, time: i64, output: impl Write) -> anyhow::Result<()> {
    let mut skipped = Vec::new();
    write_archive(&Walker::default(), root, start, output, |archive, entry| {
        // The old machine has its own repository and environment.
        if matches!(entry.class, Class::Code | Class::Environment | Class::Special | Class::Internal) {
            return anyhow::Ok(false);
        }
        if entry.metadata.mtime() <= time && !may_be_renamed(entry, time) {
            return Ok(true);
        }
        if !entry.metadata.is_symlink() {
            append(archive, entry)?;
        } else if entry.class == Class::Data {
            skipped.push(Skipped::new(&entry.path, 0, Reason::Symlink));
        }
        Ok(true)
    })?;
    if !skipped.is_empty() {
        writeln!(io::stderr(), "warning: not copied back: {}", describe(&skipped))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn comparison_lists_unchanged_files_and_sends_those_of_a_renamed_directory() {
        let root = tempfile::tempdir().unwrap();
        let script = "mkdir -p code/subnet; cd code/subnet; touch tracked; git init -q; git add .
            mkdir renamed nested; touch -d @100 same renamed/old nested/other; ln -s same link";
        assert!(Command::new("sh").args(["-ec", script]).current_dir(&root).status().unwrap().success());
        let item = || sidecar_data::Item::File { bytes: 0, modified: 100, sha256: String::new() };
        let copied = ["same", "before/old"].map(|name| (name.into(), item())).into();
        let args =
            PackArgs { dir: root.path().into(), path: "code/subnet".into(), newer_than: i64::MAX, compare: true };
        let mut bytes = Vec::new();
        compare(&args, &PackRequest { copied, skipped: vec!["nested".into()], only_data: false }, &mut bytes).unwrap();
        let mut archive = tar::Archive::new(flate2::read::GzDecoder::new(&bytes[..]));
        let entries = archive.entries().unwrap().skip(1).map(|entry| {
            let entry = entry.unwrap();
            format!("{:?} {}", entry.header().entry_type(), entry.path().unwrap().file_name().unwrap().display())
        });
        assert_eq!(entries.collect::<Vec<_>>(), ["Symlink link", "Directory renamed", "Regular old", "Fifo same"]);
    }

    #[test]
    fn archive_has_only_new_files_of_the_program() {
        let root = tempfile::tempdir().unwrap();
        let script =
            "mkdir -p a/old a/.venv; touch a/old/new a/old/renamed a/old/old.log a/.venv/new outside; ln -s .. a/link
            touch -d @100 a/old/renamed a/old/old.log a/old a";
        assert!(Command::new("sh").args(["-ec", script]).current_dir(&root).status().unwrap().success());
        let names = |start: &str| -> Vec<PathBuf> {
            let mut bytes = Vec::new();
            pack(root.path(), Path::new(start), 100, &mut bytes).unwrap();
            let mut archive = tar::Archive::new(flate2::read::GzDecoder::new(&bytes[..]));
            archive.entries().unwrap().map(|entry| entry.unwrap().path().unwrap().into()).collect()
        };
        assert_eq!(names("a"), ["a/old/new", "a/old/renamed"].map(Path::new));
        assert!(names("missing").is_empty());
    }
}
