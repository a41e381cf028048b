"""The two ways to wait for a native call, so that the logic around the calls is written once.

That logic is a coroutine which awaits a `Wait` function. With `aio._suspend`, it runs in an event loop. With `block`,
it never suspends, and `finish` runs it in the calling thread.
"""

from collections.abc import Awaitable, Coroutine
from typing import Any, Protocol, TypeVar, cast

from mycelium._native import Call

_Result = TypeVar("_Result")


class Wait(Protocol):
    """Waits for a call, and returns its result."""

    def __call__(self, call: Call[_Result], /) -> Awaitable[_Result]: ...


async def block(call: Call[_Result]) -> _Result:
    """Wait for a call by blocking the thread."""
    return call.wait()


def finish(coroutine: Coroutine[Any, Any, _Result]) -> _Result:
    """Run a coroutine that only waits with `block`."""
    try:
        coroutine.send(None)
    except StopIteration as done:
        return cast("_Result", done.value)
    raise RuntimeError("internal error: a blocking call has suspended")
