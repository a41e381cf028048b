"""Runs the program as a child, and stops it as pm2 does: with SIGINT, at which such programs save their state.

Every process gets the signal, and has the whole grace period of the pod's template to exit. Threads can outlive a
KeyboardInterrupt, and a shell's background jobs ignore SIGINT, so SIGTERM follows. The operator adds time for that.
"""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import sys
from pathlib import Path
from typing import TYPE_CHECKING

import environments
import packages
from commands import InstallError

if TYPE_CHECKING:
    from settings import Settings

# Kubernetes' default grace period, and the shortest one that the kubelet gives.
GRACE_SECONDS = 30
GRACE_SECONDS_MIN = 2
PR_SET_CHILD_SUBREAPER = 36


def run(settings: Settings, command: list[str]) -> int:
    """Return the exit code of the program."""
    if not (settings.venv / "bin/python").exists():
        raise InstallError("the subnet's code removed .venv: disable its updater and run `kubectl mycelium restart`")
    packages.install(settings)
    variables = environments.variables(settings)
    # Otherwise `uv run` needs the package index at each start.
    variables.setdefault("UV_NO_SYNC", "1")
    grace_seconds = max(int(variables.pop("SOURCE_GRACE_SECONDS", GRACE_SECONDS)), GRACE_SECONDS_MIN)
    adopt_orphans()
    # A stop must wait for its handler. And a child would inherit an ignored SIGINT.
    early: list[int] = []
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda number, _: early.append(number))
    try:
        program = subprocess.Popen(command, env=variables, start_new_session=True)
    except OSError as error:
        raise InstallError(f"cannot start `{command[0]}`: {error.strerror}: correct the container's command") from None

    # A second SIGINT would interrupt the save that the first one has begun.
    is_stopping = False

    def stop(_number: int, _frame: object) -> None:
        nonlocal is_stopping
        if not is_stopping:
            is_stopping = True
            signal_all(program.pid, signal.SIGINT)
            signal.alarm(grace_seconds)

    signal.signal(signal.SIGALRM, lambda *_: signal_all(program.pid, signal.SIGTERM))
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, stop)
    if early:
        stop(early[0], None)

    # Process 1 also gets the orphans.
    child, status = os.wait()
    while child != program.pid:
        child, status = os.wait()
    # The kernel kills the container's other processes when process 1 exits, and they may still be saving.
    with contextlib.suppress(ChildProcessError):
        while is_stopping:
            os.wait()
    code = os.waitstatus_to_exitcode(status)
    return code if code >= 0 else 128 - code


def adopt_orphans() -> None:
    """Become the parent of the program's orphans, even if this is not process 1, as with `hostPID`."""
    if os.getpid() != 1 and sys.platform == "linux":
        # An image may lack `ctypes`.
        with contextlib.suppress(ImportError):
            import ctypes  # noqa: PLC0415

            ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)


def signal_all(group: int, number: int) -> None:
    """Signal the program's process group, and once each descendant that has left it."""
    processes = descendants()
    with contextlib.suppress(ProcessLookupError, PermissionError):
        os.killpg(group, number)
    for process in processes:
        with contextlib.suppress(ProcessLookupError, PermissionError):
            if os.getpgid(process) != group:
                os.kill(process, number)


def descendants() -> list[int]:
    """The children of this process, their children, and so on."""
    children: dict[int, list[int]] = {}
    for file in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            # The process's name is in brackets, and can contain anything. Its state and its parent follow.
            parent = int((file / "stat").read_bytes().rpartition(b")")[2].split()[1])
            children.setdefault(parent, []).append(int(file.name))
    found = children.pop(os.getpid(), [])
    for process in found:
        found.extend(children.pop(process, []))
    return found
