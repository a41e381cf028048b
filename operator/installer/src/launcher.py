"""Runs the program as a child, and stops it as pm2 does: with SIGINT, at which such programs save their state."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
from typing import TYPE_CHECKING

import environments
import packages
from commands import InstallError

if TYPE_CHECKING:
    from settings import Settings

# Threads can outlive a KeyboardInterrupt. SIGTERM then leaves the sidecar half of the usual grace period.
INTERRUPT_SECONDS = 15


def run(settings: Settings, command: list[str]) -> int:
    """Return the exit code of the program."""
    if not (settings.venv / "bin/python").exists():
        raise InstallError("the subnet's code removed .venv: disable its updater and run `kubectl mycelium restart`")
    packages.install(settings)
    variables = environments.variables(settings)
    # Otherwise `uv run` needs the package index at each start.
    variables.setdefault("UV_NO_SYNC", "1")
    # A stop must wait for its handler. And a child would inherit an ignored SIGINT.
    early: list[int] = []
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda number, _: early.append(number))
    try:
        program = subprocess.Popen(command, env=variables, start_new_session=True)
    except OSError as error:
        raise InstallError(f"cannot start `{command[0]}`: {error.strerror}: correct the container's command") from None

    def stop(number: int, _frame: object) -> None:
        with contextlib.suppress(ProcessLookupError):
            if number == signal.SIGALRM:
                os.killpg(program.pid, signal.SIGTERM)
            else:
                os.killpg(program.pid, signal.SIGINT)
                signal.alarm(INTERRUPT_SECONDS)

    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGALRM):
        signal.signal(number, stop)
    if early:
        stop(early[0], None)
    # Process 1 also gets the orphans.
    while True:
        child, status = os.wait()
        if child == program.pid:
            code = os.waitstatus_to_exitcode(status)
            return code if code >= 0 else 128 - code
