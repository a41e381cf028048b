"""Publishes the address of a miner on the chain, as Fiber does."""

import logging
from functools import partial

from mycelium import _arguments
from mycelium._axon import *  # noqa: F403
from mycelium._axon import _publish_axon
from mycelium._outcome import succeeds
from mycelium.connection import HasUrl
from mycelium.keypair import KeypairLike, Wallet

logger = logging.getLogger("mycelium.axon")


def post_node_ip_to_chain(  # noqa: PLR0913, PLR0917
    substrate: HasUrl,
    keypair: KeypairLike | Wallet,
    netuid: int | str,
    external_ip: str,
    external_port: int,
    coldkey_ss58_address: str,  # noqa: ARG001
    wait_for_inclusion: bool = False,
    wait_for_finalization: bool = True,
) -> bool:
    """Publish the address that validators connect to. The hotkey must be registered in the subnet.

    `external_ip` can be a host name. The chain does not accept loopback addresses. Fiber uses `0.0.0.1` on a
    development chain instead. Returns `False` and logs the reason if the call has failed in its block. Raises
    `ExtrinsicError` if the node rejects it.
    """
    waits = {"wait_for_inclusion": wait_for_inclusion, "wait_for_finalization": wait_for_finalization}
    submit = partial(_publish_axon, substrate, keypair, netuid, external_ip, external_port, **waits)
    return succeeds(submit, logger, "address")


_arguments.check_functions(__name__)
