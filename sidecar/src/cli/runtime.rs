//! The Tokio runtimes of the commands.

use std::thread::available_parallelism;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::runtime::{Builder, Runtime};

/// The sidecar needs little CPU time. One thread per core would only cost memory on a large machine.
const WORKER_THREADS_MAX: usize = 4;

/// Runtime for a command with listeners.
pub(super) fn server() -> anyhow::Result<Runtime> {
    raise_file_limit();
    let threads = available_parallelism().map_or(1, usize::from).min(WORKER_THREADS_MAX);
    Ok(Builder::new_multi_thread().worker_threads(threads).enable_all().build()?)
}

/// Runtime for a client command.
pub(super) fn client() -> anyhow::Result<Runtime> {
    Ok(Builder::new_current_thread().enable_all().build()?)
}

/// Each connection needs a file descriptor, and the two listeners accept up to 1024 connections each. The default limit
/// of many machines is 1024.
fn raise_file_limit() {
    /// macOS reports no hard limit, but rejects a limit above this value.
    const OPEN_MAX: u64 = 10_240;
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit { current: limit.maximum.or(limit.current.max(Some(OPEN_MAX))), maximum: limit.maximum };
    // If this fails, the listeners pause when no file descriptor is left. That is no reason to stop.
    let _ = setrlimit(Resource::Nofile, raised);
}
