"""Signatures for httpx. Every object works with blocking and with async clients."""

import threading
from collections.abc import AsyncGenerator, AsyncIterator, Generator, Iterator
from dataclasses import dataclass
from functools import partial
from typing import Any

import httpx

from mycelium import _native
from mycelium.auth import _envelope, _exchange, sealed
from mycelium.auth._default_limits import CallLimits
from mycelium.auth._limits import is_compressed
from mycelium.constants import EXCHANGE_SYMMETRIC_KEY_ENDPOINT, NONCE, PUBLIC_ENCRYPTION_KEY_ENDPOINT
from mycelium.errors import ArgumentError, AuthError
from mycelium.keypair import KeypairLike, Wallet, hotkey_of

__all__ = ["Btauth", "EncryptedFiber", "Fiber"]

# Statuses with which receivers refuse an expired or unknown symmetric key. Fiber returns 400.
_KEY_REFUSED = (400, 401)

# Texts of the refusals after a receiver's restart. The route has not run, so the request can be repeated.
_RESTART_TEXTS = (b"No symmetric key found", b"that nonce is not valid")

# Headers that describe the body of one request.
_BODY_HEADERS = ("content-", "transfer-encoding")


class _Signed(httpx.Auth):
    """Signs requests to one receiver."""

    requires_request_body = True

    def __init__(
        self,
        keypair: KeypairLike | Wallet,
        receiver: str,
        *,
        deadline: float | None = None,
        max_response_bytes: int | None = None,
    ) -> None:
        """`receiver` is the address of the receiver's hotkey. `Btauth` describes the limits."""
        self._new_limits = partial(CallLimits, deadline, max_response_bytes)
        # Reports an invalid limit now instead of in the first request.
        self._new_limits()
        self._keypair = hotkey_of(keypair)
        self._sender = self._keypair.ss58_address
        self._receiver = receiver

    def __repr__(self) -> str:
        return f"<{type(self).__name__} from {self._sender} to {self._receiver}>"

    def sync_auth_flow(self, request: httpx.Request) -> Generator[httpx.Request, httpx.Response, None]:
        """Sign a request of a blocking client."""
        request.read()
        of_call = self._new_limits()
        flow = self.auth_flow(request)
        request = next(flow)
        while True:
            limits = _exchange.limits(request, of_call) if _is_exchange(request) else of_call
            response = yield limits.limit_request(request, is_async=False)
            limits.limit_response(response)
            if self._needs_body(request, response):
                response.read()
            try:
                request = flow.send(response)
            except StopIteration:
                return
            response.close()
            _skip_body(response)

    async def async_auth_flow(self, request: httpx.Request) -> AsyncGenerator[httpx.Request, httpx.Response]:
        """Sign a request of an asynchronous client."""
        await request.aread()
        of_call = self._new_limits()
        flow = self.auth_flow(request)
        request = next(flow)
        while True:
            limits = _exchange.limits(request, of_call) if _is_exchange(request) else of_call
            response = yield limits.limit_request(request, is_async=True)
            limits.limit_response(response)
            if self._needs_body(request, response):
                await response.aread()
            try:
                request = flow.send(response)
            except StopIteration:
                return
            await response.aclose()
            _skip_body(response)

    def _needs_body(self, request: httpx.Request, response: httpx.Response) -> bool:  # noqa: ARG002
        return self.requires_response_body


class Btauth(_Signed):
    """`btauth/1` of the Bittensor SDK.

    By default, a call may take ten times httpx's timeout, plus a second for each 256 KiB, and its response may contain
    256 MiB after decompression. A stream has no deadline, and the size limit applies to each of its lines.

    `Btauth(keypair, receiver, deadline=12, max_response_bytes=65_536)` replaces these limits. `deadline` is in seconds,
    from connecting until the last byte of the response, and raises `httpx.TimeoutException`. `max_response_bytes`
    limits the body as it is transmitted, disables compression, and raises `AuthError`. Encryption adds a third.

    A request can overrun its deadline with HTTP/2 or a third-party transport, which check it only when a chunk arrives,
    and while it waits for headers on a connection that a request without limits has opened. An event hook that reads
    the body runs before the default size limit, so set `max_response_bytes` if you use one.
    """

    def auth_flow(self, request: httpx.Request) -> Generator[httpx.Request, httpx.Response, None]:
        """Sign a request."""
        target = request.url.raw_path.decode("ascii")
        headers = _native.btauth_headers(
            self._keypair, self._sender, self._receiver, request.method, target, request.content
        )
        request.headers.update(dict(headers))
        yield request


class Fiber(_Signed):
    """Fiber's protocol without encryption, as in `fiber.validator` and `fiber.miner`."""

    def auth_flow(self, request: httpx.Request) -> Generator[httpx.Request, httpx.Response, None]:
        """Sign a request."""
        body = None if request.method in {"GET", "HEAD"} and not request.content else request.content
        nonce = _native.new_nonce()
        headers = dict(_native.plain_headers(self._keypair, self._sender, self._receiver, nonce, body))
        content_type = headers.pop("Content-Type")
        request.headers.setdefault("Content-Type", content_type)
        request.headers.update(headers)
        yield request


class _OpenedStream(httpx.SyncByteStream, httpx.AsyncByteStream):
    """The body of an encrypted response."""

    def __init__(self, stream: object, opener: sealed.Opener) -> None:
        self._stream: Any = stream
        self._opener = opener

    def __iter__(self) -> Iterator[bytes]:
        return sealed.open_sync(iter(self._stream), self._opener)

    def __aiter__(self) -> AsyncIterator[bytes]:
        return sealed.open_async(aiter(self._stream), self._opener)

    def close(self) -> None:
        self._stream.close()

    async def aclose(self) -> None:
        await self._stream.aclose()


def open_response(response: httpx.Response, key: sealed.Key, nonce: str) -> bool:
    """Decrypt the body of a response while it is read. Returns `False` if the body is not encrypted."""
    opener = sealed.Opener(key, sealed.label(nonce, response.status_code))
    if sealed.EMPTY_HEADER in response.headers and sealed.cannot_have_body(
        response.request.method, response.status_code
    ):
        token = response.headers[sealed.EMPTY_HEADER].encode()
        return not any(sealed.open_sync(iter([token, b"\n"]), opener))
    if sealed.HEADER not in response.headers:
        return False
    if hasattr(response, "_content"):
        # An event hook has read the body. httpx has no public way to replace it.
        response._content = b"".join(sealed.open_sync(iter([response.content]), opener))
        vars(response).pop("_text", None)
    else:
        response.stream = _OpenedStream(response.stream, opener)
    return True


@dataclass(frozen=True)
class _Session:
    """A symmetric key that was exchanged with a receiver."""

    key: _native.SymmetricKey
    uuid: str
    version: int


class EncryptedFiber(_Signed):
    """Fiber's protocol with encryption, as in `fiber.encrypted`.

    The first request exchanges a symmetric key with the receiver. If the receiver has lost the key, the next request
    exchanges a new one and is sent again.

    Receivers that run Mycelium speak version 2 of the protocol: they prove their hotkey, and encrypt their responses
    too. `min_version=2` refuses all others.

    A failed exchange raises `AuthError` or `httpx.HTTPError`. Each of its two answers must be uncompressed, have at
    most 16 KiB, and be complete within the client's read timeout.

    Receivers other than a `Verifier` get a JSON object with the additional field `nonce`, as they would from Fiber.
    """

    def __init__(
        self,
        keypair: KeypairLike | Wallet,
        receiver: str,
        min_version: int = 1,
        *,
        deadline: float | None = None,
        max_response_bytes: int | None = None,
    ) -> None:
        """The other arguments are the same as for `Btauth`. `deadline` includes the key exchange."""
        super().__init__(keypair, receiver, deadline=deadline, max_response_bytes=max_response_bytes)
        if min_version not in (1, 2):
            raise ArgumentError(f"min_version: `{min_version}` is neither 1 nor 2")
        self._min_version = min_version
        self._lock = threading.Lock()
        self._sessions: dict[str, _Session] = {}
        """Symmetric key for each origin."""

    def _needs_body(self, request: httpx.Request, response: httpx.Response) -> bool:
        return _is_exchange(request) or _is_short_refusal(response)

    def auth_flow(self, request: httpx.Request) -> Generator[httpx.Request, httpx.Response, None]:
        """Exchange a key if necessary, and encrypt and sign a request."""
        origin = str(request.url.copy_with(raw_path=b"/"))
        with self._lock:
            known = self._sessions.get(origin)
        session = known or (yield from self._exchange_key(request))
        encrypted = self._encrypt(request, session)
        response = yield encrypted
        if known and _needs_new_key(response):
            session = yield from self._exchange_key(request)
            encrypted = self._encrypt(request, session)
            response = yield encrypted
        if _may_be_refusal(response) or _envelope.LOST_KEY_HEADER in response.headers:
            # The route may have run, so only the next request gets a new key.
            with self._lock:
                self._sessions.pop(origin, None)
        is_sealed = open_response(response, session.key, encrypted.headers[NONCE])
        if not is_sealed and self._min_version > 1 and response.is_success:
            raise _refused(response, "response", "the response is not encrypted")

    def _exchange_key(self, request: httpx.Request) -> Generator[httpx.Request, httpx.Response, _Session]:
        timeout = {"timeout": request.extensions.get("timeout", {})}
        origin = request.url.copy_with(raw_path=b"/")
        # The receiver's middleware may require the client's headers, such as an API key.
        headers = httpx.Headers(
            [pair for pair in request.headers.raw if not pair[0].decode("latin-1").lower().startswith(_BODY_HEADERS)]
        )
        url = origin.join(PUBLIC_ENCRYPTION_KEY_ENDPOINT)
        response = yield httpx.Request("GET", url, headers=headers, extensions=timeout)
        _check(response, "request for the public key")
        key, uuid, body = _exchange.offer_key(response, self._receiver)
        # `offer_key` has verified the signature.
        version = 2 if _exchange.key_answer(response).get("signature") else 1
        if version < self._min_version:
            raise _refused(response, "version", "the receiver speaks version 1 of the protocol, without a proof")
        headers.update({"Content-Type": "application/json"} | self._headers(uuid, _native.new_nonce()))
        url = origin.join(EXCHANGE_SYMMETRIC_KEY_ENDPOINT)
        response = yield httpx.Request("POST", url, headers=headers, content=body, extensions=timeout)
        _check(response, "exchange of a symmetric key")
        session = _Session(key, uuid, version)
        with self._lock:
            self._sessions[str(origin)] = session
        return session

    def _encrypt(self, request: httpx.Request, session: _Session) -> httpx.Request:
        headers = httpx.Headers(request.headers)
        nonce = _native.new_nonce()
        token = b""
        headers.pop("Transfer-Encoding", None)
        if request.content:
            token = session.key.encrypt(_envelope.add_field(request.content, nonce))
            headers.pop("Content-Length", None)
            if "Content-Type" in headers:
                headers[_envelope.TYPE_HEADER] = headers["Content-Type"]
            headers["Content-Type"] = "application/octet-stream"
        content_type = _envelope.content_type(headers.raw)
        headers.update(self._headers(session.uuid, _envelope.bind(nonce, token, content_type)))
        return httpx.Request(
            request.method, request.url, headers=headers, content=token, extensions=dict(request.extensions)
        )

    def _headers(self, uuid: str, nonce: str) -> dict[str, str]:
        return dict(_native.encrypted_headers(self._keypair, self._sender, self._receiver, nonce, uuid))


def _is_exchange(request: httpx.Request) -> bool:
    return request.url.path in (f"/{PUBLIC_ENCRYPTION_KEY_ENDPOINT}", f"/{EXCHANGE_SYMMETRIC_KEY_ENDPOINT}")


def _may_be_refusal(response: httpx.Response) -> bool:
    return response.status_code in _KEY_REFUSED and sealed.HEADER not in response.headers


def _is_short_refusal(response: httpx.Response) -> bool:
    """Whether the body may say that the receiver has restarted. Any other body is left to the caller."""
    length = response.headers.get("Content-Length", "")
    is_short = length.isdecimal() and len(length) < 10 and int(length) <= _exchange.ANSWER_BYTES_MAX
    is_plain = "Transfer-Encoding" not in response.headers and not is_compressed(response.headers)
    return _may_be_refusal(response) and is_short and is_plain


def _skip_body(response: httpx.Response) -> None:
    """Keep httpx from reading a body of any size before the next request. It has no public way to skip one."""
    vars(response).setdefault("_content", b"")


def _needs_new_key(response: httpx.Response) -> bool:
    """Whether the receiver has refused a request because it has restarted."""
    if _envelope.LOST_KEY_HEADER in response.headers:
        return response.is_client_error
    return _is_short_refusal(response) and any(text in response.content for text in _RESTART_TEXTS)


def with_nonce(body: bytes) -> bytes:
    """Add a nonce to a JSON object, as Fiber does. A recorded body can then not be sent again."""
    return _envelope.add_field(body, _native.new_nonce())


def _check(response: httpx.Response, task: str) -> None:
    if not response.is_success:
        # `response.text` would use any codec that the peer names.
        text = response.content[:200].decode(errors="replace")
        raise _refused(response, "key_exchange", f"it refused the {task}: status {response.status_code}: {text}")


def _refused(response: httpx.Response, reason: str, cause: str) -> AuthError:
    error = AuthError(f"no encrypted connection to {response.url.host}: {cause}")
    error.reason = reason
    error.status = response.status_code
    return error
