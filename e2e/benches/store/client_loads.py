"""Runs one load with one asyncio client, and prints `ready` and then the process's CPU time in milliseconds.

Usage: `client_loads.py CLIENT LOAD URL REVISION`. The two clients are installed in different environments.
"""

import asyncio
import importlib
import sys
import time
from collections.abc import AsyncIterator
from typing import Any

EVENTS = 1000
CONCURRENT_CALLS = 256
BURSTS = 5


async def main(client: str, load: str, url: str, revision: str) -> None:
    """The load `calls` sends bursts of puts and gets. The others read the changes after `revision`."""
    store: Any
    if client == "aetcd":
        host, _, port = url.removeprefix("http://").rpartition(":")
        store = importlib.import_module("aetcd").Client(host, port)
    else:
        store = importlib.import_module("mycelium.aio").Store(url)
    await store.get(b"start")
    print("ready", flush=True)

    started = time.process_time()
    if load == "calls":
        keys = [b"key/%d" % number for number in range(CONCURRENT_CALLS)]
        for _ in range(BURSTS):
            await asyncio.gather(*(store.put(key, bytes(256)) for key in keys))
            await asyncio.gather(*(store.get(key) for key in keys))
    else:
        events: AsyncIterator[object]
        if client == "aetcd":
            events = aiter(await store.watch(b"watched", start_revision=int(revision) + 1))
        else:
            events = store.watch(b"watched", after=int(revision))
        for _ in range(EVENTS):
            await anext(events)
    print((time.process_time() - started) * 1e3, flush=True)


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
