"""Fiber's `Metagraph`, which keeps the nodes of a subnet current. The other names are those of `mycelium.metagraph`."""

import json
import logging
import threading
from collections.abc import Sequence
from pathlib import Path

from pydantic import BaseModel

from mycelium import _arguments, constants
from mycelium._conversions import NeuronTable
from mycelium.chain.fetch_nodes import get_nodes_for_netuid
from mycelium.chain.models import Node
from mycelium.connection import HasUrl
from mycelium.connection import SubstrateInterface as SubstrateInterface  # noqa: PLC0414  # As in Fiber's module.
from mycelium.errors import ArgumentError, MyceliumError
from mycelium.metagraph import (
    Performance,
    Statistics,
    follow_metagraph,
    get_metagraph,
    get_metagraphs,
    get_performance,
    statistics,
    validators,
)
from mycelium.weights import get_weights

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


class Metagraph(NeuronTable):
    """The nodes of a subnet by hotkey.

    `sync_nodes` reads them once, and `periodically_sync_nodes` every five minutes until `shutdown`. With
    `load_old_nodes`, they are also read from the file `nodes.json` at the start and written there at the end. The
    file can have any age, so its nodes only bridge the time until the first synchronisation.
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
            self.is_in_sync = substrate is None and bool(self.nodes)

    def _table(self) -> tuple[type[BaseModel], Sequence[BaseModel]]:
        return Node, list(self.nodes.values())

    def load_nodes(self) -> None:
        """Read the nodes of an earlier run. A missing or damaged file has no effect.

        A file from another subnet is ignored too, unless there is no connection.
        """
        path = Path(constants.SAVE_NODES_FILEPATH)
        if not path.exists():
            return
        try:
            nodes = {hotkey: Node(**node) for hotkey, node in json.loads(path.read_bytes()).items()}
        except (OSError, ValueError, TypeError, AttributeError) as error:
            logger.error("cannot read the nodes in %s, so they are read from the chain: %s", path, error)
            return
        others = {node.netuid for node in nodes.values()} - {self.netuid}
        # Without a connection, the user has chosen the file as the only source, and has often written it by hand.
        if others and self.substrate is not None:
            logger.error(
                "%s is ignored, because its nodes have netuid %s instead of %s", path, min(others), self.netuid
            )
            return
        self.nodes = nodes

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
