"""Fiber's path of `mycelium.connection`. Its connections return `None` for a missing entry, as Fiber's do."""

from collections.abc import Iterable, Sequence
from typing import Any

from mycelium import connection, constants
from mycelium._pod import in_pod
from mycelium.connection import (
    TIMEOUT,
    Block,
    Call,
    ChainValue,
    ExtrinsicReceipt,
    QueryMapResult,
    SignedExtrinsic,
    StorageKey,
    _reopen,  # noqa: F401  # Stored pickles name this function.
)
from mycelium.connection import _get_chain_endpoint as _get_chain_endpoint  # noqa: PLC0414

__all__ = [
    "TIMEOUT",
    "Block",
    "Call",
    "ChainValue",
    "ExtrinsicReceipt",
    "QueryMapResult",
    "SignedExtrinsic",
    "StorageKey",
    "SubstrateInterface",
    "get_substrate",
]


class SubstrateInterface(connection.SubstrateInterface):
    """A `mycelium.connection.SubstrateInterface` whose queries return `None` for a missing entry."""

    def query(
        self, module: str, storage_function: str, params: Sequence[Any] | None = None, block_hash: str | None = None
    ) -> Any:  # noqa: ANN401
        """Read a storage value at a block, or at the best block. Returns a `ChainValue`, or `None` if it is missing."""
        return _unless_missing(super().query(module, storage_function, params, block_hash))

    def query_multiple(
        self, params: Sequence[Any], storage_function: str, module: str, block_hash: str | None = None
    ) -> dict[Any, Any]:
        """Read the values of a map for each of the keys in `params`. The value of a missing entry is `None`."""
        found = super().query_multiple(params, storage_function, module, block_hash)
        return {key: _unless_missing(result) for key, result in found.items()}


def _unless_missing(result: ChainValue) -> ChainValue | None:
    return None if result.value is None else result


def get_substrate(
    subtensor_network: str | None = constants.FINNEY_NETWORK,
    subtensor_address: str | None = None,
    *,
    timeout: float = TIMEOUT,
    fallback_addresses: Iterable[str] = (),
) -> SubstrateInterface:
    """Connect to a network by name or by address. The arguments are those of `mycelium.connection.get_substrate`."""
    endpoint = _get_chain_endpoint(subtensor_network, subtensor_address)
    return SubstrateInterface(endpoint, connect=not in_pod(), timeout=timeout, fallback_urls=fallback_addresses)
