//! Reads the entries of a tar archive that may be damaged or malicious.
//!
//! The `tar` crate loads an entry's long name and extended attributes into memory, whatever their size. A compressed
//! archive of a few kilobytes could therefore use gigabytes.

use std::cell::Cell;
use std::io::{self, ErrorKind, Read};
use std::rc::Rc;

/// Maximum size of the headers of one entry.
const HEADER_BYTES_MAX: u64 = 1 << 20;
/// Maximum length of a path on Linux.
const PATH_BYTES_MAX: usize = 4096;

/// The archive itself cannot be read. Errors of the caller's own code keep their type.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct DamagedArchive(io::Error);

/// The reader that [`for_each_tar_entry`] wraps around its input. It fails if the headers of one entry exceed their
/// size limit.
#[derive(Debug)]
pub struct TarInput<R> {
    input: R,
    allowance: Rc<Cell<u64>>,
}

impl<R: Read> Read for TarInput<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.input.read(buffer)?;
        let Some(rest) = self.allowance.get().checked_sub(count as u64) else {
            return Err(invalid("an entry has more than 1 MiB of headers: create the archive again"));
        };
        self.allowance.set(rest);
        Ok(count)
    }
}

/// Visits each entry of an uncompressed archive, and returns the rest of the input.
pub fn for_each_tar_entry<R: Read, E: From<DamagedArchive>>(
    input: R,
    mut visit: impl FnMut(&mut tar::Entry<'_, TarInput<R>>) -> Result<(), E>,
) -> Result<R, E> {
    let allowance = Rc::new(Cell::new(HEADER_BYTES_MAX));
    let mut archive = tar::Archive::new(TarInput { input, allowance: allowance.clone() });
    for entry in archive.entries().map_err(DamagedArchive)? {
        let mut entry = entry.map_err(DamagedArchive)?;
        let link_bytes = entry.link_name_bytes().map_or(0, |target| target.len());
        if entry.path_bytes().len().max(link_bytes) > PATH_BYTES_MAX {
            let error = invalid("an entry has a path of more than 4096 bytes: create the archive without it");
            return Err(DamagedArchive(error).into());
        }
        allowance.set(u64::MAX);
        visit(&mut entry)?;
        // Content that the caller has not read must not count as headers of the next entry.
        io::copy(&mut entry, &mut io::sink()).map_err(DamagedArchive)?;
        allowance.set(HEADER_BYTES_MAX);
    }
    Ok(archive.into_inner().input)
}

fn invalid(message: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, message)
}
