"""Refuses an extrinsic of the hotkey that is about to reach the node without `submit_extrinsic`.

The node would reject its signature, and the sidecar would count nothing. The hook does not pass such a request to the
sidecar: its caller expects the node's subscription, or searches blocks for the hash of its own bytes.
"""

from __future__ import annotations

import functools
from collections.abc import Callable
from typing import Any

from mycelium_hook import encoded, sidecar

# Makes the library's exception.
ErrorFactory = Callable[[sidecar.RefusalError], Exception]

_SUBMISSIONS = (
    "author_submitAndWatchExtrinsic",
    "author_submitExtrinsic",
    "transactionWatch_v1_submitAndWatch",
    "transaction_v1_broadcast",
)


def patch_substrate_interface(interface: Any, error: ErrorFactory) -> None:
    """Wrap the method that sends each request."""
    request = interface.rpc_request

    @functools.wraps(request)
    def rpc_request(self: Any, method: str, params: Any, *args: Any, **kwargs: Any) -> Any:
        _check(method, params, error)
        return request(self, method, params, *args, **kwargs)

    interface.rpc_request = rpc_request


def patch_async_substrate_interface(interface: Any, error: ErrorFactory) -> None:
    """Wrap the method that builds each request. Subscriptions do not use `rpc_request`."""
    make = interface.make_payload

    @functools.wraps(make)
    def make_payload(id_: str, method: str, params: Any, *args: Any, **kwargs: Any) -> Any:
        _check(method, params, error)
        return make(id_, method, params, *args, **kwargs)

    interface.make_payload = staticmethod(make_payload)


def patch_bittensor_11(session: Any, error: ErrorFactory) -> None:
    """Wrap the methods that send requests. A subscription starts with a request."""
    send, send_batch = session.request, session.request_batch

    @functools.wraps(send)
    async def request(self: Any, method: str, params: Any = None, *args: Any, **kwargs: Any) -> Any:
        _check(method, params, error)
        return await send(self, method, params, *args, **kwargs)

    @functools.wraps(send_batch)
    async def request_batch(self: Any, requests: Any, *args: Any, **kwargs: Any) -> Any:
        requests = list(requests)
        for method, params in requests:
            _check(method, params, error)
        return await send_batch(self, requests, *args, **kwargs)

    session.request = request
    session.request_batch = request_batch


def patch_turbobt(substrate: Any, error: ErrorFactory) -> None:
    """Wrap the method that sends each request."""
    send = substrate.rpc

    @functools.wraps(send)
    async def rpc(self: Any, method: str, params: Any) -> Any:
        _check(method, params, error)
        return await send(self, method, params)

    substrate.rpc = rpc


def _check(method: str, params: Any, error: ErrorFactory) -> None:
    if method not in _SUBMISSIONS or not params:
        return
    values = params.values() if isinstance(params, dict) else params
    if any(encoded.is_from_hotkey(value) for value in values):
        detail = (
            f"`{method}` would send an extrinsic of the hotkey without the sidecar: submit it with the library's "
            "`submit_extrinsic`, upgrade Mycelium, or use the wallet mode `Mounted`"
        )
        raise error(sidecar.refuse("DirectSubmission", detail))
