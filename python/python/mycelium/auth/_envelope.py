"""The body of an encrypted request, which reaches the application byte for byte.

Fiber signs only the headers of an encrypted request. Its clients add the field `nonce` to the body, so that a receiver
can refuse a recorded one. `EncryptedFiber` extends this in two ways, which other receivers ignore:

- The signed nonce of the headers is `{nonce}_{hash}_sealed`. The hash covers the token and the content type, which has
  a header of its own. So any kind of body is valid with one request only.
- The added field is the first one of a JSON object, and has the same `{nonce}`. The receiver removes exactly these
  bytes. Other receivers keep the field. If the object has its own `nonce`, their JSON parsers use that later one.
"""

import hashlib
import json
import re
from collections.abc import Iterable

from mycelium.auth.sealed import SUFFIX
from mycelium.errors import AuthError

TYPE_HEADER = "mycelium-content-type"
"""Header with the content type of the decrypted body."""

LOST_KEY_HEADER = "mycelium-unknown-key"
"""Header of a response whose sender does not have the symmetric key. An error handler can replace the body."""

_BOUND_NONCE = re.compile(rf"(\d+_[A-Za-z0-9]+)_[0-9a-f]{{64}}{SUFFIX}")
_OBJECT_START = re.compile(rb"\s*\{")

# The end of an object that Fiber's client has encoded, and a length that is enough for it.
_FIBER_FIELD = re.compile(rb'(?:, |(?<=\{))"nonce": "\d{19}_[A-Za-z0-9]{10}"\}\Z')
_FIBER_FIELD_BYTES = 64


def add_field(body: bytes, nonce: str) -> bytes:
    """Insert the nonce into a JSON object. Other bodies stay as they are."""
    start = _OBJECT_START.match(body)
    if start is None:
        return body
    try:
        has_fields = bool(json.loads(body.decode()))
    except (ValueError, RecursionError):
        return body
    return b"".join([start[0], _field(nonce), b"," if has_fields else b"", memoryview(body)[start.end() :]])


def content_type(headers: Iterable[tuple[bytes, bytes]]) -> bytes:
    """Return the content type of the decrypted body. It is empty if there is none."""
    return dict(headers).get(TYPE_HEADER.encode(), b"")


def bind(nonce: str, token: bytes, content_type: bytes) -> str:
    """Return the nonce for the headers of a request with this body."""
    digest = hashlib.sha256(content_type + b"\n")
    digest.update(token)
    return f"{nonce}_{digest.hexdigest()}{SUFFIX}"


def bound_nonce(header: str) -> str | None:
    """Return the argument of `bind`, or `None` for the nonce of another client."""
    found = _BOUND_NONCE.fullmatch(header)
    return None if found is None else found[1]


def check(header: str, token: bytes, content_type: bytes) -> None:
    """Refuse a body that is not the one in the nonce of the headers."""
    nonce = bound_nonce(header)
    if nonce is not None and bind(nonce, token, content_type) != header:
        message = "the body or its content type was changed on its way: repeat the request"
        raise AuthError(message, reason="changed_request", status=401)


def remove_field(content: bytes, header: str) -> bytes:
    """Remove the nonce that a client has added to a decrypted body."""
    nonce = bound_nonce(header)
    if nonce is None:
        end = _FIBER_FIELD.search(content, max(len(content) - _FIBER_FIELD_BYTES, 0))
        return content if end is None else content[: end.start()] + b"}"
    start, field = _OBJECT_START.match(content), _field(nonce)
    if start is None or not content.startswith(field, start.end()):
        return content
    return start[0] + content[start.end() + len(field) :].removeprefix(b",")


def _field(nonce: str) -> bytes:
    return f'"nonce":"{nonce}"'.encode()
