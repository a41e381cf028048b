"""Compares the outputs of etcdctl on etcd and on the store."""

from __future__ import annotations

import contextlib
import hashlib
import json
import re
import shlex
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

from client import PATIENT, call
from programs import (
    HERE,
    TIMEOUT_S,
    JudgeError,
    judges,
    until,
)
from servers import (
    etcd,
    store,
)
from session import Session

# Commands that run until they are interrupted, and those among them that print nothing.
ENDLESS = re.compile(r"(watch|elect) ")
SILENT = ("watch w/1 --rev=99", "elect office --listen")
# Minimum time for which such a command runs, so that it can also print too much.
ENDLESS_S = 0.5

# Rights of the user `bob`, for etcd and for the store.
USERS = """
user add root:root
role add root
user grant-role root root
role add miner
role grant-permission miner read shared/ --prefix
role grant-permission miner readwrite miners/bob/ --prefix
user add bob:bob
user grant-role bob miner
auth enable
""".strip().splitlines()
RULES = {"users": {name: {"role": role, "password_sha256": hashlib.sha256(name.encode()).hexdigest()}
                   for name, role in (("root", "owner"), ("bob", "miner"))}}  # fmt: skip
# Commands of both users, with the input of `txn`.
USED = [
    ("root", "put shared/a 1", ""),
    ("root", "put miners/alice/a 1", ""),
    ("bob", "get shared/a", ""),
    ("bob", "get shared/ --prefix --write-out=json", ""),
    ("bob", "put shared/a 2", ""),
    ("bob", "del shared/a", ""),
    ("bob", "get miners/alice/a", ""),
    ("bob", "get miners/ --prefix", ""),
    ("bob", "get '' --prefix", ""),
    ("bob", "put miners/bob/a 1 --prev-kv", ""),
    ("bob", "put miners/bob/a 2 --prev-kv", ""),
    ("bob", "txn", 'val("miners/alice/a") = "1"\n\nput miners/bob/a 3\n\n\n'),
    ("bob", "txn", 'val("miners/bob/a") = "2"\n\nput miners/bob/a 3\n\nput shared/a 3\n\n'),
    ("bob", "txn", 'val("miners/bob/a") = "2"\n\nput miners/bob/a 3\n\nget shared/a\n\n'),
    ("bob", "watch shared/a --rev=1", ""),
    ("bob", "watch miners/alice/a --rev=1", ""),
    ("bob", "lease grant 100", ""),
    ("bob", "put miners/bob/b 1 --lease=$LEASE", ""),
    ("bob", "lease timetolive $LEASE --keys", ""),
    ("bob", "lease revoke $LEASE", ""),
    ("bob", "endpoint health", ""),
    ("root", "get '' --prefix", ""),
]


@dataclass
class Output:
    """What a command printed."""

    # `None` while the command runs.
    code: int | None
    out: str
    error: str


def etcdctl(session: Session) -> None:
    """Compares the outputs of etcdctl on etcd and on the store."""
    commands: list[tuple[str, str]] = []
    for line in (HERE / "etcdctl.txt").read_text().splitlines():
        if line.startswith("|"):
            command, text = commands.pop()
            commands.append((command, f"{text}{line[2:]}\n"))
        elif line and not line.startswith("#"):
            commands.append((line, ""))
    with etcd() as reference, store() as ours:
        leases = {reference: "", ours: ""}
        for command, text in commands:
            session.add(f"etcdctl {command}", difference(leases, command, text))


def access(session: Session) -> None:
    """Compares what users with few rights get from etcd and from the store."""
    with tempfile.NamedTemporaryFile("w", suffix=".json") as rules:
        json.dump(RULES, rules)
        rules.flush()
        with etcd() as reference, store(None, "--access-file", rules.name) as ours:
            leases = {reference: "", ours: ""}
            for command in USERS:
                if (done := call(reference, *command.split())).returncode:
                    raise JudgeError(f"etcd refuses `{command}`: {done.stderr}")
            for user, command, text in USED:
                failure = difference(leases, command, text, f"--user={user}:{user}")
                session.add(f"{user}: {command} {text!r}", failure)


def difference(leases: dict[str, str], command: str, text: str, *flags: str) -> str | None:
    """Runs a command with an input on etcd and on the store. `leases` has the last lease of each, by URL."""
    is_endless = ENDLESS.match(command) is not None
    with contextlib.ExitStack() as stack:
        readers = [stack.enter_context(ctl(url, command, text, leases, flags)) for url in leases]

        def complete() -> tuple[Output, Output] | None:
            expected, got = (read() for read in readers)
            have_ended = expected.code is not None and got.code is not None
            are_equal = is_endless and got == expected and (expected.out or command in SILENT)
            return (expected, got) if have_ended or are_equal else None

        time.sleep(ENDLESS_S if is_endless else 0)
        try:
            expected, got = until("complete output", complete)
        except JudgeError as error:
            return f"{error}: {[read() for read in readers]}"
        return None if got == expected else f"\n  etcd:  {expected}\n  store: {got}"


@contextlib.contextmanager
def ctl(
    url: str, command: str, text: str, leases: dict[str, str], flags: tuple[str, ...]
) -> Iterator[Callable[[], Output]]:
    """Runs a command of etcdctl, and remembers the lease that it creates. Returns a reader of the output so far."""
    words = [judges(), "etcdctl", "--endpoints", url, *PATIENT, *flags]
    words += shlex.split(command.replace("$LEASE", leases[url]))
    with tempfile.TemporaryDirectory(prefix="judges-") as folder:
        given, out, error = (Path(folder) / name for name in ("in", "out", "error"))
        given.write_text(text)
        with given.open() as stdin, out.open("w") as stdout, error.open("w") as stderr:
            process = subprocess.Popen(words, stdin=stdin, stdout=stdout, stderr=stderr)  # noqa: S603

        def read() -> Output:
            output = Output(process.poll(), out.read_text(), error.read_text())
            if found := re.search(r"lease (\w+) granted", output.out):
                leases[url] = found[1]
            return masked(output, leases[url])

        try:
            yield read
        finally:
            process.terminate()
            process.wait(TIMEOUT_S)


def masked(output: Output, lease: str) -> Output:
    """Replaces what is different on every server: ids, ports, times, the term, pointers, and the order of keys."""

    def mask(text: str) -> str:
        for name in ("cluster_id", "member_id", "raft_term", "RaftTerm", "ID"):
            text = re.sub(rf'("?{name}"? ?: ?)\d+', r"\1N", text)
        if lease:
            text = text.replace(lease, "LEASE").replace(str(int(lease, 16)), "LEASE")
        text = re.sub(r"\b[0-9a-f]{14,16}\b", "ID", text)
        text = re.sub(r"0x[0-9a-f]+", "POINTER", text)
        text = re.sub(r"(?<=attached keys\(\[)[^]]+", lambda keys: " ".join(sorted(keys[0].split())), text)
        text = re.sub(r"127\.0\.0\.1:\d+", "ADDRESS", text)
        text = re.sub(r"(remaining\(|took (= )?)[\d.]+(µ|m)?s", r"\1TIME", text)
        return re.sub(r'"ts":"[^"]*"', '"ts":"TIME"', text)

    return Output(output.code, mask(output.out), mask(output.error))
