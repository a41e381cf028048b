//! Pauses a backup or restore while it has stopped a validator, so that a test can interfere at that exact point.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::process::Child;

use anyhow::{Context as _, Result, ensure};
use e2e::wait::wait_until;
use rustix::process::{Pid, Signal, kill_process_group};
use tempfile::TempDir;

use crate::wallet::subnet::{PATIENCE, Subnet};
use crate::world::mycelium;

/// A kubectl that pauses each `exec` while the validator has no pod, until the file `resumed` appears.
const PAUSING_KUBECTL: &str = r#"#!/bin/sh
PATH=${PATH#*:}:/usr/bin:/bin
case " $* " in *" exec "*)
    if [ -z "$(kubectl get pod "$POD" --namespace="$NAMESPACE" --ignore-not-found)" ]; then
        touch "${0%/*}/paused"
        until [ -e "${0%/*}/resumed" ]; do sleep 0.1; done
    fi
esac
exec kubectl "$@"
"#;

/// A command that has stopped the validator, and is paused just before it reads or writes the volumes.
pub(crate) struct Paused {
    child: Child,
    directory: TempDir,
}

impl Paused {
    /// Runs the plugin until `pod` is gone, and the next `exec` begins.
    pub(crate) fn start(subnet: &Subnet, pod: &str, args: &[&str]) -> Result<Self> {
        let directory = tempfile::tempdir()?;
        let kubectl = directory.path().join("kubectl");
        fs::write(&kubectl, PAUSING_KUBECTL)?;
        fs::set_permissions(&kubectl, fs::Permissions::from_mode(0o755))?;

        let mut command = mycelium(&subnet.world, subnet.name(), args)?;
        let path = command.get_envs().find(|(name, _)| *name == "PATH").and_then(|(_, value)| value);
        let path = format!("{}:{}", directory.path().display(), path.context("the plugin has no PATH")?.display());
        command.env("PATH", path).env("POD", pod).env("NAMESPACE", subnet.name());
        let paused = Self { child: command.process_group(0).spawn()?, directory };
        wait_until(PATIENCE, "the command to stop the validator", || {
            Ok(paused.directory.path().join("paused").metadata()?)
        })?;
        Ok(paused)
    }

    /// Resumes the command, which must succeed.
    pub(crate) fn finish(mut self) -> Result<()> {
        fs::write(self.directory.path().join("resumed"), "")?;
        ensure!(self.child.wait()?.success(), "the resumed command has failed");
        Ok(())
    }

    /// Ends the command and its child processes with SIGKILL.
    pub(crate) fn kill(self) {
        drop(self);
    }
}

impl Drop for Paused {
    fn drop(&mut self) {
        if let Ok(None) = self.child.try_wait() {
            let _ = kill_process_group(Pid::from_child(&self.child), Signal::KILL);
            let _ = self.child.wait();
        }
    }
}
