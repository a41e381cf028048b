"""Results of queries.

async-substrate-interface returns some values in a wrapper with `value`, and others as plain `dict`, `str` or `int`.
Programs rely on both. So `ChainValue` is such a wrapper, and `as_builtin` creates built-in objects with `value`.
"""

import json
import math
import operator
from abc import ABCMeta
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any, cast

from mycelium.errors import ArgumentError

__all__ = ["ChainValue", "QueryMapResult", "StorageKey", "as_builtin", "storage_value"]


def _unwrap(value: object) -> Any:  # noqa: ANN401
    return value.value if isinstance(value, ChainValue) else value


def _comparison(compare: Callable[[Any, Any], Any]) -> Callable[["ChainValue", Any], bool]:
    def method(self: "ChainValue", other: object) -> bool:
        return cast("bool", compare(self.value, _unwrap(other)))

    return method


_Operator = Callable[["ChainValue", Any], Any]


def _arithmetic(calculate: Callable[[Any, Any], Any]) -> tuple[_Operator, _Operator]:
    """Return the methods for a value on the left and on the right of an operator. Their results have `value` again."""

    def left(self: "ChainValue", other: object) -> "ChainValue":
        return ChainValue(calculate(self.value, _unwrap(other)))

    def right(self: "ChainValue", other: object) -> "ChainValue":
        return ChainValue(calculate(_unwrap(other), self.value))

    return left, right


class ChainValue(metaclass=ABCMeta):  # noqa: B024 - the metaclass registers the classes of `as_builtin`
    """A value of the chain. `value` contains the Python value.

    Accounts are SS58 addresses, bytes are hex with `0x`, and numbers are `int`. The object has the operators and
    methods of its value. The value of a missing entry is `None`, so check it with `result.value is None`.
    """

    __slots__ = ("value",)

    def __init__(self, value: object) -> None:
        self.value: Any = value

    def __getattr__(self, name: str) -> Any:  # noqa: ANN401
        # `copy` and `pickle` look for attributes before the object has its value.
        if name.startswith("_") or name == "value":
            raise AttributeError(f"'ChainValue' object has no attribute {name!r}")
        return getattr(self.value, name)

    def __bool__(self) -> bool:
        return bool(self.value)

    def __int__(self) -> int:
        return int(self.value)

    def __index__(self) -> int:
        return operator.index(self.value)

    def __float__(self) -> float:
        return float(self.value)

    def __len__(self) -> int:
        return len(self.value)

    def __iter__(self) -> Iterator[Any]:
        return cast("Iterator[Any]", iter(self.value))

    def __reversed__(self) -> Iterator[Any]:
        return cast("Iterator[Any]", reversed(self.value))

    def __getitem__(self, key: "int | str | slice | ChainValue") -> Any:  # noqa: ANN401
        return self.value[_unwrap(key)]

    def __contains__(self, item: object) -> bool:
        return _unwrap(item) in self.value

    def __eq__(self, other: object) -> bool:
        return cast("bool", self.value == _unwrap(other))

    def __ne__(self, other: object) -> bool:
        return cast("bool", self.value != _unwrap(other))

    def __hash__(self) -> int:
        return hash(self.value)

    __lt__ = _comparison(operator.lt)
    __le__ = _comparison(operator.le)
    __gt__ = _comparison(operator.gt)
    __ge__ = _comparison(operator.ge)

    __add__, __radd__ = _arithmetic(operator.add)
    __sub__, __rsub__ = _arithmetic(operator.sub)
    __mul__, __rmul__ = _arithmetic(operator.mul)
    __truediv__, __rtruediv__ = _arithmetic(operator.truediv)
    __floordiv__, __rfloordiv__ = _arithmetic(operator.floordiv)
    __mod__, __rmod__ = _arithmetic(operator.mod)
    __divmod__, __rdivmod__ = _arithmetic(divmod)
    __pow__, __rpow__ = _arithmetic(operator.pow)
    __lshift__, __rlshift__ = _arithmetic(operator.lshift)
    __rshift__, __rrshift__ = _arithmetic(operator.rshift)
    __and__, __rand__ = _arithmetic(operator.and_)
    __or__, __ror__ = _arithmetic(operator.or_)
    __xor__, __rxor__ = _arithmetic(operator.xor)

    def __neg__(self) -> "ChainValue":
        return ChainValue(-self.value)

    def __pos__(self) -> "ChainValue":
        return ChainValue(+self.value)

    def __abs__(self) -> "ChainValue":
        return ChainValue(abs(self.value))

    def __invert__(self) -> "ChainValue":
        return ChainValue(~self.value)

    def __round__(self, digits: int | None = None) -> Any:  # noqa: ANN401
        return round(self.value, digits)

    def __floor__(self) -> int:
        return cast("int", math.floor(self.value))

    def __ceil__(self) -> int:
        return cast("int", math.ceil(self.value))

    def __trunc__(self) -> int:
        return cast("int", math.trunc(self.value))

    def __format__(self, specification: str) -> str:
        return format(self.value, specification)

    def __str__(self) -> str:
        return str(self.value)

    def __repr__(self) -> str:
        return f"ChainValue({self.value!r})"

    def serialize(self) -> Any:  # noqa: ANN401
        """Return the Python value, as in `substrateinterface`."""
        return self.value

    def decode(self) -> Any:  # noqa: ANN401
        """Return the Python value, as in `substrateinterface`."""
        return self.value

    def process(self) -> None:  # noqa: B027
        """Do nothing, because the value is already decoded. Other libraries have this method."""


@ChainValue.register
class _HasValue:
    """The members of `ChainValue` for a subclass of a built-in type."""

    value: Any
    serialize = decode = ChainValue.serialize
    process = ChainValue.process


class _Int(_HasValue, int):
    pass


class _Str(_HasValue, str):
    pass


class _List(_HasValue, list[Any]):
    pass


class _Dict(_HasValue, dict[str, Any]):
    pass


class _Keys(_HasValue, tuple[Any, ...]):
    """Several keys of a map. They are equal to their `value`, which is a list."""

    def __eq__(self, other: object) -> bool:
        return tuple(self) == other or bool(self.value == other)

    def __ne__(self, other: object) -> bool:
        return not self == other

    __hash__ = tuple.__hash__


_BUILTINS: dict[type, Callable[[Any], _HasValue]] = {int: _Int, str: _Str, list: _List, dict: _Dict}


def as_builtin(value: object) -> ChainValue:
    """Return an object of the value's own type that has `value`. `bool` and `None` can only be wrapped."""
    kind = _BUILTINS.get(type(value))
    return ChainValue(value) if kind is None else _with_value(kind(value), value)


def storage_value(value: object) -> ChainValue:
    """Return the result of `query`: a struct is a `dict`, an account is a `str`, and all else is wrapped."""
    return as_builtin(value) if isinstance(value, (dict, str)) else ChainValue(value)


def _with_value(result: _HasValue, value: object) -> ChainValue:
    result.value = value
    return cast("ChainValue", result)


def _map_key(keys: list[Any]) -> ChainValue:
    key = keys[0] if len(keys) == 1 else keys
    return _with_value(_Keys(_hashable(key)), key) if isinstance(key, list) else as_builtin(key)


def _hashable(key: Any) -> Any:  # noqa: ANN401
    return tuple(map(_hashable, key)) if isinstance(key, list) else key


@dataclass(frozen=True)
class StorageKey:
    """Name and keys of a storage value."""

    pallet: str
    storage_function: str
    params: tuple[Any, ...] = ()


class QueryMapResult(list[tuple[ChainValue, ChainValue]]):
    """Keys and values of a map, as a list of pairs. It has the members of a result with one page."""

    loading_complete = True

    def __init__(
        self,
        entries: Iterable[tuple[list[Any], object]],
        query: StorageKey,
        block_hash: str | None = None,
        max_results: int | None = None,
        start_key: str | None = None,
    ) -> None:
        """`entries` are all entries of the map. The result begins after the one that `start_key` names."""
        self.module, self.storage_function, self.params = query.pallet, query.storage_function, list(query.params)
        self.block_hash, self.max_results = block_hash, max_results
        pairs = [(_map_key(keys[len(query.params) :]), ChainValue(value)) for keys, value in entries]
        self._map = pairs
        super().__init__(self.retrieve_next_page(start_key))
        self.page_size = len(self)
        self.last_key = json.dumps(self[-1][0].value) if self else None
        """Names the last entry, for the `start_key` of another query."""
        self._position = 0

    @property
    def records(self) -> list[tuple[ChainValue, ChainValue]]:
        """All pairs of key and value."""
        return self[:]

    def retrieve_next_page(self, start_key: str | None) -> list[tuple[ChainValue, ChainValue]]:
        """Return at most `max_results` entries of the map that follow the `last_key` of a result."""
        rest: Sequence[tuple[ChainValue, ChainValue]] = self._map
        if start_key:
            names = [json.dumps(key.value) for key, _ in rest]
            if start_key not in names:
                raise ArgumentError(
                    f"start_key: `{start_key}` is not in the map: use the `last_key` of a result with the same "
                    "`block_hash`"
                )
            rest = rest[names.index(start_key) + 1 :]
        return list(rest[: self.max_results])

    def get_next_record(self) -> tuple[bool, tuple[ChainValue, ChainValue] | None]:
        """Return whether there is another entry, and that entry."""
        record = next(self, None)
        return record is not None, record

    def __next__(self) -> tuple[ChainValue, ChainValue]:
        if self._position >= len(self):
            raise StopIteration
        self._position += 1
        return self[self._position - 1]

    def __iter__(self) -> Iterator[tuple[ChainValue, ChainValue]]:
        # A loop continues after the entries that `next` has returned.
        return iter(self[self._position :])

    def __getstate__(self) -> dict[str, Any]:
        # A copy gets only the entries of a loop.
        return vars(self) | {"_position": 0}
