#!/usr/bin/env python3
"""Judges the store with programs of other projects: etcd's client and checker, and the tests of another client.

    etcdctl        runs the commands of `etcdctl.txt` on etcd and on the store, and compares every output
    access         compares what users with few rights get from both
    etcd-client    runs the tests of this Rust crate on the store
    history        runs the traffic of etcd's robustness tests, and checks requests, watches and old revisions
    planted        lets the store make mistakes, which this check must find
    group          does the same with three and five validators, and with three etcds, while their leader is killed,
                   frozen, cut off and stopped, and while a disk is full
    replicas       does the same with three sidecars of one hotkey
    owners         does the same with two owners at a round trip of 100 ms, while votes and members change
    miners         lets a miner of each owner answer a job, also while a voter is down
    joining        joins the group of another owner with wrong settings, and uses its store as a client
    clusters       runs the two owners on two clusters, with an operator each. It needs root, and `--only clusters`
    perf           runs `etcdctl check perf` on three validators
    scans          sends many reads of large ranges to the leader, which must keep its term and accept writes
    roles          takes the stake of a validator away, and checks that its rights end
    outside        uses the store from the pod of a miner and by hand, and kills the validator that the miner uses
    tokens         reads and watches with etcdctl and a token, over TLS with a certificate that is added and renewed
    clients        uses watches, locks and elections with the clients of Go, Python, Node and Rust
    outages        cuts off the validator of a watching miner, and takes the majority away for longer than a lease
    upkeep         checks default rights, space, restores, deregistered hotkeys, and new rules without a chain
    update         updates three validators one after the other, and checks the history. `MYCELIUM_SIDECAR_BEFORE` is
                   the path of the older sidecar. Without it, this judge does not run.
    mixed          keeps old and new sidecars in one group, while a disk is wiped, the quorum is lost and the leader is
                   killed. It needs the same variable

`run.py --only NAME…` runs some of the judges. With `--short`, they run their short forms, also with unoptimised
programs. `TEST_SEED` is the seed of the traffic and of the planted faults. The programs are compiled once, in
`$MYCELIUM_HOME/judges`.
"""

from __future__ import annotations

import argparse
import os
import sys
import time
from collections.abc import Callable

from clusters import clusters
from comparison import access, etcdctl
from compatibility import clients
from crate import etcd_client
from histories import group, history, mixed, planted, update
from load import perf, scans
from outages import outages
from owners import joining, miners, owners, replicas
from programs import BEFORE, SIDECAR, JudgeError
from rights import outside, roles, tokens
from session import Session
from upkeep import upkeep


def main() -> int:
    """Runs the command line."""
    judges: dict[str, Callable[[Session], None]] = {"etcdctl": etcdctl, "access": access, "etcd-client": etcd_client}
    judges |= {"history": history, "planted": planted, "group": group}
    judges |= {"replicas": replicas, "owners": owners, "joining": joining, "miners": miners}
    judges |= {"perf": perf, "scans": scans, "roles": roles, "outside": outside, "tokens": tokens}
    judges |= {"clients": clients, "outages": outages, "upkeep": upkeep}
    judges |= {"update": update, "mixed": mixed} if BEFORE else {}
    default = list(judges)
    judges |= {"clusters": clusters}
    parser = argparse.ArgumentParser(description="Judge the store with etcd's own programs.")
    parser.add_argument("--only", nargs="+", choices=judges, default=default, help="run some of the judges")
    parser.add_argument("--short", action="store_true", help="run the short forms")
    arguments = parser.parse_args()
    if not os.access(SIDECAR, os.X_OK):
        print(f"no sidecar at `{SIDECAR}`: run `make build`, or set MYCELIUM_SIDECAR")
        return 1
    session = Session(arguments.short, int(os.environ.get("TEST_SEED") or 0))
    for name, judge in judges.items():
        if name in arguments.only:
            started = time.monotonic()
            try:
                judge(session)
            except JudgeError as error:
                session.add(name, str(error))
            print(f"{name}: {time.monotonic() - started:.0f} s", flush=True)
    for failure in session.failures:
        print(f"FAILED with TEST_SEED={session.seed}: {failure}")
    print(f"{session.passed} passed, {len(session.failures)} failed")
    return 1 if session.failures else 0


if __name__ == "__main__":
    sys.exit(main())
