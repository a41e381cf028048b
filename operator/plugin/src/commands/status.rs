//! `status`: shows one table of validators and one of miners.

mod limit;
mod table;

use std::collections::BTreeMap;
use std::io::{self, IsTerminal as _};
use std::process::ExitCode;

use anyhow::Result;
use crds::v1alpha1::conditions::HELD;
use jiff::Timestamp;

use self::table::Width;
use crate::cluster::kubectl::Kubectl;
use crate::cluster::selection::Listing;
use crate::cluster::{operator, parallel};
use crate::output::{self, Format};
use crate::view::summary::Summary;

/// Show the health and earnings of validators and miners, worst first.
///
/// To report rate limiting, the command needs permission to list pods and get pods/proxy.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  # Show validators and miners in all namespaces
  kubectl mycelium status -A

  # Show one validator
  kubectl mycelium status val-1

  # Show all columns
  kubectl mycelium status -o wide

  # Print JSON for a script
  kubectl mycelium status -o json")]
pub(crate) struct Args {
    #[command(flatten)]
    listing: Listing,
    /// Output format. `wide` shows the table with all columns.
    #[arg(short, long)]
    output: Option<Output>,
}

#[derive(Clone, Copy, clap::ValueEnum)]
enum Output {
    Json,
    Yaml,
    Wide,
}

pub(crate) fn run(kubectl: &Kubectl, args: &Args) -> Result<ExitCode> {
    let background = kubectl.in_background();
    let shows_limit = args.listing.name.is_none() && !matches!(args.output, Some(Output::Json | Output::Yaml));
    let networks = || if shows_limit { limit::networks(&background) } else { Vec::new() };
    let (workloads, (outage, networks)) =
        parallel::join(|| args.listing.all(kubectl), || parallel::join(|| operator::outage(&background), networks));
    let workloads = workloads?;
    if let Some(outage) = outage {
        output::note(&format!("warning: {outage}"));
    }
    let rows = Summary::of_all(&workloads, Timestamp::now());
    match args.output {
        Some(Output::Json) => Format::Json.print(&rows)?,
        Some(Output::Yaml) => Format::Yaml.print(&rows)?,
        _ if rows.is_empty() && args.listing.all_namespaces => output::note("No validators or miners found."),
        _ if rows.is_empty() => {
            output::note("No validators or miners found in this namespace. -A shows all namespaces.");
        }
        wide => {
            let width = match wide {
                Some(_) => Width::Wide,
                None if io::stdout().is_terminal() => Width::Terminal,
                None => Width::Pipe,
            };
            let (miners, validators): (Vec<_>, Vec<_>) = rows.iter().partition(|row| row.is_miner());
            let tables = [&validators, &miners].into_iter().filter(|rows| !rows.is_empty());
            let tables: Vec<_> = tables.map(|rows| table::text(rows, width, args.listing.all_namespaces)).collect();
            output::print(&tables.join("\n"))?;
            for workload in workloads.iter().filter(|workload| !workload.status.holds.is_empty()) {
                let place =
                    if args.listing.all_namespaces { format!("{}/", workload.namespace()) } else { String::new() };
                if let Some(held) = workload.condition(HELD) {
                    output::note(&output::line(&format!("{place}{}", held.message)));
                }
            }
            if args.listing.name.is_some() {
                output::note(&format!("For details, run `kubectl mycelium why {}`.", workloads[0].reference()));
                return Ok(ExitCode::SUCCESS);
            }
            if let Some(total) = total(&validators) {
                output::note(&format!(
                    "Validator dividends a day, before they are shared with delegators and parents: {total}"
                ));
            }
            if let Some(total) = total(&miners) {
                output::note(&format!("Miner earnings a day: {total}"));
            }
            if let Some(report) = limit::report(kubectl, &networks, &workloads) {
                report.lines().for_each(output::note);
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Sums the daily earnings. Alpha is only shown for a single subnet, because each subnet's alpha has a different price.
fn total(rows: &[&Summary]) -> Option<String> {
    let mut alpha = BTreeMap::<u16, f64>::new();
    for (netuid, amount) in rows.iter().filter_map(|row| row.netuid.zip(row.alpha_per_day)) {
        *alpha.entry(netuid).or_default() += amount;
    }
    let tao = rows.iter().filter_map(|row| row.tao_per_day).reduce(|sum, amount| sum + amount);
    let mut parts = Vec::from_iter(tao.map(|tao| format!("{tao:.4} TAO")));
    if let [(netuid, alpha)] = Vec::from_iter(alpha)[..] {
        parts.push(format!("{alpha:.2} alpha on subnet {netuid}"));
    }
    (!parts.is_empty()).then(|| parts.join(", or "))
}
