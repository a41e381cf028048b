//! Notices changes to the data that was too large for a saved set.
//!
//! Restoring a set leaves that data in place. This is right for a model, but a database that other code has written in
//! the meantime no longer matches the set's files. A set therefore contains a digest of the names, sizes and
//! modification times below each skipped path. The digests have their own file, because a rollback can return to an
//! earlier sidecar, which must still be able to read `set.json`.

use std::collections::BTreeMap;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use anyhow::Context as _;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use sidecar_util::check_version;

use crate::volume::description::Description;
use crate::volume::files::{read_record, remove, write_record};
use crate::{Entry, Reason, SQLITE_SUFFIXES, Scope, Selection, Skipped, Tree, database_file};

const VERSION: u32 = 1;
const FILE: &str = "skipped.json";

#[derive(Serialize, Deserialize)]
struct Record {
    version: u32,
    digests: BTreeMap<String, String>,
}

/// Returns whether a path is in a `.cache` directory. Such data is copied last, and may change without preventing a
/// rollback of the scores.
pub(super) fn is_in_cache(path: &Path) -> bool {
    path.iter().any(|part| part == ".cache")
}

/// Records in `set` the present state of the data on `volume` that is too large for it.
pub(super) fn record(volume: &Tree, scope: &Scope, set: &Tree) -> anyhow::Result<()> {
    let digests = digests(volume, scope)?;
    if !digests.is_empty() {
        write_record(&set.root.join(FILE), &serde_json::to_vec(&Record { version: VERSION, digests })?)?;
    }
    Ok(())
}

/// Gives the set `to` the record of the set `from`, whose scope it shares.
pub(super) fn pass_on(from: &Tree, to: &Tree) -> io::Result<()> {
    match read_record(&from.root, FILE)? {
        Some(json) => write_record(&to.root.join(FILE), &json),
        None => remove(&to.root.join(FILE)),
    }
}

/// Returns the data on `volume` that was too large for `set`, and has changed since the set was saved.
pub(super) fn changed(volume: &Tree, set: &Tree) -> anyhow::Result<Vec<Skipped>> {
    let Some(json) = read_record(&set.root, FILE)? else { return Ok(Vec::new()) };
    let path = set.root.join(FILE);
    check_version(&path, &json, "version", VERSION)?;
    let then: Record = serde_json::from_slice(&json).with_context(|| format!("`{}` is damaged", path.display()))?;
    let mut scope = Description::read(set)?.scope;
    let now = digests(volume, &scope)?;
    scope.skipped.retain(|one| now.get(&one.path) != then.digests.get(&one.path));
    Ok(scope.skipped)
}

fn digests(volume: &Tree, scope: &Scope) -> anyhow::Result<BTreeMap<String, String>> {
    let (too_large, skipped): (Vec<_>, Vec<_>) =
        scope.skipped.iter().cloned().partition(|one| one.reason == Reason::TooLarge);
    let selection = Selection::replaced_by(volume, Scope { skipped, ..scope.clone() })?;
    let mut digests = BTreeMap::new();
    for Skipped { path, .. } in too_large.into_iter().filter(|one| !is_in_cache(Path::new(&one.path))) {
        let mut digest = Sha256::new();
        for suffix in [""].into_iter().chain(SQLITE_SUFFIXES) {
            if let Ok(Some(entry)) = Entry::in_tree(volume, Path::new(&format!("{path}{suffix}"))) {
                add(&selection, &entry, &mut digest);
            }
        }
        digests.insert(path, hex::encode(digest.finalize()));
    }
    Ok(digests)
}

/// Adds a file, or the readable data in a directory, to a digest.
fn add(selection: &Selection, entry: &Entry, digest: &mut Sha256) {
    if entry.metadata.is_dir() {
        for child in selection.children(entry).into_iter().flatten().flatten() {
            if selection.takes(&child) && !is_in_cache(&child.path) {
                add(selection, &child, digest);
            }
        }
        return;
    }
    // Merely reading an SQLite database writes its `-shm` file, and creates an empty write-ahead log.
    let name = entry.path.as_os_str().as_bytes();
    let is_journal = database_file(&entry.path) != entry.path;
    if is_journal && (entry.bytes() == 0 || name.ends_with(b"-shm")) {
        return;
    }
    let (seconds, nanoseconds) = entry.modified();
    digest.update(name);
    digest.update(format!("\0{} {seconds} {nanoseconds}\0", entry.bytes()));
}
