//! Reads the log of a workload's container.

use std::io::{BufRead as _, BufReader, Read as _};
use std::process::Stdio;

use anyhow::{Context as _, Result, anyhow, ensure};

use crate::cluster::kubectl::Kubectl;
use crate::cluster::workload::Workload;
use crate::output::{self, own_errors};

/// The maximum length of a log line. Longer lines are split, because a progress bar may never end its line.
const LINE_BYTES_MAX: u64 = 64 << 10;

/// Returns the program's last log lines, for the dashboard.
pub(crate) fn last(kubectl: &Kubectl, workload: &Workload, tail: u32) -> Result<Vec<String>> {
    let mut lines = Vec::new();
    stream(kubectl, workload, None, &[format!("--tail={tail}")], |line| {
        if lines.len() < tail as usize {
            lines.push(plain(line));
        }
        Ok(())
    })?;
    Ok(lines)
}

/// Removes colours from a log line and escapes its control characters, so that it cannot control the terminal.
pub(crate) fn plain(line: &str) -> String {
    // A progress bar redraws its line after a carriage return. Keep only the last state, as a terminal would.
    let last_state = line.rsplit('\r').next().unwrap_or(line);
    output::line(&output::without_colours(last_state).replace('\t', "    "))
}

/// Passes each line of `kubectl logs` to `each`. Only `each` can cause an [`std::io::Error`], which lets callers tell a
/// closed output from a kubectl failure.
pub(crate) fn stream(
    kubectl: &Kubectl,
    workload: &Workload,
    container: Option<&str>,
    flags: &[String],
    mut each: impl FnMut(&str) -> Result<()>,
) -> Result<()> {
    let pod = workload.pod().context(
        "the validator or miner has no pod: `kubectl mycelium why` shows the cause, \
         and --failed prints the log of the last failed pod",
    )?;
    let program = workload.spec["sidecar"]["containers"][0]
        .as_str()
        .or(workload.spec["template"]["spec"]["containers"][0]["name"].as_str());
    let mut command = kubectl.command(&["logs", &format!("pod/{pod}")]);
    command.args(flags).args(container.or(program).map(|name| format!("--container={name}")));
    let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    let mut child =
        child.map_err(|error| anyhow!("cannot run kubectl: install it, and add its directory to PATH: {error}"))?;

    let mut reader = BufReader::new(child.stdout.take().expect("the output is piped"));
    let mut line = Vec::new();
    while reader.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut line).is_ok_and(|bytes| bytes > 0) {
        if let Err(error) = each(String::from_utf8_lossy(&line).trim_end_matches(['\n', '\r'])) {
            child.kill().and_then(|()| child.wait()).ok();
            return Err(error);
        }
        line.clear();
    }
    let end = child.wait_with_output().map_err(|error| anyhow!("cannot wait for kubectl: {error}"))?;
    ensure!(end.status.success(), "{}", own_errors(&end.stderr));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_keeps_its_text_and_loses_its_control_over_the_terminal() {
        assert_eq!(plain("10%\r\x1b[32m90%\x1b[0m\tdone \x1b]0;title\x07\x08"), r"90%    done \u{8}");
    }
}
