"""The Makefile uses the Python of `.python-version`, and installs its packages before it compiles."""

import os
import subprocess
import sys

import pytest
from commands import ROOT

SCRIPT = ROOT / "e2e/interpreter.py"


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
