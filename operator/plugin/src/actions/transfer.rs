//! Streams a local file from or to a command in a pod, and shows the progress.

use std::fs::File;
use std::io::{self, ErrorKind, Read, Write as _};
use std::process::Stdio;
use std::{panic, thread};

use anyhow::{Context as _, Result};

use super::space::Reserve;
use crate::progress;

/// How much is written between two checks of the free space.
const STEP_BYTES: u64 = 1 << 20;

/// A local file that receives a backup.
#[derive(Clone, Copy)]
pub(super) struct Download<'a> {
    pub(super) file: &'a File,
    pub(super) reserve: Reserve,
    /// The text of the progress line.
    pub(super) activity: &'a str,
}

impl Download<'_> {
    /// `run` gets the standard output for its command. That command ends if the disk runs low.
    pub(super) fn receive<T>(self, run: impl FnOnce(Stdio) -> Result<T>) -> Result<T> {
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

/// `run` gets the standard input for its command.
pub(super) fn upload<T>(file: File, activity: &str, run: impl FnOnce(Stdio) -> Result<T>) -> Result<T> {
    let (reader, mut writer) = io::pipe().context("cannot create a pipe")?;
    let mut input = progress::copy(activity, Some(file.metadata()?.len())).wrap_read(file);
    let send = move || match io::copy(&mut input, &mut writer) {
        // The command has ended early, and its own result says why.
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(()),
        sent => sent.map(drop).context("cannot read the backup"),
    };
    beside(send, || run(reader.into()))
}

/// Runs both ends of a pipe. An error of the local end comes first, because it also makes the command fail.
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
}
