//! The checkpoint format: a list of [`Entry`] values, encoded with postcard and split into separately compressed parts.
//!
//! Part boundaries depend on the content, and each part is named by its hash, so the next checkpoint reuses all
//! unchanged parts. The format is not tar, because tar needs extensions for exact timestamps, and tar readers accept
//! more than a restore running as root should write.
//!
//! The list contains the files in `state.path`. Everything else follows in an extension with its own version.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::io::{self, Read as _, Write as _};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Component, Path};

use anyhow::{Context as _, ensure};
use fastcdc::v2020::FastCDC;
use flate2::Compression;
use flate2::read::DeflateDecoder;
use flate2::write::DeflateEncoder;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use sidecar_data::volume::files::leads_down;
use sidecar_data::volume::origin::Origin;
use sidecar_data::volume::staging::{Attributes, Item, Staging};
use sidecar_data::{Area, Class, Exclusions, Layout, Scope, Skipped, database_file};
use sidecar_util::check_version;

const EXTENSION_VERSION: u32 = 1;

/// Minimum, average and maximum size of a part, before compression. With these sizes, a 16 MiB checkpoint needs about
/// 200 keys in the store, and changing a database page rewrites only one part.
const PART_BYTES: [usize; 3] = [16 << 10, 64 << 10, 256 << 10];

/// A file, directory or symlink in a checkpoint. The fields are serialised by position, so their order must not change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Entry {
    /// The entry's path: either relative to `state.path`, or an absolute path below `/code`.
    #[serde(with = "serde_bytes")]
    pub(super) path: Vec<u8>,
    pub(super) mode: u32,
    pub(super) uid: u32,
    pub(super) gid: u32,
    /// Modification time, as seconds since 1970 and nanoseconds.
    pub(super) modified: (i64, i64),
    pub(super) content: Content,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Content {
    Directory,
    File(#[serde(with = "serde_bytes")] Vec<u8>),
    /// A symlink, with its target path.
    Link(#[serde(with = "serde_bytes")] Vec<u8>),
}

impl Entry {
    pub(super) fn new(path: &Path, attributes: Attributes, content: Content) -> Self {
        let Attributes { mode, uid, gid, modified } = attributes;
        Self { path: path.as_os_str().as_bytes().to_vec(), mode, uid, gid, modified, content }
    }

    /// Creates an entry for a symlink. Its mode, owner and time do not matter, so they are zero.
    pub(super) fn link(path: &Path, target: Vec<u8>) -> Self {
        let path = path.as_os_str().as_bytes().to_vec();
        Self { path, mode: 0, uid: 0, gid: 0, modified: (0, 0), content: Content::Link(target) }
    }

    pub(super) fn path(&self) -> &Path {
        as_path(&self.path)
    }

    /// Returns whether this entry is `path`, is below it, or is a journal of the database at `path`. Always false if
    /// the entry and `path` are in different areas of the volume.
    pub(super) fn belongs_to(&self, path: &Path) -> bool {
        (self.path().starts_with(path) || database_file(self.path()) == path) && Area::of(self.path()) == Area::of(path)
    }

    pub(super) fn attributes(&self) -> Attributes {
        Attributes { mode: self.mode, uid: self.uid, gid: self.gid, modified: self.modified }
    }

    pub(super) fn bytes(&self) -> u64 {
        if let Content::File(bytes) = &self.content { bytes.len() as u64 } else { 0 }
    }
}

/// The validator's files at one moment.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Files {
    pub(super) scope: Scope,
    /// The entries, ordered so that each directory comes before its content.
    pub(super) entries: Vec<Entry>,
}

impl Files {
    pub(super) fn bytes(&self) -> u64 {
        self.entries.iter().map(Entry::bytes).sum()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.iter().all(|entry| entry.content == Content::Directory)
    }

    pub(super) fn stage(&self, layout: Layout, staging: &mut Staging) -> io::Result<()> {
        for entry in &self.entries {
            let item = match &entry.content {
                Content::Directory => Item::Directory,
                Content::File(bytes) => Item::File(bytes.as_slice()),
                Content::Link(target) => Item::Link(as_path(target).into()),
            };
            staging.add(&layout.locate(entry.path()), entry.attributes(), item)?;
        }
        Ok(())
    }
}

/// The content of a checkpoint.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Snapshot {
    pub(super) files: Files,
    /// The ID of the update whose new code wrote `files`.
    pub(super) update: Option<String>,
    /// The copy for a rollback: the revision that ran before the update, and that revision's files.
    pub(super) copy: Option<(Option<String>, Files)>,
    /// The data that no longer fits, of which `files` contains an earlier version.
    pub(super) outdated: Vec<Skipped>,
    /// Where `files` came from. Earlier releases did not record it.
    pub(super) origin: Option<Origin>,
}

impl From<Files> for Snapshot {
    fn from(files: Files) -> Self {
        Self { files, update: None, copy: None, outdated: Vec::new(), origin: None }
    }
}

/// The JSON header of the extension, which stores everything except the files in `state.path`. Two lists follow the
/// header: the entries below `/code`, and the entries of the copy for a rollback.
#[derive(Serialize, Deserialize)]
struct Extension {
    version: u32,
    scope: Scope,
    update: Option<String>,
    copy: Option<(Option<String>, Scope)>,
    // These two fields only inform backups. They have not raised the version, so that a standby with an earlier sidecar
    // can still start.
    #[serde(default)]
    outdated: Vec<Skipped>,
    #[serde(default)]
    origin: Option<Origin>,
}

impl Snapshot {
    fn encode(&self) -> Vec<u8> {
        const PLAIN: &str = "bytes and numbers always serialize";
        let (state, others): (Vec<_>, Vec<_>) = self.files.entries.iter().partition(|entry| entry.path().is_relative());
        let mut bytes = postcard::to_vec(&state).expect(PLAIN);
        if self.files.scope.is_plain() && self.update.is_none() && self.outdated.is_empty() && self.origin.is_none() {
            return bytes;
        }
        let copy = self.copy.as_ref().map(|(revision, files)| (revision.clone(), files.scope.clone()));
        let header = Extension {
            version: EXTENSION_VERSION,
            scope: self.files.scope.clone(),
            update: self.update.clone(),
            copy,
            outdated: self.outdated.clone(),
            origin: self.origin.clone(),
        };
        let of_copy = self.copy.as_ref().map_or(&[][..], |(_, files)| &files.entries);
        postcard::to_extend(&(serde_json::json!(header).to_string(), others, of_copy), &mut bytes).expect(PLAIN);
        bytes
    }
}

pub(super) fn as_path(bytes: &[u8]) -> &Path {
    Path::new(OsStr::from_bytes(bytes))
}

/// An encoded checkpoint, split into parts that are identified by their hashes.
pub(crate) struct Archive {
    bytes: Vec<u8>,
    pub(crate) parts: Vec<String>,
    places: BTreeMap<String, std::ops::Range<usize>>,
}

impl Archive {
    pub(crate) fn new(snapshot: &Snapshot) -> Self {
        let bytes = snapshot.encode();
        let [min, average, max] = PART_BYTES;
        let places = FastCDC::new(&bytes, min, average, max).map(|part| part.offset..part.offset + part.length);
        let places: Vec<_> = places.map(|place| (id_of(&bytes[place.clone()]), place)).collect();
        Self { parts: places.iter().map(|(id, _)| id.clone()).collect(), places: places.into_iter().collect(), bytes }
    }

    /// Returns the compressed content of the part `id`, ready for upload.
    pub(crate) fn compress(&self, id: &str) -> Option<Vec<u8>> {
        let mut encoder = DeflateEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(&self.bytes[self.places.get(id)?.clone()]).ok()?;
        encoder.finish().ok()
    }
}

fn id_of(part: &[u8]) -> String {
    hex::encode(&Sha256::digest(part)[..16])
}

/// Decompresses a part, and appends it to the bytes of an archive.
///
/// # Errors
/// The part cannot be decompressed, or its hash does not match `id`.
pub(crate) fn append_part(bytes: &mut Vec<u8>, id: &str, compressed: &[u8]) -> anyhow::Result<()> {
    let (start, [.., max]) = (bytes.len(), PART_BYTES);
    let read = DeflateDecoder::new(compressed).take(max as u64).read_to_end(bytes);
    ensure!(read.is_ok() && id_of(&bytes[start..]) == id, "part {id} has another content");
    Ok(())
}

/// Decodes an archive. The subnet's code can publish arbitrary bytes as a checkpoint, so this checks that all entries
/// stay inside the data directory.
///
/// # Errors
/// The bytes are not a valid archive, or an entry is outside the data directory.
pub(crate) fn decode(bytes: &[u8]) -> anyhow::Result<Snapshot> {
    const DAMAGED: &str = "cannot decode the list of files";
    let (mut entries, rest) = postcard::take_from_bytes::<Vec<Entry>>(bytes).context(DAMAGED)?;
    check(&entries)?;
    if rest.is_empty() {
        return Ok(Files { scope: Scope::plain(), entries }.into());
    }
    let (header, rest) = postcard::take_from_bytes::<&str>(rest).context(DAMAGED)?;
    check_version(Path::new("checkpoint"), header.as_bytes(), "version", EXTENSION_VERSION)?;
    let Extension { scope, update, copy, outdated, origin, .. } = serde_json::from_str(header).context(DAMAGED)?;
    let (others, of_copy): (Vec<Entry>, _) = postcard::from_bytes(rest).context(DAMAGED)?;
    ensure!(others.iter().all(|entry| Area::of(entry.path()) != Area::State), "a path is outside of /code");
    entries.extend(others);

    let files = Files { scope, entries };
    Exclusions::new(&files.scope.exclude)?;
    files.stage(Layout::Volume, &mut Staging::default())?;
    let copy = copy.map(|(revision, scope)| (revision, Files { scope, entries: of_copy }));
    Ok(Snapshot { files, update, copy, outdated, origin })
}

/// Checks that all entries stay inside the data directory, and that each entry is listed after its parent.
fn check(entries: &[Entry]) -> anyhow::Result<()> {
    let (mut directories, mut paths) = (BTreeSet::from([Path::new("")]), BTreeSet::new());
    for entry in entries {
        let path = entry.path();
        let is_plain = path.components().all(|part| matches!(part, Component::Normal(_)));
        let has_parent = path.parent().is_some_and(|parent| directories.contains(parent));
        let is_free = (path.parent() != Some(Path::new("")) || Class::of_path(path, true) != Class::Internal)
            && paths.insert(path);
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

    fn plain(entries: &[Entry]) -> Archive {
        let files = Files { scope: Scope { has_whole_state: true, ..Scope::plain() }, entries: entries.into() };
        Archive::new(&files.into())
    }

    #[test]
    fn stored_extension_opens_and_earlier_releases_find_the_state() {
        const HEADER: &str = r#"{"version":1,"update":"7","scope":SCOPE,"copy":["old",SCOPE]}"#;
        const SCOPE: &str = r#"{"areas":["state","home"],"omitted":["code"],"hasWholeState":true,"exclude":["*.pt"],
            "skipped":[{"path":"/code/home/model","bytes":9,"reason":"tooLarge"}]}"#;
        let list = |path| vec![entry(path, Content::File(b"hi".to_vec()))];
        let stored = |header: &str, path| {
            postcard::to_vec(&(list("a"), header.replace("SCOPE", SCOPE), list(path), list("c"))).unwrap()
        };
        let snapshot = decode(&stored(HEADER, "/code/home/b")).unwrap();
        assert_eq!(snapshot.files.entries, [list("a"), list("/code/home/b")].concat());
        assert_eq!(snapshot.copy.as_ref().unwrap().1.entries, list("c"));
        assert_eq!(decode(&snapshot.encode()).unwrap(), snapshot);
        assert_eq!(postcard::from_bytes::<Vec<Entry>>(&snapshot.encode()).unwrap(), list("a"));
        let later = r#"{"version":1,"update":null,"scope":SCOPE,"copy":null,
            "outdated":[{"path":"/code/home/b","bytes":9,"reason":"tooLarge"}],
            "origin":{"version":1,"id":"a","source":"archive","timeMs":5,"missing":[],
                "takeovers":[{"timeMs":9,"filesTimeMs":7,"missing":[]}]}}"#;
        let snapshot = decode(&stored(later, "/code/home/b")).unwrap();
        assert_eq!((snapshot.outdated[0].bytes, snapshot.origin.as_ref().unwrap().takeovers[0].files_time_ms), (9, 7));
        assert_eq!(decode(&snapshot.encode()).unwrap(), snapshot);
        for path in ["/etc/passwd", "/code/../../run.json", ".mycelium-state/set.json"] {
            assert!(decode(&stored(HEADER, path)).is_err(), "{path}");
        }
        assert!(decode(&stored(r#"{"version":2}"#, "/code/b")).unwrap_err().to_string().contains("version 2"));
    }

    #[test]
    fn stored_archive_of_version_1_opens() {
        let entries = [
            entry("d", Content::Directory),
            entry("d/f", Content::File(b"hi".to_vec())),
            Entry::link(Path::new("l"), b"d/f".to_vec()),
        ];
        let stored = hex::decode("030164a003010206080003642f66a0030102060801026869016c00000000000203642f66").unwrap();
        assert_eq!(decode(&stored).unwrap().files.entries, entries);
        assert_eq!(plain(&entries).bytes, stored);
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
            assert!(decode(&postcard::to_vec(&entries).unwrap()).is_err(), "{entries:?}");
        }
    }

    #[test]
    fn inserted_bytes_change_few_parts() {
        let mut content: Vec<u8> = (0..1_u32 << 16).flat_map(|i| Sha256::digest(i.to_le_bytes())).collect();
        let before = plain(&[entry("a", Content::File(content.clone()))]);
        content.insert(1 << 20, 7);
        let after = plain(&[entry("a", Content::File(content))]);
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
