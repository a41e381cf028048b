"""Subnets: all neurons at one block, statistics, and changes since the last epoch."""

import logging
import os
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from functools import partial

from mycelium import _arguments
from mycelium.connection import HasUrl, SubstrateInterface, own_connection
from mycelium.connection._following import read_each
from mycelium.errors import ArgumentError, ChainConnectionError, ChainError, MyceliumError, SubnetNotFoundError
from mycelium.models import Metagraph, Neuron

__all__ = [
    "LiveMetagraph",
    "Metagraph",
    "Neuron",
    "Performance",
    "Statistics",
    "follow_metagraph",
    "get_metagraph",
    "get_metagraphs",
    "get_neurons",
    "get_performance",
    "statistics",
    "validators",
]

logger = logging.getLogger("mycelium.metagraph")

# Seconds until the next attempt after a failed read: about one block of the public chain.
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


def get_metagraphs(substrate: HasUrl, netuids: Iterable[int | str], block: int | None = None) -> dict[int, Metagraph]:
    """Read all neurons of several subnets at one block, or at the best block."""
    own, at = own_connection(substrate), _arguments.block(block)
    block_hash = own.get_block_hash(at)
    return {netuid: read_metagraph(own, netuid, block_hash) for netuid in map(_arguments.netuid, netuids)}


def get_metagraph(substrate: HasUrl, netuid: int | str, block: int | None = None) -> Metagraph:
    """Read all neurons of a subnet at a block, or at the best block. Scores are from 0 to 1, and amounts in alpha."""
    (metagraph,) = get_metagraphs(substrate, [netuid], block).values()
    return metagraph


def follow_metagraph(substrate: HasUrl, netuid: int | str) -> Iterator[Metagraph]:
    """Iterate over the metagraphs of a subnet, one for each final block.

    The iterator outlives outages. If the loop is so slow that the node prunes blocks before they are read, these blocks
    are left out.
    """
    own, number = own_connection(substrate), _arguments.netuid(netuid)
    for _, metagraph in read_each(own.follow_blocks(), partial(read_metagraph, own, number)):
        yield metagraph


class LiveMetagraph:
    """Keeps the metagraph of a subnet current in a background thread, for servers that check their callers.

    The constructor waits until the chain can be reached, and raises the other errors of `get_metagraph`. Later failures
    are logged, and the last metagraph stays. A forked worker starts its own thread when it first uses the object.
    """

    def __init__(self, substrate: HasUrl, netuid: int | str, *, interval: float = 60.0) -> None:
        """`interval` is the time between two reads in seconds."""
        self._interval = _arguments.seconds("interval", interval)
        self._substrate = own_connection(substrate)
        self._closed = threading.Event()
        self._current = self._first(netuid)
        self._start_thread(self._interval)

    @property
    def current(self) -> Metagraph:
        """The last metagraph that was read."""
        if self._process != os.getpid():
            self._start_thread(0.0)
        return self._current

    def _start_thread(self, wait: float) -> None:
        self._process = os.getpid()
        threading.Thread(target=self._refresh, args=(wait,), name="mycelium-metagraph", daemon=True).start()

    def by_hotkey(self, hotkey: str) -> Neuron | None:
        """Find the neuron with this hotkey in the current metagraph."""
        return self.current.by_hotkey(hotkey)

    def close(self) -> None:
        """End the thread after the read that is in progress."""
        self._closed.set()

    def _first(self, netuid: int | str) -> Metagraph:
        while True:
            try:
                return get_metagraph(self._substrate, netuid)
            except ChainConnectionError as error:  # noqa: PERF203
                logger.error("cannot read the metagraph of subnet %s, and will try again: %s", netuid, error)
                time.sleep(min(self._interval, _RETRY_INTERVAL))

    def _refresh(self, wait: float) -> None:
        netuid = self._current.netuid
        while not self._closed.wait(wait):
            try:
                self._current = get_metagraph(self._substrate, netuid)
                wait = self._interval
            except MyceliumError as error:  # noqa: PERF203
                logger.error("cannot read the metagraph of subnet %s, the old one stays: %s", netuid, error)
                wait = min(self._interval, _RETRY_INTERVAL)


def _unless_pruned(substrate: SubstrateInterface, netuid: int, block_hash: str) -> Metagraph | None:
    try:
        return read_metagraph(substrate, netuid, block_hash)
    except ChainError as error:
        if error.reason != "StateDiscarded":
            raise
        return None


def validators(metagraph: Metagraph) -> list[Neuron]:
    """Return the neurons with a validator permit, the highest stake first."""
    permitted = [neuron for neuron in metagraph.neurons if neuron.validator_permit]
    return sorted(permitted, key=lambda neuron: neuron.total_stake, reverse=True)


def statistics(metagraph: Metagraph) -> Statistics:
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

    def change(neuron: Neuron, field: str) -> float | None:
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
    where: Callable[[Neuron], bool] | None = None,
    sort_by: str | None = None,
) -> list[Neuron]:
    """Return the neurons of a subnet that pass all filters, sorted by UID.

    No filter is on by default. `active=True` selects neurons that have set weights recently enough for them to count,
    or that are new. So it hides the miners of an old subnet. Stakes and emissions are in alpha, and scores are
    from 0 to 1. `min_version` is the version that a neuron has published with its axon. `where` is a function for
    everything else. `sort_by` is the name of a field of `Neuron`; the highest value is first.

    Select miners with `has_axon=True`. `validator_permit=False` would omit the best ones, which earn a permit.

    The chain no longer has rank and trust, so `min_rank` and `min_trust` always raise `ArgumentError`. Use
    `min_incentive` and `min_consensus` instead.
    """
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


def read_metagraph(substrate: SubstrateInterface, netuid: int, block_hash: str | None = None) -> Metagraph:
    """Read all neurons of a subnet at a block."""
    text = substrate._client.metagraph(netuid, block_hash)
    if text is None:
        raise SubnetNotFoundError(f"netuid: the chain has no subnet {netuid}: check the netuid and the address")
    return Metagraph.model_validate_json(text)


_arguments.check_functions(__name__)
