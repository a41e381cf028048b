//! The loop that commands use to wait for their result.

use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use indicatif::ProgressBar;
use jiff::SignedDuration;

use crate::{output, progress};

/// The initial pause between checks. Each check starts kubectl, so the pause grows while nothing changes.
pub(crate) const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(8);

/// The default timeout for updates. It is long because an update may first have to download several gigabytes.
pub(crate) const UPDATE_TIMEOUT: &str = "2h";

/// The result of one check.
pub(crate) enum Progress<T> {
    Done(T),
    /// A description of what the command is waiting for.
    Pending(String),
}

/// The flags of a command whose work continues in the cluster.
#[derive(clap::Args)]
pub(crate) struct Wait {
    /// Wait for the operation to finish. With --wait=false, return as soon as it has been requested.
    #[arg(long = "wait", value_name = "BOOL", default_value_t = true, action = clap::ArgAction::Set)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) is_on: bool,
    #[command(flatten)]
    pub(crate) timeout: Timeout,
}

#[derive(clap::Args)]
pub(crate) struct Timeout {
    /// How long to wait before failing, such as `90s` or `1h30m`. 0 disables the timeout.
    #[arg(id = "timeout", long, value_name = "DURATION", default_value = "10m", value_parser = parse)]
    limit: Duration,
}

pub(crate) fn parse(text: &str) -> Result<Duration, &'static str> {
    let parsed = if text == "0" { Some(SignedDuration::ZERO) } else { text.parse().ok() };
    parsed.and_then(|time| time.try_into().ok()).ok_or("enter a time with its unit, such as 90s, 10m or 1h30m")
}

/// Paces a polling loop: shows each new progress message, and lengthens the pause between checks while the message
/// stays the same.
#[derive(Default)]
pub(crate) struct Pacer {
    shown: Option<String>,
    line: Option<ProgressBar>,
    pause: Duration,
}

impl Pacer {
    pub(crate) fn pause_for(&mut self, state: String) -> Duration {
        if self.shown.as_ref() == Some(&state) {
            self.pause = PAUSE_MAX.min(self.pause + self.pause / 8);
        } else {
            progress::show_wait(&mut self.line, &state);
            self.shown = Some(state);
            self.pause = PAUSE_MIN;
        }
        self.pause
    }
}

impl<T> Progress<T> {
    /// Prefixes a pending message with the workload's name, unless the message already contains it.
    pub(crate) fn of(self, subject: &str) -> Self {
        match self {
            Self::Pending(state) if !state.contains(subject) => Self::Pending(format!("{subject}: {state}")),
            other => other,
        }
    }
}

impl Timeout {
    pub(crate) const fn new(limit: Duration) -> Self {
        Self { limit }
    }

    /// Repeats an action until it succeeds.
    pub(crate) fn retry<T>(&self, mut action: impl FnMut() -> Result<T>) -> Result<T> {
        self.until(|| Ok(action().map_or_else(|error| Progress::Pending(format!("{error:#}")), Progress::Done)))
    }

    /// Repeats `check` until it is done or fails, and shows each new state.
    pub(crate) fn until<T>(&self, check: impl FnMut() -> Result<Progress<T>>) -> Result<T> {
        self.until_with_pauses(check, |pause, left| std::thread::sleep(pause.min(left)))
    }

    /// Like [`Self::until`], but `pause` waits between two checks. It receives the usual pause and the time left.
    pub(crate) fn until_with_pauses<T>(
        &self,
        mut check: impl FnMut() -> Result<Progress<T>>,
        mut pause: impl FnMut(Duration, Duration),
    ) -> Result<T> {
        let begun = Instant::now();
        let mut pacer = Pacer::default();
        loop {
            let state = match check()? {
                Progress::Done(result) => return Ok(result),
                Progress::Pending(state) => state,
            };
            let left = if self.limit.is_zero() { Duration::MAX } else { self.limit.saturating_sub(begun.elapsed()) };
            if left.is_zero() {
                bail!("no result after {}: {state}", output::duration(self.limit.as_secs()));
            }
            pause(pacer.pause_for(state), left);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_have_the_form_of_kubectl() {
        assert_eq!(["0", "90s", "1h30m"].map(|text| parse(text).unwrap().as_secs()), [0, 90, 5400]);
        assert!(["", "10", "-5s", "soon"].into_iter().all(|text| parse(text).is_err()));
    }

    #[test]
    fn timeout_names_the_last_state() {
        let timeout = Timeout { limit: Duration::from_millis(1) };
        let error = timeout.until::<()>(|| Ok(Progress::Pending("the group needs the vote".into()))).unwrap_err();
        assert!(error.to_string().ends_with("the group needs the vote"));
    }
}
