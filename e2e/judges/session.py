"""The settings and results of one run."""

from __future__ import annotations

import subprocess
from dataclasses import dataclass, field


@dataclass
class Session:
    """Settings and results of all judges."""

    # Whether judges run their short forms.
    is_short: bool
    seed: int
    passed: int = 0
    failures: list[str] = field(default_factory=list)

    def add(self, name: str, failure: str | None) -> None:
        """Adds one result."""
        if failure is None:
            self.passed += 1
        else:
            self.failures.append(f"{name}: {failure}")

    def expect(self, name: str, done: subprocess.CompletedProcess[str], code: int, text: str) -> None:
        """Adds the result of a command that must end with this exit code and print this text."""
        is_expected = done.returncode == code and text in done.stdout + done.stderr
        self.add(name, None if is_expected else f"{done}")
