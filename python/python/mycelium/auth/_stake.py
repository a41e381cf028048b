"""Finds the stake of a hotkey in a metagraph of this package or of Fiber."""

from collections.abc import Callable, Mapping
from typing import Any, Protocol

from mycelium.errors import ArgumentError


class _Node(Protocol):
    @property
    def stake(self) -> float: ...


class _Neuron(Protocol):
    @property
    def total_stake(self) -> float: ...


class HasNodes(Protocol):
    """An object with the registered nodes by hotkey, such as Fiber's `Metagraph`."""

    @property
    def nodes(self) -> Mapping[str, _Node]:
        """Registered nodes by hotkey."""
        ...


class HasNeurons(Protocol):
    """The neurons of a subnet, such as a `LiveMetagraph` or the result of `get_metagraph`."""

    def by_hotkey(self, hotkey: str, /) -> _Neuron | None:
        """Find the neuron with this hotkey."""
        ...


def stakes(metagraph: HasNodes | HasNeurons) -> Callable[[str], float | None]:
    """Return a function that returns the current stake weight of a hotkey, or `None` if it is not registered."""
    given: Any = metagraph
    if hasattr(given, "nodes"):
        return lambda hotkey: None if (node := given.nodes.get(hotkey)) is None else node.stake
    if hasattr(given, "by_hotkey"):
        return lambda hotkey: None if (neuron := given.by_hotkey(hotkey)) is None else neuron.total_stake
    raise ArgumentError(
        f"metagraph: `{type(metagraph).__name__}` is not a metagraph: use `mycelium.metagraph.LiveMetagraph`, or the "
        "result of `get_metagraph`"
    )
