#!/usr/bin/env python3
"""Measures the Python package, and other libraries that do the same on the same chain.

`python.py NAME` prints a JSON list: the result of Mycelium, and that of the other library if there is one. Times are in
milliseconds. The package is the newest wheel in `$CARGO_TARGET_DIR/release/wheels`. Each library runs in its environment of the
conformance run.
"""

from __future__ import annotations

import json
import os
import re
import statistics
import subprocess
import sys
import tempfile
import time
import zipfile
from functools import cache
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
sys.path.insert(0, str(ROOT / "e2e/devchain/python"))

from mycelium_devchain import Devchain  # noqa: E402

# Each library has a function `read` that makes the call, and returns the number of neurons.
NODES = """
from mycelium.chain.fetch_nodes import get_nodes_for_netuid
from mycelium.chain.interface import get_substrate
substrate = get_substrate(subtensor_address=url)
read = lambda: len(get_nodes_for_netuid(substrate, 1))
"""
METAGRAPH = """
from mycelium.chain.interface import get_substrate
from mycelium.chain.metagraph import get_metagraph
substrate = get_substrate(subtensor_address=url)
read = lambda: len(get_metagraph(substrate, 1).neurons)
"""
SDK = """
import bittensor
chain = bittensor.Subtensor(url)
read = lambda: len(chain.subnets.metagraph(1).neurons)
"""
# What Fiber imports and calls. It opens another connection for each list of nodes, and never closes it.
FIBER = """
import pydantic, substrateinterface, tenacity
from async_substrate_interface import SubstrateInterface
connect = lambda: SubstrateInterface(ss58_format=42, use_remote_preset=True, url=url)
substrate = connect()
read = lambda: len(connect().runtime_call("SubnetInfoRuntimeApi", "get_metagraph", [1]).value["hotkeys"])
"""

# The calls that sign wait until their block is final.
SIGNER = """
import mycelium
substrate, keypair = mycelium.SubstrateInterface(url), mycelium.Keypair.create_from_uri("//Alice")
"""
SDK_SIGNER = """
import bittensor, types
chain, keypair = bittensor.Subtensor(url), bittensor.sp_core.Keypair.create_from_uri("//Alice")
wallet = types.SimpleNamespace(coldkey=keypair, coldkeypub=keypair, hotkey=keypair)
"""
SET_WEIGHTS = """
weights = {uid: uid + 100.0 for uid in range(neurons)}
read = lambda: len(mycelium.set_weights(keypair, netuid=1, weights=weights, url=substrate).weights)
"""
SDK_SET_WEIGHTS = """
uids = list(range(neurons))
def read():
    intent = bittensor.SetWeights(netuid=1, uids=uids, weights=[uid + 100.0 for uid in uids])
    chain.execute(intent, wallet, wait_for_finalization=True).raise_for_failure()
    return len(uids)
"""
SERVE_AXON = """
from mycelium.chain.post_ip_to_chain import post_node_ip_to_chain
def read():
    assert post_node_ip_to_chain(substrate, keypair, 1, "198.51.100.9", 8091, keypair.ss58_address)
    return neurons
"""
SDK_SERVE_AXON = """
def read():
    intent = bittensor.ServeAxon(netuid=1, ip="198.51.100.9", port=8091)
    chain.execute(intent, wallet, wait_for_finalization=True).raise_for_failure()
    return neurons
"""
# These two publish a commitment with one byte for every 20 neurons, and read it back.
COMMITMENT = """
from mycelium.chain.commitments import get_raw_commitment, publish_raw_commitment
data = b"x" * (neurons // 20)
def read():
    assert publish_raw_commitment(substrate, keypair, 1, data)
    assert get_raw_commitment(substrate, 1, keypair.ss58_address).data == data
    return neurons
"""
SDK_COMMITMENT = """
data = b"x" * (neurons // 20)
def read():
    info = {"fields": [[{f"Raw{len(data)}": "0x" + data.hex()}]]}
    call = bittensor.calls.Commitments.set_commitment(netuid=1, info=info)
    chain.submit_call(call, wallet, signer="hotkey", wait_for_finalization=True).raise_for_failure()
    assert chain.read("commitment", netuid=1, hotkey_ss58=keypair.ss58_address).data == data.decode()
    return neurons
"""

# Calls after the first one. The process ends without cleanup, which is no part of the results.
TIMES = """
import json, os, time
times = []
assert read() == neurons
for _ in range(calls):
    started = time.perf_counter()
    assert read() == neurons
    times.append((time.perf_counter() - started) * 1e3)
print(json.dumps(times), flush=True)
os._exit(0)
"""
GROWTH = """
import json, os
from mycelium.chain.metagraph import get_metagraph
def usage():
    resident = int(open("/proc/self/statm").read().split()[1]) * os.sysconf("SC_PAGE_SIZE") / 2**20
    return resident, len(os.listdir("/proc/self/fd")), len(os.listdir("/proc/self/task"))
for _ in range(50):
    read()
before, start = usage(), substrate.get_block_number()
for _ in range(calls):
    assert read() == neurons
after, end = usage(), substrate.get_block_number()
assert after[1:] == before[1:], f"{before[1:]} descriptors and threads became {after[1:]}"
assert get_metagraph(substrate, 1).block >= end > start, "the results are old"
print(json.dumps([after[0] - before[0]]), flush=True)
"""
# The middleware encrypts a response, and the client's reader gets it in the pieces that httpx reads from a socket.
SEALED = """
import asyncio, base64, json, os, statistics, time
from mycelium import _native
from mycelium.auth import sealed
key, nonce = _native.SymmetricKey(base64.b64encode(os.urandom(32)).decode()), sealed.new_nonce()
def pieces(body):
    parts = []
    async def app(scope, receive, send):
        sealed.allow(scope, key, nonce)
        await send({"type": "http.response.start", "status": 200, "headers": []})
        await send({"type": "http.response.body", "body": body})
    async def collect(message):
        parts.append(message.get("body", b""))
    asyncio.run(sealed.SealResponses(app)({"type": "http", "method": "GET", "headers": []}, None, collect))
    wire = b"".join(parts)
    return [wire[start : start + 65536] for start in range(0, len(wire), 65536)]
responses = [(size, pieces(os.urandom(size)), []) for size in (20_000_000, 2_000_000)]
for _ in range(rounds):
    for size, wire, times in responses:
        started = time.process_time()
        assert sum(map(len, sealed.open_sync(iter(wire), sealed.Opener(key, nonce)))) == size
        times.append((time.process_time() - started) * 1e3)
print(json.dumps([statistics.median(times) for _, _, times in responses]), flush=True)
"""

# Name, number of neurons, environment and code of the other library, code of Mycelium.
RATIOS = {
    "py_first_nodes_sdk_ratio": (256, "bittensor-11", SDK, NODES),
    "py_first_nodes_fiber_ratio": (256, "fiber", FIBER, NODES),
    "py_get_nodes_256_ratio": (256, "fiber", FIBER, NODES),
    "py_metagraph_2500_ratio": (2500, "bittensor-11", SDK, METAGRAPH),
    "py_set_weights_256_ratio": (256, "bittensor-11", SDK_SIGNER + SDK_SET_WEIGHTS, SIGNER + SET_WEIGHTS),
    "py_set_weights_2500_ratio": (2500, "bittensor-11", SDK_SIGNER + SDK_SET_WEIGHTS, SIGNER + SET_WEIGHTS),
    "py_axon_256_ratio": (256, "bittensor-11", SDK_SIGNER + SDK_SERVE_AXON, SIGNER + SERVE_AXON),
    "py_axon_2500_ratio": (2500, "bittensor-11", SDK_SIGNER + SDK_SERVE_AXON, SIGNER + SERVE_AXON),
    "py_commitment_256_ratio": (256, "bittensor-11", SDK_SIGNER + SDK_COMMITMENT, SIGNER + COMMITMENT),
    "py_commitment_2500_ratio": (2500, "bittensor-11", SDK_SIGNER + SDK_COMMITMENT, SIGNER + COMMITMENT),
}
# Mycelium runs in the environment of the SDK, so that both have the same Python.
OWN_ENVIRONMENT = "bittensor-11"
ROUNDS = 7


@cache
def python(environment: str) -> str:
    """Path of the Python of an environment, which is created if needed."""
    command = [str(ROOT / "e2e/conformance/run.py"), "--python", environment]
    return str(subprocess.run(command, capture_output=True, text=True, check=True).stdout.strip())  # noqa: S603


def run(environment: str, code: str, package: Path, **values: object) -> tuple[float, list[float]]:
    """Runs code with some variables. Returns the time of the process, and the results that the code prints."""
    command = [python(environment), "-c", "\n".join(f"{name} = {value!r}" for name, value in values.items()) + code]
    # Unreachable proxies keep all packets on this machine.
    environ = {"HTTP_PROXY": "http://127.0.0.1:9", "HTTPS_PROXY": "http://127.0.0.1:9", "NO_PROXY": "127.0.0.1"}
    environ |= {"HOME": str(package), "PATH": os.environ["PATH"], "PYTHONPATH": str(package)}
    started = time.perf_counter()
    done = subprocess.run(command, env=environ, capture_output=True, text=True, check=False)  # noqa: S603
    took = (time.perf_counter() - started) * 1e3
    if done.returncode != 0:
        sys.exit(f"{environment}: {done.stderr.strip()}")
    return took, json.loads(done.stdout.splitlines()[-1])


def growth(package: Path) -> list[float]:
    """Growth of the resident memory in MB, with a new block every 250 ms."""
    with Devchain(neurons=256, block_time="250ms") as chain:
        return run(OWN_ENVIRONMENT, NODES + GROWTH, package, url=chain.url, neurons=256, calls=1000)[1]


def soak(package: Path) -> list[float]:
    """Growth of the resident memory in MB in the long soak test, which also counts threads and descriptors."""
    home = Path(os.environ["MYCELIUM_HOME"])
    command = [str(home / "venv/bin/python"), "-m", "pytest", "-q", "-s", "tests/test_soak.py", "-k", "reveal"]
    environ = os.environ | {"PYTHONPATH": f"{package}:{sys.path[0]}", "TEST_SOAK_BLOCKS": "20000"}
    done = subprocess.run(command, cwd=ROOT / "python", env=environ, capture_output=True, text=True, check=False)  # noqa: S603
    found = re.search(r"memory growth: (\S+) MB", done.stdout)
    if done.returncode != 0 or found is None:
        sys.exit(done.stdout + done.stderr)
    return [float(found[1])]


def sealed(package: Path) -> list[float]:
    """Median CPU times to read an encrypted response of 20 MB, and one of 2 MB."""
    return run(OWN_ENVIRONMENT, SEALED, package, rounds=ROUNDS)[1]


def ratio(name: str, package: Path) -> list[float]:
    """Median times of Mycelium and of the other library. They alternate, because a machine can become slower."""
    neurons, environment, other, own = RATIOS[name]
    # From the start of Python to the first result, or each further call.
    calls = 0 if "first" in name else 3
    ours: list[float] = []
    theirs: list[float] = []
    options: dict[str, object] = {"epoch_consensus": "null"} if neurons > 256 else {}
    block_time = "12s"
    if own.startswith(SIGNER):
        options["commit_reveal"] = False
        block_time = "instant"
    if own.endswith(COMMITMENT):
        # Each epoch resets the quota for commitments.
        options["tempo"] = 20
    with Devchain(neurons=neurons, hyperparameters=options, block_time=block_time) as chain:
        for _ in range(ROUNDS):
            for times, where, code in ((ours, OWN_ENVIRONMENT, own), (theirs, environment, other)):
                took, further = run(where, code + TIMES, package, url=chain.url, neurons=neurons, calls=calls)
                times.append(statistics.median(further) if further else took)
    return [statistics.median(ours), statistics.median(theirs)]


def main() -> None:
    """Unpack the wheel and run a measurement."""
    name = sys.argv[1]
    target = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target"))
    wheels = sorted(target.glob("release/wheels/mycelium_bittensor-*.whl"), key=lambda wheel: wheel.stat().st_mtime)
    if not wheels:
        sys.exit(f"no wheel in `{target}/release/wheels`: run `make bench`")
    with tempfile.TemporaryDirectory() as folder:
        zipfile.ZipFile(wheels[-1]).extractall(folder)
        measure = {"py_leak_1000_calls_mb": growth, "py_soak_growth_mb": soak, "py_sealed_10x_ratio": sealed}.get(name)
        print(json.dumps(measure(Path(folder)) if measure else ratio(name, Path(folder))))


if __name__ == "__main__":
    main()
