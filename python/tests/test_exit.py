"""The process ends with its own exit code, whatever its threads wait for. `TEST_EXITS` is the number of exits."""

import multiprocessing
import os
import socket as sockets
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

import mycelium_devchain
from mycelium import SubstrateInterface
from mycelium.store import Store
from processes import DEADLINE_S, Devchain, free_port
from stores import store_in_memory, wait_for_store

EXITS = int(os.environ.get("TEST_EXITS", "3"))


def test_exit_code_is_kept(
    chain: Devchain, devchain: mycelium_devchain.Devchain, socket: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("MYCELIUM_STATE_DIR", str(tmp_path / "records"))
    program = Path(__file__).with_name("waiting_threads.py")
    closed = f"ws://127.0.0.1:{free_port()}"
    with store_in_memory(tmp_path) as server, sockets.create_server(("127.0.0.1", 0)) as listener:
        store = Store(server.address)
        wait_for_store(store)
        addresses = [chain.url, f"ws://127.0.0.1:{listener.getsockname()[1]}", closed, str(socket), server.address]
        for number in range(EXITS):
            code, seconds = 3 + number % 100, 0 if number % 2 else 0.3
            command = [sys.executable, str(program), str(code), str(seconds), *addresses, devchain.url]
            done = subprocess.run(command, capture_output=True, text=True, timeout=DEADLINE_S, check=False)
            others = [line for line in done.stderr.splitlines() if "is repeated" not in line and "`ws://" not in line]
            assert (done.returncode, done.stdout, others) == (code, "finalized", []), f"exit {number}: {done.stderr}"
            assert store.get("finalized") == str(code).encode()


def read_in_a_thread(url: str) -> str:
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(SubstrateInterface(url).get_block_hash, 0).result()


def test_forked_child_has_not_exited(chain: Devchain) -> None:
    # Since Python 3.13, the child drops the exit functions of its parent.
    with multiprocessing.get_context("fork").Pool(1) as pool:
        assert pool.apply_async(read_in_a_thread, (chain.url,)).get(timeout=DEADLINE_S) == chain.genesis_hash
