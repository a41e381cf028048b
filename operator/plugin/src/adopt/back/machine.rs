//! Returns files to a directory of this machine.

use std::fs::{self, File, Permissions};
use std::io::{self, Seek as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context as _, Result};
use sha2::{Digest as _, Sha256};
use tempfile::NamedTempFile;

use super::rules::{self, Entry, Existing, Returned};

/// `root` itself for the empty path, which can be a file.
fn below(root: &Path, path: &Path) -> PathBuf {
    root.join(path).components().collect()
}

/// Returns the number of files that have changed.
pub(super) fn put(returned: &Returned, root: &Path, aside: &Path) -> Result<usize> {
    let existing = |path: &Path| match fs::symlink_metadata(below(root, path)) {
        Err(_) => Existing::Nothing,
        Ok(found) if found.is_file() => Existing::File { modified: found.mtime().try_into().unwrap_or(0) },
        Ok(found) if found.is_dir() => Existing::Directory,
        Ok(_) => Existing::Link,
    };
    let (files, mut count) = (returned.files()?, 0);
    let aside = aside.join(root.file_name().unwrap_or_default());
    returned.visit(|path, entry| {
        let file = below(root, path);
        if !entry.header().entry_type().is_file() || !rules::permits(root, path, entry, &existing)? {
            return Ok(());
        }
        let written = || format!("cannot write `{}`", file.display());
        let Some(new) = draft(&file, entry).with_context(written)? else { return Ok(()) };
        let is_file = |path: &Path| matches!(existing(path), Existing::File { .. });
        for journal in rules::journals(path, &files).iter().filter(|journal| is_file(journal)) {
            keep(&below(root, journal), &below(&aside, journal))?;
            File::create(below(root, journal))?;
        }
        if is_file(path) {
            keep(&file, &below(&aside, path))?;
        }
        new.persist(&file).with_context(written)?;
        count += 1;
        Ok(())
    })?;
    Ok(count)
}

fn keep(file: &Path, aside: &Path) -> Result<()> {
    fs::create_dir_all(aside.parent().context("it has no directory")?)?;
    Ok(fs::copy(file, aside).map(drop)?)
}

fn hash(mut file: &File) -> io::Result<Vec<u8>> {
    let mut hasher = Sha256::new();
    file.rewind()?;
    io::copy(&mut file, &mut hasher)?;
    Ok(hasher.finalize().to_vec())
}

/// Writes the entry beside the file that it will replace. `None` if both have the same content.
fn draft(file: &Path, entry: &mut Entry) -> Result<Option<NamedTempFile>> {
    let directory = file.parent().context("it has no directory")?;
    fs::create_dir_all(directory)?;
    let mut new = NamedTempFile::new_in(directory)?;
    io::copy(entry, &mut new)?;
    let mut mode = entry.header().mode()? & 0o755;
    if let Ok(old) = File::open(file) {
        if hash(&old)? == hash(new.as_file())? {
            return Ok(None);
        }
        let metadata = old.metadata()?;
        mode = metadata.mode() & 0o777;
        // Only root can do that, and only root would otherwise take the file from its owner.
        std::os::unix::fs::fchown(new.as_file(), Some(metadata.uid()), Some(metadata.gid())).ok();
    }
    new.as_file().set_permissions(Permissions::from_mode(mode))?;
    new.as_file().set_modified(UNIX_EPOCH + Duration::from_secs(entry.header().mtime()?))?;
    Ok(Some(new))
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn files_return_but_not_into_wallets_or_through_links() {
        let home = tempfile::tempdir().unwrap();
        let shell = |script: &str| {
            let output = Command::new("sh").args(["-ec", script]).current_dir(&home).output().unwrap();
            assert!(output.status.success(), "{output:?}");
            String::from_utf8(output.stdout).unwrap()
        };
        shell(
            "mkdir -p outside old/keys/owner/hotkeys old/env old/.git; cd old; ln -s ../outside link; ln -s ../outside/file alias
             for name in scores.db scores.db-wal hotkeys live keys/owner/coldkeypub.txt env/pyvenv.cfg code.py; do echo old >$name; touch -d @100 $name; done
             touch -d @300 live; cd ..
             mkdir -p pod/data/link pod/data/keys/owner/hotkeys pod/data/env pod/data/.git pod/data/new; cd pod/data; ln -s /etc escape
             for name in scores.db hotkeys live alias link/a keys/owner/hotkeys/a keys/owner/coldkeypub.txt env/a .git/config new/a code.py ../beside; do
               echo new >$name; touch -d @200 $name
             done
             cd ..; tar -czPf ../archive data beside data/../beside",
        );
        let archive = home.path().join("archive");
        let returned = Returned { archive: &archive, prefix: "data".into(), excluded: vec!["code.py".into()] };
        let put = || put(&returned, &home.path().join("old"), &home.path().join("aside")).unwrap();
        assert_eq!([put(), put()], [3, 0]);
        assert_eq!(
            shell("grep -rl new old outside | sort; find old -name escape; ls"),
            "old/hotkeys\nold/new/a\nold/scores.db\narchive\naside\nold\noutside\npod\n"
        );
        assert_eq!(shell("cat old/scores.db-wal aside/old/scores.db aside/old/scores.db-wal"), "old\nold\n");
    }
}
