"""The miner, with a fault that the variable FAULT selects. Its server ends when the file /tmp/stop appears."""

import argparse
import asyncio
import itertools
import os
import threading
import time
from collections.abc import Awaitable, Callable
from pathlib import Path

from miner import Miner
from protocol import Square, configure, log

SLOW_S = 9
REQUESTS = itertools.count()


class FaultyMiner(Miner):
    """`slow` needs most of a validator's timeout. `errors` fails each request, and `flaky` two of three.

    A hotkey as the fault fails the requests of that validator.
    """

    async def forward(self, synapse: Square) -> Square:
        """Solve a task, if the fault allows it."""
        log("asked")
        fault = os.environ.get("FAULT")
        if fault in ("errors", synapse.dendrite.hotkey) or (fault == "flaky" and next(REQUESTS) % 3):
            message = "the model is not loaded"
            raise RuntimeError(message)
        if fault == "slow":
            await asyncio.sleep(SLOW_S)
        return await super().forward(synapse)

    def end_server(self) -> None:
        """End the server on request. The process lives on."""
        while not Path("/tmp/stop").exists():  # noqa: S108 - the container has only this program
            time.sleep(0.2)
        self.axon.stop()


async def break_off(scope: dict[str, object], _receive: object, send: Callable[[object], Awaitable[None]]) -> None:
    """Respond with status 200, and stop in the middle of the body."""
    if scope["type"] == "http":
        await send({"type": "http.response.start", "status": 200})
        await send({"type": "http.response.body", "body": b"{", "more_body": True})


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.set_defaults(commitment="square/1")
    miner = FaultyMiner(configure(parser))
    if os.environ.get("FAULT") == "outdated":
        # The validators have changed their Synapse.
        miner.axon.forward_class_types.clear()
    if os.environ.get("FAULT") == "truncated":
        miner.axon.fast_config.app = break_off
    threading.Thread(target=miner.end_server, daemon=True).start()
    miner.run()
