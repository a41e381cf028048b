//! Reads the state and logs of a pm2 app that a revert has started.

use std::fs::File;
use std::io::{Read as _, Seek as _, SeekFrom};
use std::path::Path;

use anyhow::{Context as _, Result};
use jiff::Timestamp;
use serde_json::Value;

use super::{home, list, name};
use crate::migrate::adopt::restart::{LOG_LINES, Run};

/// How much to read from the end of a log, which can be gigabytes in size.
const TAIL_BYTES: u64 = 64 << 10;

fn find(app: &str) -> Result<Value> {
    list()?.into_iter().find(|entry| name(entry) == app).with_context(|| format!("pm2 has no app `{app}`"))
}

/// Returns whether the app is running, has exited normally, is being restarted, or has failed.
pub(in crate::migrate::adopt) fn run(app: &str) -> Result<Run> {
    let entry = find(app)?;
    let definition = &entry["pm2_env"];
    let daemon_log = tail(&home()?.join("pm2.log")).unwrap_or_default();
    if definition["exit_code"] == 0 && !was_killed(&daemon_log, app, &entry["pm_id"].to_string()) {
        return Ok(Run::Completed);
    }

    let has_process = entry["pid"].as_u64().is_some_and(|pid| pid > 0);
    Ok(match definition["status"].as_str() {
        Some("online") if has_process => {
            let started = definition["pm_uptime"].as_i64().context("the app has no start time")?;
            Run::Since(Timestamp::from_millisecond(started)?)
        }
        Some("errored") => Run::Failed,
        _ => Run::Restarting,
    })
}

/// Returns whether the app's last exit was caused by a signal or by pm2 stopping it.
///
/// pm2 also records exit code 0 after a signal, such as a segmentation fault or an updater's `pm2 restart`. Only the
/// daemon's log distinguishes those from a normal exit, which it logs with `SIGINT`.
fn was_killed(daemon_log: &str, app: &str, id: &str) -> bool {
    let exit = format!("App [{app}:{id}] exited with code");
    let stop = format!("Stopping app:{app} id:{id}");
    let newest_first = daemon_log.lines().rev().filter(|line| line.contains(&exit) || line.ends_with(&stop));
    let mut events = newest_first.skip_while(|line| line.ends_with(&stop));

    let Some(last_exit) = events.next() else { return false };
    if !last_exit.ends_with("[0] via signal [SIGINT]") {
        return true;
    }
    let event_before = events.next();
    event_before.is_some_and(|line| line.ends_with(&stop))
}

/// Returns the last lines of the app's stdout log, followed by those of its stderr log.
pub(in crate::migrate::adopt) fn log(app: &str) -> Result<String> {
    let entry = find(app)?;
    let mut files: Vec<_> =
        ["pm_out_log_path", "pm_err_log_path"].iter().filter_map(|field| entry["pm2_env"][field].as_str()).collect();
    files.dedup();

    let mut result = Vec::new();
    for file in files {
        let Ok(text) = tail(Path::new(file)) else { continue };
        let lines: Vec<_> = text.lines().map(String::from).collect();
        result.extend_from_slice(&lines[lines.len().saturating_sub(LOG_LINES)..]);
    }
    Ok(result.join("\n"))
}

fn tail(path: &Path) -> Result<String> {
    let mut file = File::open(path)?;
    let mut bytes = Vec::new();
    file.seek(SeekFrom::Start(file.metadata()?.len().saturating_sub(TAIL_BYTES)))?;
    file.take(TAIL_BYTES).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exit_code_0_after_a_signal_is_no_normal_exit() {
        let exit = |signal: &str| format!("PM2 log: App [sn7:3] exited with code [0] via signal [{signal}]\n");
        let stop = |id: &str| format!("PM2 log: Stopping app:sn7 id:{id}\n");
        for (log, expected) in [
            (exit("SIGINT"), false),
            (exit("SIGSEGV"), true),
            (stop("3") + &exit("SIGINT"), true),
            (stop("31") + &exit("SIGINT"), false),
            (stop("3") + &exit("SIGINT") + &exit("SIGINT"), false),
        ] {
            assert_eq!(was_killed(&log, "sn7", "3"), expected, "{log}");
        }
    }
}
