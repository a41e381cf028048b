"""Starts and stops the programs that the tests use."""

import atexit
import json
import os
import signal
import socket
import subprocess
import threading
import time
from collections.abc import Callable, Iterable
from pathlib import Path
from types import TracebackType
from typing import Any, TypeVar

import pytest
from typing_extensions import Self

import mycelium
import mycelium_devchain
from keypair import Keypair
from mycelium.errors import SidecarError
from mycelium.sidecar import Sidecar

T = TypeVar("T")

# Maximum time in seconds to wait for a condition. Tests continue as soon as the condition is true.
DEADLINE_S = 120.0

NETUID = 1
MINIMUM_STAKE = 1000
# Hotkeys of //Alice to //Ferdie: two validators, three miners, and one that is not registered.
ALICE = "5GrwvaEF5zXb26Fz9rcQpDWS57CtERHpNehXCPcNoHGKutQY"
BOB = "5FHneW46xGXgs5mUiveU4sbTyGBzmstUspZC92UhjJM694ty"
CHARLIE = "5FLSigC9HGRKVhB9FiEo4Y3koPsNmBmLJbpXg2mp1hXcS59Y"
DAVE = "5DAAnrj7VHTznn2AWBemMuyBwZWs6FNFjdyVXUeYum3PTXFy"
EVE = "5HGjWAeFDfFCWPsjFQdVV2Msvz2XtMktvgocEZcCj68kUMaw"
FERDIE = "5CiPPseXPECbkjWCa6MnjNokrgYjMqmKndv2rSnekmSK2DjL"
ALICE_SEED = "0xe5be9a5092b81bca64be81d212e7f2f9eba183bb7a90954f7b76361f6edb5c0a"


def free_port() -> int:
    """Reserve a port until this process ends.

    The system gives the port of a bound socket to nobody else. With `SO_REUSEADDR`, a server can still listen on it.
    """
    reserved = socket.socket()
    reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    reserved.bind(("", 0))
    atexit.register(reserved.close)
    return int(reserved.getsockname()[1])


# Addresses that keep all packets on this machine: a loopback address, and a link-local address without an interface.
CHARLIES_AXON = ("127.1.2.3", free_port())
DAVES_AXON = ("fe80::1", 65535)

# Signs calls in the tests. It has 10 TAO.
PAYER = Keypair(bytes([3] * 32))

GENESIS: dict[str, Any] = {
    "accounts": [{"account": PAYER.ss58_address, "balance": "10"}],
    "subnets": [
        {
            "netuid": NETUID,
            # The weights are never set again, so the initial ones must stay valid even on a slow machine.
            "hyperparameters": {"tempo": 10, "max_validators": 2, "activity_cutoff_factor_milli": 4_000_000},
            "neurons": [
                {"hotkey": ALICE, "coldkey": "//Alice", "stake": "50000.000000007", "root_stake": "12.5"}
                | {"weights": [[2, 60000], [3, 30000]]},
                {"hotkey": BOB, "coldkey": "//Bob", "stake": "20000", "weights": [[2, 50000], [3, 40000]]},
                {"hotkey": CHARLIE, "coldkey": "//Charlie", "axon": {"ip": CHARLIES_AXON[0], "port": CHARLIES_AXON[1]}},
                {"hotkey": DAVE, "coldkey": "//Dave"}
                | {"axon": {"ip": DAVES_AXON[0], "port": DAVES_AXON[1], "protocol": 1, "version": 7}},
                {"hotkey": EVE, "coldkey": "//Eve", "stake": "1"},
            ],
        },
        {"netuid": 2, "neurons": [{"hotkey": FERDIE, "coldkey": "//Ferdie"}]},
    ],
}


def until(what: str, probe: Callable[[], T | None]) -> T:
    """Repeat `probe` until it returns a value."""
    deadline = time.monotonic() + DEADLINE_S
    while time.monotonic() < deadline:
        if (answer := probe()) is not None:
            return answer
        time.sleep(0.02)
    raise AssertionError(f"timed out after {DEADLINE_S} s waiting for {what}")


def assert_interruptible(call: Callable[[float], object]) -> None:
    """Check that Ctrl-C ends a call that would otherwise wait for the timeout in its argument."""

    def interrupt() -> None:
        threading.Timer(0.2, signal.raise_signal, args=(signal.SIGINT,)).start()
        call(2 * DEADLINE_S)

    # A shell ignores SIGINT in background jobs, and Python inherits this.
    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    started = time.monotonic()
    try:
        with pytest.raises(KeyboardInterrupt):
            interrupt()
    finally:
        signal.signal(signal.SIGINT, before)
    # Python raises the exception in any case, at the latest after the call.
    assert time.monotonic() - started < DEADLINE_S


def program(variable: str, package: str) -> str:
    """Path of a program, from an environment variable."""
    path = os.environ.get(variable)
    if not path or not Path(path).is_file():
        pytest.exit(f"{variable}: no program at `{path}`: run `cargo build -p {package}` and set the variable", 2)
    return path


class Devchain(mycelium_devchain.Devchain):
    """A development chain with a block every 250 ms."""

    def __init__(self, folder: Path, genesis: dict[str, Any] | None = None, faults: Iterable[str] = ()) -> None:
        # Tests read block 0, also minutes after the start.
        options = ["--history", "10000", "--netuid-type", "newtype"]
        options += [option for fault in faults for option in ("--fault", fault)]
        super().__init__(
            genesis=genesis or GENESIS,
            block_time="250ms",
            # No other process can take this port during a restart.
            listen=f"127.0.0.1:{free_port()}",
            state_dir=folder / "state",
            arguments=options,
        )


def write_wallet(folder: Path) -> None:
    """Write the wallet `default` of //Alice, with the hotkey `default`."""
    write_hotkey(folder / "default/hotkeys/default", "//Alice")
    (folder / "default/coldkeypub.txt").write_text(json.dumps({"ss58Address": ALICE}))


def write_hotkey(path: Path, uri: str) -> None:
    """Write the hotkey file of a development key."""
    keypair = mycelium.Keypair.create_from_uri(uri)
    secret = "0x" + (keypair.private_key or b"").hex()
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(json.dumps({"privateKey": secret, "ss58Address": keypair.ss58_address}))


def network_config(url: str, netuid: int = NETUID) -> dict[str, Any]:
    """Content of the Network file that the operator writes for a sidecar."""
    config = {"network": "test", "endpoints": [url], "netuid": netuid, "allow_private_addresses": True, "group": None}
    return config | {"genesis_hash": None, "minimum_stake": str(MINIMUM_STAKE), "verification_ttl_s": 60}


class Server:
    """A process that can be killed and started again."""

    process: subprocess.Popen[str] | None = None

    def start(self) -> None:
        """Start the process."""
        raise NotImplementedError

    def stop(self) -> None:
        """Kill the process, as a machine failure does."""
        if self.process is not None:
            self.process.kill()
            self.process.wait()
            self.process = None

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.stop()


# Tests submit more often than validators.
_POLICY = {"rates": {name: {"burst": 100, "every_s": 0.1} for name in ("weights", "axon", "commitment")}}


class SidecarProcess(Server):
    """The sidecar of a node, by default the validator //Alice, with a directory instead of a pod."""

    def __init__(
        self,
        folder: Path,
        network: dict[str, Any],
        peer_listen: str = "127.0.0.1:0",
        hotkey: str = "//Alice",
        kind: str = "validator",
    ) -> None:
        self.folder = folder
        self.peer_listen = peer_listen
        self.kind = kind
        self.socket = folder / "sidecar.sock"
        (folder / "network.json").write_text(json.dumps(network))
        (folder / "policy.json").write_text(json.dumps(_POLICY))
        write_hotkey(folder / "hotkey", hotkey)

    def start(self) -> None:
        """Start the sidecar and wait until its socket answers."""
        arguments = ["run", "--kind", self.kind, "--listen", "127.0.0.1:0", "--peer-listen", self.peer_listen]
        arguments += ["--config", str(self.folder / "network.json"), "--hotkey-file", str(self.folder / "hotkey")]
        arguments += ["--data-dir", str(self.folder / "data"), "--socket", str(self.socket), "--probe-interval-s", "0"]
        arguments += ["--lease-file", str(self.folder / "signer.lease")]
        arguments += ["--signer-policy", str(self.folder / "policy.json")]
        with (self.folder / "log").open("a") as log:
            self.process = subprocess.Popen(
                [program("MYCELIUM_SIDECAR", "sidecar"), *arguments], stdout=log, stderr=log, text=True
            )
        until("the sidecar's socket", self._answers)

    def _answers(self) -> bool | None:
        assert self.process is not None
        assert self.process.poll() is None, (self.folder / "log").read_text()
        try:
            Sidecar(self.socket).status()
        except SidecarError:
            return None
        return True

    def wait_for_chain(self) -> None:
        """Wait until the sidecar has read the chain."""
        until("a metagraph", lambda: Sidecar(self.socket).status().chain.synced or None)

    def wait_for_signer(self, make_block: Callable[[], object] | None = None) -> None:
        """Wait until the sidecar signs. Before that, it reads some blocks. `make_block` creates them if necessary."""

        def signs() -> bool | None:
            if make_block is not None:
                make_block()
            signer = Sidecar(self.socket).status().signer
            return (signer is not None and signer.state == "held") or None

        until("the signer", signs)
