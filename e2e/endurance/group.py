"""A group of validators, and the three routes to its store: a validator's sidecar, a miner's, and `store connect`."""

import json
from functools import partial
from pathlib import Path

import usage
from mycelium.store import Store
from mycelium_devchain.subnet import Member, Subnet
from usage import Meter
from world import SIDECAR

ROUTES = ("validator", "miner", "connect")
# Every role may write below this prefix.
PREFIX = "endurance/"
# The quota of keys and of leases. It is a miner's default, and a hundredth of a validator's.
LEASES_MAX = 100

# Settings of a Network. The default rate limits would only slow the tests down, and a small store compacts sooner.
_STORE = {
    "size_mib": 8,
    "bindings": [{"to": "miner", "write": [PREFIX]}],
    "limits": [{"to": role, "keys": LEASES_MAX, "requests_per_second": 100_000} for role in ("validator", "miner")],
}


class Group(Subnet):
    """Validators and one miner. `store connect` uses the hotkey of a second miner, whose sidecar is stopped."""

    def __init__(self, validators: int) -> None:
        super().__init__(validators=[50_000] * validators, miners=2, store=_STORE, program=SIDECAR)
        self.validator = self.validators[0]
        self.miner = self.miners[0]
        self._outsider = self.miners[1]
        self.restart_connect()

    def address(self, route: str) -> Path:
        """The store's socket on one of the `ROUTES`."""
        if route == "connect":
            return self._outsider.directory / "connect.sock"
        member = {"validator": self.validator, "miner": self.miner}[route]
        return member.directory / "store.sock"

    def restart_connect(self) -> None:
        """Kill `store connect` if it runs, start it, and wait until it answers."""
        self._outsider.stop()
        group = json.loads((self.directory / "network.json").read_text())["group"]
        flags = [f"--validator={member['hotkey']}@{member['address']}" for member in group["members"]]
        flags += [f"--group={group['cluster_id']}", f"--hotkey-file={self._outsider.directory / 'hotkey'}"]
        self._outsider.run(SIDECAR, "store", "connect", f"--listen=unix://{self.address('connect')}", *flags)
        self.wait_for(lambda: Store(self.address("connect")).range(PREFIX).revision, "`store connect`")

    def meters(self, without: str | None = None) -> dict[str, Meter]:
        """The meters of all processes, except for one that the test restarts."""
        meters: dict[str, Meter] = {member.name: partial(of_validator, member) for member in self.validators}
        meters["miner"] = partial(usage.of_sidecar, self.miner.directory, self.miner.socket)
        meters["connect"] = partial(usage.of_listener, self.address("connect"))
        if without is not None:
            del meters[without]
        return meters

    def write_margins(self) -> dict[tuple[str, str], int]:
        """Margins for operations that write, because a validator keeps recent changes in memory and on disk."""
        margins = {}
        for member in self.validators:
            # Up to 5,120 entries of the Raft log, and 4 MiB of history.
            margins[member.name, "memory_kib"] = 8 * 1024
            # The first snapshot, and the next file of the log.
            margins[member.name, "files"] = 2
            margins[member.name, "files_kib"] = (4 + 8) * 1024
        return margins


def of_validator(member: Member) -> usage.Usage:
    """A validator's sidecar. The size of the store includes its leases."""
    gauges = {"watches": "store_watches", "keys": "store_keys", "store_bytes": "store_size_bytes"}
    return usage.of_sidecar(member.directory, member.socket, **gauges)
