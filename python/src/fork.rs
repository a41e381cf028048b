//! Pauses the tokio runtime's threads while the process forks.
//!
//! A child process inherits all memory, but only the thread that forked, so a lock that another thread held stays
//! locked forever. In addition, `parking_lot` keeps a global table of waiting threads, which points into their memory.
//! If the child starts a thread, it reuses that memory and crashes. tokio's threads wait in this table, because a
//! Substrate dependency enables tokio's `parking_lot` feature.
//!
//! A fork therefore waits until every worker is between two tasks and blocked on a `std` lock, and until the runtime's
//! other threads have exited.

use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tokio::runtime::{Builder, Runtime};

/// Longest delay of a fork. Only a thread that runs slow Python code, or waits for a name server, needs that long.
const DELAY_MAX: Duration = Duration::from_secs(1);

/// The threads of one runtime. A child never uses the value of its parent.
#[derive(Default)]
pub(crate) struct Threads {
    counts: Mutex<Counts>,
    changed: Condvar,
}

#[derive(Default)]
struct Counts {
    /// Workers, and threads for blocking work.
    alive: usize,
    halted: usize,
    /// Forks in progress.
    forks: usize,
}

impl Threads {
    /// Counts the threads of a new runtime.
    pub(crate) fn follow(self: &Arc<Self>, builder: &mut Builder) {
        let (starting, stopping) = (self.clone(), self.clone());
        // `on_thread_start` would miss a thread that exists but has not run yet.
        builder.thread_name_fn(move || {
            starting.update(|counts| counts.alive += 1);
            "mycelium".to_owned()
        });
        builder.on_thread_stop(move || stopping.update(|counts| counts.alive -= 1));
        // A thread for blocking work ends with that work.
        builder.thread_keep_alive(Duration::ZERO);
    }

    /// Returns when a fork is safe. [`Self::resume`] must follow.
    pub(crate) fn halt(self: &Arc<Self>, runtime: &Runtime) {
        let deadline = Instant::now() + DELAY_MAX;
        let wait_until = |is_reached: &dyn Fn(&Counts) -> bool| {
            let left = deadline.saturating_duration_since(Instant::now());
            drop(self.changed.wait_timeout_while(self.counts(), left, |counts| !is_reached(counts)));
        };
        self.update(|counts| counts.forks += 1);
        // One after the other, so that no worker takes two of these tasks.
        for workers in 1..=runtime.metrics().num_workers() {
            let threads = self.clone();
            runtime.spawn(async move { threads.wait_for_forks() });
            wait_until(&|counts| counts.halted >= workers);
        }
        wait_until(&|counts| counts.halted == counts.alive);
    }

    pub(crate) fn resume(&self) {
        // Another thread may have created the runtime during the fork.
        self.update(|counts| counts.forks = counts.forks.saturating_sub(1));
    }

    fn wait_for_forks(&self) {
        let mut counts = self.counts();
        counts.halted += 1;
        self.changed.notify_all();
        let resumed = self.changed.wait_while(counts, |counts| counts.forks > 0);
        resumed.unwrap_or_else(PoisonError::into_inner).halted -= 1;
    }

    fn update(&self, change: impl FnOnce(&mut Counts)) {
        change(&mut self.counts());
        self.changed.notify_all();
    }

    fn counts(&self) -> MutexGuard<'_, Counts> {
        self.counts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
