//! `shell`: runs a shell or one command with a workload's files and environment.

use std::io::{self, IsTerminal as _};
use std::process::ExitCode;

use anyhow::{Context as _, Result, ensure};
use crds::v1alpha1::hold::HoldReason;
use k8s_openapi::api::core::v1::Container;

use crate::cluster::kubectl::Kubectl;
use crate::cluster::target::{Target, is_running};
use crate::cluster::wait::Timeout;
use crate::cluster::{hold, pod_spec};
use crate::output;
use crate::volume::{self, shell};

/// Starts the most comfortable shell that the image has.
const SHELL: [&str; 3] = ["sh", "-c", "command -v bash >/dev/null && exec bash; exec sh"];

/// Open a shell in a validator's or miner's container.
///
/// The shell has the container's working directory and environment. With spec.source, that includes the virtual
/// environment. The image must contain `sh`.
///
/// If the validator or miner is stopped, the shell runs in a temporary pod with the same image and files, but without
/// the hotkey, the sidecar and the other containers. The validator or miner cannot start until the shell exits.
///
/// The command needs permission to exec in pods and, for a stopped one, to create, list and delete pods, and to get,
/// create and patch ConfigMaps.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  # Look around in a running validator
  kubectl mycelium shell val-1

  # Delete a score file, which a running validator would write again
  kubectl mycelium stop val-1
  kubectl mycelium shell val-1 -- rm scores.json
  kubectl mycelium start val-1")]
pub(crate) struct Args {
    /// Validator or miner, as NAME, validator/NAME or miner/NAME.
    name: String,
    /// Use a different container, such as a database.
    #[arg(short, long)]
    container: Option<String>,
    #[command(flatten)]
    timeout: Timeout,
    /// Run this command instead of a shell, and exit with its code.
    #[arg(trailing_var_arg = true)]
    command: Vec<String>,
}

pub(super) fn run(kubectl: &Kubectl, args: &Args) -> Result<ExitCode> {
    let target = Target::find(kubectl, &args.name)?;
    let name = target.workload.reference();
    let container = args.container.as_deref().unwrap_or(target.workload.main_container());
    let holds = &target.workload.status.holds;
    // These holds last until the user acts, and no other command is using the files.
    let is_lasting = |reason| matches!(reason, HoldReason::MigrationReverted | HoldReason::RestoreUnconfirmed);
    if let Some(other) = holds.iter().find(|hold| !is_lasting(hold.reason)) {
        return Err(hold::refusal(&name, other.reason));
    }

    if !target.workload.is_suspended() && holds.is_empty() {
        let advice = format!("to open its files, run `kubectl mycelium stop {name}` first");
        let pod = target.pod.as_ref().with_context(|| format!("{name} has no pod: {advice}"))?;
        let found = pod_spec::container(pod_spec::spec(pod)?, container)?;
        ensure!(is_running(pod, container), "the container `{container}` of {name} is not running: {advice}");
        return exec(&target.kubectl, &target.object_name(), found, &args.command);
    }

    target.check_not_paused()?;
    let target = target.until_holds_are_known(&args.timeout)?;
    target.check_valid()?;
    let start = |id: &str| shell::start(&target, id, container, &args.timeout);
    volume::edit(&target, &args.timeout, start, |(pod, container)| {
        output::note(&format!("{name} is stopped, so this is a temporary pod with its files and without its hotkey."));
        exec(&target.kubectl, &pod.name, container, &args.command)
    })
}

fn exec(kubectl: &Kubectl, pod: &str, container: &Container, command: &[String]) -> Result<ExitCode> {
    let tty = format!("--tty={}", io::stdin().is_terminal() && io::stdout().is_terminal());
    let mut exec = kubectl.command(&["exec", pod, "--container", &container.name, "--stdin", &tty, "--"]);
    exec.args(pod_spec::exec_prefix(container));
    if command.is_empty() {
        exec.args(SHELL);
    }
    let status = exec.args(command).status().context("cannot run kubectl")?;
    Ok(status.code().and_then(|code| u8::try_from(code).ok()).map_or(ExitCode::FAILURE, ExitCode::from))
}
