"""The task of the subnet, and the settings that its validator and miner share."""

import argparse
import json
import os
import sys
from typing import Any, Optional

import bittensor as bt


class Square(bt.Synapse):
    """The validator sends a number, and the miner returns its square."""

    number: int
    square: Optional[int] = None


def configure(parser: argparse.ArgumentParser) -> "bt.Config":
    """Add the flags of the SDK, and read all flags."""
    parser.add_argument("--netuid", type=int, default=int(os.environ.get("NETUID", "1")))
    for component in (bt.Wallet, bt.Subtensor, bt.Axon, bt.logging):
        component.add_args(parser)
    # Without this, bittensor 10.4 and newer ignore all flags.
    os.environ.setdefault("BT_NO_PARSE_CLI_ARGS", "false")
    config = bt.Config(parser)

    endpoint, _ = bt.Subtensor.setup_config(None, config)
    if not endpoint.startswith("ws://"):
        sys.exit(f"`{endpoint}` can be a public chain: set --subtensor.network to the ws:// URL of a development chain")
    if config.axon.external_ip:
        # A Dendrite has no flag for its address, and would request it from services on the internet.
        bt.utils.networking.get_external_ip = lambda: config.axon.external_ip
    return config


def outcome(result: Any) -> tuple[bool, str]:  # noqa: ANN401
    """Success and message of an extrinsic. Bittensor 9 returns a flag or a pair, and bittensor 10 an object."""
    if isinstance(result, bool):
        return result, ""
    success, message = result
    return bool(success), str(message)


def log(event: str, **fields: object) -> None:
    """Print one line of JSON in a single write, so that the output of other threads cannot end up inside it."""
    sys.stdout.write(json.dumps({"event": event, **fields}) + "\n")
    sys.stdout.flush()
