//! Checks that the old validator can start again, and that it keeps running afterwards.
//!
//! pm2 and Docker report a process as "online" or "running" as soon as it exists, even if it crashes a second later.

use std::thread;

use anyhow::{Result, bail};
use jiff::{SignedDuration, Timestamp};

use super::record::Migration;
use crate::cluster::wait::Pacer;
use crate::output;

/// How long the old validator must run before a revert counts as successful.
const STABLE_AFTER: SignedDuration = SignedDuration::from_mins(1);
/// How long the old validator may keep crashing after a revert has started it, for example because its database is
/// still starting.
const CRASHES_MAX: SignedDuration = SignedDuration::from_mins(1);
/// How many lines of each log are shown after a crash.
pub(super) const LOG_LINES: usize = 15;

/// The state of the old validator, as reported by pm2 or Docker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Run {
    /// Its process has been running since this time.
    Since(Timestamp),
    /// It has exited by itself with code 0, as some validators do after each round.
    Completed,
    Restarting,
    /// It has crashed, and is not restarted.
    Failed,
}

/// Describes each file that the old validator needs in order to start and that no longer exists.
pub(super) fn missing(record: &Migration) -> Vec<String> {
    let mut needed = record.old.required_files(record.name());
    if let Some(file) = &record.hotkey_file {
        needed.insert(0, ("hotkey file", file.clone()));
    }
    let absent = needed.into_iter().filter(|(_, path)| matches!(path.try_exists(), Ok(false)));
    absent.map(|(what, path)| format!("its {what} `{}` no longer exists", path.display())).collect()
}

/// Waits until the old validator, started at `started`, has run for a minute or exited normally. If it crashes instead,
/// shows the end of its log and fails.
pub(super) fn confirm(record: &Migration, started: Timestamp) -> Result<()> {
    let name = record.name();
    let mut pacer = Pacer::default();
    loop {
        // Treat an error from pm2 or Docker as a restart, so that a brief outage is tolerated until the time limit.
        let run = record.old.run(name, started).unwrap_or(Run::Restarting);
        match has_succeeded(run, started, Timestamp::now()) {
            Some(true) => return Ok(()),
            Some(false) => break,
            None => thread::sleep(pacer.pause_for(format!("for {name} to run for a minute"))),
        }
    }

    if let Ok(log) = record.old.log(name) {
        output::note(&format!(
            "Last lines of the log of {}:\n{}",
            output::line(name),
            output::without_colours(log.trim_end())
        ));
    }
    bail!("{name} crashes after its start")
}

/// Returns whether the start has succeeded, or `None` if it is too early to tell.
fn has_succeeded(run: Run, started: Timestamp, now: Timestamp) -> Option<bool> {
    let last_chance = started + CRASHES_MAX;
    match run {
        Run::Completed => Some(true),
        Run::Since(start) if now.duration_since(start) >= STABLE_AFTER => Some(true),
        Run::Since(start) if start < last_chance => None,
        Run::Restarting if now < last_chance => None,
        Run::Since(_) | Run::Restarting | Run::Failed => Some(false),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_minute_without_a_crash_or_a_clean_exit_is_a_success() {
        let at = |second| Timestamp::from_second(second).unwrap();
        for (run, now, expected) in [
            (Run::Since(at(0)), 59, None),
            (Run::Since(at(0)), 60, Some(true)),
            (Run::Since(at(50)), 109, None),
            (Run::Since(at(50)), 110, Some(true)),
            (Run::Since(at(61)), 62, Some(false)),
            (Run::Restarting, 30, None),
            (Run::Restarting, 60, Some(false)),
            (Run::Failed, 1, Some(false)),
            (Run::Completed, 1, Some(true)),
        ] {
            assert_eq!(has_succeeded(run, at(0), at(now)), expected, "{run:?} at {now}");
        }
    }
}
