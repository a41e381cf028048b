//! `history`: shows the recent revisions of a workload.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::process::ExitCode;

use anyhow::Result;
use crds::v1alpha1::{CrashStatus, Outcome, RevisionStatus, WorkloadStatus};
use jiff::Timestamp;
use serde::Serialize;
use sidecar_data::{SetSummary, describe, format_size};

use crate::cluster::kubectl::Kubectl;
use crate::cluster::last_lines;
use crate::cluster::target::Target;
use crate::cluster::workload::Workload;
use crate::output::{self, Format};
use crate::view::crashes;
use crate::view::files::saved_sets;

/// Show the revision history of a validator or miner.
///
/// Each recent revision is listed with its cause, its result and, if the pod failed, its last log lines. An asterisk
/// marks the running revision. The crashes of the last 30 days follow.
///
/// The command needs permission to get pods and, for the last log lines, Secrets. --files also needs permission to
/// create, delete and exec in pods.
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  kubectl mycelium history val-1\n  kubectl mycelium history miner/gpu-3 -o json")]
pub(crate) struct Args {
    /// Validator or miner, as NAME, validator/NAME or miner/NAME.
    name: String,
    /// List the file sets saved for rollbacks instead, which `restore state --from` restores. Starts a temporary pod.
    #[arg(long)]
    files: bool,
    /// Machine-readable output format.
    #[arg(short, long)]
    output: Option<Format>,
}

/// A revision in the JSON or YAML output.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Row<'a> {
    #[serde(flatten)]
    entry: &'a RevisionStatus,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_lines: Option<&'a Vec<String>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    crashes: Vec<&'a CrashStatus>,
}

pub(crate) fn run(kubectl: &Kubectl, args: &Args) -> Result<ExitCode> {
    if args.files {
        match (args.output, saved_sets(&Target::find(kubectl, &args.name)?)?) {
            (Some(format), sets) => format.print(&sets)?,
            (None, sets) if sets.is_empty() => output::note("No files have been saved yet."),
            (None, sets) => output::print(&sets_text(&args.name, &sets)?)?,
        }
        return Ok(ExitCode::SUCCESS);
    }
    let workload = Workload::find(kubectl, &args.name)?;
    let logs = last_lines::read(kubectl, &workload).unwrap_or_else(|error| {
        output::note(&format!("The last lines of failed pods are not available: {error:#}"));
        BTreeMap::new()
    });
    match args.output {
        Some(format) => {
            let rows = workload.status.history.iter().map(|entry| Row {
                entry,
                last_lines: logs.get(&entry.revision),
                crashes: workload
                    .status
                    .crashes
                    .iter()
                    .filter(|crash| crash.revision == Some(entry.revision))
                    .collect(),
            });
            format.print(&rows.collect::<Vec<_>>())?;
        }
        None if workload.status.phase.is_none() => {
            output::note("The status has no history. Check that the operator runs, and upgrade it.");
        }
        None if workload.status.history.is_empty() => output::note("No pod of this validator or miner has worked yet."),
        None => output::print(&text(&workload.status, &logs, Timestamp::now())?)?,
    }
    if args.output.is_none() && !workload.status.crashes.is_empty() {
        output::print("\nCrashes:\n")?;
        for crash in &workload.status.crashes {
            output::print(&format!("  {}\n", output::line(&crashes::describe(crash, Timestamp::now()))))?;
        }
    }
    if args.output.is_none() && workload.has_state() && workload.status.history.len() > 1 {
        output::note(&format!("To list the files saved for rollbacks: kubectl mycelium history {} --files", args.name));
    }
    Ok(ExitCode::SUCCESS)
}

fn sets_text(name: &str, sets: &[SetSummary]) -> Result<String> {
    let mut rows = vec![["FILES", "SAVED", "SIZE", "WRITTEN BY"].map(String::from).to_vec()];
    for set in sets {
        let time = output::time(Timestamp::from_millisecond(set.time_ms)?);
        let revision = set.revision.as_deref().map_or("unknown".into(), output::short_image);
        rows.push(vec![set.name.clone(), time, format_size(set.bytes), revision]);
    }
    let mut text = output::table(&rows).join("\n") + "\n\n";
    for set in sets.iter().filter(|set| !set.skipped.is_empty()) {
        writeln!(text, "{}", output::line(&format!("`{}` lacks {}.", set.name, describe(&set.skipped))))?;
    }
    writeln!(text, "To restore a set: kubectl mycelium restore state {name} --from FILES")?;
    Ok(text)
}

fn text(status: &WorkloadStatus, logs: &BTreeMap<u32, Vec<String>>, now: Timestamp) -> Result<String> {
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
        if let Some(cause) = &entry.cause {
            let failed =
                if matches!(entry.result, Outcome::Proven | Outcome::Trial) { "failed at first" } else { "failed" };
            writeln!(text, "\nRevision {} {failed}: {}", entry.revision, output::line(cause))?;
        }
        if let Some(block) = entry.retry_block {
            writeln!(text, "It will be retried after block {block}.")?;
        }
        if let Some(lines) = logs.get(&entry.revision) {
            writeln!(text, "\nLast lines of a removed pod of revision {}:", entry.revision)?;
            last_lines::end_of(lines).iter().try_for_each(|line| writeln!(text, "  {}", output::line(line)))?;
        }
    }
    Ok(text)
}
