"""Runs the sidecar's `state` commands on directories that stand for volumes."""

import os
import subprocess
from pathlib import Path

from processes import DEADLINE_S

# The directory that a pod mounts at `/code`.
SOURCE = ".mycelium-state/source"


def unpack(archive: Path, directory: Path) -> Path:
    """Unpack a sample. The filters of `tarfile` differ between versions of Python, and can refuse its links."""
    directory.mkdir(exist_ok=True)
    subprocess.run(["tar", "-xzf", archive, "--no-same-owner", "-C", directory], check=True)  # noqa: S607
    return directory


def command(volume: Path, *arguments: str) -> list[str]:
    """The command line for a volume, which is created if necessary."""
    volume.mkdir(exist_ok=True)
    return [os.environ["MYCELIUM_SIDECAR"], "state", *arguments, f"--dir={volume}"]


def state(volume: Path, *arguments: str, stdin: bytes = b"") -> subprocess.CompletedProcess[bytes]:
    """Run a command. A failure raises `RuntimeError` with its message."""
    line = command(volume, *arguments)
    result = subprocess.run(line, input=stdin, capture_output=True, timeout=DEADLINE_S, check=False)
    if result.returncode:
        raise RuntimeError(result.stderr.decode(errors="replace"))
    return result


def shell(directory: Path, script: str) -> str:
    """Run a script in a directory, which is created if necessary. `$CODE` is the path of `/code` on a volume."""
    directory.mkdir(parents=True, exist_ok=True)
    env = os.environ | {"CODE": str(directory / SOURCE)}
    return subprocess.check_output(["/bin/sh", "-ec", script], cwd=directory, env=env, text=True).strip()
