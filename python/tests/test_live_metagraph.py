"""A metagraph that stays current."""

import multiprocessing
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest

from mycelium.connection import SubstrateInterface, get_substrate
from mycelium.errors import ArgumentError, SubnetNotFoundError
from mycelium.metagraph import LiveMetagraph, Metagraph
from processes import ALICE, NETUID, Devchain, until


def test_metagraph_stays_current_and_outlives_an_outage(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    with Devchain(tmp_path) as chain:
        before = set(threading.enumerate())
        substrate = get_substrate(subtensor_address=chain.url, timeout=3)
        with closing(LiveMetagraph(substrate, NETUID, interval=0.1)) as live:
            (thread,) = set(threading.enumerate()) - before
            first = live.current
            assert type(first) is Metagraph
            until("a later block", lambda: live.current.block > first.block or None)

            chain.stop()
            until("a failed read", lambda: "cannot read the metagraph" in caplog.text or None)
            last = live.current
            assert live.by_hotkey(ALICE) is not None
            chain.start()
            until("a read after the outage", lambda: live.current is not last or None)
        until("the end of the thread", lambda: not thread.is_alive() or None)


def test_start_waits_for_the_end_of_an_outage(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    with Devchain(tmp_path) as chain, ThreadPoolExecutor(1) as pool:
        chain.stop()
        substrate = SubstrateInterface(chain.url, connect=False, timeout=1)
        starting = pool.submit(LiveMetagraph, substrate, NETUID, interval=0.1)
        until("a failed read", lambda: "cannot read the metagraph" in caplog.text or starting.done() or None)
        chain.start()
        with closing(starting.result()) as live:
            assert live.by_hotkey(ALICE) is not None


def test_wrong_arguments_raise_at_the_start(chain: Devchain) -> None:
    substrate = get_substrate(subtensor_address=chain.url)
    with pytest.raises(ArgumentError, match="interval: `0` is invalid"):
        LiveMetagraph(substrate, NETUID, interval=0)
    with pytest.raises(SubnetNotFoundError, match="no subnet 99"):
        LiveMetagraph(substrate, 99)


def test_metagraph_stays_current_in_a_forked_worker(chain: Devchain) -> None:
    with closing(LiveMetagraph(get_substrate(subtensor_address=chain.url), NETUID, interval=0.1)) as live:

        def work() -> None:
            first = live.current.block
            until("a later block", lambda: live.current.block > first or None)

        worker = multiprocessing.get_context("fork").Process(target=work)
        worker.start()
        worker.join()
        assert worker.exitcode == 0
