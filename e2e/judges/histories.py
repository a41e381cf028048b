"""Checks histories with the checker of etcd's robustness tests.

Each step lasts for a number of writes, not for a time. So a slow machine checks the same as a fast one.
"""

from __future__ import annotations

import contextlib
import shutil
import signal
import subprocess
import time
from collections.abc import Collection
from pathlib import Path

from client import group_status, revision, until_leader
from faults import ended, frozen, volume
from network import Links
from programs import (
    BEFORE,
    SIDECAR,
    TIMEOUT_S,
    JudgeError,
    free_port,
    judges,
    server,
    until,
)
from servers import (
    Running,
    etcd_group,
    node_folder,
    start_again,
    store,
    validators,
)
from session import Session

# Number of writes in each step of a history, in a full run and in a short one.
WRITES = 200
SHORT_WRITES = 40
# Time for which a disk is full. The store refuses writes then, so they cannot be counted.
FULL_S = 2.5
# Longer than two leases, after which a leader without a quorum pauses its replication.
WITHOUT_QUORUM_S = 3
HAND_OVERS_MAX = 5


class Checker:
    """Sends the traffic of etcd's robustness tests, and checks its history at the end."""

    def __init__(self, session: Session, traffic: str, urls: Collection[str], timeout: str = "") -> None:
        self.writes = SHORT_WRITES if session.is_short else WRITES
        # With a short timeout, more requests reach a deposed leader. On a busy machine, few of them would succeed.
        limit = [timeout or ("2s" if session.is_short else "200ms")] if traffic == "puts" else []
        self.process = subprocess.Popen(  # noqa: S603
            [judges(), traffic, str(session.seed), ",".join(urls), *limit],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )

    def step(self, urls: Collection[str]) -> None:
        """Waits until these servers have applied the writes of one more step."""
        goal = until("revision", lambda: revision(urls)) + self.writes
        until(f"revision {goal}", lambda: self.process.poll() is not None or revision(urls) >= goal)

    def failure(self) -> str | None:
        """Ends the traffic. Returns the output of the checker, unless the history is correct."""
        try:
            output, _ = self.process.communicate(timeout=3 * TIMEOUT_S)
        except subprocess.TimeoutExpired:
            return "the checker does not end"
        return output if self.process.returncode else None

    def missed_fault(self) -> str | None:
        """Ends the traffic. Returns a failure, unless the checker finds that the history is wrong."""
        output = self.failure() or "the checker accepts the history"
        return None if "the history is wrong" in output else f"not found: {output}"

    def close(self) -> None:
        """Ends the checker, also if a step has failed."""
        self.process.kill()
        self.process.wait()


def history(session: Session) -> None:
    """Checks the history of a standalone store."""
    with store() as url, contextlib.closing(Checker(session, "history", [url])) as checker:
        for _ in range(4):
            checker.step([url])
        session.add("history", checker.failure())


def planted(session: Session) -> None:
    """Lets the store make mistakes, which the checker must find."""
    skipped_sync(session)
    for fault in () if session.is_short else ("stale", "lost", "twice"):
        address = f"127.0.0.1:{free_port()}"
        with (
            store() as url,
            server([judges(), "faulty", str(session.seed), fault, address, url], f"http://{address}") as wrong,
            contextlib.closing(Checker(session, "history", [wrong])) as checker,
        ):
            checker.step([url])
            session.add(f"planted fault: {fault}", checker.missed_fault())


def skipped_sync(session: Session) -> None:
    """Lets all disks of a group lose acknowledged writes, as if nobody had flushed them."""
    with validators() as running:
        until_leader(running)
        with contextlib.closing(Checker(session, "history", running)) as checker:
            checker.step(running)
            folders = [node_folder(url) for url in running]
            with frozen(*running.values()):
                for folder in folders:
                    shutil.copytree(folder / "data", folder / "old")
            checker.step(running)
            for process in running.values():
                process.kill()
                process.wait()
            for url, folder in zip(running, folders, strict=True):
                shutil.rmtree(folder / "data")
                (folder / "old").rename(folder / "data")
                start_again(running, url)
            until_leader(running)
            checker.step(running)
            session.add("planted fault: sync", checker.missed_fault())


def group(session: Session) -> None:
    """Checks the history while servers fail. Each fault gets a new group, because doubts add up for the checker."""
    for fault in ("killed", "cut off") if session.is_short else ("killed", "frozen", "stopped", "cut off"):
        for count in (3,) if session.is_short else (3, 5):
            links = Links() if fault == "cut off" else None
            with validators(links, count) as running:
                lose_leader(session, f"{count} validators", running, fault, links)
        if not session.is_short and fault != "cut off":
            with etcd_group() as running:
                lose_leader(session, "3 etcds", running, fault)
    for count in () if session.is_short else (3, 5):
        with volume() as disk:
            full_disk(session, count, disk)


def lose_leader(session: Session, name: str, running: Running, fault: str, links: Links | None = None) -> None:
    """Checks the history while the leader has a fault, which lasts until the others have continued without it."""
    until_leader(running)
    with contextlib.closing(Checker(session, "puts", running)) as checker:
        checker.step(running)
        leader = until_leader(running)
        others = [url for url in running if url != leader]
        if links:
            failing = links.cut(int(node_folder(leader).name))
        elif fault == "frozen":
            failing = frozen(running[leader])
        else:
            failing = ended(running, leader, signal.SIGKILL if fault == "killed" else signal.SIGTERM)
        with failing:
            until_leader(others)
            checker.step(others)
        until_leader(running)
        checker.step(running)
        session.add(f"{name}, {fault}: history", checker.failure())


def full_disk(session: Session, count: int, disk: Path) -> None:
    """Checks the history while the volume of one validator is full for a moment."""
    with validators(None, count, disk) as running:
        until_leader(running)
        with contextlib.closing(Checker(session, "puts", running)) as checker:
            checker.step(running)
            with contextlib.suppress(OSError), (disk / "filler").open("wb") as filler:
                while True:
                    filler.write(bytes(1 << 20))
            time.sleep(FULL_S)
            (disk / "filler").unlink()
            checker.step(running)
            session.add(f"{count} validators, full disk: history", checker.failure())


def update(session: Session) -> None:
    """Replaces the sidecars of a group by newer ones, the leader last, and checks the history."""
    with validators(program=BEFORE) as running:
        leader = until_leader(running)
        with contextlib.closing(Checker(session, "puts", running)) as checker:
            checker.step(running)
            for url in sorted(running, key=lambda url: url == leader):
                with ended(running, url, signal.SIGTERM, str(SIDECAR)):
                    checker.step([other for other in running if other != url])
                until_leader(running)
                checker.step(running)
            until("version 2", lambda: all(group_status(url)["state_version"] > 1 for url in running))
            checker.step(running)
            session.add("update: history", checker.failure())
        until("equal states", lambda: len({group_status(url)["state_hash"] for url in running}) == 1)


def mixed(session: Session) -> None:
    """Checks the history of a group of old and new sidecars under faults, once with each kind as its leader."""
    for kind in ("old", "new"):
        with validators(program=BEFORE) as running:
            first = until_leader(running)
            # Whoever leads in the end has a follower of the other kind.
            with ended(running, first, signal.SIGTERM, str(SIDECAR)):
                until_leader([url for url in running if url != first])
            programs = {url: str(SIDECAR) if url == first else BEFORE for url in running}
            leader = until_leader(running)
            if kind == "new":
                leader = hand_over(running, first)
            with contextlib.closing(Checker(session, "puts", running)) as checker:
                checker.step(running)
                followers = [url for url in running if url != leader]
                # The member gets a new node ID, so the leader has to change the membership.
                wiped = followers[0] if kind == "new" else first
                with ended(running, wiped, signal.SIGKILL, programs[wiped]):
                    shutil.rmtree(node_folder(wiped) / "data")
                    checker.step([url for url in running if url != wiped])
                until_leader(running)
                checker.step(running)
                with frozen(*(running[url] for url in followers)):
                    time.sleep(WITHOUT_QUORUM_S)
                leader = until_leader(running)
                checker.step(running)
                with ended(running, leader, signal.SIGKILL, programs[leader]):
                    checker.step([url for url in running if url != leader])
                until_leader(running)
                checker.step(running)
                session.add(f"mixed, {kind} leader: history", checker.failure())
            until("equal states", lambda: len({group_status(url)["state_hash"] for url in running}) == 1)


def hand_over(running: Running, successor: str) -> str:
    """Restarts old leaders until this member leads, and returns it. The others must run the older sidecar."""
    for _ in range(HAND_OVERS_MAX):
        leader = until_leader(running)
        if leader == successor:
            return leader
        with ended(running, leader, signal.SIGTERM, BEFORE):
            until_leader([url for url in running if url != leader])
    raise JudgeError(f"{successor} does not lead after {HAND_OVERS_MAX} hand-overs")
