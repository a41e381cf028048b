"""Gives the program an init process, like Docker's `init: true`.

The container's first Python process forks. The child goes on to run the program. The parent forwards signals to it,
reaps orphans, and exits with its status.
"""

from __future__ import annotations

import contextlib
import os
import signal
from pathlib import Path

PR_SET_CHILD_SUBREAPER = 36


def start(stop_signal: str) -> None:
    """Return in the process that runs the program. It receives `stop_signal` in place of SIGTERM."""
    if os.getpid() != 1 and not _follows_uv():
        return
    stop = signal.Signals[stop_signal]
    # Process 1 only receives the signals that it handles or blocks.
    blocked = signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
    if os.getpid() != 1:
        _adopt_orphans()
    program = os.fork()
    if program:
        os._exit(_supervise(program, stop))
    # In the parent's group, a signal to the whole group would arrive twice. A terminal needs that group, though.
    if not os.isatty(0):
        os.setpgid(0, 0)
    signal.pthread_sigmask(signal.SIG_SETMASK, blocked)


def _follows_uv() -> bool:
    """Whether `uv run` is process 1 and has started this one. Unlike a shell, it does not reap orphans."""
    try:
        return os.getppid() == 1 and Path("/proc/1/comm").read_text() == "uv\n"
    except OSError:
        return False


def _adopt_orphans() -> None:
    with contextlib.suppress(ImportError, OSError):
        import ctypes  # noqa: PLC0415 - some builds of Python lack it

        ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)


def _supervise(program: int, stop: int) -> int:
    """Return the exit code of the program."""
    while True:
        received = signal.sigwait(signal.valid_signals())
        if received != signal.SIGCHLD:
            os.kill(program, stop if received == signal.SIGTERM else received)
            continue
        while (ended := os.waitpid(-1, os.WNOHANG))[0]:
            if ended[0] == program:
                code = os.waitstatus_to_exitcode(ended[1])
                return code if code >= 0 else 128 - code
