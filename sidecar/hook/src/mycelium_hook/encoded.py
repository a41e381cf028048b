"""Finds signer and call in the bytes of an extrinsic, whichever way the program has built it."""

from __future__ import annotations

import hashlib
from typing import Any

from mycelium_hook import sidecar, wallet

# Size of a compact integer, by its two lowest bits.
_COMPACT_BYTES = (1, 2, 4, 5)
# Bit of the version byte.
_SIGNED = 0x80
# Address, signature and extensions come before the call. They have about 110 bytes.
_HEADER_BYTES_MAX = 512


def bytes_of(extrinsic: Any) -> bytes:
    """Return the bytes of a library's extrinsic or of hex text. Other values have none: the library rejects them."""
    data = getattr(extrinsic, "data", extrinsic)
    # `ScaleBytes` is a second wrapper.
    data = getattr(data, "data", data)
    if isinstance(data, str):
        try:
            return bytes.fromhex(data.removeprefix("0x"))
        except ValueError:
            return b""
    return bytes(data) if isinstance(data, (bytes, bytearray)) else b""


def is_from_hotkey(extrinsic: Any) -> bool:
    """Whether the hotkey is the signer. This needs no metadata, so it cannot fail for the extrinsic of another key."""
    data = bytes_of(extrinsic)
    body = data[_COMPACT_BYTES[data[0] & 0b11] :] if data else b""
    # The address is `MultiAddress::Id`.
    return body.startswith(b"\0" + wallet.PUBLIC_KEY, 1) and bool(body[0] & _SIGNED)


def call_of(extrinsic: Any, decoded: dict[str, Any]) -> sidecar.Call:
    """Return the call of an extrinsic that its library has decoded.

    The call is the end of the extrinsic, and its offset depends on the runtime. The libraries return its hash, but not
    its offset. Encoding the decoded arguments again could give other bytes.
    """
    data, call = bytes_of(extrinsic), decoded["call"]
    call_hash = bytes_of(call["call_hash"])
    for offset in range(min(len(data), _HEADER_BYTES_MAX)):
        if hashlib.blake2b(data[offset:], digest_size=32).digest() == call_hash:
            return sidecar.Call(data[offset:], f"{call['call_module']}.{call['call_function']}")
    raise ValueError("the extrinsic does not end with its call")
