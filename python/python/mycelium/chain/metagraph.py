"""Subnets: all neurons at one block, statistics, and changes since the last epoch.

The class `Metagraph` keeps the nodes of a subnet current, with the interface of Fiber.
"""

import json
import logging
import threading
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from pydantic import BaseModel

from mycelium import _arguments, constants, sidecar
from mycelium._conversions import NeuronTable
from mycelium.chain._following import PRUNED, read_each
from mycelium.chain.fetch_nodes import HasUrl, get_nodes_for_netuid, own_connection, read_metagraph
from mycelium.chain.interface import SubstrateInterface
from mycelium.chain.models import Node
from mycelium.chain.weights import get_weights
from mycelium.errors import ArgumentError, ChainError, MyceliumError, SubnetNotFoundError

__all__ = [
    "Metagraph",
    "Performance",
    "Statistics",
    "follow_metagraph",
    "get_metagraph",
    "get_metagraphs",
    "get_performance",
    "get_weights",
    "statistics",
    "validators",
]

logger = logging.getLogger("mycelium.metagraph")

# Seconds between two synchronisations.
_INTERVAL = 300.0

# Seconds until the next attempt after a failed synchronisation.
_RETRY_INTERVAL = 15.0


@dataclass(frozen=True)
class Statistics:
    """Sums of a subnet. Amounts are in alpha."""

    neurons: int
    active_neurons: int
    """Neurons that have set weights recently enough for them to count."""
    validators: int
    """Neurons with a validator permit."""
    stake: float
    emission: float
    """Emission of the last epoch."""


@dataclass(frozen=True)
class Performance:
    """Scores of a neuron, and their change since the previous epoch. Scores are from 0 to 1.

    The changes are `None` if the node has pruned the block before the epoch.
    """

    uid: int
    hotkey: str
    incentive: float
    dividends: float
    emission: float
    incentive_change: float | None
    dividends_change: float | None
    emission_change: float | None


def get_metagraphs(
    substrate: HasUrl, netuids: Iterable[int | str], block: int | None = None
) -> dict[int, sidecar.Metagraph]:
    """Read all neurons of several subnets at one block, or at the best block."""
    own, at = own_connection(substrate), _arguments.block(block)
    block_hash = own.get_block_hash(at)
    return {netuid: read_metagraph(own, netuid, block_hash) for netuid in map(_arguments.netuid, netuids)}


def get_metagraph(substrate: HasUrl, netuid: int | str, block: int | None = None) -> sidecar.Metagraph:
    """Read all neurons of a subnet at a block, or at the best block. Scores are from 0 to 1, and amounts in alpha."""
    (metagraph,) = get_metagraphs(substrate, [netuid], block).values()
    return metagraph


def follow_metagraph(substrate: HasUrl, netuid: int | str) -> Iterator[sidecar.Metagraph]:
    """Iterate over the metagraphs of a subnet, one for each final block.

    The iterator outlives outages. If the loop is so slow that the node prunes blocks before they are read, these blocks
    are left out.
    """
    own, number = own_connection(substrate), _arguments.netuid(netuid)
    for _, metagraph in read_each(own.follow_blocks(), partial(read_metagraph, own, number)):
        yield metagraph


def _unless_pruned(substrate: SubstrateInterface, netuid: int, block_hash: str) -> sidecar.Metagraph | None:
    try:
        return read_metagraph(substrate, netuid, block_hash)
    except ChainError as error:
        if not str(error).startswith(PRUNED):
            raise
        return None


def validators(metagraph: sidecar.Metagraph) -> list[sidecar.Neuron]:
    """Return the neurons with a validator permit, the highest stake first."""
    permitted = [neuron for neuron in metagraph.neurons if neuron.validator_permit]
    return sorted(permitted, key=lambda neuron: neuron.total_stake, reverse=True)


def statistics(metagraph: sidecar.Metagraph) -> Statistics:
    """Add up the neurons of a subnet."""
    neurons = metagraph.neurons
    return Statistics(
        len(neurons),
        sum(neuron.active for neuron in neurons),
        sum(neuron.validator_permit for neuron in neurons),
        sum(neuron.total_stake for neuron in neurons),
        sum(neuron.emission for neuron in neurons),
    )


def get_performance(substrate: HasUrl, netuid: int | str) -> list[Performance]:
    """Compare the scores of the last epoch with those of the previous one, for each neuron.

    The values before an epoch are those of a neuron with the same hotkey. They are 0 for a new neuron. Most nodes keep
    only the last 256 blocks, so late in a longer epoch the changes are `None`, unless the node is an archive.
    """
    own = own_connection(substrate)
    now = get_metagraph(own, netuid)
    try:
        earlier = _unless_pruned(own, now.netuid, own.get_block_hash(max(now.last_step - 1, 0)))
        before = None if earlier is None else {neuron.hotkey: neuron for neuron in earlier.neurons}
    except SubnetNotFoundError:
        # The subnet is new, and so are its neurons.
        before = {}

    def change(neuron: sidecar.Neuron, field: str) -> float | None:
        if before is None:
            return None
        old = before.get(neuron.hotkey)
        return float(getattr(neuron, field) - (getattr(old, field) if old else 0.0))

    return [
        Performance(
            neuron.uid,
            neuron.hotkey,
            neuron.incentive,
            neuron.dividends,
            neuron.emission,
            *(change(neuron, field) for field in ("incentive", "dividends", "emission")),
        )
        for neuron in now.neurons
    ]


class Metagraph(NeuronTable):
    """The nodes of a subnet by hotkey.

    `sync_nodes` reads them once, and `periodically_sync_nodes` every five minutes until `shutdown`. With
    `load_old_nodes`, they are also read from the file `nodes.json` at the start and written there at the end.
    """

    def __init__(self, substrate: HasUrl | None, netuid: int | str, load_old_nodes: bool = True) -> None:
        """Without a connection, only the nodes of the file are available."""
        self.substrate = substrate
        self.netuid = _arguments.netuid(netuid)
        self.load_old_nodes = load_old_nodes
        self.nodes: dict[str, Node] = {}
        self.is_in_sync = False
        self.stop_event = threading.Event()
        if load_old_nodes:
            self.load_nodes()
            self.is_in_sync = bool(self.nodes)

    def _table(self) -> tuple[type[BaseModel], Sequence[BaseModel]]:
        return Node, list(self.nodes.values())

    def load_nodes(self) -> None:
        """Read the nodes of an earlier run. A missing file has no effect, and neither has a damaged one."""
        path = Path(constants.SAVE_NODES_FILEPATH)
        if not path.exists():
            return
        try:
            self.nodes = {hotkey: Node(**node) for hotkey, node in json.loads(path.read_bytes()).items()}
        except (OSError, ValueError, TypeError, AttributeError) as error:
            logger.error("cannot read the nodes in %s, so they are read from the chain: %s", path, error)

    def sync_nodes(self) -> None:
        """Read the nodes from the chain. Raises `mycelium.errors.ChainError`, and keeps the old nodes then."""
        if self.substrate is None:
            raise ArgumentError(
                "substrate: the metagraph has no connection: pass one to `Metagraph`, or set `substrate`"
            )
        self.nodes = {node.hotkey: node for node in get_nodes_for_netuid(self.substrate, self.netuid)}
        self.is_in_sync = True
        logger.info("read %s nodes of subnet %s", len(self.nodes), self.netuid)

    def periodically_sync_nodes(self) -> None:
        """Read the nodes now and every five minutes, until `shutdown`. A failed attempt is logged and repeated."""
        wait = _INTERVAL if self.is_in_sync else 0.0
        while not self.stop_event.wait(wait):
            wait = _INTERVAL if self._try_to_sync() else _RETRY_INTERVAL

    def _try_to_sync(self) -> bool:
        try:
            self.sync_nodes()
        except MyceliumError as error:
            logger.error("cannot read the nodes of subnet %s, the old ones stay: %s", self.netuid, error)
            return False
        return True

    def save_nodes(self) -> None:
        """Write the nodes to the file, if there are any and `load_old_nodes` is set."""
        if self.load_old_nodes and self.nodes:
            content = {hotkey: node.model_dump() for hotkey, node in self.nodes.items()}
            path = Path(constants.SAVE_NODES_FILEPATH)
            new = path.with_suffix(".new")
            new.write_text(json.dumps(content))
            new.replace(path)

    def shutdown(self) -> None:
        """End `periodically_sync_nodes` and save the nodes."""
        self.stop_event.set()
        self.save_nodes()


_arguments.check_functions(__name__)
