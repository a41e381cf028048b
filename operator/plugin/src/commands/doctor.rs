//! `doctor`: runs `mycelium-sidecar doctor` in a pod, with the same chain endpoint and keys as the running sidecar.
//!
//! The sidecar container does not include Python. The doctor therefore prints Python's arguments as a JSON list, the
//! plugin runs Python in the program's container, and the doctor reads Python's errors from its standard input.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{ExitCode, Stdio};

use anyhow::{Context as _, Result, bail, ensure};
use k8s_openapi::api::core::v1::{Container, Pod};

use crate::cluster::kubectl::Kubectl;
use crate::cluster::pod_spec;
use crate::cluster::workload::Workload;
use crate::output;
use crate::output::own_errors;

/// Prefixes of the sidecar flags that are passed on to `doctor`.
const SHARED_FLAGS: [&str; 7] =
    ["--kind=", "--config=", "--hotkey", "--remote-signer", "--identity-file=", "--delegate-", "--signer-policy="];

/// The directory of the sidecar's socket, in both containers.
const SOCKET_DIR: &str = "/run/mycelium";

/// Check the chain endpoint, the hotkey and weight setting from inside a pod.
///
/// The checks do not change anything on the chain, and the pod keeps signing while they run. Exits with code 2 if a
/// check fails or cannot run.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  # Check that a validator can set weights
  kubectl mycelium doctor val-1

  # Also test its Bittensor library, and print JSON for a bug report
  kubectl mycelium doctor val-1 --python python3 -o json")]
pub(crate) struct Args {
    /// Validator or miner, as NAME, validator/NAME or miner/NAME.
    name: String,
    /// Also test weight setting through the Bittensor library of this Python interpreter in your container.
    #[arg(long, value_name = "PATH")]
    python: Option<String>,
    /// Container to run --python in. Default: the first container that mounts the sidecar socket.
    #[arg(short, long, requires = "python")]
    container: Option<String>,
    /// Decrypt an encrypted hotkey for the checks. Requires 512 MiB of free memory in the sidecar container.
    #[arg(long)]
    decrypt: bool,
    /// Maximum number of chain calls per second.
    #[arg(long, default_value_t = 1.0)]
    rate: f64,
    /// Output format.
    #[arg(short, long, value_parser = ["table", "json"], default_value = "table")]
    output: String,
}

pub(crate) fn run(kubectl: &Kubectl, args: &Args) -> Result<ExitCode> {
    let workload = Workload::find(kubectl, &args.name)?;
    let name = workload.reference();
    let pod =
        workload.pod().with_context(|| format!("{name} has no pod: `kubectl mycelium why {name}` shows the cause"))?;
    let pod = format!("pod/{pod}");
    let spec = kubectl.get::<Pod>(&[&pod])?.spec.unwrap_or_default();
    let sidecar = spec.init_containers.iter().flatten().find(|container| container.name == "sidecar");
    let flags = flags(sidecar.with_context(|| format!("{pod} has no sidecar"))?, args)?;
    let mut python = None;
    if let Some(path) = &args.python {
        let wallet = &workload.spec["wallet"];
        ensure!(wallet.is_object() && wallet["mode"] != "Mounted", "{name} does not use the hook: leave out --python");
        let container = program(&spec.containers, args)?;
        let mut exec = kubectl.command(&["exec", &pod, &format!("--container={}", container.name), "--"]);
        exec.args(pod_spec::exec_prefix(container)).arg(path);
        python = Some(exec);
    }

    output::note("checking, which can take a minute");
    let mut doctor =
        kubectl.command(&["exec", "--stdin", &pod, "--container=sidecar", "--", "mycelium-sidecar", "doctor"]);
    let mut doctor = doctor.args(flags).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let mut report = String::new();
    for line in BufReader::new(doctor.stdout.take().context("kubectl has no output")?).lines() {
        let line = line?;
        if let Ok(arguments) = serde_json::from_str::<Vec<String>>(&line)
            && let Some((mut python, mut input)) = python.take().zip(doctor.stdin.take())
        {
            let errors = python.args(arguments).output()?.stderr;
            // Ignore write errors: the doctor stops reading after its deadline, and says so in its report.
            input.write_all(own_errors(&errors).as_bytes()).ok();
        } else {
            report += &(output::line(&line) + "\n");
        }
    }
    let ended = doctor.wait_with_output()?;
    match ended.status.code() {
        Some(2) if report.is_empty() => bail!("the sidecar of {name} is older than this plugin: upgrade the sidecar"),
        Some(0) => output::print(&report).map(|()| ExitCode::SUCCESS),
        Some(2) => output::print(&report).map(|()| ExitCode::from(2)),
        _ => bail!("{}", own_errors(&ended.stderr)),
    }
}

fn flags(sidecar: &Container, args: &Args) -> Result<Vec<String>> {
    let mut flags = sidecar.args.clone().unwrap_or_default();
    flags.retain(|flag| SHARED_FLAGS.iter().any(|shared| flag.starts_with(shared)));
    ensure!(
        args.decrypt || !flags.iter().any(|flag| flag.starts_with("--hotkey-password-file=")),
        "decrypting the hotkey again takes 512 MiB, and the running sidecar is killed if its container exceeds its \
         memory limit: check that the limit allows for this, and add --decrypt"
    );
    flags.extend([format!("--rate={}", args.rate), format!("--output={}", args.output)]);
    if args.python.is_some() {
        flags.push(format!("--shared-dir={SOCKET_DIR}"));
    }
    Ok(flags)
}

/// Returns the container in which to run Python.
fn program<'a>(containers: &'a [Container], args: &Args) -> Result<&'a Container> {
    let found = containers.iter().find(|container| {
        container.volume_mounts.iter().flatten().any(|mount| mount.mount_path == SOCKET_DIR)
            && args.container.as_ref().is_none_or(|name| *name == container.name)
    });
    found.context(
        "no such container has the sidecar's socket: select the validator's or miner's container with --container",
    )
}
