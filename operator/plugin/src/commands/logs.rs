//! `logs`: prints the logs of one workload or of all workloads, across restarts and new pods.

use std::io;
use std::process::ExitCode;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use jiff::tz::TimeZone;
use jiff::{Span, Timestamp, civil};
use sidecar_data::log::{Kind, Query, Record};

use crate::cluster::kubectl::Kubectl;
use crate::cluster::logs::CutOff;
use crate::cluster::selection::Listing;
use crate::cluster::target::Target;
use crate::cluster::workload::Workload;
use crate::cluster::{last_lines, parallel};
use crate::output::{self, LogStyle};
use crate::view::log::{Log, Sink, Tail};

/// The default for `--tail` when the user names a workload.
const TAIL_ONE: usize = 100;
/// The default for `--tail` for each workload, when the user names none.
const TAIL_EACH: usize = 10;
/// The maximum number of workloads to follow, because each needs its own kubectl process.
const FOLLOWED_MAX: usize = 50;
/// The pause before `--follow` reconnects after a log has ended, for example because the container has exited.
const PAUSE: Duration = Duration::from_secs(3);
/// How much text is collected for one write.
const BUFFER_BYTES: usize = 64 << 10;

/// Print validator and miner logs.
///
/// The log continues across crashes, updates, rollbacks and `stop`, for up to 30 days. A line between dashes marks each
/// new pod, restart and gap. Lines from earlier pods come from the sidecar's archive, which needs permission to exec.
///
/// Without NAME, prints the latest lines of every running validator and miner in the namespace.
///
/// The command needs permission to get pods and pods/log, and with --failed, Secrets. The archive of a stopped pod also
/// needs permission to create and delete pods, get the Network, and list PVCs and Deployments.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  # Search the last week
  kubectl mycelium logs val-1 --since 7d | grep -i error

  # Read from three o'clock last night, in UTC
  kubectl mycelium logs val-1 --since-time '2027-01-31 03:00' --timestamps | less

  # Follow all validators and miners
  kubectl mycelium logs -A -f

  # See why the last update was rolled back
  kubectl mycelium logs val-1 --failed")]
#[expect(clippy::struct_excessive_bools, reason = "they are flags")]
pub(crate) struct Args {
    #[command(flatten)]
    listing: Listing,
    /// Stream new lines until you press Ctrl-C. Follows up to 50 validators and miners.
    #[arg(short, long)]
    follow: bool,
    /// Print the lines that are newer than this duration, such as `90m`, `12h` or `7d`.
    #[arg(long, value_name = "DURATION", value_parser = time_before_now)]
    since: Option<Timestamp>,
    /// Print the lines from this time on, such as `2027-01-31T03:00:00+01:00`. Without an offset, the time is in UTC.
    #[arg(long, value_name = "TIME", value_parser = time, conflicts_with = "since")]
    since_time: Option<Timestamp>,
    /// Number of recent lines to show. Default: all with --since or --since-time, otherwise 100 for a single validator
    /// or miner, and 10 for each of several.
    #[arg(long, alias = "lines", value_name = "LINES")]
    tail: Option<usize>,
    /// Start each line with its time, in UTC.
    #[arg(long)]
    timestamps: bool,
    /// Print the logs of a different container of the current pod, such as `sidecar`.
    #[arg(short, long)]
    container: Option<String>,
    /// Print only the lines from before the container's last restart.
    #[arg(short, long, conflicts_with = "follow")]
    previous: bool,
    /// Print the final log lines of the most recent failed pod that the operator removed.
    #[arg(long, conflicts_with_all = ["follow", "previous", "container", "since", "since_time", "timestamps"])]
    failed: bool,
}

fn time_before_now(text: &str) -> Result<Timestamp, &'static str> {
    let span = text.parse::<Span>().ok().filter(|span| !span.is_negative());
    let time = span.and_then(|span| Timestamp::now().to_zoned(TimeZone::UTC).checked_sub(span).ok());
    // kubectl cannot parse a year before 0.
    let time = time.map(|time| time.timestamp().max(Timestamp::UNIX_EPOCH));
    time.ok_or("enter a duration with its unit, such as 90m, 12h or 7d")
}

fn time(text: &str) -> Result<Timestamp, &'static str> {
    // `why` and `history` print times in this form.
    let text = text.trim_end_matches(" UTC");
    let in_utc = || TimeZone::UTC.to_timestamp(text.parse::<civil::DateTime>()?);
    text.parse().or_else(|_| in_utc()).or(Err("enter a time such as '2027-01-31 03:00' or 2027-01-31T03:00:00+01:00"))
}

pub(crate) fn run(kubectl: &Kubectl, args: &Args) -> Result<ExitCode> {
    let workloads = args.listing.some(kubectl)?;
    if args.follow {
        return follow_all(kubectl, &workloads, args);
    }
    // An archive can be too large to keep in memory until its turn, and `--failed` prints a heading for each workload.
    let is_short = args.listing.name.is_none() && args.query().since.is_none() && !args.failed;
    let read = |workload: &Workload| {
        let mut printer = Printer { is_waiting: is_short, ..Printer::new(workload, args) };
        let result = if args.failed {
            print_failed(kubectl, workload, args.query(), &mut printer)
        } else {
            args.reader(kubectl, workload).and_then(|mut reader| reader.print_past(&mut printer))
        };
        (printer, result)
    };
    let mut has_printed = false;
    for batch in workloads.chunks(if is_short { parallel::THREADS_MAX } else { 1 }) {
        parallel::stream(batch, read, |(printer, result)| {
            match result.and_then(|()| output::print(&printer.buffer)) {
                Ok(()) => has_printed = true,
                Err(error) if args.listing.name.is_some() || error.is::<io::Error>() => return Err(error),
                Err(error) => printer.note(&format!("{error:#}")),
            }
            Ok(())
        })?;
    }
    Ok(if has_printed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

impl Args {
    fn query(&self) -> Query {
        let since = self.since.or(self.since_time);
        let default_tail = if self.listing.name.is_some() { TAIL_ONE } else { TAIL_EACH };
        let tail = if since.is_some() { self.tail } else { self.tail.or(Some(default_tail)) };
        Query { since, until: None, tail }
    }

    fn reader(&self, kubectl: &Kubectl, workload: &Workload) -> Result<Reader> {
        let query = self.query();
        let is_plain_and_named = self.listing.name.is_some() && self.container.is_none();
        let mut target = Target::of(kubectl, workload.clone());
        target.pod = target.kubectl.find(&format!("pod/{}", target.object_name()))?;
        Ok(Reader {
            log: Log::new(target, self.container.as_deref(), query),
            reads_archive: query.since.is_some() || is_plain_and_named,
            is_previous: self.previous,
        })
    }
}

/// Follows the logs until all workloads are deleted or the output is closed.
fn follow_all(kubectl: &Kubectl, workloads: &[Workload], args: &Args) -> Result<ExitCode> {
    ensure!(
        workloads.len() <= FOLLOWED_MAX,
        "-f follows at most {FOLLOWED_MAX} validators and miners, but there are {}: enter a name, \
         or select a namespace with -n",
        workloads.len()
    );
    let (sender, results) = mpsc::channel();
    for reader in parallel::map(workloads, |workload| args.reader(kubectl, workload)) {
        let reader = reader?;
        let (sender, mut printer) = (sender.clone(), Printer::new(&reader.log.target.workload, args));
        thread::spawn(move || sender.send(reader.follow(&mut printer)));
    }
    drop(sender);
    results.iter().collect::<Result<()>>().map(|()| ExitCode::SUCCESS)
}

fn print_failed(kubectl: &Kubectl, workload: &Workload, query: Query, printer: &mut Printer) -> Result<()> {
    let (revision, lines) = last_lines::read(kubectl, workload)?.pop_last().context(
        "the operator has not removed any failed pod: --previous prints the log from before the last restart",
    )?;
    printer.note(&format!("Last lines of a removed pod of revision {revision}:"));
    for line in &lines[lines.len().saturating_sub(query.tail.unwrap_or(TAIL_ONE))..] {
        printer.record(Record { time: Timestamp::UNIX_EPOCH, kind: Kind::Output, text: line.as_bytes() })?;
    }
    printer.flush()
}

struct Reader {
    log: Log,
    reads_archive: bool,
    is_previous: bool,
}

impl Reader {
    fn print_past(&mut self, printer: &mut Printer) -> Result<()> {
        let note = if let Some(lines) = self.log.query.tail {
            let mut tail = Tail::new(lines);
            let note = self.read_past(&mut tail)?;
            tail.records().try_for_each(|record| printer.record(record))?;
            note
        } else {
            self.read_past(printer)?
        };
        printer.flush()?;
        if let Some(note) = note {
            printer.note(&note);
        }
        Ok(())
    }

    /// Reads the archive and then the pod's log. If only one of them fails, returns a note about that.
    fn read_past(&mut self, sink: &mut impl Sink) -> Result<Option<String>> {
        if self.is_previous {
            let read = self.log.read_pod(&["--previous"], sink).map(|()| None);
            return read.context("--previous only reads the current pod: leave it out to see earlier pods");
        }
        if !self.reads_archive {
            return self.log.read_pod(&[], sink).map(|()| None);
        }
        let archive = match self.log.read_archive(sink) {
            Err(error) if error.is::<io::Error>() || error.is::<CutOff>() => return Err(error),
            archive => archive,
        };
        if self.log.target.pod.is_none() {
            let name = self.log.target.workload.reference();
            return archive
                .map(|()| None)
                .with_context(|| format!("{name} has no pod, and its archive cannot be read"));
        }
        match (archive, self.log.read_pod(&[], sink)) {
            (Ok(()), Ok(())) => Ok(None),
            (Err(error), Ok(())) => Ok(Some(format!("note: this is only the log of the current pod: {error:#}"))),
            (Ok(()), Err(error)) if !error.is::<io::Error>() => {
                Ok(Some(format!("note: the current pod's log cannot be read: {error:#}")))
            }
            (Err(cause), Err(error)) if !error.is::<io::Error>() => {
                bail!("{error:#}, and the archive cannot be read: {cause:#}")
            }
            (_, Err(error)) => Err(error),
        }
    }

    fn follow(mut self, printer: &mut Printer) -> Result<()> {
        let mut last_error = String::new();
        let mut result = self.print_past(printer).and_then(|()| self.log.read_pod(&["--follow"], printer));
        loop {
            match result {
                Err(error) if error.is::<io::Error>() => return Err(error),
                Err(error) if error.to_string() != last_error => {
                    last_error = error.to_string();
                    printer.note(&format!("Waiting for the log: {last_error}"));
                }
                Ok(()) | Err(_) => {}
            }
            thread::sleep(PAUSE);
            result = match self.log.target.reload() {
                Ok(Some(target)) => match self.log.reconnect(target, printer) {
                    Ok(true) => self.log.read_pod(&["--follow"], printer),
                    other => other.map(drop),
                },
                Ok(None) => {
                    output::note(&format!("{} was deleted.", self.log.target.workload.reference()));
                    return Ok(());
                }
                Err(error) => Err(error),
            };
        }
    }
}

/// Prints one workload's lines.
struct Printer {
    prefix: String,
    style: LogStyle,
    buffer: String,
    /// Whether the lines stay in the buffer, because those of other workloads come first.
    is_waiting: bool,
}

impl Printer {
    fn new(workload: &Workload, args: &Args) -> Self {
        let prefix = match (&args.listing.name, args.listing.all_namespaces) {
            (Some(_), _) => String::new(),
            (None, true) => format!("{}/{} | ", workload.namespace(), workload.reference()),
            (None, false) => format!("{} | ", workload.reference()),
        };
        let style = LogStyle { has_timestamps: args.timestamps, has_colours: console::colors_enabled() };
        Self { prefix, style, buffer: String::new(), is_waiting: false }
    }

    fn note(&self, text: &str) {
        output::note(&format!("{}{text}", self.prefix));
    }
}

impl Sink for Printer {
    fn record(&mut self, record: Record<'_>) -> Result<()> {
        self.buffer.push_str(&self.prefix);
        self.style.write(&mut self.buffer, &record);
        self.buffer.push('\n');
        if self.buffer.len() >= BUFFER_BYTES { self.flush() } else { Ok(()) }
    }

    fn flush(&mut self) -> Result<()> {
        if self.is_waiting {
            return Ok(());
        }
        output::print(&std::mem::take(&mut self.buffer))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_accepted_as_people_and_other_commands_write_them() {
        let expected: Timestamp = "2027-01-31T02:00:00Z".parse().unwrap();
        for text in ["2027-01-31T03:00:00+01:00", "2027-01-31 02:00", &output::exact_time(expected)] {
            assert_eq!(time(text), Ok(expected), "{text}");
        }
        let hours = |text| time_before_now(text).unwrap().duration_until(Timestamp::now()).as_hours();
        assert_eq!(["90m", "1h30m", "7d", "2w"].map(hours), [1, 1, 168, 336]);
        assert!(["", "7", "-1h", "yesterday"].iter().all(|text| time_before_now(text).is_err() && time(text).is_err()));
    }
}
