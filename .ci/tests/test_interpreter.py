"""The Makefile chooses a Python that the pinned packages support, and installs them before it compiles."""

import os
import runpy
import subprocess
import sys

import pytest
from commands import ROOT

SCRIPT = ROOT / "e2e/interpreter.py"


@pytest.mark.parametrize(
    ("version", "for_demo", "for_tests"),
    [
        ("3.10", True, False),
        ("3.11", True, True),
        ("3.13", True, True),
        ("3.14", True, False),
        ("3.14 (free-threaded)", False, False),
        ("3.15", False, False),
    ],
)
def test_system_python_is_used_where_the_pins_allow_it(version, for_demo, for_tests):
    can_use_system = runpy.run_path(str(SCRIPT))["can_use_system"]
    assert can_use_system(version, needs_tests=False, has_fallback=False) is for_demo
    assert can_use_system(version, needs_tests=True, has_fallback=False) is for_tests
    # The demo does not replace the environment that the tests have made.
    assert can_use_system(version, needs_tests=False, has_fallback=True) is for_tests


def test_only_an_environment_of_another_interpreter_is_replaced(tmp_path):
    venv, env = tmp_path / "venv", os.environ | {"MYCELIUM_HOME": str(tmp_path)}
    venv.mkdir()
    (venv / ".interpreter").write_text("/usr/bin/python3.10\n")
    (venv / "old-package").touch()
    subprocess.run([sys.executable, SCRIPT], env=env, check=True)
    assert not (venv / "old-package").exists()
    assert (venv / "bin/python").samefile(sys.executable)

    # An activated environment of the same interpreter changes nothing, so make installs nothing again.
    written = (venv / ".interpreter").stat().st_mtime_ns
    assert subprocess.check_output([venv / "bin/python", SCRIPT], env=env) == b""
    assert (venv / ".interpreter").stat().st_mtime_ns == written


@pytest.mark.parametrize("target", ["demo", "test", "test-all"])
def test_packages_and_tools_are_installed_before_the_compilation(tmp_path, target):
    command = ["make", "--dry-run", "--jobs=4", target, f"MYCELIUM_HOME={tmp_path}"]
    commands = subprocess.check_output(command, cwd=ROOT, env=os.environ | {"MAKEFLAGS": ""}, text=True)
    before, after = commands.split("echo 'Compiling ")
    assert "cargo build" not in before
    assert "cargo build" in after
    assert before.index("preflight.sh") < before.index("pip install") < before.index("bittensor-11")
    # Only the package that was just built is installed afterwards.
    installs = [line for line in after.splitlines() if "pip install" in line or "conda.py" in line or "run.py" in line]
    assert [line for line in installs if "--no-deps" not in line] == []
