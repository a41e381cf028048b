//! One tokio runtime per process. Python threads wait for its tasks without holding the interpreter lock.

use std::cell::RefCell;
use std::future::Future;
use std::sync::Arc;
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::time::Duration;

use parking_lot::Mutex;
use pyo3::exceptions::PyRuntimeError;
use pyo3::prelude::*;
use pyo3::types::IntoPyDict as _;
use tokio::runtime::{Builder, Runtime};
use tokio::task::AbortHandle;

use crate::exit;
use crate::fork::Threads;

/// Interval between checks for Ctrl-C.
const SIGNAL_CHECK: Duration = Duration::from_millis(100);

/// Number of threads. One keeps the connections alive while the other decodes a large response.
const THREADS: usize = 2;

/// The runtime of one process, with its threads.
struct Pool {
    process: u32,
    runtime: Runtime,
    threads: Arc<Threads>,
}

/// A forked child has no copies of the parent's threads, so it creates its own runtime. It leaks the parent's runtime,
/// because joining missing threads would never return.
static POOL: Mutex<Option<&'static Pool>> = Mutex::new(None);

pub(crate) fn runtime() -> PyResult<&'static Runtime> {
    let process = std::process::id();
    let mut slot = POOL.lock();
    if let Some(pool) = slot.filter(|pool| pool.process == process) {
        return Ok(&pool.runtime);
    }
    let (mut builder, threads) = (Builder::new_multi_thread(), Arc::<Threads>::default());
    threads.follow(&mut builder);
    let runtime = builder.worker_threads(THREADS).enable_all().build()?;
    let pool = &*Box::leak(Box::new(Pool { process, runtime, threads }));
    *slot = Some(pool);
    Ok(&pool.runtime)
}

fn existing_pool() -> Option<&'static Pool> {
    POOL.lock().filter(|pool| pool.process == std::process::id())
}

/// Number of tasks that are running or waiting. Tests read it to find leaks.
#[pyfunction]
pub(crate) fn alive_tasks() -> usize {
    existing_pool().map_or(0, |pool| pool.runtime.metrics().num_alive_tasks())
}

#[pyfunction]
fn halt_threads(py: Python<'_>) {
    if let Some(pool) = existing_pool() {
        // A thread that logs or signs needs the GIL to end.
        exit::detach(py, || pool.threads.halt(&pool.runtime));
    }
}

#[pyfunction]
fn resume_threads() {
    if let Some(pool) = existing_pool() {
        pool.threads.resume();
    }
}

/// Registers the functions for forks.
pub(crate) fn register(py: Python<'_>) -> PyResult<()> {
    let hooks =
        [("before", wrap_pyfunction!(halt_threads, py)?), ("after_in_parent", wrap_pyfunction!(resume_threads, py)?)];
    py.import("os")?.call_method("register_at_fork", (), Some(&hooks.into_py_dict(py)?)).map(drop)
}

thread_local! {
    /// Cancels the calls of this thread, if another thread can request that.
    static CANCELLATION: RefCell<Option<Arc<Mutex<Cancellation>>>> = const { RefCell::new(None) };
}

/// State of a [`CancelToken`].
#[derive(Default)]
struct Cancellation {
    is_cancelled: bool,
    /// The task that the thread waits for.
    task: Option<AbortHandle>,
}

/// Ends the calls of one thread from another thread, for `mycelium.aio`.
#[pyclass(frozen, module = "mycelium._native")]
#[derive(Default)]
pub(crate) struct CancelToken(Arc<Mutex<Cancellation>>);

#[pymethods]
impl CancelToken {
    #[new]
    fn new() -> Self {
        Self::default()
    }

    /// Applies the token to all further calls of this thread, until `release`.
    fn hold(&self) {
        CANCELLATION.set(Some(self.0.clone()));
    }

    #[staticmethod]
    fn release() {
        CANCELLATION.set(None);
    }

    /// Ends the call in progress. All further calls fail.
    fn cancel(&self) {
        let mut cancellation = self.0.lock();
        cancellation.is_cancelled = true;
        if let Some(task) = cancellation.task.take() {
            task.abort();
        }
    }
}

/// Cancels a task when its caller stops waiting.
pub(crate) struct Cancel(pub(crate) AbortHandle);

impl Drop for Cancel {
    fn drop(&mut self) {
        self.0.abort();
    }
}

pub(crate) fn panicked() -> PyErr {
    PyRuntimeError::new_err("internal error: a task has panicked, see its message above")
}

/// Writes a message to Python's logger `mycelium`, without waiting for the interpreter.
pub(crate) fn log_warning(message: String) {
    tokio::task::spawn_blocking(move || {
        exit::attach(|py| -> PyResult<()> {
            let logger = py.import("logging")?.call_method1("getLogger", ("mycelium",))?;
            logger.call_method1("warning", ("%s", message)).map(drop)
        })
    });
}

/// Runs `work` as a task and waits for its result without holding the interpreter lock.
///
/// The task needs this thread for nothing. So a signal handler can make other calls, even if they wait for the same
/// connection.
///
/// # Errors
/// The exception of a signal handler, such as `KeyboardInterrupt`. The work is then cancelled.
pub(crate) fn wait<T: Send + 'static>(py: Python<'_>, work: impl Future<Output = T> + Send + 'static) -> PyResult<T> {
    let (sender, mut receiver) = sync_channel(1);
    let task = runtime()?.spawn(async move {
        // The receiver is gone if the call was cancelled.
        let _ = sender.send(work.await);
    });
    let _cancel = Cancel(task.abort_handle());
    let cancellation = CANCELLATION.with_borrow(Clone::clone);
    if let Some(cancellation) = &cancellation {
        let mut cancellation = cancellation.lock();
        cancellation.task = Some(task.abort_handle());
        if cancellation.is_cancelled {
            task.abort();
        }
    }
    loop {
        // Only an exclusive reference to a receiver is `Send`.
        let receiver = &mut receiver;
        match exit::detach(py, move || receiver.recv_timeout(SIGNAL_CHECK)) {
            Ok(done) => return Ok(done),
            Err(RecvTimeoutError::Disconnected)
                if cancellation.as_ref().is_some_and(|state| state.lock().is_cancelled) =>
            {
                return Err(PyRuntimeError::new_err("the call was cancelled"));
            }
            Err(RecvTimeoutError::Disconnected) => return Err(panicked()),
            Err(RecvTimeoutError::Timeout) => exit::call_python(py, || py.check_signals())?,
        }
    }
}
