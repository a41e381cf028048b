"""Reads the nodes of a subnet."""

from collections.abc import Callable, Iterable, Sequence
from functools import lru_cache
from typing import TYPE_CHECKING, Any, Protocol, cast

from mycelium import _arguments, _pod
from mycelium._native import decode_address, encode_address
from mycelium.chain import interface
from mycelium.chain.interface import SubstrateInterface, get_substrate
from mycelium.errors import ArgumentError, SubnetNotFoundError

if TYPE_CHECKING:
    from mycelium._native import _NodeFields
    from mycelium.chain.models import Node
    from mycelium.sidecar import Metagraph, Neuron

__all__ = ["get_neurons", "get_nodes_for_netuid", "get_substrate"]

if not TYPE_CHECKING:

    def __getattr__(name: str) -> Any:  # noqa: ANN401
        if name == "Node":
            from mycelium.chain import models  # noqa: PLC0415

            return models.Node
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")


class HasUrl(Protocol):
    """A connection of any library. Only its address is used."""

    @property
    def url(self) -> str:
        """WebSocket address of the endpoint."""
        ...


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
        if _pod.follows_chain_of(client, own_connection(substrate)):
            fields = client.nodes(number)
            if fields is not None:
                return _nodes(fields)
    return _get_nodes_for_uid(substrate, number, at)


def _get_nodes_for_uid(substrate: HasUrl, netuid: int | str, block: int | None = None) -> "list[Node]":
    fields = own_connection(substrate)._client.nodes(_arguments.netuid(netuid), _arguments.block(block))
    return _nodes(fields)


def _nodes(fields: "Iterable[_NodeFields]") -> "list[Node]":
    # `get_substrate` has loaded this module while it was waiting for the chain.
    from mycelium.chain.models import Node  # noqa: PLC0415

    return [Node(**field) for field in fields]


def get_neurons(  # noqa: PLR0913
    substrate: HasUrl,
    netuid: int | str,
    *,
    block: int | None = None,
    active: bool | None = None,
    validator_permit: bool | None = None,
    has_axon: bool | None = None,
    has_prometheus: bool | None = None,
    min_stake: float | None = None,
    min_consensus: float | None = None,
    min_incentive: float | None = None,
    min_dividends: float | None = None,
    min_emission: float | None = None,
    min_version: int | None = None,
    min_rank: float | None = None,
    min_trust: float | None = None,
    where: "Callable[[Neuron], bool] | None" = None,
    sort_by: str | None = None,
) -> "list[Neuron]":
    """Return the neurons of a subnet that pass all filters, sorted by UID.

    No filter is on by default. `active=True` selects neurons that have set weights recently enough for them to count,
    or that are new. So it hides the miners of an old subnet. Stakes and emissions are in alpha, and scores are
    from 0 to 1. `min_version` is the version that a neuron has published with its axon. `where` is a function for
    everything else. `sort_by` is the name of a field of `Neuron`; the highest value is first.
    """
    from mycelium.sidecar import Neuron  # noqa: PLC0415

    for name, given, other in (("min_rank", min_rank, "min_incentive"), ("min_trust", min_trust, "min_consensus")):
        if given is not None:
            raise ArgumentError(f"{name}: the chain no longer has this value: use `{other}`")
    if not (where is None or callable(where)):
        raise ArgumentError(f"where: `{type(where).__name__}` is not a function of a neuron")
    if min_version is not None:
        min_version = _arguments.integer("min_version", min_version, 2**32 - 1)
    if sort_by is not None and sort_by not in Neuron.model_fields:
        raise ArgumentError(f"sort_by: `{sort_by}` is not a field: use one of {', '.join(Neuron.model_fields)}")
    names = {"active": active, "validator_permit": validator_permit, "has_axon": has_axon}
    for name, flag in (names | {"has_prometheus": has_prometheus}).items():
        if flag not in (None, True, False):
            raise ArgumentError(f"{name}: `{flag}` is not True, False or None")
    own, number, at = own_connection(substrate), _arguments.netuid(netuid), _arguments.block(block)
    block_hash = None if at is None else own.get_block_hash(at)
    neurons = read_metagraph(own, number, block_hash).neurons
    published = set()
    if has_prometheus is not None:
        entries = own.query_map("SubtensorModule", "Prometheus", [number], block_hash)
        published = {hotkey.value for hotkey, _ in entries}
    flags: list[tuple[bool | None, Callable[[Neuron], bool]]] = [
        (active, lambda neuron: neuron.active),
        (validator_permit, lambda neuron: neuron.validator_permit),
        (has_axon, lambda neuron: neuron.axon is not None),
        (has_prometheus, lambda neuron: neuron.hotkey in published),
    ]
    minimums: list[tuple[float | None, Callable[[Neuron], float]]] = [
        (min_stake, lambda neuron: neuron.total_stake),
        (min_consensus, lambda neuron: neuron.consensus),
        (min_incentive, lambda neuron: neuron.incentive),
        (min_dividends, lambda neuron: neuron.dividends),
        (min_emission, lambda neuron: neuron.emission),
        (min_version, lambda neuron: neuron.axon.version if neuron.axon else -1),
    ]
    found = [
        neuron
        for neuron in neurons
        if all(wanted is None or read(neuron) is wanted for wanted, read in flags)
        and all(minimum is None or read(neuron) >= minimum for minimum, read in minimums)
        and (where is None or where(neuron))
    ]
    if sort_by is not None:
        found.sort(key=lambda neuron: getattr(neuron, sort_by), reverse=True)
    return found


def read_metagraph(substrate: SubstrateInterface, netuid: int, block_hash: str | None = None) -> "Metagraph":
    """Read all neurons of a subnet at a block."""
    # Most programs read nodes only. They do not need the models of the sidecar, which take time to load.
    from mycelium.sidecar import Metagraph  # noqa: PLC0415

    text = substrate._client.metagraph(netuid, block_hash)
    if text is None:
        raise SubnetNotFoundError(f"netuid: the chain has no subnet {netuid}: check the netuid and the address")
    return Metagraph.model_validate_json(text)


def _ss58_encode(address: Sequence[int] | Sequence[Sequence[int]] | str, ss58_format: int = 42) -> str:
    """Return the address of an account, whose 32 bytes can be in a tuple with one element."""
    if isinstance(address, str):
        # Fiber's queries return the bytes of an account, and those of this package return its address.
        return encode_address(decode_address("address", address)[0], ss58_format)
    numbers = address[0] if len(address) == 1 else address
    return encode_address(bytes(cast("Sequence[int]", numbers)), ss58_format)


def own_connection(substrate: HasUrl) -> SubstrateInterface:
    """Return the connection itself, or a shared connection to the address of another library's object."""
    if not hasattr(substrate, "url"):
        kind = type(substrate).__name__
        raise ArgumentError(f"substrate: `{kind}` is not a connection: use the result of `get_substrate`")
    if get_substrate is not interface.get_substrate:
        # Fiber opens a connection for each call. Programs replace this function to control that.
        substrate = get_substrate(subtensor_address=substrate.url)
    return substrate if isinstance(substrate, SubstrateInterface) else _shared_connection(substrate.url)


@lru_cache(maxsize=16)
def _shared_connection(url: str) -> SubstrateInterface:
    return SubstrateInterface(url, connect=False)


_arguments.check_functions(__name__)
