//! `status`: all nodes in two tables.

mod limit;

use std::collections::BTreeMap;
use std::process::ExitCode;

use anyhow::Result;
use jiff::Timestamp;

use crate::kubectl::Kubectl;
use crate::node::Node;
use crate::output::{self, Format};
use crate::problems::Health;
use crate::summary::Summary;

/// Show all validators and miners with their earnings, the worst first.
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
            let (miners, validators): (Vec<_>, Vec<_>) = rows.iter().partition(|row| row.is_miner());
            let tables = [(["WEIGHTS", "CUTOFF", "VTRUST"], validators), (["ANSWERED", "RANK", "UID-SAFE"], miners)];
            let tables = tables.iter().filter(|(_, rows)| !rows.is_empty());
            let tables: Vec<_> = tables.map(|(own, rows)| table(*own, rows, args.all_namespaces)).collect();
            output::print(&tables.join("\n"))?;
            if let Some(total) = total(&rows) {
                output::note(&total);
            }
            if let Some(report) = limit::report(kubectl, &nodes) {
                report.lines().for_each(output::note);
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// The alpha of two subnets has different prices, so it has no common sum.
fn total(rows: &[Summary]) -> Option<String> {
    let mut alpha = BTreeMap::<u16, f64>::new();
    for (netuid, amount) in rows.iter().filter_map(|row| row.netuid.zip(row.alpha_per_day)) {
        *alpha.entry(netuid).or_default() += amount;
    }
    let tao = rows.iter().filter_map(|row| row.tao_per_day).reduce(|sum, amount| sum + amount);
    let mut parts = Vec::from_iter(tao.map(|tao| format!("{tao:.4} TAO")));
    if let [(netuid, alpha)] = Vec::from_iter(alpha)[..] {
        parts.push(format!("{alpha:.2} alpha of subnet {netuid}"));
    }
    (!parts.is_empty()).then(|| format!("Total a day, at the rate of the last epoch: {}", parts.join(", or ")))
}

/// `own` has the headings that differ between validators and miners.
fn table(own: [&str; 3], rows: &[&Summary], with_namespace: bool) -> String {
    let header = [
        "NAMESPACE",
        "NAME",
        "NETUID",
        own[0],
        own[1],
        own[2],
        "ACTIVE",
        "PROBLEM",
        "PHASE",
        "IMAGE",
        "ALPHA/DAY",
        "TAO/DAY",
    ]
    .map(String::from);
    let skipped = usize::from(!with_namespace);
    let all = std::iter::once(header).chain(rows.iter().copied().map(cells)).map(|row| row[skipped..].to_vec());
    let colours = std::iter::once(Health::Ok).chain(rows.iter().map(|row| row.health));
    let paint = |(line, health): (String, Health)| match health {
        Health::Failing => output::paint(&line, 31) + "\n",
        Health::Warning => output::paint(&line, 33) + "\n",
        Health::Suspended | Health::Ok => line + "\n",
    };
    output::table(&all.collect::<Vec<_>>()).into_iter().zip(colours).map(paint).collect()
}

fn cells(row: &Summary) -> [String; 12] {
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
    let rank = row.rank.zip(row.paid_miners).map(|(rank, paid)| format!("{rank}/{paid}"));
    [
        Some(row.namespace.clone()),
        Some(format!("{}/{}", row.kind.to_lowercase(), row.name)),
        row.netuid.map(|netuid| netuid.to_string()),
        row.weights_age_seconds.or(row.answer_age_seconds).map(|seconds| format!("{} ago", output::duration(seconds))),
        if row.is_miner() { rank } else { row.cutoff_seconds.map(cutoff) },
        if row.is_miner() { row.uid_safety.clone() } else { row.vtrust.clone() },
        row.machine.as_ref().map(active),
        row.problem.as_ref().map(|problem| problem.reason.clone()),
        row.phase.map(|phase| format!("{phase:?}")),
        row.image.as_deref().map(image),
        row.alpha_per_day.map(|alpha| format!("{alpha:.2}")),
        row.tao_per_day.map(|tao| format!("{tao:.4}")),
    ]
    .map(|cell| cell.unwrap_or_else(|| "-".into()))
}
