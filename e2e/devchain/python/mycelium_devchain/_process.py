"""Child processes that never outlive the test run."""

import contextlib
import os
import signal
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path

# Runs the command, and kills its process group when the standard input closes. That also happens if pytest is killed.
_UNTIL_END_OF_INPUT = 'exec 3<&0; (read _ <&3; kill -s KILL 0) & exec "$@" </dev/null 3<&-'


class Process:
    """A running command, with its output in a file."""

    def __init__(self, command: Sequence[object], environment: Mapping[str, str], log_file: Path) -> None:
        self.log_file = log_file
        self.paused = False
        self._is_stopped = False
        with log_file.open("ab") as log:
            self._popen = subprocess.Popen(  # noqa: S603 - the user chooses the command
                ["/bin/sh", "-c", _UNTIL_END_OF_INPUT, "sh", *map(str, command)],
                env=environment,
                stdin=subprocess.PIPE,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )

    @property
    def log(self) -> str:
        """The standard output and standard error so far."""
        return self.log_file.read_text(errors="replace")

    @property
    def running(self) -> bool:
        """Whether the command is still running."""
        return self._popen.poll() is None

    @property
    def crashed(self) -> bool:
        """Whether the command has exited with an error before `stop` was called."""
        return not self._is_stopped and self._popen.poll() not in (None, 0)

    def pause(self) -> None:
        """Freeze the command, but not its children, until `resume`."""
        self._popen.send_signal(signal.SIGSTOP)
        self.paused = True

    def resume(self) -> None:
        """Let a paused command continue."""
        self._popen.send_signal(signal.SIGCONT)
        self.paused = False

    def stop(self) -> None:
        """Kill the command and its children."""
        if self._is_stopped:
            return
        self._is_stopped = True
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self._popen.pid, signal.SIGKILL)
        self._popen.communicate()
