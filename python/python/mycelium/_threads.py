"""A thread pool that does not delay the exit of the process."""

import threading
from collections.abc import Callable
from concurrent.futures import Future
from queue import SimpleQueue
from typing import Any, TypeVar

_Result = TypeVar("_Result")


class DaemonPool:
    """Runs functions in up to `size` daemon threads.

    Python joins the threads of a `ThreadPoolExecutor` before it exits, so one that waits for a block would keep the
    process alive.
    """

    def __init__(self, size: int, name: str) -> None:
        self._name = name
        self._unstarted = threading.Semaphore(size)
        self._idle = threading.Semaphore(0)
        self._queue: SimpleQueue[tuple[Future[Any], Callable[[], object]] | None] = SimpleQueue()

    def submit(self, function: Callable[[], _Result]) -> Future[_Result]:
        """Run a function as soon as a thread is free."""
        future: Future[_Result] = Future()
        self._queue.put((future, function))
        if not self._idle.acquire(blocking=False) and self._unstarted.acquire(blocking=False):
            threading.Thread(target=self._work, name=self._name, daemon=True).start()
        return future

    def close(self) -> None:
        """Let the threads end after the submitted functions."""
        self._queue.put(None)

    def _work(self) -> None:
        while (job := self._queue.get()) is not None:
            _complete(*job)
            # An idle thread must not keep a connection or a result alive.
            del job
            self._idle.release()
        # For the next thread.
        self.close()


def _complete(future: Future[_Result], function: Callable[[], _Result]) -> None:
    if future.set_running_or_notify_cancel():
        try:
            future.set_result(function())
        except BaseException as error:  # noqa: BLE001 - the caller gets it
            future.set_exception(error)
            # The traceback refers to this frame, and the cycle would keep the function's watch or connection open.
            del future
