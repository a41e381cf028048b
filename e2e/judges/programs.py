"""Builds, starts and waits for the programs that the judges use."""

from __future__ import annotations

import atexit
import contextlib
import fcntl
import hashlib
import os
import shutil
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import TypeVar

HERE = Path(__file__).resolve().parent
ROOT = HERE.parent.parent
CACHE = Path(os.environ.get("MYCELIUM_HOME", Path.home() / ".cache" / "mycelium")) / "judges"
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target"))
TOOLCHAIN = ROOT / "rust-toolchain.toml"
SIDECAR = Path(os.environ.get("MYCELIUM_SIDECAR", TARGET / "release" / "mycelium-sidecar"))
# Sidecar of an earlier version.
BEFORE = os.environ.get("MYCELIUM_SIDECAR_BEFORE")
DEVCHAIN = Path(os.environ.get("MYCELIUM_DEVCHAIN", TARGET / "release" / "mycelium-devchain"))

# Time limit of each wait for a state. Unoptimised programs on a busy machine need much less.
TIMEOUT_S = 120


Found = TypeVar("Found")


class JudgeError(Exception):
    """A judge cannot run."""


def made(name: str, sources: list[Path], make: Callable[[Path], None]) -> Path:
    """Returns a directory that `make` creates from sources. A change of the sources creates a new one."""
    digest = hashlib.sha256()
    for source in sources:
        digest.update(source.read_bytes())
    folder = CACHE / f"{name}-{digest.hexdigest()[:12]}"
    CACHE.mkdir(parents=True, exist_ok=True)
    # Only one of several runs may create the directory.
    with (CACHE / f"{folder.name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (folder / ".ready").exists():
            shutil.rmtree(folder, ignore_errors=True)
            folder.mkdir()
            make(folder)
            (folder / ".ready").touch()
    return folder


def judges() -> str:
    """Path of the program with etcd's server and clients."""

    def make(folder: Path) -> None:
        go = shutil.which("go") or "/usr/local/go/bin/go"
        environ = {**os.environ, "CGO_ENABLED": "0", "GOTOOLCHAIN": "auto", "GOWORK": "off"}
        run([go, "build", "-trimpath", "-o", str(folder / "judges"), "."], "compile the judges", cwd=HERE, env=environ)

    return str(made("go", [HERE / "go.mod", HERE / "go.sum", *sorted(HERE.glob("*.go"))], make) / "judges")


def run(words: list[str], purpose: str, **options: object) -> str:
    """Runs a command that must succeed, and returns its output."""
    done = subprocess.run(words, capture_output=True, text=True, check=False, **options)  # type: ignore[call-overload]  # noqa: S603
    if done.returncode:
        raise JudgeError(f"cannot {purpose}: {(done.stdout + done.stderr)[-2000:]}")
    return str(done.stdout)


def free_port() -> int:
    """Reserves a port until this process ends. A server with `SO_REUSEADDR` can still listen on it."""
    reserved = socket.socket()
    reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    reserved.bind(("127.0.0.1", 0))
    atexit.register(reserved.close)
    return int(reserved.getsockname()[1])


@contextlib.contextmanager
def server(words: list[str], url: str) -> Iterator[str]:
    """Runs a server until the end of the block."""
    if is_open(url):
        raise JudgeError(f"another program listens at {url}: stop it first")
    with tempfile.TemporaryFile("w+") as log:
        process = subprocess.Popen(words, stdout=log, stderr=log, text=True)  # noqa: S603
        try:
            deadline = time.monotonic() + TIMEOUT_S
            while not is_open(url):
                if process.poll() is not None or time.monotonic() > deadline:
                    log.seek(0)
                    raise JudgeError(f"`{words[0]}` did not start: {log.read()[-1000:]}")
                time.sleep(0.02)
            yield url
        finally:
            process.terminate()
            process.wait(TIMEOUT_S)


def is_open(url: str) -> bool:
    """Whether a server listens at a URL."""
    host, _, port = url.removeprefix("http://").rpartition(":")
    with contextlib.suppress(OSError), socket.create_connection((host, int(port)), timeout=1):
        return True
    return False


def background(stack: contextlib.ExitStack, words: list[str], log: Path) -> subprocess.Popen[bytes]:
    """Runs a program until the end of the stack."""
    output = stack.enter_context(log.open("w"))
    process = subprocess.Popen(words, stdout=output, stderr=output)  # noqa: S603
    stack.callback(process.wait, TIMEOUT_S)
    stack.callback(process.terminate)
    return process


def until(what: str, search: Callable[[], Found | None], timeout_s: int = TIMEOUT_S) -> Found:
    """Repeats a search until it finds something."""
    deadline = time.monotonic() + timeout_s
    pause_s = 0.02
    while time.monotonic() < deadline:
        if found := search():
            return found
        time.sleep(pause_s)
        pause_s = min(1.5 * pause_s, 0.5)
    raise JudgeError(f"no {what} after {timeout_s} s")
