//! Reads and writes the validator's files as a `.tar.gz` archive, which users can open or create with their own tools.
//!
//! Paths in the archive match those on the volume. A version 1 archive only contains `state.path`. Version 2 adds
//! `/code` below `.mycelium-state/source`, and ends with a [`Manifest`]. That directory is ignored unless the archive
//! also starts with a manifest, because it looks empty to a user who runs `tar` in the pod.
//!
//! A backup also contains the volume's [`Origin`], which no restore extracts.
//!
//! In a backup, the content of each large file is a separate gzip member. An unchanged model therefore has the same
//! bytes in every archive, and a tool such as restic stores it only once.

use std::collections::BTreeMap;
use std::io::{self, BufWriter, ErrorKind, Read, Write};
use std::path::{Component, Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use flate2::Compression;
use flate2::read::MultiGzDecoder;
use flate2::write::GzEncoder;
use serde::{Deserialize, Serialize};
use sidecar_util::check_version;
use tar::{EntryType, Header};

use super::files::{RECORD_BYTES_MAX, leads_down};
use super::origin::{self, Origin};
use super::staging::{Attributes, Item, Staging};
use crate::{Class, Exclusions, Layout, SOURCE, Scope, for_each_tar_entry, format_size};

const VERSION: u32 = 2;
const MANIFEST: &str = ".mycelium-state/archive.json";
const BUFFER_BYTES: usize = 256 << 10;
const LARGE_FILE_BYTES: u64 = 1 << 20;
const TAR_BLOCK_BYTES: u64 = 512;

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Manifest {
    version: u32,
    scope: Scope,
    /// The entries whose files were deleted while the archive was written. Only the manifest at the end has this list.
    removed: Option<Vec<PathBuf>>,
}

/// A writer that compresses into a series of concatenated gzip streams (members). The inner value is `None` if
/// finishing a member has failed.
struct Members<W: Write>(Option<BufWriter<GzEncoder<W>>>);

impl<W: Write> Members<W> {
    fn new(output: W) -> Self {
        Self(Some(BufWriter::with_capacity(BUFFER_BYTES, GzEncoder::new(output, Compression::fast()))))
    }

    fn finish(&mut self) -> io::Result<W> {
        let member = self.0.take().ok_or(ErrorKind::BrokenPipe)?;
        member.into_inner().map_err(io::IntoInnerError::into_error)?.finish()
    }

    fn start_next(&mut self) -> io::Result<()> {
        *self = Self::new(self.finish()?);
        Ok(())
    }
}

impl<W: Write> Write for Members<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.as_mut().ok_or(ErrorKind::BrokenPipe)?.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.as_mut().ok_or(ErrorKind::BrokenPipe)?.flush()
    }
}

pub(super) struct Writer<W: Write> {
    tar: tar::Builder<Members<W>>,
    /// The scope of a backup. Other archives have none, and are a single gzip member without a manifest.
    scope: Option<Scope>,
    /// Whether a backup needs a manifest, because format version 1 cannot describe its content.
    needs_manifest: bool,
}

impl<W: Write> Writer<W> {
    /// Starts an archive that only contains the entries that are added.
    pub(super) fn plain(output: W) -> Self {
        Self { tar: tar::Builder::new(Members::new(output)), scope: None, needs_manifest: false }
    }

    /// Starts an archive that can replace the files of a volume.
    pub(super) fn backup(output: W, scope: &Scope, origin: Option<&Origin>) -> io::Result<Self> {
        let mut writer = Self { scope: Some(scope.clone()), needs_manifest: !scope.is_plain(), ..Self::plain(output) };
        if writer.needs_manifest {
            writer.add_manifest(None)?;
        }
        if let Some(origin) = origin.filter(|origin| origin.id.is_some()) {
            writer.add_record(origin::PATH, &serde_json::to_vec(origin)?)?;
        }
        Ok(writer)
    }

    /// Appends an empty FIFO entry, which stands for a file that the receiver already has.
    pub(super) fn add_unchanged(&mut self, path: &Path) -> io::Result<()> {
        let mut header = Header::new_gnu();
        header.set_entry_type(EntryType::Fifo);
        header.set_size(0);
        self.tar.append_data(&mut header, path, io::empty())
    }

    /// Appends an entry to the archive. A file that has shrunk below `bytes` is padded with zeros, because its size is
    /// written to the header before its content is read.
    pub(super) fn add(
        &mut self,
        path: &Path,
        attributes: Attributes,
        bytes: u64,
        item: Item<impl Read>,
    ) -> io::Result<()> {
        let (name, mut header) = (Layout::Volume.locate(path), Header::new_gnu());
        header.set_mode(attributes.mode);
        header.set_uid(attributes.uid.into());
        header.set_gid(attributes.gid.into());
        header.set_mtime(attributes.modified.0.try_into().unwrap_or_default());
        header.set_size(bytes);
        match item {
            Item::Directory if name.as_os_str().is_empty() => Ok(()),
            Item::Directory => {
                header.set_entry_type(EntryType::Directory);
                self.tar.append_data(&mut header, name, io::empty())
            }
            Item::File(content) => {
                header.set_entry_type(EntryType::Regular);
                let mut content = content.chain(io::repeat(0)).take(bytes);
                if bytes < LARGE_FILE_BYTES || self.scope.is_none() {
                    return self.tar.append_data(&mut header, name, content);
                }
                // The header stays in the previous member, because its time can change while the content does not.
                self.tar.append_data(&mut header, name, io::empty())?;
                let members = self.tar.get_mut();
                members.start_next()?;
                io::copy(&mut content, members)?;
                io::copy(&mut io::repeat(0).take(bytes.next_multiple_of(TAR_BLOCK_BYTES) - bytes), members)?;
                members.start_next()
            }
            Item::Link(target) => {
                self.needs_manifest |= !leads_down(&target);
                header.set_entry_type(EntryType::Symlink);
                self.tar.append_link(&mut header, name, target)
            }
        }
    }

    fn add_manifest(&mut self, removed: Option<Vec<PathBuf>>) -> io::Result<()> {
        let Some(scope) = self.scope.clone() else { return Ok(()) };
        let json = serde_json::to_vec(&Manifest { version: VERSION, scope, removed })?;
        if json.len() as u64 > RECORD_BYTES_MAX {
            return Err(io::Error::other("too many files were deleted during the copy: try again"));
        }
        self.add_record(MANIFEST, &json)
    }

    fn add_record(&mut self, path: &str, json: &[u8]) -> io::Result<()> {
        let attributes = Attributes { mode: 0o644, uid: 0, gid: 0, modified: (0, 0) };
        self.add(Path::new(path), attributes, json.len() as u64, Item::File(json))
    }

    pub(super) fn finish(mut self, removed: &[PathBuf]) -> io::Result<()> {
        if self.needs_manifest || !removed.is_empty() {
            let names = removed.iter().map(|path| Layout::Volume.locate(path));
            self.add_manifest(Some(names.filter(|name| name.to_str().is_some()).collect()))?;
        }
        self.tar.into_inner()?.finish()?.flush()
    }
}

/// Extracts a whole archive into `staging`, and returns its scope. `bytes_max` limits the total size of the files in
/// `state.path`. If that limit is set, an archive without files is also refused.
///
/// # Errors
/// The archive is damaged, too large or from a newer release, or an entry would be outside the directory.
pub fn read(input: impl Read, bytes_max: Option<u64>, staging: &mut Staging) -> anyhow::Result<Scope> {
    let (mut manifest, mut outward_link, mut has_files) = (None::<Manifest>, None, false);
    let (mut sizes, mut bytes) = (BTreeMap::new(), 0_u64);
    let mut rest = for_each_tar_entry(MultiGzDecoder::new(input), |found| {
        let path = without_dots(&found.path()?);
        if path == Path::new(MANIFEST) {
            let mut json = Vec::new();
            found.take(RECORD_BYTES_MAX).read_to_end(&mut json)?;
            check_version(&path, &json, "version", VERSION)?;
            manifest = Some(serde_json::from_slice(&json).with_context(|| format!("`{MANIFEST}` is damaged"))?);
            return Ok(());
        }
        let is_source = manifest.is_some() && path.starts_with(SOURCE);
        let is_internal = path.iter().next().is_some_and(|top| Class::of_path(top.as_ref(), true) == Class::Internal);
        if is_internal && !is_source {
            return Ok(());
        }
        if let (Some(limit), false) = (bytes_max, is_source) {
            // A file that has changed during the backup is in the archive more than once.
            bytes = bytes.saturating_add(found.size()) - sizes.insert(path.clone(), found.size()).unwrap_or_default();
            ensure!(bytes <= limit, "the files have more than {}: raise --max-mib", format_size(limit));
        }
        if !staging.is_merge() && found.link_name()?.is_some_and(|target| !leads_down(&target)) {
            outward_link = Some(path.clone());
        }
        has_files |= !found.header().entry_type().is_dir();
        unpack(&path, found, staging).with_context(|| format!("`{}`", path.display()))
    })?;
    // Read to the end, so that the gzip checksum is verified.
    io::copy(&mut rest, &mut io::sink())?;
    ensure!(has_files || bytes_max.is_none(), "the archive has no files");

    match (manifest, outward_link) {
        (None, None) => Ok(Scope::plain()),
        // The link's target stayed on the machine where the archive was packed, and may contain the scores.
        (None, Some(link)) => bail!("link `{}` leads outside: pack the files with `tar --dereference`", link.display()),
        (Some(Manifest { scope, removed, .. }), _) => {
            Exclusions::new(&scope.exclude)?;
            for path in removed.context("the archive is incomplete")? {
                staging.remove(&path)?;
            }
            Ok(scope)
        }
    }
}

fn without_dots(path: &Path) -> PathBuf {
    path.components().filter(|part| *part != Component::CurDir).collect()
}

fn unpack(path: &Path, found: &mut tar::Entry<'_, impl Read>, staging: &mut Staging) -> anyhow::Result<()> {
    let header = found.header();
    let attributes = Attributes {
        mode: header.mode()? & 0o7777,
        uid: header.uid()?.try_into()?,
        gid: header.gid()?.try_into()?,
        modified: (header.mtime()?.try_into()?, 0),
    };
    let item = match header.entry_type() {
        EntryType::Directory => Item::Directory,
        EntryType::Symlink => Item::Link(found.link_name()?.unwrap_or_default().into()),
        EntryType::Regular => Item::File(found),
        EntryType::Link if staging.is_merge() => {
            return Ok(staging.add_hard_link(path, &without_dots(&found.link_name()?.unwrap_or_default()))?);
        }
        _ => bail!("it is no file, directory or symbolic link: leave it out, or pack with `tar --hard-dereference`"),
    };
    Ok(staging.add(path, attributes, item)?)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::MetadataExt as _;
    use std::process::Command;

    use tempfile::TempDir;

    use super::*;

    /// Runs a script in a new directory, and returns the directory and the script's output.
    fn run(script: &str) -> (TempDir, Vec<u8>) {
        let directory = tempfile::tempdir().unwrap();
        let output = Command::new("sh").args(["-ec", script]).current_dir(&directory).output().unwrap();
        assert!(output.status.success());
        (directory, output.stdout)
    }

    fn merge(archive: &[u8], root: &Path) -> anyhow::Result<Scope> {
        read(archive, None, &mut Staging::merge(root)?)
    }

    #[test]
    fn only_a_whole_archive_is_merged_and_it_can_be_repeated() {
        let (_, bytes) =
            run("mkdir -m 2770 a; echo 7 >a/scores; ln a/scores a/same; ln -s /models a/link; tar -cf - a | gzip");
        let (new, _) = run("mkdir a; echo own >a/other");
        let root = new.path();
        assert!((0..bytes.len()).all(|size| merge(&bytes[..size], root).is_err()));
        merge(&bytes, root).unwrap();
        assert_eq!(fs::read(root.join("a/same")).unwrap(), b"7\n");
        assert_eq!(root.join("a/scores").metadata().unwrap().nlink(), 2);
        assert_eq!(root.join("a").metadata().unwrap().mode() & 0o7777, 0o2770);
        assert_eq!(root.join("a/link").read_link().unwrap(), Path::new("/models"));
        assert_eq!(fs::read(root.join("a/other")).unwrap(), b"own\n");
    }

    #[test]
    fn merge_keeps_existing_directories_and_follows_only_links_that_stay_inside() {
        let (_, bytes) = run("mkdir -p a/b; echo 7 >a/b/scores; tar -czf - a");
        let (new, _) = run("mkdir -p inside/real outside/real taken/a/b/scores/kept
            ln -s real inside/a; ln -s ../../inside outside/real/a");
        merge(&bytes, &new.path().join("inside")).unwrap();
        assert_eq!(fs::read(new.path().join("inside/real/b/scores")).unwrap(), b"7\n");
        assert!(merge(&bytes, &new.path().join("outside/real")).is_err());
        assert!(!new.path().join("inside/b").exists());
        assert!(merge(&bytes, &new.path().join("taken")).is_err());
        assert!(new.path().join("taken/a/b/scores/kept").exists());
    }
}
