"""Fiber's helpers for wallets, signatures and storage values."""

from typing import Any

from mycelium import _arguments
from mycelium.chain import interface
from mycelium.chain.interface import get_substrate
from mycelium.chain.post_ip_to_chain import post_node_ip_to_chain
from mycelium.chain.signatures import sign_message, verify_signature
from mycelium.connection import (
    HasUrl,
    SubstrateInterface,
    get_block_time,
    own_connection,
)
from mycelium.errors import MyceliumError
from mycelium.keypair import Keypair as Keypair  # noqa: PLC0414  # Fiber's module has this name too.
from mycelium.stake import add_stake, get_stake, move_stake, remove_stake
from mycelium.subnets import get_hyperparameters, get_netuids
from mycelium.wallet import get_coldkeypub_file_path, get_hotkey_file_path, load_coldkeypub_keypair, load_hotkey_keypair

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


def format_error_message(error_message: dict[str, Any] | None) -> str:
    """Describe the `error_message` of an extrinsic's receipt in one sentence."""
    message = error_message or {}
    docs = message.get("docs") or ["Unknown Description"]
    kind, name = message.get("type", "UnknownType"), message.get("name", "UnknownError")
    return f"substrate returned `{name} ({kind})` error. Description: `{docs[0]}`"


def query_substrate(  # noqa: PLR0913, PLR0917
    substrate: HasUrl,
    module: str,
    method: str,
    params: list[Any],
    return_value: bool = True,
    block: int | None = None,
) -> tuple[interface.SubstrateInterface, Any]:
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
    if not isinstance(substrate, SubstrateInterface):
        # This shares the socket that `own_connection` keeps open.
        substrate = interface.SubstrateInterface(own_connection(substrate).url, connect=False)
    # Callers assign the connection to the variable that they have passed, so its type must fit both classes.
    return substrate, _read(substrate, module, method, params, return_value, at)  # type: ignore[return-value]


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


_arguments.check_functions(__name__)
