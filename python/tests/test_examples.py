"""Runs the examples as in a pod."""

import json
import os
import queue
import re
import signal
import subprocess
import sys
import threading
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from mycelium.scores import ScoreTable
from mycelium.sidecar import Sidecar
from mycelium.store import Store
from mycelium_devchain.subnet import Subnet as GroupSubnet
from processes import (
    ALICE,
    CHARLIE,
    DAVE,
    DEADLINE_S,
    EVE,
    NETUID,
    Devchain,
    SidecarProcess,
    free_port,
    network_config,
    until,
)
from stores import ValidatorStore, wait_for_store

EXAMPLES = Path(__file__).parent.parent / "examples"


class Example:
    """A running example and its unread output lines."""

    def __init__(self, process: "subprocess.Popen[str]") -> None:
        self.process = process
        self.lines: queue.SimpleQueue[str] = queue.SimpleQueue()
        self.reader = threading.Thread(target=self._read)
        self.reader.start()

    def _read(self) -> None:
        assert self.process.stdout is not None
        for line in self.process.stdout:
            self.lines.put(line)

    def wait_for(self, found: Callable[[str], bool]) -> str:
        """Read lines until `found` accepts one, and return that line."""
        seen = []
        deadline = time.monotonic() + DEADLINE_S
        while (left := deadline - time.monotonic()) > 0:
            try:
                seen.append(self.lines.get(timeout=left))
            except queue.Empty:
                break
            if found(seen[-1]):
                return seen[-1]
        raise AssertionError(f"timed out after {DEADLINE_S} s, last lines: {seen[-20:]}")


@contextmanager
def running(name: str, socket: Path, **environment: str) -> Iterator[Example]:
    """Run an example during the `with` block. At the end, SIGTERM must stop it with exit code 0."""
    process = subprocess.Popen(
        [sys.executable, "-u", EXAMPLES / name],
        env={**os.environ, "MYCELIUM_SOCKET": str(socket), "HOST": "127.0.0.1", **environment},
        stdout=subprocess.PIPE,
        text=True,
    )
    example = Example(process)
    try:
        yield example
        process.send_signal(signal.SIGTERM)
        assert process.wait(timeout=DEADLINE_S) == 0
    finally:
        process.kill()
        process.wait()
        example.reader.join()


class Subnet:
    """A chain with the validator //Alice, and the miners //Charlie and //Dave. Dave does half of the work."""

    def __init__(self, folder: Path, stack: ExitStack) -> None:
        self.ports = {"//Charlie": free_port(), "//Dave": free_port()}
        neurons: list[dict[str, object]] = [{"hotkey": ALICE, "coldkey": "//Alice", "stake": "50000"}]
        for uri, port in self.ports.items():
            neurons.append({"hotkey": uri, "coldkey": uri, "axon": {"ip": "127.0.0.1", "port": port}})
        self.chain = stack.enter_context(Devchain(folder, {"subnets": [{"netuid": NETUID, "neurons": neurons}]}))
        self.validator = stack.enter_context(ValidatorStore(folder, self.chain.url))
        self.miners = {}
        for uri, effort in {"//Charlie": "1", "//Dave": "0.5"}.items():
            own = folder / uri.strip("/")
            own.mkdir()
            self.miners[uri] = stack.enter_context(SidecarProcess(own, network_config(self.chain.url), hotkey=uri))
            self.miners[uri].wait_for_chain()
            miner = running("miner.py", self.miners[uri].socket, PORT=str(self.ports[uri]), EFFORT=effort)
            stack.enter_context(miner).wait_for(lambda line: line.startswith("serving on port"))
        self.validator.wait_for_signer()

    def has_weights(self, weights: dict[int, int]) -> bool | None:
        """Return true if these are the weights of Alice on the chain."""
        return self.chain.weights().get(0) == weights or None


@pytest.fixture
def subnet(tmp_path: Path) -> Iterator[Subnet]:
    with ExitStack() as stack:
        yield Subnet(tmp_path, stack)


FAST = {"INTERVAL_S": "0.2", "WEIGHTS_BLOCKS": "16"}


def test_scores_from_outside_the_group_do_not_count(subnet: Subnet) -> None:
    store = Store(subnet.validator.address)
    wait_for_store(store)
    store.put(f"validators/{DAVE}/scores", json.dumps({"block": subnet.chain.block, "scores": {CHARLIE: 0, DAVE: 1}}))
    with running("validator.py", subnet.validator.socket, **FAST) as validator:
        # Only the first weights prove it, because any report expires after a while.
        first_weights = validator.wait_for(lambda line: "from the scores of" in line)
        assert "weights {1: 1.0, 2: 0.5} from the scores of 1 " in first_weights
        until("the own scores as weights", lambda: subnet.has_weights({1: 65535, 2: 32768}))
        shared = json.loads(store.get(f"validators/{ALICE}/scores") or "")
        assert shared["scores"] == pytest.approx({CHARLIE: 1, DAVE: 0.5}, abs=0.01)


def test_weights_are_the_mean_of_the_recent_scores_of_the_group() -> None:
    with GroupSubnet(validators=[50_000, 20_000], miners=2, hyperparameters={"commit_reveal": False}) as subnet:
        first, second = subnet.validators
        good, lazy = subnet.miners
        servers = [
            miner.run(EXAMPLES / "miner.py", HOST="127.0.0.1", PORT=miner.port, EFFORT=effort)
            for miner, effort in {good: 1, lazy: 0.5}.items()
        ]
        subnet.wait_for(lambda: all("serving" in server.log for server in servers))
        validator = first.run(EXAMPLES / "validator.py", INTERVAL_S=0.2, WEIGHTS_BLOCKS=2)

        def counted_after_report(block: int, score: float) -> str:
            """Write the second validator's report, and return the line of the first round that must have read it."""
            report = {"block": block, "scores": {good.hotkey: score}}
            second.store.put(f"validators/{second.hotkey}/scores", json.dumps(report))
            start = len(validator.log)
            pattern = re.compile("weights .* from the scores of .")
            return str(subnet.wait_for(lambda: pattern.findall(validator.log, start)[1:])[0])

        own_scores = "weights {2: 1.0, 3: 0.5} from the scores of 1"
        assert counted_after_report(subnet.chain.block, score=1000) == own_scores
        assert counted_after_report(10**6, score=0) == own_scores
        assert counted_after_report(subnet.chain.block, score=0) == "weights {2: 0.5, 3: 0.5} from the scores of 2"
        subnet.wait_for(lambda: subnet.weights(first) == {good: 0.5, lazy: 0.5}, "the mean scores as weights")


@pytest.mark.slow
def test_validator_continues_after_outages(subnet: Subnet) -> None:
    def has_set_weights(line: str) -> bool:
        return "weights {1: 1.0, 2: 0.5}" in line

    with running("validator.py", subnet.validator.socket, **FAST) as validator:
        validator.wait_for(has_set_weights)
        subnet.miners["//Dave"].stop()
        validator.wait_for(lambda line: "scores {1: 1.0, 2: 0.0}" in line)
        subnet.miners["//Dave"].start()
        # An interrupted submission would wait for 30 seconds, so sidecar and chain stop just after one.
        validator.wait_for(has_set_weights)
        subnet.validator.stop()
        validator.wait_for(lambda line: line.startswith("round failed: "))
        subnet.validator.start()
        validator.wait_for(has_set_weights)
        subnet.chain.stop()
        validator.wait_for(lambda line: line.startswith("no scores, the chain is not synced: EndpointDown"))
        subnet.chain.start()
        validator.wait_for(has_set_weights)


def test_validator_continues_with_its_saved_scores(subnet: Subnet, tmp_path: Path) -> None:
    path = tmp_path / "scores.json"
    table = ScoreTable(path)
    table.update({CHARLIE: 0, EVE: 1})
    table.save()
    with running("validator.py", subnet.validator.socket, SCORES_FILE=str(path), **FAST) as validator:
        validator.wait_for(lambda line: "scores {1: 0.3, " in line)
        until("saved scores without Eve", lambda: set(ScoreTable(path)) == {CHARLIE, DAVE} or None)


def test_validator_without_a_store_sets_its_own_scores(subnet: Subnet, tmp_path: Path) -> None:
    # The store's socket is beside that of the sidecar, and this directory has none.
    (tmp_path / "alone").mkdir()
    (tmp_path / "alone/sidecar.sock").symlink_to(subnet.validator.socket)
    with running("validator.py", tmp_path / "alone/sidecar.sock", **FAST) as validator:
        validator.wait_for(lambda line: line.startswith("scores are not shared: "))
        validator.wait_for(lambda line: "weights {1: 1.0, 2: 0.5} from the scores of 1 " in line)


def test_miner_answers_only_requests_that_a_validator_has_signed(subnet: Subnet) -> None:
    port, body = subnet.ports["//Charlie"], b'{"numbers": [3, 4]}'

    def signed(sender: SidecarProcess, receiver: str = CHARLIE, content: bytes = body) -> dict[str, str]:
        sender.wait_for_signer()
        return Sidecar(sender.socket).sign_request(receiver, "POST", "/squares", content)

    headers = signed(subnet.validator)
    assert send(port, "/squares", body, headers) == (200, {"numbers": [9, 16]})
    assert send(port, "/squares", body, headers)[0] == 401, "a replay"
    assert send(port, "/squares", body)[0] in (401, 422)
    assert send(port, "/squares", b'{"numbers": [5]}', signed(subnet.validator))[0] == 401
    assert send(port, "/squares", body, signed(subnet.validator, receiver=DAVE))[0] == 401
    assert send(port, "/squares", body, signed(subnet.miners["//Dave"]))[0] == 403
    assert send(port, "/squares", b"[]", signed(subnet.validator, content=b"[]"))[0] == 400
    assert send(port, "/squares", b"", {"Content-Length": "65537"})[0] == 413


def test_miner_returns_its_health(sidecar_for: Callable[[str], SidecarProcess], chain: Devchain) -> None:
    sidecar = sidecar_for(chain.url)
    port = free_port()
    with running("miner.py", sidecar.socket, PORT=str(port)) as miner:
        miner.wait_for(lambda line: line.startswith("serving on port"))
        sidecar.wait_for_chain()
        status, body = send(port, "/health")
        assert (status, body["hotkey"], body["netuid"], body["uid"]) == (200, ALICE, NETUID, 0)
        assert body["chain_synced"] is True
        assert send(port, "/other")[0] == 404
        sidecar.stop()
        status, body = send(port, "/health")
        assert status == 503
        assert str(sidecar.socket) in str(body["error"])
        sidecar.start()
        until("health", lambda: send(port, "/health")[0] == 200 or None)


@pytest.mark.parametrize("example", ["validator", "miner"])
def test_examples_refuse_a_public_chain(example: str, socket: Path, chain: Devchain) -> None:
    # A development chain cannot have the genesis hash of a public one, so the test adds its hash to the list.
    script = f"""
import protocol, {example}
from mycelium import _pod
assert set(_pod._GENESIS_HASHES.values()) < set(protocol.PUBLIC_CHAINS)
protocol.PUBLIC_CHAINS["{chain.genesis_hash}"] = "main network"
{example}.main()
"""
    environment = {**os.environ, "MYCELIUM_SOCKET": str(socket), "HOST": "127.0.0.1", "PORT": "0"}
    command = [sys.executable, "-B", "-c", script]
    ended = subprocess.run(
        command, cwd=EXAMPLES, env=environment, capture_output=True, text=True, timeout=DEADLINE_S, check=False
    )
    assert ended.returncode == 1
    assert ended.stderr.startswith(f"the chain {chain.genesis_hash} is the main network of Bittensor")
    assert "scores" not in ended.stdout


def send(
    port: int, path: str, body: bytes | None = None, headers: dict[str, str] | None = None
) -> tuple[int, dict[str, object]]:
    request = urllib.request.Request(f"http://127.0.0.1:{port}{path}", body, headers or {})
    try:
        with urllib.request.urlopen(request, timeout=DEADLINE_S) as response:  # noqa: S310
            return response.status, json.load(response)
    except urllib.error.HTTPError as error:
        return error.code, json.load(error)
