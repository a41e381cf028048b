//! Keeps other threads out of the interpreter while the process exits.
//!
//! Before 3.14, Python terminates a daemon thread with `pthread_exit` if the thread takes the GIL during finalisation.
//! This unwinds the stack, which crashes the process if the stack contains Rust frames. Native code therefore takes the
//! GIL, and runs Python code, only while it holds a [`Pass`]. After the last `atexit` function, no new passes are
//! issued, and the exit waits for the outstanding passes. A thread without a pass sleeps until the process ends, as all
//! daemon threads do since Python 3.14.

use std::cell::Cell;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::thread;
use std::time::{Duration, Instant};

use pyo3::prelude::*;
use pyo3::types::IntoPyDict as _;

/// Longest delay of the exit. A pass ends within milliseconds, unless a function of the user blocks.
const DELAY_MAX: Duration = Duration::from_secs(5);

// These are atomics, because a forked child can inherit a locked mutex.
static IS_CLOSED: AtomicBool = AtomicBool::new(false);
static PASSES: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    /// Whether this thread finalizes the interpreter. It can make calls until the end, for example in `__del__`.
    static IS_FINALIZER: Cell<bool> = const { Cell::new(false) };
}

/// Delays the finalization of the interpreter.
struct Pass;

impl Pass {
    fn new() -> Option<Self> {
        PASSES.fetch_add(1, SeqCst);
        let pass = Self;
        (!IS_CLOSED.load(SeqCst) || IS_FINALIZER.get()).then_some(pass)
    }
}

impl Drop for Pass {
    fn drop(&mut self) {
        // A fork resets the count, also if its thread has a pass.
        let _ = PASSES.try_update(SeqCst, SeqCst, |passes| passes.checked_sub(1));
    }
}

fn sleep_forever() -> Pass {
    loop {
        thread::park();
    }
}

/// Replaces `Python::detach`. It never returns if the process exits in the meantime.
pub(crate) fn detach<T: Send>(py: Python<'_>, work: impl FnOnce() -> T + Send) -> T {
    let (result, _pass) = py.detach(|| (work(), Pass::new().unwrap_or_else(sleep_forever)));
    result
}

/// Replaces `Python::attach` in threads that Python has not started. The result is `None` if the process exits.
pub(crate) fn attach<T>(work: impl FnOnce(Python<'_>) -> T) -> Option<T> {
    let _pass = Pass::new()?;
    Python::try_attach(work)
}

/// Runs `work`, which calls Python code. Such code can release the GIL at any time.
pub(crate) fn call_python<T>(py: Python<'_>, work: impl FnOnce() -> T) -> T {
    let _pass = Pass::new().unwrap_or_else(|| py.detach(sleep_forever));
    work()
}

/// Creates an exception now. Its constructor is Python code, which would otherwise run later and without a pass.
pub(crate) fn exception(py: Python<'_>, create: impl FnOnce() -> PyErr) -> PyErr {
    call_python(py, || PyErr::from_value(create().into_value(py).into_bound(py).into_any()))
}

/// An `atexit` function. It acts when `atexit` drops it, which is after all functions have run. So these can still stop
/// and join threads, whether they were registered before or after this one.
#[pyclass(frozen, module = "mycelium._native")]
#[derive(Default)]
struct ExitHook {
    /// A child of `multiprocessing` drops the functions of its parent at its start, without a call.
    is_called: AtomicBool,
}

#[pymethods]
impl ExitHook {
    fn __call__(&self) {
        self.is_called.store(true, SeqCst);
    }
}

impl Drop for ExitHook {
    fn drop(&mut self) {
        if !self.is_called.load(SeqCst) {
            return;
        }
        IS_FINALIZER.set(true);
        IS_CLOSED.store(true, SeqCst);
        let deadline = Instant::now() + DELAY_MAX;
        Python::try_attach(|py| {
            while PASSES.load(SeqCst) > 0 && Instant::now() < deadline {
                py.detach(|| thread::sleep(Duration::from_millis(1)));
            }
        });
    }
}

/// A forked child has no copies of the threads that hold the passes.
#[pyfunction]
fn forget_passes() {
    PASSES.store(0, SeqCst);
}

/// Registers the functions for the exit and for forks.
pub(crate) fn register(py: Python<'_>) -> PyResult<()> {
    py.import("atexit")?.call_method1("register", (ExitHook::default(),))?;
    let hooks = [("after_in_child", wrap_pyfunction!(forget_passes, py)?)].into_py_dict(py)?;
    py.import("os")?.call_method("register_at_fork", (), Some(&hooks)).map(drop)
}
