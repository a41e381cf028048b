"""Puts a group under load."""

from __future__ import annotations

import json
import subprocess
from concurrent.futures import ThreadPoolExecutor

from client import call, until_leader
from programs import (
    judges,
    run,
)
from servers import (
    validators,
)
from session import Session


def perf(session: Session) -> None:
    """Runs etcd's own check of the speed."""
    with validators() as running:
        urls = ",".join(running)
        until_leader(running)
        words = [judges(), "etcdctl", "--endpoints", urls, "check", "perf", "--load=s"]
        done = subprocess.run(words, capture_output=True, text=True, check=False)  # noqa: S603
        session.add("check perf", None if done.returncode == 0 and "PASS" in done.stdout else done.stdout + done.stderr)


def scans(session: Session) -> None:
    """Reads all keys a thousand times at once, and writes meanwhile."""
    # On a busy machine, only long leases prevent elections that have nothing to do with the reads.
    keys, timing = (10_000, "wan") if session.is_short else (100_000, "lan")
    with validators(timing=timing) as running:
        url = until_leader(running)

        def term() -> int:
            return int(json.loads(call(url, "get", "a", "--write-out=json").stdout)["header"]["raft_term"])

        load = [judges(), "benchmark", "--endpoints", url, "--clients=1000"]
        run([*load, "put", "--sequential-keys", f"--key-space-size={keys}", f"--total={keys}"], "write keys")
        before, errors = term(), ""
        with ThreadPoolExecutor() as threads:
            reads = threads.submit(run, [*load, "range", "\x01", "\U0010ffff", "--limit=1", "--total=1000"], "read")
            while not reads.done():
                errors += call(url, "put", "a", "1").stderr
        session.add("scans: reads succeed", reads.result().partition("Error distribution")[2] or None)
        session.add("scans: writes succeed", errors or None)
        session.add("scans: the leader stays", None if term() == before else "there was an election")
