//! `logs`: prints the logs of one workload or of all workloads. Unlike kubectl, which stops when the container exits,
//! it follows a workload across restarts and new pods.

use std::io;
use std::process::ExitCode;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use crds::v1alpha1::GROUP;
use jiff::Timestamp;

use crate::cluster::kubectl::Kubectl;
use crate::cluster::last_lines;
use crate::cluster::logs::{plain, stream};
use crate::cluster::workload::Workload;
use crate::output;

/// The default for `--tail` when the user names a workload.
const TAIL_ONE: u32 = 100;
/// The default for `--tail` for each workload, when the user names none.
const TAIL_EACH: u32 = 10;
/// The maximum number of workloads to follow, because each needs its own kubectl process.
const FOLLOWED_MAX: usize = 50;
/// The pause before `--follow` reconnects after a log has ended, for example because the container has exited.
const PAUSE: Duration = Duration::from_secs(3);

/// Print validator and miner logs.
///
/// Without NAME, prints the logs of every validator and miner in the namespace.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  # Follow all validators and miners, across restarts and updates
  kubectl mycelium logs -A -f

  # See why the last update was rolled back
  kubectl mycelium logs val-1 --failed")]
#[expect(clippy::struct_excessive_bools, reason = "they are flags")]
pub(crate) struct Args {
    /// Validator or miner, as NAME, validator/NAME or miner/NAME.
    name: Option<String>,
    /// Print the logs of validators and miners in all namespaces.
    #[arg(short = 'A', long, conflicts_with = "name")]
    all_namespaces: bool,
    /// Stream new lines until you press Ctrl-C. Follows up to 50 validators and miners.
    #[arg(short, long)]
    follow: bool,
    /// Number of recent lines to show. Default: 100 for a single validator or miner, otherwise 10 each.
    #[arg(long, value_name = "LINES")]
    tail: Option<u32>,
    /// Print the logs of a different container, such as `sidecar`.
    #[arg(short, long)]
    container: Option<String>,
    /// Print the logs from before the container's last restart.
    #[arg(short, long, conflicts_with = "follow")]
    previous: bool,
    /// Print the final log lines of the most recent failed pod that the operator removed.
    #[arg(long, conflicts_with_all = ["follow", "previous", "container"])]
    failed: bool,
}

pub(crate) fn run(kubectl: &Kubectl, args: &Args) -> Result<ExitCode> {
    let workloads = match &args.name {
        Some(name) => vec![Workload::find(kubectl, name)?],
        None => Workload::list(kubectl, args.all_namespaces)?,
    };
    ensure!(!workloads.is_empty(), "no validators or miners found: -n selects a namespace, and -A all of them");
    let log = |workload: Workload| {
        let prefix = match (&args.name, args.all_namespaces) {
            (Some(_), _) => String::new(),
            (None, true) => format!("{}/{} | ", workload.namespace(), workload.reference()),
            (None, false) => format!("{} | ", workload.reference()),
        };
        let tail = args.tail.unwrap_or(if args.name.is_some() { TAIL_ONE } else { TAIL_EACH });
        Log {
            kubectl: kubectl.in_namespace(workload.namespace()),
            workload,
            prefix,
            tail,
            container: args.container.clone(),
        }
    };
    let logs: Vec<Log> = workloads.into_iter().map(log).collect();
    if args.follow {
        return follow_all(logs);
    }

    let mut has_printed = false;
    for log in &logs {
        let result = if args.failed { log.print_failed() } else { log.print_last(args.previous) };
        match result {
            Ok(()) => has_printed = true,
            Err(error) if args.name.is_some() || error.is::<io::Error>() => return Err(error),
            Err(error) => output::note(&format!("{}{error:#}", log.prefix)),
        }
    }
    Ok(if has_printed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Follows the logs until all workloads are deleted or the output is closed.
fn follow_all(logs: Vec<Log>) -> Result<ExitCode> {
    ensure!(
        logs.len() <= FOLLOWED_MAX,
        "-f follows at most {FOLLOWED_MAX} validators and miners, but there are {}: enter a name, \
         or select a namespace with -n",
        logs.len()
    );
    let (sender, results) = mpsc::channel();
    for log in logs {
        let sender = sender.clone();
        thread::spawn(move || sender.send(log.follow()));
    }
    drop(sender);
    results.iter().collect::<Result<()>>().map(|()| ExitCode::SUCCESS)
}

struct Log {
    kubectl: Kubectl,
    workload: Workload,
    prefix: String,
    tail: u32,
    container: Option<String>,
}

impl Log {
    fn print(&self, line: &str) -> Result<()> {
        output::print(&format!("{}{}\n", self.prefix, plain(line)))
    }

    fn print_last(&self, previous: bool) -> Result<()> {
        let flags = [format!("--tail={}", self.tail), format!("--previous={previous}")];
        stream(&self.kubectl, &self.workload, self.container.as_deref(), &flags, |line| self.print(line))
    }

    fn print_failed(&self) -> Result<()> {
        let last = last_lines::read(&self.kubectl, &self.workload)?.pop_last();
        let (revision, lines) = last.context(
            "the operator has not removed any failed pod: --previous prints the log from before the last restart",
        )?;
        output::note(&format!("{}Last lines of a removed pod of revision {revision}:", self.prefix));
        lines[lines.len().saturating_sub(self.tail as usize)..].iter().try_for_each(|line| self.print(line))
    }

    fn follow(mut self) -> Result<()> {
        let (mut newest, mut last_error) = (None::<Timestamp>, String::new());
        loop {
            // `--since-time` has a resolution of one second, so skip lines that were already printed.
            let printed = newest;
            let start =
                printed.map_or_else(|| format!("--tail={}", self.tail), |time| format!("--since-time={time:.0}"));
            let flags = [start, "--follow".into(), "--timestamps".into()];
            let result = stream(&self.kubectl, &self.workload, self.container.as_deref(), &flags, |line| {
                let stamped = line.split_once(' ').and_then(|(time, text)| Some((time.parse().ok()?, text)));
                let Some((time, text)) = stamped else { return self.print(line) };
                newest = newest.max(Some(time));
                if Some(time) > printed { self.print(text) } else { Ok(()) }
            });
            match result {
                Err(error) if error.is::<io::Error>() => return Err(error),
                Err(error) if error.to_string() != last_error => {
                    last_error = error.to_string();
                    output::note(&format!("{}Waiting for the log: {last_error}", self.prefix));
                }
                Ok(()) | Err(_) => {}
            }

            thread::sleep(PAUSE);
            // Reload the workload, because the pod changes when a standby takes over.
            match self.kubectl.get::<Workload>(&[&format!("{}.{GROUP}/{}", self.workload.kind, self.workload.name())]) {
                Ok(workload) => self.workload = workload,
                Err(error) if error.to_string().contains("(NotFound)") => {
                    output::note(&format!("{} was deleted.", self.workload.reference()));
                    return Ok(());
                }
                Err(_) => {}
            }
        }
    }
}
