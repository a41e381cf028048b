"""Reads the settings of a miner from environment variables."""

import contextlib
import importlib
import logging
import os
from functools import lru_cache
from typing import TypeVar

import httpx
from pydantic import BaseModel

from mycelium.chain import chain_utils, interface
from mycelium.chain.metagraph import Metagraph
from mycelium.errors import ArgumentError, ChainConnectionError
from mycelium.keypair import Keypair
from mycelium.miner.core.models.config import Config
from mycelium.miner.security.nonce_management import NonceManager

# The extra `full` installs this library.
with contextlib.suppress(ModuleNotFoundError):
    _dotenv = importlib.import_module("dotenv")
    # Fiber searches only the directories above its own, which include the project if its environment is inside it.
    _dotenv.load_dotenv(_dotenv.find_dotenv() or _dotenv.find_dotenv(usecwd=True), encoding="utf-8-sig")

logger = logging.getLogger("mycelium.miner")

T = TypeVar("T", bound=BaseModel)

_OFF = {"", "0", "false", "no", "off"}


@lru_cache
def factory_config() -> Config:
    """Create the settings of this process.

    `NETUID` is required. `WALLET_NAME`, `HOTKEY_NAME`, `SUBTENSOR_NETWORK`, `SUBTENSOR_ADDRESS`, `LOAD_OLD_NODES`,
    `MIN_STAKE_THRESHOLD` and `REFRESH_NODES` are optional. With `REFRESH_NODES=false`, the miner uses only the nodes in
    the file `nodes.json`. Variables that are not set come from the file `.env`.
    """
    metagraph, keypair, min_stake_threshold = read_environment()
    return Config(
        keypair=keypair,
        metagraph=metagraph,
        min_stake_threshold=min_stake_threshold,
        httpx_client=httpx.AsyncClient(),
        nonce_manager=NonceManager(),
    )


def read_environment() -> tuple[Metagraph, Keypair, int]:
    """Return the metagraph, the keypair and the minimum stake of validators."""
    netuid = os.getenv("NETUID")
    if netuid is None:
        raise ArgumentError("NETUID: the environment variable is not set: set it to the subnet's netuid")
    threshold = os.getenv("MIN_STAKE_THRESHOLD", "1000")
    try:
        min_stake = int(threshold)
    except ValueError:
        raise ArgumentError(f"MIN_STAKE_THRESHOLD: `{threshold}` is not a whole number") from None
    substrate = _connect() if os.getenv("REFRESH_NODES", "true").lower() == "true" else None
    load_old_nodes = os.getenv("LOAD_OLD_NODES", "true").lower() not in _OFF
    metagraph = Metagraph(substrate=substrate, netuid=netuid, load_old_nodes=load_old_nodes)
    keypair = chain_utils.load_hotkey_keypair(os.getenv("WALLET_NAME", "default"), os.getenv("HOTKEY_NAME", "default"))
    return metagraph, keypair, min_stake


def _connect() -> interface.SubstrateInterface:
    network, address = os.getenv("SUBTENSOR_NETWORK"), os.getenv("SUBTENSOR_ADDRESS")
    try:
        return interface.get_substrate(subtensor_network=network, subtensor_address=address)
    except ChainConnectionError as error:
        logger.error("the miner starts without the chain, and will try again: %s", error)
        return interface.SubstrateInterface(interface._get_chain_endpoint(network, address), connect=False)
