"""Signatures of messages, and hashes of request bodies."""

import contextlib
import hashlib

from mycelium import _arguments
from mycelium.errors import ArgumentError
from mycelium.keypair import Keypair, KeypairLike, RequestText, Wallet, hotkey_of


def sign_message(keypair: KeypairLike | Wallet, message: str | None) -> str | None:
    """Sign a text, or the bytes of hex digits with `0x`. Returns such hex digits, or `None` without a message."""
    if message is None:
        return None
    hotkey = hotkey_of(keypair)
    sign = getattr(hotkey, "sign_request", hotkey.sign) if isinstance(message, RequestText) else hotkey.sign
    return "0x" + bytes(sign(_message_bytes(message))).hex()


def get_hash(body: bytes) -> str:
    """Return the SHA-256 hash of a body as hex digits."""
    return hashlib.sha256(body).hexdigest()


def verify_signature(message: str | None, signature: str, signer_ss58_address: str) -> bool:
    """Whether the account has signed the text with an sr25519 key. Malformed signatures and addresses are not valid.

    A message with `0x` can be signed as text, or as the bytes of its hex digits.
    """
    if message is None:
        return False
    try:
        signer = Keypair(ss58_address=signer_ss58_address)
        return any(signer.verify(signed, signature) for signed in {_message_bytes(message), message.encode()})
    except ArgumentError:
        return False


def _message_bytes(message: str) -> bytes:
    if message.startswith("0x"):
        with contextlib.suppress(ValueError):
            return bytes.fromhex(message[2:])
    return message.encode()


_arguments.check_functions(__name__)
