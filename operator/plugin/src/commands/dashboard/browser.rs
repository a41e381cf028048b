//! Opens the dashboard in the user's browser.
//!
//! Process arguments are visible to all users of a host. As in Jupyter, the browser is therefore given a private file
//! that redirects to the URL with the token. Crates such as `open` would pass the URL itself.

use std::env;
use std::io::Write as _;
use std::process::Stdio;

use anyhow::{Context as _, Result, bail};
use tempfile::TempPath;
use tokio::process::Command;

/// Starts the browser. The returned file must exist until the browser has read it.
pub(super) fn open(address: &str) -> Result<TempPath> {
    let variable = |name| env::var(name).ok().filter(|value| !value.is_empty());
    let program = match variable("BROWSER") {
        Some(program) => program,
        None if cfg!(target_os = "macos") => "open".into(),
        None if cfg!(windows) => "explorer".into(),
        None if variable("DISPLAY").or(variable("WAYLAND_DISPLAY")).is_some() => "xdg-open".into(),
        None => bail!("this session has no display, and BROWSER is not set"),
    };

    let mut file = tempfile::Builder::new().prefix("mycelium-dashboard-").suffix(".html").tempfile()?;
    writeln!(file, r#"<!doctype html><meta http-equiv="refresh" content="0;url={address}">"#)?;
    let path = file.into_temp_path();

    let mut command = Command::new(&program);
    command.arg(&path).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    // Ctrl-C stops the dashboard, and must not close the browser.
    #[cfg(unix)]
    command.process_group(0);
    command.spawn().with_context(|| format!("cannot start `{program}`"))?;
    Ok(path)
}
