"""Encrypted responses, an extension of Fiber's encrypted protocol between two Mycelium peers.

The sender of a request requests them with the suffix `_sealed` of the nonce in the headers. The signature covers this
nonce, and receivers of Fiber ignore the suffix. A receiver of Mycelium then adds the header `mycelium-sealed: 1` and
sends each chunk of the body as a line with a Fernet token. A token contains the nonce, the number of the chunk, `1` for
the last chunk or `0`, and the chunk. So nobody can read, change, move or omit a part of the response, or use it as the
response to another request. In an error, the status follows the nonce, so that nobody can turn it into a success.
"""

from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, MutableMapping
from typing import TYPE_CHECKING, Any, Protocol

from mycelium import _native
from mycelium.errors import AuthError

if TYPE_CHECKING:
    from fastapi import FastAPI

Scope = MutableMapping[str, Any]
Message = MutableMapping[str, Any]
Receive = Callable[[], Awaitable[Message]]
Send = Callable[[Message], Awaitable[None]]

HEADER = "mycelium-sealed"
SUFFIX = "_sealed"

EMPTY_HEADER = "mycelium-sealed-empty"
"""Header with the only token of a response that cannot have a body."""

RESPONSE_BYTES_MAX = 256 * 1024 * 1024
"""Default limit for a response, and the limit for one of its tokens. The axon gate allows requests up to this size."""

_NO_CONTENT = 204

# Maximum size of a chunk. Both sides copy a token several times, and a token adds about 150 bytes.
_CHUNK_BYTES = 64 * 1024

# With these extensions of ASGI, the server would send a file by itself, without encryption.
_FILE_EXTENSIONS = ("http.response.pathsend", "http.response.zerocopysend")

# Key of the application's scope under which the dependency leaves the symmetric key.
_SCOPE_KEY = "mycelium.sealed"


class Key(Protocol):
    """A symmetric key: `Fernet`, or that of the native module."""

    def encrypt(self, data: bytes, /) -> bytes:
        """Create a token."""
        ...

    def decrypt(self, token: bytes, /) -> bytes:
        """Decrypt a token."""
        ...


def new_nonce() -> str:
    """Create a nonce that requests an encrypted response."""
    return _native.new_nonce() + SUFFIX


def allow(scope: Scope, key: Key, nonce: str, *, errors: bool = False) -> None:
    """Let `SealResponses` encrypt the response if the sender has requested that.

    `errors` includes the statuses from 400. Without it, those responses are not encrypted, as in Fiber.
    """
    if nonce.endswith(SUFFIX) and _SCOPE_KEY in scope:
        scope[_SCOPE_KEY][:] = [(key, nonce, errors)]


def label(nonce: str, status: int) -> str:
    """Return the first line in the tokens of a response."""
    return nonce if status < 300 else f"{nonce} {status}"


def cannot_have_body(method: str, status: int) -> bool:
    """Whether HTTP allows no body in a response."""
    return method == "HEAD" or status == _NO_CONTENT


def add_outermost(app: "FastAPI", middleware: Any, **options: object) -> None:  # noqa: ANN401
    """Add middleware that also stays outside of later middleware, which then sees bodies without encryption."""
    app.add_middleware(middleware, **options)
    added, build = app.user_middleware[0], app.build_middleware_stack

    def build_in_order() -> Any:  # noqa: ANN401
        stack = app.user_middleware
        position = next((index for index, other in enumerate(stack) if other is added), None)
        if position is not None:
            stack.insert(0, stack.pop(position))
        return build()

    app.build_middleware_stack = build_in_order  # type: ignore[method-assign]


class SealResponses:
    """ASGI middleware that encrypts the responses to encrypted requests."""

    def __init__(self, app: Callable[[Scope, Receive, Send], Awaitable[None]]) -> None:
        self._app = app

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Handle a request."""
        # If there are several instances, the outer one encrypts.
        if scope["type"] != "http" or _SCOPE_KEY in scope:
            await self._app(scope, receive, send)
            return
        allowed: list[tuple[Key, str, bool]] = []
        scope[_SCOPE_KEY] = allowed
        if dict(scope["headers"]).get(b"nonce", b"").endswith(SUFFIX.encode()):
            extensions = scope.get("extensions") or {}
            scope["extensions"] = {name: value for name, value in extensions.items() if name not in _FILE_EXTENSIONS}
        sealer: _Sealer | None = None

        async def send_sealed(message: Message) -> None:
            nonlocal sealer
            if allowed and message["type"] == "http.response.start":
                key, nonce, errors = allowed[0]
                status = message["status"]
                headers = list(message.get("headers", ()))
                # httpx reads the body of a redirect before a key can decrypt it.
                if status < 300 or (errors and status >= 400):
                    sealer = _Sealer(key, label(nonce, status))
                    if cannot_have_body(scope["method"], status):
                        headers.append((EMPTY_HEADER.encode(), sealer.token(b"", is_last=True)))
                        sealer = None
                    else:
                        headers = [pair for pair in headers if pair[0].lower() != b"content-length"]
                        headers.append((HEADER.encode(), b"1"))
                message = {**message, "headers": headers}
            if sealer is not None and message["type"] == "http.response.body":
                for part in sealer.seal(message):
                    await send(part)
            else:
                await send(message)

        await self._app(scope, receive, send_sealed)


class _Sealer:
    """Encrypts one response."""

    def __init__(self, key: Key, nonce: str) -> None:
        self._key = key
        self._nonce = nonce
        self._number = 0

    def token(self, chunk: bytes, is_last: bool) -> bytes:
        head = f"{self._nonce}\n{self._number}\n{int(is_last)}\n".encode()
        self._number += 1
        return self._key.encrypt(head + chunk)

    def seal(self, message: Message) -> Iterator[Message]:
        body = message.get("body", b"")
        # An empty body needs a token too, because it may be the last one.
        for start in range(0, len(body) or 1, _CHUNK_BYTES):
            end = start + _CHUNK_BYTES
            is_last = end >= len(body) and not message.get("more_body", False)
            yield {**message, "body": self.token(body[start:end], is_last) + b"\n", "more_body": not is_last}


class Opener:
    """Decrypts a response, whose bytes arrive in pieces of any size."""

    def __init__(self, key: Key, nonce: str) -> None:
        self._key = key
        self._nonce = nonce
        self._rest: list[bytes] = []
        self._rest_bytes = 0
        self._number = 0
        self._is_complete = False

    def feed(self, data: bytes) -> bytes:
        """Decrypt all complete tokens."""
        *lines, rest = data.split(b"\n")
        if lines:
            # The pieces of a token are joined once, so that the time is proportional to its size.
            lines[0] = b"".join([*self._rest, lines[0]])
            self._rest.clear()
            self._rest_bytes = 0
        if rest:
            self._rest.append(rest)
            self._rest_bytes += len(rest)
        if self._rest_bytes > RESPONSE_BYTES_MAX:
            self._rest.clear()
            raise _changed()
        return b"".join(map(self._open, lines))

    def _open(self, token: bytes) -> bytes:
        try:
            nonce, number, is_last, chunk = self._key.decrypt(token).split(b"\n", 3)
        except Exception as error:
            # Each library has its own class.
            raise _changed() from error
        if self._is_complete or (nonce, number) != (self._nonce.encode(), str(self._number).encode()):
            raise _changed()
        self._number += 1
        self._is_complete = is_last == b"1"
        return chunk

    def finish(self) -> None:
        """Check that nothing is missing."""
        if not self._is_complete or self._rest:
            raise _changed()


def _changed() -> AuthError:
    # Servers import this module too, and do not need httpx.
    from mycelium.auth._limits import ResponseError  # noqa: PLC0415

    message = "the encrypted response is incomplete or was changed on its way: repeat the request"
    return ResponseError(message, reason="changed_response")


def open_sync(stream: Iterator[bytes], opener: Opener) -> Iterator[bytes]:
    """Decrypt the bytes of a response."""
    for data in stream:
        yield opener.feed(data)
    opener.finish()


async def open_async(stream: AsyncIterator[bytes], opener: Opener) -> AsyncIterator[bytes]:
    """Decrypt the bytes of a response."""
    async for data in stream:
        yield opener.feed(data)
    opener.finish()
