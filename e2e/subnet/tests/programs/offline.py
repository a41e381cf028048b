"""Stops each lookup of a host name, so that a test which names a public endpoint cannot reach it."""

import sys
from typing import Any

# Names that the process has tried to look up.
blocked: list[str] = []


def _check(event: str, arguments: tuple[Any, ...]) -> None:
    if event == "socket.getaddrinfo" and not str(arguments[0]).startswith("127."):
        blocked.append(arguments[0])
        raise RuntimeError(f"tests do not connect to {arguments[0]}")


sys.addaudithook(_check)
