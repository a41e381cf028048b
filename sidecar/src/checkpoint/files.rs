//! Names with a meaning in the program's directory, and reads that follow no link.
//!
//! The program can replace any file by a link while `state save` runs as root. So each name is opened relative to its open directory.

use std::ffi::OsStr;
use std::fs::{File, Metadata};
use std::io::{self, ErrorKind, Read as _, Seek as _};
use std::path::Path;

use rustix::fs::{Mode, OFlags, openat};

/// Directory of Mycelium inside the program's directory.
pub(super) const OWN: &str = ".mycelium-state";

/// Whether a path belongs to the volume, and not to the program.
pub(super) fn is_reserved(path: &Path) -> bool {
    path == Path::new(OWN) || path == Path::new("lost+found")
}

/// Whether a file is a log, such as `events.log` or `events.log.1`. `000012.log` is data of `LevelDB` or `RocksDB`.
pub(super) fn is_log(name: &OsStr) -> bool {
    let name = name.to_string_lossy();
    let Some((stem, rotation)) = name.rsplit_once(".log") else { return false };
    let is_rotation = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit() || b".-_".contains(&byte));
    !stem.bytes().all(|byte| byte.is_ascii_digit()) && is_rotation(rotation.trim_end_matches(".gz"))
}

/// Opens a file or a directory for reading. Returns `None` if it does not exist.
pub(super) fn open(directory: &File, name: impl AsRef<OsStr>) -> io::Result<Option<File>> {
    // A named pipe would block.
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    match openat(directory, name.as_ref(), flags, Mode::empty()).map_err(io::Error::from) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        opened => Ok(Some(opened?.into())),
    }
}

/// The attributes of a file, and then its first bytes.
pub(super) fn read(mut file: &File, bytes_max: u64) -> io::Result<(Metadata, Vec<u8>)> {
    let metadata = file.metadata()?;
    let mut bytes = Vec::with_capacity(usize::try_from(metadata.len().min(bytes_max)).unwrap_or_default());
    file.rewind()?;
    file.take(bytes_max).read_to_end(&mut bytes)?;
    Ok((metadata, bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_are_told_from_data() {
        for name in ["events.log", "events.log.1", "a.log.2026-01-31", "a.log.3.gz"] {
            assert!(is_log(name.as_ref()), "{name}");
        }
        for name in ["000012.log", "state.npz", "catalog", "a.logits", "a.log.db"] {
            assert!(!is_log(name.as_ref()), "{name}");
        }
    }
}
