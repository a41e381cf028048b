//! Streams a local file from or to a command in a pod, and shows the progress.

use std::fs::File;
use std::io::{self, BufReader, ErrorKind, Read, Seek as _, Write as _};
use std::process::Stdio;
use std::{panic, thread};

use anyhow::{Context as _, Result, ensure};
use digest_io::IoWrapper;
use flate2::read::MultiGzDecoder;
use sha2::{Digest as _, Sha256};

use crate::cluster::space::Reserve;
use crate::progress;

/// The number of bytes written between two checks of the free space.
const STEP_BYTES: u64 = 1 << 20;

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Data {
    /// Everything needed to rebuild the fleet, except hotkeys.
    All,
    /// The files in state.path, the git checkout and the home directory, as a .tar.gz archive.
    State,
    /// A snapshot of the key-value store of the validator's Network.
    Store,
}

impl Data {
    /// Fails if a downloaded file is incomplete. kubectl can report success even if its stream was cut off.
    pub(crate) fn check_download(self, file: &File) -> Result<()> {
        ensure!(
            self.is_whole(file)?,
            "the download is incomplete, and was discarded: check the free disk space, and try again"
        );
        Ok(())
    }

    /// Returns whether a file has the expected format and ends with a valid checksum.
    pub(crate) fn is_whole(self, mut file: &File) -> Result<bool> {
        file.rewind()?;
        if self == Self::State {
            let archive = progress::check("verifying the archive", Some(file.metadata()?.len())).wrap_read(file);
            return Ok(io::copy(&mut MultiGzDecoder::new(archive), &mut io::sink()).is_ok_and(|bytes| bytes > 0));
        }
        let Some(size) = file.metadata()?.len().checked_sub(32) else { return Ok(false) };
        let (mut digest, mut end) = (IoWrapper(Sha256::new()), Vec::new());
        io::copy(&mut BufReader::new(file.take(size)), &mut digest)?;
        file.read_to_end(&mut end)?;
        Ok(digest.0.finalize()[..] == end)
    }
}

/// A local file that receives a backup.
#[derive(Clone, Copy)]
pub(crate) struct Download<'a> {
    pub(crate) file: &'a File,
    pub(crate) reserve: Reserve,
    /// The text of the progress line.
    pub(crate) activity: &'a str,
}

impl Download<'_> {
    /// Writes a command's output to the file. `run` must start the command with the given standard output. If the disk
    /// runs low, the pipe is closed, which ends the command.
    pub(crate) fn receive<T>(self, run: impl FnOnce(Stdio) -> Result<T>) -> Result<T> {
        let (reader, writer) = io::pipe().context("cannot create a pipe")?;
        let reader = progress::copy(self.activity, None).wrap_read(reader);
        beside(move || self.write(reader), || run(writer.into()))
    }

    fn write(mut self, mut input: impl Read) -> Result<()> {
        let mut step = Vec::new();
        while input.by_ref().take(STEP_BYTES).read_to_end(&mut step)? > 0 {
            self.reserve.check(self.file, step.len() as u64)?;
            self.file.write_all(&step).context("cannot write the backup: check the free disk space")?;
            step.clear();
        }
        Ok(())
    }
}

/// Streams a file to a command. `run` must start the command with the given standard input.
pub(crate) fn upload<T>(file: File, activity: &str, run: impl FnOnce(Stdio) -> Result<T>) -> Result<T> {
    let (reader, mut writer) = io::pipe().context("cannot create a pipe")?;
    let mut input = progress::copy(activity, Some(file.metadata()?.len())).wrap_read(file);
    let send = move || match io::copy(&mut input, &mut writer) {
        // The command exited early, and its own result explains why.
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(()),
        sent => sent.map(drop).context("cannot read the backup"),
    };
    beside(send, || run(reader.into()))
}

/// Runs the plugin's end of a pipe (`local`) concurrently with the `command` at the other end. If both fail, returns
/// the error from `local`, because that error also makes the command fail.
fn beside<T>(local: impl FnOnce() -> Result<()> + Send, command: impl FnOnce() -> Result<T>) -> Result<T> {
    thread::scope(|scope| {
        let local = scope.spawn(local);
        let result = command();
        local.join().unwrap_or_else(|panic| panic::resume_unwind(panic))?;
        result
    })
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use flate2::Compression;
    use flate2::write::GzEncoder;

    use super::*;

    #[test]
    fn download_ends_its_command_when_the_disk_is_down_to_the_reserve() {
        let receive = |script: &str, reserve| {
            let file = tempfile::tempfile().unwrap();
            let run = |output| Ok(Command::new("sh").args(["-c", script]).stdout(output).status()?);
            let result = Download { file: &file, reserve: Reserve(reserve), activity: "saving" }.receive(run);
            (result.map(|status| status.success()).map_err(|error| error.to_string()), file.metadata().unwrap().len())
        };
        assert_eq!(receive("head -c 2500000 /dev/zero", 0), (Ok(true), 2_500_000));
        let (refused, bytes) = receive("yes", u64::MAX);
        assert!(refused.unwrap_err().contains("--skip-disk-check"));
        assert_eq!(bytes, 0);
    }

    #[test]
    fn upload_reports_the_error_of_a_command_that_stops_reading() {
        let file = tempfile::tempfile().unwrap();
        file.set_len(1 << 20).unwrap();
        let refuse = |input| -> Result<()> {
            Command::new("true").stdin(input).status()?;
            anyhow::bail!("the directory has files")
        };
        assert_eq!(upload(file, "restoring", refuse).unwrap_err().to_string(), "the directory has files");
    }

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
