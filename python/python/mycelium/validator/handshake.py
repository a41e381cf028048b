"""The functions of Fiber 1 for the exchange of keys, and `connect` of `mycelium.auth`."""

# ruff: noqa: F401
from mycelium.auth._connect import connect, connect_async
from mycelium.auth._stake import HasNeurons, HasNodes, stakes
from mycelium.auth.client import EncryptedFiber
from mycelium.encrypted.validator.handshake import (
    get_public_encryption_key,
    perform_handshake,
    send_symmetric_key_to_server,
)
from mycelium.errors import InsufficientStakeError, NotRegisteredError
from mycelium.keypair import KeypairLike, Wallet

__all__ = [
    "HasNodes",
    "connect",
    "connect_async",
    "get_public_encryption_key",
    "perform_handshake",
    "send_symmetric_key_to_server",
]
