"""Detects the sidecar of the pod and shares one client among all calls of the process."""

import json
import os
from functools import lru_cache
from typing import Protocol
from urllib.parse import urlsplit

from mycelium import constants
from mycelium._native import SidecarClient

SOCKET_VARIABLE = "MYCELIUM_SOCKET"

# Seconds. The sidecar waits for up to 15 seconds for a new metagraph.
TIMEOUT = 20.0

# Chains of the public endpoints, so that a pod without access to the internet need not connect to them.
_GENESIS_HASHES = {
    constants.FINNEY_SUBTENSOR_ADDRESS: "0x2f0555cc76fc2840a25a6ea3b9637146806f1f44b090c175ffde2a7e5ab36c03",
}


class _Connection(Protocol):
    @property
    def url(self) -> str: ...

    @property
    def genesis_hash(self) -> str: ...


def socket_of_pod() -> str | None:
    """Path of the sidecar's socket, or `None` outside a pod."""
    return os.environ.get(SOCKET_VARIABLE) or None


def in_pod() -> bool:
    """Whether this process runs in a pod with a sidecar."""
    return socket_of_pod() is not None


@lru_cache(maxsize=4)
def shared_client(socket: str) -> SidecarClient:
    """Return the shared client of a socket, which caches the last metagraph."""
    return SidecarClient(socket, TIMEOUT)


def follows_chain_of(client: SidecarClient, connection: _Connection) -> bool:
    """Whether the sidecar follows the chain of a connection. This connects only if the addresses do not show it."""
    chain = json.loads(client.get("/v1/status", []))["chain"]
    if chain["genesis_hash"] is None or chain["endpoint"] == shown_address(connection.url):
        # A sidecar that has not read its chain yet responds with an error that contains the reason.
        return True
    known = _GENESIS_HASHES.get(connection.url) or connection.genesis_hash
    return bool(known == chain["genesis_hash"])


def shown_address(url: str) -> str:
    """Return the address of an endpoint without path, query and user name, which can contain an API key."""
    parts = urlsplit(url)
    return f"{parts.scheme}://{parts.netloc.rpartition('@')[2]}"
