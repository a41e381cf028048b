"""The subnets of a chain, and their hyperparameters."""

import json

from mycelium import _arguments
from mycelium.connection import HasUrl, own_connection
from mycelium.errors import SubnetNotFoundError


def get_netuids(substrate: HasUrl, block: int | None = None) -> list[int]:
    """Return the numbers of all subnets."""
    own, at = own_connection(substrate), _arguments.block(block)
    block_hash = None if at is None else own.get_block_hash(at)
    subnets = own.query_map("SubtensorModule", "NetworksAdded", block_hash=block_hash)
    return sorted(int(netuid) for netuid, exists in subnets if exists)


def get_hyperparameters(
    substrate: HasUrl, netuid: int | str, block: int | None = None
) -> dict[str, bool | int | float]:
    """Return the hyperparameters of a subnet by their names on the chain. Amounts are in TAO."""
    own, at = own_connection(substrate), _arguments.block(block)
    block_hash = None if at is None else own.get_block_hash(at)
    found = json.loads(own._client.hyperparameters(_arguments.netuid(netuid), block_hash))
    if found is None:
        raise SubnetNotFoundError(f"netuid: the chain has no subnet {netuid}: `get_netuids` returns all subnets")
    values = [(name, *value.popitem()) for name, value in found["values"].items()]
    return {name: float(value) if kind == "tao" else value for name, kind, value in values}


_arguments.check_functions(__name__)
