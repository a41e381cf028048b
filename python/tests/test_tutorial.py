"""Follows the tutorial "Write a subnet" in a directory of its own."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from mycelium_devchain.subnet import Subnet
from snippets import DOCS, ROOT, blocks

TUTORIAL = (DOCS / "write-a-subnet.md").read_text()
SHELL_BLOCKS = re.findall(r"```sh\n(.*?)```", TUTORIAL, re.DOTALL)
FILES = dict(re.findall(r"as `(\S+)`:\n\n```python\n(.*?)```", TUTORIAL, re.DOTALL))


def bash(script: str, directory: Path, environment: dict[str, str]) -> str:
    done = subprocess.run(
        ["/bin/bash", "-euc", script],
        cwd=directory,
        env=environment | {"MYCELIUM": str(ROOT)},
        capture_output=True,
        text=True,
        check=False,
        timeout=600,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def write_project(directory: Path) -> None:
    bash(SHELL_BLOCKS[1], directory, dict(os.environ))
    for name, code in FILES.items():
        (directory / name).write_text(code)


def test_excerpts_are_part_of_the_project(tmp_path: Path) -> None:
    write_project(tmp_path)
    code = " ".join("".join(path.read_text() for path in tmp_path.glob("*.py")).split())
    for block in blocks(TUTORIAL):
        assert " ".join(block.split()) in code


@pytest.mark.parametrize("file", ["test_subnet.py", pytest.param("test_failures.py", marks=pytest.mark.slow)])
def test_documented_test_passes(tmp_path: Path, file: str) -> None:
    write_project(tmp_path)
    # The sources have no entry point for the plugin.
    command = f"PYTEST_DISABLE_PLUGIN_AUTOLOAD=1 '{sys.executable}' -m pytest -q -p mycelium_devchain.plugin {file}"
    assert "1 passed" in bash(command, tmp_path, dict(os.environ))


@pytest.mark.slow
def test_next_leader_continues_with_the_scores(tmp_path: Path) -> None:
    write_project(tmp_path)
    with Subnet(validators=[50_000, 20_000], miners=2) as subnet:
        best, second, good, lazy = subnet.members
        good.run(tmp_path / "miner.py", HOST="127.0.0.1", PORT=good.port)
        lazy.run(tmp_path / "miner.py", HOST="127.0.0.1", PORT=lazy.port, EFFORT=0.5)
        options = {"INTERVAL_S": 0.5, "WEIGHTS_BLOCKS": 20}
        first = best.run(tmp_path / "leading_validator.py", **options)
        subnet.wait_for(lambda: "leading, with the scores of 0 miners" in first.log)
        successor = second.run(tmp_path / "leading_validator.py", **options)
        expected = pytest.approx({good: 2 / 3, lazy: 1 / 3}, abs=0.02)
        subnet.wait_for(lambda: subnet.weights(best) == expected == subnet.weights(second), "the revealed weights")
        assert "leading" not in successor.log

        first.pause()
        subnet.wait_for(lambda: "leading, with the scores of 2 miners" in successor.log)
        first.resume()
        subnet.wait_for(lambda: "not leading: this process no longer has the leadership" in first.log)


@pytest.mark.wheel
def test_tutorial_works_with_only_the_wheels(tmp_path: Path) -> None:
    environment = {name: value for name, value in os.environ.items() if not name.startswith(("MYCELIUM", "PYTHON"))}
    # The wheels are already built.
    bash(SHELL_BLOCKS[0].partition(" wheel\n")[2], tmp_path, environment)
    write_project(tmp_path / "cubes")
    assert "2 passed" in bash(".venv/bin/pytest -q", tmp_path / "cubes", environment | {"PATH": "/usr/bin:/bin"})
