//! `import`: prints the resources for a Compose file or a pm2 app, and the steps that migrate it.

use std::fs::{File, Permissions};
use std::io;
use std::os::fd::AsFd as _;
use std::os::unix::fs::PermissionsExt as _;
use std::process::ExitCode;

use anyhow::{Context as _, Result};
use serde_json::json;

use crate::cluster::kubectl::Kubectl;
pub(crate) use crate::migrate::import::Args;
use crate::migrate::import::{self, Manifest};
use crate::output;

pub(super) fn run(kubectl: &Kubectl, args: &Args) -> Result<ExitCode> {
    let Manifest { objects, steps } = import::run(kubectl, args)?;
    if objects.iter().any(|object| object["kind"] == "Secret") {
        make_output_private().context("cannot make the output file private: choose a file that you own")?;
    }
    for line in steps {
        output::note(&output::line(&line));
    }
    args.output.print(&json!({ "apiVersion": "v1", "kind": "List", "items": objects }))?;
    Ok(ExitCode::SUCCESS)
}

/// Hides the file that standard output is redirected to from other users. The shell has created it with the usual mode.
fn make_output_private() -> io::Result<()> {
    let file = File::from(io::stdout().as_fd().try_clone_to_owned()?);
    let metadata = file.metadata()?;
    let mode = metadata.permissions().mode();
    if metadata.is_file() && mode & 0o077 != 0 {
        file.set_permissions(Permissions::from_mode(mode & 0o700))?;
    }
    Ok(())
}
