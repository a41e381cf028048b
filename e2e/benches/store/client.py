"""Measures the CPU time of the Python package's store client.

`client.py asyncio` compares it with `aetcd` on the same standalone store, and `client.py ranges` compares ranges of two
sizes. Both print JSON: for each result, the milliseconds of both sides in each round.
"""

import json
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

E2E = Path(__file__).resolve().parents[2]
sys.path[:0] = [str(E2E / "judges"), str(E2E / "devchain/python")]

import compatibility  # noqa: E402
import servers  # noqa: E402

from mycelium.store import Put, Store  # noqa: E402
from mycelium_devchain.subnet import Member, Subnet  # noqa: E402

ROUNDS = 5
EVENTS = 1000
VALUE = bytes(256)
LOADS = Path(__file__).with_name("client_loads.py")

Rounds = list[tuple[float, float]]


def load_ms(python: str, client: str, load: str, url: str) -> float:
    """Run a load of `client_loads.py`, and write the changes that its watch waits for."""
    store = Store(url)
    revision = store.put("start", "")

    def write() -> None:
        for _ in range(EVENTS):
            store.put("watched", VALUE)

    if load == "backlog":
        write()
    command = [python, str(LOADS), client, load, url, str(revision)]
    with tempfile.TemporaryFile("w+") as errors:
        process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=errors, text=True)
        if process.stdout is not None and process.stdout.readline() and load == "watch":
            write()
        # `communicate` would miss what `readline` has buffered.
        output = "" if process.stdout is None else process.stdout.read()
        if process.wait():
            errors.seek(0)
            sys.exit(f"error: the load `{load}` of {client} has failed: {errors.read()}")
    return float(output)


def compare_with_aetcd() -> dict[str, Rounds]:
    """Run each load with both clients in turns."""
    theirs = compatibility.python("aetcd")[0]
    with servers.store() as url:
        return {
            f"store_aio_{load}_ratio": [
                (load_ms(sys.executable, "mycelium", load, url), load_ms(theirs, "aetcd", load, url))
                for _ in range(ROUNDS)
            ]
            for load in ("watch", "backlog", "calls")
        }


def cpu_ms(subnet: Subnet, read: Callable[[], object]) -> float:
    """Return the CPU time that a call takes in this process and in all sidecars."""

    def total() -> float:
        sidecars = [member._sidecar_process._popen.pid for member in subnet.members if member._sidecar_process]
        threads = [file for pid in sidecars for file in Path(f"/proc/{pid}/task").glob("*/schedstat")]
        return time.process_time() * 1e3 + sum(int(file.read_text().split()[0]) for file in threads) / 1e6

    before = total()
    read()
    return total() - before


def compare_ranges() -> dict[str, Rounds]:
    """Read 100,000 and 10,000 keys in turns."""
    limits = [{"to": "validator", "keys": 200_000, "kibibytes": 65_536, "requests_per_second": 10**6}]
    with Subnet(validators=[50_000], miners=1, store={"limits": limits, "size_mib": 256}) as subnet:
        validator, miner = subnet.members
        for count in (10_000, 100_000):
            for start in range(0, count, 125):
                puts = [Put(f"shared/{count}/{start + number:06}", VALUE) for number in range(125)]
                validator.store.transaction(then=puts)

        def read(member: Member, count: int, descending: bool) -> None:
            if len(member.store.range(f"shared/{count}/", descending=descending)) != count:
                sys.exit(f"error: a range lacks some of its {count} keys")

        def rounds(member: Member, *, descending: bool) -> Rounds:
            large, small = (partial(read, member, count, descending) for count in (100_000, 10_000))
            return [(cpu_ms(subnet, large), cpu_ms(subnet, small)) for _ in range(ROUNDS)]

        return {
            "store_range_ascending_ratio": rounds(validator, descending=False),
            "store_range_descending_ratio": rounds(validator, descending=True),
            "store_range_miner_ratio": rounds(miner, descending=True),
        }


if __name__ == "__main__":
    print(json.dumps({"asyncio": compare_with_aetcd, "ranges": compare_ranges}[sys.argv[1]]()))
