//! The Tokio runtimes of the commands.

use std::thread::available_parallelism;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::runtime::{Builder, Runtime};

/// Maximum number of Tokio worker threads. The sidecar needs little CPU time, so one thread per core would only waste
/// memory on a large machine.
const WORKER_THREADS_MAX: usize = 4;

/// Builds a multi-threaded runtime for a command that accepts connections, and raises the open file limit.
pub(super) fn server() -> anyhow::Result<Runtime> {
    raise_file_limit();
    let threads = available_parallelism().map_or(1, usize::from).min(WORKER_THREADS_MAX);
    Ok(Builder::new_multi_thread().worker_threads(threads).enable_all().build()?)
}

/// Builds a single-threaded runtime for a client command.
pub(super) fn client() -> anyhow::Result<Runtime> {
    Ok(Builder::new_current_thread().enable_all().build()?)
}

/// Raises the process's limit on open files as far as possible. Many machines default to 1024, but the two API
/// listeners accept up to 1024 connections each.
fn raise_file_limit() {
    /// The limit to use if the system reports no hard limit. macOS reports none, but rejects anything above this value.
    const OPEN_MAX: u64 = 10_240;
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit { current: limit.maximum.or(limit.current.max(Some(OPEN_MAX))), maximum: limit.maximum };
    // If this fails, the listeners pause when no file descriptor is left. That is no reason to stop.
    let _ = setrlimit(Resource::Nofile, raised);
}
