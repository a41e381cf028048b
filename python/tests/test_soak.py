"""A validator and a miner run under the faults of the development chain. `TEST_SOAK_BLOCKS` is the number of blocks.

The test makes the blocks, and slows down while weights are due. So the result does not depend on the machine's speed.
"""

import contextlib
import itertools
import os
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Annotated, Any

import pytest
from fastapi import Depends, FastAPI
from fastapi.testclient import TestClient

from mycelium import Keypair, SubstrateInterface, auth
from mycelium.chain import metagraph
from mycelium.miner.server import synchronised
from mycelium.models import Metagraph
from mycelium.validator.client import ValidatorClient
from mycelium_devchain import Devchain, DevchainError
from processes import free_port, until

ALICE, CHARLIE, FERDIE = map(Keypair.create_from_uri, ("//Alice", "//Charlie", "//Ferdie"))
TEMPO = 30
# Storage key of `SubtensorModule.LastUpdate` of subnet 1.
LAST_UPDATE = "0x658faa385070e074c85bf6b568cf0555696e262a16e52255a69d8acd793541460100"

# Each fault has one tempo, in turn.
FAULTS: list[tuple[str, dict[str, Any]]] = [
    ("drop", {"times": 2}),
    ("truncate", {"methods": ["state_call"], "times": 2}),
    ("upgrade", {}),
    ("slow", {"delay_ms": 200, "times": 5}),
    ("pool_error", {"code": 1014, "times": 1}),
    ("restart", {}),
    ("reorg", {"blocks": 1, "every": 2}),
    ("prune", {"keep": 8}),
    ("finality_stall", {}),
    ("stall", {}),
    ("half_open", {"times": 2}),
    ("late_beacon", {}),
]
# A client that has met a limit stays slow for two minutes. So limits are rare, and only long runs have them.
LIMITS: list[tuple[str, dict[str, Any]]] = [("rate_limit", {"times": 2}), ("storage_limit", {"times": 2})]

BLOCKS = int(os.environ.get("TEST_SOAK_BLOCKS", TEMPO * len(FAULTS)))


class Subnet:
    """A chain with a full subnet, so that each registration removes a neuron."""

    def __init__(self, chain: Devchain, *, commit_reveal: bool) -> None:
        self.chain = chain
        self.commit_reveal = commit_reveal

    def make_blocks(self, count: int) -> None:
        """Make blocks without a request that a fault could break."""
        self.chain._control("POST", "/blocks", {"blocks": count})

    def read(self, request: Callable[[], Any]) -> Any:  # noqa: ANN401
        """Repeat a request of the test itself, which the faults hit too."""

        def attempt() -> tuple[Any] | None:
            try:
                return (request(),)
            except DevchainError:
                time.sleep(0.5)
                return None

        return until("a response of the chain", attempt)[0]

    @contextlib.contextmanager
    def fault(self, kind: str, fields: dict[str, Any]) -> Iterator[None]:
        """Start the next epoch under a fault. An outage ends before the `with` block, and other faults after it."""
        missing = TEMPO - self.chain.block % TEMPO
        if kind == "upgrade":
            self.chain._control("POST", "/upgrade")
        elif kind not in ("restart", "stall"):
            self.chain.inject(kind, **fields)
        self.make_blocks(missing)
        if kind == "restart":
            self.chain.stop()
            time.sleep(1.5)
            self.chain.start()
            # The chain has lost the two blocks that were not final.
            self.make_blocks(2)
        elif kind == "stall":
            with self.chain.fault(kind):
                time.sleep(1.5)
        yield
        self.chain.clear_faults()

    def has_weights(self, epoch: int) -> bool:
        """Whether the chain has the weights of the epoch, or their commit. Earlier commits must have been revealed."""
        weights = self.read(self.chain.weights).get(0)
        if not self.commit_reveal:
            return bool(weights == {1: epoch, 2: 65535, 3: epoch})
        # A registration removes the weight of its UID.
        assert epoch < 3 or epoch - 2 <= max(weights.get(1, 0), weights.get(3, 0)) < epoch, (
            f"{weights} in epoch {epoch}"
        )
        updates = bytes.fromhex(self.read(lambda: self.chain.rpc("state_getStorage", LAST_UPDATE))[2:])
        # The list starts with its length, in one byte.
        return int.from_bytes(updates[1:9], "little") // TEMPO == epoch

    def wait_for_weights(self, epoch: int) -> None:
        """Make a block for each extrinsic, and otherwise ever more slowly, until the weights of the epoch are set."""
        for step in itertools.count():
            block = self.read(lambda: self.chain.block)
            assert block // TEMPO == epoch, f"epoch {epoch} has ended without weights"
            if self.has_weights(epoch):
                return
            deadline = time.monotonic() + min(0.2 * 1.5**step, 10)
            while time.monotonic() < deadline and not self.read(lambda: self.chain.rpc("author_pendingExtrinsics")):
                time.sleep(0.1)
            self.make_blocks(1)

    def replace_a_neuron(self, hotkey: str) -> None:
        """Register a hotkey."""
        with SubstrateInterface(self.chain.url, timeout=60) as substrate:
            call = substrate.compose_call("SubtensorModule", "burned_register", {"netuid": 1, "hotkey": hotkey})
            substrate.submit_extrinsic(substrate.create_signed_extrinsic(call, FERDIE))
        self.make_blocks(1)


def miner_app(nodes: metagraph.Metagraph, state: Path) -> FastAPI:
    app, verifier = FastAPI(), auth.Verifier(CHARLIE, nodes, max_age=120, state=state)

    @app.post("/echo")
    def echo(request: Annotated[auth.VerifiedRequest, Depends(verifier)]) -> int:
        return int(request.json())

    return app


def resources() -> tuple[int, int]:
    """Count the threads and the descriptors of this process."""
    threads, descriptors = (len(list(Path("/proc/self", name).iterdir())) for name in ("task", "fd"))
    return threads, descriptors


def memory_mb() -> float:
    return int(Path("/proc/self/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE") / 1e6


@pytest.mark.parametrize("commit_reveal", [False, True], ids=["plain", "commit-reveal"])
@pytest.mark.slow
def test_weights_arrive_in_each_tempo(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, commit_reveal: bool) -> None:
    monkeypatch.setenv("MYCELIUM_LOCAL_CHAIN", "1")
    monkeypatch.setenv("MYCELIUM_STATE_DIR", str(tmp_path / "records"))
    monkeypatch.setattr(metagraph, "_INTERVAL", 2.0)
    monkeypatch.setattr(metagraph, "_RETRY_INTERVAL", 2.0)
    with contextlib.ExitStack() as stack:
        chain = Devchain(
            neurons=4,
            # If all neurons are immune, a registration replaces the one with the lowest emission.
            hyperparameters={"tempo": TEMPO, "max_uids": 4, "immunity_period": 65535, "weights_version": 5}
            | {"commit_reveal": commit_reveal},
            block_time="12s",
            listen=f"127.0.0.1:{free_port()}",
            state_dir=tmp_path / "chain",
            arguments=["--spec", "461"],
            # A restart reads all stored blocks, so it takes longer and longer.
            timeout=600,
        )
        subnet = Subnet(stack.enter_context(chain), commit_reveal=commit_reveal)
        nodes = metagraph.Metagraph(SubstrateInterface(chain.url, timeout=30), 1, load_old_nodes=False)
        nodes.sync_nodes()
        stack.enter_context(synchronised(nodes))
        miner = stack.enter_context(TestClient(miner_app(nodes, tmp_path / "miner")))

        def strategy(graph: Metagraph) -> dict[str, float] | None:
            signer = auth.Btauth(ALICE, CHARLIE.ss58_address)
            epoch = miner.post("/echo", json=graph.block // TEMPO, auth=signer).raise_for_status().json()
            scores = {neuron.hotkey: epoch for neuron in graph.neurons[1:]} | {CHARLIE.ss58_address: 65535}
            return scores if epoch else None

        stop = threading.Event()
        client = ValidatorClient(ALICE, 1, SubstrateInterface(chain.url, connect=False, timeout=5))
        validator = threading.Thread(target=client.run, args=(strategy, stop), kwargs={"version_key": 5}, daemon=True)
        validator.start()
        stack.callback(stop.set)

        def run_epoch(epoch: int, kind: str, fields: dict[str, Any]) -> None:
            print(f"epoch {epoch}: {kind}")
            with subnet.fault(kind, fields):
                subnet.wait_for_weights(epoch)
            if epoch % 4 == 0:
                hotkey = Keypair.create_from_uri(f"//Newcomer{epoch}").ss58_address
                subnet.replace_a_neuron(hotkey)
                until("the new neuron at the miner", lambda: nodes.nodes.get(hotkey))
            # The weights become final.
            subnet.make_blocks(3)

        run_epoch(1, "slow", {"delay_ms": 1})
        # Idle threads of the native module end after a second.
        time.sleep(2)
        (threads, descriptors), memory = resources(), memory_mb()

        # The development chain allows 40 upgrades.
        frequent = [fault for fault in FAULTS if fault[0] != "upgrade"]
        faults = itertools.cycle((FAULTS + frequent) * 5 + LIMITS)
        for epoch in range(2, 2 + BLOCKS // TEMPO):
            run_epoch(epoch, *next(faults))

        until(f"at most {threads} threads", lambda: resources()[0] <= threads or None)
        until(f"at most {descriptors} descriptors", lambda: resources()[1] <= descriptors or None)
        print(f"memory growth: {memory_mb() - memory:.1f} MB")
        stop.set()
        until("the end of the validator", lambda: not validator.is_alive() or None)
