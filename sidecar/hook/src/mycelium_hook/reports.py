"""Reports libraries and the hook's own refusals to the sidecar, in a thread that never delays the program."""

from __future__ import annotations

import atexit
import contextlib
import json
import os
import platform
import threading
import time

from mycelium_hook import wallet
from mycelium_hook.connection import Connection

# Limits of the sidecar's route.
_VERSION_BYTES_MAX = 64
_REFUSAL_BYTES_MAX = 1024
# Different refusals that wait for the sidecar. Further ones are only written to stderr.
_REFUSALS_MAX = 16
_TIMEOUT_S = 5.0
_RETRY_S = 1.0
# Time by which the last report can delay the end of the program.
_EXIT_WAIT_S = 1.0


class _Reporter:
    """The reports of one process."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        # Unsent reports as JSON, oldest first.
        self._unsent: list[bytes] = []
        self._thread: threading.Thread | None = None
        self._sidecar_is_down = False

    def add(self, members: dict[str, object]) -> bool:
        """Send a report soon. Return false if the same report is waiting already."""
        report = json.dumps({"python": platform.python_version(), **members}).encode()
        with self._lock:
            if report in self._unsent:
                return False
            if "refusal" not in members or len(self._unsent) < _REFUSALS_MAX:
                self._unsent.append(report)
            if self._thread is None:
                thread = threading.Thread(target=self._run, name="mycelium-hook-reports", daemon=True)
                # Python starts no thread while it shuts down.
                with contextlib.suppress(RuntimeError):
                    thread.start()
                    self._thread = thread
        return True

    def finish(self) -> None:
        """Give the thread a moment to send the rest."""
        thread = self._thread
        if thread is not None and not self._sidecar_is_down:
            thread.join(_EXIT_WAIT_S)

    def _run(self) -> None:
        while True:
            with self._lock:
                if not self._unsent:
                    self._thread = None
                    return
            self._sidecar_is_down = not _send(self._unsent[0])
            if self._sidecar_is_down:
                time.sleep(_RETRY_S)
            else:
                with self._lock:
                    del self._unsent[0]


def _send(report: bytes) -> bool:
    """Return whether the sidecar has accepted or finally rejected the report."""
    try:
        with contextlib.closing(Connection(wallet.SOCKET, _TIMEOUT_S)) as connection:
            return connection.request(b"/v1/wallet/report", report, _TIMEOUT_S)[0] < 500
    except OSError:
        return False


_libraries: dict[str, str] = {}
_reporter = _Reporter()


def library(name: str, version: str) -> None:
    """Report that this process uses a library."""
    _libraries[name] = _shorten(version, _VERSION_BYTES_MAX)
    _reporter.add({"libraries": [{"name": name, "version": version} for name, version in _libraries.copy().items()]})


def refusal(text: str) -> None:
    """Report a refusal. It also goes to stderr, because programs often hide exceptions."""
    if _reporter.add({"refusal": _shorten(text, _REFUSAL_BYTES_MAX)}):
        log(text)


def log(text: str) -> None:
    """Write a line to stderr."""
    with contextlib.suppress(OSError):
        os.write(2, f"mycelium: {text}\n".encode(errors="replace"))


def _shorten(text: str, bytes_max: int) -> str:
    return text.encode(errors="replace")[:bytes_max].decode(errors="ignore")


def _leave_reports_to_parent() -> None:
    global _reporter  # noqa: PLW0603 - a forked process has neither the thread nor a usable lock
    _reporter = _Reporter()


os.register_at_fork(after_in_child=_leave_reports_to_parent)
atexit.register(lambda: _reporter.finish())  # noqa: PLW0108 - a fork replaces the reporter
