//! Applies the pod's changes to a directory on the host.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, fchown, symlink};
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context as _, Result};
use tempfile::NamedTempFile;

use super::archive::{Archive, Entry, below};
use super::changes::{Changes, Comparison, Existing};

/// Copies the pod's files from `archive` into the host directory `root`. Before changing anything, saves every file
/// that it replaces or removes in `aside`.
///
/// 1. Decides which changes to make.
/// 2. Saves the affected files.
/// 3. Removes paths, with the contents of a directory before the directory itself.
/// 4. Empties the host's leftover SQLite journals, which would corrupt the databases from the pod.
/// 5. Writes the pod's files.
pub(super) fn put(archive: &Archive, comparison: &Comparison, root: &Path, aside: &Path) -> Result<Changes> {
    let existing = |path: &Path| match fs::symlink_metadata(below(root, path)) {
        Err(_) => Existing::Nothing,
        Ok(found) if found.is_file() => Existing::File { bytes: found.len(), modified: found.mtime().unsigned_abs() },
        Ok(found) if found.is_dir() => Existing::Directory,
        Ok(_) => Existing::Link,
    };
    let changes = comparison.changes(root, &existing);

    for path in changes.write.iter().chain(&changes.remove).chain(&changes.empty) {
        let file = below(root, path);
        let copy = below(aside, path);
        let is_below_link = path.ancestors().skip(1).any(|part| existing(part) == Existing::Link);
        if !is_below_link && (file.is_symlink() || file.is_file()) {
            save(&file, &copy).with_context(|| format!("cannot save `{}` as `{}`", file.display(), copy.display()))?;
        }
    }

    for path in changes.remove.iter().rev() {
        let file = below(root, path);
        if existing(path) == Existing::Directory {
            // Ignore errors, because another app may have added files to the directory.
            fs::remove_dir(file).ok();
        } else {
            fs::remove_file(&file).with_context(|| format!("cannot remove `{}`", file.display()))?;
        }
    }

    for journal in changes.empty.difference(&changes.remove) {
        File::create(below(root, journal))?;
    }

    archive.visit(|path, entry| {
        let file = below(root, path);
        if changes.write.contains(path) {
            write(&file, entry).with_context(|| format!("cannot write `{}`", file.display()))?;
        }
        Ok(())
    })?;
    Ok(changes)
}

/// Copies a file or symlink to `copy`, unless that already exists.
fn save(file: &Path, copy: &Path) -> Result<()> {
    fs::create_dir_all(copy.parent().context("it has no directory")?)?;
    let link = fs::read_link(file);
    if copy.symlink_metadata().is_ok() {
        return Ok(());
    }

    if let Ok(target) = link {
        symlink(target, copy)?;
    } else {
        fs::copy(file, copy)?;
    }
    Ok(())
}

/// Writes an archive entry to `file`. An existing file is replaced atomically, and keeps its mode.
fn write(file: &Path, entry: &mut Entry) -> Result<()> {
    let directory = file.parent().context("it has no directory")?;
    let mut mode = entry.header().mode()? & 0o777;
    fs::create_dir_all(directory)?;
    if entry.header().entry_type().is_dir() {
        fs::create_dir_all(file)?;
        return Ok(fs::set_permissions(file, Permissions::from_mode(mode | 0o700))?);
    }
    if entry.header().entry_type().is_symlink() {
        return Ok(symlink(entry.link_name()?.unwrap_or_default(), file)?);
    }

    let mut new = NamedTempFile::new_in(directory)?;
    io::copy(entry, &mut new)?;
    if let Ok(old) = file.metadata() {
        mode = old.mode() & 0o777;
        // Preserve the owner. Only root can do this, but only root would otherwise take over another user's file.
        fchown(new.as_file(), Some(old.uid()), Some(old.gid())).ok();
    }
    new.as_file().set_permissions(Permissions::from_mode(mode))?;
    if let Some(time) = UNIX_EPOCH.checked_add(Duration::from_secs(entry.header().mtime()?)) {
        new.as_file().set_modified(time)?;
    }
    new.persist(file)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use tempfile::{TempDir, TempPath};

    use super::*;

    fn shell(home: &TempDir, script: &str) -> String {
        let write = r#"write() { text=$1 time=$2; shift 2; for name; do mkdir -p "$(dirname $name)"; echo $text >$name; touch -d @$time $name; done; }"#;
        let output =
            Command::new("sh").args(["-ec", &format!("{write}\n{script}")]).current_dir(home).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap().split_whitespace().collect::<Vec<_>>().join(" ")
    }

    /// Copies the directory `old` to `pod`, changes both, and copies the files back twice. Also returns the diverted
    /// files.
    fn revert(before: &str, in_pod: &str, here: &str) -> (TempDir, String) {
        let home = tempfile::tempdir().unwrap();
        let pack = || {
            let file: TempPath = NamedTempFile::new().unwrap().into_temp_path();
            shell(&home, &format!("touch beside; tar -czPf {} pod pod/../beside; rm beside", file.display()));
            Archive { file, prefix: "pod".into() }
        };
        shell(&home, &format!("mkdir old outside; (cd old; {before}); cp -a old pod"));
        let copied = pack().list().unwrap().into_iter().map(|(path, item)| (path, item.unwrap())).collect();
        shell(&home, &format!("(cd pod; {in_pod}); (cd old; {here})"));
        let archive = pack();
        let comparison =
            Comparison { copied, pod: archive.list().unwrap(), excluded: vec!["code.py".into()], is_new: false };
        let put = |aside| put(&archive, &comparison, &home.path().join("old"), &home.path().join(aside)).unwrap();
        let diverted: Vec<_> = put("aside").divert.keys().map(|path| path.display().to_string()).collect();
        put("again");
        (home, diverted.join(" "))
    }

    #[test]
    fn directory_is_as_the_pod_left_it_and_the_old_files_are_saved() {
        let before =
            "write old 100 jobs/1.open gone/a round/a same a.db a.db-wal kind x; write xyz 100 y; ln -s round latest";
        let in_pod = "mv jobs/1.open jobs/1.scored; mv round done; rm -r gone a.db-wal kind latest; ln -s done latest
            mv x z; mv y x; write new 200 a.db kind/a; mkdir -m 700 empty";
        let (home, diverted) = revert(before, in_pod, "true");
        assert_eq!((&*shell(&home, "diff -r --no-dereference old pod; stat -c %a old/empty"), &*diverted), ("700", ""));
        let saved = "./a.db ./a.db-wal ./gone/a ./jobs/1.open ./kind ./latest ./round/a ./x ./y";
        assert_eq!(shell(&home, "cd aside; find . ! -type d | LC_ALL=C sort"), saved);
    }

    #[test]
    fn files_of_other_apps_stay() {
        let before = "write old 100 touched deleted finished both.db .cache/torch/model";
        let in_pod = "touch touched; rm -r deleted .cache; write pod 200 both.db";
        let (home, diverted) = revert(before, in_pod, "rm finished; write other 300 touched deleted new both.db-wal");
        let expected = ".cache/torch/model:old both.db-wal:other both.db:old deleted:other new:other touched:other";
        assert_eq!((&*shell(&home, "cd old; grep -r . | LC_ALL=C sort"), &*diverted), (expected, "both.db"));
    }

    #[test]
    fn lost_volume_removes_nothing() {
        let (home, _) = revert("write old 100 scores", "rm scores", "true");
        assert_eq!(shell(&home, "cat old/scores"), "old");
    }

    #[test]
    fn files_return_but_not_into_wallets_or_through_links() {
        let here = "mkdir -p keys/owner/hotkeys .git; ln -s ../outside link; ln -s ../outside/file alias
            write old 100 scores.db scores.db-wal hotkeys keys/owner/coldkeypub.txt env/pyvenv.cfg code.py";
        let in_pod = "ln -s /etc escape; ln -s ../outside up; ln -s keys/owner wallet; ln -s link via
            write new 200 scores.db hotkeys alias link/a keys/owner/hotkeys/a env/a .git/config new/a code.py";
        let (home, diverted) = revert("true", in_pod, here);
        assert_eq!(diverted, ".git/config alias code.py env/a escape keys/owner/hotkeys/a link/a up via wallet");
        let written = shell(&home, "grep -rl new old outside | sort; ls");
        assert_eq!(written, "old/hotkeys old/new/a old/scores.db aside old outside pod");
        assert_eq!(shell(&home, "cat old/scores.db-wal aside/scores.db aside/scores.db-wal"), "old old");
    }
}
