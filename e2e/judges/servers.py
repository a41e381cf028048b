"""Runs stores, groups of validators, etcd and the development chain."""

from __future__ import annotations

import contextlib
import json
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from client import call, until_leader
from network import Links
from programs import (
    DEVCHAIN,
    SIDECAR,
    TIMEOUT_S,
    background,
    free_port,
    judges,
    server,
    until,
)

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

# Servers by the URL of their store.
Running = dict[str, subprocess.Popen[bytes]]


def store(port: int | None = None, *flags: str) -> contextlib.AbstractContextManager[str]:
    """Runs an empty store."""
    url = f"http://127.0.0.1:{port or free_port()}"
    return server([str(SIDECAR), "store", "--listen", url, *flags], url)


@contextlib.contextmanager
def validators(  # noqa: PLR0913
    links: Links | None = None,
    count: int = 3,
    disk: Path | None = None,
    settings: dict[str, Any] | None = None,
    *more_flags: str,
    program: str | None = None,
    timing: str = "lan",
    voters: int | None = None,
) -> Iterator[Running]:
    """Runs validators, which share one store. Returns their processes by the URL of the store.

    The first one has its data on `disk`.

    Without settings for the Network, they have no chain, and all rights.
    """
    peers = {number: free_port() for number in list(ALL)[:count]}
    group = {"cluster_id": "judges", "bootstrap_member": ALL[1], "bootstrapped": False, "voters": voters or count}
    group["timing"] = timing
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


@contextlib.contextmanager
def subnet(links: Links | None = None) -> Iterator[tuple[Running, str, subprocess.Popen[bytes]]]:
    """Runs a chain, three validators and a miner, with the default rights. Also returns the miner's URL and process.

    The miner reaches all validators, also while `links` are cut.
    """
    with contextlib.ExitStack() as stack:
        chain = stack.enter_context(devchain({**dict.fromkeys(HOTKEYS.values(), 5000), MINER: 0}))
        running = stack.enter_context(validators(links, settings={"endpoints": [chain], "minimum_stake": "1000"}))
        folder = node_folder(until_leader(running))
        network = json.loads((folder / "network.json").read_text())
        ports = {ALL[int(node_folder(url).name)]: peer_port(url) for url in running}
        for member in network["group"]["members"]:
            member["address"] = f"127.0.0.1:{ports[member['hotkey']]}"
        miner, process = sidecar(stack, folder.parent / "miner", 4, network, "--kind=miner")
        until("store of the miner", lambda: call(miner, "get", "shared/a").returncode == 0)
        yield running, miner, process


def connect(node: str) -> contextlib.AbstractContextManager[str]:
    """Offers the store at a TCP port, with the hotkey and the validators of the node with this URL."""
    url, folder = f"http://127.0.0.1:{free_port()}", node_folder(node)
    group = json.loads((folder / "network.json").read_text())["group"]
    words = [str(SIDECAR), "store", "connect", f"--group={group['cluster_id']}", f"--hotkey-file={folder / 'hotkey'}"]
    words += [f"--validator={member['hotkey']}@{member['address']}" for member in group["members"]]
    return server([*words, f"--listen={url}"], url)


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


def node_folder(url: str) -> Path:
    """The folder of the sidecar with this store. Its name is the number of the hotkey."""
    return Path(url.removeprefix("unix://")).parent


def peer_port(url: str) -> int:
    """Port at which the validator with this store accepts others."""
    folder = node_folder(url)
    members = json.loads((folder / "network.json").read_text())["group"]["members"]
    (address,) = (member["address"] for member in members if member["hotkey"] == ALL[int(folder.name)])
    return int(address.rpartition(":")[2])


def start_again(running: Running, url: str, program: str | None = None) -> None:
    """Starts a server that has ended, or another program with the same flags."""
    words, nowhere = running[url].args, subprocess.DEVNULL
    running[url] = subprocess.Popen(words, executable=program, stdout=nowhere, stderr=nowhere)  # noqa: S603


def end(running: Running) -> None:
    """Ends all servers."""
    for process in running.values():
        process.terminate()
    for process in running.values():
        process.wait(TIMEOUT_S)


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


@contextlib.contextmanager
def etcd_group() -> Iterator[Running]:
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


@contextlib.contextmanager
def devchain(stakes: dict[str, int], **hyperparameters: int) -> Iterator[str]:
    """Runs a development chain with these hotkeys and stakes on subnet 1. Returns its URL."""
    neurons = [{"hotkey": hotkey, "coldkey": "//Ferdie", "stake": str(stake)} for hotkey, stake in stakes.items()]
    genesis = {"subnets": [{"netuid": 1, "hyperparameters": {"tempo": 10, **hyperparameters}, "neurons": neurons}]}
    url = f"http://127.0.0.1:{free_port()}"
    with tempfile.NamedTemporaryFile("w", suffix=".json") as file:
        json.dump(genesis, file)
        file.flush()
        words = [str(DEVCHAIN), "--listen", url.removeprefix("http://"), "--block-time=250ms", "--genesis", file.name]
        with server(words, url):
            yield url.replace("http", "ws")
