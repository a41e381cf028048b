//! `doctor`: checks whether Mycelium can set a hotkey's weights, without changing the chain.

use std::io::IsTerminal as _;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context as _;
use clap::{Args, ValueEnum};
use sidecar_signer::Policy;
use sidecar_signer::keys::Keys;
use sidecar_transport::measure::{self, CALLS_MAX};
use sidecar_util::Endpoint;

use super::client::{show, show_json};
use super::output::{table, word};
use crate::args::{KeyArgs, Kind, NetworkArgs};
use crate::config::{delegate_key, hotkey_location, network_source};
use crate::doctor::{Doctor, Outcome, Python, Report};
use crate::network_file::{NetworkSource, parse_network};
use crate::signals::stop_token;
use crate::wallet::printable;

/// Exit code if a check has failed or could not run.
const NOT_PASSED: u8 = 2;

/// Arguments of `doctor`.
#[derive(Debug, Clone, Args)]
#[command(
    mut_arg("config", |arg| arg.help("Network configuration file (JSON)")),
    mut_arg("endpoints", |arg| arg.help("Chain endpoint to use instead of --config: a URL, finney (mainnet), test (testnet) or local")),
    mut_arg("allow_private_addresses", |arg| arg.help("Treat the chain as a local chain with its own drand beacon"))
)]
pub(crate) struct DoctorArgs {
    /// Whether to check a validator or a miner. Weight checks are skipped for miners
    #[arg(long, env = "MYCELIUM_KIND", value_enum, default_value = "validator")]
    kind: Kind,
    #[command(flatten)]
    network: NetworkArgs,
    #[command(flatten)]
    keys: KeyArgs,
    /// Signer policy file (JSON). Default: the built-in policy
    #[arg(long, env = "MYCELIUM_SIGNER_POLICY")]
    signer_policy: Option<PathBuf>,
    /// Your validator's Python interpreter, such as `.venv/bin/python`. Adds a dry run of weight setting through its
    /// Bittensor library and the signing hook, without starting the validator
    #[arg(long)]
    python: Option<PathBuf>,
    /// For `kubectl mycelium doctor`, which runs Python in another container: a directory that both containers have
    #[arg(long, hide = true, conflicts_with = "python")]
    shared_dir: Option<PathBuf>,
    /// Maximum number of calls per second to the endpoint
    #[arg(long, default_value_t = 1.0)]
    rate: f64,
    /// Measure the rate limit of this endpoint, such as `finney`, instead of running the checks. Sends up to 150 cheap
    /// calls on one connection, and stops when the first call is rejected. The endpoint may then temporarily block all
    /// calls from this server's IP address
    #[arg(long, value_name = "ENDPOINT")]
    measure_limit: Option<Endpoint>,
    /// Output format
    #[arg(long, short, value_enum, default_value_t)]
    output: Format,
}

#[derive(Debug, Clone, Copy, Default, ValueEnum)]
enum Format {
    /// One line per check
    #[default]
    Table,
    /// JSON without secrets, for bug reports
    Json,
}

pub(super) async fn run(args: &DoctorArgs) -> anyhow::Result<ExitCode> {
    if let Some(endpoint) = &args.measure_limit {
        return measure_limit(endpoint, args.output).await.map(|()| ExitCode::SUCCESS);
    }
    let network = match network_source(&args.network)? {
        NetworkSource::Flags(network) => *network,
        NetworkSource::File(path) => {
            parse_network(&path, std::fs::read(&path)).context("give --endpoint and --netuid, or a network file")?
        }
    };
    let keys = Keys::open(&hotkey_location(&args.keys)?, delegate_key(&args.keys).as_ref());
    let doctor = Doctor {
        kind: args.kind.into(),
        network,
        signatory: keys.map(|keys| keys.signatory),
        policy: args.signer_policy.as_deref().map(Policy::read).transpose()?.unwrap_or_default(),
        python: args.python.clone().map(Python::Child).or_else(|| args.shared_dir.clone().map(Python::OfCaller)),
        rate: args.rate,
    };
    if std::io::stderr().is_terminal() {
        eprintln!("checking, which can take a minute");
    }
    // Cancelling on a signal also kills the Python process, and removes the temporary files.
    let report = stop_token()?.run_until_cancelled(Box::pin(doctor.run())).await.context("interrupted")??;
    match args.output {
        Format::Table => show(&text(&report))?,
        Format::Json => show_json(&serde_json::to_value(&report)?)?,
    }
    let problems = report.count(Outcome::Failed) + report.count(Outcome::Blocked);
    Ok(if problems == 0 { ExitCode::SUCCESS } else { NOT_PASSED.into() })
}

async fn measure_limit(endpoint: &Endpoint, format: Format) -> anyhow::Result<()> {
    endpoint.check().context("--measure-limit")?;
    eprintln!(
        "warning: this sends up to {CALLS_MAX} calls to {endpoint}. If that exceeds its limit, the endpoint can pause all \
         calls from this server's address for a minute or longer, including those of your validators."
    );
    if std::io::stdin().is_terminal() {
        eprint!("Press Enter to continue, or Ctrl-C to cancel. ");
        anyhow::ensure!(std::io::stdin().read_line(&mut String::new())? > 0, "cancelled");
    }
    let found = measure::limit(endpoint).await.map_err(|cause| {
        anyhow::anyhow!("cannot measure {endpoint}: {}. Check the address, or try again later", printable(&cause))
    })?;
    if let Format::Json = format {
        return show_json(&serde_json::to_value(&found)?);
    }
    let end = match &found.refusal {
        Some(refusal) => format!("and refused the next one ({})", printable(refusal)),
        None => "and refused none".to_owned(),
    };
    let pause = found.pause_seconds.map_or_default(|seconds| format!(" It asked for a pause of {seconds} s."));
    show(&format!(
        "{endpoint} accepted {} calls in {:.1} s on one WebSocket, {end}.{pause}\n",
        found.accepted, found.seconds
    ))
}

fn text(report: &Report) -> String {
    let rows = report.checks.iter().map(|line| vec![word(line.check), word(line.result), line.detail.clone()]);
    let mut outcomes = vec![Outcome::Passed, Outcome::Failed, Outcome::Blocked, Outcome::Skipped];
    if report.count(Outcome::Warning) > 0 {
        outcomes.push(Outcome::Warning);
    }
    let totals: Vec<_> =
        outcomes.into_iter().map(|outcome| format!("{} {}", report.count(outcome), word(outcome))).collect();
    format!("{}\n{}. Nothing was submitted.\n", table(&["CHECK", "RESULT", "DETAIL"], rows), totals.join(", "))
}
