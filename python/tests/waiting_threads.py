"""A program that exits while its daemon threads wait in every kind of native call.

Arguments: exit code, seconds that the finalization takes, address of a chain, of a silent endpoint and of a closed
port, socket of a sidecar, address of a store, and address of a chain for weights.
"""

import asyncio
import atexit
import contextlib
import os
import sys
import threading
import time
from collections import deque
from collections.abc import Callable
from types import ModuleType
from typing import Any


def join_worker() -> None:
    """Runs after the exit function of the package, because it is registered before the import."""
    stop.set()
    worker.join()


atexit.register(join_worker)

from mycelium import Keypair, SubstrateInterface, aio, set_weights  # noqa: E402
from mycelium.errors import MyceliumError  # noqa: E402
from mycelium.sidecar import Sidecar  # noqa: E402
from mycelium.store import Store  # noqa: E402
from mycelium.validator.client import ValidatorClient  # noqa: E402

code, seconds, chain, silent, closed, socket, address, own_chain = sys.argv[1:]
store = Store(address, timeout=120)
stop, submitting = threading.Event(), threading.Event()


class Finalization:
    """Makes a call during the finalization, and keeps the process there so that the other threads wake up."""

    def __del__(self) -> None:
        time.sleep(float(seconds))
        store.put("finalized", code)
        os.write(1, b"finalized" if sys.is_finalizing() else b"too early")


class SlowKeypair(Keypair):
    """Releases the GIL during each signature, as a key in a device does."""

    def sign(self, data: bytes | str) -> bytes:
        """Sign after a pause."""
        time.sleep(0.02)
        return super().sign(data)


def report(step: str) -> None:
    if step == "checking":
        submitting.set()
    time.sleep(0.02)


def submit() -> None:
    set_weights(SlowKeypair.create_from_uri("//Alice"), netuid=1, weights={2: 1}, url=own_chain, progress=report)


def start(function: Callable[..., object], *arguments: object) -> threading.Thread:
    thread = threading.Thread(target=function, args=arguments, daemon=True)
    thread.start()
    return thread


def repeat(call: Callable[[], object]) -> None:
    while True:
        with contextlib.suppress(MyceliumError):
            call()
        time.sleep(0.01)


def validate(url: str, until: threading.Event | None) -> None:
    ValidatorClient(Keypair.create_from_uri("//Alice"), 1, url).run(lambda _: None, until)


async def consume(iterator: Any) -> None:  # noqa: ANN401
    async for _ in iterator:
        pass


async def keep_reading(client):
    while True:
        await client.get("any")


async def wait_with_asyncio() -> None:
    await asyncio.gather(
        consume(aio.connect(silent).follow_blocks()),
        consume(aio.Store(address, timeout=120).watch("never")),
        aio.connect(silent, timeout=600).get_block_number(),
        keep_reading(aio.Store(address, timeout=120)),
    )


worker = start(validate, chain, stop)
start(validate, chain, None)
start(deque, SubstrateInterface(chain, timeout=120).follow_blocks(), 0)
start(deque, Sidecar(socket).watch(), 0)
start(deque, store.watch("never"), 0)
start(SubstrateInterface(silent, connect=False, timeout=600).get_block_number)
start(repeat, SubstrateInterface(chain).get_block_number)
# These threads raise errors, and the first one also logs from a thread of the native module.
start(repeat, SubstrateInterface(closed, connect=False, timeout=0.08).get_block_number)
start(repeat, lambda: Store(closed.replace("ws:", "http:"), timeout=0.01).get("key"))
start(repeat, Sidecar(f"{socket}.missing").status)
# One of them waits for its turn.
start(repeat, submit)
start(repeat, submit)
start(asyncio.run, wait_with_asyncio())
store.lease(1).__enter__()
while aio.open_calls() < 4:
    time.sleep(0.01)
submitting.wait()

# The frames of the threads keep the globals of this module alive, but not those of another one.
vars(sys.modules.setdefault("finalization", ModuleType("finalization")))["object"] = Finalization()
sys.exit(int(code))
