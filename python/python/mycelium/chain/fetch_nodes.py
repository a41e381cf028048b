"""Reads the nodes of a subnet, as Fiber does."""

from collections.abc import Iterable, Sequence
from importlib import import_module
from typing import TYPE_CHECKING, Any, cast

from mycelium import _arguments, _pod
from mycelium._native import decode_address, encode_address
from mycelium.chain.interface import get_substrate
from mycelium.connection import HasUrl, SubstrateInterface, own_connection

if TYPE_CHECKING:
    from mycelium._native import _NodeFields
    from mycelium.chain.models import Node
    from mycelium.metagraph import get_neurons

__all__ = ["HasUrl", "get_neurons", "get_nodes_for_netuid", "get_substrate"]

_GET_SUBSTRATE = get_substrate

# Models take time to load, and most programs read nodes only.
if not TYPE_CHECKING:

    def __getattr__(name: str) -> Any:  # noqa: ANN401
        if name != "get_neurons":
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        return import_module("mycelium.metagraph").get_neurons


def get_nodes_for_netuid(substrate: HasUrl, netuid: int | str, block: int | None = None) -> "list[Node]":
    """Return all nodes of a subnet, sorted by UID, at `block` or at the best block.

    In a pod, the nodes of the sidecar's subnet come from its cache. Requests with a `block`, for another subnet or for
    another chain go to the chain at `substrate.url`. `substrate` can be an object of another library. Only its `url` is
    used then, and the connection is kept and shared.

    Raises `mycelium.errors.SubnetNotFoundError`, `ChainConnectionError` or another `ChainError`, and in a pod also
    `SidecarError`.
    """
    number, at = _arguments.netuid(netuid), _arguments.block(block)
    if at is None and (socket := _pod.socket_of_pod()) is not None:
        client = _pod.shared_client(socket)
        if _pod.follows_chain_of(client, _connection(substrate)):
            fields = client.nodes(number)
            if fields is not None:
                return _nodes(fields)
    return _get_nodes_for_uid(substrate, number, at)


def _get_nodes_for_uid(substrate: HasUrl, netuid: int | str, block: int | None = None) -> "list[Node]":
    fields = _connection(substrate)._client.nodes(_arguments.netuid(netuid), _arguments.block(block))
    return _nodes(fields)


def _nodes(fields: "Iterable[_NodeFields]") -> "list[Node]":
    # `get_substrate` has loaded this module while it was waiting for the chain.
    from mycelium.chain.models import Node  # noqa: PLC0415

    return [Node(**field) for field in fields]


def _ss58_encode(address: Sequence[int] | Sequence[Sequence[int]] | str, ss58_format: int = 42) -> str:
    """Return the address of an account, whose 32 bytes can be in a tuple with one element."""
    if isinstance(address, str):
        # Fiber's queries return the bytes of an account, and those of this package return its address.
        return encode_address(decode_address("address", address)[0], ss58_format)
    numbers = address[0] if len(address) == 1 else address
    return encode_address(bytes(cast("Sequence[int]", numbers)), ss58_format)


def _connection(substrate: HasUrl) -> SubstrateInterface:
    if get_substrate is not _GET_SUBSTRATE and hasattr(substrate, "url"):
        # Fiber opens a connection for each call. Programs replace this function to control that.
        substrate = get_substrate(subtensor_address=substrate.url)
    return own_connection(substrate)


_arguments.check_functions(__name__)
