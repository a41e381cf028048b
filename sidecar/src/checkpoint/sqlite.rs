//! Copies an `SQLite` database while another process writes to it. The copy is what a power failure would leave, and `SQLite` recovers
//! it when the program opens it.
//!
//! This module takes the file locks of a reader, as <https://sqlite.org/lockingv3.html> and <https://sqlite.org/walformat.html>
//! describe them. The library would follow links, create files in the program's directory, and parse the program's data as root.
//!
//! - With a rollback journal, nobody changes the database during a shared lock. A commit waits for the copy.
//! - With a write-ahead log, the database only gets pages that the log has too. So the database and a later copy of the log are
//!   consistent, unless the log has started again in between, which changes its header. Writers do not wait.

use std::ffi::{OsStr, OsString};
use std::fs::{File, Metadata};
use std::io;
use std::time::{Duration, Instant};

use file_guard::{Lock, try_lock};
use rustix::process::{Flock, FlockType, fcntl_getlk};

use super::files::{open, read};

/// First bytes of a database.
const MAGIC: &[u8] = b"SQLite format 3\0";

/// Endings of the files that belong to a database. The index of the log is not copied, because `SQLite` builds it again.
pub(super) const ENDINGS: [&str; 3] = [JOURNAL, WAL, WAL_INDEX];
const JOURNAL: &str = "-journal";
const WAL: &str = "-wal";
const WAL_INDEX: &str = "-shm";

/// Bytes of the database that a writer locks during its transaction, and that readers lock.
const RESERVED_BYTE: u64 = 0x4000_0001;
const SHARED_FIRST: usize = 0x4000_0002;
const SHARED_BYTES: usize = 510;

/// Byte of the index whose lock keeps pages from moving into the database. Without it, a busy log could start again during each copy.
const READ_LOCK_0: usize = 123;

const WAL_HEADER_BYTES: u64 = 32;

/// Time to get between two commits, and the pause between two attempts.
const PATIENCE: Duration = Duration::from_secs(1);
const PAUSE: Duration = Duration::from_micros(100);

/// Name, attributes and content of each file.
type Files = Vec<(OsString, Metadata, Vec<u8>)>;

pub(super) fn is_database(file: &File) -> io::Result<bool> {
    Ok(read(file, MAGIC.len() as u64)?.1 == MAGIC)
}

pub(super) fn with_ending(name: &OsStr, ending: &str) -> OsString {
    [name, ending.as_ref()].into_iter().collect()
}

/// Reads a database with its journal or log, and at most `bytes_max` of each. Returns `None` if a writer keeps its lock.
pub(super) fn copy(directory: &File, name: &OsStr, bytes_max: u64) -> io::Result<Option<Files>> {
    let deadline = Instant::now() + PATIENCE;
    while Instant::now() < deadline {
        if let Some(files) = try_copy(directory, name, bytes_max)? {
            return Ok(Some(files));
        }
        std::thread::sleep(PAUSE);
    }
    Ok(None)
}

fn try_copy(directory: &File, name: &OsStr, bytes_max: u64) -> io::Result<Option<Files>> {
    let companion = |ending, bytes_max| {
        let name = with_ending(name, ending);
        let content = open(directory, &name)?.map(|file| read(&file, bytes_max)).transpose()?;
        io::Result::Ok(content.filter(|(_, bytes)| !bytes.is_empty()).map(|(metadata, bytes)| (name, metadata, bytes)))
    };
    let wal_header = || io::Result::Ok(companion(WAL, WAL_HEADER_BYTES)?.map(|(_, _, header)| header));

    // Closing any descriptor of a file ends the locks of this process, so both files are opened only once.
    let Some(database) = open(directory, name)? else { return Ok(Some(Vec::new())) };
    let index = open(directory, with_ending(name, WAL_INDEX))?;
    let shared = try_lock(&database, Lock::Shared, SHARED_FIRST, SHARED_BYTES).ok();
    let _reading = index.as_ref().and_then(|index| try_lock(index, Lock::Shared, READ_LOCK_0, 1).ok());
    let header = wal_header()?;
    if shared.is_none() && header.is_none() {
        return Ok(None);
    }

    let (metadata, bytes) = read(&database, bytes_max)?;
    let (wal, journal) = (companion(WAL, bytes_max)?, companion(JOURNAL, bytes_max)?);
    // A log can also come and go.
    let has_changed = header.is_none() && database.metadata()?.modified()? != metadata.modified()?;
    if has_changed || wal_header()? != header {
        return Ok(None);
    }
    // Only the journal of a writer that has crashed matters. One that lives has not changed the database yet.
    let reserved = Flock { start: RESERVED_BYTE, length: 1, ..Flock::from(FlockType::ReadLock) };
    let has_writer = fcntl_getlk(&database, &reserved)?.is_some();
    let journal = journal.filter(|(_, _, bytes)| !has_writer && bytes[0] != 0);
    Ok(Some([(name.to_owned(), metadata, bytes)].into_iter().chain(wal).chain(journal).collect()))
}
