"""Lets asyncio tasks wait for native calls, without a thread."""

import asyncio
import contextvars
import itertools
import os
import weakref
from typing import TypeVar

from mycelium._native import Call, Inbox

_Result = TypeVar("_Result")


class Waiters:
    """The tasks of one event loop that wait for calls. The loop owns this object, and releases it when it is closed."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._inbox = Inbox()
        self._numbers = itertools.count()
        self._futures: dict[int, asyncio.Future[None]] = {}
        # The reader would otherwise keep the first caller's context alive.
        contextvars.Context().run(loop.add_reader, self._inbox.fileno(), self._wake)

    async def wait(self, call: Call[_Result], is_queued: bool) -> _Result:
        """Run a call. Cancelling the task cancels it. Only a few queued calls run at the same time."""
        number = next(self._numbers)
        self._futures[number] = ended = asyncio.get_running_loop().create_future()
        try:
            call.start(self._inbox, number, is_queued)
            await ended
            return call.result()
        finally:
            del self._futures[number]
            call.close()

    def _wake(self) -> None:
        for number in self._inbox.take():
            ended = self._futures.get(number)
            if ended is not None and not ended.done():
                ended.set_result(None)


# The values are weak too, because their futures refer to the loop.
_of_loops: weakref.WeakKeyDictionary[asyncio.AbstractEventLoop, weakref.ref[Waiters]] = weakref.WeakKeyDictionary()
# A forked process must not share a socket with its parent.
os.register_at_fork(after_in_child=_of_loops.clear)


def of_running_loop() -> Waiters:
    """Return the waiters of the event loop that runs in this thread."""
    loop = asyncio.get_running_loop()
    known = _of_loops.get(loop)
    waiters = None if known is None else known()
    if waiters is None:
        waiters = Waiters(loop)
        _of_loops[loop] = weakref.ref(waiters)
    return waiters
