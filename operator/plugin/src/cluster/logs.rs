//! Reads a container's log from Kubernetes, and the log archive from a sidecar.
//!
//! Only the callbacks can cause an [`std::io::Error`], which lets callers tell a closed output from a kubectl failure.

use std::io::{BufRead, BufReader};
use std::process::{ChildStdout, Command, Stdio};

use anyhow::{Result, anyhow, ensure};
use sidecar_data::log::{Kind, Line, Position, Query, Record, Splitter};

use crate::cluster::kubectl::Kubectl;
use crate::output::own_errors;

const BUFFER_BYTES: usize = 64 << 10;

/// Passes the lines of `kubectl logs` to `each`, as many at a time as have arrived.
pub(crate) fn live(
    kubectl: &Kubectl,
    (pod, container): (&str, &str),
    flags: &[String],
    mut each: impl FnMut(Vec<Line>) -> Result<()>,
) -> Result<()> {
    let mut command = kubectl.command(&["logs", &format!("pod/{pod}"), "--container", container, "--timestamps"]);
    command.args(flags);
    let mut splitter = Splitter::default();
    read_output(command, |output| {
        while let Ok(chunk) = output.fill_buf()
            && !chunk.is_empty()
        {
            let (lines, length) = (splitter.push(chunk), chunk.len());
            output.consume(length);
            each(lines)?;
        }
        Ok(())
    })?;
    each(Vec::from_iter(splitter.finish()))
}

/// A part of the archive was passed on, and the rest is missing.
#[derive(Debug, thiserror::Error)]
#[error("the connection broke while the archive was being read: repeat the command")]
pub(crate) struct CutOff;

/// Passes the output and notes of a sidecar's archive to `each`, and returns where the archive ends.
pub(crate) fn archived(
    kubectl: &Kubectl,
    pod: &str,
    query: Query,
    each: impl FnMut(Record<'_>) -> Result<()>,
) -> Result<Position> {
    let mut command =
        kubectl.command(&["exec", &format!("pod/{pod}"), "--container=sidecar", "--", "mycelium-sidecar"]);
    command.args(arguments(query));
    read_output(command, |output| read_records(output, each))
}

/// Like [`archived`], for the output of a query. A complete output is empty or ends with the position.
pub(crate) fn read_records(output: impl BufRead, mut each: impl FnMut(Record<'_>) -> Result<()>) -> Result<Position> {
    let mut position = Position::default();
    let mut is_complete = true;
    for line in output.split(b'\n').map_while(Result::ok) {
        let Some(record) = Record::parse(&line) else { continue };
        is_complete = matches!(record.kind, Kind::Position | Kind::Complete);
        if is_complete {
            position.apply(&record);
        } else {
            each(record)?;
        }
    }
    ensure!(is_complete, CutOff);
    Ok(position)
}

/// Returns the arguments of `mycelium-sidecar` that run a query.
pub(crate) fn arguments(query: Query) -> Vec<String> {
    let mut words = vec!["logs".to_owned()];
    words.extend(query.since.map(|time| format!("--since={time}")));
    words.extend(query.until.map(|time| format!("--until={time}")));
    words.extend(query.tail.map(|lines| format!("--tail={lines}")));
    words
}

fn read_output<T>(mut command: Command, read: impl FnOnce(&mut BufReader<ChildStdout>) -> Result<T>) -> Result<T> {
    let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    let mut child =
        child.map_err(|error| anyhow!("cannot run kubectl: install it, and add its directory to PATH: {error}"))?;
    let mut output = BufReader::with_capacity(BUFFER_BYTES, child.stdout.take().expect("the output is piped"));
    let result = read(&mut output).inspect_err(|_| drop(child.kill().and_then(|()| child.wait())))?;
    let end = child.wait_with_output().map_err(|error| anyhow!("cannot wait for kubectl: {error}"))?;
    ensure!(end.status.success(), "{}", own_errors(&end.stderr));
    Ok(result)
}
