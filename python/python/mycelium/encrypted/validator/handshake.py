"""Exchange of symmetric keys with miners, with the functions of Fiber."""

import base64

import httpx
from cryptography.exceptions import InternalError, UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import load_pem_public_key

from mycelium.auth import _exchange
from mycelium.constants import EXCHANGE_SYMMETRIC_KEY_ENDPOINT, PUBLIC_ENCRYPTION_KEY_ENDPOINT
from mycelium.encrypted.validator.client import _get_headers
from mycelium.encrypted.validator.security.encryption import public_key_encrypt
from mycelium.keypair import KeypairLike, Wallet, hotkey_of

# Seconds for each of the two requests.
_TIMEOUT_S = 3


async def perform_handshake(
    httpx_client: httpx.AsyncClient, server_address: str, keypair: KeypairLike | Wallet, miner_hotkey_ss58_address: str
) -> tuple[str, str]:
    """Exchange a new symmetric key with a miner. Returns the key in base64 for `Fernet`, and its uuid.

    An error status raises `httpx.HTTPStatusError`, and an answer that takes more than 3 seconds raises
    `httpx.TimeoutException`. Every other failure raises `httpx.HTTPError` or `AuthError`. A Mycelium miner signs its
    public key, and another hotkey's signature raises `KeyExchangeError`, which is also a `ValueError`.
    """
    response = await _exchange.request(
        httpx_client, "GET", f"{server_address}/{PUBLIC_ENCRYPTION_KEY_ENDPOINT}", timeout=_TIMEOUT_S
    )
    # The uuid contains a hash of the key, so nobody between the peers can replace the key.
    key, uuid, body = _exchange.offer_key(response, miner_hotkey_ss58_address)
    headers = _get_headers(uuid, hotkey_of(keypair).ss58_address, miner_hotkey_ss58_address, keypair)
    await _exchange.request(
        httpx_client,
        "POST",
        f"{server_address}/{EXCHANGE_SYMMETRIC_KEY_ENDPOINT}",
        content=body,
        headers={"Content-Type": "application/json"} | headers,
        timeout=_TIMEOUT_S,
    )
    return key.text, uuid


async def get_public_encryption_key(
    httpx_client: httpx.AsyncClient,
    server_address: str,
    timeout: int = _TIMEOUT_S,
) -> rsa.RSAPublicKey:
    """Request the public key of a miner. It raises the same errors as `perform_handshake`."""
    response = await _exchange.request(
        httpx_client, "GET", f"{server_address}/{PUBLIC_ENCRYPTION_KEY_ENDPOINT}", timeout=timeout
    )
    pem = _exchange.key_answer(response)["public_key"]
    try:
        key = load_pem_public_key(pem.encode())
        if isinstance(key, rsa.RSAPublicKey):
            # Some keys can be parsed, but are too short or too long to encrypt with.
            public_key_encrypt(key, bytes(32))
            return key
    except (ValueError, UnsupportedAlgorithm, InternalError):
        pass
    raise _exchange.invalid_key(response, "the public key is not a usable RSA key: check the miner's address")


async def send_symmetric_key_to_server(  # noqa: PLR0913, PLR0917
    httpx_client: httpx.AsyncClient,
    server_address: str,
    keypair: KeypairLike | Wallet,
    public_key_encryption_key: rsa.RSAPublicKey,
    symmetric_key: bytes,
    symmetric_key_uuid: str,
    miner_hotkey_ss58_address: str,
    timeout: int = _TIMEOUT_S,
) -> bool:
    """Send a symmetric key to a miner, encrypted with the public key of the miner."""
    encrypted = base64.b64encode(public_key_encrypt(public_key_encryption_key, symmetric_key)).decode()
    await _exchange.request(
        httpx_client,
        "POST",
        f"{server_address}/{EXCHANGE_SYMMETRIC_KEY_ENDPOINT}",
        json={"encrypted_symmetric_key": encrypted},
        headers=_get_headers(symmetric_key_uuid, hotkey_of(keypair).ss58_address, miner_hotkey_ss58_address, keypair),
        timeout=timeout,
    )
    return True
