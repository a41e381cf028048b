"""Results of queries."""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any


class ChainValue:
    """A value of the chain. `value` contains the Python value.

    Accounts are SS58 addresses, bytes are hex with `0x`, and numbers are `int`. The object can be used like its value:
    in conditions, with `int`, `len` and `==`, in loops, and with an index. The value of a missing entry is `None`.
    """

    __slots__ = ("value",)

    def __init__(self, value: object) -> None:
        self.value: Any = value

    def __bool__(self) -> bool:
        return bool(self.value)

    def __int__(self) -> int:
        return int(self.value)

    def __index__(self) -> int:
        return int(self.value)

    def __float__(self) -> float:
        return float(self.value)

    def __len__(self) -> int:
        return len(self.value)

    def __iter__(self) -> Iterator[Any]:
        return iter(self.value)

    def __getitem__(self, key: int | str | slice) -> Any:  # noqa: ANN401
        return self.value[key]

    def __contains__(self, item: object) -> bool:
        return item in self.value

    def __eq__(self, other: object) -> bool:
        return bool(self.value == (other.value if isinstance(other, ChainValue) else other))

    __hash__ = None  # type: ignore[assignment]

    def __str__(self) -> str:
        return str(self.value)

    def __repr__(self) -> str:
        return f"ChainValue({self.value!r})"

    def serialize(self) -> Any:  # noqa: ANN401
        """Return the Python value, as in `substrateinterface`."""
        return self.value


@dataclass(frozen=True)
class StorageKey:
    """Name and keys of a storage value."""

    pallet: str
    storage_function: str
    params: tuple[Any, ...] = ()
