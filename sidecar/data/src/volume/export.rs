//! Streams the validator's files into an archive while the validator is running. No file has to fit into memory.
//!
//! Streamed data cannot be taken back, but in a tar archive the last entry with a given name wins. The later passes of
//! [`LiveCopy`] therefore append the files that have changed.

use std::io::{self, Read, Write};
use std::path::Path;
use std::time::Instant;

use anyhow::{Context as _, ensure};

use super::description::NEVER_COPIED;
use super::directory::Directory;
use super::live::{Change, Destination, LiveCopy, Outcome, PATIENCE, QUIET};
use super::origin::{self, Origin, Source};
use super::packages;
use super::staging::{Attributes, Item};
use super::tarball::Writer;
use crate::{
    Area, Class, Database, Entry, ExportReport, Need, PACKAGES, Reason, Scope, Selection, Size, Tree, format_size,
};

/// Minimum number of repeated passes while files keep changing. One pass over many files can outlast [`PATIENCE`].
const PASSES_MIN: u32 = 4;

/// Selects how much of the validator's data an archive contains.
#[derive(Debug, Clone, Copy)]
pub enum Extent {
    /// All of `state.path` except logs, and as much other data as fits into this many bytes.
    Limited(u64),
    /// All data except wallets. The files of a database server are only included if `is_stopped` is true.
    All {
        /// Whether no process is using the directory.
        is_stopped: bool,
    },
}

impl Extent {
    fn need(self, entry: &Entry) -> Need {
        let is_stopped = matches!(self, Self::All { is_stopped: true });
        match entry.class {
            _ if matches!(self, Self::Limited(_)) && Area::of(&entry.path) == Area::State => Need::Required,
            // Include the code, so that the data can be restored even if the owner has deleted the git repository.
            Class::Code => Need::Uncounted,
            Class::Key => Need::Impossible(Reason::Key),
            _ if entry.database == Some(Database::Server) && !is_stopped => Need::Impossible(Reason::InUse),
            _ => Need::Optional,
        }
    }
}

/// Writes an archive of the directory to `output`.
pub fn export(
    directory: &Directory,
    exclude: &[String],
    extent: Extent,
    output: impl Write,
) -> anyhow::Result<ExportReport> {
    ensure!(!directory.is_unfinished(), "a restore or rollback has not finished: try again when the validator runs");
    let volume = Tree::volume(&directory.root);
    let (mut scope, mut limit) = (Scope::new(volume.areas(), &NEVER_COPIED, exclude), Size::UNLIMITED);
    if let Extent::Limited(bytes) = extent {
        scope.has_whole_state = true;
        limit.bytes = bytes;
    }
    let mut selection = Selection::new(&volume, scope)?;
    let size = selection.fit(&Area::ALL, limit, &|entry| extent.need(entry))?;
    ensure!(
        size.fits(limit),
        "state.path contains {}, which exceeds the limit of {}: raise --max-mib, or add patterns to state.exclude",
        format_size(size.bytes),
        format_size(limit.bytes)
    );

    let origin = origin::notice_wipe(&directory.root, exclude);
    let archive = Writer::backup(output, selection.scope(), origin.as_ref())?;
    let mut stream = Stream { archive, passes: 0, deadline: None };
    let Outcome { data_files, data_bytes, removed, busy } = LiveCopy::new(&mut selection, &mut stream).stream()?;
    if let Some((attributes, list)) = packages::list(&volume) {
        stream.add(Path::new(PACKAGES), attributes, list.len() as u64, Item::File(&*list))?;
    }
    stream.archive.finish(&removed).context("cannot write the archive")?;

    let skipped = [selection.scope().skipped.clone(), busy].concat();
    let mut report = ExportReport { data_files, data_bytes, skipped, origin };
    // The validator soon writes fresh scores, which the next backup could not otherwise tell from the lost ones.
    if !report.has_data() {
        let fresh = Origin::new(Source::FreshStart);
        if fresh.write(&directory.root).is_ok() {
            report.origin = Some(fresh);
        }
    }
    Ok(report)
}

/// The archive as the destination of a live copy.
struct Stream<W: Write> {
    archive: Writer<W>,
    /// The number of repeated passes since the copy began to wait for the files to settle.
    passes: u32,
    /// The end of that wait.
    deadline: Option<Instant>,
}

impl<W: Write> Destination for Stream<W> {
    type Error = anyhow::Error;

    fn failure(path: &Path, cause: io::Error) -> anyhow::Error {
        anyhow::Error::new(cause).context(format!("cannot copy `{}`", path.display()))
    }

    fn add(&mut self, path: &Path, attributes: Attributes, bytes: u64, item: Item<impl Read>) -> io::Result<()> {
        self.archive.add(path, attributes, bytes, item)
    }

    fn is_done(&mut self, changes: &[Change]) -> anyhow::Result<bool> {
        self.passes += 1;
        // One pause has already passed.
        let deadline = *self.deadline.get_or_insert_with(|| Instant::now() + PATIENCE.saturating_sub(QUIET));
        let is_done = changes.is_empty() || (self.passes >= PASSES_MIN && Instant::now() >= deadline);
        if is_done {
            self.passes = 0;
            self.deadline = None;
        }
        Ok(is_done)
    }
}
