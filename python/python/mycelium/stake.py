"""Reads and changes the stake of a coldkey."""

from collections.abc import Mapping
from numbers import Real

from mycelium import _arguments
from mycelium.connection import ExtrinsicReceipt, HasUrl, SubstrateInterface, own_connection
from mycelium.errors import ArgumentError, ExtrinsicError
from mycelium.keypair import ColdWallet, KeypairLike, coldkey_of

_TAO_PER_RAO = 1e-9

# The default of the Bittensor SDK 11.
_RATE_TOLERANCE = 0.05

# The chain's errors for a trade that its price limit prevents.
_LIMIT_ERRORS = ("SlippageTooHigh", "ZeroMaxStakeAmount", "PriceLimitExceeded")


def get_stake(substrate: HasUrl, hotkey: str, coldkey: str, netuid: int | str, block: int | None = None) -> float:
    """Return the stake of a coldkey on a hotkey in a subnet, in alpha."""
    own, at = own_connection(substrate), _arguments.block(block)
    method = "get_stake_info_for_hotkey_coldkey_netuid"
    arguments = [hotkey, coldkey, _arguments.netuid(netuid)]
    block_hash = None if at is None else own.get_block_hash(at)
    found = own.runtime_call("StakeInfoRuntimeApi", method, arguments, block_hash)
    return 0.0 if found.value is None else int(found["stake"]) * _TAO_PER_RAO


def add_stake(  # noqa: PLR0913
    substrate: HasUrl,
    coldkey: KeypairLike | ColdWallet,
    hotkey: str,
    netuid: int | str,
    tao: float,
    *,
    rate_tolerance: float = _RATE_TOLERANCE,
) -> ExtrinsicReceipt:
    """Buy alpha of a subnet for TAO, and stake it on a hotkey.

    If the price would rise by more than the fraction `rate_tolerance`, through this purchase or through other trades,
    the call buys nothing and raises `ExtrinsicError`.
    """
    own, subnet = own_connection(substrate), _arguments.netuid(netuid)
    arguments = {"hotkey": hotkey, "netuid": subnet, "amount_staked": _rao("tao", tao)}
    limit = (1 + _tolerance(rate_tolerance)) * _price(own, subnet)
    return _trade(own, coldkey, "add_stake_limit", arguments, limit)


def remove_stake(  # noqa: PLR0913
    substrate: HasUrl,
    coldkey: KeypairLike | ColdWallet,
    hotkey: str,
    netuid: int | str,
    alpha: float,
    *,
    rate_tolerance: float = _RATE_TOLERANCE,
) -> ExtrinsicReceipt:
    """Remove alpha from a hotkey, and sell it for TAO.

    If the price would fall by more than the fraction `rate_tolerance`, the call sells nothing and raises
    `ExtrinsicError`.
    """
    own, subnet = own_connection(substrate), _arguments.netuid(netuid)
    arguments = {"hotkey": hotkey, "netuid": subnet, "amount_unstaked": _rao("alpha", alpha)}
    limit = (1 - _tolerance(rate_tolerance)) * _price(own, subnet)
    return _trade(own, coldkey, "remove_stake_limit", arguments, limit)


def move_stake(  # noqa: PLR0913
    substrate: HasUrl,
    coldkey: KeypairLike | ColdWallet,
    *,
    from_hotkey: str,
    to_hotkey: str,
    from_netuid: int | str,
    to_netuid: int | str,
    alpha: float,
    rate_tolerance: float = _RATE_TOLERANCE,
) -> ExtrinsicReceipt:
    """Move stake to another hotkey or subnet. `alpha` is an amount of the first subnet.

    If the exchange rate between two subnets would fall by more than the fraction `rate_tolerance`, the call moves
    nothing and raises `ExtrinsicError`.
    """
    own, tolerance = own_connection(substrate), _tolerance(rate_tolerance)
    origin, destination = _arguments.netuid(from_netuid), _arguments.netuid(to_netuid)
    arguments = {
        "origin_hotkey": from_hotkey,
        "destination_hotkey": to_hotkey,
        "origin_netuid": origin,
        "destination_netuid": destination,
        "alpha_amount": _rao("alpha", alpha),
    }
    if origin == destination:
        return own.submit_call(coldkey_of(coldkey), "SubtensorModule", "move_stake", arguments)
    # A subnet that does not exist may have the price 0. The chain then reports the subnet.
    rate = _price(own, origin) / max(_price(own, destination), 1) / _TAO_PER_RAO
    return _trade(own, coldkey, "move_stake_limit", arguments, (1 - tolerance) * rate)


def _price(substrate: SubstrateInterface, netuid: int) -> int:
    """Return the price of one alpha in rao."""
    return int(substrate.runtime_call("SwapRuntimeApi", "current_alpha_price", [netuid]))


def _trade(
    substrate: SubstrateInterface,
    coldkey: KeypairLike | ColdWallet,
    call: str,
    arguments: Mapping[str, object],
    limit: float,
) -> ExtrinsicReceipt:
    """Submit a call that trades either the whole amount within a price limit, or nothing."""
    limited = {**arguments, "limit_price": int(min(max(limit, 0), 2**64 - 1)), "allow_partial": False}
    try:
        return substrate.submit_call(coldkey_of(coldkey), "SubtensorModule", call, limited)
    except ExtrinsicError as error:
        if error.name in _LIMIT_ERRORS:
            error.args = (f"{error}: the price would move too far: use a smaller amount, or raise `rate_tolerance`",)
        raise


def _tolerance(fraction: float) -> float:
    # A caller who passes 5 means 5%, and must not sell without a limit.
    if isinstance(fraction, bool) or not 0 <= fraction <= 1:
        raise ArgumentError(f"rate_tolerance: `{fraction}` is not a fraction from 0 to 1: use 0.05 for 5%")
    return float(fraction)


def _rao(argument: str, amount: float) -> int:
    # NaN is not greater than 0.
    if isinstance(amount, bool) or not isinstance(amount, Real) or not 0 < float(amount) < 21e6:
        raise ArgumentError(f"{argument}: `{amount}` is not an amount greater than 0")
    # Small types of numpy cannot hold the amount in rao.
    return round(float(amount) / _TAO_PER_RAO)


_arguments.check_functions(__name__)
