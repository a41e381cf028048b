"""Requests to the sidecar, and how long they wait for a sidecar that is down.

A request uses a connection that no other thread or process uses at the same time. Each new connection is checked
first: a sidecar can come back with another hotkey, and must then sign nothing for this program.
"""

from __future__ import annotations

import binascii
import json
import os
import platform
import socket
import time
import uuid
from dataclasses import dataclass, field
from typing import Any

from mycelium_hook import reports, wallet
from mycelium_hook.connection import Connection

# Time for which a signature waits for a sidecar that is down or does not respond. It blocks the program's event loop.
SIGN_WAIT_S = 5.0
# Time for which a call waits for a sidecar that is down. Kubernetes restarts a container after at most five minutes.
CALL_WAIT_S = 330.0
# Time for which the first use of a missing wallet or of `finney` waits. It covers one restart of the sidecar.
_SETUP_WAIT_S = 30.0
# The sidecar responds to a call after at most 25 minutes.
_CALL_TIMEOUT_S = 26 * 60.0
_RETRY_S = 0.1
# Reasons of a sidecar that is starting or stopping.
_TEMPORARY = {"Starting", "Closed"}
_MESSAGE_BYTES_MAX = 16 << 20
# Connections of a burst of threads are closed, because the sidecar limits their number.
_IDLE_MAX = 8
# The hook needs no metagraph, so its requests must not use the rate limit of the chain endpoint.
_STATUS = b"/v1/status?refresh=false"

_idle: list[Connection] = []
# Time before which signatures do not wait. Otherwise a query of 256 miners would wait 256 times.
_no_wait_before = 0.0
# The same for the balance, which is worth waiting for even just after the sidecar was down.
_no_balance_wait_before = 0.0


class RefusalError(Exception):
    """A message or call is not signed. `reason` is one word, such as the chain's name of the error."""

    def __init__(self, reason: str, detail: str) -> None:
        super().__init__(f"{reason}: {detail}")
        self.reason = reason
        self.detail = detail


class _DownError(Exception):
    """The sidecar was down for the whole time that a request waits."""


@dataclass(frozen=True)
class Call:
    """An encoded call. The sidecar submits it once, however often it is sent."""

    data: bytes
    name: str | None
    idempotency_key: str = field(default_factory=lambda: f"hook-{uuid.uuid4()}")


def sign(message: bytes) -> bytes:
    """Return the hotkey's signature of a message."""
    global _no_wait_before  # noqa: PLW0603
    if len(message) > _MESSAGE_BYTES_MAX:
        raise refuse("MessageTooLong", f"the sidecar signs messages of up to {_MESSAGE_BYTES_MAX} bytes: sign a hash")
    body = b'{"message":"%b"}' % binascii.b2a_base64(message, newline=False)
    wait_s = SIGN_WAIT_S if time.monotonic() >= _no_wait_before else 0.0
    try:
        return bytes.fromhex(_request_signature(body, wait_s)[2:])
    except _DownError as error:
        _no_wait_before = time.monotonic() + SIGN_WAIT_S
        raise refuse("SidecarDown", f"a message was not signed: {error}") from None


def _request_signature(body: bytes, wait_s: float) -> str:
    """Request a signature. A hash also waits until the sidecar has read the hotkey's balance for the first time."""
    global _no_balance_wait_before  # noqa: PLW0603
    deadline = time.monotonic() + (CALL_WAIT_S if time.monotonic() >= _no_balance_wait_before else 0.0)
    while True:
        try:
            return str(_request(b"/v1/wallet/sign", body, wait_s, SIGN_WAIT_S)["signature"])
        except RefusalError as error:
            if error.reason != "ChainNotChecked":
                raise
            if time.monotonic() >= deadline:
                _no_balance_wait_before = time.monotonic() + SIGN_WAIT_S
                raise refuse(error.reason, error.detail) from None
        time.sleep(_RETRY_S)


def submit(call: Call, wait: str, genesis_hash: str) -> dict[str, Any]:
    """Submit a call that the program has made for the chain with `genesis_hash`. Return the sidecar's submission."""
    body = {"call": binascii.b2a_base64(call.data, newline=False).decode(), "name": call.name, "wait": wait}
    body["idempotency_key"] = call.idempotency_key
    try:
        _check_chain(genesis_hash)
    except _DownError as error:
        raise refuse("SidecarDown", f"a call was not submitted: {error}") from None
    try:
        submission = _request(b"/v1/wallet/calls", json.dumps(body).encode(), CALL_WAIT_S, _CALL_TIMEOUT_S)
    except _DownError as error:
        detail = f"the result of a call is unknown: {error}, and then /v1/submissions/{call.idempotency_key}"
        raise refuse("SidecarDown", detail) from None
    if submission["state"] in ("failed", "unknown") and not submission["block_hash"]:
        raise RefusalError(submission["reason"], submission["detail"])
    return submission


def published_axon() -> str | None:
    """Return the address of the axon if the sidecar publishes it, or `None` if it does not or is down."""
    return _wallet_status("axon")


def claim_fallback(name: str) -> str | None:
    """Report a missing wallet. Return the name that falls back to the hotkey, which can be an earlier one."""
    body = json.dumps({"python": platform.python_version(), "missing_wallet": name}).encode()
    try:
        return _request(b"/v1/wallet/report", body, _SETUP_WAIT_S, SIGN_WAIT_S).get("fallback")
    except RefusalError:
        # The name is invalid.
        return None
    except _DownError as error:
        raise refuse("SidecarDown", f"the missing wallet `{name}` has no fallback: {error}") from None


def fallback() -> str | None:
    """Return the name that falls back to the hotkey, or `None` if there is none yet or the sidecar is down."""
    return _wallet_status("fallback")


def genesis_hash() -> str:
    """Return the genesis hash of the sidecar's chain."""
    try:
        return _wait_for_chain(_SETUP_WAIT_S)
    except _DownError as error:
        raise refuse("SidecarDown", f"the chain of the sidecar is unknown: {error}") from None


def _wallet_status(field: str) -> str | None:
    try:
        value: str | None = _request(_STATUS, None, SIGN_WAIT_S, SIGN_WAIT_S).get("wallet", {}).get(field)
    except _DownError:
        return None
    return value


def _wait_for_chain(wait_s: float) -> str:
    deadline = time.monotonic() + wait_s
    while not (own := _request(_STATUS, None, wait_s, SIGN_WAIT_S)["chain"]["genesis_hash"]):
        if time.monotonic() > deadline:
            raise refuse("ChainUnavailable", "the sidecar has not reached its chain: check its endpoints and its log")
        time.sleep(_RETRY_S)
    return str(own)


def _check_chain(genesis_hash: str) -> None:
    """Prevent that a call for a test network reaches the main network."""
    own = _wait_for_chain(CALL_WAIT_S)
    if own != genesis_hash:
        raise refuse(
            "OtherChain",
            f"the subnet's code is connected to the chain with the genesis hash {genesis_hash}, but the sidecar "
            f"submits to {own}: give both an endpoint of the same chain",
        )


def _request(path: bytes, body: bytes | None, wait_s: float, timeout_s: float) -> dict[str, Any]:
    """Send a request until the sidecar responds. `wait_s` counts from the first failure, but includes a timeout."""
    deadline = None
    while True:
        try:
            status, response = _exchange(path, body, timeout_s)
        except OSError as error:
            cause = error.strerror or str(error)
            if isinstance(error, socket.timeout):
                wait_s -= SIGN_WAIT_S
        else:
            if status < 300:
                return response
            if response.get("reason") not in _TEMPORARY:
                raise RefusalError(response.get("reason") or response["type"].rpartition(":")[2], response["detail"])
            cause = response["detail"]
        if deadline is None:
            deadline = time.monotonic() + wait_s
        if time.monotonic() >= deadline:
            raise _DownError(f"no response from the sidecar at `{wallet.SOCKET}` ({cause}): check its log")
        time.sleep(_RETRY_S)


def _exchange(path: bytes, body: bytes | None, timeout_s: float) -> tuple[int, dict[str, Any]]:
    try:
        connection = _idle.pop()
        answer = connection.request(path, body, timeout_s)
    except (IndexError, ConnectionError):
        # The sidecar closes idle connections. Each request can be repeated.
        connection = _connect()
        answer = connection.request(path, body, timeout_s)
    if len(_idle) < _IDLE_MAX:
        _idle.append(connection)
    else:
        connection.close()
    return answer


def _connect() -> Connection:
    connection = Connection(wallet.SOCKET, SIGN_WAIT_S)
    status, response = connection.request(_STATUS, None, SIGN_WAIT_S)
    if status == 200 and response["hotkey"] == wallet.ADDRESS:
        return connection
    connection.close()
    if status != 200:
        raise ConnectionError(response["detail"])
    raise refuse(
        "OtherHotkey",
        f"the container's wallet has the hotkey {wallet.ADDRESS}, and the sidecar at `{wallet.SOCKET}` has "
        f"{response['hotkey']}: restart the container, or correct MYCELIUM_SOCKET",
    )


def refuse(reason: str, detail: str) -> RefusalError:
    """Report a refusal that the sidecar has not counted."""
    error = RefusalError(reason, detail)
    reports.refusal(str(error))
    return error


def _close_connections_of_parent() -> None:
    while _idle:
        _idle.pop().close()


os.register_at_fork(after_in_child=_close_connections_of_parent)
