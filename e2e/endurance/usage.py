"""Measures what a process holds: descriptors, threads, tasks, streams, memory and files. It needs Linux."""

import asyncio
import contextlib
import gc
import http.client
import os
import socket
import struct
import sys
from collections.abc import Callable
from pathlib import Path

from mycelium import _native, aio

# Amounts by the name of the resource.
Usage = dict[str, int]
Meter = Callable[[], Usage]

_TIMEOUT_S = 60


def of_process(pid: int) -> Usage:
    """What the kernel knows about any process."""
    folder = Path(f"/proc/{pid}")
    status = dict(line.split(":", 1) for line in (folder / "status").read_text().splitlines())
    return {
        "descriptors": len(list((folder / "fd").iterdir())),
        "threads": int(status["Threads"]),
        # This excludes the program's code, which the kernel loads on first use.
        "memory_kib": int(status["RssAnon"].split()[0]) + int(status["VmSwap"].split()[0]),
    }


def of_directory(directory: Path) -> Usage:
    """The number and size of all files below a directory."""
    sizes = []
    for path in directory.rglob("*"):
        # The owner can delete a file at any moment.
        with contextlib.suppress(FileNotFoundError):
            if path.is_file():
                sizes.append(path.stat().st_size)
    return {"files": len(sizes), "files_kib": sum(sizes) // 1024}


def of_this_process(loop: asyncio.AbstractEventLoop) -> Usage:
    """The test itself, which is the user of the Python package."""
    gc.collect()
    return of_process(os.getpid()) | {
        "tasks": _native.alive_tasks(),
        "asyncio_tasks": len(asyncio.all_tasks(loop)),
        "asyncio_calls": aio.open_calls(),
        "python_objects": sys.getallocatedblocks(),
    }


def of_sidecar(directory: Path, socket_path: Path, **gauges: str) -> Usage:
    """A sidecar with its data directory. `gauges` names further resources, each with its metric."""
    connection = http.client.HTTPConnection("sidecar")
    connection.sock = _connect(socket_path)
    pid = _peer(connection.sock)
    metrics = _scrape(connection)
    counts = {name: int(metrics[f"mycelium_sidecar_{metric}"]) for name, metric in {"tasks": "tasks", **gauges}.items()}
    return of_process(pid) | of_directory(directory / "data") | counts


def of_listener(socket_path: Path) -> Usage:
    """The process that listens on a Unix socket."""
    with _connect(socket_path) as connection:
        pid = _peer(connection)
    return of_process(pid)


def of_gateway(pid: int, port: int) -> Usage:
    """The gateway. It counts refusals too, because clients hide them by reconnecting."""
    metrics = _scrape(http.client.HTTPConnection("127.0.0.1", port, timeout=_TIMEOUT_S))
    rejections = sum(value for name, value in metrics.items() if name.startswith("mycelium_gateway_rejections_total"))
    return of_process(pid) | {
        "tasks": int(metrics["mycelium_gateway_tasks"]),
        "connections": int(metrics["mycelium_gateway_connections"]),
        "queued_calls": int(metrics["mycelium_gateway_queued_calls"]),
        "refusals": int(rejections + metrics["mycelium_gateway_closed_connections_total"]),
    }


def _connect(path: Path) -> socket.socket:
    connection = socket.socket(socket.AF_UNIX)
    connection.settimeout(_TIMEOUT_S)
    connection.connect(str(path))
    return connection


def _peer(connection: socket.socket) -> int:
    """The ID of the process at the other end of a Unix socket."""
    credentials = struct.Struct("3i")
    pid, _, _ = credentials.unpack(connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, credentials.size))
    return int(pid)


def _scrape(connection: http.client.HTTPConnection) -> dict[str, float]:
    with contextlib.closing(connection):
        connection.request("GET", "/metrics")
        lines = connection.getresponse().read().decode().splitlines()
    samples = (line.rsplit(" ", 1) for line in lines if not line.startswith("#"))
    return {name: float(value) for name, value in samples}
