"""Everything that a validator does on the chain. Users import the class from `mycelium`."""

import logging
import threading
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from mycelium import _arguments, _scores, constants, stake, weights
from mycelium._axon import _publish_axon, ip_to_int, ip_version
from mycelium.connection import HasUrl, StorageKey, SubstrateInterface, own_connection
from mycelium.errors import ArgumentError, ChainConnectionError, MyceliumError, NotRegisteredError
from mycelium.keypair import ColdWallet, KeypairLike, Wallet, coldkey_of, hotkey_of
from mycelium.metagraph import get_metagraph
from mycelium.models import Metagraph, Neuron
from mycelium.stake import _RATE_TOLERANCE

logger = logging.getLogger("mycelium.validator")

Scores = _scores.Scores
"""Scores by UID or by hotkey, or an array, a tensor or a series."""

# Blocks until the next attempt after an error.
_RETRY_BLOCKS = 5

# Seconds between checks of `stop` while no block arrives, and between attempts during an outage.
_TICK = 1.0


@dataclass
class _Epoch:
    """Progress of `run` in one epoch."""

    start: int | None = None
    """First block of the last epoch for which the strategy has returned."""
    scores: Scores | None = None
    """Its result."""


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
        return self._neuron(self.metagraph(), self.hotkey)

    def _neuron(self, metagraph: Metagraph, hotkey: str) -> Neuron:
        neuron = metagraph.by_hotkey(hotkey)
        if neuron is None:
            raise NotRegisteredError(
                f"hotkey {hotkey} is not registered in subnet {self.netuid}: register it with the coldkey"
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

    def add_stake(self, tao: float, *, rate_tolerance: float = _RATE_TOLERANCE) -> None:
        """Buy alpha for TAO of the coldkey, and stake it on the hotkey, as `mycelium.stake.add_stake` does."""
        coldkey = self._required_coldkey("stake")
        stake.add_stake(self.substrate, coldkey, self.hotkey, self.netuid, tao, rate_tolerance=rate_tolerance)

    def remove_stake(self, alpha: float, *, rate_tolerance: float = _RATE_TOLERANCE) -> None:
        """Sell alpha that the coldkey has staked on the hotkey, as `mycelium.stake.remove_stake` does."""
        coldkey = self._required_coldkey("stake")
        stake.remove_stake(self.substrate, coldkey, self.hotkey, self.netuid, alpha, rate_tolerance=rate_tolerance)

    def _required_coldkey(self, task: str) -> KeypairLike:
        if self._coldkey is None:
            raise ArgumentError(
                f"coldkey: the {task} needs the coldkey: run this call outside the cluster, with `coldkey=`"
            )
        return coldkey_of(self._coldkey)

    def run(
        self,
        strategy: Callable[[Metagraph], Scores | None],
        stop: threading.Event | None = None,
        *,
        version_key: int = 0,
        mechanism: int | None = None,
        on_behalf_of: str | None = None,
    ) -> None:
        """Set weights once in each epoch, as soon as the rate limit of the subnet allows it.

        `strategy` gets the metagraph and returns scores, or `None` to skip this epoch. Scores and options are
        those of `mycelium.set_weights`. Errors of this package are logged, and the next attempt in the epoch uses the
        same scores. So the method outlives outages, also at its start. Other errors of `strategy` end it.

        After `stop` was set, the method returns within a second, or after the call that is in progress.
        """
        if not callable(strategy):
            raise ArgumentError(f"strategy: `{strategy!r}` is not a function: pass one that takes the metagraph")
        if stop is not None and not hasattr(stop, "is_set"):
            raise ArgumentError(f"stop: `{stop!r}` is not an event: use `threading.Event()`")
        if on_behalf_of is not None:
            on_behalf_of = _arguments.address("on_behalf_of", _arguments.text("on_behalf_of", on_behalf_of))
        options = {
            "version_key": _arguments.integer("version_key", version_key, 2**64 - 1),
            "mechanism": None if mechanism is None else _arguments.integer("mechanism", mechanism, 15),
            "on_behalf_of": on_behalf_of,
        }

        # The chain accepts weights also while its finality stalls.
        heads = self.substrate._client.heads(finalized=False)
        epoch = _Epoch()
        block: int | None = None
        # Blocks with nothing to do. A development chain can return to a block before them.
        idle = range(0)
        while stop is None or not stop.is_set():
            if (head := heads.next(_TICK)) is not None:
                block = head[0]
            if block is None or block in idle or (stop is not None and stop.is_set()):
                continue
            try:
                idle = range(block, self._set_due_weights(strategy, epoch, options))
            except MyceliumError as error:
                idle = range(0) if isinstance(error, ChainConnectionError) else range(block, block + _RETRY_BLOCKS)
                logger.error("cannot set the weights of subnet %s: %s", self.netuid, error)

    def _set_due_weights(
        self, strategy: Callable[[Metagraph], Scores | None], epoch: _Epoch, options: dict[str, Any]
    ) -> int:
        """Set the weights if they are due, and return the block of the next check."""
        metagraph = self.metagraph()
        uid = self._neuron(metagraph, options["on_behalf_of"] or self.hotkey).uid
        index = self.netuid + weights._MECHANISM_STRIDE * (options["mechanism"] or 0)
        keys = [
            StorageKey("SubtensorModule", "LastUpdate", (index,)),
            StorageKey("SubtensorModule", "WeightsSetRateLimit", (self.netuid,)),
        ]
        (_, updates), (_, rate_limit) = self.substrate.query_multi(keys, metagraph.block_hash)
        last_update = updates.value[uid] if uid < len(updates.value or ()) else 0

        # This is the block of the last epoch. If the subnet runs no epochs, it still advances with each tempo.
        start = metagraph.block - (metagraph.block - metagraph.last_step) % (metagraph.tempo + 1)
        next_epoch = max(start + metagraph.tempo, metagraph.block + 1)
        # Block 0 stands for never.
        if last_update >= max(start, 1):
            return next_epoch
        if last_update and metagraph.block < last_update + int(rate_limit):
            return int(last_update + int(rate_limit))

        if epoch.start != start:
            epoch.scores = strategy(metagraph)
            epoch.start = start
        if epoch.scores is not None:
            receipt = self.set_weights(epoch.scores, **options)
            logger.info("set the weights of subnet %s in block %s", self.netuid, receipt.block)
        return next_epoch
