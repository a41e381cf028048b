//! Returns files to a directory of a stopped container, with their owners.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Seek as _};
use std::path::{Component, Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};

use super::rules::{self, Existing, Returned};
use crate::adopt::compose;
use crate::kubectl::own_errors;

type Listing = BTreeMap<PathBuf, (Existing, tar::Header)>;

/// Returns the number of files.
pub(super) fn put(returned: &Returned, container: &str, root: &str, aside: &Path) -> Result<usize> {
    let files = returned.files()?;
    if files.is_empty() {
        return Ok(0);
    }
    let replaced = files.iter().flat_map(|file| rules::journals(file, &files)).chain(files.iter().cloned()).collect();
    let listing = compose::read_directory(container, root, |archive| list(archive, &replaced, aside))?;
    // Docker creates the directories in an archive, but not its destination.
    let (destination, start) = if listing.is_some() { (root, "") } else { ("/", root.trim_start_matches('/')) };
    let listing = listing.unwrap_or_default();
    let existing = |path: &Path| listing.get(path).map_or(Existing::Nothing, |(existing, _)| *existing);

    let (mut archive, mut count) =
        (tar::Builder::new(tempfile::tempfile_in(returned.archive.parent().unwrap_or(aside))?), 0);
    returned.visit(|path, entry| {
        let name = Path::new(start).join(path);
        if name.as_os_str().is_empty() || !rules::permits(Path::new(root), path, entry, &existing)? {
            return Ok(());
        }
        for journal in rules::journals(path, &files) {
            if let Some((Existing::File { .. }, header)) = listing.get(&journal) {
                let mut header = header.clone();
                header.set_size(0);
                archive.append_data(&mut header, &journal, io::empty())?;
            }
        }
        let mut header = entry.header().clone();
        header.set_mode(header.mode()? & 0o777);
        // The pod's volumes are open to its group, which a database refuses.
        if let Some((_, old)) = listing.get(path) {
            header.set_mode(old.mode()?);
            header.set_uid(old.uid()?);
            header.set_gid(old.gid()?);
        }
        count += usize::from(header.entry_type().is_file());
        Ok(archive.append_data(&mut header, name, entry)?)
    })?;
    let mut input = archive.into_inner()?;
    input.rewind()?;
    let output =
        Command::new("docker").args(["cp", "--", "-", &format!("{container}:{destination}")]).stdin(input).output()?;
    ensure!(output.status.success(), "cannot write `{root}` of `{container}`: {}", own_errors(&output.stderr));
    Ok(count)
}

/// Lists the directory, and saves the files that will be replaced.
fn list(input: impl io::Read, replaced: &BTreeSet<PathBuf>, aside: &Path) -> Result<Listing> {
    let (mut archive, mut listing) = (tar::Archive::new(input), Listing::new());
    for entry in archive.entries()? {
        let mut entry = entry?;
        let path: PathBuf = entry.path()?.components().filter(|part| matches!(part, Component::Normal(_))).collect();
        let header = entry.header().clone();
        let existing = match header.entry_type() {
            tar::EntryType::Regular | tar::EntryType::Link => Existing::File { modified: header.mtime()? },
            tar::EntryType::Directory => Existing::Directory,
            _ => Existing::Link,
        };
        if let Some(directory) = path.parent().filter(|_| header.entry_type().is_file() && replaced.contains(&path)) {
            fs::create_dir_all(aside.join(directory))?;
            io::copy(&mut entry, &mut File::create(aside.join(&path))?)?;
        }
        listing.insert(path, (existing, header));
    }
    io::copy(&mut archive.into_inner(), &mut io::sink())?;
    Ok(listing)
}
