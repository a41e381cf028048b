"""Gives the application the body that the sender wrote, and the verifier the body that arrived.

FastAPI parses a body before it calls dependencies, so middleware must decrypt it. The middleware verifies the request
first: otherwise anyone could read a recorded body in the error of a route without the dependency. It refuses nothing
itself. The dependency raises the error, so the application's error handlers and middleware see it in all protocols.
"""

from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING

from fastapi import Request

from mycelium import _native
from mycelium.auth import _envelope
from mycelium.auth.sealed import Message, Receive, Scope, Send
from mycelium.constants import EXCHANGE_SYMMETRIC_KEY_ENDPOINT
from mycelium.errors import AuthError

if TYPE_CHECKING:
    from mycelium.auth.server import Verifier

# Key of the application's scope with the `Recording` of a signed request.
_SCOPE_KEY = "mycelium.body"

# Statuses after which a client sends the same headers and body to another URL.
_REDIRECTS = range(301, 309)


class Recording:
    """Keeps a body while it is read. A form or middleware can consume it before the dependency runs."""

    def __init__(self, claim: "_native.RequestClaim", receive: Receive) -> None:
        self._receive = receive
        self._chunks: list[bytes] = []
        self.claim = claim
        self.body: bytes | None = None
        """The whole body, after it has arrived."""
        self.opened: bytes | AuthError | None = None
        """The decrypted body or the refusal, if the middleware has verified the request."""
        self.is_used = False
        """Whether a dependency has taken `opened`."""

    async def receive(self) -> Message:
        message = await self._receive()
        if message["type"] == "http.request" and self.body is None:
            self._chunks.append(message.get("body", b""))
            if not message.get("more_body", False):
                self.body = b"".join(self._chunks)
                self._chunks.clear()
        return message


def opened(request: Request) -> "tuple[_native.RequestClaim, bytes] | None":
    """Return the headers and the body of a request that the middleware has verified, or raise its refusal."""
    recording: Recording | None = request.scope.get(_SCOPE_KEY)
    if recording is None or recording.opened is None:
        return None
    if isinstance(recording.opened, AuthError):
        raise recording.opened
    recording.is_used = True
    return recording.claim, recording.opened


async def received(request: Request) -> bytes:
    """Return the body of a request as it has arrived."""
    recording: Recording | None = request.scope.get(_SCOPE_KEY)
    if recording is not None and recording.body is not None:
        return recording.body
    body = await request.body()
    return body if recording is None or recording.body is None else recording.body


def claim_of(request: Request) -> "_native.RequestClaim":
    """Read the headers of a signed request."""
    return _native.RequestClaim(request.headers.raw, request.client.host if request.client else None)


class OpenRequests:
    """ASGI middleware that records signed requests, and decrypts those that are encrypted."""

    def __init__(self, app: Callable[[Scope, Receive, Send], Awaitable[None]], verifier: "Verifier") -> None:
        self._app = app
        self._verifier = verifier

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] == "lifespan":
            # A forked worker refuses requests from before the creation of its receiver.
            self._verifier._own_receiver()
        claim = self._admitted(scope)
        if claim is None:
            await self._app(scope, receive, send)
            return
        recording = scope[_SCOPE_KEY] = Recording(claim, receive)
        if claim.scheme != "encrypted" or scope["path"].endswith(f"/{EXCHANGE_SYMMETRIC_KEY_ENDPOINT}"):
            await self._app(scope, recording.receive, send)
            return
        try:
            self._verifier._key(claim)
        except AuthError:
            await self._app(scope, recording.receive, _reporting_lost_key(send))
        else:
            await self._decrypt(scope, recording, send)

    def _admitted(self, scope: Scope) -> "_native.RequestClaim | None":
        """Return the headers of a request whose body a route with the dependency would read too."""
        if scope["type"] != "http" or _SCOPE_KEY in scope:
            return None
        try:
            claim = claim_of(Request(scope))
            self._verifier._admit(claim)
        except AuthError:
            return None
        return claim

    async def _decrypt(self, scope: Scope, recording: Recording, send: Send) -> None:
        while recording.body is None:
            if (await recording.receive())["type"] == "http.disconnect":
                return
        claim, token = recording.claim, recording.body
        try:
            body = recording.opened = self._verifier._open(Request(scope), claim, token)
        except AuthError as error:
            body, recording.opened = token, error
        else:
            if token:
                _describe(scope, claim, body)
        waiting: list[Message] = [{"type": "http.request", "body": body, "more_body": False}]

        async def receive() -> Message:
            return waiting.pop() if waiting else await recording.receive()

        async def send_watching(message: Message) -> None:
            is_redirect = message["type"] == "http.response.start" and message["status"] in _REDIRECTS
            if is_redirect and isinstance(recording.opened, bytes) and not recording.is_used:
                self._verifier._expect_again(claim, token)
            await send(message)

        await self._app(scope, receive, send_watching)


def _describe(scope: Scope, claim: "_native.RequestClaim", body: bytes) -> None:
    """Replace the headers that describe the token by those of the decrypted body."""
    is_from_fiber = _envelope.bound_nonce(claim.nonce) is None
    content_type = b"application/json" if is_from_fiber else _envelope.content_type(scope["headers"])
    replaced = (b"content-type", b"content-length", b"transfer-encoding")
    scope["headers"] = [pair for pair in scope["headers"] if pair[0] not in replaced]
    scope["headers"].append((b"content-length", str(len(body)).encode()))
    if content_type:
        scope["headers"].append((b"content-type", content_type))


def _reporting_lost_key(send: Send) -> Send:
    async def send_with_header(message: Message) -> None:
        if message["type"] == "http.response.start":
            message = {**message, "headers": [*message.get("headers", ()), (_envelope.LOST_KEY_HEADER.encode(), b"1")]}
        await send(message)

    return send_with_header
