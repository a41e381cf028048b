"""Measures the hook that lets a Python program sign through the sidecar.

`hook.py NAME` prints a JSON list: the milliseconds with the hook, and without it. The two alternate, because a machine
can become slower. Python and bittensor-wallet are those of the pinned environment of bittensor 10.
"""

from __future__ import annotations

import json
import shutil
import statistics
import sys
import tempfile
import time
from pathlib import Path

E2E = Path(__file__).resolve().parents[2]
sys.path[:0] = [str(E2E / "subnet/tests"), str(E2E / "devchain/python")]

from world import ROOT, World, output, python  # noqa: E402

ENVIRONMENT = "bittensor-10"
# Enough for about ten seconds, so that a slow second of the machine does not move the median.
ROUNDS = 251

# The texts are as long as those of a Dendrite. The local key has another address, so the hook leaves it alone.
SIGN = f"""
import json, os, statistics, time
from bittensor_wallet import Keypair, Wallet
hotkey = Wallet(*(os.environ["BT_WALLET_" + part] for part in ("NAME", "HOTKEY", "PATH"))).hotkey
local = Keypair.create_from_uri("//Alice")
def measure(sign):
    texts = [f"{{time.time_ns()}}.{{hotkey.ss58_address}}.{{local.ss58_address}}.{{n:0101}}" for n in range(256)]
    started = time.perf_counter()
    for text in texts:
        sign(text)
    return (time.perf_counter() - started) * 1e3
unpatched = Keypair.sign.__wrapped__.__get__(local)
times = [(measure(hotkey.sign), measure(unpatched)) for _ in range({ROUNDS})]
print(json.dumps([statistics.median(side) for side in zip(*times, strict=True)]))
"""


def signatures(directory: Path) -> list[float]:
    """Median times of 256 signatures in a row."""
    world = World(directory)
    try:
        node = world.node(world.validator)
        return list(json.loads(output(*node.wrapper(), python(ENVIRONMENT), "-c", SIGN, env=node.environment())))
    finally:
        world.close()


def start(directory: Path) -> list[float]:
    """Median times of a process that does nothing. As in a pod, the hook has no compiled files."""
    hook = shutil.copytree(ROOT / "sidecar/hook/src", directory / "hook", ignore=shutil.ignore_patterns("__pycache__"))
    (directory / ".bittensor").mkdir()
    plain = {"HOME": str(directory), "MYCELIUM_HOME_DIR": str(directory)}
    command = (python(ENVIRONMENT), "-B", "-c", "pass")

    def measure(variables: dict[str, str]) -> float:
        started = time.perf_counter()
        output(*command, env=variables)
        return (time.perf_counter() - started) * 1e3

    times = [(measure(plain | {"PYTHONPATH": str(hook)}), measure(plain)) for _ in range(ROUNDS)]
    return [statistics.median(side) for side in zip(*times, strict=True)]


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        print(json.dumps({"hook_sign_256_ratio": signatures, "hook_start_ms": start}[sys.argv[1]](Path(temporary))))
