//! Packs the files that may be copied to the cluster into a `.tar.gz` stream. Only the start of one file is held in
//! memory at a time.
//!
//! Without an output, the same code only reports what it would copy. `adopt` builds its plan from such a scan.

use std::fs;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, anyhow, ensure};
use flate2::Compression;
use flate2::write::GzEncoder;
use sidecar_data::{Class, DamagedArchive, Entry, Item, for_each_tar_entry};
use tar::{EntryType, Header};

use super::report::{Cause, Omission, Report};
use super::rules::{Rules, is_portable, plain, walk};
use crate::host::checksum::Hashing;
use crate::host::keys::{self, Kind};
use crate::output;

/// Mode bits for the root directory of a volume. Without them, the kubelet changes the mode of every file at the next
/// start.
const VOLUME_ROOT_MODE: u32 = 0o2770;

fn is_gone(error: &anyhow::Error) -> bool {
    error.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == io::ErrorKind::NotFound)
}

/// Returns whether a file looks like an input or output of `import`. Users save these in their git clone, and they
/// contain repository credentials or the environment variables of other subnets.
fn is_of_import(start: &[u8]) -> bool {
    let text = String::from_utf8_lossy(start);
    text.contains("\"pm2_env\":") || (text.contains("hotkeySecretRef") && text.contains("stringData"))
}

/// Returns whether a local directory is a Bittensor wallet.
fn is_wallet(directory: &Path) -> bool {
    directory.join("hotkeys").is_dir() && ["coldkey", "coldkeypub.txt"].iter().any(|name| directory.join(name).exists())
}

pub(super) struct Packer<W: Write> {
    /// The output, or `None` for a scan. The gzip checksum lets the receiver verify that the stream is complete.
    archive: Option<tar::Builder<GzEncoder<W>>>,
    from: PathBuf,
    to: PathBuf,
    rules: Rules,
    report: Report,
}

impl<W: Write> Packer<W> {
    pub(super) fn new(output: Option<W>, to: &Path, rules: Rules) -> Self {
        let archive = output.map(|output| tar::Builder::new(GzEncoder::new(output, Compression::fast())));
        Self { archive, from: to.into(), to: plain(to), rules, report: Report::default() }
    }

    pub(super) fn pack_local(mut self, from: &Path) -> Result<Report> {
        self.from = from.into();
        let walked =
            walk(&self.rules.walker.clone(), from, &self.to.clone(), |entry, path| match self.add_local(entry, path) {
                Err(error) if self.rules.is_in_use && is_gone(&error) => Ok(false),
                added => added.with_context(|| format!("`{}`", output::line(&path.to_string_lossy()))),
            });
        let fix = if self.rules.is_in_use {
            "make its files readable for your user"
        } else {
            "stop the old process, and read other users' files with sudo or `docker cp`"
        };
        walked.with_context(|| format!("cannot copy `{}` ({fix})", from.display()))?;
        self.finish()
    }

    /// Adds a local entry unless the rules exclude it. Returns whether the rules accepted the entry.
    fn add_local(&mut self, entry: &Entry, path: &Path) -> Result<bool> {
        let (metadata, mut header, mut class) = (&entry.metadata, Header::new_gnu(), entry.class);
        header.set_metadata(metadata);
        if metadata.is_dir() && self.has_wallets(&entry.local, path) {
            class = Class::Key;
        }
        if !self.takes(path, metadata.is_dir(), class) || (metadata.is_file() && !self.rules.is_in_pass(entry, path)) {
            return Ok(false);
        }
        if metadata.is_symlink() {
            self.add(path, class, header, Some(&entry.link()?), io::empty())?;
        } else if metadata.is_dir() {
            self.add(path, class, header, None, io::empty())?;
        } else if metadata.is_file() && self.rules.is_in_use {
            // The header already states the size, so pad the file with zeros if it shrinks.
            self.add(path, class, header, None, entry.open()?.chain(io::repeat(0)))?;
        } else if metadata.is_file() {
            self.add(path, class, header, None, entry.open()?)?;
            ensure!(fs::metadata(&entry.local)?.modified()? == metadata.modified()?, "it has changed during the copy");
        }
        Ok(true)
    }

    /// Returns whether a directory is a wallet, or a `wallets` directory that contains only wallets.
    fn has_wallets(&self, directory: &Path, path: &Path) -> bool {
        if self.rules.is_overruled(&self.from, path) {
            return false;
        }
        let has_only_wallets = |content: fs::ReadDir| content.flatten().all(|entry| is_wallet(&entry.path()));
        is_wallet(directory) || (path.ends_with("wallets") && fs::read_dir(directory).is_ok_and(has_only_wallets))
    }

    pub(super) fn pack_stream(mut self, input: impl Read) -> Result<Report> {
        const DAMAGED: &str =
            "standard input is not a complete tar archive: check the command before the `|`, and do not compress it";
        let rest = for_each_tar_entry(input, |entry| {
            let (path, link, old) = (plain(entry.path()?), entry.link_name()?.map(PathBuf::from), entry.header());
            let mut header = Header::new_gnu();
            header.set_entry_type(match old.entry_type() {
                EntryType::Regular | EntryType::GNUSparse => EntryType::Regular,
                kind @ (EntryType::Directory | EntryType::Symlink | EntryType::Link) => kind,
                _ => return Ok(()),
            });
            header.set_size(entry.size());
            header.set_mode(old.mode()?);
            header.set_mtime(old.mtime()?);
            header.set_uid(old.uid()?);
            header.set_gid(old.gid()?);
            let is_directory = header.entry_type().is_dir();
            let class = Class::of_path(&path, is_directory);
            if class == Class::Key {
                self.confirm_wallets(&path);
            }
            if self.takes(&path, is_directory, class) {
                self.add(&path, class, header, link.as_deref(), entry)?;
            }
            anyhow::Ok(())
        });
        // Replace the library's error message, because it quotes the input.
        let mut rest = rest.map_err(|error| if error.is::<DamagedArchive>() { anyhow!(DAMAGED) } else { error })?;
        // A complete archive ends with two empty blocks, and the reader has already consumed the first.
        ensure!(io::copy(&mut rest, &mut io::sink())? >= 512, DAMAGED);
        self.finish()
    }

    /// Records that each skipped directory above `key`, the path of a wallet key, really contains wallets. In a tar
    /// stream, a directory arrives before its contents, so at first it can only be suspected because of its name.
    fn confirm_wallets(&mut self, key: &Path) {
        for omission in &mut self.report.omitted {
            if omission.cause == Cause::SuspectedWallets && self.from.join(key).starts_with(&omission.path) {
                omission.cause = Cause::Wallet;
            }
        }
    }

    /// Returns whether an entry should be copied. If not, records the reason in the report, unless it is obvious.
    fn takes(&mut self, path: &Path, is_directory: bool, class: Class) -> bool {
        // Skip the `.git` files of submodules, because the pod has its own.
        if self.rules.is_excluded(path) || (self.rules.is_of_host && path.ends_with(".git") && !is_directory) {
            return false;
        }
        let is_key_in = |side: &Path| Class::of_path(&side.join(path), is_directory) == Class::Key;
        // A `wallets` directory that git tracks is a Python package. Its untracked files are still searched for keys.
        let is_suspected = is_directory && path.ends_with("wallets") && class != Class::Code;
        if class == Class::Environment && !path.ends_with("__pycache__") {
            self.leave_out(path, class, Cause::Environment);
        } else if class == Class::Key || is_key_in(&self.from) || is_key_in(&self.to) {
            self.leave_out(path, class, Cause::Wallet);
        } else if is_suspected && !self.rules.is_overruled(&self.from, path) {
            self.leave_out(path, class, Cause::SuspectedWallets);
        } else if !is_portable(class, path, is_directory) {
            self.rules.excluded.insert(path.into());
        }
        !self.rules.is_excluded(path)
    }

    fn leave_out(&mut self, path: &Path, class: Class, cause: Cause) {
        let whole = self.from.join(path).components().collect();
        self.report.omitted.push(Omission { path: whole, cause, is_data: class == Class::Data });
        self.rules.excluded.insert(path.into());
    }

    fn add(
        &mut self,
        path: &Path,
        class: Class,
        mut header: Header,
        link: Option<&Path>,
        content: impl Read,
    ) -> Result<()> {
        if self.rules.is_of_host {
            header.set_uid(0);
            header.set_gid(0);
        }
        let item = match (header.entry_type(), link) {
            (EntryType::Link, Some(link)) if self.rules.is_excluded(&plain(link)) => {
                self.leave_out(path, class, Cause::HardLink);
                None
            }
            (EntryType::Link, Some(link)) => {
                self.append_link(path, header, &self.to.join(plain(link)))?;
                self.report.copied.get(&plain(link)).cloned()
            }
            (_, Some(link)) => {
                let Some(target) = self.target_in_pod(path, class, link) else { return Ok(()) };
                self.append_link(path, header, &target)?;
                Some(Item::Link(target))
            }
            (EntryType::Directory, None) => Some(self.add_directory(path, header)?),
            (_, None) => self.add_file(path, class, header, content)?,
        };
        let is_text = path.to_str().is_some() && link.is_none_or(|link| link.to_str().is_some());
        if let Some(item) = item
            && is_text
        {
            self.report.copied.insert(path.into(), item);
        }
        Ok(())
    }

    fn append_link(&mut self, path: &Path, mut header: Header, target: &Path) -> io::Result<()> {
        let Some(archive) = &mut self.archive else { return Ok(()) };
        archive.append_link(&mut header, plain(self.to.join(path)), target)
    }

    /// Returns the target that a symlink should have in the pod, or `None` to omit the symlink. The host's absolute
    /// paths do not exist in the pod, so targets inside the copied directory are made relative.
    fn target_in_pod(&mut self, path: &Path, class: Class, link: &Path) -> Option<PathBuf> {
        if !self.rules.has_local_links {
            return Some(link.into());
        }
        match self.from.join(path).canonicalize() {
            Ok(real) if !real.starts_with(&self.from) => {
                let is_wallet = Class::of_path(&real, real.is_dir()) == Class::Key;
                self.leave_out(path, class, if is_wallet { Cause::Wallet } else { Cause::Symlink(real) });
            }
            Ok(real) if link.has_root() => {
                let to_top: PathBuf = path.iter().skip(1).map(|_| "..").collect();
                return Some(Path::new(".").join(to_top).join(real.strip_prefix(&self.from).ok()?));
            }
            Err(_) if link.has_root() => self.leave_out(path, class, Cause::DanglingSymlink),
            _ => {}
        }
        // A relative symlink may still lead to another copied directory.
        link.is_relative().then(|| link.into())
    }

    fn add_directory(&mut self, path: &Path, mut header: Header) -> Result<Item> {
        let name = plain(self.to.join(path));
        header.set_mode(header.mode()? | 0o700);
        if let Some((_, group)) = self.rules.volume_roots.iter().find(|(root, _)| *root == name) {
            header.set_mode(header.mode()? | VOLUME_ROOT_MODE);
            header.set_gid(*group);
        }
        if let Some(archive) = &mut self.archive {
            archive.append_data(&mut header, name, io::empty())?;
        }
        Ok(Item::Directory)
    }

    fn add_file(&mut self, path: &Path, class: Class, mut header: Header, content: impl Read) -> Result<Option<Item>> {
        let bytes = header.size()?;
        let (mut start, mut rest) = (Vec::new(), content.take(bytes));
        // Searching for wallet keys is slow, so a scan only searches data files. The plan does not ask the user about
        // other files.
        if self.archive.is_some() || class == Class::Data {
            rest.by_ref().take(keys::SEARCHED_BYTES).read_to_end(&mut start)?;
        }
        if let Some(cause) = self.find_key(path, &start, bytes) {
            self.leave_out(path, class, cause);
            return Ok(None);
        }
        self.report.files += 1;
        self.report.bytes += bytes;
        // Check the space for each file, because the total size of a stream is not known in advance.
        if let Some(free_space) = &self.rules.free_space {
            free_space.check(self.report.bytes)?;
        }
        let Some(archive) = &mut self.archive else { return Ok(None) };
        let mut content = Hashing::new(self.rules.progress.wrap_read(start.chain(&mut rest)));
        archive.append_data(&mut header, plain(self.to.join(path)), &mut content)?;
        let sha256 = hex::encode(content.finalize());
        ensure!(rest.limit() == 0, "`{}` is truncated: repeat the copy", output::line(&path.to_string_lossy()));
        Ok(Some(Item::File { bytes, modified: header.mtime()?, sha256 }))
    }

    fn find_key(&self, path: &Path, start: &[u8], bytes: u64) -> Option<Cause> {
        let whole = self.from.join(path);
        let kind = keys::in_file(&whole, start);
        if kind != Some(Kind::Coldkey) && self.rules.is_overruled(&self.from, path) {
            return None;
        }
        match kind {
            Some(_) if keys::at_path(&whole).is_some() && keys::find("", start).is_some() => Some(Cause::Wallet),
            Some(kind) => Some(Cause::SuspectedKey { kind, bytes }),
            None => is_of_import(start).then_some(Cause::ImportFile),
        }
    }

    fn finish(self) -> Result<Report> {
        if let Some(archive) = self.archive {
            archive.into_inner()?.finish()?;
        }
        Ok(self.report)
    }
}

#[cfg(test)]
mod tests;
