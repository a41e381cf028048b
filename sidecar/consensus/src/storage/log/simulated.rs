//! A disk whose flushes take time on the paused clock of a test. Outside tests, it does nothing.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

#[derive(Debug, Default)]
pub(crate) struct SimulatedDisk {
    flush_ms: AtomicU64,
    /// The rest of the flush in progress.
    left_ms: AtomicU64,
}

impl SimulatedDisk {
    /// Zero ends the simulation.
    pub(crate) fn set_flush_time(&self, time: Duration) {
        self.flush_ms.store(u64::try_from(time.as_millis()).unwrap_or(u64::MAX), SeqCst);
    }

    /// Lets a millisecond pass.
    pub(crate) fn tick(&self) {
        let _ = self.left_ms.try_update(SeqCst, SeqCst, |left| left.checked_sub(1));
    }

    pub(super) fn waits_for_clock(&self) -> bool {
        self.left_ms.load(SeqCst) > 0
    }

    /// Blocks for the simulated time of a flush, and returns it.
    pub(super) fn flush(&self) -> Option<Duration> {
        let flush_ms = self.flush_ms.load(SeqCst);
        if flush_ms == 0 {
            return None;
        }
        self.left_ms.store(flush_ms, SeqCst);
        while self.waits_for_clock() && self.flush_ms.load(SeqCst) > 0 {
            std::thread::sleep(Duration::from_micros(100));
        }
        Some(Duration::from_millis(flush_ms))
    }
}
