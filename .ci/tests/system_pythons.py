"""The README's commands work with the oldest and the newest Python that a system can have.

Each test starts with an empty cache, and reuses the compiled programs. `make test-long ONLY=system-pythons` runs them.
"""

import os
import subprocess
import tempfile
from pathlib import Path

import pytest
from commands import ROOT

TOOLS = Path(os.environ["MYCELIUM_HOME"]) / "tools"


def make(*arguments, **variables):
    env = os.environ | {"MAKEFLAGS": "--no-print-directory"} | variables
    done = subprocess.run(["make", *arguments], cwd=ROOT, env=env, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.mark.parametrize(("version", "needs_another"), [("3.10", True), ("3.14", False), ("3.15", True)])
def test_demo_and_tests_pass(version, needs_another):
    python = TOOLS / "python" / version / "bin/python"
    make(python)
    with tempfile.TemporaryDirectory() as home:
        variables = {"MYCELIUM_HOME": home, "PATH": f"{python.parent}:{os.environ['PATH']}"}
        demo = make("demo", **variables)
        assert "Done. All processes have stopped" in demo
        assert ("Installing Python" in demo) is needs_another
        # This installs all packages of the tests, and runs a short step.
        tests = make("test", "ONLY=compatibility", **variables)
        assert "Installing Python" not in tests
        assert " 0 failed" in tests.splitlines()[-1]
