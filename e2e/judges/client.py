"""Sends commands with etcd's client."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Collection
from pathlib import Path
from typing import Any

from programs import (
    SIDECAR,
    TIMEOUT_S,
    judges,
    run,
    until,
)

# The default time limits of etcdctl are too short for a busy machine.
PATIENT = ("--dial-timeout=30s", "--command-timeout=30s")


def call(url: str, *words: str) -> subprocess.CompletedProcess[str]:
    """Runs a command of etcdctl."""
    words = (judges(), "etcdctl", "--endpoints", url, *PATIENT, *words)
    return subprocess.run(words, capture_output=True, text=True, check=False, timeout=TIMEOUT_S)  # noqa: S603


def statuses(urls: Collection[str]) -> dict[str, Any]:
    """The status of each server that responds. Fields with the value 0 are missing."""
    done = call(",".join(urls), "endpoint", "status", "--write-out=json")
    return {found["Endpoint"]: found["Status"] for found in json.loads(done.stdout or "null") or []}


def revision(urls: Collection[str]) -> int:
    """The revision that all these servers have reached, or 0 if one does not respond."""
    found = statuses(urls)
    return min(int(found[url]["header"]["revision"]) if url in found else 0 for url in urls)


def until_leader(urls: Collection[str]) -> str:
    """Waits until all these servers are voters and one of them leads. Returns its URL."""

    def leader() -> str | None:
        found = statuses(urls)
        leads = [url for url, status in found.items() if status.get("leader") == status["header"]["member_id"]]
        if len(found) < len(urls) or len(leads) != 1 or any(status.get("isLearner") for status in found.values()):
            return None
        # A server that has not joined yet is no learner, and knows no leader.
        return leads[0] if all(status.get("leader") for status in found.values()) else None

    return until(f"leader of {len(urls)} members", leader)


def group_status(url: str) -> dict[str, Any]:
    """The group in the status of a sidecar. Empty until the sidecar has one."""
    socket = Path(url.removeprefix("unix://")).with_name("sidecar.sock")
    if not socket.exists():
        return {}
    words = [str(SIDECAR), "status", "-o", "json", "--socket", str(socket)]
    return json.loads(run(words, "get the status"))["group"] or {}
