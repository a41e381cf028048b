//! The Python side of a watch.
//!
//! A task owns the stream, and collects its changes. Python waits for a change and takes it in two separate calls, so a
//! wait that is interrupted or cancelled loses nothing. However the watch ends, the task ends and releases the stream.

use std::collections::VecDeque;
use std::time::Duration;

use pyo3::prelude::*;
use tokio::sync::watch::{Receiver, Sender};
use tokio::task::AbortHandle;
use tokio::time::{sleep, timeout};

use super::connection::StoreFailure;
use super::failed;
use super::watch::{EventFields, Watch};
use crate::call::Call;
use crate::errors::StoreError;
use crate::runtime::runtime;

/// Size of the unread changes above which the task stops reading. Further changes wait in the store's history.
const UNREAD_BYTES_MAX: usize = 64 * 1024;

/// Reads the changes of keys. Dropping the object ends the watch in the store.
#[pyclass(frozen, module = "mycelium._native")]
pub(crate) struct StoreWatch {
    unread: Sender<Unread>,
    task: AbortHandle,
    /// Id of the process in which the task runs.
    process: u32,
}

/// What the task has received, and Python has not taken yet.
#[derive(Default)]
struct Unread {
    events: VecDeque<EventFields>,
    bytes: usize,
    phase: Phase,
}

#[derive(Default, Clone)]
enum Phase {
    #[default]
    Starting,
    Open,
    /// Python sees the failure after the changes that came before it.
    Failed(StoreFailure),
    /// The watch was closed, or has reached its deadline.
    Ended,
}

#[pymethods]
impl StoreWatch {
    /// Waits until the store has confirmed the watch.
    fn started(&self) -> PyResult<Call> {
        self.until(Duration::MAX, |unread| !matches!(unread.phase, Phase::Starting))
    }

    /// Waits until `take` has a change, or for `timeout` seconds, which may be infinite. Returns false if the watch
    /// has ended.
    fn readable(&self, timeout: f64) -> PyResult<Call> {
        self.until(seconds(timeout), |unread| {
            !unread.events.is_empty() || matches!(unread.phase, Phase::Failed(_) | Phase::Ended)
        })
    }

    /// Removes and returns the oldest unread change, without waiting.
    fn take(&self) -> Option<EventFields> {
        let mut event = None;
        self.unread.send_if_modified(|unread| {
            event = unread.events.pop_front();
            let was_full = unread.bytes > UNREAD_BYTES_MAX;
            unread.bytes -= event.as_ref().map_or(0, size);
            was_full && unread.bytes <= UNREAD_BYTES_MAX
        });
        event
    }

    /// Ends the watch, and the waits of other threads.
    fn close(&self) {
        self.task.abort();
        end(&self.unread);
    }
}

impl StoreWatch {
    /// Starts a watch in the background. It ends after `deadline` seconds, which may be infinite.
    pub(super) fn start(watch: Watch, deadline: f64) -> PyResult<Self> {
        let unread = Sender::new(Unread::default());
        let collected = unread.clone();
        let task = runtime()?.spawn(async move {
            match collect(watch, &collected, seconds(deadline)).await {
                Ok(()) => end(&collected),
                Err(failure) => update(&collected, |unread| unread.phase = Phase::Failed(failure)),
            }
        });
        Ok(Self { unread, task: task.abort_handle(), process: std::process::id() })
    }

    fn until(&self, limit: Duration, is_ready: fn(&Unread) -> bool) -> PyResult<Call> {
        if self.process != std::process::id() {
            return Err(StoreError::new_err(
                "the watch belongs to the parent process: start a new watch in this process",
            ));
        }
        let mut unread = self.unread.subscribe();
        let ready = async move {
            drop(timeout(limit, unread.wait_for(is_ready)).await);
            unread
        };
        Ok(Call::new(ready, |py, unread| is_open(py, &unread)))
    }
}

/// Returns whether more changes can follow, or the failure that has ended the watch.
fn is_open(py: Python<'_>, unread: &Receiver<Unread>) -> PyResult<bool> {
    let phase = {
        let unread = unread.borrow();
        if unread.events.is_empty() { unread.phase.clone() } else { Phase::Open }
    };
    match phase {
        Phase::Starting | Phase::Open => Ok(true),
        Phase::Ended => Ok(false),
        Phase::Failed(failure) => Err(failed(py, failure)),
    }
}

impl Drop for StoreWatch {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Adds the changes of a watch to `unread` until the deadline.
async fn collect(mut watch: Watch, unread: &Sender<Unread>, deadline: Duration) -> Result<(), StoreFailure> {
    // The deadline counts from now, but does not interrupt the start, so that a missing store is still an error.
    let deadline = sleep(deadline);
    watch.open().await?;
    update(unread, |unread| unread.phase = Phase::Open);

    let mut room = unread.subscribe();
    let follow = async {
        loop {
            let events = watch.next().await?;
            update(unread, |unread| {
                unread.bytes += events.iter().map(size).sum::<usize>();
                unread.events.extend(events);
            });
            drop(room.wait_for(|unread| unread.bytes <= UNREAD_BYTES_MAX).await);
        }
    };
    tokio::select! {
        result = follow => result,
        () = deadline => Ok(()),
    }
}

/// Applies a change of the task, unless another thread has just closed the watch.
fn update(unread: &Sender<Unread>, change: impl FnOnce(&mut Unread)) {
    unread.send_modify(|unread| {
        if !matches!(unread.phase, Phase::Ended) {
            change(unread);
        }
    });
}

fn end(unread: &Sender<Unread>) {
    unread.send_replace(Unread { phase: Phase::Ended, ..Unread::default() });
}

fn size((key, value, _): &EventFields) -> usize {
    size_of::<EventFields>() + key.len() + value.as_ref().map_or(0, Vec::len)
}

fn seconds(seconds: f64) -> Duration {
    Duration::try_from_secs_f64(seconds.max(0.0)).unwrap_or(Duration::MAX)
}
