//! `state unpack`: extracts files from a stream as they arrive. Unlike `state import`, it leaves a partial result after
//! a failure.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::{MetadataExt as _, lchown};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use clap::Args;
use flate2::read::GzDecoder;

const INCOMPLETE: &str = "the archive is incomplete: repeat the copy";

/// Flags of `state unpack`.
#[derive(Debug, Args)]
pub(crate) struct UnpackArgs {
    /// Directory to extract the files into
    #[arg(long)]
    dir: PathBuf,
}

pub(super) fn run(args: &UnpackArgs) -> anyhow::Result<()> {
    File::open(&args.dir)
        .with_context(|| format!("--dir: cannot open `{}`: create or mount it", args.dir.display()))?;
    unpack(io::stdin().lock(), &args.dir)?;
    // Flush all file systems, because the directory can contain several mounts.
    rustix::fs::sync();
    Ok(())
}

fn unpack(input: impl Read, root: &Path) -> anyhow::Result<()> {
    let mut archive = tar::Archive::new(GzDecoder::new(input));
    let is_root = rustix::process::geteuid().is_root();
    archive.set_preserve_ownerships(is_root);
    // Files from a pm2 app arrive owned by root. If the image runs as another user, give them to that user, who owns
    // the git checkout.
    let checkout = root.join("code/subnet/.git").symlink_metadata().ok();
    let image_user = checkout.map(|found| found.uid()).filter(|uid| is_root && *uid != 0);
    for entry in archive.entries()? {
        let mut entry = entry.context(INCOMPLETE)?;
        let (path, kind) = (entry.path()?.into_owned(), entry.header().entry_type());
        let local = root.join(&path);
        // The `tar` crate does not replace a hard link that an earlier attempt has created.
        if kind.is_hard_link() && local.canonicalize().is_ok_and(|real| real.starts_with(root) && real == local) {
            std::fs::remove_file(&local)?;
        }
        // Directories keep their setgid and sticky bits. No file becomes a setuid program.
        entry.set_preserve_permissions(kind.is_dir());
        let written = entry.unpack_in(root).and_then(|is_unpacked| match image_user {
            Some(uid) if is_unpacked && entry.header().uid()? == 0 => lchown(&local, Some(uid), None),
            _ => Ok(()),
        });
        // Only root can change the mode of a mount point.
        if !(kind.is_dir() && local.is_dir()) {
            written.with_context(|| {
                format!("cannot write `/{}` (check the volume's size, and repeat the copy)", path.display())
            })?;
        }
    }
    io::copy(&mut archive.into_inner(), &mut io::sink()).map(drop).context(INCOMPLETE)
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn only_a_whole_archive_succeeds_and_it_can_be_repeated() {
        let (old, new) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let script = "mkdir -m 2770 a; echo 7 >a/scores; ln a/scores a/same; tar -cf - a | gzip";
        let bytes = Command::new("sh").args(["-ec", script]).current_dir(&old).output().unwrap().stdout;
        let root = new.path().canonicalize().unwrap();
        assert!((0..bytes.len()).all(|size| unpack(&bytes[..size], &root).is_err()));
        unpack(&bytes[..], &root).unwrap();
        assert_eq!(std::fs::read(root.join("a/same")).unwrap(), b"7\n");
        assert_eq!(root.join("a").metadata().unwrap().mode() & 0o7777, 0o2770);
    }
}
