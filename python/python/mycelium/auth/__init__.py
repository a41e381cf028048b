"""Signed requests between validators and miners, in three protocols.

| protocol | class for httpx | peers |
|---|---|---|
| `btauth/1` | `Btauth` | Bittensor SDK 11 and later, Mycelium |
| Fiber without encryption | `Fiber` | Fiber 2 and later |
| Fiber with encryption | `EncryptedFiber` | all versions of Fiber |

`Verifier` accepts all three in FastAPI. These classes need the extra `full`. `sign` returns headers for other HTTP
libraries.
"""

from importlib import import_module
from typing import TYPE_CHECKING, Any

from mycelium import _arguments, _native
from mycelium.errors import ArgumentError, AuthError, MissingExtraError
from mycelium.keypair import hotkey_of

if TYPE_CHECKING:
    from mycelium.auth._connect import connect, connect_async
    from mycelium.auth.client import Btauth, EncryptedFiber, Fiber
    from mycelium.auth.server import VerifiedRequest, Verifier
    from mycelium.keypair import KeypairLike, Wallet

__all__ = [
    "AuthError",
    "Btauth",
    "EncryptedFiber",
    "Fiber",
    "VerifiedRequest",
    "Verifier",
    "connect",
    "connect_async",
    "sign",
]

# FastAPI and httpx are optional, and take longer to import than the rest of the package.
_MODULES = {
    "Btauth": "mycelium.auth.client",
    "EncryptedFiber": "mycelium.auth.client",
    "Fiber": "mycelium.auth.client",
    "VerifiedRequest": "mycelium.auth.server",
    "Verifier": "mycelium.auth.server",
    "connect": "mycelium.auth._connect",
    "connect_async": "mycelium.auth._connect",
}


@_arguments.checking
def sign(
    keypair: "KeypairLike | Wallet", method: str, target: str, body: bytes = b"", *, receiver: str
) -> dict[str, str]:
    """Return the `btauth/1` headers of one request. Sign again for each attempt, because receivers accept it only once.

    Args:
        keypair: Keypair of the sender's hotkey, or a wallet.
        method: HTTP method.
        target: Path, and `?` with the query if there is one, exactly as in the request.
        body: The exact bytes of the body.
        receiver: Address of the receiver's hotkey.

    Raises:
        ValueError: An argument is invalid.

    """
    if not target.startswith("/"):
        raise ArgumentError(f"target: `{target}` is not a path: use the part of the URL after the host")
    hotkey = hotkey_of(keypair)
    return dict(_native.btauth_headers(hotkey, hotkey.ss58_address, receiver, method, target, body))


# With this function, type checkers would accept misspelt names.
if not TYPE_CHECKING:

    def __getattr__(name: str) -> Any:  # noqa: ANN401
        if name not in _MODULES:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        try:
            value = globals()[name] = getattr(import_module(_MODULES[name]), name)
        except ModuleNotFoundError as error:
            if (error.name or "").startswith("mycelium"):
                raise
            # The libraries of the extra `full`. With the name of this package, pip could fetch a stranger's code.
            libraries = "'cryptography>=43,<51' 'fastapi>=0.110' 'httpx>=0.27' 'python-dotenv>=1' 'uvicorn>=0.30'"
            message = f"{__name__}.{name} needs `{error.name}`: run `pip install {libraries}`"
            raise MissingExtraError(message, name=error.name) from error
        return value
