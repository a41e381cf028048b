"""Reads a peer's answers during a key exchange, for both clients. Nothing in an answer is trusted."""

import json
from typing import Any

import httpx

from mycelium import _native
from mycelium.auth._limits import LimitedClient, Limits
from mycelium.errors import ArgumentError, KeyExchangeError

# A signed public key needs less than 2 KiB. The rest is room for the error page of a proxy.
ANSWER_BYTES_MAX = 16 * 1024


def limits(request: httpx.Request, outer: Limits) -> Limits:
    """The limits for one request of an exchange. Its read timeout applies to the whole answer."""
    return Limits(request.extensions.get("timeout", {}).get("read") or None, ANSWER_BYTES_MAX, outer)


def key_answer(response: httpx.Response) -> dict[str, Any]:
    """Parse the answer to the request for the public key."""
    try:
        answer: dict[str, Any] = json.loads(response.content)
        if isinstance(answer["public_key"], str):
            return answer
    except (ValueError, TypeError, KeyError, RecursionError):
        pass
    raise invalid_key(response, "the response has no field `public_key`: check the address of the receiver")


def offer_key(response: httpx.Response, receiver: str) -> tuple[_native.SymmetricKey, str, str]:
    """Verify the public key in an answer. Returns a new symmetric key, its uuid, and the body that sends it."""
    key_answer(response)
    try:
        return _native.offer_key(response.content, receiver)
    except ArgumentError as error:
        raise invalid_key(response, str(error)) from None


def invalid_key(response: httpx.Response, cause: str) -> KeyExchangeError:
    """The error for an answer without a usable public key."""
    message = f"no encrypted connection to {response.url.host}: {cause}"
    return KeyExchangeError(message, reason="key_exchange", status=response.status_code)


async def request(client: httpx.AsyncClient, method: str, url: str, **options: Any) -> httpx.Response:  # noqa: ANN401
    """Send one request of an exchange with a shared client, and read the answer. `options` are those of httpx."""
    seconds = httpx.Timeout(options["timeout"]).read or None
    limited = LimitedClient(client, Limits(seconds, ANSWER_BYTES_MAX, outer=Limits(None, None)))
    async with limited.stream(method, url, **options) as response:
        await response.aread()
    return response.raise_for_status()
