"""Everything that a validator does on the chain. Users import the class from `mycelium.validator.client`."""

import logging
import threading
from collections.abc import Callable, Mapping
from typing import Any, SupportsFloat

from mycelium import _arguments, constants
from mycelium.chain import chain_utils, weights
from mycelium.chain.fetch_nodes import HasUrl, own_connection
from mycelium.chain.interface import SubstrateInterface
from mycelium.chain.metagraph import get_metagraph
from mycelium.chain.post_ip_to_chain import _publish_axon, ip_to_int, ip_version
from mycelium.errors import ArgumentError, MyceliumError, NotRegisteredError
from mycelium.keypair import ColdWallet, KeypairLike, Wallet, coldkey_of, hotkey_of
from mycelium.sidecar import Metagraph, Neuron

logger = logging.getLogger("mycelium.validator")

Scores = Mapping[int, SupportsFloat] | Mapping[str, SupportsFloat]
"""Scores by UID or by hotkey."""

# Blocks until the next attempt after an error.
_RETRY_BLOCKS = 5


class ValidatorClient:
    """A validator of one subnet.

    Args:
        keypair: Keypair of the hotkey, or a wallet.
        netuid: Subnet.
        url: Address of the chain, or an open connection.
        coldkey: Keypair of the coldkey, or a wallet. Only stake and registration need it. Run them outside the cluster,
            because a coldkey does not belong into a pod.

    """

    def __init__(
        self,
        keypair: KeypairLike | Wallet,
        netuid: int | str,
        url: str | HasUrl = constants.FINNEY_SUBTENSOR_ADDRESS,
        *,
        coldkey: KeypairLike | ColdWallet | None = None,
    ) -> None:
        self.substrate = SubstrateInterface(url, connect=False) if isinstance(url, str) else own_connection(url)
        self.netuid = _arguments.netuid(netuid)
        self.hotkey: str = hotkey_of(keypair).ss58_address
        self._keypair = keypair
        self._coldkey = coldkey

    def metagraph(self) -> Metagraph:
        """Read all neurons of the subnet."""
        return get_metagraph(self.substrate, self.netuid)

    def verify_registration(self) -> Neuron:
        """Return the neuron of the hotkey. Raises `NotRegisteredError` if there is none."""
        return self._own(self.metagraph())

    def _own(self, metagraph: Metagraph) -> Neuron:
        neuron = metagraph.by_hotkey(self.hotkey)
        if neuron is None:
            raise NotRegisteredError(
                f"hotkey {self.hotkey} is not registered in subnet {self.netuid}: register it with the coldkey"
            )
        return neuron

    def register(self) -> Neuron:
        """Register the hotkey at the current price, unless it is registered. The coldkey pays."""
        try:
            return self.verify_registration()
        except NotRegisteredError:
            coldkey = self._required_coldkey("registration")
        arguments = {"netuid": self.netuid, "hotkey": self.hotkey}
        self.substrate.submit_call(coldkey, "SubtensorModule", "burned_register", arguments)
        return self.verify_registration()

    def set_weights(self, scores: Scores, **options: Any) -> weights.WeightsReceipt:  # noqa: ANN401
        """Set the weights. `options` are those of `mycelium.set_weights`."""
        return weights.set_weights(self._keypair, netuid=self.netuid, weights=scores, url=self.substrate, **options)

    def publish_axon(self, ip: str, port: int) -> None:
        """Publish the address at which the validator accepts requests."""
        _publish_axon(self.substrate, self._keypair, self.netuid, ip, port)

    def publish_prometheus(self, ip: str, port: int) -> None:
        """Publish the address at which the validator serves metrics."""
        endpoint = {
            "netuid": self.netuid,
            "version": 1,
            "ip": ip_to_int(ip),
            "port": _arguments.integer("port", port, 65535, 1),
            "ip_type": ip_version(ip),
        }
        self.substrate.submit_call(self._keypair, "SubtensorModule", "serve_prometheus", endpoint)

    def stake(self) -> float:
        """Return the stake weight of the hotkey in alpha: that of all coldkeys, with its part on the root network."""
        return self.verify_registration().total_stake

    def add_stake(self, tao: float) -> None:
        """Buy alpha for TAO of the coldkey, and stake it on the hotkey."""
        chain_utils.add_stake(self.substrate, self._required_coldkey("stake"), self.hotkey, self.netuid, tao)

    def remove_stake(self, alpha: float) -> None:
        """Remove alpha of the coldkey from the hotkey, and sell it for TAO."""
        chain_utils.remove_stake(self.substrate, self._required_coldkey("stake"), self.hotkey, self.netuid, alpha)

    def _required_coldkey(self, task: str) -> KeypairLike:
        if self._coldkey is None:
            raise ArgumentError(
                f"coldkey: the {task} needs the coldkey: run this call outside the cluster, with `coldkey=`"
            )
        return coldkey_of(self._coldkey)

    def run(self, strategy: Callable[[Metagraph], Scores | None], stop: threading.Event | None = None) -> None:
        """Set weights whenever they are due: once per epoch, and not before the rate limit of the subnet allows it.

        `strategy` gets the metagraph and returns scores, or `None` to skip this epoch. Errors of the chain are logged,
        and a later block brings the next attempt. The method returns at the first block after `stop` was set.
        """
        next_attempt = 0
        for block in self.substrate.follow_blocks():
            if stop is not None and stop.is_set():
                return
            if block.number < next_attempt:
                continue
            try:
                metagraph = self.metagraph()
                interval = max(metagraph.tempo, weights.min_interval_to_set_weights(self.substrate, self.netuid))
                due = self._own(metagraph).last_update + interval
                # The iterator can be behind the chain, but the metagraph is current.
                if metagraph.block < due:
                    next_attempt = due
                    continue
                scores = strategy(metagraph)
                next_attempt = metagraph.block + interval
                if scores is not None:
                    receipt = self.set_weights(scores)
                    logger.info("set the weights of subnet %s in block %s", self.netuid, receipt.block)
            except MyceliumError as error:
                next_attempt = block.number + _RETRY_BLOCKS
                logger.error("cannot set the weights of subnet %s: %s", self.netuid, error)
