//! Copies an SQLite database while another process is writing to it. The copy is equivalent to what a power failure
//! would leave, and SQLite recovers it when the validator opens it.
//!
//! This module takes a reader's file locks itself, as described in <https://sqlite.org/lockingv3.html> and
//! <https://sqlite.org/walformat.html>. The SQLite library would follow symlinks, create files in the validator's
//! directory, and parse the validator's data as root.
//!
//! - With a rollback journal, nobody can change the database while a shared lock is held. A commit waits for the copy.
//! - With a write-ahead log, only pages that are also in the log are written to the database. The database and a later
//!   copy of the log are therefore consistent, unless the log was restarted in between, which changes its header.
//!   Writers do not wait.

use std::ffi::{OsStr, OsString};
use std::fs::{File, Metadata};
use std::io;
use std::time::{Duration, Instant};

use file_guard::{Lock, try_lock};
use rustix::process::{Flock, FlockType, fcntl_getlk};

use super::files::read;
use crate::{SQLITE_SUFFIXES, open};

/// The bytes that every `SQLite` database file starts with.
const MAGIC: &[u8] = b"SQLite format 3\0";

/// File name suffix of a database's rollback journal.
const JOURNAL: &str = SQLITE_SUFFIXES[0];
/// File name suffix of a database's write-ahead log (WAL).
const WAL: &str = SQLITE_SUFFIXES[1];
/// File name suffix of the WAL index. The index is not copied, because `SQLite` rebuilds it.
const WAL_INDEX: &str = SQLITE_SUFFIXES[2];

/// Offset of the byte in the database file that a writer locks during its transaction.
const RESERVED_BYTE: u64 = 0x4000_0001;
/// Start of the byte range in the database file that readers lock.
const SHARED_FIRST: usize = 0x4000_0002;
/// Length of the byte range that readers lock.
const SHARED_BYTES: usize = 510;

/// Byte of the WAL index whose lock stops SQLite from moving pages into the database. Without the lock, a busy WAL
/// could restart during every copy.
const READ_LOCK_0: usize = 123;

const WAL_HEADER_BYTES: u64 = 32;

/// Maximum time to keep trying to copy a database between two of the writer's commits.
const PATIENCE: Duration = Duration::from_secs(1);
/// Delay between two attempts to copy a database.
const PAUSE: Duration = Duration::from_micros(100);

/// Maximum time for which the copy may block the validator's commit. Python's `sqlite3` gives up after 5 seconds.
const LOCK_TIME_MAX: Duration = Duration::from_secs(2);

/// The name, metadata and content of each copied file of a database.
type Files<T> = Vec<(OsString, Metadata, T)>;

/// Returns whether a file is an SQLite database.
pub(super) fn is_database(file: &File) -> io::Result<bool> {
    Ok(read(file, MAGIC.len() as u64)?.1 == MAGIC)
}

/// Appends a suffix to the name of a database.
pub(super) fn with_ending(name: &OsStr, ending: &str) -> OsString {
    [name, ending.as_ref()].into_iter().collect()
}

/// Copies a database with its journal or write-ahead log. Returns `None` if a writer prevents a consistent copy for too
/// long. `load` copies a single file, and is given a deadline if the copy blocks writers.
pub(super) fn copy<T>(
    directory: &File,
    name: &OsStr,
    load: impl Fn(&File, Option<Instant>) -> io::Result<T>,
) -> io::Result<Option<Files<T>>> {
    let deadline = Instant::now() + PATIENCE;
    while Instant::now() < deadline {
        if let Some(files) = try_copy(directory, name, &load)? {
            return Ok(Some(files));
        }
        std::thread::sleep(PAUSE);
    }
    Ok(None)
}

fn try_copy<T>(
    directory: &File,
    name: &OsStr,
    load: impl Fn(&File, Option<Instant>) -> io::Result<T>,
) -> io::Result<Option<Files<T>>> {
    let wal_header = || {
        let content = open(directory, with_ending(name, WAL))?.map(|file| read(&file, WAL_HEADER_BYTES)).transpose()?;
        io::Result::Ok(content.map(|(_, header)| header).filter(|header| !header.is_empty()))
    };

    // Closing any descriptor of a file ends the locks of this process, so both files are opened only once.
    let Some(database) = open(directory, name)? else { return Ok(Some(Vec::new())) };
    let index = open(directory, with_ending(name, WAL_INDEX))?;
    let shared = try_lock(&database, Lock::Shared, SHARED_FIRST, SHARED_BYTES).ok();
    let _reading = index.as_ref().and_then(|index| try_lock(index, Lock::Shared, READ_LOCK_0, 1).ok());
    let header = wal_header()?;
    if shared.is_none() && header.is_none() {
        return Ok(None);
    }

    let deadline = header.is_none().then(|| Instant::now() + LOCK_TIME_MAX);
    // A journal that starts with a zero is not in use.
    let companion = |ending| {
        let name = with_ending(name, ending);
        let Some(file) = open(directory, &name)? else { return Ok(None) };
        let (metadata, start) = read(&file, 1)?;
        if matches!(start[..], [] | [0]) {
            return Ok(None);
        }
        io::Result::Ok(Some((name, metadata, load(&file, deadline)?)))
    };
    let (metadata, bytes) = (database.metadata()?, load(&database, deadline)?);
    let (wal, journal) = (companion(WAL)?, companion(JOURNAL)?);
    // A WAL can be created and removed during the copy, so check the database's modification time too.
    let has_changed = header.is_none() && database.metadata()?.modified()? != metadata.modified()?;
    if has_changed || wal_header()? != header {
        return Ok(None);
    }
    // The journal only matters if its writer has crashed. A live writer has not changed the database yet.
    let reserved = Flock { start: RESERVED_BYTE, length: 1, ..Flock::from(FlockType::ReadLock) };
    let has_writer = fcntl_getlk(&database, &reserved)?.is_some();
    // A writer may also have rolled back since the journal was read. That is harmless, because the journal then only
    // contains pages that the database has too.
    let journal = if has_writer { None } else { journal };
    Ok(Some([(name.to_owned(), metadata, bytes)].into_iter().chain(wal).chain(journal).collect()))
}
