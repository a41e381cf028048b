"""Limits the time and the memory that a peer's response can take.

httpx's timeouts apply to each read from the socket, so a peer that sends one byte at a time never triggers them. httpx
has no total deadline, and it does not expose httpcore's network backend. So `Limits` uses httpcore's `trace` extension
to see each new connection, and shortens the timeouts of that connection while it carries a limited request.

That covers HTTP/1.1 on httpx's own transports. With other transports, only the body is limited.
"""

import math
import time
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterator
from contextlib import aclosing, asynccontextmanager
from contextvars import ContextVar
from functools import partial
from typing import Any

import anyio
import httpx

from mycelium import _arguments
from mycelium.errors import AuthError

# Room for the status line and the headers. httpcore accepts 100 KiB of them.
_HEAD_BYTES = 128 * 1024

# The limits of the request that this thread or task is writing to a connection.
_sending: "ContextVar[Limits | None]" = ContextVar("mycelium_limits", default=None)


class Limits:
    """A deadline and a size limit. The time starts when a connection is available, not while a request is queued."""

    def __init__(self, deadline: float | None, max_bytes: int | None, outer: "Limits | None" = None) -> None:
        """With `outer`, these are the limits of one answer within a call, and connecting counts only for the call."""
        self._seconds = math.inf if deadline is None else _arguments.seconds("deadline", deadline)
        self._max_bytes = math.inf
        if max_bytes is not None:
            self._max_bytes = _arguments.integer("max_response_bytes", max_bytes, 2**63 - 1, 1)
        self._outer = outer
        self._start: float | None = None
        self._received = 0
        self._scope: anyio.CancelScope | None = None

    def __bool__(self) -> bool:
        return self._seconds < math.inf or self._max_bytes < math.inf

    def seconds_left(self) -> float:
        """Start the clock if necessary, and return the remaining time. Raises `httpx.ReadTimeout` if none is left."""
        now = time.monotonic()
        if self._start is None:
            self._start = now
        left = self._start + self._allowed_seconds() - now
        if left <= 0:
            raise self._timed_out()
        return min(left, self._outer.seconds_left() if self._outer else math.inf)

    def _allowed_seconds(self) -> float:
        return self._seconds

    def _update_scope(self) -> None:
        if self._scope is not None:
            self._scope.deadline = anyio.current_time() + self.seconds_left()

    def shorten(self, timeout: float | None) -> float | None:
        """Return the timeout for one operation on a socket."""
        seconds = min(self.seconds_left(), math.inf if timeout is None else timeout)
        return None if seconds == math.inf else seconds

    def check_body(self, size: int) -> None:
        """Raise an error if a body that has reached this size is too large or too late."""
        self.seconds_left()
        if size > self._max_bytes:
            raise rejected(f"it is larger than {self._max_bytes} bytes", "response_too_large")

    def count(self, data: bytes) -> bytes:
        """Count bytes from the socket. Redirects and event hooks read bodies before `limit_response` sees them."""
        self._received += len(data)
        # Chunked encoding needs up to six bytes for each byte of the body.
        self.check_body((self._received - _HEAD_BYTES) // 6)
        return data

    def limit_request(self, request: httpx.Request, *, is_async: bool) -> httpx.Request:
        """Return a copy of a request that is sent under these limits."""
        if not self:
            return request
        users_trace = request.extensions.get("trace")

        def trace(event: str, info: dict[str, Any]) -> None:
            self._trace(event, info)
            if users_trace:
                users_trace(event, info)

        async def async_trace(event: str, info: dict[str, Any]) -> None:
            self._trace(event, info)
            if users_trace:
                await users_trace(event, info)

        headers = request.headers.copy()
        # The copy has the whole body, and gets a Content-Length.
        headers.pop("Transfer-Encoding", None)
        if self._max_bytes < math.inf:
            headers["Accept-Encoding"] = "identity"
        self._received = 0
        extensions = {**request.extensions, "trace": async_trace if is_async else trace}
        return httpx.Request(
            request.method, request.url, headers=headers, content=request.content, extensions=extensions
        )

    def limit_response(self, response: httpx.Response) -> None:
        """Apply the limits to the body of a response, before it is read."""
        if not self:
            return
        self._check_headers(response.headers)
        if response.is_closed:
            self.check_body(response.num_bytes_downloaded)
            return
        response.stream = _LimitedBody(response.stream, self)
        # A request without limits may have opened the connection.
        if response.http_version.startswith("HTTP/1") and (stream := response.extensions.get("network_stream")):
            _Connection.of(stream).limits = self

    async def send(self, client: httpx.AsyncClient, request: httpx.Request, auth: httpx.Auth | None) -> httpx.Response:
        """Send a request with a shared client, and return as soon as the headers have arrived."""
        response = None
        # Cancellation also covers the headers on a connection that another request has opened.
        with anyio.CancelScope() as self._scope:
            response = await client.send(
                self.limit_request(request, is_async=True), stream=True, auth=auth or client.auth
            )
        if response is None:
            raise self._timed_out(request)
        return response

    def _trace(self, event: str, info: dict[str, Any]) -> None:
        if event in ("connection.connect_tcp.started", "connection.start_tls.started"):
            of_call = self if self._outer is None else self._outer
            info["timeout"] = of_call.shorten(info["timeout"])
        elif event in ("connection.connect_tcp.complete", "connection.start_tls.complete"):
            _Connection.of(info["return_value"])
        elif event == "http11.send_request_headers.started":
            self._update_scope()
            _sending.set(self)
        elif event in ("http11.receive_response_headers.started", "http11.response_closed.started"):
            _sending.set(None)
        elif event == "http11.receive_response_headers.complete":
            self._check_headers(httpx.Headers(info["return_value"][-1]))

    def _check_headers(self, headers: httpx.Headers) -> None:
        # httpx decompresses without a limit, and a few nested kilobytes can expand to many gigabytes.
        if self._max_bytes < math.inf and is_compressed(headers):
            raise rejected("it is compressed, although the request did not allow that", "response_compressed")
        # These two make httpx raise errors that are not its own.
        if "Location" in headers and not _is_url(headers["Location"]):
            raise rejected("its Location header is not a valid URL", "response_invalid")
        if not headers.get("Set-Cookie", "").isascii():
            raise rejected("its Set-Cookie header is not ASCII", "response_invalid")

    def _timed_out(self, request: httpx.Request | None = None) -> httpx.ReadTimeout:
        message = f"the response was not complete within {self._allowed_seconds():.4g} seconds"
        return httpx.ReadTimeout(message, request=request)


class LimitedClient:
    """Sends one request of Fiber's functions under limits. The methods take the options of `httpx.AsyncClient`."""

    def __init__(self, client: httpx.AsyncClient, limits: Limits) -> None:
        self._client = client
        self._limits = limits
        self.get = partial(self._request, "GET")
        self.post = partial(self._request, "POST")

    @asynccontextmanager
    async def stream(self, method: str, url: str, **options: Any) -> AsyncGenerator[httpx.Response, None]:  # noqa: ANN401
        """Send a request, and close the response after the `with` block."""
        auth = options.pop("auth", None)
        request = self._client.build_request(method, url, **options)
        async with aclosing(await self._limits.send(self._client, request, auth)) as response:
            self._limits.limit_response(response)
            yield response

    async def _request(self, method: str, url: str, **options: Any) -> httpx.Response:  # noqa: ANN401
        async with self.stream(method, url, **options) as response:
            await response.aread()
        return response


class _Connection:
    """Replaces `read` and `write` of an httpcore network stream, which may be blocking or asynchronous."""

    def __init__(self, stream: Any) -> None:  # noqa: ANN401 - httpcore has a class for each backend
        self.limits: Limits | None = None
        self._read: Callable[[int, float | None], Any] = stream.read
        self._write: Callable[[bytes, float | None], object] = stream.write
        stream.read = self._read_async if hasattr(stream, "aclose") else self._read_blocking
        stream.write = self._start_writing

    @classmethod
    def of(cls, stream: object) -> "_Connection":
        attributes: dict[str, _Connection] = vars(stream)
        if "_mycelium" not in attributes:
            attributes["_mycelium"] = cls(stream)
        return attributes["_mycelium"]

    def _start_writing(self, buffer: bytes, timeout: float | None = None) -> object:
        self.limits = _sending.get()
        return self._write(buffer, self.limits.shorten(timeout) if self.limits else timeout)

    def _read_blocking(self, max_bytes: int, timeout: float | None = None) -> object:
        if self.limits is None:
            return self._read(max_bytes, timeout)
        return self.limits.count(self._read(max_bytes, self.limits.shorten(timeout)))

    async def _read_async(self, max_bytes: int, timeout: float | None = None) -> object:
        if self.limits is None:
            return await self._read(max_bytes, timeout)
        return self.limits.count(await self._read(max_bytes, self.limits.shorten(timeout)))


class _LimitedBody(httpx.SyncByteStream, httpx.AsyncByteStream):
    def __init__(self, stream: object, limits: Limits) -> None:
        self._stream: Any = stream
        self._limits = limits
        self._size = 0

    def _checked(self, chunk: bytes) -> bytes:
        self._size += len(chunk)
        self._limits.check_body(self._size)
        return chunk

    def __iter__(self) -> Iterator[bytes]:
        return map(self._checked, self._stream)

    async def __aiter__(self) -> AsyncIterator[bytes]:
        async for chunk in self._stream:
            yield self._checked(chunk)

    def close(self) -> None:
        self._stream.close()

    async def aclose(self) -> None:
        await self._stream.aclose()


def is_compressed(headers: httpx.Headers) -> bool:
    """Whether httpx may decompress the body."""
    return headers.get("Content-Encoding", "").strip().lower() not in ("", "identity")


def _is_url(location: str) -> bool:
    try:
        url = httpx.URL(location)
        httpx.URL("http://peer").join(url)
        url.host.encode("idna")
    except (httpx.InvalidURL, ValueError):
        return False
    return bool(url.host or not url.scheme) and 0 <= (url.port or 0) <= 65535


class ResponseError(AuthError, httpx.RequestError):
    """Code that was written for Fiber catches only httpx's errors, and a miner must not be able to crash it."""


def rejected(cause: str, reason: str) -> AuthError:
    """The error for a response that is invalid or exceeds a limit."""
    return ResponseError(f"the peer's response was rejected: {cause}", reason=reason)
