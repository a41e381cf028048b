"""Unmodified SDKs sign and submit through the hook, and neither their processes nor the sidecars grow."""

import os
from functools import partial
from pathlib import Path

import pytest

import usage
from repetition import repetitions
from world import MINER_IP, SUBNET, TESTS, VALIDATOR_IP, python

# The sidecar closes a connection after this many requests.
REQUESTS_MAX = 10_000
# The signing lease records this many extrinsics.
ATTEMPTS_MAX = 16
# The hook keeps this many idle connections.
IDLE_MAX = 8
# The axon gate's burst for one validator.
BURST = 1000

# The first one submits in blocking code, and the second one in a thread for each call.
LIBRARIES = {"bittensor-10": "blocking", "bittensor-11": "sdk-11"}


@pytest.fixture(scope="module")
def drivers(pods):
    """A validator process for each SDK, which reaches the chain through the relay."""
    relay = f"ws://127.0.0.1:{pods.relay_port}"
    return {sdk: pods.validator.driver(sdk, library, BT_CHAIN_ENDPOINT=relay) for sdk, library in LIBRARIES.items()}


def with_programs(pods, programs):
    return pods.meters() | {name: partial(usage.of_process, each.popen.pid) for name, each in programs.items()}


def test_signatures_are_released(pods, repeat, drivers):
    driver = drivers["bittensor-10"]

    def sign(number):
        assert driver(f"signs('message {number}')") is True

    repeat(sign, with_programs(pods, {"sdk": driver}), times=10 * REQUESTS_MAX)


@pytest.mark.parametrize("sdk", LIBRARIES)
def test_submissions_are_released(pods, repeat, drivers, sdk):
    def set_weights(number):
        assert drivers[sdk](f"submit(weights(uid={number % 2}), 'finalization')").get("success") is True

    times = 10 * ATTEMPTS_MAX
    margins = pods.journal_margins(repetitions(times, short=10))
    repeat(set_weights, with_programs(pods, {"sdk": drivers[sdk]}), times=times, short=10, margins=margins)


def test_requests_of_a_dendrite_to_an_axon_are_released(pods, repeat):
    # With `MYCELIUM_EXTERNAL_IP`, the SDK does not look its address up on the internet.
    path = os.pathsep.join([str(SUBNET), str(TESTS / "programs")])
    command = [python("bittensor-10"), Path(__file__).parent / "programs/dendrite.py"]
    command += [MINER_IP, pods.gate_port, pods.miner.key.address]
    dendrite = pods.validator.run(*command, piped=True, PYTHONPATH=path, MYCELIUM_EXTERNAL_IP=VALIDATOR_IP)
    ports = ["--axon.port", pods.axon_port, "--axon.external_port", pods.gate_port]
    axon = pods.miner.program("bittensor-10", "--axon.ip", MINER_IP, *ports)
    assert axon.event("commitment")["success"]

    def query(number):
        assert dendrite(str(number)) == [number**2, "Success"]

    programs = {"dendrite": dendrite, "axon": axon}
    # The SDK builds a pydantic schema for each request, and nothing collects that garbage before a sample.
    margins = {(name, "memory_kib"): 4 * 1024 for name in programs}
    repeat(query, with_programs(pods, programs), times=10 * BURST, margins=margins)
    dendrite.stop()
    axon.stop()


def test_hook_reconnects_after_restarts_of_the_sidecar(pods, repeat, drivers):
    def restart(_):
        pods.restart_validator()
        for driver in drivers.values():
            assert driver("signs('message')") is True

    meters = with_programs(pods, drivers)
    del meters["validator"]
    repeat(restart, meters, times=10 * IDLE_MAX, short=5)
