"""A validator that manages itself on the chain."""

import contextlib
import itertools
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from types import MappingProxyType
from typing import Any

import pytest

from mycelium import Keypair, SubstrateInterface
from mycelium.errors import ArgumentError, NotRegisteredError
from mycelium.models import Metagraph
from mycelium.validator.client import ValidatorClient
from mycelium.validator.validator_client import Scores
from mycelium_devchain import Devchain
from processes import DEADLINE_S, free_port, until

ALICE = Keypair.create_from_uri("//Alice")


@pytest.fixture(autouse=True)
def records(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Keep the records of submissions apart from those of other chains."""
    monkeypatch.setenv("MYCELIUM_STATE_DIR", str(tmp_path / "records"))


@pytest.fixture(scope="module")
def blocks() -> Iterator[Devchain]:
    """A chain with a block every 250 ms."""
    with Devchain(block_time="250ms", hyperparameters={"tempo": 5}) as chain:
        yield chain


def test_strategy_sets_weights_in_each_epoch(blocks: Devchain) -> None:
    client = ValidatorClient(ALICE, 1, blocks.url)
    stop = threading.Event()
    seen: list[int] = []

    def strategy(metagraph: Metagraph) -> dict[str, float] | None:
        seen.append(metagraph.last_step)
        if len(seen) == 4:
            stop.set()
        # The second epoch is skipped.
        return None if len(seen) == 2 else {metagraph.neurons[2].hotkey: 0.75, metagraph.neurons[3].hotkey: 0.25}

    client.run(strategy, stop)
    assert len(seen) == 4
    assert all(later - earlier >= 5 for earlier, later in itertools.pairwise(seen))
    weights = blocks.weights()[0]
    assert (weights[2], round(weights[3] / weights[2], 3)) == (65535, 0.333)


@contextlib.contextmanager
def running(client: ValidatorClient, strategy: Callable[[Metagraph], Scores | None], **options: Any) -> Iterator[None]:  # noqa: ANN401
    """Run the validator in a thread. It must run until the end of the block, and return then."""
    stop = threading.Event()
    thread = threading.Thread(target=client.run, args=(strategy, stop), kwargs=options, daemon=True)
    thread.start()
    try:
        yield
        assert thread.is_alive()
    finally:
        stop.set()
    thread.join(DEADLINE_S)
    assert not thread.is_alive()


def test_run_outlives_outages_also_at_its_start(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    listen, scores = f"127.0.0.1:{free_port()}", {2: 1.0}
    with Devchain(block_time="250ms", hyperparameters={"tempo": 5}, listen=listen, state_dir=tmp_path / "c") as chain:
        chain.stop()
        client = ValidatorClient(ALICE, 1, SubstrateInterface(chain.url, connect=False, timeout=3))
        with running(client, lambda _: MappingProxyType(scores)):
            until("a failed call", lambda: "cannot read new blocks" in caplog.text or None)
            chain.start()
            until("the first weights", lambda: chain.weights().get(0))
            chain.stop()
            # Longer than the timeout. A submission in progress logs nothing that the test could wait for.
            time.sleep(3.5)
            scores[3] = 1.0
            chain.start()
            until("new weights", lambda: chain.weights().get(0, {}).get(3))


def test_run_stops_without_a_chain(caplog: pytest.LogCaptureFixture) -> None:
    with running(ValidatorClient(ALICE, 1, f"ws://127.0.0.1:{free_port()}"), lambda _: None):
        until("an attempt", lambda: "could not connect" in caplog.text or None)


def test_run_takes_the_options_of_set_weights() -> None:
    delegate = Keypair.create_from_uri("//Ferdie")
    hyperparameters = {"tempo": 1000, "weights_version": 5, "mechanism_count": 2}
    with Devchain(hyperparameters=hyperparameters) as chain:
        grant = {"netuid": 1, "mecid": 1, "delegate": delegate.ss58_address}
        substrate = SubstrateInterface(chain.url)
        substrate.submit_call(ALICE, "SubtensorModule", "set_mech_weight_delegate", grant)
        # Weights in another mechanism do not count.
        ValidatorClient(ALICE, 1, chain.url).set_weights({2: 1}, version_key=5)
        options = {"version_key": 5, "mechanism": 1, "on_behalf_of": ALICE.ss58_address}
        with running(ValidatorClient(delegate, 1, chain.url), lambda _: {3: 1}, **options):
            assert until("the weights", lambda: chain.weights(mechanism=1) or None) == {0: {3: 65535}}
        assert substrate.get_account_nonce(delegate.ss58_address) == 1


def test_failed_attempt_keeps_the_scores_of_its_epoch(caplog: pytest.LogCaptureFixture) -> None:
    calls: list[int] = []

    def strategy(metagraph: Metagraph) -> Scores:
        calls.append(metagraph.block)
        return {2: 1}

    def has_failed_twice() -> bool | None:
        failures = caplog.text.count("version key 0 is below 5")
        if failures == 1 and chain.block < 5:
            chain.make_blocks(5)
        return failures == 2 or None

    with (
        Devchain(hyperparameters={"weights_version": 5}) as chain,
        running(ValidatorClient(ALICE, 1, chain.url), strategy),
    ):
        until("two attempts", has_failed_twice)
    assert calls == [0]


def test_run_waits_for_the_rate_limit(caplog: pytest.LogCaptureFixture) -> None:
    calls: list[int] = []

    def strategy(metagraph: Metagraph) -> Scores:
        calls.append(metagraph.block)
        return {3: 1}

    with Devchain(block_time="250ms", hyperparameters={"tempo": 3, "weights_rate_limit": 12}) as chain:
        client = ValidatorClient(ALICE, 1, chain.url)
        first = client.set_weights({2: 1}).block
        with running(client, strategy):
            until("new weights", lambda: chain.weights().get(0, {}).get(3))
    assert first is not None
    assert calls[0] >= first + 12
    assert "cannot set the weights" not in caplog.text


@pytest.mark.parametrize(
    ("name", "value"),
    [("strategy", {2: 1}), ("stop", 5), ("version_key", -1), ("mechanism", 16), ("on_behalf_of", "Bob")],
)
def test_run_rejects_invalid_arguments_at_once(name: str, value: object) -> None:
    arguments: dict[str, Any] = {"strategy": lambda _: None, name: value}
    with pytest.raises(ArgumentError, match=f"^{name}: "):
        ValidatorClient(ALICE, 1, f"ws://127.0.0.1:{free_port()}").run(**arguments)


def test_hotkey_is_registered_and_staked_with_the_coldkey(blocks: Devchain) -> None:
    hotkey = Keypair.create_from_uri("//NewValidator")
    client = ValidatorClient(hotkey, 1, blocks.url)
    with pytest.raises(NotRegisteredError, match="register it with the coldkey"):
        client.verify_registration()
    with pytest.raises(ArgumentError, match="outside the cluster"):
        client.register()
    client = ValidatorClient(hotkey, 1, blocks.url, coldkey=Keypair.create_from_uri("//Ferdie"))
    neuron = client.register()
    assert (neuron.hotkey, client.register().uid) == (hotkey.ss58_address, neuron.uid)
    assert client.stake() == 0
    client.add_stake(100)
    staked = client.stake()
    assert staked > 0
    client.remove_stake(staked / 2)
    assert client.stake() < staked
    client.publish_axon("203.0.113.7", 8091)
    client.publish_prometheus("203.0.113.7", 9100)
    axon = client.verify_registration().axon
    assert axon is not None
    assert (axon.ip, axon.port) == ("203.0.113.7", 8091)
    prometheus = client.substrate.query("SubtensorModule", "Prometheus", [1, hotkey.ss58_address])
    assert prometheus["port"] == 9100
