"""Results that are too large for the store. The miner answers with a link, and the validator downloads the file.

A miner chooses the URL and controls the server, so `download` trusts neither.
"""

import hashlib
import socket
import ssl
import threading
import time
from concurrent.futures import Future
from contextlib import suppress
from functools import cache
from urllib.parse import SplitResult, urljoin, urlsplit

import h11
from pydantic import BaseModel, Field, ValidationError

from mycelium import _arguments, _pod
from mycelium._native import is_public_ip
from mycelium.errors import ArgumentError, DownloadError, MyceliumError
from mycelium.sidecar import Sidecar

__all__ = ["download", "link"]

_PORTS = {"http": 80, "https": 443}
_REDIRECTS = (301, 302, 303, 307, 308)
_REDIRECTS_MAX = 5
# The size of one read, which is also the limit for the headers of a response.
_READ_BYTES = 64 * 1024


class _Link(BaseModel):
    url: str
    size: int = Field(ge=0)
    sha256: str


def link(url: str, content: bytes) -> str:
    """Return the answer that describes a file: JSON with its `url`, `size` and `sha256`.

    The hash commits the miner to this content, so it cannot change the file after the round has closed.
    """
    if not isinstance(content, bytes | bytearray):
        raise ArgumentError(f"content: `{type(content).__name__}` is not bytes: pass the bytes of the file")
    if not _arguments.text("url", url).lower().startswith(("http://", "https://")):
        raise ArgumentError(f"url: `{url!r:.200}` cannot be downloaded: use a URL that starts with https:// or http://")
    return _Link(url=url, size=len(content), sha256=hashlib.sha256(content).hexdigest()).model_dump_json()


def download(answer: bytes | str, *, max_bytes: int, deadline: float) -> bytes:
    """Download the file that a miner has described with `link`, and check its size and hash.

    Private and local addresses are refused unless the pod's chain is local, also after a redirect. Proxy settings are
    ignored, because a proxy could reach such addresses.

    Args:
        answer: The miner's answer, which can be any bytes.
        max_bytes: The size of the largest acceptable file. A download needs twice the file's size in memory.
        deadline: Seconds for the whole download.

    Raises:
        DownloadError: The answer is no link, or does not lead to its file within the limits.

    """
    limit = _arguments.integer("max_bytes", max_bytes, 2**63 - 1)
    end = time.monotonic() + _arguments.seconds("deadline", deadline)
    try:
        wanted = _Link.model_validate_json(answer)
    except ValidationError:
        raise DownloadError("the answer is not JSON with a `url`, `size` and `sha256`", reason="invalid_link") from None
    if wanted.size > limit:
        raise DownloadError(f"the file has {wanted.size} bytes, and the limit is {limit}", reason="too_large")

    try:
        content = _follow(wanted.url, wanted.size, end)
    except MyceliumError:
        raise
    except Exception as error:  # noqa: BLE001 - whatever a miner's URL or server causes must not end the validator
        if time.monotonic() >= end:
            raise DownloadError(f"the download took more than {deadline:g} seconds", reason="timeout") from None
        raise DownloadError(f"cannot download {wanted.url!r:.200}: {error!r:.200}", reason="unavailable") from None
    if len(content) != wanted.size or hashlib.sha256(content).hexdigest() != wanted.sha256:
        raise DownloadError(f"the file at {wanted.url!r:.200} has another size or hash", reason="mismatch")
    return content


def _follow(url: str, size: int, end: float) -> bytes:
    """Return the file at a URL, after any redirects. If it is longer than `size`, return only a little more."""
    for _ in range(_REDIRECTS_MAX + 1):
        parts = urlsplit(url)
        if parts.scheme not in _PORTS or not parts.hostname:
            raise DownloadError(f"{url!r:.200} is not an http or https URL", reason="invalid_link")
        with _connect(parts.hostname, parts.port or _PORTS[parts.scheme], end) as plain:
            plain.settimeout(_left(end))
            is_secure = parts.scheme == "https"
            with _tls().wrap_socket(plain, server_hostname=parts.hostname) if is_secure else plain as channel:
                found = _get(channel, parts, size, end)
        if isinstance(found, bytes):
            return found
        url = urljoin(url, found)
    raise ConnectionError("too many redirects")


def _get(channel: socket.socket, url: SplitResult, size: int, end: float) -> bytes | str:
    """Send a request, and return the body of the response, or the location that it redirects to."""
    # One header can keep Python's `http.client` busy for minutes.
    http = h11.Connection(h11.CLIENT, max_incomplete_event_size=_READ_BYTES)
    target = (url.path or "/") + (f"?{url.query}" if url.query else "")
    headers = [("Host", url.netloc), ("User-Agent", "mycelium"), ("Connection", "close")]
    channel.sendall(http.send(h11.Request(method="GET", target=target, headers=headers)))
    body = bytearray()
    while len(body) <= size and not isinstance(event := http.next_event(), h11.EndOfMessage | h11.ConnectionClosed):
        # This applies the deadline to every step, also to those that need no more data.
        channel.settimeout(_left(end))
        if event is h11.NEED_DATA:
            http.receive_data(channel.recv(_READ_BYTES))
        elif isinstance(event, h11.Data):
            body += event.data
        elif isinstance(event, h11.Response) and event.status_code in _REDIRECTS:
            return str(dict(event.headers)[b"location"].decode())
        elif isinstance(event, h11.Response) and event.status_code != 200:
            raise ConnectionError(f"status {event.status_code}")
    return bytes(body)


def _connect(host: str, port: int, end: float) -> socket.socket:
    """Connect to an address that has been checked, so that a second lookup cannot return another."""
    addresses = _resolve(host, end)
    if not all(is_public_ip(address) for address in addresses) and not _is_chain_local():
        raise DownloadError(f"{host!r:.200} has a private or local address", reason="private_address")
    # A host can have addresses that are not reachable from here, such as those of IPv6.
    for address in addresses[:-1]:
        with suppress(OSError):
            return socket.create_connection((address, port), _left(end) / 4)
    return socket.create_connection((addresses[-1], port), _left(end))


def _resolve(host: str, end: float) -> list[str]:
    """Look up a name in another thread, because the miner's name server can be slow and a lookup has no timeout."""
    result: Future[list[str]] = Future()

    def look_up() -> None:
        try:
            found = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
            result.set_result([str(address[0]) for *_, address in found])
        except (OSError, ValueError) as error:
            result.set_exception(error)

    threading.Thread(target=look_up, daemon=True).start()
    return result.result(_left(end))


def _is_chain_local() -> bool:
    return _pod.socket_of_pod() is not None and Sidecar().status().chain.local


def _left(end: float) -> float:
    seconds = end - time.monotonic()
    if seconds <= 0:
        raise TimeoutError
    return seconds


@cache
def _tls() -> ssl.SSLContext:
    return ssl.create_default_context()
