//! `state pack`: writes the files that have changed since a time as a stream. It follows no link, and packs none.

use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use clap::Args;
use flate2::Compression;
use flate2::write::GzEncoder;

/// Directories of the installation, which mean nothing on another machine.
const GENERATED: [&str; 5] = [".git", ".venv", "__pycache__", ".mycelium-state", "lost+found"];

/// Flags of `state pack`.
#[derive(Debug, Args)]
pub(crate) struct PackArgs {
    /// Directory in which the names of the archive start
    #[arg(long)]
    dir: PathBuf,
    /// The file or directory in --dir to pack. It need not exist
    #[arg(long)]
    path: PathBuf,
    /// Leave out what was last written at this Unix time, or before
    #[arg(long, value_name = "SECONDS")]
    newer_than: i64,
}

pub(super) fn run(args: &PackArgs) -> anyhow::Result<()> {
    pack(&args.dir, &args.path, args.newer_than, io::stdout().lock())
}

fn pack(root: &Path, start: &Path, time: i64, output: impl Write) -> anyhow::Result<()> {
    let mut archive = tar::Builder::new(GzEncoder::new(output, Compression::fast()));
    archive.sparse(false);
    let mut waiting = vec![start.to_owned()];
    while let Some(path) = waiting.pop() {
        let (local, unreadable) = (root.join(&path), || format!("cannot read `/{}`", path.display()));
        let metadata = match fs::symlink_metadata(&local) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            other => other.with_context(unreadable)?,
        };
        if GENERATED.iter().any(|name| path.ends_with(name)) {
            continue;
        }
        if (metadata.is_file() || metadata.is_dir()) && metadata.mtime() > time {
            archive.append_path_with_name(&local, &path).with_context(unreadable)?;
        }
        if metadata.is_dir() {
            for entry in fs::read_dir(&local).with_context(unreadable)? {
                waiting.push(path.join(entry?.file_name()));
            }
        }
    }
    Ok(archive.into_inner()?.finish()?.flush()?)
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn archive_has_only_new_files_of_the_program() {
        let root = tempfile::tempdir().unwrap();
        let script = "mkdir -p a/old a/.venv; touch a/old/new a/old/old a/.venv/new outside; ln -s .. a/link
            touch -d @100 a/old/old a/old a";
        assert!(Command::new("sh").args(["-ec", script]).current_dir(&root).status().unwrap().success());
        let names = |start: &str| -> Vec<PathBuf> {
            let mut bytes = Vec::new();
            pack(root.path(), Path::new(start), 100, &mut bytes).unwrap();
            let mut archive = tar::Archive::new(flate2::read::GzDecoder::new(&bytes[..]));
            archive.entries().unwrap().map(|entry| entry.unwrap().path().unwrap().into()).collect()
        };
        assert_eq!(names("a"), [Path::new("a/old/new")]);
        assert!(names("missing").is_empty());
    }
}
