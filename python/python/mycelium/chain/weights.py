"""Fiber's functions for weights. The other names are those of `mycelium.weights`."""

import warnings
from collections.abc import Sequence

from mycelium import _arguments
from mycelium.chain.chain_utils import query_substrate
from mycelium.connection import HasUrl, own_connection
from mycelium.connection import SubstrateInterface as SubstrateInterface  # noqa: PLC0414  # As in Fiber's module.
from mycelium.errors import (
    ArgumentError,
    ExtrinsicError,
    MyceliumError,
)
from mycelium.keypair import KeypairLike, Wallet
from mycelium.weights import *  # noqa: F403
from mycelium.weights import Wait, _no_subnet, logger, set_weights
from mycelium.weights import _normalize_and_quantize_weights as _normalize_and_quantize_weights  # noqa: PLC0414


def set_node_weights(  # noqa: PLR0913, PLR0917
    substrate: HasUrl,
    keypair: KeypairLike | Wallet,
    node_ids: Sequence[int],
    node_weights: Sequence[float],
    netuid: int | str,
    validator_node_id: int,  # noqa: ARG001
    version_key: int = 0,
    wait_for_inclusion: bool = False,
    wait_for_finalization: bool = False,
    max_attempts: int | None = None,
) -> bool:
    """Set weights as in Fiber. Returns `False` and logs the reason if the weights were not set.

    `set_weights` is the better choice for new code, because it returns a receipt or raises an error.
    """
    if max_attempts is not None:
        warnings.warn("max_attempts has no effect since Fiber 2.2.0: leave it out", DeprecationWarning, stacklevel=2)
    waits = (wait_for_inclusion, wait_for_finalization)
    return _set_weights(substrate, keypair, node_ids, node_weights, netuid, version_key, *waits)


def _by_uid(node_ids: Sequence[int], node_weights: Sequence[float]) -> dict[int, float]:
    if not (hasattr(node_ids, "__len__") and hasattr(node_weights, "__len__")):
        raise ArgumentError("node_ids, node_weights: one of them is not a list")
    if len(node_ids) != len(node_weights):
        raise ArgumentError(f"node_weights: {len(node_weights)} weights do not match {len(node_ids)} node_ids")
    weights = dict(zip(node_ids, node_weights, strict=True))
    if len(weights) != len(node_ids):
        raise ArgumentError("node_ids: a node occurs twice: use one weight for each node")
    return weights


def _wait(for_inclusion: bool, for_finalization: bool) -> Wait:
    return "finalization" if for_finalization else "inclusion" if for_inclusion else "none"


def blocks_since_last_update(substrate: HasUrl, netuid: int | str, node_id: int) -> int:
    """Return the number of blocks since a neuron last set weights."""
    substrate, block = query_substrate(substrate, "System", "Number", [])
    substrate, updates = query_substrate(substrate, "SubtensorModule", "LastUpdate", [_arguments.netuid(netuid)])
    if not _arguments.integer("node_id", node_id, 0xFFFF) < len(updates or ()):
        raise ArgumentError(f"node_id: `{node_id}` is not a neuron of subnet {netuid}")
    return int(block) - int(updates[node_id])


def min_interval_to_set_weights(substrate: HasUrl, netuid: int | str) -> int:
    """Return the number of blocks between two changes of a validator's weights."""
    subnet = _arguments.netuid(netuid)
    substrate, exists = query_substrate(substrate, "SubtensorModule", "NetworksAdded", [subnet])
    # The chain has a default for subnets that do not exist.
    if not exists:
        raise _no_subnet(subnet)
    return int(query_substrate(substrate, "SubtensorModule", "WeightsSetRateLimit", [subnet])[1])


def can_set_weights(substrate: HasUrl, netuid: int | str, validator_node_id: int) -> bool:
    """Whether the subnet's rate limit allows new weights of this validator."""
    passed = blocks_since_last_update(substrate, netuid, validator_node_id)
    interval = min_interval_to_set_weights(substrate, netuid)
    if passed < interval:
        logger.error("weights of subnet %s are %s blocks old: wait %s blocks", netuid, passed, interval - passed)
    return passed >= interval


def _set_weights(  # noqa: PLR0913, PLR0917
    substrate: HasUrl,
    keypair: KeypairLike | Wallet,
    node_ids: Sequence[int],
    node_weights: Sequence[float],
    netuid: int | str,
    version_key: int = 0,
    wait_for_inclusion: bool = False,
    wait_for_finalization: bool = False,
) -> bool:
    """Call `_send_weights_to_chain`, and log the reason of a failure."""
    # As in Fiber, lists that do not match raise an error.
    _by_uid(node_ids, node_weights)
    waits = (wait_for_inclusion, wait_for_finalization)
    try:
        is_set, message = _send_weights_to_chain(
            substrate, keypair, node_ids, node_weights, netuid, version_key, *waits
        )
    except MyceliumError as error:
        is_set, message = False, str(error)
    if not is_set:
        logger.error("weights of subnet %s were not set: %s", netuid, message)
    return is_set


_set_weights_without_commit_reveal = _set_weights
_set_weights_with_commit_reveal = _set_weights


# Fiber's text for a call that does not wait.
_NOT_WAITING = "Not waiting for finalization or inclusion."


def _send_weights_to_chain(  # noqa: PLR0913, PLR0917
    substrate: HasUrl,
    keypair: KeypairLike | Wallet,
    node_ids: Sequence[int],
    node_weights: Sequence[float],
    netuid: int | str,
    version_key: int = 0,
    wait_for_inclusion: bool = False,
    wait_for_finalization: bool = False,
) -> tuple[bool, str | None]:
    """Set weights. Returns whether the chain accepts them, and a message."""
    weights, wait = _by_uid(node_ids, node_weights), _wait(wait_for_inclusion, wait_for_finalization)
    try:
        receipt = set_weights(
            keypair, netuid=netuid, weights=weights, url=substrate, version_key=version_key, wait=wait
        )
    except ExtrinsicError as error:
        return False, str(error)
    logger.info("weights of subnet %s were set by %s in block %s", netuid, receipt.method, receipt.block)
    return True, _NOT_WAITING if wait == "none" else "Successfully set weights."


def _send_commit_reveal_weights_to_chain(  # noqa: PLR0913, PLR0917
    substrate: HasUrl,
    keypair: KeypairLike | Wallet,
    commit: bytes,
    reveal_round: int,
    netuid: int | str,
    wait_for_inclusion: bool = False,
    wait_for_finalization: bool = False,
) -> tuple[bool, str | None]:
    """Commit weights that the caller has encrypted. Returns whether the chain accepts them, and a message."""
    own = own_connection(substrate)
    arguments = {
        "netuid": _arguments.netuid(netuid),
        "commit": commit,
        "reveal_round": reveal_round,
        "commit_reveal_version": int(own._query("SubtensorModule", "CommitRevealWeightsVersion")),
    }
    waits = {"wait_for_inclusion": wait_for_inclusion, "wait_for_finalization": wait_for_finalization}
    try:
        # The chain no longer has Fiber's call, `commit_crv3_weights`.
        own.submit_call(keypair, "SubtensorModule", "commit_timelocked_weights", arguments, **waits)
    except ExtrinsicError as error:
        return False, str(error)
    return True, None if any(waits.values()) else _NOT_WAITING


_arguments.check_functions(__name__)
