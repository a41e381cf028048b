"""Faults of processes and disks. Each one lasts until the end of its block."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

from programs import (
    TIMEOUT_S,
    run,
)
from servers import (
    Running,
    start_again,
)


@contextlib.contextmanager
def ended(running: Running, url: str, how: signal.Signals, program: str | None = None) -> Iterator[None]:
    """Ends a server. Afterwards, starts it again, or another program."""
    running[url].send_signal(how)
    running[url].wait(TIMEOUT_S)
    yield
    start_again(running, url, program)


@contextlib.contextmanager
def frozen(*processes: subprocess.Popen[bytes]) -> Iterator[None]:
    """Suspends processes."""
    try:
        for process in processes:
            process.send_signal(signal.SIGSTOP)
            os.waitpid(process.pid, os.WUNTRACED)
        yield
    finally:
        for process in processes:
            process.send_signal(signal.SIGCONT)


@contextlib.contextmanager
def volume() -> Iterator[Path]:
    """A small volume. Only root can create one."""
    with tempfile.TemporaryDirectory(prefix="judges-") as folder:
        run(["mount", "-t", "tmpfs", "-o", "size=400m", "judges", folder], "mount a volume, which needs root")
        try:
            yield Path(folder)
        finally:
            run(["umount", folder], "unmount the volume")
