//! `status`: all nodes in one table.

mod limit;

use std::process::ExitCode;

use anyhow::Result;
use jiff::Timestamp;

use crate::kubectl::Kubectl;
use crate::node::Node;
use crate::output::{self, Format};
use crate::problems::Health;
use crate::summary::Summary;

/// Show all validators and miners in one table, the worst first.
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  kubectl mycelium status -A\n  kubectl mycelium status -o json")]
pub(crate) struct Args {
    /// Show the nodes of all namespaces.
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    /// Format for programs.
    #[arg(short, long)]
    output: Option<Format>,
}

pub(crate) fn run(kubectl: &Kubectl, args: &Args) -> Result<ExitCode> {
    let nodes = Node::list(kubectl, args.all_namespaces)?;
    let rows = Summary::of_all(&nodes, Timestamp::now());
    match args.output {
        Some(format) => format.print(&rows)?,
        None if rows.is_empty() && args.all_namespaces => output::note("No validators or miners found."),
        None if rows.is_empty() => {
            output::note("No validators or miners found in this namespace. -A shows all namespaces.");
        }
        None => {
            output::print(&table(&rows, args.all_namespaces))?;
            if let Some(report) = limit::report(kubectl, &nodes) {
                report.lines().for_each(output::note);
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn table(rows: &[Summary], with_namespace: bool) -> String {
    let header = ["NAMESPACE", "NAME", "NETUID", "WEIGHTS", "CUTOFF", "VTRUST", "ACTIVE", "PROBLEM", "PHASE", "IMAGE"]
        .map(String::from);
    let skipped = usize::from(!with_namespace);
    let all = std::iter::once(header).chain(rows.iter().map(cells)).map(|row| row[skipped..].to_vec());
    let colours = std::iter::once(Health::Ok).chain(rows.iter().map(|row| row.health));
    let paint = |(line, health): (String, Health)| match health {
        Health::Failing => output::paint(&line, 31) + "\n",
        Health::Warning => output::paint(&line, 33) + "\n",
        Health::Suspended | Health::Ok => line + "\n",
    };
    output::table(&all.collect::<Vec<_>>()).into_iter().zip(colours).map(paint).collect()
}

fn cells(row: &Summary) -> [String; 10] {
    let cutoff = |seconds: i64| match u64::try_from(seconds) {
        Ok(seconds) => format!("in {}", output::duration(seconds)),
        Err(_) => "passed".into(),
    };
    let active = |machine: &String| match row.active_replica {
        Some(replica) => format!("{replica}@{machine}"),
        None => machine.clone(),
    };
    let image = |image: &str| match row.update_waiting_seconds {
        Some(seconds) => format!("{} (update waits {})", output::short_image(image), output::duration(seconds)),
        None => output::short_image(image),
    };
    [
        Some(row.namespace.clone()),
        Some(format!("{}/{}", row.kind.to_lowercase(), row.name)),
        row.netuid.map(|netuid| netuid.to_string()),
        row.weights_age_seconds.map(|seconds| format!("{} ago", output::duration(seconds))),
        row.cutoff_seconds.map(cutoff),
        row.vtrust.clone(),
        row.machine.as_ref().map(active),
        row.problem.as_ref().map(|problem| problem.reason.clone()),
        row.phase.clone(),
        row.image.as_deref().map(image),
    ]
    .map(|cell| cell.unwrap_or_else(|| "-".into()))
}
