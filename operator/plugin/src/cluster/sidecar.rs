//! Runs `mycelium-sidecar` commands in a pod.

use std::process::Stdio;

use anyhow::{Context as _, Result, ensure};

use crate::cluster::kubectl::Kubectl;
use crate::output;

/// The exit code of a `state` command that has failed without changing any file.
const EXIT_UNCHANGED: i32 = 3;

/// The error of a `state` command that has failed without changing any file.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Unchanged(pub(crate) String);

/// Runs `mycelium-sidecar` in a pod's sidecar container, streaming its input and output. Prints its warnings.
pub(crate) fn exec(kubectl: &Kubectl, pod: &str, args: &[&str], input: Option<Stdio>, result: Stdio) -> Result<()> {
    let warnings = exec_in(kubectl, (pod, "sidecar"), args, input, result)?;
    if !warnings.is_empty() {
        output::note(&warnings);
    }
    Ok(())
}

/// Runs `mycelium-sidecar` in the given container, and returns its standard error.
pub(crate) fn exec_in(
    kubectl: &Kubectl,
    (pod, container): (&str, &str),
    args: &[&str],
    input: Option<Stdio>,
    result: Stdio,
) -> Result<String> {
    let (container, stdin) = (format!("--container={container}"), format!("--stdin={}", input.is_some()));
    let mut command = kubectl.command(&[&["exec", pod, &container, &stdin, "--", "mycelium-sidecar"], args].concat());
    let ended =
        command.stdin(input.unwrap_or_else(Stdio::inherit)).stdout(result).output().context("cannot run kubectl")?;
    let message = String::from_utf8_lossy(&ended.stderr);
    let message = message.split("command terminated with exit code").next().unwrap_or_default().trim();
    ensure!(
        !message.contains("error: unrecognized subcommand") && !message.contains("error: unexpected argument"),
        "the sidecar is too old for this command: upgrade it"
    );
    let error = message.trim_start_matches("error: ");
    ensure!(ended.status.code() != Some(EXIT_UNCHANGED), Unchanged(error.into()));
    ensure!(ended.status.success() || !error.is_empty(), "the command in the pod `{pod}` was interrupted");
    ensure!(ended.status.success(), "{error}");
    Ok(message.into())
}
