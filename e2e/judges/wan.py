#!/usr/bin/env python3
"""Measures a group of two owners at a round trip of 100 ms, for `make bench`.

Prints the time of a put in ms, the number of elections meanwhile, and the time of a failover in seconds.
The puts last for `WAN_MINUTES`, 10 by default.
"""

from __future__ import annotations

import os
import re
import signal
import statistics
import time

from client import call, group_status, until_leader
from faults import ended
from owners import two_owners
from programs import JudgeError, judges, run, until

# Number of killed leaders.
KILLS = 5


def put_ms(url: str) -> float:
    """Average time of the puts of one client."""
    report = run([judges(), "benchmark", "--precise", "--endpoints", url, "put", "--total=50"], "send puts")
    if "Error distribution" in report:
        raise JudgeError(f"puts have failed: {report}")
    return 1000 * float(re.findall(r"Average:\s+(\S+)", report)[0])


def main() -> None:
    """Runs the measurement."""
    with two_owners() as both:
        both.give_votes()
        until_leader(both.running)
        term = group_status(both.founder)["term"]
        times: dict[str, list[float]] = {url: [] for url in both.running}
        deadline = time.monotonic() + 60 * float(os.environ.get("WAN_MINUTES") or 10)
        while not times[both.founder] or time.monotonic() < deadline:
            for url, found in times.items():
                found.append(put_ms(url))
        elections = group_status(both.founder)["term"] - term

        gaps = []
        for _ in range(KILLS):
            leader = until_leader(both.running)
            other = next(url for url in both.running if url != leader)
            with ended(both.running, leader, signal.SIGKILL):
                started = time.monotonic()
                until("write", lambda: call(other, "put", "a", "1").returncode == 0)  # noqa: B023
                gaps.append(time.monotonic() - started)
        print(max(map(statistics.median, times.values())), elections, statistics.median(gaps))


if __name__ == "__main__":
    main()
