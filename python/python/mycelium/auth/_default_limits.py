"""The limits of a call whose caller has not set `deadline` or `max_response_bytes`.

They stop a peer that would hang the caller or exhaust its memory, and must not stop an honest one. So unlike explicit
limits, they allow compression, give large bodies more time, and let a stream continue for as long as the caller reads.

httpx does not tell an `Auth` whether a call is a stream. It calls `read` or `aread` on all other responses, so a
response counts as a stream until then.
"""

import math
import zlib
from typing import Any

import httpx

from mycelium.auth._limits import Limits, rejected
from mycelium.auth.sealed import RESPONSE_BYTES_MAX

# A peer may use httpx's timeout for each of several steps: connecting, receiving, computing and sending.
_TIMEOUTS_PER_DEADLINE = 10

# Each 256 KiB that are transferred add a second. A peer can delay a call by at most 17 minutes in this way.
_BYTES_PER_EXTRA_SECOND = 256 * 1024

# Bytes that a decoder gets at once. zlib expands them to at most 4 MiB, and Brotli and Zstandard expand far more.
_ZLIB_SLICE_BYTES = 4096
_OTHER_SLICE_BYTES = 64

_ZlibState: Any = type(zlib.decompressobj())

# Key of a response's extensions.
_EXTENSION = "mycelium_limits"


class CallLimits(Limits):
    """The limits of one call. A default replaces each argument that is `None`."""

    def __init__(self, deadline: float | None, max_bytes: int | None) -> None:
        super().__init__(deadline, max_bytes)
        self._has_default_deadline = deadline is None
        self._has_default_size = max_bytes is None
        self._sent = 0
        self._body_bytes = 0
        self._has_response = False
        self.is_stream = False

    def __bool__(self) -> bool:
        return True

    def limit_request(self, request: httpx.Request, *, is_async: bool) -> httpx.Request:
        """Return a copy of a request that is sent under these limits."""
        self._sent = len(request.content)
        self._body_bytes = 0
        self._has_response = False
        self.is_stream = False
        if self._has_default_deadline:
            # After a key exchange, the request may wait for a connection again.
            self._start = None
            self._seconds = _default_deadline(request.extensions.get("timeout", {}))
        return super().limit_request(request, is_async=is_async)

    def limit_response(self, response: httpx.Response) -> None:
        """Apply the limits to the body of a response, before it is read."""
        self._has_response = True
        self.is_stream = True
        super().limit_response(response)
        if response.is_closed:
            return
        response.extensions[_EXTENSION] = self
        if type(response) is httpx.Response:
            response.__class__ = _Response
        if self._has_default_size:
            # httpx has no public way to limit decompression.
            response._decoder = _Decoder(response, self)  # type: ignore[assignment]

    def check_body(self, size: int) -> None:
        """Raise an error if a body that has reached this size is too large or too late."""
        self._body_bytes = max(self._body_bytes, size)
        super().check_body(size)

    def count(self, data: bytes) -> bytes:
        """Count bytes from the socket."""
        super().count(data)
        if not self._has_response:
            # A redirect or an event hook is reading the body. Encryption makes it a third larger.
            self._body_bytes = self._received
            self._update_scope()
            if self._has_default_size and self._received > RESPONSE_BYTES_MAX * 1.5:
                raise _too_large()
        return data

    def _allowed_seconds(self) -> float:
        if not self._has_default_deadline:
            return self._seconds
        if self.is_stream:
            return math.inf
        return self._seconds + min(self._sent + self._body_bytes, RESPONSE_BYTES_MAX) / _BYTES_PER_EXTRA_SECOND

    def _trace(self, event: str, info: dict[str, Any]) -> None:
        super()._trace(event, info)
        if event == "http11.receive_response_headers.complete":
            _, status, _, headers = info["return_value"]
            if httpx.codes.is_redirect(status):
                # httpx would decompress the body of a redirect before `limit_response` sees it.
                headers[:] = [pair for pair in headers if pair[0].lower() != b"content-encoding"]


class _Response(httpx.Response):
    """Tells the limits that the whole body is being read into memory."""

    def read(self) -> bytes:
        self._end_stream()
        return super().read()

    async def aread(self) -> bytes:
        self._end_stream()
        return await super().aread()

    def _end_stream(self) -> None:
        # A pickled response has no extensions.
        if limits := self.extensions.get(_EXTENSION):
            limits.is_stream = False


class _Decoder:
    """Runs httpx's decoders on small slices, and limits the size of the body, or of each line of a stream."""

    def __init__(self, response: httpx.Response, limits: CallLimits) -> None:
        decoder = response._get_content_decoder()
        self._decoders: list[Any] = getattr(decoder, "children", [decoder])
        self._limits = limits
        self._size = 0
        names = {name.lower() for name in response.headers.get_list("Content-Encoding", split_commas=True)}
        self._slice_bytes: int | None = None
        if names & {"br", "zstd"}:
            self._slice_bytes = _OTHER_SLICE_BYTES
        elif names & {"gzip", "deflate"}:
            self._slice_bytes = _ZLIB_SLICE_BYTES

    def decode(self, data: bytes) -> bytes:
        if self._slice_bytes is None:
            self._count(data)
        else:
            for decoder in self._decoders:
                data = self._expand(decoder, data, self._slice_bytes)
        if self._limits.is_stream and b"\n" in data:
            self._size = 0
        return data

    def flush(self) -> bytes:
        data = b""
        for decoder in self._decoders:
            data = self._expand(decoder, data, _OTHER_SLICE_BYTES) + decoder.flush()
        return data

    def _expand(self, decoder: Any, data: bytes, step: int) -> bytes:  # noqa: ANN401 - httpx does not export the class
        pieces: list[bytes] = []
        try:
            for start in range(0, len(data), step):
                state: Any = getattr(decoder, "decompressor", None)
                if isinstance(state, _ZlibState) and state.eof:
                    # zlib would keep the rest, and copy all of it for each slice.
                    break
                pieces.append(self._count(decoder.decode(data[start : start + step])))
            return b"".join(pieces)
        finally:
            # A traceback keeps this list for as long as the caller keeps the error.
            pieces.clear()

    def _count(self, data: bytes) -> bytes:
        self._size += len(data)
        if self._size > RESPONSE_BYTES_MAX:
            raise _too_large()
        return data


def _default_deadline(timeouts: dict[str, float | None]) -> float:
    if timeouts.get("read") is None:
        return math.inf
    return _TIMEOUTS_PER_DEADLINE * max(timeouts.get(step) or 0 for step in ("connect", "write", "read"))


def _too_large() -> Exception:
    cause = f"it is larger than {RESPONSE_BYTES_MAX >> 20} MiB: to accept more, set `max_response_bytes`"
    return rejected(cause, "response_too_large")
