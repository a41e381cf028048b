//! Measures the disk space of the data directory. A network volume can hang, so requests never wait for a measurement.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use sidecar_util::http::DiskStatus;

const INTERVAL: Duration = Duration::from_mins(1);

pub(crate) struct Disk {
    directory: PathBuf,
    state: Mutex<State>,
}

struct State {
    last: Option<DiskStatus>,
    /// When the next measurement is due. `None` while a measurement is running.
    due: Option<Instant>,
}

impl Disk {
    pub(crate) fn new(directory: PathBuf) -> Arc<Self> {
        Arc::new(Self { directory, state: Mutex::new(State { last: None, due: Some(Instant::now()) }) })
    }

    /// Returns the last measurement, and starts the next one if it is due.
    pub(crate) fn status(self: &Arc<Self>) -> Option<DiskStatus> {
        let mut state = self.state.lock();
        if state.due.take_if(|due| *due <= Instant::now()).is_some() {
            let disk = Arc::clone(self);
            tokio::task::spawn_blocking(move || disk.measure());
        }
        state.last
    }

    fn measure(&self) {
        let last = rustix::fs::statvfs(&self.directory).ok().map(|volume| DiskStatus {
            used_bytes: volume.f_blocks.saturating_sub(volume.f_bfree).saturating_mul(volume.f_frsize),
            free_bytes: volume.f_bavail.saturating_mul(volume.f_frsize),
        });
        *self.state.lock() = State { last, due: Some(Instant::now() + INTERVAL) };
    }
}
