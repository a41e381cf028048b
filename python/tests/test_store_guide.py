"""Runs the first example of `docs/store.md` with the sidecars of a validator and a miner."""

import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from mycelium.errors import StoreError
from mycelium.store import Delete, Put, Store
from processes import ALICE, CHARLIE, Devchain, SidecarProcess, free_port, network_config, until
from snippets import ANSWER, PUBLISH, SCORE
from stores import wait_for_store


def test_job_is_answered_scored_and_removed(chain: Devchain, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    peer = f"127.0.0.1:{free_port()}"
    group = {"cluster_id": "test", "bootstrap_member": ALICE, "bootstrapped": False, "voters": 3}
    network = network_config(chain.url) | {"group": group | {"members": [{"hotkey": ALICE, "address": peer}]}}
    for name in ("validator", "miner"):
        (tmp_path / name).mkdir()
    validator = SidecarProcess(tmp_path / "validator", network, peer)
    miner = SidecarProcess(tmp_path / "miner", network, hotkey="//Charlie", kind="miner")
    with validator, miner:
        for sidecar in (validator, miner):
            wait_for_store(Store(sidecar.folder / "store.sock"), "shared/any")
        monkeypatch.setenv("MYCELIUM_SOCKET", str(validator.socket))
        store = Store()
        with subprocess.Popen(
            [sys.executable, "-c", ANSWER], env=os.environ | {"MYCELIUM_SOCKET": str(miner.socket)}
        ) as program:
            try:
                # The miner finds the second job with its watch.
                for _ in range(2):
                    names: dict[str, Any] = {}
                    exec(PUBLISH, names)  # noqa: S102
                    until("an answer", lambda: store.range("miners/") or None)
                    exec(SCORE, names)  # noqa: S102
                    assert names["scores"] == {CHARLIE: 1.0}
                    assert store.range("miners/") == store.range("shared/") == []

                # While the miner is disconnected, a job ends, another one starts, and the history is compacted.
                store.put("shared/jobs/old", "1 2")
                until("an answer", lambda: store.range("miners/") or None)
                miner.stop()
                store.transaction(then=[Delete("shared/jobs/old"), Put("shared/jobs/new", "3 4")])
                first = store.put("shared/large", b"")
                for _ in range(40):
                    store.put("shared/large", os.urandom(1_000_000))
                with pytest.raises(StoreError, match="compacted"):
                    store.get("shared/large", revision=first)
                miner.start()
                expected = [f"miners/{CHARLIE}/answers/new".encode()]
                until("the new answer", lambda: [entry.key for entry in store.range("miners/")] == expected or None)
            finally:
                program.kill()
