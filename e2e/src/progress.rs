//! Progress output: one line per step, with its name, current action and duration.
//!
//! On a terminal, the line of the running step is updated in place. Otherwise a new line appears every 20 seconds, so
//! that logs stay short but still show that the program is working.

use std::{
    fmt::Write as _,
    io::{IsTerminal as _, Write as _},
    sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc},
    thread,
    time::{Duration, Instant},
};

use anyhow::Result;

/// Intervals between updates on a terminal and in a log.
const TERMINAL_PACE: Duration = Duration::from_millis(250);
const LOG_PACE: Duration = Duration::from_secs(20);

/// The steps of one run.
pub struct Progress {
    started: Instant,
    terminal: bool,
    steps: Mutex<Vec<Finished>>,
}

/// A finished step.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the field names are clear")]
pub struct Finished {
    pub name: String,
    pub took: Duration,
    pub outcome: Outcome,
}

/// Result of a step, with a short description.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The step changed nothing: it found its result, or only waited for it.
    Unchanged(String),
    /// The step created, started or repaired something.
    Changed(String),
}

/// The running step. Its work reports progress and result here.
pub struct Step {
    shared: Arc<Mutex<StepState>>,
}

#[derive(Default)]
struct StepState {
    message: String,
    outcome: Option<Outcome>,
}

impl Step {
    /// Shows the current action.
    pub fn say(&self, message: impl Into<String>) {
        self.state().message = message.into();
    }

    /// Reports that the step changed nothing.
    pub fn unchanged(&self, text: impl Into<String>) {
        self.state().outcome = Some(Outcome::Unchanged(text.into()));
    }

    /// Reports that the step changed something.
    pub fn changed(&self, text: impl Into<String>) {
        self.state().outcome = Some(Outcome::Changed(text.into()));
    }

    fn state(&self) -> MutexGuard<'_, StepState> {
        locked(&self.shared)
    }
}

impl Default for Progress {
    fn default() -> Self {
        Self::new()
    }
}

impl Progress {
    /// Starts a new run and its clock.
    pub fn new() -> Self {
        Self { started: Instant::now(), terminal: std::io::stderr().is_terminal(), steps: Mutex::default() }
    }

    /// Continues a run whose first step another program has done.
    pub fn after(name: &str, took: Duration) -> Self {
        let mut progress = Self::new();
        progress.started = progress.started.checked_sub(took).unwrap_or(progress.started);
        locked(&progress.steps).push(Finished {
            name: name.to_owned(),
            took,
            outcome: Outcome::Unchanged("done".to_owned()),
        });
        progress
    }

    /// Runs one step and shows its progress. A step that reports no result counts as changed.
    pub fn step<T>(&self, name: &str, work: impl FnOnce(&Step) -> Result<T>) -> Result<T> {
        let begun = Instant::now();
        let step = Step { shared: Arc::default() };
        let (finished, ticks) = mpsc::channel::<()>();
        let painter = self.painter(name, begun, Arc::clone(&step.shared), ticks);
        let result = work(&step);
        drop(finished);
        // The painter only prints, so its failure does not affect the result.
        let _ = painter.join();
        let took = begun.elapsed();
        let outcome = step.state().outcome.take().unwrap_or_else(|| Outcome::Changed("done".to_owned()));
        match &result {
            Ok(_) => {
                self.print(&line(self.started.elapsed(), name, took, describe(&outcome)));
                locked(&self.steps).push(Finished { name: name.to_owned(), took, outcome });
            }
            Err(_) => self.print(&line(self.started.elapsed(), name, took, "failed")),
        }
        result
    }

    /// Prints a line between the steps.
    pub fn note(&self, text: &str) {
        self.print(text);
    }

    /// The steps that changed something.
    pub fn changes(&self) -> Vec<Finished> {
        let steps = locked(&self.steps);
        steps.iter().filter(|step| matches!(step.outcome, Outcome::Changed(_))).cloned().collect()
    }

    /// Durations of all steps, one per line, and the total time.
    pub fn summary(&self) -> String {
        let steps = locked(&self.steps);
        let mut text = String::from("Times:\n");
        for step in steps.iter() {
            let _ = writeln!(text, "  {:>8}  {:<28} {}", seconds(step.took), step.name, describe(&step.outcome));
        }
        let _ = writeln!(text, "  {:>8}  total", seconds(self.started.elapsed()));
        text
    }

    fn painter(
        &self,
        name: &str,
        begun: Instant,
        state: Arc<Mutex<StepState>>,
        ticks: mpsc::Receiver<()>,
    ) -> thread::JoinHandle<()> {
        let (name, terminal, started) = (name.to_owned(), self.terminal, self.started);
        thread::spawn(move || {
            let pace = if terminal { TERMINAL_PACE } else { LOG_PACE };
            while ticks.recv_timeout(pace) == Err(mpsc::RecvTimeoutError::Timeout) {
                let message = locked(&state).message.clone();
                let text = line(started.elapsed(), &name, begun.elapsed(), &message);
                let _ = if terminal {
                    write!(std::io::stderr(), "\r\x1b[2K{}", text.chars().take(150).collect::<String>())
                } else {
                    writeln!(std::io::stderr(), "{text}")
                };
            }
        })
    }

    fn print(&self, text: &str) {
        let start = if self.terminal { "\r\x1b[2K" } else { "" };
        // The run must continue if the terminal is closed.
        let _ = writeln!(std::io::stderr(), "{start}{text}");
    }
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // The state of a step that panicked is still usable.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn describe(outcome: &Outcome) -> &str {
    match outcome {
        Outcome::Unchanged(text) | Outcome::Changed(text) => text,
    }
}

fn line(since_start: Duration, name: &str, took: Duration, message: &str) -> String {
    let clock = since_start.as_secs();
    let colon = if message.is_empty() { "" } else { ": " };
    format!("[{:02}:{:02}] {name}{colon}{message} ({})", clock / 60, clock % 60, seconds(took))
}

/// Formats a duration: tenths of a second below one minute, then minutes and seconds.
pub fn seconds(duration: Duration) -> String {
    if duration < Duration::from_mins(1) {
        format!("{:.1} s", duration.as_secs_f64())
    } else {
        format!("{} m {:02} s", duration.as_secs() / 60, duration.as_secs() % 60)
    }
}

/// Formats a number of bytes in megabytes, rounded up to tenths.
pub fn megabytes(bytes: u64) -> String {
    let tenths = bytes.div_ceil(100_000);
    format!("{}.{} MB", tenths / 10, tenths % 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_contains_time_name_message_and_duration() {
        let text = line(Duration::from_secs(75), "programs", Duration::from_secs(63), "12 of 30 packages");
        assert_eq!(text, "[01:15] programs: 12 of 30 packages (1 m 03 s)");
        assert_eq!(line(Duration::ZERO, "etcd", Duration::from_millis(140), ""), "[00:00] etcd (0.1 s)");
    }

    #[test]
    fn changes_contain_only_changed_steps() {
        let progress = Progress::new();
        progress
            .step("one", |step| {
                step.unchanged("already running");
                Ok(())
            })
            .unwrap();
        progress
            .step("two", |step| {
                step.changed("started");
                Ok(())
            })
            .unwrap();
        progress.step("three", |_| Ok(())).unwrap();
        progress.step("four", |_| anyhow::Result::<()>::Err(anyhow::anyhow!("no"))).unwrap_err();
        let names: Vec<_> = progress.changes().into_iter().map(|step| step.name).collect();
        assert_eq!(names, ["two", "three"]);
        assert!(progress.summary().contains(" already running\n"), "{}", progress.summary());
    }

    #[test]
    fn build_of_another_program_is_shown_as_done() {
        let summary = Progress::after("build", Duration::from_secs(90)).summary();
        let words: Vec<&str> = summary.lines().nth(1).unwrap().split_whitespace().collect();
        assert_eq!(words, ["1", "m", "30", "s", "build", "done"]);
    }

    #[test]
    fn sizes_are_rounded_up_to_tenths() {
        assert_eq!(megabytes(1), "0.1 MB");
        assert_eq!(megabytes(29_940_000), "30.0 MB");
    }
}
