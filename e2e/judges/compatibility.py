"""Runs the clients that `docs/reference/store.md` lists: on etcd, a standalone store, a validator and a miner.

Each client is a program that takes a URL and a prefix that it may write.
"""

from __future__ import annotations

import contextlib
import shutil
import subprocess
import sys
from pathlib import Path

import crate
from programs import HERE, TIMEOUT_S, judges, made, run
from servers import MINER, connect, etcd, store, subnet
from session import Session

LIBRARIES = HERE / "libraries"


def clients(session: Session) -> None:
    """Runs Go's client, and in the long run also those of Python, Node and Rust."""
    programs = {"Go": [judges(), "client"]}
    if not session.is_short:
        programs |= {name: python(name) for name in ("etcd3", "aetcd", "etcd_client_py")}
        programs |= {"Node": node(), "Rust": [crate.program(LIBRARIES / "use_etcd_client.rs")]}
    with contextlib.ExitStack() as stack:
        running, miner, _ = stack.enter_context(subnet())
        reference, standalone = stack.enter_context(etcd()), stack.enter_context(store())
        places = {"etcd": (reference, ""), "standalone": (standalone, "")}
        places |= {"validator": (next(iter(running)), "shared/"), "miner": (miner, f"miners/{MINER}/")}
        for name, words in programs.items():
            # This client cannot use a unix socket.
            if name == "etcd_client_py":
                connected = (stack.enter_context(connect(miner)), f"miners/{MINER}/")
                reached = {"etcd": places["etcd"], "standalone": places["standalone"], "store connect": connected}
            else:
                reached = places
            for place, (url, prefix) in reached.items():
                session.expect(f"clients: {name} on {place}", use(words, url, f"{prefix}{name}/"), 0, "passed")
        if not session.is_short:
            session.expect("clients: etcd3gw on etcd", use(python("etcd3gw"), reference, ""), 0, "passed")
            session.expect("clients: etcd3gw fails", use(python("etcd3gw"), standalone, ""), 1, "ConnectionFailedError")


def use(words: list[str], url: str, prefix: str) -> subprocess.CompletedProcess[str]:
    """Runs a client."""
    words = ["timeout", str(TIMEOUT_S), *words, url, prefix]
    return subprocess.run(words, capture_output=True, text=True, check=False)  # noqa: S603


def python(name: str) -> list[str]:
    """The command of a Python client. `etcd3` has its own environment, because it needs an old protobuf."""
    requirements = LIBRARIES / ("requirements-etcd3.txt" if name == "etcd3" else "requirements.txt")

    def make(folder: Path) -> None:
        run([sys.executable, "-m", "venv", str(folder)], "create an environment")
        run([str(folder / "bin/pip"), "install", "--no-deps", "-r", str(requirements)], "install the Python clients")

    # Another interpreter gets a new environment.
    folder = made("python", [requirements, Path(sys.executable)], make)
    return [str(folder / "bin/python"), str(LIBRARIES / f"use_{name}.py")]


def node() -> list[str]:
    """The command of the Node client."""
    sources = [LIBRARIES / "package.json", LIBRARIES / "package-lock.json"]

    def make(folder: Path) -> None:
        for source in sources:
            shutil.copy(source, folder)
        run(["npm", "ci", "--ignore-scripts"], "install the Node client", cwd=folder)

    return ["env", f"NODE_PATH={made('node', sources, make) / 'node_modules'}", "node", str(LIBRARIES / "use_etcd3.js")]
