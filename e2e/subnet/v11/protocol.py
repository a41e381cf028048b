"""The task of the subnet, and the settings that its validator and miner share. Bittensor 11 has no flags of its own."""

import argparse
import json
import os
import sys

import bittensor as bt

# The validator posts a number, and the miner returns its square.
PATH = "/square"


def configure(parser: argparse.ArgumentParser) -> tuple[argparse.Namespace, bt.Wallet, bt.Subtensor]:
    """Read all flags, and open the wallet and the chain."""
    variable = os.environ.get
    parser.add_argument("--netuid", type=int, default=variable("NETUID", "1"))
    parser.add_argument("--wallet.name", dest="name", default=variable("BT_WALLET_NAME", "default"))
    parser.add_argument("--wallet.hotkey", dest="hotkey", default=variable("BT_WALLET_HOTKEY", "default"))
    parser.add_argument("--wallet.path", dest="path", help="default: that of the SDK")
    parser.add_argument("--subtensor.network", dest="network", default=variable("BT_CHAIN_ENDPOINT", "finney"))
    config = parser.parse_args()
    if not config.network.startswith("ws://"):
        sys.exit(f"`{config.network}` can be a public chain: set --subtensor.network to a ws:// URL")
    wallet = bt.Wallet(config.name, config.hotkey, **({"path": config.path} if config.path else {}))
    return config, wallet, bt.Subtensor(config.network, fallback_endpoints=[], archive_endpoints=[])


def log(event: str, **fields: object) -> None:
    """Print one line of JSON in a single write, so that the output of other threads cannot end up inside it."""
    sys.stdout.write(json.dumps({"event": event, **fields}) + "\n")
    sys.stdout.flush()
