//! Streams the files that have changed since a migration, so that it can be reverted. No process may be writing to
//! them.

use std::io::{self, Write};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use anyhow::Context as _;

use super::staging::{Attributes, Item};
use super::tarball::Writer;
use crate::{Class, Entry, PackRequest, Reason, Skipped, Tracked, Walker};

/// Writes an archive that lists all of `start`, so that the receiver also sees what was renamed or deleted. The files
/// that the receiver already has are listed without their content.
pub fn compare(root: &Path, start: &Path, time: i64, request: &PackRequest, output: impl Write) -> anyhow::Result<()> {
    let walker = Walker { tracked: Tracked::of_mounts(root), ..Walker::default() };
    let top = Path::new("/").join(start);
    write_archive(&walker, root, start, output, |archive, entry| {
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
        if metadata.is_file() && has_stamp && !may_be_renamed(entry, time) {
            archive.add_unchanged(entry.path.strip_prefix("/")?)?;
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

fn append<W: Write>(archive: &mut Writer<W>, entry: &Entry) -> anyhow::Result<()> {
    let Some(item) = Item::of(entry).map_err(|cause| entry.error(cause))? else { return Ok(()) };
    let added = archive.add(entry.path.strip_prefix("/")?, Attributes::of(&entry.metadata), entry.bytes(), item);
    Ok(added.map_err(|cause| entry.error(cause))?)
}

fn write_archive<W: Write>(
    walker: &Walker,
    root: &Path,
    start: &Path,
    output: W,
    mut add: impl FnMut(&mut Writer<W>, &Entry) -> anyhow::Result<bool>,
) -> anyhow::Result<()> {
    let mut archive = Writer::plain(output);
    match Entry::root(&root.join(start), &Path::new("/").join(start)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        top => {
            let top = top.with_context(|| format!("cannot read `/{}`", start.display()))?;
            walker.walk(&top, &mut |entry| add(&mut archive, entry))?;
        }
    }
    Ok(archive.finish(&[])?)
}

/// Writes an archive of the files in `start` that changed after `time`. Returns the symlinks that it has skipped.
pub fn newer_than(root: &Path, start: &Path, time: i64, output: impl Write) -> anyhow::Result<Vec<Skipped>> {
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
    Ok(skipped)
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;
    use std::process::Command;

    use super::*;

    #[test]
    fn comparison_lists_unchanged_files_and_sends_those_of_a_renamed_directory() {
        let root = tempfile::tempdir().unwrap();
        let script = "mkdir -p code/subnet; cd code/subnet; touch tracked; git init -q; git add .
            mkdir renamed nested; touch -d @100 same renamed/old nested/other; ln -s same link";
        assert!(Command::new("sh").args(["-ec", script]).current_dir(&root).status().unwrap().success());
        let item = || crate::Item::File { bytes: 0, modified: 100, sha256: String::new() };
        let copied = ["same", "before/old"].map(|name| (name.into(), item())).into();
        let request = PackRequest { copied, skipped: vec!["nested".into()], only_data: false };
        let mut bytes = Vec::new();
        compare(root.path(), Path::new("code/subnet"), i64::MAX, &request, &mut bytes).unwrap();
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
            newer_than(root.path(), Path::new(start), 100, &mut bytes).unwrap();
            let mut archive = tar::Archive::new(flate2::read::GzDecoder::new(&bytes[..]));
            archive.entries().unwrap().map(|entry| entry.unwrap().path().unwrap().into()).collect()
        };
        assert_eq!(names("a"), ["a/old/new", "a/old/renamed"].map(Path::new));
        assert!(names("missing").is_empty());
    }
}
