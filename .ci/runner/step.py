"""Runs the commands of one step, and counts their tests."""

import os
import re
import shlex
import subprocess
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
HOME = Path(os.environ.get("MYCELIUM_HOME", Path.home() / ".cache/mycelium"))
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target"))
BIN = Path(os.environ.get("MYCELIUM_SIDECAR", TARGET / "debug/mycelium-sidecar")).parent
LOGS = TARGET / "test-logs"
PYTHON = HOME / "venv/bin/python"
PROFILE = os.environ.get("PROFILE", "dev")
# The source of the Python package `mycelium_devchain`. Its wheel would compile the chain a second time.
DEVCHAIN = str(ROOT / "e2e/devchain/python")

# The last line of nextest, libtest, pytest and our own scripts, such as "3 passed, 1 failed in 0.12s".
TOTALS = re.compile(r"\s*Summary \[|test result: |(\d+ (passed|failed|errors?)\b)")
PASSED = re.compile(r"(\d+) passed")
FAILED = re.compile(r"(\d+) (?:failed|errors?|timed out)")
# From pytest. What nextest calls skipped is in another step.
SKIPPED = re.compile(r"SKIPPED \[(\d+)\] (.+)")


@dataclass
class Step:
    """Commands whose tests are counted together."""

    name: str
    passed: int = 0
    failed: int = 0
    # One entry for each test, with its reason.
    skipped: list[str] = field(default_factory=list)
    problem: str = ""
    seconds: float = 0

    @property
    def result(self) -> str:
        """The result in one word. A step with a skipped test has not shown all that it guards."""
        if self.problem:
            return "failed"
        return "incomplete" if self.skipped else "passed"

    def run(self, *command: str | Path, cwd: str = ".", **variables: str) -> bool:
        """Run a command, show and log its output, and count its tests. Return whether it has succeeded."""
        words = [str(word) for word in command]
        printed = bytearray()
        with (
            (LOGS / f"{self.name}.log").open("ab", buffering=0) as log,
            subprocess.Popen(
                words, cwd=ROOT / cwd, env=os.environ | variables, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
            ) as process,
        ):
            # pytest shows its progress within a line.
            while process.stdout and (chunk := os.read(process.stdout.fileno(), 65536)):
                sys.stdout.buffer.write(chunk)
                sys.stdout.flush()
                log.write(chunk)
                printed += chunk
        for line in printed.decode(errors="replace").splitlines():
            self._count(line)
        if process.returncode:
            self.problem = f"`{shlex.join(words)[:200]}` ended with {process.returncode}"
        return process.returncode == 0

    def _count(self, line: str) -> None:
        if TOTALS.match(line):
            self.passed += sum(map(int, PASSED.findall(line)))
            self.failed += sum(map(int, FAILED.findall(line)))
        elif skipped := SKIPPED.match(line):
            self.skipped += [skipped[2]] * int(skipped[1])

    def nextest(self, *arguments: str, **variables: str) -> None:
        """Run Rust tests. The flag keeps environment variables from turning retries on."""
        self.run(*nextest("run"), "--retries=0", *arguments, cwd=".", **variables)

    def pytest(self, folder: str, *arguments: str, python: Path = PYTHON, **variables: str) -> None:
        """Run Python tests. `-ra` prints the reason of each skipped one."""
        self.run(python, "-m", "pytest", "-q", "-ra", *arguments, cwd=folder, **{"PYTHONPATH": DEVCHAIN} | variables)

    def make(self, *arguments: str) -> bool:
        """Run a target of the Makefile. The `ONLY` of `make test` is not meant for it."""
        return self.run("make", "--no-print-directory", "ONLY=", *arguments)

    def check(self, *arguments: str) -> None:
        """Run a target of the Makefile that has no tests to count, as one test."""
        if self.make(*arguments):
            self.passed += 1
        else:
            self.failed += 1


def nextest(command: str) -> list[str]:
    """A command of nextest. The whole workspace is named, so that all runs share one build of the dependencies."""
    return [os.environ["NEXTEST"], "nextest", command, "--cargo-profile", PROFILE, "--workspace", "--color=never"]


def output(*command: str | Path, cwd: str = ".") -> str:
    """Run a command that prepares tests."""
    return subprocess.run(command, cwd=ROOT / cwd, check=True, stdout=subprocess.PIPE, text=True).stdout.strip()


def rust_tests(*arguments: str) -> list[str]:
    """The Rust tests that these arguments of nextest select, each as `PROGRAM NAME`."""
    return output(*nextest("list"), "--cargo-quiet", "--message-format=oneline", *arguments).splitlines()


def perform(name: str, commands: Callable[[Step], object]) -> Step:
    """Run one step."""
    print(f"\n---- {name}", flush=True)
    (LOGS / f"{name}.log").write_text("")
    step = Step(name)
    started = time.monotonic()
    try:
        commands(step)
    except (OSError, ValueError, subprocess.CalledProcessError) as error:
        step.problem = str(error)
    step.seconds = time.monotonic() - started
    if step.skipped and os.environ.get("CI"):
        step.failed += len(step.skipped)
        step.problem = step.problem or f"CI must run each test, and has skipped {step.skipped[0]}"
        step.skipped.clear()
    if not step.problem and step.failed:
        step.problem = "tests failed"
    if not step.problem and not step.passed and not step.skipped:
        step.problem = "no test ran"
    return step
