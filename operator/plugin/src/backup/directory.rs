//! A backup directory, which contains `index.yaml` and the subdirectory `files`.
//!
//! Each file name includes the file's checksum, so a new file never overwrites a file that the index lists. The index
//! is replaced by an atomic rename, and only then are unlisted files deleted. The directory is therefore a usable
//! backup at all times.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File, Permissions, TryLockError};
use std::io::{self, BufReader, Seek as _, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use digest_io::IoWrapper;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use sidecar_util::{NewerVersion, write_durably};
use tempfile::NamedTempFile;

use super::index::{Index, StoredFile, VERSION};
use crate::output::Format;
use crate::progress;

const INDEX: &str = "index.yaml";
const FILES: &str = "files";
/// Prefix of the index's last line, which contains the checksum of the preceding lines.
const CHECKSUM: &str = "# sha256: ";
const DAMAGED: &str = "is truncated or altered: use another copy of the backup";

pub(super) struct Directory {
    pub(super) path: PathBuf,
    pub(super) index: Index,
    /// Prevents a concurrent backup from deleting the files that this command uses.
    _lock: File,
}

impl Directory {
    /// Opens a backup for a restore. The directory may be read-only.
    pub(super) fn open(path: &Path) -> Result<Self> {
        let name = path.display();
        ensure!(path.join(INDEX).is_file(), "`{name}` has no {INDEX}: name a directory that `backup all` has written");
        let lock = lock(path, File::try_lock_shared)?;
        Ok(Self { path: path.into(), index: read_index(&path.join(INDEX))?, _lock: lock })
    }

    /// Opens a backup to update it, or starts a new one.
    pub(super) fn create(path: &Path) -> Result<Self> {
        let name = path.display();
        let create = |path: &Path| DirBuilder::new().recursive(true).mode(0o700).create(path);
        create(path).with_context(|| format!("cannot create the directory `{name}`"))?;
        let lock = lock(path, File::try_lock)?;
        let mut index = Index { version: VERSION, ..Index::default() };
        if path.join(INDEX).exists() {
            index = Index { version: VERSION, ..read_index(&path.join(INDEX))? };
        } else {
            let mut names = fs::read_dir(path)?.flatten().map(|entry| entry.file_name());
            let is_empty = names.all(|name| name == "lost+found" || name == "index.new");
            ensure!(
                is_empty,
                "`{name}` contains other files, and no {INDEX}: name an empty directory or an earlier backup"
            );
        }
        fs::set_permissions(path, Permissions::from_mode(0o700)).with_context(|| {
            format!("cannot make `{name}` private, and it will contain API tokens: name a directory that you own")
        })?;
        let directory = Self { path: path.into(), index, _lock: lock };
        // Partial files left by a killed run could otherwise fill the disk.
        directory.remove_unlisted();
        directory.write_index(&directory.index)?;
        create(&path.join(FILES))?;
        Ok(directory)
    }

    fn unwritable(&self) -> String {
        format!("cannot write to `{}`: check its free space", self.path.display())
    }

    /// Adds a file. It is deleted again unless the next [`Self::update`] lists it in the index.
    pub(super) fn add<T>(
        &self,
        stem: &str,
        extension: &str,
        write: impl FnOnce(&File) -> Result<T>,
    ) -> Result<(StoredFile, T)> {
        let draft =
            NamedTempFile::with_prefix_in(".partial-", self.path.join(FILES)).with_context(|| self.unwritable())?;
        let result = write(draft.as_file())?;
        draft.as_file().sync_all().with_context(|| self.unwritable())?;
        let (bytes, sha256) = checksum(draft.as_file(), stem)?;
        let stored = StoredFile { name: format!("{stem:.200}.{sha256:.12}.{extension}"), bytes, sha256 };
        draft.persist(self.path_of(&stored)).with_context(|| self.unwritable())?;
        File::open(self.path.join(FILES))?.sync_all()?;
        Ok((stored, result))
    }

    pub(super) fn add_yaml(&self, stem: &str, value: &impl Serialize) -> Result<StoredFile> {
        let text = yaml(value)?;
        Ok(self.add(stem, "yaml", |mut file| file.write_all(text.as_bytes()).with_context(|| self.unwritable()))?.0)
    }

    /// Changes the index, and deletes the files that it no longer lists.
    pub(super) fn update(&mut self, change: impl FnOnce(&mut Index)) -> Result<()> {
        let mut index = self.index.clone();
        change(&mut index);
        self.write_index(&index)?;
        self.index = index;
        self.remove_unlisted();
        Ok(())
    }

    fn write_index(&self, index: &Index) -> Result<()> {
        let text = yaml(index)?;
        let last_line = format!("{CHECKSUM}{}\n", hex::encode(Sha256::digest(&text)));
        write_durably(&self.path.join(INDEX), &[text.as_bytes(), last_line.as_bytes()])
            .with_context(|| self.unwritable())
    }

    /// Deletes the files that the index does not list. Errors are ignored, because a leftover file only wastes space.
    pub(super) fn remove_unlisted(&self) {
        // After a failed write, either the old or the new index may be on disk, so keep its files as well.
        let Ok(index) = read_index(&self.path.join(INDEX)) else { return };
        let listed: BTreeSet<PathBuf> =
            index.files().chain(self.index.files()).map(|file| self.path_of(file)).collect();
        for entry in fs::read_dir(self.path.join(FILES)).into_iter().flatten().flatten() {
            if !listed.contains(&entry.path()) {
                fs::remove_file(entry.path()).ok();
            }
        }
    }

    pub(super) fn path_of(&self, file: &StoredFile) -> PathBuf {
        self.path.join(FILES).join(&file.name)
    }

    pub(super) fn read(&self, file: &StoredFile) -> Result<File> {
        let path = self.path_of(file);
        File::open(&path).with_context(|| format!("cannot read `{}`, which {INDEX} lists", path.display()))
    }

    pub(super) fn verify(&self, file: &StoredFile) -> Result<()> {
        let (_, sha256) = checksum(&self.read(file)?, &file.name)?;
        ensure!(sha256 == file.sha256, "`{}` {DAMAGED}", self.path_of(file).display());
        Ok(())
    }

    pub(super) fn read_yaml<T: DeserializeOwned>(&self, file: &StoredFile) -> Result<T> {
        self.verify(file)?;
        let value: Value = serde_saphyr::from_str(&io::read_to_string(self.read(file)?)?)?;
        serde_json::from_value(value).with_context(|| format!("cannot read `{}`", self.path_of(file).display()))
    }
}

/// Locks the directory. If the file system does not support locks, as on some network shares, continues without a lock.
fn lock(path: &Path, try_lock: fn(&File) -> Result<(), TryLockError>) -> Result<File> {
    let directory = File::open(path).with_context(|| format!("cannot open `{}`", path.display()))?;
    if let Err(TryLockError::WouldBlock) = try_lock(&directory) {
        bail!("another backup or restore is using `{}`: wait until it has finished", path.display());
    }
    Ok(directory)
}

/// Serialises a value as YAML and checks that it reads back unchanged, so that a problem is found during the backup
/// rather than during the restore.
fn yaml(value: &impl Serialize) -> Result<String> {
    let text = Format::Yaml.text(value)?;
    let is_faithful = serde_saphyr::from_str::<Value>(&text).is_ok_and(|read| read == json!(value));
    ensure!(is_faithful, "a resource cannot be written as YAML without changing it: please report this as a bug");
    Ok(text)
}

fn checksum(mut file: &File, name: &str) -> Result<(u64, String)> {
    let mut digest = IoWrapper(Sha256::new());
    file.rewind()?;
    let content = progress::check(&format!("verifying {name}"), Some(file.metadata()?.len())).wrap_read(file);
    let bytes = io::copy(&mut BufReader::with_capacity(1 << 18, content), &mut digest)?;
    Ok((bytes, hex::encode(digest.0.finalize())))
}

fn read_index(path: &Path) -> Result<Index> {
    let damaged = || format!("`{}` {DAMAGED}", path.display());
    let text = fs::read_to_string(path).with_context(|| format!("cannot read `{}`", path.display()))?;
    let value: Value = serde_saphyr::from_str(&text).ok().with_context(damaged)?;
    if let Some(found) = value["version"].as_u64().filter(|found| *found > VERSION.into()) {
        bail!(NewerVersion { path: path.into(), found, supported: VERSION });
    }
    let (content, sum) = text.rsplit_once(CHECKSUM).with_context(damaged)?;
    ensure!(hex::encode(Sha256::digest(content)) == sum.trim(), damaged());
    let index: Index = serde_json::from_value(value).with_context(damaged)?;
    if let Some(file) = index.files().find(|file| file.name.contains('/') || file.name.starts_with('.')) {
        bail!(
            "`{}` lists `{}`, which is outside the backup: use another copy of the backup",
            path.display(),
            file.name
        );
    }
    Ok(index)
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;
    use crate::backup::index::Cause;

    fn sample(name: &str) -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../../e2e/compatibility").join(name)
    }

    fn save(directory: &mut Directory, content: &str) -> StoredFile {
        let file = directory.add_yaml("store", &content).unwrap();
        directory.update(|index| drop(index.stores.insert("net".into(), file.clone()))).unwrap();
        file
    }

    fn error<T>(result: Result<T>) -> String {
        format!("{:#}", result.err().unwrap())
    }

    #[test]
    fn store_of_a_new_group_does_not_replace_the_last_snapshot_of_the_old_one() {
        let path = tempfile::tempdir().unwrap();
        for (group, content) in [("old", "day 6"), ("old", "day 7"), ("new", "fresh"), ("new", "later")] {
            let mut directory = Directory::create(path.path()).unwrap();
            let file = directory.add_yaml("store", &content).unwrap();
            directory.update(|index| index.add_store("net", group, file)).unwrap();
        }
        let directory = Directory::open(path.path()).unwrap();
        let kept: Vec<String> = directory.index.files().map(|file| directory.read_yaml(file).unwrap()).collect();
        assert_eq!(kept, ["later", "day 7"]);
    }

    #[test]
    fn backup_of_version_1_opens() {
        let directory = Directory::open(&sample("70e15b6f/backup.v1")).unwrap();
        assert_eq!(directory.index.files().filter(|file| directory.verify(file).is_ok()).count(), 4);
        let saved = directory.index.nodes["real/validator/plain"].complete.as_ref().unwrap();
        assert_eq!(saved.describe_data(), "1 file, 1 KiB");
        assert_eq!(saved.omitted_keys[0].address.as_deref(), Some("5ERrbUmgFMykZGD8JJhxeuJGBUgb2gofYGkXpeW7nQaLgX8W"));
        let resources: Value = directory.read_yaml(&saved.resources).unwrap();
        assert_eq!(resources["items"][4]["spec"]["state"]["path"], "/data");
    }

    #[test]
    fn backup_of_version_2_opens_with_its_lost_volume() {
        let directory = Directory::open(&sample("187c083b/backup.v2")).unwrap();
        assert_eq!(directory.index.files().filter(|file| directory.verify(file).is_ok()).count(), 6);
        let volume = |name: &str| &directory.index.nodes[name].complete.as_ref().unwrap().volumes["mycelium-data"];
        let (lost, restored) = (volume("quickstart/validator/val-sn2"), volume("quickstart/validator/val-sn3"));
        assert_eq!(lost.loss.as_ref().unwrap().cause, Cause::Replaced);
        assert_eq!(lost.claim_uid.as_deref(), Some("10eef524-42e3-463a-9a93-395064fded8c"));
        assert!(restored.loss.is_none() && restored.filled_at.is_some());
    }

    #[test]
    fn backup_of_version_3_opens_with_its_takeover() {
        let directory = Directory::open(&sample("unreleased/backup.v3")).unwrap();
        assert_eq!(directory.index.files().filter(|file| directory.verify(file).is_ok()).count(), 4);
        let saved = directory.index.nodes["default/validator/a"].complete.as_ref().unwrap();
        assert_eq!(saved.losses().map(|(_, loss)| loss.cause).collect::<Vec<_>>(), [Cause::Takeover]);
    }

    #[test]
    fn backup_of_version_1_is_updated_in_place() {
        let (root, sample) = (tempfile::tempdir().unwrap(), sample("70e15b6f/backup.v1"));
        assert!(Command::new("cp").arg("-R").arg(sample.join(".")).arg(root.path()).status().unwrap().success());
        save(&mut Directory::create(root.path()).unwrap(), "second night");
        let directory = Directory::open(root.path()).unwrap();
        assert_eq!(directory.index.version, 3);
        assert_eq!(directory.index.files().filter(|file| directory.verify(file).is_ok()).count(), 5);
    }

    #[test]
    fn failed_or_killed_run_leaves_the_previous_backup() {
        let root = tempfile::tempdir().unwrap();
        let mut directory = Directory::create(root.path()).unwrap();
        save(&mut directory, "first");
        assert!(error(Directory::create(root.path())).contains("another backup"));
        assert!(directory.add("store", "db", |_| -> Result<()> { bail!("full disk") }).is_err());
        directory.add_yaml("store", &"never listed").unwrap();
        drop(directory);

        let mut directory = Directory::create(root.path()).unwrap();
        assert_eq!(directory.read_yaml::<String>(&directory.index.stores["net"]).unwrap(), "first");
        save(&mut directory, "second");
        assert_eq!(fs::read_dir(root.path().join(FILES)).unwrap().count(), 1);
        assert_eq!(root.path().metadata().unwrap().permissions().mode() & 0o777, 0o700);
        assert!(error(Directory::create(&root.path().join(FILES))).contains("contains other files"));
    }

    #[test]
    fn damaged_and_newer_backups_are_refused() {
        let root = tempfile::tempdir().unwrap();
        let mut directory = Directory::create(root.path()).unwrap();
        let (file, index) = (save(&mut directory, "first"), root.path().join(INDEX));
        fs::write(directory.path_of(&file), "other\n").unwrap();
        assert!(error(directory.verify(&file)).contains("truncated or altered"));

        let text = fs::read_to_string(&index).unwrap();
        let refusal = |text: &str| fs::write(&index, text).map(|()| error(read_index(&index))).unwrap();
        assert!((0..text.len() - 1).all(|end| refusal(&text[..end]).contains("truncated or altered")));
        assert!(refusal(&text.replace("net", "other")).contains("truncated or altered"));
        assert!(refusal(&text.replace("version: 3", "version: 4")).contains("has version 4"));
        directory.update(|index| index.stores.get_mut("net").unwrap().name = "../../key".into()).unwrap();
        assert!(error(read_index(&index)).contains("outside the backup"));
    }

    #[test]
    fn texts_that_yaml_could_misread_return_unchanged() {
        let texts = [
            "on",
            "y",
            "null",
            "~",
            "",
            "007",
            "1e3",
            "NaN",
            "inf",
            "<<",
            " a\n\tb \n\n",
            "a: b #c",
            "ä\u{85}\u{feff}",
        ];
        let data: serde_json::Map<_, _> = texts.iter().map(|text| (text.to_string(), json!(text))).collect();
        yaml(&json!({ "data": data, "numbers": [2, 0.5, 1e-7], "long": "word ".repeat(50_000), "empty": [{}, []] }))
            .unwrap();
    }
}
