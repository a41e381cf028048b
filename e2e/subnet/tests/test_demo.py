"""The demo shows revealed weights, and leaves no process behind however it ends."""

import contextlib
import itertools
import os
import re
import shlex
import signal
import subprocess
import sys
import tempfile
import venv
from importlib.metadata import distribution, requires
from pathlib import Path

import pytest
from packaging.requirements import Requirement

from world import DEADLINE_S, ROOT, SIDECAR, TESTS, output, until


class Demo:
    def __init__(self, directory, *flags, python=sys.executable, **variables):
        variables |= {"TMPDIR": directory, "PYTHONPATH": f"{TESTS}:{os.environ['PYTHONPATH']}"}
        self.directory = Path(directory)
        self.process = subprocess.Popen(
            [python, ROOT / "e2e/demo.py", *flags],
            env=os.environ | variables,
            cwd=directory,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )

    def processes(self):
        """The command lines of the demo and of all that it has started, by process id."""
        found = {}
        for process in Path("/proc").glob("[0-9]*"):
            with contextlib.suppress(OSError):
                line = (process / "cmdline").read_text(errors="replace")
                # A sidecar protects its key, so only root can read its working directory.
                if f"{self.directory}/" in line or (process / "cwd").readlink().is_relative_to(self.directory):
                    found[int(process.name)] = line
        return found

    def until_started(self, program):
        return until(program, lambda: [pid for pid, line in self.processes().items() if program in line])[0]

    def finish(self, status):
        text = self.process.communicate(timeout=2 * DEADLINE_S)[0]
        assert self.process.returncode == status, text
        assert "Traceback" not in text
        assert self.processes() == {}
        return text


@pytest.fixture
def directory():
    with tempfile.TemporaryDirectory() as directory:
        yield directory


def dependencies(name):
    """The names of all packages that pip installs with this one."""
    names = set()
    for requirement in map(Requirement, requires(name) or []):
        if requirement.marker is None or requirement.marker.evaluate({"extra": ""}):
            names |= {requirement.name, *dependencies(requirement.name)}
    return names


@pytest.fixture
def bare_python(tmp_path):
    """A Python without the tests' libraries, as in a fresh clone."""
    venv.create(tmp_path, symlinks=True)
    (site,) = tmp_path.glob("lib/python*/site-packages")
    for package in map(distribution, dependencies("mycelium-bittensor")):
        for name in {file.parts[0] for file in package.files} - {"__pycache__"}:
            (site / name).symlink_to(package.locate_file(name))
    return tmp_path / "bin/python"


def test_demo_shows_the_wallet_and_revealed_weights(directory, bare_python):
    demo = Demo(directory, python=bare_python)
    text = demo.finish(0)
    assert "no key in its" in text
    assert "Balances.transfer_keep_alive" in text
    for subnet in ("subnet 1", "subnet 2"):
        revealed = text.index(f"{subnet}: revealed, the chain has the weights {{1: 65535}}")
        assert text.index(f"{subnet}: encrypted weights") < revealed
    assert not list(demo.directory.iterdir())

    shown = (ROOT / "e2e/subnet/tests/demo-output.txt").read_text()
    # The file has only the first line of a wrapped result.
    text = re.sub(r"\n {10}", " ", text)
    # The two subnets can report in either order.
    expected, found = (sorted(re.sub(r"\b\d+", "#", lines).splitlines()) for lines in (shown, text))
    for line, printed in zip(expected, found, strict=True):
        assert printed.startswith(line[:-3]) if line.endswith("...") else printed == line


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_interrupted_demo_stops_its_processes(directory, number):
    demo = Demo(directory)
    demo.until_started("--kind")
    demo.process.send_signal(number)
    assert "Interrupted" in demo.finish(130)


def test_demo_fails_without_weights(directory):
    demo = Demo(directory)
    os.kill(demo.until_started("validator.py"), signal.SIGKILL)
    assert "validator.log has ended" in demo.finish(1)


def test_missing_program_is_named(directory):
    assert "/no/sidecar" in Demo(directory, MYCELIUM_SIDECAR="/no/sidecar").finish(1)


@pytest.mark.slow
def test_kept_demo_prints_commands_that_work(directory):
    demo = Demo(directory, "--keep")
    lines = itertools.takewhile(lambda line: "Ctrl-C" not in line, demo.process.stdout)
    commands = [shlex.split(line) for line in lines if line.strip().startswith(SIDECAR)]
    try:
        health, consensus, can_i, author = (output(*command) for command in commands)
    finally:
        demo.process.send_signal(signal.SIGINT)
    assert "VTRUST" in health
    assert "silver" in consensus
    assert "shared/" in can_i
    assert "shared/scores" in author
    assert "Done" in demo.finish(0)
