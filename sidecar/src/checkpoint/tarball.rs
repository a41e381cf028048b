//! The program's directory as a `.tar.gz` file, which users can open and create with their own tools.
//!
//! No file is unpacked by `tar`. Its entries pass the checks of a checkpoint, and are written like one.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Component, Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use flate2::Compression;
use flate2::read::MultiGzDecoder;
use flate2::write::GzEncoder;
use tar::{EntryType, Header};

use super::archive::{Content, Entry, as_path, check};
use super::files::is_reserved;
use super::mebibytes;

/// What an entry counts for besides its content, so that the limit also bounds the number of entries.
const ENTRY_BYTES: u64 = 1024;
/// Room for that in addition to the limit: more than the entries of the largest directory that can be exported.
const ENTRIES_BYTES_MAX: u64 = 32 << 20;

pub(crate) fn write(entries: &[Entry], output: impl Write) -> io::Result<()> {
    let mut tar = tar::Builder::new(GzEncoder::new(output, Compression::fast()));
    for entry in entries {
        let mut header = Header::new_gnu();
        header.set_mode(entry.mode);
        header.set_uid(entry.uid.into());
        header.set_gid(entry.gid.into());
        header.set_mtime(entry.modified.0.try_into().unwrap_or_default());
        header.set_size(0);
        match &entry.content {
            Content::Directory => {
                header.set_entry_type(EntryType::Directory);
                tar.append_data(&mut header, entry.path(), io::empty())?;
            }
            Content::File(bytes) => {
                header.set_entry_type(EntryType::Regular);
                header.set_size(bytes.len() as u64);
                tar.append_data(&mut header, entry.path(), bytes.as_slice())?;
            }
            Content::Link(target) => {
                header.set_entry_type(EntryType::Symlink);
                tar.append_link(&mut header, entry.path(), as_path(target))?;
            }
        }
    }
    tar.into_inner()?.finish()?.flush()
}

/// Reads a whole file, whose files have at most `bytes_max` together.
///
/// # Errors
/// The file is damaged, too large or empty, or an entry would be outside of the directory.
pub(crate) fn read(input: impl Read, bytes_max: u64) -> anyhow::Result<Vec<Entry>> {
    let limit = bytes_max + ENTRIES_BYTES_MAX;
    let too_large = || format!("the files have more than {}: raise --max-mib", mebibytes(bytes_max));
    let mut tar = tar::Archive::new(MultiGzDecoder::new(input).take(limit));
    // In this order, a directory comes before its content.
    let mut entries = BTreeMap::new();
    let mut bytes = 0_u64;
    for found in tar.entries()? {
        let mut found = found?;
        bytes = bytes.saturating_add(found.size());
        ensure!(bytes <= bytes_max && entries.len() as u64 * ENTRY_BYTES <= ENTRIES_BYTES_MAX, too_large());
        let path: PathBuf = found.path()?.components().filter(|part| *part != Component::CurDir).collect();
        if path.as_os_str().is_empty() || path.ancestors().any(is_reserved) {
            continue;
        }
        let entry = entry(&path, &mut found).with_context(|| format!("`{}`", path.display()))?;
        entries.insert(path, entry);
    }
    // The checksum is at the end.
    let mut rest = tar.into_inner();
    io::copy(&mut rest, &mut io::sink())?;
    ensure!(rest.limit() > 0, too_large());

    let entries: Vec<Entry> = entries.into_values().collect();
    check(&entries).context("pack a whole directory, with `tar -czf FILE -C DIRECTORY .`")?;
    ensure!(entries.iter().any(|entry| entry.content != Content::Directory), "the archive has no files");
    Ok(entries)
}

fn entry(path: &Path, found: &mut tar::Entry<'_, impl Read>) -> anyhow::Result<Entry> {
    let content = match found.header().entry_type() {
        EntryType::Directory => Content::Directory,
        EntryType::Symlink => Content::Link(found.link_name_bytes().unwrap_or_default().into_owned()),
        EntryType::Regular => {
            let mut bytes = Vec::new();
            found.read_to_end(&mut bytes)?;
            Content::File(bytes)
        }
        _ => bail!("it is no file, directory or symbolic link: leave it out, or pack with `tar --hard-dereference`"),
    };
    let header = found.header();
    Ok(Entry {
        path: path.as_os_str().as_bytes().to_vec(),
        mode: header.mode()? & 0o7777,
        uid: header.uid()?.try_into()?,
        gid: header.gid()?.try_into()?,
        modified: (header.mtime()?.try_into()?, 0),
        content,
    })
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::process::Command;

    use super::*;

    /// What `tar` makes of a directory with a file and a link.
    fn packed(link: &str, members: &[&str]) -> Vec<u8> {
        let root = tempfile::tempdir().unwrap();
        for directory in ["d", ".mycelium-state"] {
            fs::create_dir(root.path().join(directory)).unwrap();
            fs::write(root.path().join(directory).join("f".repeat(120)), "scores").unwrap();
        }
        std::os::unix::fs::symlink(link, root.path().join("l")).unwrap();
        Command::new("tar").args(["-czf", "-"]).args(members).current_dir(&root).output().unwrap().stdout
    }

    #[test]
    fn archives_of_tar_and_our_own_open() {
        let entries = read(packed("d", &["."]).as_slice(), 100).unwrap();
        let contents: Vec<_> = entries.iter().map(|entry| entry.content.clone()).collect();
        assert_eq!(contents, [Content::Directory, Content::File(b"scores".into()), Content::Link(b"d".into())]);
        let mut own = Vec::new();
        write(&entries, &mut own).unwrap();
        assert_eq!(read(own.as_slice(), 100).unwrap(), entries);
        assert!((0..own.len()).all(|size| read(&own[..size], 100).is_err()));
    }

    #[test]
    fn large_and_empty_archives_and_links_to_the_outside_are_refused() {
        for (archive, limit, words) in [
            (packed("d", &["."]), 5, "--max-mib"),
            (packed("d", &[".mycelium-state"]), 100, "no files"),
            (packed("../x", &["."]), 100, "leads outside"),
        ] {
            let error = format!("{:#}", read(archive.as_slice(), limit).unwrap_err());
            assert!(error.contains(words), "{error}");
        }
    }
}
