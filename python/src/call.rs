//! Calls that either a thread or an asyncio task can wait for.
//!
//! A call runs as a task of the runtime. When it ends, it adds its number to the [`Inbox`] of the event loop, whose
//! socket then becomes readable. The loop is woken once for all calls that have ended in the meantime.
//!
//! pyo3's coroutines and `pyo3-async-runtimes` wake the loop from the runtime's threads, which needs the GIL. Code that
//! holds the GIL for long would then stop those threads, and with them the renewal of leases.

use std::io::{Read as _, Write as _};
use std::os::fd::{AsRawFd as _, RawFd};
use std::os::unix::net::UnixStream;
use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use pyo3::IntoPyObjectExt as _;
use pyo3::exceptions::PyRuntimeError;
use pyo3::prelude::*;
use tokio::sync::{Semaphore, oneshot};

use crate::runtime::{Cancel, panicked, runtime, wait};

/// Maximum number of an event loop's requests in progress. A request's timeout starts with its turn, so a burst of any
/// size waits for a rate limit instead of failing.
const REQUESTS_MAX: usize = 64;

/// Converts the result of a call to a Python value or an exception.
type Finish = Box<dyn FnOnce(Python<'_>) -> PyResult<Py<PyAny>> + Send>;

/// Work that starts when somebody waits for it. It can be waited for once.
#[pyclass(frozen, generic, module = "mycelium._native")]
pub(crate) struct Call(Mutex<State>);

enum State {
    New(BoxFuture<'static, Finish>),
    Started { result: oneshot::Receiver<Finish>, _task: Cancel },
    Closed,
}

#[pymethods]
impl Call {
    /// Blocks until the call has ended, and returns its result.
    fn wait(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        wait(py, self.work()?)?(py)
    }

    /// Starts the call, which adds `number` to `inbox` when it ends. A call that `is_queued` waits for its turn among
    /// [`REQUESTS_MAX`].
    fn start(&self, inbox: &Inbox, number: u64, is_queued: bool) -> PyResult<()> {
        let (work, (sender, result)) = (self.work()?, oneshot::channel());
        let notice = Notice { inbox: inbox.0.clone(), number };
        let task = runtime()?.spawn(async move {
            let turn = if is_queued { notice.inbox.turns.acquire().await.ok() } else { None };
            // The receiver is gone if the call was cancelled.
            let _ = sender.send(work.await);
            drop(turn);
            drop(notice);
        });
        *self.0.lock() = State::Started { result, _task: Cancel(task.abort_handle()) };
        Ok(())
    }

    /// Returns the result, after the inbox has reported the end of the call.
    fn result(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let State::Started { mut result, .. } = self.take() else { return Err(used_twice()) };
        result.try_recv().map_err(|_| panicked())?(py)
    }

    /// Cancels the call, unless it has ended.
    fn close(&self) {
        drop(self.take());
    }
}

impl Call {
    /// `finish` receives the output of `work` in the thread that has waited.
    pub(crate) fn new<T: Send + 'static, R: for<'py> IntoPyObject<'py>>(
        work: impl Future<Output = T> + Send + 'static,
        finish: impl FnOnce(Python<'_>, T) -> PyResult<R> + Send + 'static,
    ) -> Self {
        let work = work.map(|output| -> Finish { Box::new(move |py| finish(py, output)?.into_py_any(py)) });
        Self(Mutex::new(State::New(work.boxed())))
    }

    fn take(&self) -> State {
        std::mem::replace(&mut *self.0.lock(), State::Closed)
    }

    fn work(&self) -> PyResult<BoxFuture<'static, Finish>> {
        if let State::New(work) = self.take() { Ok(work) } else { Err(used_twice()) }
    }
}

fn used_twice() -> PyErr {
    PyRuntimeError::new_err("internal error: a call was used twice")
}

/// Tells an event loop which of its calls have ended.
#[pyclass(frozen, module = "mycelium._native")]
pub(crate) struct Inbox(Arc<Shared>);

struct Shared {
    turns: Semaphore,
    /// The calls that have ended.
    numbers: Mutex<Vec<u64>>,
    reader: UnixStream,
    writer: UnixStream,
}

#[pymethods]
impl Inbox {
    #[new]
    fn new() -> PyResult<Self> {
        let (reader, writer) = UnixStream::pair()?;
        reader.set_nonblocking(true)?;
        writer.set_nonblocking(true)?;
        Ok(Self(Arc::new(Shared { turns: Semaphore::new(REQUESTS_MAX), numbers: Mutex::default(), reader, writer })))
    }

    /// The socket that is readable while `take` has numbers.
    fn fileno(&self) -> RawFd {
        self.0.reader.as_raw_fd()
    }

    /// Removes and returns the numbers of the calls that have ended.
    fn take(&self) -> Vec<u64> {
        // Read first, or the byte of a later call could be consumed without its number. The socket may be empty.
        let _ = (&self.0.reader).read(&mut [0; 64]);
        std::mem::take(&mut *self.0.numbers.lock())
    }
}

/// Reports the end of a call when it is dropped, and so also after a panic.
struct Notice {
    inbox: Arc<Shared>,
    number: u64,
}

impl Drop for Notice {
    fn drop(&mut self) {
        let is_first = {
            let mut numbers = self.inbox.numbers.lock();
            numbers.push(self.number);
            numbers.len() == 1
        };
        if is_first {
            // A full socket is readable already.
            let _ = (&self.inbox.writer).write(&[0]);
        }
    }
}
