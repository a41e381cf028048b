"""Forked children of a process that has used the package. `make test-long` sets `TEST_FORKS`."""

import multiprocessing
import os
import subprocess
import sys
from pathlib import Path

from mycelium import Keypair
from processes import DEADLINE_S

FORKS = int(os.environ.get("TEST_FORKS", "60"))


def test_children_that_set_weights_neither_crash_nor_hang(tmp_path: Path) -> None:
    command = [sys.executable, str(Path(__file__).with_name("forks.py")), str(FORKS)]
    variables = os.environ | {"HOME": str(tmp_path)}
    done = subprocess.run(command, env=variables, capture_output=True, text=True, check=False)
    assert done.stdout.split() == ["0"] * FORKS, done.stderr


def test_children_generate_different_secrets() -> None:
    Keypair.generate_mnemonic()
    phrases = set()
    for _ in range(2):
        with multiprocessing.get_context("fork").Pool(1) as pool:
            phrases.add(pool.apply_async(Keypair.generate_mnemonic).get(DEADLINE_S))
    assert len(phrases | {Keypair.generate_mnemonic()}) == 3


# As uWSGI does it: Python's functions for forks do not run.
FORK_IN_C = """
import ctypes, os
from mycelium import Keypair
from mycelium.validator.generate_nonce import generate_nonce

def secrets():
    return Keypair.generate_mnemonic(), generate_nonce().partition("_")[2]

secrets()
for _ in range(3):
    child = ctypes.PyDLL(None).fork()
    if child == 0:
        print(*secrets(), sep="\\n", flush=True)
        os._exit(0)
    os.waitpid(child, 0)
"""


def test_children_of_a_server_in_c_generate_different_secrets() -> None:
    done = subprocess.run([sys.executable, "-c", FORK_IN_C], capture_output=True, text=True, check=False)
    assert len(set(done.stdout.splitlines())) == 6, done
