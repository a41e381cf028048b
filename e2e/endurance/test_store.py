"""Writes and restarts leave nothing behind in the store's processes and clients."""

import contextlib

import pytest

from group import PREFIX, ROUTES
from mycelium.store import Store
from repetition import MARGINS, TIMEOUT_S

KEY = f"{PREFIX}value"
ENTRIES_PER_SNAPSHOT = 4096
# A validator accepts this many connections from one hotkey.
CONNECTIONS_MAX = 4


def test_log_and_history_stop_growing(group, repeat):
    stores = [Store(group.address(route), timeout=TIMEOUT_S) for route in ROUTES]

    def write(number):
        # The values add up to ten files of the log, and to twenty times the room for history.
        value = f"{number:02048}".encode()
        stores[number % len(stores)].put(f"{KEY}/{number % len(stores)}", value)
        assert next(changes).value == value

    # At the end, the log can hold up to 5,120 of these values, in three files.
    margins = group.write_margins()
    margins[group.validator.name, "memory_kib"] = 16 * 1024
    margins[group.validator.name, "files_kib"] = (4 + 2 * 8) * 1024
    with stores[ROUTES.index("miner")].watch(prefix=f"{KEY}/", deadline=3600) as changes:
        repeat(write, group.meters(), times=10 * ENTRIES_PER_SNAPSHOT, margins=margins)


@pytest.mark.parametrize("restarted", ["validator-1", "connect"])
def test_clients_and_watches_continue_after_restarts(group, repeat, restarted):
    stores = [Store(group.address(route), timeout=TIMEOUT_S) for route in ROUTES]

    def restart(number):
        if restarted == "connect":
            group.restart_connect()
        else:
            group.validator.stop()
            group.validator.start()
        value = f"{number:09}".encode()
        stores[0].put(KEY, value)
        assert [store.get(KEY) for store in stores] == [value] * len(stores)
        assert [next(watch).value for watch in watches] == [value] * len(stores)

    times = 10 * CONNECTIONS_MAX
    # The fixture remembers each process that it has started, in about 70 objects.
    margins = {("test", "python_objects"): MARGINS["python_objects"] + 70 * times}
    with contextlib.ExitStack() as stack:
        watches = [stack.enter_context(store.watch(KEY, deadline=3600)) for store in stores]
        repeat(restart, group.meters(without=restarted), times=times, short=5, margins=margins)
