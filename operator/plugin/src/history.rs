//! `history`: the last revisions of a node.

use std::fmt::Write as _;
use std::process::ExitCode;

use anyhow::Result;
use crds::v1alpha1::{NodeStatus, Outcome, RevisionStatus};
use jiff::Timestamp;

use crate::kubectl::Kubectl;
use crate::node::Node;
use crate::output::{self, Format};

/// List the last revisions of a node, each with its result and cause. A star marks the one that runs.
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  kubectl mycelium history val-1\n  kubectl mycelium history miner/gpu-3 -o json")]
pub(crate) struct Args {
    /// NAME, validator/NAME or miner/NAME.
    name: String,
    /// Format for programs.
    #[arg(short, long)]
    output: Option<Format>,
}

pub(crate) fn run(kubectl: &Kubectl, args: &Args) -> Result<ExitCode> {
    let node = Node::find(kubectl, &args.name)?;
    match args.output {
        Some(format) => format.print(&node.status.history)?,
        None if node.status.phase.is_none() => {
            output::note("The status has no history. Check that the operator runs, and upgrade it.");
        }
        None if node.status.history.is_empty() => output::note("No pod of this node has worked yet."),
        None => output::print(&text(&node.status, Timestamp::now())?)?,
    }
    Ok(ExitCode::SUCCESS)
}

fn text(status: &NodeStatus, now: Timestamp) -> Result<String> {
    let row = |entry: &RevisionStatus| {
        let star = if status.revision == Some(entry.revision) { " *" } else { "" };
        let age = entry.time.as_ref().map_or("-".into(), |time| output::duration(output::seconds_since(time.0, now)));
        let images: Vec<String> = entry.images.iter().map(|image| output::short_image(image)).collect();
        vec![
            format!("{}{star}", entry.revision),
            format!("{:?}", entry.change),
            format!("{:?}", entry.result),
            age,
            images.join(", "),
        ]
    };
    let header = ["REVISION", "CHANGE", "RESULT", "AGE", "IMAGES"].map(String::from).to_vec();
    let rows: Vec<_> = std::iter::once(header).chain(status.history.iter().map(row)).collect();
    let mut text = output::table(&rows).join("\n") + "\n";
    for entry in &status.history {
        let Some(cause) = &entry.cause else { continue };
        let failed =
            if matches!(entry.result, Outcome::Proven | Outcome::Trial) { "failed at first" } else { "failed" };
        writeln!(text, "\nRevision {} {failed}: {}", entry.revision, output::line(cause))?;
        if let Some(block) = entry.retry_block {
            writeln!(text, "Its next try is after block {block}.")?;
        }
    }
    Ok(text)
}
