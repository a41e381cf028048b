"""Repeats an operation, and checks that no process holds more at the end than after the first tenth."""

import asyncio
import inspect
import os
import time
from collections.abc import Callable, Mapping
from functools import partial

import usage
from usage import Meter

# The share of the full repetitions to run. With 0, each test runs its short form.
PERCENT = float(os.environ.get("TEST_ENDURANCE_PERCENT", "0"))
# Repetitions of an operation that has no limit and is cheap.
UNLIMITED = 20_000
# Timeout of a single operation. A busy machine can delay it, and these tests do not measure speed.
TIMEOUT_S = 60

# Allowed growth of each resource. Resources that are not listed, such as watches, may not grow at all.
MARGINS = {
    # A connection that is opened on first use, or that a pool keeps.
    "descriptors": 2,
    "tasks": 2,
    # Pools start another thread when two jobs overlap.
    "threads": 3,
    # Allocators keep freed memory. Over 18,000 repetitions, this margin is 117 bytes for each.
    "memory_kib": 2048,
    # Python's free lists and caches.
    "python_objects": 2000,
    # A file that is about to replace another one.
    "files": 1,
    "files_kib": 64,
}

# Repetitions in the short form, unless a test has its own number.
_SHORT = 30
# Time in which the processes must release everything. Tokio ends an idle thread after 10 seconds.
_RELEASE_S = 30.0
_POLL_S = 0.05
# The baseline is the lowest of several samples, so that it excludes whatever is just being closed.
_BASELINE_SAMPLES = 3

# Amounts by process and resource.
Sample = dict[tuple[str, str], int]


def repetitions(times: int, short: int = _SHORT) -> int:
    """How often this run repeats an operation that the long form repeats `times` times."""
    return max(short, round(times * PERCENT / 100))


class GrowthError(AssertionError):
    """A process holds more than after the first tenth of the repetitions."""


class Repeater:
    """Runs operations in this process, and measures it along with other processes."""

    def __init__(self, loop: asyncio.AbstractEventLoop, release_s: float = _RELEASE_S) -> None:
        self._loop = loop
        self._release_s = release_s

    def __call__(
        self,
        operation: Callable[[int], object],
        meters: Mapping[str, Meter],
        *,
        times: int,
        short: int = _SHORT,
        margins: Mapping[tuple[str, str], int] | None = None,
    ) -> None:
        """Repeat an operation, check for growth, and then check that the operation still works.

        Args:
            operation: A function or a coroutine function. It gets the number of the repetition, and checks its result.
            meters: The other processes, by name.
            times: Repetitions in the long form.
            short: Repetitions in the short form. A leak of one task in each must exceed the margin.
            margins: Replaces `MARGINS` for a process and a resource, if a bounded buffer fills after the first tenth.

        """
        meters = {"test": partial(usage.of_this_process, self._loop), **meters}
        count = repetitions(times, short)
        tenth = max(1, count // 10)
        started = time.monotonic()

        self._run(operation, range(tenth))
        samples = [self._sample(meters) for _ in range(_BASELINE_SAMPLES)]
        baseline = {key: min(sample[key] for sample in samples) for key in samples[0]}
        allowed = {key: MARGINS.get(key[1], 0) for key in baseline} | dict(margins or {})

        self._run(operation, range(tenth, count))
        deadline = time.monotonic() + self._release_s
        while True:
            last = self._sample(meters)
            grown = [key for key in baseline if last[key] > baseline[key] + allowed[key]]
            if not grown or time.monotonic() > deadline:
                break

        def describe(key: tuple[str, str]) -> str:
            return f"{key[0]}: {key[1]} went from {baseline[key]} to {last[key]}, with a margin of {allowed[key]}"

        if grown:
            raise GrowthError("\n".join([f"between repetitions {tenth} and {count}:", *map(describe, grown)]))
        self._run(operation, range(count, count + 1))
        print(f"{count} repetitions in {time.monotonic() - started:.1f} s")
        for key, amount in last.items():
            if amount > baseline[key]:
                print(describe(key))

    def _run(self, operation: Callable[[int], object], numbers: range) -> None:
        for number in numbers:
            try:
                result = operation(number)
                if inspect.iscoroutine(result):
                    self._loop.run_until_complete(result)
            except Exception as error:  # noqa: PERF203
                raise AssertionError(f"repetition {number} failed: {error!r}") from error

    def _sample(self, meters: Mapping[str, Meter]) -> Sample:
        # The event loop must run, because asyncio releases some objects in callbacks.
        self._loop.run_until_complete(asyncio.sleep(_POLL_S))
        return {(name, resource): amount for name, meter in meters.items() for resource, amount in meter().items()}
