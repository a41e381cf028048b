"""The check notices a leak of each kind, also in the short form."""

import asyncio
import os
import threading
from contextlib import ExitStack
from functools import partial

import pytest

import usage
from repetition import GrowthError, Repeater


def test_leaks_are_reported(loop, tmp_path):
    kept = []
    end = threading.Event()

    async def leak_everything(number):
        stack.callback(os.close, os.open(os.devnull, os.O_RDONLY))
        threading.Thread(target=end.wait).start()
        stack.callback(asyncio.create_task(asyncio.Event().wait()).cancel)
        kept.append([b"x" * (1 << 20), [object() for _ in range(1000)]])
        (tmp_path / str(number)).write_bytes(bytes(10_000))

    meters = {"directory": partial(usage.of_directory, tmp_path)}
    with ExitStack() as stack:
        stack.callback(end.set)
        with pytest.raises(GrowthError) as growth:
            Repeater(loop, release_s=0)(leak_everything, meters, times=0)
    reported = {line.split()[1] for line in str(growth.value).splitlines()[1:]}
    assert reported == {"descriptors", "threads", "asyncio_tasks", "memory_kib", "python_objects", "files", "files_kib"}
