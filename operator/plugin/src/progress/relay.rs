//! Passes the newest progress line of a background process, through a small file, to the command that follows it.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::thread;

use indicatif::{ProgressBar, WeakProgressBar};
use serde::{Deserialize, Serialize};

use super::{REDRAW_INTERVAL, WAIT_TEMPLATE, WAITING, has_terminal, lock};
use crate::output;

/// This process's progress lines, oldest first.
static LINES: Mutex<Vec<WeakProgressBar>> = Mutex::new(Vec::new());

#[derive(PartialEq, Serialize, Deserialize)]
struct Snapshot {
    text: String,
    bytes: u64,
    total_bytes: Option<u64>,
}

impl Snapshot {
    fn of(line: &ProgressBar) -> Self {
        Self { text: line.message(), bytes: line.position(), total_bytes: line.length() }
    }
}

pub(super) fn register(line: &ProgressBar) {
    let mut lines = lock(&LINES);
    lines.retain(|line| line.upgrade().is_some());
    lines.push(line.downgrade());
}

/// Starts a thread that writes the newest progress line to `file` until this process exits.
pub(crate) fn publish(file: PathBuf) {
    thread::spawn(move || {
        let mut written = String::new();
        loop {
            let newest = lock(&LINES).iter().rev().find_map(WeakProgressBar::upgrade).map(|line| Snapshot::of(&line));
            let json = serde_json::json!(newest).to_string();
            // Ignore errors: a full disk must not stop the work, and the steps are also in the log.
            if json != written && fs::write(&file, &json).is_ok() {
                written = json;
            }
            thread::sleep(REDRAW_INTERVAL);
        }
    });
}

/// Shows the log and the progress of another process.
#[derive(Default)]
pub(crate) struct Follower {
    line: Option<ProgressBar>,
}

impl Follower {
    pub(crate) fn print_log(text: &str) {
        // A terminal shows the waits in the progress line instead.
        for line in text.lines().filter(|line| !(has_terminal() && line.starts_with(WAITING))) {
            output::note(line);
        }
    }

    /// Updates the progress line from the file that [`publish`] writes.
    pub(crate) fn update(&mut self, file: &Path) {
        // The file is empty for a moment whenever it is written.
        let Ok(newest) = serde_json::from_slice::<Option<Snapshot>>(&fs::read(file).unwrap_or_default()) else {
            return;
        };
        let Some(Snapshot { text, bytes, total_bytes }) = newest else {
            self.line = None;
            return;
        };
        let is_wait = text.starts_with(WAITING);
        self.line.take_if(|line| line.message() != text && !(is_wait && line.message().starts_with(WAITING)));
        let start =
            || if is_wait { super::start(WAIT_TEMPLATE, text.clone(), None) } else { super::check(&text, total_bytes) };
        let line = self.line.get_or_insert_with(start);
        line.set_message(text);
        line.set_position(bytes);
    }
}
