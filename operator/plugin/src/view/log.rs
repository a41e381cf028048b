//! Presents a workload's log across its pods: first the archive, and then the lines that the pod has printed since.
//!
//! The second part is usually empty. It keeps the log complete if the archive is behind, or cannot be read.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, BufReader, Seek as _};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use crds::v1alpha1::CrashStatus;
use crds::v1alpha1::annotations::{ARCHIVED_CONTAINER, LOG_NOTE};
use jiff::{SignedDuration, Timestamp};
use sidecar_data::log::{GAP, Kind, Position, Query, Record};

use crate::cluster::kubectl::Kubectl;
use crate::cluster::target::{Target, annotation, is_running, statuses};
use crate::cluster::wait::Timeout;
use crate::cluster::workload::Workload;
use crate::cluster::{logs, sidecar};
use crate::output::LogStyle;
use crate::volume::pod::VolumePod;

/// How long to wait for the temporary pod that reads the archive of a stopped workload.
const POD_TIMEOUT: Timeout = Timeout::new(Duration::from_mins(2));

/// Receives a log.
pub(crate) trait Sink {
    fn record(&mut self, record: Record<'_>) -> Result<()>;
    /// Called when no more records are waiting.
    fn flush(&mut self) -> Result<()>;
}

/// Reads one container's log, and remembers how far it has come.
pub(crate) struct Log {
    pub(crate) target: Target,
    pub(crate) container: String,
    pub(crate) query: Query,
    position: Position,
}

impl Log {
    pub(crate) fn new(target: Target, container: Option<&str>, query: Query) -> Self {
        let container = container.map_or_else(|| main_container(&target), String::from);
        Self { target, container, query, position: Position::default() }
    }

    /// Reads the archive, through a temporary pod if no sidecar is running.
    pub(crate) fn read_archive(&mut self, sink: &mut impl Sink) -> Result<()> {
        if self.container != main_container(&self.target) {
            bail!("only the log of the container `{}` is archived", main_container(&self.target));
        }
        let each = |record: Record<'_>| sink.record(record);
        self.position = match &self.target.pod {
            Some(pod) if is_running(pod, "sidecar") => {
                ensure!(
                    annotation(pod, ARCHIVED_CONTAINER).is_some(),
                    "this pod is from an older release of Mycelium, or its archive is turned off"
                );
                logs::archived(&self.target.kubectl, &self.target.object_name(), self.query, each)?
            }
            // Whatever keeps the pod from starting would probably also delay a temporary pod.
            Some(_) if self.query.since.is_none() && self.target.workload.status.holds.is_empty() => {
                bail!("its sidecar is not running: pass --since to read the archive through a temporary pod")
            }
            _ => logs::read_records(BufReader::new(self.download()?), each)?,
        };
        Ok(())
    }

    /// Saves the result of the query in an unnamed file. The temporary pod must not wait for a pager, because a volume
    /// that it has mounted may be unavailable to the workload's next pod.
    fn download(&self) -> Result<File> {
        // Callers take an IO error for a closed output.
        let plain = |error: io::Error| anyhow!("cannot use a temporary file: {error}");
        let mut file = tempfile::tempfile().map_err(plain)?;
        let pod = VolumePod::of_log(&self.target, &POD_TIMEOUT)?;
        let words = logs::arguments(self.query);
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        sidecar::exec(&self.target.kubectl, &pod.name, &words, None, file.try_clone().map_err(plain)?.into())?;
        file.rewind().map_err(plain)?;
        Ok(file)
    }

    /// Switches to the workload's current state while following it. If the container has started again, first reads
    /// from the archive what was printed in between. Returns whether the container has a log yet.
    pub(crate) fn reconnect(&mut self, target: Target, sink: &mut impl Sink) -> Result<bool> {
        let run = |target: &Target| {
            let pod = target.pod.as_ref()?;
            let status = statuses(pod).find(|status| status.name == self.container)?;
            Some((pod.metadata.uid.clone(), status.container_id.clone()?))
        };
        let (before, now) = (run(&self.target), run(&target));
        self.target = target;
        let is_archived = annotation(self.target.pod()?, ARCHIVED_CONTAINER) == Some(&self.container);
        let cursor = self.position.cursor;
        if now.is_none() || now == before || !is_archived || cursor.time.is_none() {
            return Ok(now.is_some());
        }

        let (mut resume, mut has_new) = (cursor.resume(), false);
        let query = Query { since: cursor.time, ..Query::default() };
        let read = logs::archived(&self.target.kubectl, &self.target.object_name(), query, |record| {
            let is_new =
                if record.kind == Kind::Output { resume.is_new(record.time) } else { Some(record.time) > cursor.time };
            if !is_new {
                return Ok(());
            }
            has_new = true;
            self.position.apply(&record);
            sink.record(record)
        });
        match read {
            Ok(position) if has_new => self.position = position,
            Err(error) if error.is::<io::Error>() => return Err(error),
            // A user who may not exec still gets the pod's own log.
            Ok(_) | Err(_) => {}
        }
        sink.flush().map(|()| true)
    }

    /// Reads the pod's lines that have not been read yet. `flags` are passed to `kubectl logs`.
    pub(crate) fn read_pod(&mut self, flags: &[&str], sink: &mut impl Sink) -> Result<()> {
        let pod = self.target.pod()?;
        let uid = pod.metadata.uid.clone().unwrap_or_default();
        let cursor = self.position.cursor_of(&uid);
        let is_following = flags.contains(&"--follow");
        let mut flags: Vec<String> = flags.iter().map(ToString::to_string).collect();
        flags.extend(cursor.time.max(self.query.since).map(|time| format!("--since-time={time:.0}")));
        let has_begun = is_following && !self.position.pod.is_empty();
        if let Some(lines) = self.query.tail
            && !has_begun
        {
            flags.push(format!("--tail={lines}"));
        }

        let (position, since) = (&mut self.position, self.query.since);
        let mut resume = cursor.resume();
        // A log that is followed starts again with each run of the container.
        let mut may_have_gap = !is_following && cursor.time.is_some() && cursor.time >= since;
        logs::live(&self.target.kubectl, (&self.target.object_name(), &self.container), &flags, |lines| {
            for line in lines {
                if !resume.is_new(line.time) || Some(line.time) < since {
                    continue;
                }
                let note = |text| Record { time: line.time, kind: Kind::Note, text };
                if position.pod != uid {
                    if !position.pod.is_empty() {
                        sink.record(note(annotation(pod, LOG_NOTE).unwrap_or("new pod").as_bytes()))?;
                    }
                    *position = Position { pod: uid.clone(), ..Position::default() };
                }
                if std::mem::take(&mut may_have_gap) && !resume.has_met_cursor() {
                    sink.record(note(GAP.as_bytes()))?;
                }
                position.cursor.advance(line.time);
                sink.record(Record { time: line.time, kind: Kind::Output, text: &line.text })?;
            }
            sink.flush()
        })
    }
}

fn main_container(target: &Target) -> String {
    let archived = target.pod.as_ref().and_then(|pod| annotation(pod, ARCHIVED_CONTAINER));
    archived.unwrap_or(target.workload.main_container()).into()
}

/// Keeps the last lines of output, with the notes between them.
pub(crate) struct Tail {
    lines_max: usize,
    lines: usize,
    records: VecDeque<(Timestamp, Kind, Vec<u8>)>,
}

impl Tail {
    pub(crate) fn new(lines_max: usize) -> Self {
        Self { lines_max, lines: 0, records: VecDeque::new() }
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = Record<'_>> {
        self.records.iter().map(|(time, kind, text)| Record { time: *time, kind: *kind, text })
    }
}

impl Sink for Tail {
    fn record(&mut self, record: Record<'_>) -> Result<()> {
        self.lines += usize::from(record.kind == Kind::Output);
        self.records.push_back((record.time, record.kind, record.text.into()));
        if self.lines > self.lines_max {
            let outputs = self.records.iter().enumerate().filter(|(_, (_, kind, _))| *kind == Kind::Output);
            let second = outputs.map(|(index, _)| index).nth(1);
            self.records.drain(..second.unwrap_or(self.records.len()));
            self.lines -= 1;
        }
        Ok(())
    }

    fn flush(&mut self) -> Result<()> {
        Ok(())
    }
}

/// Returns the last lines of the current pod's main container, as plain text.
pub(crate) fn last(kubectl: &Kubectl, workload: &Workload, lines: usize) -> Result<Vec<String>> {
    let pod = workload.pod().context("the validator or miner has no pod")?;
    let mut tail = Tail::new(lines);
    logs::live(kubectl, (pod, workload.main_container()), &[format!("--tail={lines}")], |lines| {
        lines.iter().try_for_each(|line| tail.record(Record { time: line.time, kind: Kind::Output, text: &line.text }))
    })?;
    Ok(tail.records().map(|record| LogStyle::default().format(&record)).collect())
}

/// Returns the last lines before a crash of the main container, from the archive of a running sidecar.
pub(crate) fn before_crash(kubectl: &Kubectl, pod: &str, crash: &CrashStatus, lines: usize) -> Result<Vec<String>> {
    // Kubernetes rounds the time of the crash down to a second.
    let until = crash.time.0 + SignedDuration::from_secs(1);
    // After a failover, much older lines can be from another pod.
    let since = until - SignedDuration::from_hours(1);
    let words = logs::arguments(Query { since: Some(since), until: Some(until), tail: Some(lines) });
    let text = kubectl.sidecar(pod, &words.iter().map(String::as_str).collect::<Vec<_>>())?;
    let mut shown = Vec::new();
    logs::read_records(text.as_bytes(), |record| {
        shown.push(LogStyle::default().format(&record));
        Ok(())
    })?;
    Ok(shown)
}
