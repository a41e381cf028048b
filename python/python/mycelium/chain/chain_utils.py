"""Connections, wallets, signatures of messages, axons, subnets, blocks, storage values, and stake."""

import json
import os
from datetime import datetime, timezone
from numbers import Real
from pathlib import Path
from typing import Any

from mycelium import _arguments
from mycelium._native import SecretKey
from mycelium._pod import socket_of_pod
from mycelium.chain.fetch_nodes import HasUrl, own_connection
from mycelium.chain.interface import ExtrinsicReceipt, SubstrateInterface, get_substrate
from mycelium.chain.post_ip_to_chain import post_node_ip_to_chain
from mycelium.chain.signatures import sign_message, verify_signature
from mycelium.errors import ArgumentError, MyceliumError, SubnetNotFoundError, WalletError
from mycelium.keypair import ColdWallet, Keypair, KeypairLike, coldkey_of

__all__ = [
    "add_stake",
    "format_error_message",
    "get_block_time",
    "get_coldkeypub_file_path",
    "get_hotkey_file_path",
    "get_hyperparameters",
    "get_netuids",
    "get_stake",
    "get_substrate",
    "load_coldkeypub_keypair",
    "load_hotkey_keypair",
    "move_stake",
    "post_node_ip_to_chain",
    "query_substrate",
    "remove_stake",
    "sign_message",
    "verify_signature",
]

# Folder with the wallets, as in the Bittensor SDK.
_WALLET_PATH_VARIABLE = "BT_WALLET_PATH"

_TAO_PER_RAO = 1e-9


def format_error_message(error_message: dict[str, Any] | None) -> str:
    """Describe the `error_message` of an extrinsic's receipt in one sentence."""
    message = error_message or {}
    docs = message.get("docs") or ["Unknown Description"]
    kind, name = message.get("type", "UnknownType"), message.get("name", "UnknownError")
    return f"substrate returned `{name} ({kind})` error. Description: `{docs[0]}`"


def get_hotkey_file_path(wallet_name: str, hotkey_name: str) -> Path:
    """Path of a hotkey file. The variable `BT_WALLET_PATH` replaces the folder `~/.bittensor/wallets`."""
    return _wallet_path(wallet_name) / "hotkeys" / _file_name("hotkey_name", hotkey_name)


def get_coldkeypub_file_path(wallet_name: str) -> Path:
    """Path of the public part of a coldkey."""
    return _wallet_path(wallet_name) / "coldkeypub.txt"


def load_coldkeypub_keypair(wallet_name: str) -> Keypair:
    """Read the public part of a coldkey. The keypair cannot sign. Raises `WalletError`, which is a `ValueError`.

    In a pod without the file, this is the coldkey of the pod's neuron.
    """
    path = get_coldkeypub_file_path(wallet_name)
    socket = socket_of_pod()
    if socket is not None and not path.exists():
        from mycelium.sidecar import Sidecar  # noqa: PLC0415

        neuron = Sidecar(socket).status().neuron
        if neuron is not None:
            return Keypair(ss58_address=neuron.coldkey)
    try:
        return Keypair(ss58_address=json.loads(path.read_bytes())["ss58Address"])
    except (OSError, ValueError, KeyError, TypeError) as error:
        cause = f"the file has no {error}" if isinstance(error, KeyError) else error
        raise WalletError(
            f"Failed to load keypair: key file `{path}` cannot be used ({cause}): check the name of the wallet",
            path=str(path),
        ) from error


def load_hotkey_keypair(wallet_name: str, hotkey_name: str, password: str | None = None) -> Keypair:
    """Read a hotkey from the file of any Bittensor wallet: sr25519 or ed25519, plain or encrypted.

    An encrypted file needs a `password`, or the variable in which the Bittensor wallet stores it (`BT_PW_...`). In a
    pod without the file, or with a public file of its hotkey, the sidecar signs for the returned keypair. Raises
    `WalletError`, which is a `ValueError`.
    """
    path = get_hotkey_file_path(wallet_name, hotkey_name)
    if password is not None:
        _arguments.text("password", password)
    socket = socket_of_pod()
    if socket is not None and ((address := _public_address(path)) or not path.exists()):
        from mycelium._pod_keypair import PodKeypair  # noqa: PLC0415

        keypair = PodKeypair(socket)
        if address not in (None, keypair.ss58_address):
            raise WalletError(
                f"Failed to load keypair: key file `{path}` has no secret for {address}, and the sidecar signs only "
                f"for {keypair.ss58_address}: check the names of the wallet and the hotkey",
                path=str(path),
            )
        return keypair
    try:
        return Keypair._of(SecretKey.from_file(path, password))
    except WalletError as error:
        raise WalletError(f"Failed to load keypair: {error}", path=str(path)) from error


def _public_address(path: Path) -> str | None:
    """Return the address in a key file that has no secret."""
    try:
        content = json.loads(path.read_bytes())
        has_secret = any(content.get(name) for name in ("secretSeed", "secretPhrase", "privateKey"))
        return None if has_secret else str(content["ss58Address"])
    except (OSError, ValueError, KeyError, AttributeError):
        # Encrypted and damaged files are for the loader of secrets.
        return None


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


def get_block_time(substrate: HasUrl, block: int | None = None) -> datetime:
    """Return the time at which a block was created, or that of the best block."""
    own = own_connection(substrate)
    block_hash = own.get_block_hash(_arguments.block(block))
    return datetime.fromtimestamp(int(own.query("Timestamp", "Now", None, block_hash)) / 1000, timezone.utc)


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


def query_substrate(  # noqa: PLR0913, PLR0917
    substrate: HasUrl,
    module: str,
    method: str,
    params: list[Any],
    return_value: bool = True,
    block: int | None = None,
) -> tuple[SubstrateInterface, Any]:
    """Read a storage value. Returns the connection and the value, which is `None` for a missing entry.

    The connection is `substrate` itself. With an object of another library, its `query` is used. If that fails, a
    connection of this package reads the value and is returned.
    """
    at = _arguments.block(block)
    if not isinstance(substrate, SubstrateInterface) and hasattr(substrate, "query"):
        try:
            return substrate, _read(substrate, module, method, params, return_value, at)  # type: ignore[return-value]
        except MyceliumError:
            raise
        except Exception:  # noqa: BLE001, S110
            # Libraries raise errors of many types for a lost connection.
            pass
    substrate = own_connection(substrate)
    return substrate, _read(substrate, module, method, params, return_value, at)


def _read(  # noqa: PLR0913, PLR0917
    substrate: Any,  # noqa: ANN401
    module: str,
    method: str,
    params: list[Any],
    return_value: bool,
    block: int | None,
) -> Any:  # noqa: ANN401
    at = None if block is None else substrate.get_block_hash(block)
    result = substrate.query(module, method, params, block_hash=at)
    return getattr(result, "value", result) if return_value else result


def _wallet_path(wallet_name: str) -> Path:
    folder = os.environ.get(_WALLET_PATH_VARIABLE)
    wallets = Path(folder).expanduser() if folder else Path.home() / ".bittensor" / "wallets"
    return wallets / _file_name("wallet_name", wallet_name)


def _file_name(argument: str, name: str) -> str:
    if _arguments.text(argument, name) in (".", "..") or "/" in name or "\0" in name:
        raise WalletError(f"{argument}: `{name}` is not a file name: use the name of the key, not its path")
    return name


_arguments.check_functions(__name__)
