"""Finds the stake and the validator permit of a hotkey in a metagraph of this package or of Fiber."""

from collections.abc import Callable, Mapping
from typing import Any, Protocol

from mycelium.errors import ArgumentError

# Stake weight in alpha that the chain requires for a validator permit. It is also the default of Fiber's miners.
VALIDATOR_STAKE_MIN = 1000.0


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


def is_validator(metagraph: HasNodes | HasNeurons, hotkey: str, stake: float) -> bool:
    """Whether a registered hotkey has a validator permit, or so much stake that the next epoch gives it one.

    A metagraph shows a new permit late, and a new validator already scores miners while it waits for its permit.
    """
    given: Any = metagraph
    neuron = given.nodes.get(hotkey) if hasattr(given, "nodes") else given.by_hotkey(hotkey)
    has_permit = getattr(neuron, "validator_permit", None)
    if has_permit is None:
        # Fiber's nodes have no such field.
        return stake >= VALIDATOR_STAKE_MIN
    if has_permit:
        return True
    neurons = getattr(getattr(given, "current", given), "neurons", None)
    if stake < VALIDATOR_STAKE_MIN or neurons is None:
        return False
    # The chain gives its permits to the largest stakes. Only the subnet's owner keeps one with less than the minimum.
    permitted = [other.total_stake for other in neurons if other.validator_permit]
    return stake > min((other for other in permitted if other >= VALIDATOR_STAKE_MIN), default=0.0)
