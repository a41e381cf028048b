//! The format of a checkpoint: a list of [`Entry`], encoded with postcard, cut into parts, and compressed part by part.
//!
//! The cuts depend on the content, and a part is named by its hash. So the next checkpoint shares all parts that have not changed.
//! tar would need extensions for exact times, and its readers accept more than a restore as root may write.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fs::Metadata;
use std::io::{Read as _, Write as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Component, Path};

use anyhow::{Context as _, ensure};
use fastcdc::v2020::FastCDC;
use flate2::Compression;
use flate2::read::DeflateDecoder;
use flate2::write::DeflateEncoder;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

/// Minimum, average and maximum size of a part. A checkpoint of 16 MiB has about 200 keys, and a changed page of a database costs
/// one part.
const PART_BYTES: [u32; 3] = [16 << 10, 64 << 10, 256 << 10];

/// A file, a directory or a link. Stored checkpoints contain the fields by position.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Entry {
    /// Relative to the program's directory.
    #[serde(with = "serde_bytes")]
    pub(super) path: Vec<u8>,
    pub(super) mode: u32,
    pub(super) uid: u32,
    pub(super) gid: u32,
    /// Seconds since 1970, and nanoseconds.
    pub(super) modified: (i64, i64),
    pub(super) content: Content,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Content {
    Directory,
    File(#[serde(with = "serde_bytes")] Vec<u8>),
    /// Contains the target.
    Link(#[serde(with = "serde_bytes")] Vec<u8>),
}

impl Entry {
    pub(super) fn new(path: &Path, metadata: &Metadata, content: Content) -> Self {
        Self {
            path: path.as_os_str().as_bytes().to_vec(),
            mode: metadata.mode() & 0o7777,
            uid: metadata.uid(),
            gid: metadata.gid(),
            modified: (metadata.mtime(), metadata.mtime_nsec()),
            content,
        }
    }

    /// A link has no attributes that matter.
    pub(super) fn link(path: &Path, target: Vec<u8>) -> Self {
        let path = path.as_os_str().as_bytes().to_vec();
        Self { path, mode: 0, uid: 0, gid: 0, modified: (0, 0), content: Content::Link(target) }
    }

    pub(super) fn path(&self) -> &Path {
        as_path(&self.path)
    }
}

pub(super) fn as_path(bytes: &[u8]) -> &Path {
    Path::new(OsStr::from_bytes(bytes))
}

/// Whether a path stays below the directory in which it starts.
pub(super) fn leads_down(path: &Path) -> bool {
    path.components().all(|part| matches!(part, Component::Normal(_) | Component::CurDir))
}

/// The encoded entries, with the ids of their parts.
pub(crate) struct Archive {
    bytes: Vec<u8>,
    pub(crate) parts: Vec<String>,
    places: BTreeMap<String, std::ops::Range<usize>>,
}

impl Archive {
    pub(crate) fn new(entries: &[Entry]) -> Self {
        let bytes = postcard::to_stdvec(entries).expect("bytes and numbers always serialize");
        let [min, average, max] = PART_BYTES;
        let places = FastCDC::new(&bytes, min, average, max).map(|part| part.offset..part.offset + part.length);
        let places: Vec<_> = places.map(|place| (id_of(&bytes[place.clone()]), place)).collect();
        Self { parts: places.iter().map(|(id, _)| id.clone()).collect(), places: places.into_iter().collect(), bytes }
    }

    /// The content of a part, as the store has it.
    pub(crate) fn compress(&self, id: &str) -> Option<Vec<u8>> {
        let mut encoder = DeflateEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(&self.bytes[self.places.get(id)?.clone()]).ok()?;
        encoder.finish().ok()
    }
}

fn id_of(part: &[u8]) -> String {
    hex::encode(&Sha256::digest(part)[..16])
}

/// Appends a part to the bytes of an archive.
///
/// # Errors
/// The part does not have this id.
pub(crate) fn append_part(bytes: &mut Vec<u8>, id: &str, compressed: &[u8]) -> anyhow::Result<()> {
    let (start, [.., max]) = (bytes.len(), PART_BYTES);
    let read = DeflateDecoder::new(compressed).take(max.into()).read_to_end(bytes);
    ensure!(read.is_ok() && id_of(&bytes[start..]) == id, "part {id} has another content");
    Ok(())
}

/// Decodes an archive. The program can publish any bytes, so this checks that all entries stay inside the directory.
///
/// # Errors
/// The bytes are no archive, or an entry is outside of the directory.
pub(crate) fn decode(bytes: &[u8]) -> anyhow::Result<Vec<Entry>> {
    let entries: Vec<Entry> = postcard::from_bytes(bytes).context("cannot decode the list of files")?;
    check(&entries)?;
    Ok(entries)
}

/// Checks that all entries stay inside the directory, and follow their parent.
pub(super) fn check(entries: &[Entry]) -> anyhow::Result<()> {
    let (mut directories, mut paths) = (BTreeSet::from([Path::new("")]), BTreeSet::new());
    for entry in entries {
        let path = entry.path();
        let is_plain = path.components().all(|part| matches!(part, Component::Normal(_)));
        let has_parent = path.parent().is_some_and(|parent| directories.contains(parent));
        let is_free = !super::files::is_reserved(path) && paths.insert(path);
        ensure!(is_plain && has_parent && is_free, "`{}` is no new path inside the directory", path.display());
        match &entry.content {
            Content::Directory => drop(directories.insert(path)),
            Content::Link(target) => ensure!(leads_down(as_path(target)), "link `{}` leads outside", path.display()),
            Content::File(_) => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(path: &str, content: Content) -> Entry {
        Entry { path: path.into(), mode: 0o640, uid: 1, gid: 2, modified: (3, 4), content }
    }

    #[test]
    fn stored_archive_of_version_1_opens() {
        let entries = [
            entry("d", Content::Directory),
            entry("d/f", Content::File(b"hi".to_vec())),
            Entry::link(Path::new("l"), b"d/f".to_vec()),
        ];
        let stored = hex::decode("030164a003010206080003642f66a0030102060801026869016c00000000000203642f66").unwrap();
        assert_eq!(decode(&stored).unwrap(), entries);
        assert_eq!(Archive::new(&entries).bytes, stored);
    }

    #[test]
    fn entries_outside_of_the_directory_are_refused() {
        let file = |path| entry(path, Content::File(vec![]));
        let link = |target: &str| Entry::link(Path::new("l"), target.into());
        let cases = [
            vec![file("../a")],
            vec![file("/a")],
            vec![file("")],
            vec![file("a"), file("a")],
            vec![entry(".mycelium-state", Content::Directory)],
            vec![link("/etc")],
            vec![link("a/../..")],
            vec![link("a"), file("l/b")],
        ];
        for entries in cases {
            assert!(decode(&Archive::new(&entries).bytes).is_err(), "{entries:?}");
        }
    }

    #[test]
    fn inserted_bytes_change_few_parts() {
        let mut content: Vec<u8> = (0..1_u32 << 16).flat_map(|i| Sha256::digest(i.to_le_bytes())).collect();
        let before = Archive::new(&[entry("a", Content::File(content.clone()))]);
        content.insert(1 << 20, 7);
        let after = Archive::new(&[entry("a", Content::File(content))]);
        let new = after.parts.iter().filter(|id| !before.parts.contains(id)).count();
        assert!(new <= 3 && after.parts.len() > 16, "{new} of {}", after.parts.len());

        let mut bytes = Vec::new();
        for id in &after.parts {
            append_part(&mut bytes, id, &after.compress(id).unwrap()).unwrap();
        }
        assert!(bytes == after.bytes);
        assert!(append_part(&mut bytes, &after.parts[0], &after.compress(&after.parts[1]).unwrap()).is_err());
    }
}
