#!/usr/bin/env python3
"""Judges the store with programs of other projects: etcd's client and checker, and the tests of another client.

    etcdctl        runs the commands of `etcdctl.txt` on etcd and on the store, and compares every output
    access         compares what users with few rights get from both
    etcd-client    runs the tests of this Rust crate on the store
    history        runs the traffic of etcd's robustness tests, and checks requests, watches and old revisions
    planted        lets the store make mistakes, which this check must find
    group          does the same with three and five validators, and with three etcds, while their leader is killed,
                   frozen, cut off and stopped, and while a disk is full
    perf           runs `etcdctl check perf` on three validators
    scans          sends many reads of large ranges to the leader, which must keep its term and accept writes
    roles          takes the stake of a validator away, and checks that its rights end
    outside        uses the store from the pod of a miner and by hand, and kills the validator that the miner uses
    tokens         reads and watches with etcdctl and a token, over TLS with a certificate that is added and renewed
    update         updates three validators one after the other, and checks the history. `MYCELIUM_SIDECAR_BEFORE` is
                   the path of the older sidecar. Without it, this judge does not run.

`run.py --only NAME…` runs some of the judges. The programs are compiled once, in `$MYCELIUM_HOME/judges`.
"""

from __future__ import annotations

import argparse
import asyncio
import base64
import contextlib
import fcntl
import functools
import hashlib
import json
import os
import re
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

HERE = Path(__file__).resolve().parent
ROOT = HERE.parent.parent
CACHE = Path(os.environ.get("MYCELIUM_HOME", Path.home() / ".cache" / "mycelium")) / "judges"
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target"))
TOOLCHAIN = ROOT / "rust-toolchain.toml"
SIDECAR = Path(os.environ.get("MYCELIUM_SIDECAR", TARGET / "release" / "mycelium-sidecar"))
# Sidecar of an earlier version.
BEFORE = os.environ.get("MYCELIUM_SIDECAR_BEFORE")
DEVCHAIN = Path(os.environ.get("MYCELIUM_DEVCHAIN", TARGET / "release" / "mycelium-devchain"))

START_TIMEOUT_S = 20
COMMAND_TIMEOUT_S = 20
# Times after which a command that never ends is interrupted. The second one is for a busy machine.
ENDLESS_S = (0.5, 5)
ENDLESS = re.compile(r"^(watch|elect) ")
HISTORY_S = 10
# Longer than the lease of a leader.
FROZEN_S = 2.5
# Time of a check while servers fail, and while they are updated.
FAULT_S = 6
UPDATE_S = 15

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

# Hotkeys, each with the number of its seed.
ALL = {
    1: "5CcyqxXnJucaCnQQvvUg5EPzj1uoNAxACZvzArHw5aVDvgNH",
    2: "5CfCr47V5Dte6bwxNBE8K9oNnQd9fiay6aDEEkgYtFv7w4Fq",
    3: "5FJ4gu9eVX6DG4qYi1hxkUgu1yaTm1CnQ4MiiZPjPVaXiATo",
    4: "5GUEW7AH1VGD9XPqTJ7ZEbcTbLW6ZHkFJ8dAHWRMz2Q1MEuU",
    5: "5DeZAMjvpmKhgfoju3A2nSarhrSWDrk25vDi38UocrqVUB6z",
}
# The validators of a group. Some groups have more.
HOTKEYS = {number: ALL[number] for number in (1, 2, 3)}
MINER = ALL[4]
# Number of its writes while a validator fails.
WRITES = 40

# The version of the crate, and its tests for the calls that the store has.
CRATE = "0.21.1"
CRATE_TESTS = (
    "test_put test_get test_get_stream test_get_stream_chunked test_delete test_compact test_txn test_watch "
    "test_grant_revoke test_keep_alive test_time_to_live test_leases test_status test_hash_kv test_defragment "
    "test_alarm test_namespace_kv"
)
# The port that these tests use.
CRATE_PORT = 2379


class JudgeError(Exception):
    """A judge cannot run."""


@dataclass
class Totals:
    """Results of all judges."""

    passed: int = 0
    failures: list[str] = field(default_factory=list)

    def add(self, name: str, failure: str | None) -> None:
        """Adds one result."""
        if failure is None:
            self.passed += 1
        else:
            self.failures.append(f"{name}: {failure}")


def main() -> int:
    """Runs the command line."""
    judges: dict[str, Callable[[Totals], None]] = {"etcdctl": etcdctl, "access": access, "etcd-client": etcd_client}
    judges |= {"history": history, "planted": planted, "group": group}
    judges |= {"perf": perf, "scans": scans, "roles": roles, "outside": outside, "tokens": tokens}
    judges |= {"update": update} if BEFORE else {}
    parser = argparse.ArgumentParser(description="Judge the store with etcd's own programs.")
    parser.add_argument("--only", nargs="+", choices=judges, default=list(judges), help="run some of the judges")
    only = parser.parse_args().only
    if not os.access(SIDECAR, os.X_OK):
        print(f"no sidecar at `{SIDECAR}`: run `make build`, or set MYCELIUM_SIDECAR")
        return 1
    totals = Totals()
    for name, judge in judges.items():
        if name in only:
            started = time.monotonic()
            try:
                judge(totals)
            except JudgeError as error:
                totals.add(name, str(error))
            print(f"{name}: {time.monotonic() - started:.0f} s", flush=True)
    for failure in totals.failures:
        print(f"FAILED {failure}")
    print(f"{totals.passed} passed, {len(totals.failures)} failed, 0 not possible")
    return 1 if totals.failures else 0


# ---- programs ----------------------------------------------------------------------------------------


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
        environ = {**os.environ, "CGO_ENABLED": "0", "GOTOOLCHAIN": "local", "GOWORK": "off"}
        run([go, "build", "-trimpath", "-o", str(folder / "judges"), "."], "compile the judges", cwd=HERE, env=environ)

    return str(made("go", [HERE / name for name in ("go.mod", "go.sum", "main.go", "faulty.go")], make) / "judges")


def run(words: list[str], purpose: str, **options: object) -> str:
    """Runs a command that must succeed, and returns its output."""
    done = subprocess.run(words, capture_output=True, text=True, check=False, **options)  # type: ignore[call-overload]  # noqa: S603
    if done.returncode:
        raise JudgeError(f"cannot {purpose}: {(done.stdout + done.stderr)[-2000:]}")
    return str(done.stdout)


def free_port() -> int:
    """A port that is free now."""
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        return int(listener.getsockname()[1])


@contextlib.contextmanager
def server(words: list[str], url: str) -> Iterator[str]:
    """Runs a server until the end of the block."""
    if is_open(url):
        raise JudgeError(f"another program listens at {url}: stop it first")
    with tempfile.TemporaryFile("w+") as log:
        process = subprocess.Popen(words, stdout=log, stderr=log, text=True)  # noqa: S603
        try:
            deadline = time.monotonic() + START_TIMEOUT_S
            while not is_open(url):
                if process.poll() is not None or time.monotonic() > deadline:
                    log.seek(0)
                    raise JudgeError(f"`{words[0]}` did not start: {log.read()[-1000:]}")
                time.sleep(0.02)
            yield url
        finally:
            process.terminate()
            process.wait(START_TIMEOUT_S)


def is_open(url: str) -> bool:
    """Whether a server listens at a URL."""
    host, _, port = url.removeprefix("http://").rpartition(":")
    with contextlib.suppress(OSError), socket.create_connection((host, int(port)), timeout=1):
        return True
    return False


def store(port: int | None = None, *flags: str) -> contextlib.AbstractContextManager[str]:
    """Runs an empty store."""
    url = f"http://127.0.0.1:{port or free_port()}"
    return server([str(SIDECAR), "store", "--listen", url, *flags], url)


@contextlib.contextmanager
def validators(
    links: Links | None = None,
    count: int = 3,
    disk: Path | None = None,
    settings: dict[str, Any] | None = None,
    *more_flags: str,
    program: str | None = None,
) -> Iterator[dict[str, subprocess.Popen[bytes]]]:
    """Runs validators, which share one store. Returns their processes by the URL of the store.

    The first one has its data on `disk`.

    Without settings for the Network, they have no chain, and all rights.
    """
    peers = {number: free_port() for number in list(ALL)[:count]}
    group = {"cluster_id": "judges", "bootstrap_member": ALL[1], "bootstrapped": False, "voters": count}
    network = {"network": "test", "endpoints": ["ws://127.0.0.1:1"], "netuid": 1, "genesis_hash": None, "group": group}
    network |= {"minimum_stake": "1", "verification_ttl_s": 60, "allow_private_addresses": True}
    network |= settings or {"store": {"owners": list(ALL.values())}}
    with tempfile.TemporaryDirectory(prefix="judges-") as name, contextlib.ExitStack() as stack:
        running = {}
        for number, peer in peers.items():
            ports = links.ports(number, peers) if links else peers
            members = [{"hotkey": ALL[other], "address": f"127.0.0.1:{port}"} for other, port in ports.items()]
            group["members"] = sorted(members, key=lambda member: member["hotkey"])
            flags = ["--kind=validator", f"--peer-listen=127.0.0.1:{peer}"]
            flags += more_flags
            if disk and number == 1:
                flags.append(f"--data-dir={disk}")
            url, process = sidecar(stack, Path(name) / str(number), number, network, *flags, program=program)
            running[url] = process
        try:
            yield running
        finally:
            end(running)


class Links:
    """The connections between validators. A cut one stays open, and loses all data, as in a broken network."""

    def __init__(self) -> None:
        """Starts a thread that passes on the data."""
        self.loop = asyncio.new_event_loop()
        self.lost: set[int] = set()
        threading.Thread(target=self.loop.run_forever, daemon=True).start()

    def ports(self, source: int, peers: dict[int, int]) -> dict[int, int]:
        """The ports at which a validator reaches the others."""

        def port(target: int) -> int:
            async def connect(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
                with contextlib.suppress(OSError):
                    others = await asyncio.open_connection("127.0.0.1", peers[target])
                    await asyncio.gather(self.pump(reader, others[1], ends), self.pump(others[0], writer, ends))

            ends = {source, target}
            serving = asyncio.run_coroutine_threadsafe(asyncio.start_server(connect, "127.0.0.1", 0), self.loop)
            return int(serving.result().sockets[0].getsockname()[1])

        return {target: peers[target] if target == source else port(target) for target in peers}

    def cut(self, url: str) -> None:
        """Cuts a validator off until the others have a new leader."""
        self.lost.add(int(Path(url.removeprefix("unix://")).parent.name))
        time.sleep(FROZEN_S)
        self.lost.clear()

    async def pump(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, ends: set[int]) -> None:
        """Passes on the data of a connection in one direction."""
        with contextlib.suppress(OSError):
            while data := await reader.read(65536):
                while self.lost & ends:
                    await asyncio.sleep(0.05)
                writer.write(data)
                await writer.drain()
        writer.close()


def restart(
    running: dict[str, subprocess.Popen[bytes]], url: str, how: signal.Signals, program: str | None = None
) -> None:
    """Ends a server, and starts it, or another program, a second later."""
    running[url].send_signal(how)
    running[url].wait(START_TIMEOUT_S)
    time.sleep(1)
    words, nowhere = running[url].args, subprocess.DEVNULL
    running[url] = subprocess.Popen(words, executable=program, stdout=nowhere, stderr=nowhere)  # noqa: S603


def end(running: dict[str, subprocess.Popen[bytes]]) -> None:
    """Ends all servers."""
    for process in running.values():
        process.terminate()
    for process in running.values():
        process.wait(START_TIMEOUT_S)


def sidecar(
    stack: contextlib.ExitStack,
    folder: Path,
    number: int,
    network: dict[str, object],
    *flags: str,
    program: str | None = None,
) -> tuple[str, subprocess.Popen[bytes]]:
    """Runs the sidecar of a node in an empty folder. Returns the URL of its store, and its process."""
    folder.mkdir()
    (folder / "network.json").write_text(json.dumps(network))
    (folder / "hotkey").write_text("0x" + f"{number:02x}" * 32)
    files = {"config": "network.json", "hotkey-file": "hotkey", "data-dir": "data", "socket": "sidecar.sock"}
    words = [f"--{flag}={folder / file}" for flag, file in {**files, "lease-file": "lease"}.items()]
    if any(flag.startswith("--data-dir=") for flag in flags):
        words = [word for word in words if not word.startswith("--data-dir=")]
    words = [program or str(SIDECAR), "run", "--listen=127.0.0.1:0", *words, *flags]
    return f"unix://{folder / 'store.sock'}", background(stack, words, folder / "log")


def background(stack: contextlib.ExitStack, words: list[str], log: Path) -> subprocess.Popen[bytes]:
    """Runs a program until the end of the stack."""
    output = stack.enter_context(log.open("w"))
    process = subprocess.Popen(words, stdout=output, stderr=output)  # noqa: S603
    stack.callback(process.wait, START_TIMEOUT_S)
    stack.callback(process.terminate)
    return process


@contextlib.contextmanager
def etcd() -> Iterator[str]:
    """Runs an empty etcd."""
    url, peer = f"http://127.0.0.1:{free_port()}", f"http://127.0.0.1:{free_port()}"
    with tempfile.TemporaryDirectory(prefix="judges-") as folder:
        words = [judges(), "etcd", "--name", "store", "--data-dir", folder, "--log-level", "error"]
        words += ["--listen-client-urls", url, "--advertise-client-urls", url, "--listen-peer-urls", peer]
        words += ["--initial-advertise-peer-urls", peer, "--initial-cluster", f"store={peer}"]
        with server(words, url):
            yield url


# ---- etcdctl -----------------------------------------------------------------------------------------


@dataclass
class Output:
    """What a command printed."""

    code: int
    out: str
    error: str


def etcdctl(totals: Totals) -> None:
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
            for timeout_s in ENDLESS_S if ENDLESS.match(command) else (COMMAND_TIMEOUT_S,):
                expected, got = (ctl(url, command, text, leases, timeout_s) for url in leases)
                if got == expected:
                    break
            totals.add(f"etcdctl {command}", None if got == expected else f"\n  etcd:  {expected}\n  store: {got}")


def access(totals: Totals) -> None:
    """Compares what users with few rights get from etcd and from the store."""
    with tempfile.NamedTemporaryFile("w", suffix=".json") as rules:
        json.dump(RULES, rules)
        rules.flush()
        with etcd() as reference, store(None, "--access-file", rules.name) as ours:
            leases = {reference: "", ours: ""}
            for command in USERS:
                if (done := ctl(reference, command, "", leases, COMMAND_TIMEOUT_S)).code:
                    raise JudgeError(f"etcd refuses `{command}`: {done.error}")
            for user, command, text in USED:
                for timeout_s in ENDLESS_S if ENDLESS.match(command) else (COMMAND_TIMEOUT_S,):
                    line = f"--user {user}:{user} {command}"
                    expected, got = (ctl(url, line, text, leases, timeout_s) for url in leases)
                    if got == expected:
                        break
                failure = None if got == expected else f"\n  etcd:  {expected}\n  store: {got}"
                totals.add(f"{user}: {command} {text!r}", failure)


def ctl(url: str, command: str, text: str, leases: dict[str, str], timeout_s: float) -> Output:
    """Runs one command of etcdctl, and remembers the lease that it creates."""
    command = command.replace("$LEASE", leases[url])
    process = subprocess.Popen(  # noqa: S603
        [judges(), "etcdctl", "--endpoints", url, *shlex.split(command)],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )
    try:
        out, error = process.communicate(text, timeout=timeout_s)
    except subprocess.TimeoutExpired:
        process.terminate()
        out, error = process.communicate()
    if found := re.search(r"lease (\w+) granted", out):
        leases[url] = found[1]
    return masked(Output(process.returncode, out, error), leases[url])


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


# ---- other judges ------------------------------------------------------------------------------------


def etcd_client(totals: Totals) -> None:
    """Runs the tests of the Rust crate `etcd-client`."""
    test = ["cargo", "test", "--quiet", "--test", "client", "--test", "namespace"]

    def make(folder: Path) -> None:
        # Cargo and rustup look for it in the parents of each folder.
        shutil.copy(TOOLCHAIN, folder)
        # The crate compiles its `.proto` files with `protoc`, and protox has the same flags.
        install = ["cargo", "install", "--quiet", "--locked", "--features", "bin", "--root", str(folder), "protox"]
        run(install, "install protox", cwd=folder, env=environ(folder))
        (folder / "fetch/src").mkdir(parents=True)
        (folder / "fetch/src/lib.rs").touch()
        manifest = f'[package]\nname = "fetch"\n[workspace]\n[dependencies]\netcd-client = "={CRATE}"\n'
        (folder / "fetch/Cargo.toml").write_text(manifest)
        metadata = run(["cargo", "metadata", "--format-version=1"], "fetch the crate", cwd=folder / "fetch")
        (found,) = (item for item in json.loads(metadata)["packages"] if item["name"] == "etcd-client")
        shutil.copytree(Path(found["manifest_path"]).parent, folder / "crate")
        with (folder / "crate/Cargo.toml").open("a") as added:
            added.write("\n[workspace]\n")
        run([*test, "--no-run"], "compile the tests", cwd=folder / "crate", env=environ(folder))

    def environ(folder: Path) -> dict[str, str]:
        own = ("CARGO_TARGET_DIR", "RUSTC_WRAPPER", "RUSTFLAGS")
        kept = {name: value for name, value in os.environ.items() if name not in own}
        build = {"CARGO_TARGET_DIR": str(folder / "target"), "CARGO_PROFILE_DEV_DEBUG": "0"}
        return {**kept, **build, "PROTOC": str(folder / "bin/protox")}

    folder = made(f"etcd-client-{CRATE}", [TOOLCHAIN], make)
    with store(CRATE_PORT):
        names = CRATE_TESTS.split()
        words = [*test, "--", "--include-ignored", "--exact", *names]
        output = run(words, "pass the tests", cwd=folder / "crate", env=environ(folder))
    passed = sum(int(number) for number in re.findall(r"(\d+) passed", output))
    totals.add("etcd-client", None if passed == len(names) else f"some tests did not run: {output}")


def history(totals: Totals) -> None:
    """Runs the checker of etcd's robustness tests."""
    with store() as url:
        run([judges(), "history", str(HISTORY_S), url], "find a correct history")
        totals.add("history", None)


def planted(totals: Totals) -> None:
    """Lets the store make mistakes, which the checker must find."""
    for fault in ("stale", "lost", "twice"):
        address = f"127.0.0.1:{free_port()}"
        with store() as url, server([judges(), "faulty", fault, address, url], f"http://{address}") as wrong:
            words = [judges(), "history", str(HISTORY_S // 2), wrong]
            done = subprocess.run(words, capture_output=True, text=True, check=False)  # noqa: S603
            is_found = done.returncode and "the history is wrong" in done.stderr
            totals.add(f"planted fault: {fault}", None if is_found else f"not found: {done.stdout}{done.stderr}")
    totals.add("planted fault: sync", None if skipped_sync() else "not found")


def skipped_sync() -> bool:
    """Returns whether the checker finds a group whose disks have lost the last writes, because nobody flushed them."""
    with validators() as running:
        urls = ",".join(running)
        until("group of three validators", lambda: leader(urls, len(running)))
        words = [judges(), "history", str(HISTORY_S), urls]
        checker = subprocess.Popen(words, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)  # noqa: S603
        time.sleep(HISTORY_S / 4)
        folders = [Path(url.removeprefix("unix://")).parent for url in running]
        for process in running.values():
            process.send_signal(signal.SIGSTOP)
        for folder in folders:
            shutil.copytree(folder / "data", folder / "old")
        for process in running.values():
            process.send_signal(signal.SIGCONT)
        time.sleep(HISTORY_S / 4)
        for process in running.values():
            process.kill()
            process.wait()
        for folder in folders:
            shutil.rmtree(folder / "data")
            (folder / "old").rename(folder / "data")
        for url, process in running.items():
            running[url] = subprocess.Popen(process.args, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)  # noqa: S603
        output, _ = checker.communicate()
        return checker.returncode != 0 and "the history is wrong" in output


def group(totals: Totals) -> None:
    """Checks the history while servers fail. Each fault gets a new group, because doubts add up for the checker."""
    for fault in ("killed", "frozen", "stopped", "cut off", "full disk"):
        for count in (3, 5):
            with volume() if fault == "full disk" else contextlib.nullcontext() as disk:
                links = Links() if fault == "cut off" else None
                if fault == "full disk" and disk is None:
                    continue
                cause = links.cut if links else None
                if disk:
                    cause = functools.partial(fill, disk)
                with validators(links, count, disk) as running:
                    check(totals, f"{count} validators", running, fault, cause)
        if fault in ("killed", "frozen", "stopped"):
            with etcd_group() as running:
                check(totals, "3 etcds", running, fault)


def check(
    totals: Totals,
    name: str,
    running: dict[str, subprocess.Popen[bytes]],
    fault: str,
    cause: Callable[[str], None] | None = None,
) -> None:
    """Checks the history while the leader has a fault."""
    urls = ",".join(running)
    first = until(f"group of {len(running)} members", lambda: leader(urls, len(running)))
    words = [judges(), "puts", str(FAULT_S), urls]
    checker = subprocess.Popen(words, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)  # noqa: S603
    time.sleep(1)
    if cause:
        cause(first)
    elif fault == "frozen":
        running[first].send_signal(signal.SIGSTOP)
        time.sleep(FROZEN_S)
        running[first].send_signal(signal.SIGCONT)
    else:
        restart(running, first, signal.SIGKILL if fault == "killed" else signal.SIGTERM)
    output, _ = checker.communicate()
    totals.add(f"{name}, {fault}: history", output if checker.returncode else None)
    changed = until("leader", lambda: leader(urls, len(running))) != first
    # An etcd can win again after its restart.
    is_expected = changed or fault == "full disk" or "etcd" in name
    totals.add(f"{name}, {fault}: leader", None if is_expected else "the others have not elected a new leader")


@contextlib.contextmanager
def volume() -> Iterator[Path | None]:
    """A small volume. Only root can create one."""
    with tempfile.TemporaryDirectory(prefix="judges-") as folder:
        mount = ["mount", "-t", "tmpfs", "-o", "size=400m", "judges", folder]
        if subprocess.run(mount, capture_output=True, check=False).returncode:  # noqa: S603
            yield None
            return
        try:
            yield Path(folder)
        finally:
            run(["umount", folder], "unmount the volume")


def fill(disk: Path, _leader: str) -> None:
    """Uses up the space of a volume for a moment."""
    with contextlib.suppress(OSError), (disk / "filler").open("wb") as filler:
        while True:
            filler.write(bytes(1 << 20))
    time.sleep(FROZEN_S)
    (disk / "filler").unlink()


@contextlib.contextmanager
def etcd_group() -> Iterator[dict[str, subprocess.Popen[bytes]]]:
    """Runs three etcds. Returns their processes by their URLs."""
    names = {f"etcd{number}": [f"http://127.0.0.1:{free_port()}" for _ in range(2)] for number in range(3)}
    cluster = ",".join(f"{name}={peer}" for name, (_, peer) in names.items())
    with tempfile.TemporaryDirectory(prefix="judges-") as folder:
        running = {}
        for name, (url, peer) in names.items():
            words = [judges(), "etcd", "--name", name, "--data-dir", f"{folder}/{name}", "--log-level", "error"]
            words += ["--listen-client-urls", url, "--advertise-client-urls", url, "--listen-peer-urls", peer]
            words += ["--initial-advertise-peer-urls", peer, "--initial-cluster", cluster]
            running[url] = subprocess.Popen(words, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)  # noqa: S603
        try:
            yield running
        finally:
            end(running)


def perf(totals: Totals) -> None:
    """Runs etcd's own check of the speed."""
    with validators() as running:
        urls = ",".join(running)
        until("group of three validators", lambda: leader(urls, len(running)))
        words = [judges(), "etcdctl", "--endpoints", urls, "check", "perf", "--load=s"]
        done = subprocess.run(words, capture_output=True, text=True, check=False)  # noqa: S603
        totals.add("check perf", None if done.returncode == 0 and "PASS" in done.stdout else done.stdout + done.stderr)


def scans(totals: Totals) -> None:
    """Reads 100,000 keys a thousand times at once, and writes meanwhile."""
    with validators() as running:
        url = until("group of three validators", lambda: leader(",".join(running), len(running)))

        def term() -> int:
            return int(json.loads(call(url, "get", "a", "--write-out=json").stdout)["header"]["raft_term"])

        load = [judges(), "benchmark", "--endpoints", url, "--clients=1000"]
        run([*load, "put", "--sequential-keys", "--key-space-size=100000", "--total=100000"], "write keys")
        before, errors = term(), ""
        with ThreadPoolExecutor() as threads:
            reads = threads.submit(run, [*load, "range", "\x01", "\U0010ffff", "--limit=1", "--total=1000"], "read")
            while not reads.done():
                errors += call(url, "put", "a", "1").stderr
        totals.add("scans: reads succeed", reads.result().partition("Error distribution")[2] or None)
        totals.add("scans: writes succeed", errors or None)
        totals.add("scans: the leader stays", None if term() == before else "there was an election")


@contextlib.contextmanager
def devchain(stakes: dict[str, int]) -> Iterator[str]:
    """Runs a development chain with these hotkeys and stakes on subnet 1. Returns its URL."""
    neurons = [{"hotkey": hotkey, "coldkey": "//Ferdie", "stake": str(stake)} for hotkey, stake in stakes.items()]
    genesis = {"subnets": [{"netuid": 1, "hyperparameters": {"tempo": 10}, "neurons": neurons}]}
    url = f"http://127.0.0.1:{free_port()}"
    with tempfile.NamedTemporaryFile("w", suffix=".json") as file:
        json.dump(genesis, file)
        file.flush()
        words = [str(DEVCHAIN), "--listen", url.removeprefix("http://"), "--block-time=250ms", "--genesis", file.name]
        with server(words, url):
            yield url.replace("http", "ws")


def call(url: str, *words: str) -> subprocess.CompletedProcess[str]:
    """Runs a command of etcdctl."""
    words = (judges(), "etcdctl", "--endpoints", url, *words)
    return subprocess.run(words, capture_output=True, text=True, check=False, timeout=COMMAND_TIMEOUT_S)  # noqa: S603


def roles(totals: Totals) -> None:
    """Takes the stake of a validator away, and checks that its requests fail and its watches end."""
    with contextlib.ExitStack() as stack:
        chain = stack.enter_context(devchain(dict.fromkeys(HOTKEYS.values(), 5000)))
        limits = [{"to": HOTKEYS[2], "keys": 1}]
        network = {"endpoints": [chain], "minimum_stake": "1000", "store": {"limits": limits}}
        running = list(stack.enter_context(validators(settings=network)))
        until("group of three validators", lambda: leader(",".join(running), len(running)))
        rich, limited, poor = running

        def can_i(url: str, *words: str) -> subprocess.CompletedProcess[str]:
            socket = url.removeprefix("unix://").replace("store.sock", "sidecar.sock")
            words = (str(SIDECAR), "can-i", *words, "--socket", socket)
            return subprocess.run(words, capture_output=True, text=True, check=False)  # noqa: S603

        def expect(what: str, done: subprocess.CompletedProcess[str], code: int, text: str) -> None:
            is_expected = done.returncode == code and text in done.stdout + done.stderr
            totals.add(f"roles: {what}", None if is_expected else f"{done}")

        stake = ["--from=//Ferdie", f"--hotkey={HOTKEYS[3]}", "--netuid=1", "--amount=4500", f"--url={chain}"]
        expect("validators write shared keys", call(poor, "put", "shared/a", "1"), 0, "OK")
        expect("and no others", call(poor, "put", "a", "1"), 1, "etcdserver: permission denied")
        expect("the first key is within the limit", call(limited, "put", "shared/b", "1"), 0, "OK")
        expect("the second key is not", call(limited, "put", "shared/c", "1"), 1, "stores 1 keys, and its limit is 1")
        expect("can-i gives the rule", can_i(poor, "write", "shared/a"), 0, "`validator` may write `shared/`")
        words = [judges(), "etcdctl", "--endpoints", poor, "watch", "shared/", "--prefix"]
        watch = subprocess.Popen(words, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)  # noqa: S603
        stack.callback(watch.kill)
        run([str(DEVCHAIN), "tx", "remove-stake", *stake], "remove the stake")
        until("end of the watch", lambda: None if watch.poll() is None else "ended")
        totals.add("roles: the watch ends", None if watch.returncode else f"exit code 0: {watch.communicate()}")
        expect("requests fail", call(poor, "get", "shared/a"), 1, "etcdserver: permission denied")
        expect("can-i gives the reason", can_i(poor, "read", "shared/a"), 2, "below the minimum of 1000")
        expect(
            "others see the same",
            can_i(rich, "read", "shared/a", "--as", HOTKEYS[3]),
            2,
            "raise the stake of the validator to 1000",
        )
        expect("others keep their rights", call(rich, "put", "shared/a", "2"), 0, "OK")
        run([str(DEVCHAIN), "tx", "add-stake", *stake], "return the stake")
        until("return of the rights", lambda: None if call(poor, "get", "shared/a").returncode else "returned")


def outside(totals: Totals) -> None:
    """Uses the store from the pod of a miner and by hand, and kills the validator that the miner uses."""
    with contextlib.ExitStack() as stack:
        stakes = {**dict.fromkeys(HOTKEYS.values(), 5000), MINER: 0}
        chain = stack.enter_context(devchain(stakes))
        running = stack.enter_context(validators(settings={"endpoints": [chain], "minimum_stake": "1000"}))
        first = next(iter(running))
        until("group of three validators", lambda: leader(",".join(running), len(running)))
        network = json.loads((Path(first.removeprefix("unix://")).parent / "network.json").read_text())
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="judges-")))
        miner, process = sidecar(stack, folder / "miner", 4, network, "--kind=miner")
        members = [f"{member['hotkey']}@{member['address']}" for member in network["group"]["members"]]

        def connect(name: str, number: int, *validators: str) -> str:
            (folder / name).write_text("0x" + f"{number:02x}" * 32)
            url = f"unix://{folder / name}.sock"
            words = [str(SIDECAR), "store", "connect", "--group=judges", f"--hotkey-file={folder / name}"]
            words += [f"--listen={url}", *(f"--validator={validator}" for validator in validators)]
            background(stack, words, folder / f"{name}.log")
            return url

        by_hand, unknown = connect("hand", 4, *members), connect("unknown", 5, *members)
        other = connect(
            "other", 4, f"{HOTKEYS[1]}@{members[1].partition('@')[2]}", f"{MINER}@{members[2].partition('@')[2]}"
        )

        def expect(what: str, done: subprocess.CompletedProcess[str], code: int, text: str) -> None:
            is_expected = done.returncode == code and text in done.stdout + done.stderr
            totals.add(f"outside: {what}", None if is_expected else f"{done}")

        own = f"miners/{MINER}/"
        until("store of the miner", lambda: None if call(miner, "put", f"{own}a", "1").returncode else "there")
        expect("a process by hand has the same rights", call(by_hand, "get", f"{own}a"), 0, "1")
        expect("validators read what miners write", call(first, "get", f"{own}a"), 0, "1")
        expect("miners read what validators write", call(first, "put", "shared/a", "2"), 0, "OK")
        expect("and see it at once", call(miner, "get", "shared/a"), 0, "2")
        expect("miners do not write shared keys", call(miner, "put", "shared/a", "3"), 1, "permission denied")
        expect("unknown hotkeys have no rights", call(unknown, "get", "shared/a"), 1, "permission denied")
        expect("other hotkeys are no validators", call(other, "get", "shared/a"), 1, "")

        words = [judges(), "etcdctl", "--endpoints", miner, "watch", own, "--prefix", "--write-out=json"]
        watch = subprocess.Popen(words, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)  # noqa: S603
        stack.callback(watch.kill)
        time.sleep(1)
        written = []
        for number in range(WRITES):
            if number == WRITES // 2:
                running[connected(process.pid, {url: port(url, network) for url in running})].kill()
            written.append(str(number))
            done = call(miner, "put", f"{own}b", str(number))
            if done.returncode:
                expect(f"write {number}", done, 0, "OK")
        seen: list[str] = []
        reader = threading.Thread(target=lambda: seen.extend(values(watch, len(written))))
        reader.start()
        reader.join(START_TIMEOUT_S)
        totals.add("outside: the watch has each write once", None if seen == written else f"{seen}")


def tokens(totals: Totals) -> None:
    """Reads and watches with a token, over TLS with a certificate that is added and renewed."""
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="judges-")))
        chain = stack.enter_context(devchain({**dict.fromkeys(HOTKEYS.values(), 5000), MINER: 0}))
        running = stack.enter_context(validators(None, 3, None, {"endpoints": [chain]}, f"--store-tls-dir={folder}"))
        first, second, _ = running
        until("write without a certificate", lambda: call(second, "put", "shared/a", "one").stdout)
        network = json.loads((Path(first.removeprefix("unix://")).parent / "network.json").read_text())
        urls = [f"https://localhost:{port(url, network)}" for url in running]
        (folder / "hotkey").write_text("0x" + "04" * 32)
        authority = f"--cacert={folder / 'tls.crt'}"

        def token(group: str) -> str:
            words = [str(SIDECAR), "store", "token", f"--group={group}", f"--hotkey-file={folder / 'hotkey'}"]
            return run(words, "create a token").strip()

        def expect(what: str, code: int, text: str, *words: str) -> None:
            done = call(",".join(urls), authority, *words)
            is_expected = done.returncode == code and text in done.stdout + done.stderr
            totals.add(f"tokens: {what}", None if is_expected else f"{done}")

        user, get = f"--user={MINER}:{token('judges')}", ("get", "shared/a")
        for key in ("rsa:2048", "ec -pkeyopt ec_paramgen_curve:P-256"):
            command = f"openssl req -x509 -nodes -newkey {key} -subj /CN=store -addext subjectAltName=DNS:localhost"
            run([*command.split(), "-keyout", str(folder / "tls.key"), "-out", str(folder / "tls.crt")], "certify")
            until("read with the new certificate", lambda: call(urls[0], authority, user, *get).stdout)
        expect("a miner reads shared keys", 0, "one", user, *get)
        expect("each validator accepts the token", 0, urls[2], user, "endpoint", "status")
        expect("the role limits the token", 1, "permission denied", user, "get", "validators/a")
        expect("a token does not write", 1, "store connect", user, "put", f"miners/{MINER}/a", "1")
        expect("no token", 1, "user name is empty", *get)
        expect("another group", 2, "authentication failed", f"--user={MINER}:{token('other')}", *get)
        expect("another user", 2, "authentication failed", f"--user={HOTKEYS[1]}:{token('judges')}", *get)

        words = [judges(), "etcdctl", "--endpoints", urls[0], authority, user, "watch", "shared/a", "--rev=1"]
        background(stack, words, folder / "watch")
        until("first event", lambda: "seen" if "\none\n" in (folder / "watch").read_text() else None)
        restart(running, first, signal.SIGKILL)
        until("write after the restart", lambda: call(second, "put", "shared/a", "two").stdout)
        until("event after the restart", lambda: "seen" if "\ntwo\n" in (folder / "watch").read_text() else None)


def update(totals: Totals) -> None:
    """Replaces the sidecars of a group by newer ones, the leader last, and checks the history."""
    with validators(program=BEFORE) as running:
        urls = ",".join(running)
        first = until("group of three validators", lambda: leader(urls, len(running)))
        words = [judges(), "puts", str(UPDATE_S), urls]
        checker = subprocess.Popen(words, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)  # noqa: S603
        time.sleep(1)
        for url in sorted(running, key=lambda url: url == first):
            restart(running, url, signal.SIGTERM, str(SIDECAR))
            until("leader", lambda: leader(urls, len(running)))
        is_done = checker.poll() is None
        totals.add("update: traffic", None if is_done else "the traffic has ended before the update")
        output, _ = checker.communicate()
        totals.add("update: history", output if checker.returncode else None)


def values(watch: subprocess.Popen[str], count: int) -> Iterator[str]:
    """Values of the next events of a watch."""
    for line in watch.stdout or ():
        for event in json.loads(line)["Events"]:
            yield base64.b64decode(event["kv"]["value"]).decode()
            count -= 1
        if count <= 0:
            return


def port(url: str, network: dict[str, Any]) -> int:
    """Port at which the sidecar with this store accepts others."""
    number = int(Path(url.removeprefix("unix://")).parent.name)
    (address,) = (member["address"] for member in network["group"]["members"] if member["hotkey"] == HOTKEYS[number])
    return int(address.rpartition(":")[2])


def connected(pid: int, ports: dict[str, int]) -> str:
    """The server to which a process is connected."""
    sockets = {str(file.readlink()) for file in Path(f"/proc/{pid}/fd").iterdir()}
    for line in Path(f"/proc/{pid}/net/tcp").read_text().splitlines()[1:]:
        _, _, remote, state, *rest = line.split()
        for name, port in ports.items():
            if (state, int(remote.partition(":")[2], 16)) == ("01", port) and f"socket:[{rest[5]}]" in sockets:
                return name
    raise JudgeError("the miner is connected to no validator")


def until(what: str, search: Callable[[], str | None]) -> str:
    """Repeats a search until it finds something."""
    deadline = time.monotonic() + START_TIMEOUT_S
    while time.monotonic() < deadline:
        if found := search():
            return found
        time.sleep(0.1)
    raise JudgeError(f"no {what} after {START_TIMEOUT_S} s")


def leader(urls: str, members: int) -> str | None:
    """URL of the leader, if the group has this number of voters."""
    words = [judges(), "etcdctl", "--endpoints", urls, "endpoint", "status", "--write-out=json"]
    done = subprocess.run(words, capture_output=True, text=True, check=False)  # noqa: S603
    statuses = [(found["Endpoint"], found["Status"]) for found in json.loads(done.stdout or "null") or []]
    # Fields with the value 0 are missing.
    leads = [url for url, status in statuses if status.get("leader") == status["header"]["member_id"]]
    is_complete = len(statuses) == members and not any(status.get("isLearner") for _, status in statuses)
    return leads[0] if is_complete and len(leads) == 1 else None


if __name__ == "__main__":
    sys.exit(main())
