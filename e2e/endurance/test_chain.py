"""Connections and subscriptions to the chain are released by the package, the relay and the gateway."""

import contextlib

import pytest

from json_rpc import WebSocket
from mycelium import SubstrateInterface, aio
from mycelium.errors import SidecarError
from mycelium.sidecar import Sidecar
from repetition import PERCENT, TIMEOUT_S, UNLIMITED
from world import until

# The gateway's limits for one socket and for one address. The relay accepts the same number of connections.
SUBSCRIPTIONS_MAX = 128
CONNECTIONS_MAX = 256

# Each connection decodes the chain's metadata, about 1 MiB, and the allocator keeps that memory once for each thread.
METADATA_MARGIN_KIB = 8 * 1024

# The storage key of `System.Number`.
BLOCK_NUMBER = "0x26aa394eea5630e07c48ae0c9558cef702a5c1b19ab7a04f536c519aca4983ac"
SUBSCRIPTIONS = [
    ("chain_subscribeNewHeads", "chain_unsubscribeNewHeads", []),
    ("chain_subscribeFinalizedHeads", "chain_unsubscribeFinalizedHeads", []),
    ("state_subscribeRuntimeVersion", "state_unsubscribeRuntimeVersion", []),
    ("state_subscribeStorage", "state_unsubscribeStorage", [[BLOCK_NUMBER]]),
]


@pytest.fixture
def relay(pods):
    """The address of the chain in the validator's pod. The relay forwards to the gateway."""
    return f"ws://127.0.0.1:{pods.relay_port}"


def test_cancelled_subscriptions_are_released(pods, repeat):
    def subscribe_and_cancel(number):
        subscribe, unsubscribe, params = SUBSCRIPTIONS[number % len(SUBSCRIPTIONS)]
        subscription = connection.call(subscribe, *params)
        assert connection.notification(subscription)
        assert connection.call(unsubscribe, subscription) is True

    with contextlib.closing(WebSocket(pods.relay_port)) as connection:
        repeat(subscribe_and_cancel, pods.meters(), times=10 * SUBSCRIPTIONS_MAX * len(SUBSCRIPTIONS))


@pytest.mark.parametrize("ending", [WebSocket.close, WebSocket.disconnect, WebSocket.reset])
@pytest.mark.parametrize("port", ["gateway_port", "relay_port"])
def test_ended_connections_release_their_subscriptions(pods, repeat, port, ending):
    def subscribe_and_leave(number):
        connection = WebSocket(getattr(pods, port))
        subscribe, _, params = SUBSCRIPTIONS[number % len(SUBSCRIPTIONS)]
        assert connection.notification(connection.call(subscribe, *params))
        ending(connection)

    repeat(subscribe_and_leave, pods.meters(), times=10 * CONNECTIONS_MAX)


def test_dropped_block_iterators_are_released(pods, repeat, relay):
    chain = aio.connect(relay, timeout=TIMEOUT_S)

    async def follow_in_both_styles(number):
        finalized = bool(number % 2)
        assert next(chain.blocking.follow_blocks(finalized)).number > 0
        async for first in chain.follow_blocks(finalized):
            assert first.number > 0
            break

    repeat(follow_in_both_styles, pods.meters(), times=10 * SUBSCRIPTIONS_MAX)


def test_closed_and_dropped_connections_of_the_package_are_released(pods, repeat, relay):
    async def connect(number):
        if number % 3 == 0:
            with SubstrateInterface(relay, timeout=TIMEOUT_S) as chain:
                assert chain.get_block_number() > 0
        elif number % 3 == 1:
            assert SubstrateInterface(relay, timeout=TIMEOUT_S).get_block_number() > 0
        else:
            async with aio.connect(relay, timeout=TIMEOUT_S) as chain:
                assert await chain.get_block_number() > 0

    margins = {("test", "memory_kib"): METADATA_MARGIN_KIB}
    repeat(connect, pods.meters(), times=10 * CONNECTIONS_MAX, short=10, margins=margins)


def test_cached_reads_stop_growing(pods, repeat, relay):
    def read_another_key(number):
        assert chain.query("SubtensorModule", "Keys", [1, 2 + number]).value is not None

    with SubstrateInterface(relay, timeout=TIMEOUT_S) as chain:
        repeat(read_another_key, pods.meters(), times=UNLIMITED)


# The gateway waits up to five seconds before it reconnects to its endpoint, which is too slow for the short form.
@pytest.mark.parametrize(("lost", "times"), [("gateway", 100), ("endpoint", 30)] if PERCENT else [("gateway", 100)])
def test_everything_reconnects(pods, repeat, relay, lost, times):
    sidecar = Sidecar(pods.validator.socket)
    meters = pods.meters()
    if lost == "gateway":
        del meters["gateway"]

    def has_metagraph_of(block):
        with contextlib.suppress(SidecarError):
            return sidecar.metagraph().block >= block

    def lose_connections(_):
        if lost == "gateway":
            pods.restart_gateway()
        else:
            pods.chain.inject("drop", methods=["state_"], times=1)
        block = pods.chain.make_blocks()
        new = next(each for each in blocks if each.number >= block)
        assert chain.query("System", "Number", block_hash=new.hash).value == new.number
        until("the new metagraph", lambda: has_metagraph_of(block))

    with SubstrateInterface(relay, timeout=TIMEOUT_S) as chain:
        blocks = chain.follow_blocks()
        next(blocks)
        margins = {(name, "memory_kib"): METADATA_MARGIN_KIB for name in ("test", "validator", "miner")}
        repeat(lose_connections, meters, times=times, short=5, margins=margins)
