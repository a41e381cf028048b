"""Clients, event streams and signed requests leave nothing behind in the sidecars or the package."""

import asyncio
import contextlib
import os
import sys
from functools import partial
from pathlib import Path

import httpx
import pytest

import usage
from mycelium import aio
from mycelium.auth import Btauth, EncryptedFiber, Fiber
from mycelium.chain.chain_utils import load_hotkey_keypair
from mycelium.models import RegistrySnapshot
from mycelium.sidecar import Sidecar
from repetition import MARGINS, TIMEOUT_S, UNLIMITED
from world import MINER_IP, until

# The sidecar's limits: connections to its socket, and event streams.
CONNECTIONS_MAX = 1024
STREAMS_MAX = 128
# The number of symmetric keys that a receiver keeps for each sender.
KEYS_MAX = 16


def test_dropped_clients_are_released(pods, repeat):
    async def use_new_client(number):
        sidecar = Sidecar(pods.validator.socket, TIMEOUT_S)
        if number % 2:
            assert await aio.call(sidecar.verify, pods.validator.key.address)
        else:
            assert len(sidecar.metagraph().neurons) == 2

    repeat(use_new_client, pods.meters(), times=10 * CONNECTIONS_MAX)


def test_ended_event_streams_are_released(pods, repeat):
    sidecar = Sidecar(pods.validator.socket, TIMEOUT_S)

    async def close_drop_and_cancel(_):
        events = sidecar.watch()
        assert isinstance(next(events), RegistrySnapshot)
        events.close()

        assert isinstance(next(sidecar.watch()), RegistrySnapshot)

        events = sidecar.watch()
        assert isinstance(await aio.call(next, events), RegistrySnapshot)
        with pytest.raises(asyncio.TimeoutError):
            await asyncio.wait_for(aio.call(list, events), 0.002)

    repeat(close_drop_and_cancel, pods.meters(), times=10 * STREAMS_MAX)


@pytest.fixture(scope="module")
def server(pods):
    """The miner's server, which has no key."""
    program = Path(__file__).parent / "programs/server.py"
    variables = {"MYCELIUM_SOCKET": str(pods.miner.socket), "PYTHONPATH": os.pathsep.join(sys.path)}
    command = [sys.executable, program, MINER_IP, pods.axon_port, pods.miner.home / "state"]
    process = pods.world.start("server", command, variables)

    def answers():
        assert process.popen.poll() is None, process.log.read_text()
        with contextlib.suppress(httpx.TransportError):
            return httpx.post(f"http://{MINER_IP}:{pods.axon_port}/gated", trust_env=False)

    until("the miner's server", answers)
    return partial(usage.of_process, process.popen.pid)


@pytest.fixture
def hotkey(pods, monkeypatch):
    """The validator's hotkey, for which its sidecar signs."""
    monkeypatch.setenv("MYCELIUM_SOCKET", str(pods.validator.socket))
    return load_hotkey_keypair("default", "default")


def post(client, url, body, auth):
    """Send a request until the receiver's rate limit, which has no setting, lets it pass."""

    def attempt():
        response = client.post(url, json=body, auth=auth)
        return response if response.status_code != httpx.codes.TOO_MANY_REQUESTS else None

    return until("the rate limit", attempt).raise_for_status().json()


def test_requests_through_the_axon_gate_are_released(pods, repeat, server, hotkey):
    schemes = [scheme(hotkey, pods.miner.key.address) for scheme in (Btauth, Fiber)]

    def request(number):
        body = {"number": number}
        assert post(client, f"http://{MINER_IP}:{pods.gate_port}/gated", body, schemes[number % 2]) == body

    with httpx.Client(trust_env=False, timeout=TIMEOUT_S) as client:
        repeat(request, pods.meters() | {"server": server}, times=UNLIMITED)


def test_requests_to_a_verifier_are_released(pods, repeat, loop, server, hotkey):
    schemes = [scheme(hotkey, pods.miner.key.address) for scheme in (Btauth, Fiber, EncryptedFiber)]
    client = httpx.AsyncClient(trust_env=False, timeout=TIMEOUT_S)

    async def request(number):
        body = {"number": number}
        response = await client.post(
            f"http://{MINER_IP}:{pods.axon_port}/verified", json=body, auth=schemes[number % 3]
        )
        assert response.raise_for_status().json()["number"] == number

    # The nonces outlive this test. They fill SQLite's page cache of 2 MiB, and need up to 1 MiB in the native module.
    margins = {("server", "memory_kib"): MARGINS["memory_kib"] + 3 * 1024}
    repeat(request, pods.meters() | {"server": server}, times=UNLIMITED, margins=margins)
    loop.run_until_complete(client.aclose())


def test_key_exchanges_are_released(pods, repeat, server, hotkey):
    def request_with_new_key(number):
        auth = EncryptedFiber(hotkey, pods.miner.key.address)
        url = f"http://{MINER_IP}:{pods.axon_port}/verified"
        assert post(client, url, {"number": number}, auth)["number"] == number

    with httpx.Client(trust_env=False, timeout=TIMEOUT_S) as client:
        repeat(request_with_new_key, pods.meters() | {"server": server}, times=10 * KEYS_MAX, short=10)
