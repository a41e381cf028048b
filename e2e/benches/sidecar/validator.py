"""A validator of bittensor 10.5 with the rhythm of a real one: `validator.py URL NETUID`.

Its first line of input has the rhythm, and the block at which its weights are due. It prints an event for the time of
each step, and for each error or wrong value. Unlike a real validator, it continues after those.
"""

from __future__ import annotations

import itertools
import json
import os
import sys
import time
from collections.abc import Callable, Iterator
from typing import Any

import bittensor as bt

# The settings of the chain in `fleet.py`.
NEURONS, WEIGHTS_RATE_LIMIT = 256, 10

netuid = int(sys.argv[2])
wallet = bt.Wallet(*(os.environ.get("BT_WALLET_" + part) for part in ("NAME", "HOTKEY", "PATH")))
hotkey = wallet.hotkey.ss58_address
subtensor = bt.Subtensor(network=sys.argv[1])


def event(name: str, **fields: object) -> None:
    """Print an event."""
    print(json.dumps({"event": name, **fields}), flush=True)


def step(name: str, call: Callable[..., Any], *arguments: object, is_right: Callable[[Any], bool] = bool) -> None:
    """Make a call of the SDK, and check its value."""
    started = time.monotonic()
    try:
        value = call(*arguments)
    except Exception as error:  # noqa: BLE001 - each one would end a real validator
        event("error", step=name, error=repr(error))
        time.sleep(1)
        return
    if is_right(value):
        event(name, seconds=time.monotonic() - started)
    else:
        event("error", step=name, value=repr(value))


def metagraph() -> None:
    """Read the metagraph."""
    step("metagraph", subtensor.metagraph, netuid, is_right=lambda read: len(read.hotkeys) == NEURONS)


def light() -> Iterator[None]:
    """A metagraph each minute."""
    while True:
        metagraph()
        yield
        time.sleep(60)
        yield


def template(pause_s: int) -> Iterator[None]:
    """The loop of the subnet template, which exits if its hotkey is not registered."""
    while True:
        step("registered", subtensor.is_hotkey_registered, hotkey, netuid)
        metagraph()
        yield
        time.sleep(pause_s)


def follower() -> Iterator[None]:
    """Checks in each block whether weights are due."""
    while True:
        step("block", subtensor.wait_for_block)
        step("uid", subtensor.get_uid_for_hotkey_on_subnet, hotkey, netuid, is_right=lambda uid: uid == 0)
        step("age", subtensor.blocks_since_last_update, netuid, 0, is_right=lambda age: age is not None)
        step("limit", subtensor.weights_rate_limit, netuid, is_right=lambda limit: limit == WEIGHTS_RATE_LIMIT)
        yield


def commitments() -> Iterator[None]:
    """Reads the commitment of each neuron. None of them has one."""
    for uid in itertools.cycle(range(NEURONS)):
        step("commitment", subtensor.get_commitment, netuid, uid, is_right=lambda text: text == "")
        yield


def set_weights() -> object:
    """Give all miners the same weight."""
    uids = list(range(1, NEURONS))
    return subtensor.set_weights(wallet, netuid, uids, [1.0] * len(uids), wait_for_revealed_execution=False)


def main() -> None:
    """Run a rhythm, and set weights between two of its steps."""
    event("connected")
    rhythm, due = input().split()
    rhythms = {"light": light(), "template-40": template(40), "template-10": template(10)}
    rhythms |= {"follower": follower(), "commitments": commitments()}
    has_weights = False
    for _ in rhythms[rhythm]:
        if not has_weights and subtensor.get_current_block() >= int(due):
            step("weights", set_weights, is_right=lambda result: result.success)
            has_weights = True


main()
