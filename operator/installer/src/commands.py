"""Runs programs, and turns their failures into one line with cause and fix."""

from __future__ import annotations

import collections
import os
import re
import shutil
import subprocess
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence
    from pathlib import Path

FULL_VOLUME = "the volume is full: raise state.size, or delete files in /code"
# A rollback writes the old files again, so an update must leave some room.
FREE_BYTES_MIN = 32 << 20
# The kubelet reports the last 2,048 bytes of a log.
CAUSE_LENGTH_MAX = 500


class InstallError(Exception):
    """A failure with its cause and its fix."""


def failure(what: str, output: str, fix: str) -> InstallError:
    """Describe a failed program with the end of its output, from its last error on."""
    if "No space left on device" in output or "Disk quota exceeded" in output:
        return InstallError(f"{what}: {FULL_VOLUME}")
    starts = [found.start() for found in re.finditer(r"(?im)^\s*(\w*error:|fatal:|E:|\u00d7)", output)]
    cause = output[starts[-1] :] if starts else output.strip().rpartition("\n")[2]
    return InstallError(f"{what}: {' '.join(cause.split())[:CAUSE_LENGTH_MAX] or 'no output'}: {fix}")


def run(command: Sequence[str | Path], what: str, fix: str, *, cwd: Path, env: Mapping[str, str] | None = None) -> None:
    """Run a program with its output in the log."""
    require(command[0], env)
    last: collections.deque[str] = collections.deque(maxlen=60)
    with subprocess.Popen(
        command, cwd=cwd, env=env, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
    ) as process:
        for line in process.stdout or ():
            last.append(line.decode(errors="replace"))
            print(last[-1], end="", flush=True)
    if process.returncode:
        raise failure(what, "".join(last), fix)


def require(program: str | Path, env: Mapping[str, str] | None = None) -> None:
    """Fail if the image lacks a program."""
    if not shutil.which(program, path=(env or os.environ).get("PATH")):
        raise InstallError(f"the image has no `{program}`: use one such as python:3.12, and not its slim variant")


def is_full(volume: Path) -> bool:
    """Whether there is no room for another commit."""
    return shutil.disk_usage(volume).free < FREE_BYTES_MIN


def write(path: Path, text: str) -> None:
    """Replace a file at once, after all that was written before it has reached the disk."""
    partial = path.with_name(f"{path.name}.partial")
    partial.write_text(text)
    # Python has no `syncfs`, and `os.sync` would wait for all disks of the machine.
    subprocess.run(["sync", "-f", partial], check=True)
    partial.replace(path)


def read(path: Path) -> str:
    """The text of a file, which is empty if the file does not exist."""
    return path.read_text(encoding="utf-8-sig", errors="replace") if path.exists() else ""


def remove(path: Path) -> None:
    """Remove a file, a link or a directory, if it exists."""
    if path.is_dir() and not path.is_symlink():
        shutil.rmtree(path)
    else:
        path.unlink(missing_ok=True)
