//! `state pack`: writes the files that have changed since a time as a stream. It follows no link, and reports those that it leaves out.

use std::io::{self, Write};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use clap::Args;
use flate2::Compression;
use flate2::write::GzEncoder;
use sidecar_data::{Class, Entry, Reason, Skipped, Walker, describe};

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
    let mut skipped = Vec::new();
    let mut add = |entry: &Entry| {
        // The old machine has its own repository and environment.
        if matches!(entry.class, Class::Code | Class::Environment | Class::Special | Class::Internal) {
            return anyhow::Ok(false);
        }
        // A rename changes only the second time. So does the kubelet's change of the group, which must not return all models.
        let is_renamed = entry.class == Class::Data && entry.metadata.is_file() && entry.metadata.ctime() > time;
        if entry.metadata.mtime() <= time && !is_renamed {
            return Ok(true);
        }
        if !entry.metadata.is_symlink() {
            let name = Path::new(".").join(entry.path.strip_prefix("/")?);
            archive.append_path_with_name(&entry.local, name).map_err(|cause| entry.error(cause))?;
        } else if entry.class == Class::Data {
            skipped.push(Skipped::new(&entry.path, 0, Reason::Symlink));
        }
        Ok(true)
    };
    match Entry::root(&root.join(start), &Path::new("/").join(start)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        top => {
            Walker::default().walk(&top.with_context(|| format!("cannot read `/{}`", start.display()))?, &mut add)?;
        }
    }
    if !skipped.is_empty() {
        writeln!(io::stderr(), "warning: not copied back: {}", describe(&skipped))?;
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
        let script =
            "mkdir -p a/old a/.venv; touch a/old/new a/old/renamed a/old/old.log a/.venv/new outside; ln -s .. a/link
            touch -d @100 a/old/renamed a/old/old.log a/old a";
        assert!(Command::new("sh").args(["-ec", script]).current_dir(&root).status().unwrap().success());
        let names = |start: &str| -> Vec<PathBuf> {
            let mut bytes = Vec::new();
            pack(root.path(), Path::new(start), 100, &mut bytes).unwrap();
            let mut archive = tar::Archive::new(flate2::read::GzDecoder::new(&bytes[..]));
            archive.entries().unwrap().map(|entry| entry.unwrap().path().unwrap().into()).collect()
        };
        assert_eq!(names("a"), ["a/old/new", "a/old/renamed"].map(Path::new));
        assert!(names("missing").is_empty());
    }
}
