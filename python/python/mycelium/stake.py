"""Reads and changes the stake of a coldkey."""

from numbers import Real

from mycelium import _arguments
from mycelium.connection import ExtrinsicReceipt, HasUrl, own_connection
from mycelium.errors import ArgumentError
from mycelium.keypair import ColdWallet, KeypairLike, coldkey_of

_TAO_PER_RAO = 1e-9


def get_stake(substrate: HasUrl, hotkey: str, coldkey: str, netuid: int | str, block: int | None = None) -> float:
    """Return the stake of a coldkey on a hotkey in a subnet, in alpha."""
    own, at = own_connection(substrate), _arguments.block(block)
    method = "get_stake_info_for_hotkey_coldkey_netuid"
    arguments = [hotkey, coldkey, _arguments.netuid(netuid)]
    block_hash = None if at is None else own.get_block_hash(at)
    found = own.runtime_call("StakeInfoRuntimeApi", method, arguments, block_hash)
    return 0.0 if found.value is None else int(found["stake"]) * _TAO_PER_RAO


def add_stake(
    substrate: HasUrl, coldkey: KeypairLike | ColdWallet, hotkey: str, netuid: int | str, tao: float
) -> ExtrinsicReceipt:
    """Buy alpha of a subnet for TAO, and stake it on a hotkey. The price can change until the call is in a block."""
    arguments = {"hotkey": hotkey, "netuid": _arguments.netuid(netuid), "amount_staked": _rao("tao", tao)}
    return own_connection(substrate).submit_call(coldkey_of(coldkey), "SubtensorModule", "add_stake", arguments)


def remove_stake(
    substrate: HasUrl, coldkey: KeypairLike | ColdWallet, hotkey: str, netuid: int | str, alpha: float
) -> ExtrinsicReceipt:
    """Remove alpha from a hotkey, and sell it for TAO. The price can change until the call is in a block."""
    arguments = {"hotkey": hotkey, "netuid": _arguments.netuid(netuid), "amount_unstaked": _rao("alpha", alpha)}
    return own_connection(substrate).submit_call(coldkey_of(coldkey), "SubtensorModule", "remove_stake", arguments)


def move_stake(  # noqa: PLR0913
    substrate: HasUrl,
    coldkey: KeypairLike | ColdWallet,
    *,
    from_hotkey: str,
    to_hotkey: str,
    from_netuid: int | str,
    to_netuid: int | str,
    alpha: float,
) -> ExtrinsicReceipt:
    """Move stake to another hotkey or subnet. `alpha` is an amount of the first subnet."""
    arguments = {
        "origin_hotkey": from_hotkey,
        "destination_hotkey": to_hotkey,
        "origin_netuid": _arguments.netuid(from_netuid),
        "destination_netuid": _arguments.netuid(to_netuid),
        "alpha_amount": _rao("alpha", alpha),
    }
    return own_connection(substrate).submit_call(coldkey_of(coldkey), "SubtensorModule", "move_stake", arguments)


def _rao(argument: str, amount: float) -> int:
    # NaN is not greater than 0.
    if isinstance(amount, bool) or not isinstance(amount, Real) or not 0 < float(amount) < 21e6:
        raise ArgumentError(f"{argument}: `{amount}` is not an amount greater than 0")
    # Small types of numpy cannot hold the amount in rao.
    return round(float(amount) / _TAO_PER_RAO)


_arguments.check_functions(__name__)
