"""Replaces the methods of `Keypair` that need the secret of the hotkey."""

from __future__ import annotations

import contextlib
import functools
from typing import Any

from mycelium_hook import reports, sidecar, wallet

# The libraries' own `sign` methods, by their class.
_native_sign: dict[type, Any] = {}
_secret_is_reported = False


def patch(keypair_class: Any, error_class: type[Exception]) -> None:
    """Patch the class of a library. `error_class` is what the library raises if it cannot sign."""
    sign, create_from_seed = keypair_class.sign, keypair_class.create_from_seed
    # After a reload of the library, `sign` can be the hook's method.
    _native_sign.setdefault(keypair_class, sign)

    @functools.wraps(sign)
    def sign_in_sidecar(self: Any, *args: Any, **kwargs: Any) -> Any:
        if not wallet.is_hotkey(self):
            return sign(self, *args, **kwargs)
        report_secret(self)
        try:
            # The libraries have different names for the one argument.
            (data,) = (*args, *kwargs.values())
            return sidecar.sign(_message(data))
        except (sidecar.RefusalError, ValueError) as error:
            raise error_class(str(error)) from None

    def create_from_public_file(cls: Any, *args: Any, **kwargs: Any) -> Any:
        # Fiber and copies of its loader pass the `secretSeed` of the hotkey file, which is null.
        seeds = args[:1] or [kwargs[name] for name in ("seed", "seed_hex") if name in kwargs]
        if seeds and seeds[0] is None:
            return cls(ss58_address=wallet.ADDRESS, crypto_type=wallet.CRYPTO_TYPE)
        if hasattr(create_from_seed, "__func__"):
            return create_from_seed.__func__(cls, *args, **kwargs)
        return create_from_seed(*args, **kwargs)

    keypair_class.sign = sign_in_sidecar
    keypair_class.create_from_seed = classmethod(create_from_public_file)


def report_secret(hotkey: Any) -> None:
    """Report a keypair of the hotkey that has its secret. Only once, because the status shows only the last refusal."""
    global _secret_is_reported  # noqa: PLW0603
    if not _secret_is_reported and _has_secret(hotkey):
        _secret_is_reported = True
        reports.refusal(
            "HotkeyExposed: the subnet's code has the hotkey's private key, although the wallet mode is `Sidecar`. The "
            "hook does not use that key, and the code keeps running: remove the key from the container's environment "
            "variables, files and image, or use the wallet mode `Mounted`"
        )


def _has_secret(keypair: Any) -> bool:
    """The classes in Rust do not show their secret, but they sign only with one. The signature is discarded."""
    for keypair_class in type(keypair).__mro__:
        if keypair_class in _native_sign:
            with contextlib.suppress(Exception):
                return bool(_native_sign[keypair_class](keypair, b"probe"))
    return False


def _message(data: Any) -> bytes:
    """Return the bytes that the libraries sign for an argument."""
    if isinstance(data, str):
        return bytes.fromhex(data[2:]) if data.startswith("0x") else data.encode()
    if isinstance(data, (bytes, bytearray)):
        return bytes(data)
    if type(data).__name__ == "ScaleBytes":
        return bytes(data.data)
    raise ValueError(f"cannot sign a value of the type `{type(data).__name__}`: pass str or bytes")
