"""A development chain, sidecars and programs as processes, all in one directory and on loopback addresses."""

from __future__ import annotations

import atexit
import contextlib
import hashlib
import http.client
import json
import os
import select
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import cache, partial
from pathlib import Path
from typing import Any, TypeVar

from mycelium_devchain import Devchain

T = TypeVar("T")

TESTS = Path(__file__).resolve().parent
SUBNET = TESTS.parent
ROOT = SUBNET.parent.parent
SIDECAR = os.environ.get("MYCELIUM_SIDECAR", str(ROOT / "target/debug/mycelium-sidecar"))
TOOLS = Path(os.environ.get("MYCELIUM_HOME", Path.home() / ".cache/mycelium")) / "tools"

# Tests continue as soon as a condition is true. The import of an SDK takes many seconds on a busy machine.
DEADLINE_S = 120.0
BLOCK_TIME = "500ms"
# The chain refuses 127.0.0.1 for an axon, and a Dendrite treats its own address specially.
MINER_IP, VALIDATOR_IP = "127.1.2.3", "127.1.2.4"
# Prefixes of the chain's storage keys: the hashes of pallet and item.
TIMELOCKED_WEIGHTS = "0x658faa385070e074c85bf6b568cf0555119e1c428ff5c7c6dac4c888a10d1443"
WEIGHTS = "0x658faa385070e074c85bf6b568cf0555a1e7036061f484bc3048a64b64e35ec4"
COMMITMENTS = "0xca407206ec1ab726b2636c4b145ac287419a60ae8b01e6dcaebd7317e43c69bf"

_ADDRESSES = {
    ("validator", "sr25519"): "5G3emBU4pLXQhih4dtgZbmJvwFPWPLksM8BZS1WTrQuSwHm2",
    ("validator", "ed25519"): "5Cvec6rfUZoyF8geQzFeHE377xwHdntXotiQ3eQwtNiuLvxE",
    ("miner", "sr25519"): "5DiBaqfzvhtmSFxQF1gv5kAhNBnZ1Vc4LesGcV6boiiPjHgH",
    ("miner", "ed25519"): "5Fqc6Fc6wtuiobiLAXUK325AgNqiQfMaMHNk165J48Dp5QaZ",
    ("delegate", "sr25519"): "5DqJbhW8jxD88SbQPCXEALknkWszb38PmgPUz5zbfpMbJFCt",
}


@dataclass(frozen=True)
class Key:
    """A key whose seed is the hash of its name."""

    name: str
    scheme: str = "sr25519"

    @property
    def seed(self) -> bytes:
        """The secret."""
        return hashlib.sha256(self.name.encode()).digest()

    @property
    def address(self) -> str:
        """The SS58 address."""
        return _ADDRESSES[self.name, self.scheme]

    def write(self, path: Path) -> Path:
        """Write the key file of a wallet."""
        content = {"secretSeed": "0x" + self.seed.hex(), "ss58Address": self.address}
        path.write_text(json.dumps(content | ({"cryptoType": 0} if self.scheme == "ed25519" else {})))
        return path


# A signal handler that adds to this list ends the next wait.
received_signals: list[int] = []


def until(what: str, probe: Callable[[], T | None]) -> T:
    """Repeat `probe` until its result is true."""
    deadline = time.monotonic() + DEADLINE_S
    while not (result := probe()):
        if received_signals:
            raise KeyboardInterrupt
        if time.monotonic() > deadline:
            raise TimeoutError(f"waited {DEADLINE_S} s for {what}")
        time.sleep(0.1)
    return result


def free_port() -> int:
    """Reserve a port until this process ends.

    The system gives the port of a bound socket to nobody else. With `SO_REUSEADDR`, a server can still listen on it.
    """
    reserved = socket.socket()
    reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    reserved.bind(("", 0))
    atexit.register(reserved.close)
    return int(reserved.getsockname()[1])


def output(*command: object, env: Mapping[str, str] | None = None) -> str:
    """Run a command that must succeed, and return its standard output."""
    done = subprocess.run(list(map(str, command)), env=env, capture_output=True, text=True, timeout=900, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout.strip()


@cache
def python(environment: str) -> Path:
    """The Python of a pinned environment, such as `bittensor-10`, or `bittensor-9@3.9` for a version of Python."""
    stem, _, version = environment.partition("@")
    interpreter = ["--interpreter", TOOLS / "python" / version / "bin/python"] if version else []
    return Path(output(ROOT / "e2e/conformance/run.py", "--python", stem, *interpreter))


class Process:
    """A process in a group of its own, with its output in a file."""

    def __init__(self, log: Path, command: list[object], env: Mapping[str, str], *, piped: bool = False) -> None:
        self.log = log
        self.command = command
        with log.open("ab") as file:
            self.popen = subprocess.Popen(
                list(map(str, command)),
                env=env,
                cwd=log.parent,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE if piped else file,
                stderr=file,
                start_new_session=True,
            )

    def stop(self, number: int = signal.SIGKILL) -> None:
        """End the process and its children."""
        if self.popen.returncode is None:
            os.killpg(self.popen.pid, number)
            self.popen.communicate(timeout=DEADLINE_S)

    def finish(self) -> int:
        """Wait for the end, and return the exit status."""
        self.popen.communicate(timeout=DEADLINE_S)
        return self.popen.returncode

    def events(self, name: str) -> list[dict[str, Any]]:
        """The events of one kind that a program of the subnet has printed."""
        lines = self.log.read_text().split("\n")[:-1]
        return [json.loads(line) for line in lines if line.startswith(f'{{"event": "{name}"')]

    def event(self, name: str) -> dict[str, Any]:
        """Wait for the first event of a kind."""
        until(f"the event `{name}`", lambda: self.popen.poll() is not None or self.events(name))
        assert self.events(name), f"the program ended without the event `{name}`"
        return self.events(name)[0]

    def send(self, expression: str) -> None:
        """Let `driver.py` evaluate an expression."""
        assert self.popen.stdin is not None
        self.popen.stdin.write(expression.encode() + b"\n")
        self.popen.stdin.flush()

    def receive(self) -> Any:
        """The value of the expression. For an exception, an object with `raised` and `text`."""
        assert self.popen.stdout is not None
        assert select.select([self.popen.stdout], [], [], DEADLINE_S)[0], "the program does not respond"
        line = self.popen.stdout.readline()
        assert line, "the program has ended"
        return json.loads(line)

    def __call__(self, expression: str) -> Any:
        """Send an expression, and receive its value."""
        self.send(expression)
        return self.receive()


class Node:
    """A sidecar, and the home directory of its programs."""

    def __init__(self, world: World, key: Key, mode: str, flags: list[object], netuid: int = 1) -> None:
        self.world = world
        self.key = key
        self.netuid = netuid
        self.directory = world.directory / f"{key.name}{netuid}"
        self.home = self.directory / "home"
        self.home.mkdir(parents=True)
        self.socket = self.directory / "socket"
        self.hook = self.directory / "hook"
        self.wallets = self.directory / "wallets"
        self.mode = mode
        self.flags = flags
        if "--hotkey" not in flags:
            self.flags += ["--hotkey-file", key.write(self.directory / "hotkey")]
        self.start()

    def start(self) -> None:
        """Start the sidecar, and wait until it has written the wallet."""
        command: list[object] = [SIDECAR, "run", "--kind", self.key.name, "--socket", self.socket, *self.flags]
        command += ["--endpoint", self.world.endpoint, "--netuid", self.netuid, "--allow-private-addresses"]
        command += ["--data-dir", self.directory / "data", "--lease-file", self.directory / "lease"]
        command += ["--wallet-mode", self.mode, "--wallet-dir", self.wallets / "default", "--probe-interval-s", 0]
        command += ["--settings", self.directory / "settings.json"]
        command += ["--hook-dir", self.hook] if self.mode == "sidecar" else []
        self.sidecar = self.world.start(f"{self.key.name}-sidecar", command, {})

        def ready() -> bool:
            assert self.sidecar.popen.poll() is None, "the sidecar has ended"
            with contextlib.suppress(OSError):
                status = self.get("/v1/status")
                has_subnet = bool(status["neuron"]) or "MetagraphUnreadable" in str(status["chain"]["error"])
                return has_subnet and (self.wallets / "default/coldkeypub.txt").exists()
            return False

        until("the sidecar", ready)

    def get(self, path: str) -> Any:
        """Read JSON from the sidecar."""
        with contextlib.closing(http.client.HTTPConnection("sidecar")) as connection:
            connection.sock = socket.socket(socket.AF_UNIX)
            connection.sock.connect(str(self.socket))
            connection.request("GET", path)
            return json.load(connection.getresponse())

    def wallet(self) -> Any:
        """The status of the wallet."""
        return self.get("/v1/status")["wallet"]

    def publish_axon(self, address: str) -> None:
        """Let the sidecar own the address of the axon, as the operator does."""
        (self.directory / "settings.json").write_text(json.dumps({"axon": address}))
        until("the settings", lambda: self.wallet()["axon"] == address)

    def libraries(self) -> dict[str, str]:
        """The versions that the hook has reported."""
        return {library["name"]: library["version"] for library in self.wallet()["libraries"]}

    def refusal(self, text: str) -> str:
        """Wait until the last refusal contains a text."""

        def last() -> str | None:
            found = "{reason}: {detail}".format(**self.wallet()["last_refusal"] or {"reason": "", "detail": ""})
            return found if text in found else None

        return until(f"the refusal `{text}`", last)

    def environment(self) -> dict[str, str]:
        """Variables of a program. Proxies that do not exist keep its requests on this machine."""
        proxies = {"http_proxy": "http://127.0.0.1:9", "https_proxy": "http://127.0.0.1:9"}
        url = self.world.endpoint
        chain = {"BT_SUBTENSOR_NETWORK": url, "BT_NETWORK": url, "BT_CHAIN_ENDPOINT": url}
        own = {"HOME": str(self.home), "PATH": os.environ["PATH"], "no_proxy": f"127.0.0.1,{MINER_IP}"}
        return proxies | chain | own

    def wrapper(self) -> list[object]:
        """What stands before a command to give it the wallet."""
        if self.mode == "mounted":
            return ["env", f"BT_WALLET_PATH={self.wallets}"]
        return [SIDECAR, "exec", "--socket", self.socket, "--wallet-name", "w", "--wallet-hotkey", "h", "--"]

    def run(self, *command: object, piped: bool = False, **variables: str) -> Process:
        """Start a program with the wallet."""
        return self.world.start(self.key.name, [*self.wrapper(), *command], self.environment() | variables, piped=piped)

    def program(self, environment: str, *flags: object) -> Process:
        """Start the validator or the miner. Without the hook, or without a lookup in the SDK, it gets its address."""
        is_11 = environment.startswith("bittensor-11")
        variable = "BT_AXON_EXTERNAL_IP" if is_11 or self.mode == "mounted" else "MYCELIUM_EXTERNAL_IP"
        address = MINER_IP if self.key.name == "miner" else VALIDATOR_IP
        if self.mode == "mounted":
            flags = (*flags, "--wallet.path", self.wallets)
        program = SUBNET / ("v11" if is_11 else "") / f"{self.key.name}.py"
        command = [python(environment), program, "--netuid", self.netuid, *flags]
        return self.run(*command, piped=False, **{variable: address})

    def attack(self, environment: str) -> Any:
        """Run `hostile.py` on all that a container of the pod would have, and return its result."""
        seed = self.key.seed
        flags: list[object] = ["--secret", f"{seed[:4].hex()}:{hashlib.sha256(seed).hexdigest()}"]
        for directory in (self.home, self.wallets, self.hook):
            flags += ["--directory", directory]
        program = self.run(python(environment), SUBNET / "hostile.py", *flags)
        until("hostile.py", lambda: program.popen.poll() is not None)
        assert program.finish() == 0, "hostile.py has failed"
        (line,) = (line for line in program.log.read_text().splitlines() if line.startswith('{"hotkey"'))
        return json.loads(line)

    def driver(self, environment: str, library: str, **variables: str) -> Process:
        """Start `driver.py`."""
        return self.run(python(environment), TESTS / "programs/driver.py", library, piped=True, **variables)


class World:
    """Subnet 1 with a validator (uid 0) and a miner (uid 1). Subnet 2 has the same neurons."""

    def __init__(  # noqa: PLR0913 - the options have defaults
        self,
        directory: Path,
        schemes: tuple[str, str] = ("sr25519", "sr25519"),
        tempo: int = 10,
        netuid_type: str = "newtype",
        other_miners: int = 0,
        *,
        stake_threshold: str = "0",
        block_time: str = BLOCK_TIME,
        **hyperparameters: object,
    ) -> None:
        self.directory = directory
        self.processes: list[Process] = []
        self.validator, self.miner = Key("validator", schemes[0]), Key("miner", schemes[1])
        neurons = [
            {"hotkey": self.validator.address, "coldkey": "//Alice", "stake": "50000"},
            {"hotkey": self.miner.address, "coldkey": "//Bob"},
            *({"hotkey": f"//Miner{number}", "coldkey": "//Bob"} for number in range(other_miners)),
        ]
        settings = {"tempo": tempo, "max_validators": 1, "weights_rate_limit": 0, "serving_rate_limit": 0}
        self.genesis = {
            "stake_threshold": stake_threshold,
            "accounts": [{"account": key.address, "balance": "10"} for key in (self.validator, Key("delegate"))],
            "subnets": [
                {"netuid": 1, "neurons": neurons, "hyperparameters": settings | hyperparameters},
                {"netuid": 2, "neurons": neurons, "hyperparameters": settings | hyperparameters},
            ],
        }
        self.devchain = os.environ.get("MYCELIUM_DEVCHAIN", ROOT / "target/debug/mycelium-devchain")
        flags = ["--netuid-type", netuid_type]
        # Each chain that this starts has the same genesis hash.
        self.start_chain = partial(
            Devchain, genesis=self.genesis, block_time=block_time, program=self.devchain, arguments=flags
        )
        self.chain = self.start_chain()
        # The first epoch gives the validator its permit.
        self.chain.make_blocks(tempo + 2)
        self.gateway: str | None = None

    @property
    def endpoint(self) -> str:
        """The URL that new sidecars and programs get."""
        return self.gateway or self.chain.url

    def start_gateway(self, *flags: object) -> Process:
        """Put a gateway in front of the chain."""
        port = free_port()
        command: list[object] = [SIDECAR, "gateway", "--listen", f"127.0.0.1:{port}", "--endpoint", self.chain.url]
        gateway = self.start("gateway", [*command, *flags], {})

        def ready() -> bool:
            assert gateway.popen.poll() is None, "the gateway has ended"
            with contextlib.suppress(OSError), contextlib.closing(http.client.HTTPConnection("127.0.0.1", port)) as to:
                to.request("GET", "/readyz")
                return to.getresponse().status == http.client.OK
            return False

        until("the gateway", ready)
        self.gateway = f"ws://127.0.0.1:{port}"
        return gateway

    def node(self, key: Key, *flags: object, mode: str = "sidecar", netuid: int = 1) -> Node:
        """Start a sidecar."""
        return Node(self, key, mode, list(flags), netuid)

    def start(self, name: str, command: list[object], env: Mapping[str, str], *, piped: bool = False) -> Process:
        """Start a process that ends with the world."""
        process = Process(self.directory / f"{len(self.processes)}-{name}.log", command, env, piped=piped)
        self.processes.append(process)
        return process

    def stored(self, prefix: str, block: int | None = None) -> bytes:
        """All values of a storage item of the chain, at a block or at the best one."""
        at = self.chain.rpc("chain_getBlockHash", block)
        keys = self.chain.rpc("state_getKeysPaged", prefix, 100, None, at)
        return b"".join(bytes.fromhex(self.chain.rpc("state_getStorage", key, at)[2:]) for key in keys)

    def committed_weights(self) -> bytes:
        """The time-locked commits at the validator's last update."""
        return self.stored(TIMELOCKED_WEIGHTS, self.chain.neurons()[0].last_update)

    def extrinsics(self, key: Key) -> int:
        """Number of extrinsics of a key, in blocks and in the pool."""
        return int(self.chain.rpc("system_accountNextIndex", key.address))

    def close(self) -> None:
        """End all processes."""
        for process in reversed(self.processes):
            process.stop()
        self.chain.stop()
