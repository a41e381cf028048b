"""A Bittensor chain for tests, as a process of its own. `subnet` adds sidecars, and `plugin` has the fixtures."""

import codecs
import contextlib
import http.client
import json
import os
import shutil
import socket
import subprocess
import sys
import sysconfig
import tempfile
import time
import weakref
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from types import TracebackType
from typing import Any, BinaryIO, TypeVar

__all__ = ["ACCOUNTS", "Devchain", "DevchainError", "Neuron"]

ACCOUNTS: Mapping[str, str] = {
    "//Alice": "5GrwvaEF5zXb26Fz9rcQpDWS57CtERHpNehXCPcNoHGKutQY",
    "//Bob": "5FHneW46xGXgs5mUiveU4sbTyGBzmstUspZC92UhjJM694ty",
    "//Charlie": "5FLSigC9HGRKVhB9FiEo4Y3koPsNmBmLJbpXg2mp1hXcS59Y",
    "//Dave": "5DAAnrj7VHTznn2AWBemMuyBwZWs6FNFjdyVXUeYum3PTXFy",
    "//Eve": "5HGjWAeFDfFCWPsjFQdVV2Msvz2XtMktvgocEZcCj68kUMaw",
    "//Ferdie": "5CiPPseXPECbkjWCa6MnjNokrgYjMqmKndv2rSnekmSK2DjL",
}
"""Key URI and address of each account that has a million TAO on every chain."""

# Hotkeys of the first neurons. //Ferdie stays unregistered.
_HOTKEYS = tuple(ACCOUNTS)[:5]
_VALIDATORS_STAKE = ("50000", "20000")
_MAX_NEURONS = 2500

_PROGRAM = "mycelium-devchain"
_PROGRAM_VARIABLE = "MYCELIUM_DEVCHAIN"
# Time limit in seconds for one request. `make_blocks` with thousands of blocks takes a few seconds.
_REQUEST_TIMEOUT_S = 60.0

# Prefix of the chain's storage keys for weights: hashes of `SubtensorModule` and `Weights`.
_WEIGHTS = "658faa385070e074c85bf6b568cf0555a1e7036061f484bc3048a64b64e35ec4"
# Maximum number of keys in one answer of the chain.
_PAGE = 1000
# The chain stores the weights of mechanism M of subnet N under the number N + 4096 M.
_MECHANISM_STEP = 4096


class DevchainError(RuntimeError):
    """The chain did not start, or it refused a request."""


@dataclass(frozen=True)
class Neuron:
    """A neuron at the best block. Amounts are in alpha, shares are from 0 to 1."""

    uid: int
    hotkey: str
    coldkey: str
    stake: float
    permit: bool
    active: bool
    incentive: float
    dividends: float
    consensus: float
    vtrust: float
    last_update: int
    axon: str | None
    """Address and port, or `None` without an axon."""


_Chain = TypeVar("_Chain", bound="Devchain")


class Devchain:
    """A running chain.

    Its process ends with `stop`, with the `with` block, or with the Python process, also if that is killed.

    Args:
        neurons: Number of neurons on subnet 1. Their hotkeys and coldkeys are //Alice, //Bob, //Charlie, //Dave, //Eve,
            //Neuron5, //Neuron6 and so on. The first two are validators with stake. More than 256 need Null consensus.
        hyperparameters: Hyperparameters of subnet 1 that differ from the defaults, such as `{"commit_reveal": True}`.
        genesis: Content of a genesis file, or its path. Replaces `neurons` and `hyperparameters`.
        block_time: Time between blocks, such as `"250ms"`, or `"instant"` for a block as soon as an extrinsic arrives.
        listen: Address and port for clients. Port 0 selects a free port, which stays the same after a restart.
        state_dir: Directory for the chain. By default, the chain is in memory and a restart begins at block 0.
        arguments: More arguments for the program. `mycelium-devchain --help` lists them.
        program: Path of the program. Default: the variable `MYCELIUM_DEVCHAIN`, or the installed program.
        timeout: Maximum time in seconds for the start.

    Raises:
        ValueError: An argument is invalid.
        DevchainError: The chain does not start. The message contains its output.

    """

    def __init__(  # noqa: PLR0913 - each has a default
        self,
        *,
        neurons: int = 5,
        hyperparameters: Mapping[str, object] | None = None,
        genesis: Mapping[str, Any] | str | os.PathLike[str] | None = None,
        block_time: str = "instant",
        listen: str = "127.0.0.1:0",
        state_dir: str | os.PathLike[str] | None = None,
        arguments: Sequence[str] = (),
        program: str | os.PathLike[str] | None = None,
        timeout: float = 30.0,
    ) -> None:
        if genesis is None:
            genesis = _genesis(neurons, hyperparameters or {})
        if isinstance(genesis, Mapping):
            self._genesis_name = "genesis"
            self._genesis = json.dumps(genesis).encode()
        else:
            self._genesis_name = os.fspath(genesis)
            # The chain gets the text as it is, so that its errors have the lines of the file.
            self._genesis = Path(genesis).read_bytes().removeprefix(codecs.BOM_UTF8)
        self._program = _find_program(program, _PROGRAM, _PROGRAM_VARIABLE)
        self._arguments = ["--block-time", block_time, *arguments]
        if state_dir is not None:
            self._arguments += ["--state-dir", os.fspath(state_dir)]
        self._timeout = timeout
        self._listen = listen
        self._admin = ""
        self._first = 0
        self._process: subprocess.Popen[bytes] | None = None
        self._output: BinaryIO | None = None
        self._reservation: socket.socket | None = None
        self.genesis_hash = ""
        """Hash of block 0."""
        self.start()

    @property
    def url(self) -> str:
        """WebSocket endpoint for clients."""
        return f"ws://{self._listen}"

    @property
    def running(self) -> bool:
        """Whether the process runs."""
        return self._process is not None and self._process.poll() is None

    @property
    def log(self) -> str:
        """Output of the process since its last start."""
        if self._output is None:
            return ""
        size = os.fstat(self._output.fileno()).st_size
        return os.pread(self._output.fileno(), size, 0).decode(errors="replace")

    # ---- process ----------------------------------------------------------------------------------------------

    def start(self) -> None:
        """Start the process, unless it runs. The constructor does this."""
        if self.running:
            return
        self.stop()
        # Files without a name, so that nothing is left behind if this process is killed.
        self._output = tempfile.TemporaryFile()  # noqa: SIM115
        with tempfile.TemporaryFile() as genesis:
            genesis.write(self._genesis)
            # On macOS, a program that opens the path below continues at this position.
            genesis.seek(0)
            path = f"/dev/fd/{genesis.fileno()}"
            command = [self._program, "--listen", self._listen, "--admin", "127.0.0.1:0", "--genesis", path]
            self._process = subprocess.Popen(  # noqa: S603 - the user chooses the program
                [*command, "--stop-on-eof", *self._arguments],
                stdin=subprocess.PIPE,
                stdout=self._output,
                stderr=subprocess.STDOUT,
                pass_fds=[genesis.fileno()],
            )
            _RUNNING.add(self)
            self._wait_for_start(path)
        self._release_port()
        if not self._first:
            self._first = self.snapshot()

    def _wait_for_start(self, genesis_path: str) -> None:
        deadline = time.monotonic() + self._timeout
        # The line with the genesis hash follows those with the addresses.
        while "\ngenesis hash" not in (log := self.log) or not log.endswith("\n"):
            if not self.running or time.monotonic() > deadline:
                reason = "the program ended" if not self.running else f"no answer within {self._timeout} s"
                self.stop()
                output = log.strip().replace(f"`{genesis_path}`", f"`{self._genesis_name}`")
                raise DevchainError(f"the chain did not start: {reason}: {output or 'no output'}")
            time.sleep(0.002)
        values = dict(line.split(maxsplit=1) for line in log.splitlines() if line.startswith(("endpoint", "admin")))
        self._listen = values["endpoint"].split()[0].removeprefix("ws://")
        self._admin = values["admin"].strip().removeprefix("http://")
        self.genesis_hash = log.split("\ngenesis hash", 1)[1].split(maxsplit=1)[0]

    def stop(self) -> None:
        """Kill the process, as a machine failure does. `start` starts it again at the same address."""
        if self._process is not None:
            self._process.kill()
            self._process.wait()
            if self._process.stdin is not None:
                self._process.stdin.close()
            self._process = None
            self._reserve_port()
        if self._output is not None:
            self._output.close()
            self._output = None
        self._first = 0
        _RUNNING.discard(self)

    def _reserve_port(self) -> None:
        """Keep the system from giving the port to another socket before the next start. This one never listens."""
        # On other systems, the chain could not listen beside it.
        if self._reservation is not None or not self.genesis_hash or sys.platform != "linux":
            return
        host, _, port = self._listen.rpartition(":")
        self._reservation = socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET)
        weakref.finalize(self, self._reservation.close)
        self._reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        # If another program has the port already, `start` reports that.
        with contextlib.suppress(OSError):
            self._reservation.bind((host.strip("[]"), int(port)))

    def _release_port(self) -> None:
        if self._reservation is not None:
            self._reservation.close()
            self._reservation = None

    def __enter__(self: _Chain) -> _Chain:
        """Start the process, unless it runs."""
        self.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Stop the process."""
        self.stop()
        self._release_port()

    def __repr__(self) -> str:
        return f"<Devchain {self.url}{'' if self.running else ', stopped'}>"

    # ---- data ---------------------------------------------------------------------------------------------------

    @property
    def block(self) -> int:
        """Number of the best block."""
        return int(self.rpc("chain_getHeader")["number"], 16)

    def neurons(self, netuid: int = 1) -> list[Neuron]:
        """Read the neurons of a subnet, in the order of their uids."""
        command = [self._program, "query", "neurons", "--json", "--url", self.url, "--netuid", str(netuid)]
        done = subprocess.run(command, capture_output=True, text=True, check=False)  # noqa: S603
        if done.returncode:
            raise DevchainError(done.stderr.strip().removeprefix("error: "))
        rows: list[dict[str, Any]] = json.loads(done.stdout)
        for row in rows:
            row |= {name: float(row[name]) for name in ("stake", "incentive", "dividends", "consensus", "vtrust")}
        return [Neuron(**row) for row in rows]

    def weights(self, netuid: int = 1, mechanism: int = 0) -> dict[int, dict[int, int]]:
        """Read the weights of a subnet: for each validator's uid, the weight of each target's uid, from 0 to 65535."""
        prefix = f"0x{_WEIGHTS}{(netuid + _MECHANISM_STEP * mechanism).to_bytes(2, 'little').hex()}"
        keys: list[str] = []
        while page := self.rpc("state_getKeysPaged", prefix, _PAGE, *keys[-1:]):
            keys += page
        rows = self.rpc("state_queryStorageAt", keys)[0]["changes"] if keys else []
        return {_number(bytes.fromhex(key[-4:])): _weights(bytes.fromhex(value[2:])) for key, value in sorted(rows)}

    def rpc(self, method: str, *params: object) -> Any:  # noqa: ANN401 - the type depends on the method
        """Call a method of the chain's JSON-RPC."""
        body = {"jsonrpc": "2.0", "id": 1, "method": method, "params": params}
        reply = _request(self._address(self._listen), "POST", "/", body)
        if "error" in reply:
            raise DevchainError(f"{method}: {reply['error'].get('message')}")
        return reply["result"]

    # ---- control --------------------------------------------------------------------------------------------------

    def make_blocks(self, count: int = 1) -> int:
        """Make blocks immediately, and return the number of the last one."""
        self._control("POST", "/blocks", {"blocks": count})
        return self.block

    def reorg(self, blocks: int = 1) -> None:
        """Replace the newest blocks with a longer fork. With `block_time="instant"`, all blocks are final."""
        self._control("POST", "/reorg", {"blocks": blocks})

    def snapshot(self) -> int:
        """Take a snapshot for `revert`."""
        return int(self._control("POST", "/snapshots")["id"])

    def revert(self, snapshot: int) -> None:
        """Return to a snapshot, as often as necessary. Later snapshots disappear."""
        self._control("POST", f"/snapshots/{snapshot}/revert")

    def reset(self) -> None:
        """Disable all faults and return to the state after the start. A stopped chain starts again."""
        if self.running:
            self.clear_faults()
            self.revert(self._first)
        else:
            self.start()

    def inject(self, kind: str, **fields: object) -> None:
        """Enable a fault, such as `inject("slow", delay_ms=500)`. The README of the chain lists all faults."""
        self._control("PUT", "/faults", {"kind": kind, **fields})

    def clear_faults(self) -> None:
        """Disable all faults."""
        self._control("DELETE", "/faults")

    @contextlib.contextmanager
    def fault(self, kind: str, **fields: object) -> Iterator[None]:
        """Enable a fault during a `with` block."""
        self.inject(kind, **fields)
        try:
            yield
        finally:
            self._control("DELETE", f"/faults/{kind}")

    def _control(self, method: str, path: str, body: object = None) -> Any:  # noqa: ANN401
        return _request(self._address(self._admin), method, path, body)

    def _address(self, address: str) -> str:
        if not self.running:
            raise DevchainError(f"the chain does not run: call `start()`. Its last output: {self.log[-2000:].strip()}")
        return address


def _request(address: str, method: str, path: str, body: object) -> Any:  # noqa: ANN401
    connection = http.client.HTTPConnection(address, timeout=_REQUEST_TIMEOUT_S)
    try:
        content = None if body is None else json.dumps(body)
        connection.request(method, path, content, {"Content-Type": "application/json"})
        response = connection.getresponse()
        text = response.read()
    except (OSError, http.client.HTTPException) as error:
        raise DevchainError(f"no response from the chain at {address}: {error!r}") from error
    finally:
        connection.close()
    if response.status >= http.client.BAD_REQUEST:
        with contextlib.suppress(ValueError, KeyError, TypeError):
            raise DevchainError(json.loads(text)["error"])
        raise DevchainError(f"status {response.status}: {text.decode(errors='replace')}")
    return json.loads(text) if text else None


def _genesis(neurons: int, hyperparameters: Mapping[str, object]) -> dict[str, Any]:
    if not 0 <= neurons <= _MAX_NEURONS:
        raise ValueError(f"neurons: `{neurons}` is not a number from 0 to {_MAX_NEURONS}")
    hotkeys = [*_HOTKEYS, *(f"//Neuron{uid}" for uid in range(len(_HOTKEYS), neurons))][:neurons]
    rows: list[dict[str, object]] = [{"hotkey": hotkey, "coldkey": hotkey} for hotkey in hotkeys]
    for row, stake in zip(rows, _VALIDATORS_STAKE, strict=False):
        row["stake"] = stake
    return {
        "subnets": [
            {"netuid": 1, "neurons": rows, "hyperparameters": {"max_uids": max(256, neurons)} | dict(hyperparameters)}
        ]
    }


def _find_program(path: str | os.PathLike[str] | None, name: str, variable: str) -> str:
    if path is None:
        path = os.environ.get(variable)
    if path is not None:
        if not Path(path).is_file():
            raise DevchainError(f"no program at `{os.fspath(path)}`: correct `program` or the variable {variable}")
        return os.fspath(path)
    # The second place is that of `pip install --target`.
    places = [Path(sysconfig.get_path("scripts")), Path(__file__).parent.parent / "bin"]
    places.append(Path(sysconfig.get_path("scripts", f"{os.name}_user")))
    for place in [*places, *map(Path, os.get_exec_path())]:
        if found := shutil.which(place.absolute() / name):
            return os.fspath(found)
    raise DevchainError(f"the program `{name}` is not installed: install the wheel `{name}`")


def _number(data: bytes) -> int:
    return int.from_bytes(data, "little")


def _weights(data: bytes) -> dict[int, int]:
    """Decode a list of pairs of 16-bit numbers. Its length comes first, in one, two or four bytes."""
    start = 1 << (data[0] & 3)
    return {_number(data[at : at + 2]): _number(data[at + 2 : at + 4]) for at in range(start, len(data), 4)}


_RUNNING: "weakref.WeakSet[Devchain]" = weakref.WeakSet()


def _forget_pipes() -> None:
    """Close the pipes in a forked process, so that a chain ends with the process that started it."""
    for chain in list(_RUNNING):
        if chain._process is not None and chain._process.stdin is not None:
            chain._process.stdin.close()


os.register_at_fork(after_in_child=_forget_pipes)
