//! The names of the archive's files.

use std::fs;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use flate2::read::GzDecoder;

const OPEN: &str = ".v1.log";
const CLOSED: &str = ".v1.log.gz";
/// The number of an archive's first segment.
pub(super) const FIRST: u64 = 1;

/// A compressed segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Closed {
    pub(super) number: u64,
    /// The time of its newest record, in seconds since 1970.
    pub(super) newest: i64,
}

impl Closed {
    pub(super) fn path(self, directory: &Path) -> PathBuf {
        directory.join(format!("{:010}-{}{CLOSED}", self.number, self.newest))
    }

    pub(super) fn read(self, directory: &Path) -> io::Result<Vec<u8>> {
        let mut text = Vec::new();
        GzDecoder::new(fs::File::open(self.path(directory))?).read_to_end(&mut text)?;
        Ok(text)
    }

    fn parse(name: &str) -> Option<Self> {
        let (number, newest) = name.strip_suffix(CLOSED)?.split_once('-')?;
        Some(Self { number: number.parse().ok()?, newest: newest.parse().ok()? })
    }
}

pub(super) fn open_path(directory: &Path, number: u64) -> PathBuf {
    directory.join(format!("{number:010}{OPEN}"))
}

/// Returns the compressed segments and the numbers of the others, both oldest first. There are two of the latter
/// during a rotation.
pub(super) fn list(directory: &Path) -> io::Result<(Vec<Closed>, Vec<u64>)> {
    let (mut closed, mut open) = (Vec::new(), Vec::new());
    for entry in fs::read_dir(directory)? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        closed.extend(Closed::parse(&name));
        open.extend(name.strip_suffix(OPEN).and_then(|number| number.parse::<u64>().ok()));
    }
    closed.sort_unstable();
    open.sort_unstable();
    Ok((closed, open))
}
