"""Each file of tests gets its own processes."""

import asyncio
import gc
import sys
import tempfile
from pathlib import Path

import pytest

from group import Group
from pods import Pods
from repetition import Repeater


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item):
    """Show the end of each log below a failed test."""
    report = yield
    if report.failed:
        for name in ("group", "pods"):
            if name in item.funcargs:
                report.sections.append(("logs", item.funcargs[name].recent_logs()))
    return report


@pytest.fixture(scope="session", autouse=True)
def _measurable():
    if sys.platform != "linux":
        pytest.skip("the endurance tests read /proc, which only Linux has")
    # Each sample collects the garbage, which is much faster without the objects of pytest and the imports.
    gc.freeze()


@pytest.fixture
def loop():
    loop = asyncio.new_event_loop()
    yield loop
    loop.run_until_complete(loop.shutdown_asyncgens())
    loop.close()


@pytest.fixture
def repeat(loop):
    return Repeater(loop)


@pytest.fixture(scope="module")
def group():
    with Group(validators=1) as group:
        yield group


@pytest.fixture(scope="module")
def pods():
    # The directories of pytest are too long for the path of a socket.
    with tempfile.TemporaryDirectory() as directory, Pods(Path(directory)) as pods:
        yield pods
