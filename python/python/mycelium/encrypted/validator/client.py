"""Signed requests to miners with encrypted bodies, with the functions of Fiber."""

import json
from collections.abc import AsyncGenerator, Generator, Mapping
from typing import Any

import httpx
from cryptography.fernet import Fernet

from mycelium import _native
from mycelium.auth import sealed
from mycelium.auth.client import open_response
from mycelium.constants import NONCE, SYMMETRIC_KEY_UUID, VALIDATOR_HOTKEY
from mycelium.encrypted.validator.generate_nonce import generate_nonce
from mycelium.keypair import KeypairLike, Wallet, hotkey_of
from mycelium.validator.client import _with_limits, construct_server_address, stream_lines

__all__ = [
    "construct_server_address",
    "make_non_streamed_get",
    "make_non_streamed_post",
    "make_streamed_post",
]


class _Sealed(httpx.Auth):
    """Decrypts the response if the miner runs Mycelium."""

    def __init__(self, fernet: Fernet, headers: Mapping[str, str]) -> None:
        self._fernet = fernet
        self._nonce = headers[NONCE]

    def auth_flow(self, request: httpx.Request) -> Generator[httpx.Request, httpx.Response, None]:
        response = yield request
        open_response(response, self._fernet, self._nonce)


def _get_headers(
    symmetric_key_uuid: str,
    validator_ss58_address: str,
    miner_ss58_address: str,
    keypair: KeypairLike | Wallet,
    nonce: str | None = None,
) -> dict[str, str]:
    """Return the signed headers of a request."""
    nonce, hotkey = nonce or generate_nonce(), hotkey_of(keypair)
    return dict(
        _native.encrypted_headers(hotkey, validator_ss58_address, miner_ss58_address, nonce, symmetric_key_uuid)
    )


def _encrypt(fernet: Fernet, payload: Mapping[str, Any]) -> bytes:
    # Receivers of Mycelium accept this nonce once, so a recorded body cannot be sent again.
    return fernet.encrypt(json.dumps({**payload, "nonce": generate_nonce()}).encode())


async def make_non_streamed_get(  # noqa: PLR0913, PLR0917
    httpx_client: httpx.AsyncClient,
    server_address: str,
    validator_ss58_address: str,
    miner_ss58_address: str | None = None,
    keypair: KeypairLike | Wallet | None = None,
    symmetric_key_uuid: str = "",
    endpoint: str = "",
    timeout: float = 10,
    *,
    deadline: float | None = None,
    max_response_bytes: int | None = None,
) -> httpx.Response:
    """Send a GET request. An error status does not raise an exception.

    Without `miner_ss58_address` and `keypair`, the request is not signed, as in Fiber until version 2.3.
    """
    if miner_ss58_address is None or keypair is None:
        headers = {VALIDATOR_HOTKEY: validator_ss58_address, SYMMETRIC_KEY_UUID: symmetric_key_uuid}
    else:
        headers = _get_headers(symmetric_key_uuid, validator_ss58_address, miner_ss58_address, keypair)
    client = _with_limits(httpx_client, deadline, max_response_bytes)
    return await client.get(server_address + endpoint, headers=headers, timeout=timeout)


async def make_non_streamed_post(  # noqa: PLR0913, PLR0917
    httpx_client: httpx.AsyncClient,
    server_address: str,
    validator_ss58_address: str,
    miner_ss58_address: str,
    keypair: KeypairLike | Wallet,
    fernet: Fernet,
    symmetric_key_uuid: str,
    endpoint: str,
    payload: Mapping[str, Any],
    timeout: float = 10,
    *,
    deadline: float | None = None,
    max_response_bytes: int | None = None,
) -> httpx.Response:
    """Send a POST request with an encrypted JSON body. An error status does not raise an exception."""
    headers = _post_headers(symmetric_key_uuid, validator_ss58_address, miner_ss58_address, keypair)
    content = _encrypt(fernet, payload)
    client = _with_limits(httpx_client, deadline, max_response_bytes)
    return await client.post(
        server_address + endpoint, content=content, headers=headers, timeout=timeout, auth=_Sealed(fernet, headers)
    )


async def make_streamed_post(  # noqa: PLR0913, PLR0917
    httpx_client: httpx.AsyncClient,
    server_address: str,
    validator_ss58_address: str,
    miner_ss58_address: str,
    keypair: KeypairLike | Wallet,
    fernet: Fernet,
    symmetric_key_uuid: str,
    endpoint: str,
    payload: Mapping[str, Any],
    timeout: float = 10,
    *,
    deadline: float | None = None,
    max_response_bytes: int | None = None,
) -> AsyncGenerator[str, None]:
    """Send a POST request with an encrypted JSON body, and return the lines of the response as they arrive.

    An error status raises `httpx.HTTPStatusError`.
    """
    headers = _post_headers(symmetric_key_uuid, validator_ss58_address, miner_ss58_address, keypair)
    content = _encrypt(fernet, payload)
    options = {"content": content, "headers": headers, "timeout": timeout, "auth": _Sealed(fernet, headers)}
    client = _with_limits(httpx_client, deadline, max_response_bytes)
    async for line in stream_lines(client, server_address + endpoint, **options):
        yield line


def _post_headers(
    symmetric_key_uuid: str, validator_ss58_address: str, miner_ss58_address: str, keypair: KeypairLike | Wallet
) -> dict[str, str]:
    nonce = sealed.new_nonce()
    headers = _get_headers(symmetric_key_uuid, validator_ss58_address, miner_ss58_address, keypair, nonce)
    return {"Content-Type": "application/octet-stream"} | headers
