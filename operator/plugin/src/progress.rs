//! Shows what a command is waiting for, and the progress of a copy.
//!
//! In a terminal, each activity is one line that is updated in place and disappears when the activity ends. Without a
//! terminal, each distinct step is printed once. `adopt` does its work in a background process, which [`relay`]
//! connects to the user's terminal.

pub(crate) mod relay;

use std::collections::BTreeSet;
use std::env;
use std::io::{self, IsTerminal as _};
use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use indicatif::{MultiProgress, ProgressBar, ProgressDrawTarget, ProgressFinish, ProgressStyle};

use crate::output;

/// The prefix of each line that describes a wait.
const WAITING: &str = "waiting: ";
const REDRAW_INTERVAL: Duration = Duration::from_millis(250);

const WAIT_TEMPLATE: &str = "{msg} ({elapsed})";
const COPY_TEMPLATE: &str = "{msg}: {binary_bytes}, {binary_bytes_per_sec}";
const SIZED_COPY_TEMPLATE: &str = "{msg}: {binary_bytes} of {binary_total_bytes}, {binary_bytes_per_sec}, {eta} left";

static SCREEN: LazyLock<MultiProgress> = LazyLock::new(|| {
    let target = if has_terminal() { ProgressDrawTarget::stderr() } else { ProgressDrawTarget::hidden() };
    MultiProgress::with_draw_target(target)
});

fn has_terminal() -> bool {
    io::stderr().is_terminal() && env::var_os("TERM").is_some_and(|term| term != "dumb")
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Hides the progress lines while other output is written.
pub(crate) fn suspend<T>(write: impl FnOnce() -> T) -> T {
    SCREEN.suspend(write)
}

/// Shows the state of a wait in `line`, creating the progress line if necessary.
pub(crate) fn show_wait(line: &mut Option<ProgressBar>, state: &str) {
    let text = format!("{WAITING}{}", output::line(state));
    print_step(&text);
    line.get_or_insert_with(|| start(WAIT_TEMPLATE, text.clone(), None)).set_message(text);
}

/// Starts the progress line for a copy, which counts the bytes that pass through `wrap_read` or `wrap_write`.
pub(crate) fn copy(text: &str, total_bytes: Option<u64>) -> ProgressBar {
    print_step(&output::line(text));
    check(text, total_bytes)
}

/// Like [`copy`], but prints nothing without a terminal, because verifying a file is not worth a log line.
pub(crate) fn check(text: &str, total_bytes: Option<u64>) -> ProgressBar {
    let template = if total_bytes.is_some() { SIZED_COPY_TEMPLATE } else { COPY_TEMPLATE };
    start(template, output::line(text), total_bytes)
}

/// Starts a progress line, which disappears when its last clone is dropped.
fn start(template: &str, text: String, total_bytes: Option<u64>) -> ProgressBar {
    let style = ProgressStyle::with_template(template).expect("the templates are valid");
    let line = ProgressBar::with_draw_target(total_bytes, ProgressDrawTarget::hidden());
    let line = SCREEN.add(line.with_style(style).with_message(text).with_finish(ProgressFinish::AndClear));
    if has_terminal() {
        line.enable_steady_tick(REDRAW_INTERVAL);
    }
    relay::register(&line);
    line
}

fn print_step(text: &str) {
    static PRINTED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    if !has_terminal() && lock(&PRINTED).insert(text.into()) {
        output::note(text);
    }
}
