"""Runs programs, and turns their failures into one line with cause and fix."""

from __future__ import annotations

import collections
import contextlib
import os
import re
import shutil
import signal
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
# What uv, pip, apt and git print if a server does not answer, or fails.
SERVER_FAULT = re.compile(
    r"error sending request|Request failed after|HTTP status (server error|client error \(429)|Failed to fetch"
    r"|Max retries exceeded|Retrying \(Retry|ReadTimeoutError|fatal: unable to access"
)


class InstallError(Exception):
    """A failure with its cause and its fix."""


class ServerError(InstallError):
    """The git server or a package index has failed, which says nothing about the commit."""


class FullVolumeError(InstallError):
    """Another try would fail too."""


def failure(what: str, output: str, fix: str) -> InstallError:
    """Describe a failed program with the end of its output, from its last error on."""
    if "No space left on device" in output or "Disk quota exceeded" in output:
        return FullVolumeError(f"{what}: {FULL_VOLUME}")
    starts = [found.start() for found in re.finditer(r"(?im)^\s*(\w*error:|fatal:|E:|\u00d7)", output)]
    cause = output[starts[-1] :] if starts else output.strip().rpartition("\n")[2]
    kind = ServerError if SERVER_FAULT.search(output) else InstallError
    return kind(f"{what}: {' '.join(cause.split())[:CAUSE_LENGTH_MAX] or 'no output'}: {fix}")


def run(command: Sequence[str | Path], what: str, fix: str, *, cwd: Path, env: Mapping[str, str] | None = None) -> None:
    """Run a program with its output in the log."""
    require(command[0], env)
    last: collections.deque[str] = collections.deque(maxlen=60)
    with subprocess.Popen(
        command,
        cwd=cwd,
        env=env,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        start_new_session=True,
    ) as process:
        try:
            for line in process.stdout or ():
                last.append(line.decode(errors="replace"))
                print(last[-1], end="", flush=True)
        except BaseException:
            # With the builds that it has started.
            os.killpg(process.pid, signal.SIGKILL)
            raise
    if process.returncode:
        raise failure(what, "".join(last), fix)


def require(program: str | Path, env: Mapping[str, str] | None = None) -> None:
    """Fail if the image lacks a program."""
    if not shutil.which(program, path=(env or os.environ).get("PATH")):
        raise InstallError(f"the image has no `{program}`: use one such as python:3.12, and not its slim variant")


def is_full(volume: Path, free_min: int = FREE_BYTES_MIN) -> bool:
    """Whether there is no room for another commit."""
    return shutil.disk_usage(volume).free < free_min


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


def link_tree(source: Path, target: Path, ignored: Sequence[str] = ()) -> None:
    """Copy a directory with hard links. A program may run in it meanwhile."""
    shutil.copytree(source, target, symlinks=True, copy_function=link, ignore=shutil.ignore_patterns(*ignored))


def link(source: str | Path, target: str | Path) -> None:
    """Copy a file as a hard link, if that is safe and possible."""
    # setuptools writes into such a file, and so into the environment that it was linked from.
    if not str(source).endswith(".pth"):
        # Some network volumes have no hard links.
        with contextlib.suppress(OSError):
            os.link(source, target, follow_symlinks=False)
            return
    with contextlib.suppress(FileNotFoundError):
        shutil.copy2(source, target, follow_symlinks=False)


def remove(path: Path) -> None:
    """Remove a file, a link or a directory, if it exists."""
    if path.is_dir() and not path.is_symlink():
        shutil.rmtree(path)
    else:
        path.unlink(missing_ok=True)
