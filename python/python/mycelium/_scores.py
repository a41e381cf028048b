"""Scores in the forms that programs have them, and their neurons."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from numbers import Real
from typing import TYPE_CHECKING, Any, Protocol, SupportsFloat

from mycelium import _arguments
from mycelium.errors import ArgumentError, InvalidWeightsError

if TYPE_CHECKING:
    from mycelium.models import Neuron


class Vector(Protocol):
    """An array of numpy, a tensor of torch or a series of pandas."""

    @property
    def ndim(self) -> int: ...

    def tolist(self) -> Any: ...  # noqa: ANN401


Scores = Mapping[int, SupportsFloat] | Mapping[str, SupportsFloat] | Vector


@dataclass(frozen=True)
class Resolved:
    """Scores for the neurons of a subnet."""

    uids: list[int]
    hotkeys: list[str]
    """Hotkeys of the same neurons if all scores were given by hotkey, and empty otherwise."""
    scores: list[float]
    """One score above 0 for each neuron."""
    missing: list[str]
    """Hotkeys that are not registered."""


def pairs(weights: Scores) -> Iterable[tuple[Any, Any]]:
    """Return keys and scores. The keys of a series are its index, and those of an array are its positions."""
    if isinstance(weights, Mapping):
        return list(weights.items())
    kind = type(weights).__name__
    if not (hasattr(weights, "ndim") and hasattr(weights, "tolist" if weights.ndim == 1 else "shape")):
        raise ArgumentError(f"weights: `{kind}` is not a dict, array, tensor or series: use a dict such as {{2: 0.7}}")
    if weights.ndim != 1:
        raise ArgumentError(f"weights: `{kind}` has {weights.ndim} dimensions: use one, with a score for each neuron")
    labelled = getattr(weights, "items", None)
    return list(enumerate(weights.tolist()) if labelled is None else labelled())


def checked(weights: Scores) -> dict[int | str, float]:
    """Return the scores by UID or hotkey, after all checks that need no chain."""
    scores: dict[int | str, float] = {}
    for key, value in pairs(weights):
        target = _target(key)
        try:
            score = float(value)
        except (TypeError, ValueError, OverflowError):
            raise InvalidWeightsError(f"weights[{key}]: `{value!r}` is not a number") from None
        if not 0 <= score < float("inf"):
            raise InvalidWeightsError(f"weights[{key}]: `{score}` is not a valid weight: use a number from 0 up")
        if target in scores:
            raise InvalidWeightsError(f"weights: `{key}` occurs twice: set one weight for each neuron")
        scores[target] = score
    if not any(scores.values()):
        kind = "all weights are 0" if scores else "there are no weights"
        raise InvalidWeightsError(f"weights: {kind}: set at least one weight above 0")
    return scores


def _target(key: Any) -> int | str:  # noqa: ANN401
    if isinstance(key, str) and not key.isdecimal():
        return _arguments.address("weights", key)
    # UIDs in a table with scores become floats.
    is_whole = isinstance(key, Real) and not isinstance(key, bool) and key % 1 == 0
    uid: Any = key
    return _arguments.integer("weights", int(uid) if is_whole else uid, 0xFFFF)


def resolve(scores: Mapping[int | str, float], neurons: "Sequence[Neuron]") -> Resolved:
    """Find the neurons of the scores. A score of 0 needs no neuron, so that arrays can be longer than the subnet."""
    uids = {neuron.hotkey: neuron.uid for neuron in neurons}
    by_uid: dict[int, float] = {}
    for key, score in scores.items():
        uid = uids.get(key) if isinstance(key, str) else key
        if uid is None:
            continue
        if isinstance(key, int) and score > 0 and uid >= len(neurons) > 0:
            raise InvalidWeightsError(
                f"weights: there is no uid {uid}, but the subnet has {len(neurons)} neurons: read the metagraph",
                rule="UidVecContainInvalidOne",
                required=len(neurons) - 1,
                actual=uid,
            )
        if uid in by_uid:
            raise InvalidWeightsError(f"weights: neuron {uid} occurs twice, as UID and as hotkey: use one of them")
        by_uid[uid] = score
    by_uid = {uid: score for uid, score in by_uid.items() if score > 0}
    if not by_uid:
        raise InvalidWeightsError(
            "weights: no hotkey with a weight above 0 is registered in the subnet: read the metagraph again"
        )
    named = [key for key in scores if isinstance(key, str)]
    hotkeys = [key for key in named if uids.get(key) in by_uid] if len(named) == len(scores) else []
    return Resolved(list(by_uid), hotkeys, list(by_uid.values()), [key for key in named if key not in uids])
