"""Starts and stops stores: one on its own, the one of a validator, and an etcd."""

import os
import subprocess
from pathlib import Path

import pytest

from mycelium.errors import StoreError
from mycelium.store import Store
from processes import ALICE, Server, SidecarProcess, free_port, network_config, program, until


class StoreServer(Server):
    """A server with an address that stays the same after a restart."""

    def __init__(self, address: str, command: list[str]) -> None:
        self.address = address
        self.command = command

    def start(self) -> None:
        """Start the server. Its clients wait until it answers."""
        self.process = subprocess.Popen(self.command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, text=True)


def store_in_memory(folder: Path, *options: str) -> StoreServer:
    """A store on its own, which is empty after a restart."""
    address = f"unix://{folder}/store.sock"
    return StoreServer(address, [program("MYCELIUM_SIDECAR", "sidecar"), "store", "--listen", address, *options])


def _judges() -> str:
    """The program of the judges, which contains etcd and etcdctl."""
    home = Path(os.environ.get("MYCELIUM_HOME", Path.home() / ".cache/mycelium"))
    found = list(home.glob("judges/go-*/judges"))
    if not found:
        pytest.skip("no etcd: `make test-all ONLY=store` compiles one")
    return str(found[0])


def etcdctl() -> list[str]:
    """The command that runs etcdctl."""
    return [_judges(), "etcdctl"]


def etcd(folder: Path, scheme: str = "http", *options: str) -> StoreServer:
    """An etcd."""
    address, peer = (f"{scheme}://127.0.0.1:{free_port()}" for scheme in (scheme, "http"))
    command = [_judges(), "etcd", *options, "--name", "store", "--data-dir", str(folder / "etcd")]
    command += ["--log-level", "error"]
    command += ["--listen-client-urls", address, "--advertise-client-urls", address, "--listen-peer-urls", peer]
    command += ["--initial-advertise-peer-urls", peer, "--initial-cluster", f"store={peer}"]
    return StoreServer(address, command)


class ValidatorStore(SidecarProcess):
    """The sidecar of a validator that is alone in its group, and owns all keys of the store. It needs no chain."""

    def __init__(self, folder: Path, chain_url: str = "ws://127.0.0.1:1") -> None:
        peer = f"127.0.0.1:{free_port()}"
        group = {"cluster_id": "test", "bootstrap_member": ALICE, "bootstrapped": False, "voters": 3}
        group["members"] = [{"hotkey": ALICE, "address": peer}]
        network = network_config(chain_url) | {"group": group, "store": {"owners": [ALICE]}}
        super().__init__(folder, network, peer)
        self.address = f"unix://{folder}/store.sock"


def wait_for_store(store: Store, key: str = "any") -> None:
    """Wait until a store has started, and the caller can read a key."""

    def answers() -> bool | None:
        try:
            store.get(key)
        except StoreError:
            return None
        return True

    until("the store", answers)
