"""Leads connections to the public endpoint of `finney` to the sidecar's relay.

Only the functions that open a WebSocket get the other URL. The program still sees the name and the URL that it chose,
because some programs check their callers only on `finney`.
"""

from __future__ import annotations

import functools
import os
import re
from typing import Any

from mycelium_hook import sidecar, wallet

_URL = re.compile(r"wss://entrypoint-finney\.opentensor\.ai(:443)?/?", re.IGNORECASE)
# Genesis hash. A program on the test network that names `finney` wants data of the main network.
_TEST_NETWORK = "0x8f9cf856bf558a14440e75569c9e58594757048d7b3a84b5d25f6bd978263105"


def patch(owner: Any, name: str, parameter: str) -> None:
    """Wrap a function of a module or class. Its first parameter, after `self`, is a URL."""
    # A Network with endpoints of its own has no relay by default.
    target = wallet.RELAY or os.environ.get("MYCELIUM_FINNEY_ENDPOINT")
    # A release without the function can still sign.
    connect = getattr(owner, name, None)
    if wallet.IS_STRICT or not target or connect is None:
        return
    position = 1 if isinstance(owner, type) else 0

    @functools.wraps(connect)
    def connect_to_relay(*args: Any, **kwargs: Any) -> Any:
        url = args[position] if len(args) > position else kwargs.get(parameter)
        if not _URL.fullmatch(str(url)) or _genesis_hash() == _TEST_NETWORK:
            return connect(*args, **kwargs)
        kwargs.pop(parameter, None)
        if target.startswith("ws://"):
            # The library websockets refuses TLS settings for such a URL.
            kwargs.pop("ssl", None)
        return connect(*args[:position], target, *args[position + 1 :], **kwargs)

    setattr(owner, name, connect_to_relay)


@functools.cache
def _genesis_hash() -> str:
    try:
        return sidecar.genesis_hash()
    except sidecar.RefusalError as error:
        raise ConnectionError(str(error)) from None
