//! Restores a checkpoint to the volume of a standby that is taking over.

use std::io;
use std::path::Path;

use sidecar_data::volume::description::Description;
use sidecar_data::volume::directory::Directory;
use sidecar_data::volume::milliseconds;
use sidecar_data::volume::origin::{Origin, Source};
use sidecar_data::volume::sets::{COPY, Sets};
use sidecar_data::volume::staging::{Attributes, Item, Staging};
use sidecar_data::{Area, Class, Entry, Layout, NEEDS_CODE, Scope, Settings, Takeover, Tree, Walker};
use tracing::warn;

use super::archive::{Content, Files, Snapshot};
use super::now_ms;

/// Replaces the validator's files with `snapshot`, which was saved at `saved_ms`.
pub(crate) fn apply(
    directory: &Directory,
    snapshot: &Snapshot,
    saved_ms: u64,
    settings: &Settings,
) -> anyhow::Result<()> {
    let volume = Tree::volume(&directory.root);
    directory.replace(None, |staging| {
        let scope = restored_scope(&snapshot.files, settings);
        stage(&snapshot.files, &scope, &volume, Layout::Volume, staging)?;
        Ok(scope)
    })?;
    let mut origin = snapshot.origin.clone().unwrap_or_else(|| Origin::new(Source::Checkpoint));
    origin.add_takeover(takeover(snapshot, saved_ms));
    if let Err(error) = origin.write(&directory.root) {
        warn!(%error, "cannot record the takeover: the next backup will take it for a loss of data");
    }

    let sets = Sets { root: directory.root.clone() };
    let Some(id) = snapshot.update.as_ref().filter(|id| !sets.has(COPY, id)) else { return Ok(()) };
    sets.create()?;
    sets.record_missed_copy(id)?;
    if let Some((revision, files)) = &snapshot.copy {
        let description = Description::new(revision.as_deref(), restored_scope(files, settings));
        let fill = |staging: &mut Staging| Ok(stage(files, &description.scope, &volume, Layout::Set, staging)?);
        if let Err(error) = sets.save(COPY, id, &description, fill) {
            warn!(
                error = format!("{error:#}"),
                "cannot save the files from before the update: a rollback will keep the newer ones"
            );
        }
    }
    Ok(())
}

/// Describes a takeover from `snapshot`, which was saved at `saved_ms`.
fn takeover(snapshot: &Snapshot, saved_ms: u64) -> Takeover {
    let time_ms = now_ms();
    // A checkpoint bears the time at which its scan began, and includes what was written during the scan.
    let files = snapshot.files.entries.iter().filter(|entry| entry.content != Content::Directory);
    let times = files.map(|entry| milliseconds(entry.modified)).filter(|modified| *modified <= time_ms);
    let files_time_ms = times.fold(saved_ms, u64::max);
    let missing = [&snapshot.files.scope.skipped[..], &snapshot.outdated].concat();
    Takeover { time_ms, files_time_ms, missing }
}

/// Returns the scope that restoring a checkpoint replaces. It includes the code on the volume, which may have been
/// edited or may belong to another commit.
fn restored_scope(files: &Files, settings: &Settings) -> Scope {
    let mut scope = files.scope.clone();
    scope.omitted.retain(|class| *class != Class::Code);
    scope.areas = settings.in_checkpoint(scope.areas);
    scope
}

fn stage(files: &Files, scope: &Scope, volume: &Tree, layout: Layout, staging: &mut Staging) -> io::Result<()> {
    files.stage(layout, staging)?;
    let checkout = files.entries.iter().find(|entry| entry.path() == Area::Checkout.path());
    let Some(checkout) = checkout.filter(|_| scope.areas.contains(&Area::Checkout)) else { return Ok(()) };
    let marker = Attributes { mode: 0o644, ..checkout.attributes() };
    staging.add(&layout.locate(Path::new(NEEDS_CODE)), marker, Item::File(io::empty()))?;

    // Keep the volume's git repository, because its commits may let the installer work without the git server.
    let path = Area::Checkout.path().join(".git");
    if let Some(repository) = Entry::in_tree(volume, &path)? {
        let mut copy = |entry: &Entry| staging.copy(entry, layout).map(|()| true).map_err(|cause| entry.error(cause));
        if Walker::default().walk(&repository, &mut copy).is_err() {
            staging.remove(&layout.locate(&path))?;
        }
    }
    Ok(())
}
