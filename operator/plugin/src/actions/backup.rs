//! `backup`: streams the program's files or the store to a local file.

use std::fs::File;
use std::io::{self, BufReader, Read as _, Seek as _};
use std::path::PathBuf;
use std::process::Stdio;

use anyhow::{Context as _, Result, ensure};
use flate2::read::MultiGzDecoder;
use sha2::{Digest as _, Sha256};

use super::local_file::LocalFile;
use super::target::Target;
use super::volume_pod::VolumePod;
use crate::kubectl::Kubectl;
use crate::output;
use crate::wait::Timeout;

/// Save the files of spec.state, or the keys of the store, to a local file. The program keeps running.
///
/// The file has the mode 0600, and gets its name only when it is whole.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  kubectl mycelium backup state val-1 scores.tar.gz
  kubectl mycelium backup store val-1 store.db --force")]
pub(crate) struct Args {
    #[command(flatten)]
    transfer: Transfer,
    /// Replace the file if it exists.
    #[arg(long)]
    force: bool,
}

/// What `backup` and `restore` have in common.
#[derive(clap::Args)]
pub(super) struct Transfer {
    /// The data to copy.
    pub(super) data: Data,
    /// NAME, validator/NAME or miner/NAME.
    pub(super) name: String,
    /// The local file.
    pub(super) file: PathBuf,
    /// Maximum size of the files of spec.state in MiB, up to 4096. The temporary pod that copies them may use four times as much memory.
    #[arg(long, value_name = "MIB", default_value_t = 256, value_parser = clap::value_parser!(u32).range(1..=4096))]
    pub(super) max_mib: u32,
    #[command(flatten)]
    pub(super) timeout: Timeout,
}

impl Transfer {
    pub(super) fn limit(&self) -> String {
        format!("--max-mib={}", self.max_mib)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Data {
    /// The files of spec.state, as .tar.gz.
    State,
    /// The keys of the store of the validator's Network, as a snapshot.
    Store,
}

pub(super) fn run(kubectl: &Kubectl, Args { transfer, force }: &Args) -> Result<()> {
    let target = Target::find(kubectl, &transfer.name)?;
    // An interrupt during the wait for the pod should leave no partial file.
    drop(LocalFile::create(&transfer.file, *force)?);
    let volume = match transfer.data {
        Data::State => Some(VolumePod::start(&target, transfer.max_mib, &transfer.timeout)?),
        Data::Store => None,
    };
    let backup = LocalFile::create(&transfer.file, *force)?;
    let result = backup.file().try_clone()?.into();
    match volume {
        Some(volume) => volume.state(&["export", &transfer.limit()], None, result)?,
        None => exec(&target.kubectl, &store_pod(&target)?, &["snapshot", "save"], None, result)?,
    }
    // kubectl can succeed although its stream was cut off.
    ensure!(transfer.data.is_whole(backup.file())?, "the download is incomplete, and was discarded: try again");
    let bytes = backup.finish()?;
    target.say(&format!("saved to {} ({bytes} bytes)", transfer.file.display()))
}

pub(super) fn store_pod(target: &Target) -> Result<String> {
    ensure!(target.node.is_validator(), "a miner has no copy of the store: name a validator of its Network");
    target.pod().map(|_| target.object_name())
}

impl Data {
    /// Whether a file has the format of this data, and the right checksum at its end.
    pub(super) fn is_whole(self, mut file: &File) -> Result<bool> {
        file.rewind()?;
        if self == Self::State {
            return Ok(io::copy(&mut MultiGzDecoder::new(file), &mut io::sink()).is_ok_and(|bytes| bytes > 0));
        }
        let Some(size) = file.metadata()?.len().checked_sub(32) else { return Ok(false) };
        let (mut digest, mut end) = (Sha256::new(), Vec::new());
        io::copy(&mut BufReader::new(file.take(size)), &mut digest)?;
        file.read_to_end(&mut end)?;
        Ok(digest.finalize()[..] == end)
    }
}

/// Runs `mycelium-sidecar` in a pod, with streams in place of text.
pub(super) fn exec(kubectl: &Kubectl, pod: &str, args: &[&str], input: Option<Stdio>, result: Stdio) -> Result<()> {
    let stdin = format!("--stdin={}", input.is_some());
    let mut command =
        kubectl.command(&[&["exec", pod, "--container=sidecar", &stdin, "--", "mycelium-sidecar"], args].concat());
    let ended =
        command.stdin(input.unwrap_or_else(Stdio::inherit)).stdout(result).output().context("cannot run kubectl")?;
    let message = String::from_utf8_lossy(&ended.stderr);
    let message = message.trim().trim_end_matches("command terminated with exit code 1").trim_end();
    ensure!(!message.contains("unrecognized subcommand"), "the sidecar is too old for this command: upgrade it");
    ensure!(ended.status.success(), "{}", message.trim_start_matches("error: "));
    if !message.is_empty() {
        output::note(message);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use flate2::Compression;
    use flate2::write::GzEncoder;

    use super::*;

    #[test]
    fn a_file_that_is_cut_off_or_of_the_other_kind_is_not_whole() {
        let is_whole = |data: Data, bytes: &[u8]| {
            let mut file = tempfile::tempfile().unwrap();
            file.write_all(bytes).unwrap();
            data.is_whole(&file).unwrap()
        };
        let mut archive = GzEncoder::new(Vec::new(), Compression::fast());
        archive.write_all(b"files").unwrap();
        let (archive, snapshot) = (archive.finish().unwrap(), [b"keys", &Sha256::digest("keys")[..]].concat());
        for (data, own, other) in [(Data::State, &archive, &snapshot), (Data::Store, &snapshot, &archive)] {
            assert!(is_whole(data, own) && !is_whole(data, other));
            assert!((0..own.len()).all(|size| !is_whole(data, &own[..size])));
        }
    }
}
