"""A table of scores that survives restarts, and strategies that turn scores into weights.

Scores belong to hotkeys, because a UID can change hands. `set_weights` and `ValidatorClient.run` accept the table and
the result of each strategy.
"""

import math
import os
import threading
from collections.abc import ItemsView, Iterable, Iterator, KeysView, Mapping, ValuesView
from typing import SupportsFloat, TypeVar

from mycelium import _arguments, _score_storage
from mycelium.errors import ArgumentError
from mycelium.locks import Lock
from mycelium.models import Metagraph
from mycelium.store import Store

__all__ = ["ScoreTable", "proportional", "share_for_uid", "softmax", "top_k"]

_Key = TypeVar("_Key")


class ScoreTable(Mapping[str, float]):
    """The moving average of each hotkey's results. Threads can share a table.

    The table starts with the scores that were saved last, and is empty if there are none. Without `path` and `store`,
    it exists in memory only.

    Args:
        path: File of the table, in a directory that exists.
        store: Store of the table, instead of a file. To share one table between processes, pass the `Leader` or `Lock`
            of a `with` block. `save` then raises `LockLostError` once another process has taken over.
        key: Key of the table in `store`.
        smoothing: Share of a new result in the average, above 0 and up to 1.
        initial: Score of a hotkey before its first result. By default, the first result becomes the score.

    Raises:
        ScoresError: The saved table cannot be read, is damaged, or has a newer format. It stays as it is.
        StoreError: The store is not available, or refuses the request.

    """

    def __init__(
        self,
        path: str | os.PathLike[str] | None = None,
        *,
        store: Store | Lock | None = None,
        key: str | None = None,
        smoothing: float = 0.1,
        initial: float | None = None,
    ) -> None:
        self._smoothing = _number("smoothing", smoothing)
        if not 0 < self._smoothing <= 1:
            raise ArgumentError(f"smoothing: `{smoothing}` is invalid: use a number above 0 and up to 1")
        self._initial = None if initial is None else _score("initial", initial)
        self._storage = _score_storage.select(path, store, key)
        self._changing = threading.Lock()
        self._saving = threading.Lock()
        # A change replaces this dict, so readers need no lock.
        self._scores = {} if self._storage is None else _score_storage.load(self._storage)

    def update(self, results: Mapping[str, SupportsFloat]) -> None:
        """Add one result for each of these hotkeys. Other hotkeys keep their scores.

        A result is a number from 0 up. If one is invalid, no score changes.
        """
        checked = {_hotkey("results", hotkey): result for hotkey, result in _scores("results", results).items()}
        with self._changing:
            scores = dict(self._scores)
            for hotkey, result in checked.items():
                average = scores.get(hotkey, result if self._initial is None else self._initial)
                scores[hotkey] = average + self._smoothing * (result - average)
            self._scores = scores

    def retain(self, hotkeys: Metagraph | Iterable[str]) -> None:
        """Remove all hotkeys but these, or all that are not registered in a metagraph."""
        if isinstance(hotkeys, Metagraph):
            kept = {neuron.hotkey for neuron in hotkeys.neurons}
        elif isinstance(hotkeys, Iterable) and not isinstance(hotkeys, str):
            kept = {_hotkey("hotkeys", hotkey) for hotkey in hotkeys}
        else:
            kind = type(hotkeys).__name__
            raise ArgumentError(
                f"hotkeys: `{kind}` is invalid: use a list of hotkeys, or the result of `get_metagraph`"
            )
        with self._changing:
            self._scores = {hotkey: score for hotkey, score in self._scores.items() if hotkey in kept}

    def save(self) -> None:
        """Save the table. After a crash or a power loss, the saved table is the old one or the new one.

        Raises the errors of the constructor, and never replaces a table that it cannot read.
        """
        if self._storage is None:
            raise ArgumentError("path, store: the table has neither: pass one of them to `ScoreTable`")
        with self._saving:
            _score_storage.save(self._storage, self._scores)

    def __getitem__(self, hotkey: str) -> float:
        return self._scores[hotkey]

    def __iter__(self) -> Iterator[str]:
        return iter(self._scores)

    def __len__(self) -> int:
        return len(self._scores)

    def keys(self) -> KeysView[str]:
        """Return the hotkeys of this moment."""
        return self._scores.keys()

    def values(self) -> ValuesView[float]:
        """Return the scores of this moment."""
        return self._scores.values()

    def items(self) -> ItemsView[str, float]:
        """Return the hotkeys and scores of this moment."""
        return self._scores.items()

    def __repr__(self) -> str:
        return f"<ScoreTable of {len(self)} hotkeys in {self._storage or 'memory'}>"


def proportional(scores: Mapping[_Key, SupportsFloat]) -> dict[_Key, float]:
    """Return shares in proportion to the scores. They add up to 1, unless all scores are 0."""
    checked = _scores("scores", scores)
    highest = max(checked.values(), default=0.0)
    if highest == 0:
        return checked
    # The sum of the scores themselves could overflow.
    total = math.fsum(score / highest for score in checked.values())
    return {key: score / highest / total for key, score in checked.items()}


def top_k(scores: Mapping[_Key, SupportsFloat], k: int) -> dict[_Key, float]:
    """Return proportional shares for the `k` highest scores.

    Of equal scores, the key that comes first as a text wins, so that all validators choose the same.
    """
    count = _arguments.integer("k", k, 0xFFFF, 1)
    ranked = sorted(_scores("scores", scores).items(), key=lambda item: (-item[1], str(item[0])))
    return proportional(dict(ranked[:count]))


def softmax(scores: Mapping[_Key, SupportsFloat], temperature: float = 1.0) -> dict[_Key, float]:
    """Return shares in proportion to `exp(score / temperature)`. A score of 0, or a negative one, gets a share too."""
    divisor = _number("temperature", temperature)
    if divisor <= 0:
        raise ArgumentError(f"temperature: `{temperature}` is invalid: use a number above 0")
    checked = {key: _number(f"scores[{key}]", score) for key, score in _items("scores", scores)}
    highest = max(checked.values(), default=0.0)
    return proportional({key: math.exp((score - highest) / divisor) for key, score in checked.items()})


def share_for_uid(
    scores: Mapping[str, SupportsFloat], metagraph: Metagraph, *, uid: int, share: float
) -> dict[str, float]:
    """Give the holder of `uid` a fixed share, and divide the rest in proportion to the other scores.

    Hotkeys that are not in the metagraph get nothing, so the share is exact. If no other hotkey has a score above 0,
    the holder gets everything.
    """
    if not isinstance(metagraph, Metagraph):
        raise ArgumentError(
            f"metagraph: `{type(metagraph).__name__}` has no neurons: use the result of `get_metagraph`"
        )
    holder = metagraph.neurons[_arguments.integer("uid", uid, len(metagraph.neurons) - 1)].hotkey
    fixed = _number("share", share)
    if not 0 <= fixed <= 1:
        raise ArgumentError(f"share: `{share}` is invalid: use a number from 0 to 1")
    checked = {_hotkey("scores", hotkey): score for hotkey, score in _scores("scores", scores).items()}
    others = {neuron.hotkey for neuron in metagraph.neurons} - {holder}
    rest = proportional({hotkey: score for hotkey, score in checked.items() if hotkey in others})
    if not any(rest.values()):
        return {holder: 1.0}
    return {hotkey: part * (1 - fixed) for hotkey, part in rest.items()} | {holder: fixed}


def _items(name: str, scores: Mapping[_Key, SupportsFloat]) -> Iterable[tuple[_Key, SupportsFloat]]:
    # A series of pandas is no mapping, but can be used like one.
    if not hasattr(scores, "items"):
        raise ArgumentError(f"{name}: `{type(scores).__name__}` is not a dict: use a dict with a score for each hotkey")
    return scores.items()


def _scores(name: str, scores: Mapping[_Key, SupportsFloat]) -> dict[_Key, float]:
    return {key: _score(f"{name}[{key}]", score) for key, score in _items(name, scores)}


def _score(name: str, value: SupportsFloat) -> float:
    score = _number(name, value)
    if score < 0:
        raise ArgumentError(f"{name}: `{value}` is negative: use a number from 0 up")
    return score


def _number(name: str, value: SupportsFloat) -> float:
    try:
        number = float(value)
    except (TypeError, ValueError, OverflowError):
        number = math.nan
    if not math.isfinite(number):
        raise ArgumentError(f"{name}: `{value!r}` is invalid: use a finite number")
    return number


def _hotkey(name: str, hotkey: object) -> str:
    if not isinstance(hotkey, str) or hotkey.isdecimal():
        raise ArgumentError(f"{name}: `{hotkey}` is not a hotkey: use `neuron.hotkey`, because a UID can change hands")
    return _arguments.address(name, hotkey)
