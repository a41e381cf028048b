"""`ValidatorClient` manages a validator on the chain. The functions send signed requests to miners, as in Fiber."""

import ipaddress
import json
from collections.abc import AsyncGenerator, Mapping
from typing import TYPE_CHECKING, Any, Protocol

from mycelium import _native
from mycelium.keypair import KeypairLike, Wallet, hotkey_of
from mycelium.logging_utils import get_logger
from mycelium.validator.generate_nonce import generate_nonce
from mycelium.validator.validator_client import ValidatorClient

if TYPE_CHECKING:
    import httpx

    from mycelium.auth._limits import LimitedClient

logger = get_logger(__name__)

# Miners on the machine of the validator publish this address, because the chain refuses loopback addresses.
_LOCAL_ADDRESS = ipaddress.ip_address("0.0.0.1")


__all__ = [
    "ValidatorClient",
    "construct_server_address",
    "get_headers_with_nonce",
    "make_non_streamed_get",
    "make_non_streamed_post",
    "make_streamed_post",
]


class HasAddress(Protocol):
    """An object with the address of an axon, such as a node."""

    @property
    def ip(self) -> str:
        """IP address as text or as a decimal number."""
        ...

    @property
    def port(self) -> int:
        """Port."""
        ...


def construct_server_address(
    node: HasAddress, replace_with_docker_localhost: bool = False, replace_with_localhost: bool = False
) -> str:
    """Return the URL of a node's axon.

    The address 0.0.0.1 stands for a miner on this machine. The options replace it by a name of this machine: that in
    containers, or `localhost`.
    """
    try:
        address = ipaddress.ip_address(int(node.ip) if node.ip.isdigit() else node.ip)
    except ValueError:
        # A host name.
        return f"http://{node.ip}:{node.port}"
    if address == _LOCAL_ADDRESS and replace_with_docker_localhost:
        return f"http://host.docker.internal:{node.port}"
    if address == _LOCAL_ADDRESS and replace_with_localhost:
        return f"http://localhost:{node.port}"
    return f"http://[{address}]:{node.port}" if address.version == 6 else f"http://{address}:{node.port}"


def _get_headers(
    validator_ss58_address: str,
    miner_ss58_address: str,
    keypair: KeypairLike | Wallet,
    payload_str: bytes | None = None,
) -> dict[str, str]:
    """Return the signed headers of a request. `payload_str` are the exact bytes of the body."""
    hotkey, nonce = hotkey_of(keypair), generate_nonce()
    return dict(_native.plain_headers(hotkey, validator_ss58_address, miner_ss58_address, nonce, payload_str))


def get_headers_with_nonce(
    payload_str: bytes, validator_ss58_address: str, miner_ss58_address: str, keypair: KeypairLike | Wallet
) -> dict[str, str]:
    """Return the signed headers of a request. Fiber had this name until version 2.3."""
    return _get_headers(validator_ss58_address, miner_ss58_address, keypair, payload_str)


async def make_non_streamed_get(  # noqa: PLR0913, PLR0917
    httpx_client: "httpx.AsyncClient",
    server_address: str,
    validator_ss58_address: str,
    miner_ss58_address: str,
    keypair: KeypairLike | Wallet,
    endpoint: str,
    timeout: float = 10,
    *,
    deadline: float | None = None,
    max_response_bytes: int | None = None,
) -> "httpx.Response":
    """Send a GET request. An error status does not raise an exception.

    In all `make_*` functions, `deadline` and `max_response_bytes` have the defaults of `mycelium.auth.Btauth`.
    """
    headers = _get_headers(validator_ss58_address, miner_ss58_address, keypair)
    client = _with_limits(httpx_client, deadline, max_response_bytes)
    return await client.get(server_address + endpoint, headers=headers, timeout=timeout)


async def make_non_streamed_post(  # noqa: PLR0913, PLR0917
    httpx_client: "httpx.AsyncClient",
    server_address: str,
    validator_ss58_address: str,
    miner_ss58_address: str,
    keypair: KeypairLike | Wallet,
    endpoint: str,
    payload: Mapping[str, Any],
    timeout: float = 10,
    *,
    deadline: float | None = None,
    max_response_bytes: int | None = None,
) -> "httpx.Response":
    """Send a POST request with a JSON body. An error status does not raise an exception."""
    # The signature covers these bytes. httpx would encode the payload in another way.
    content = json.dumps(payload).encode()
    headers = _get_headers(validator_ss58_address, miner_ss58_address, keypair, content)
    client = _with_limits(httpx_client, deadline, max_response_bytes)
    return await client.post(server_address + endpoint, content=content, headers=headers, timeout=timeout)


async def make_streamed_post(  # noqa: PLR0913, PLR0917
    httpx_client: "httpx.AsyncClient",
    server_address: str,
    validator_ss58_address: str,
    miner_ss58_address: str,
    keypair: KeypairLike | Wallet,
    endpoint: str,
    payload: Mapping[str, Any],
    timeout: float = 10,
    *,
    deadline: float | None = None,
    max_response_bytes: int | None = None,
) -> AsyncGenerator[str, None]:
    """Send a POST request with a JSON body, and return the lines of the response as they arrive.

    An error status raises `httpx.HTTPStatusError`.
    """
    content = json.dumps(payload).encode()
    headers = _get_headers(validator_ss58_address, miner_ss58_address, keypair, content)
    client = _with_limits(httpx_client, deadline, max_response_bytes)
    async for line in stream_lines(
        client, server_address + endpoint, content=content, headers=headers, timeout=timeout
    ):
        yield line


def _with_limits(
    client: "httpx.AsyncClient", deadline: float | None, max_response_bytes: int | None
) -> "httpx.AsyncClient | LimitedClient":
    # This module can be imported without httpx.
    import httpx  # noqa: PLC0415

    from mycelium.auth._default_limits import CallLimits  # noqa: PLC0415
    from mycelium.auth._limits import LimitedClient  # noqa: PLC0415

    # Fiber accepts any object with `get`, `post` and `stream`, such as a mock. `isinstance` is true for some mocks.
    if deadline is None and max_response_bytes is None and not issubclass(type(client), httpx.AsyncClient):
        return client
    return LimitedClient(client, CallLimits(deadline, max_response_bytes))


async def stream_lines(
    httpx_client: "httpx.AsyncClient | LimitedClient",
    url: str,
    **options: Any,  # noqa: ANN401
) -> AsyncGenerator[str, None]:
    """Send a POST request and return the lines of its response. `options` are those of httpx."""
    request = httpx_client.stream("POST", url, **options)
    async with request as response:
        if response.is_error:
            await response.aread()
            logger.error(
                "%s returned status %s: %s", url, response.status_code, response.content[:1000].decode(errors="replace")
            )
        response.raise_for_status()
        async for line in response.aiter_lines():
            yield line
