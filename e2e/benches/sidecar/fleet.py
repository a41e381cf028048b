"""Measures the gateway: with a fleet behind a rate limit, and with one program of the SDK.

`fleet.py NAME` prints a JSON list of results.
"""

from __future__ import annotations

import contextlib
import http.client
import json
import os
import re
import signal
import socket
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

E2E = Path(__file__).resolve().parents[2]
sys.path[:0] = [str(E2E / "subnet/tests"), str(E2E / "devchain/python")]

from world import SIDECAR, Key, Process, free_port, output, python, until  # noqa: E402

from mycelium_devchain import Devchain  # noqa: E402

# `Processes` have sessions of their own, so a signal to `make bench` misses them. They end when their block is left.
for number in (signal.SIGTERM, signal.SIGHUP):
    # `nohup` ignores SIGHUP.
    if signal.getsignal(number) == signal.SIG_DFL:
        signal.signal(number, signal.default_int_handler)

SUBNETS, WITH_SDK, NEURONS = 30, 3, 256
CALLS_PER_BLOCK, BURST = 12, 20
BLOCK_S = 3
# Most subnets have 360. All of them request their weights in the first block, which is the worst case.
TEMPO, TEMPOS = 100, 2
SYNC_BLOCKS_MAX = 100
STATUS = "/v1/status?refresh=false"
VALIDATOR = Key("validator")
# Prefix of the storage keys of `SubtensorModule.LastUpdate`.
LAST_UPDATE = "0x658faa385070e074c85bf6b568cf0555696e262a16e52255a69d8acd79354146"
# Proxies that do not exist keep the SDK's requests on this machine.
OFFLINE = {"http_proxy": "http://127.0.0.1:9", "https_proxy": "http://127.0.0.1:9", "no_proxy": "127.0.0.1"}

# Reads the metagraph and sets weights, as often as its input has lines. With a seed, it needs no sidecar.
PROGRAM = """
import os, sys
import bittensor as bt
url, netuid, seed = sys.argv[1], int(sys.argv[2]), sys.argv[3:]
wallet = bt.Wallet(*(os.environ.get("BT_WALLET_" + part) for part in ("NAME", "HOTKEY", "PATH")))
if seed:
    wallet.regenerate_hotkey(seed=seed[0], use_password=False, overwrite=True, suppress=True)
subtensor = bt.Subtensor(network=url)
for _ in sys.stdin if not seed else [1]:
    uids = subtensor.metagraph(netuid).uids[1:]
    result = subtensor.set_weights(wallet, netuid, uids, [1.0] * len(uids), wait_for_revealed_execution=False)
    print(result, flush=True)
    assert result.success or not seed
subtensor.close()
"""


def request(address: int | Path, path: str, body: object = None) -> str:
    """Send a request to a port of loopback or to a unix socket. Without a response, the text is empty."""
    with contextlib.closing(
        http.client.HTTPConnection("127.0.0.1", 80 if isinstance(address, Path) else address)
    ) as to:
        try:
            if isinstance(address, Path):
                to.sock = socket.socket(socket.AF_UNIX)
                to.sock.connect(str(address))
            method, content = ("POST", json.dumps(body)) if body else ("GET", None)
            to.request(method, path, content, {"Content-Type": "application/json"})
            return to.getresponse().read().decode()
        except OSError:
            return ""


def metric(port: int, name: str) -> float:
    """The sum of all series that start with this name."""
    lines = request(port, "/metrics").splitlines()
    return sum(float(line.rsplit(" ", 1)[1]) for line in lines if line.startswith(name))


def port_of(chain: Devchain) -> int:
    """The port of a chain."""
    return int(chain.url.rsplit(":", 1)[1])


@contextlib.contextmanager
def start_chain(subnets: int, block_time: str, *flags: str, neuron_count: int = NEURONS) -> Iterator[Devchain]:
    """A chain as the public one has it, on which the validator has uid 0 in each subnet."""
    miners = [{"hotkey": f"//Miner{uid}", "coldkey": "//Bob"} for uid in range(1, neuron_count)]
    neurons = [{"hotkey": VALIDATOR.address, "coldkey": "//Alice", "stake": "50000"}, *miners]
    settings = {"tempo": TEMPO, "commit_reveal": True, "weights_rate_limit": TEMPO // 10}
    genesis = {
        "accounts": [{"account": VALIDATOR.address, "balance": "10"}],
        "subnets": [{"netuid": 1 + n, "neurons": neurons, "hyperparameters": settings} for n in range(subnets)],
    }
    arguments = ["--netuid-type", "newtype", "--history", "4096", *flags]
    with Devchain(genesis=genesis, block_time=block_time, arguments=arguments, timeout=120) as chain:
        chain.make_blocks(TEMPO + 2)
        yield chain


class Processes(contextlib.ExitStack[Any]):
    """Processes that end with the `with` block."""

    def __init__(self, directory: Path) -> None:
        super().__init__()
        self.directory = directory
        self.variables = OFFLINE | {"HOME": str(directory), "PATH": os.environ["PATH"]}

    def start(self, name: str, *command: object) -> Process:
        """Start a process."""
        process = Process(self.directory / f"{name}.log", list(command), self.variables)
        self.callback(process.stop)
        return process

    def gateway(self, chain: Devchain | str) -> tuple[Process, int]:
        """Start a gateway for a chain or a URL, and return it with its port."""
        endpoint = chain if isinstance(chain, str) else chain.url
        port = free_port()
        process = self.start("gateway", SIDECAR, "gateway", f"--listen=127.0.0.1:{port}", f"--endpoint={endpoint}")
        until("the gateway", lambda: request(port, "/readyz") == "ok\n")
        return process, port

    def node(
        self, netuid: int, endpoints: list[str], code: str | None, wait_s: int = SYNC_BLOCKS_MAX * BLOCK_S
    ) -> tuple[Path, Process | None]:
        """Start a sidecar, and a program with this code. Return the sidecar's socket and the program."""
        at, local = self.directory / str(netuid), f"127.0.0.1:{free_port()}"
        command: list[object] = [SIDECAR, "run", "--kind=validator", "--netuid", netuid, "--probe-interval-s=0"]
        command += ["--endpoint", ",".join(endpoints), "--chain-listen", local, "--allow-private-addresses"]
        command += ["--hotkey-file", self.directory / "hotkey", "--lease-file", self.directory / "lease"]
        command += ["--data-dir", at / "data", "--socket", at / "socket", "--wallet-mode=sidecar"]
        self.start(f"sidecar-{netuid}", *command)
        if code is None:
            return at / "socket", None
        wrapper = (SIDECAR, "exec", "--socket", at / "socket", "--wait-s", wait_s, "--")
        program = (python("bittensor-10"), "-c", code, f"ws://{local}", netuid)
        return at / "socket", self.start(f"program-{netuid}", *wrapper, *program)


def last_update(chain: Devchain, netuid: int, block: int) -> int:
    """The last block, up to this one, in which the validator has committed weights."""
    key = LAST_UPDATE + netuid.to_bytes(2, "little").hex()
    row = bytes.fromhex(chain.rpc("state_getStorage", key, chain.rpc("chain_getBlockHash", block))[2:])
    return int.from_bytes(row[-8 * NEURONS :][:8], "little")


def peak_mb(process: Process) -> float:
    """The most memory that a process has had."""
    return int(re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{process.popen.pid}/status").read_text())[0]) * 1024 / 1e6


def limited(directory: Path, programs: list[str | None]) -> list[float]:
    """Subnets with weights in the worst tempo, blocks until all sidecars sign, and the gateway's peak memory in MB."""
    VALIDATOR.write(directory / "hotkey")
    python("bittensor-10")
    with start_chain(len(programs), f"{BLOCK_S}s") as chain, Processes(directory) as processes:
        chain.inject("rate_limit", per_second=CALLS_PER_BLOCK // BLOCK_S, burst=BURST)
        gateway, port = processes.gateway(chain)

        def block() -> int:
            # A call to the chain would count against the limit.
            return int(metric(port, 'mycelium_gateway_block{status="best"}'))

        started = block()
        endpoints = [f"ws://127.0.0.1:{port}", chain.url]
        nodes = [processes.node(1 + n, endpoints, code) for n, code in enumerate(programs)]
        waiting = [path for path, _ in nodes]
        while waiting and block() < started + SYNC_BLOCKS_MAX:
            waiting = [path for path in waiting if '"state":"held"' not in request(path, STATUS)]
            time.sleep(BLOCK_S / 4)
        synced = block()

        weights = {"uids": list(range(1, NEURONS)), "weights": [1.0] * (NEURONS - 1), "wait": "none"}
        tempos = range(synced, synced + TEMPOS * TEMPO, TEMPO)
        for first in tempos:
            for path, program in nodes:
                if program is None:
                    request(path, "/v1/weights", weights)
                elif program.popen.poll() is None:
                    program.send("")
            while block() < first + TEMPO:
                time.sleep(BLOCK_S / 4)

        chain.clear_faults()
        netuids = range(1, len(nodes) + 1)
        counts = [sum(last_update(chain, netuid, first + TEMPO) > first for netuid in netuids) for first in tempos]
        return [min(counts), synced - started, peak_mb(gateway)]


def light_fleet(directory: Path) -> list[float]:
    """Most subnets only request weights."""
    return limited(directory, [PROGRAM if n < WITH_SDK else None for n in range(SUBNETS)])


def sdk_calls(directory: Path) -> list[float]:
    """Calls that the chain gets for connect, metagraph and weights: through a new gateway, and without one."""

    def count(*, through_gateway: bool) -> float:
        with start_chain(1, "3s") as chain, Processes(directory) as processes:
            port = processes.gateway(chain)[1] if through_gateway else port_of(chain)
            before = metric(port_of(chain), "substrate_rpc_calls_finished")
            arguments = (f"ws://127.0.0.1:{port}", 1, f"0x{VALIDATOR.seed.hex()}")
            output(python("bittensor-10"), "-c", PROGRAM, *arguments, env=processes.variables)
            return metric(port_of(chain), "substrate_rpc_calls_finished") - before

    return [count(through_gateway=True), count(through_gateway=False)]


if __name__ == "__main__":
    measure = {
        "fleet_30_limited_weights": light_fleet,
        "gateway_sdk_calls_ratio": sdk_calls,
    }[sys.argv[1]]
    with tempfile.TemporaryDirectory() as temporary:
        print(json.dumps(measure(Path(temporary))))
