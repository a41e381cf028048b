"""The functions of Fiber 1 for the exchange of keys, and `connect` of `mycelium.auth`."""

from mycelium.auth._connect import connect, connect_async
from mycelium.auth._stake import HasNodes
from mycelium.encrypted.validator.handshake import (
    get_public_encryption_key,
    perform_handshake,
    send_symmetric_key_to_server,
)

__all__ = [
    "HasNodes",
    "connect",
    "connect_async",
    "get_public_encryption_key",
    "perform_handshake",
    "send_symmetric_key_to_server",
]
