"""A miner that publishes its axon and a commitment, and answers validators."""

import argparse
import sys
import time
import typing

import bittensor as bt

from protocol import Square, configure, log, outcome

SYNC_INTERVAL_S = 12


class Miner:
    """Serves `Square` to the hotkeys that have a validator permit."""

    def __init__(self, config: "bt.Config") -> None:
        self.config = config
        self.wallet = bt.Wallet(config=config)
        self.subtensor = bt.Subtensor(config=config)
        self.metagraph = self.subtensor.metagraph(config.netuid)
        self.axon = bt.Axon(wallet=self.wallet, config=config)
        self.axon.attach(forward_fn=self.forward, blacklist_fn=self.blacklist)
        if config.axon.ip != "[::]":
            # The SDK listens on all addresses, whatever the flag contains.
            self.axon.fast_config.host = config.axon.ip

    async def forward(self, synapse: Square) -> Square:
        """Solve a task."""
        synapse.square = synapse.number**2
        log("answered", validator=synapse.dendrite.hotkey)
        return synapse

    async def blacklist(self, synapse: Square) -> typing.Tuple[bool, str]:  # noqa: UP006 - the SDK compares the type
        """Refuse all callers but validators."""
        graph = self.metagraph
        validators = {hotkey for hotkey, permit in zip(graph.hotkeys, graph.validator_permit) if permit}
        return synapse.dendrite.hotkey not in validators, "only validators can send tasks"

    def publish(self) -> None:
        """Publish the axon and the commitment. Ends the program if the chain does not get them."""
        netuid = self.config.netuid
        success, message = outcome(self.subtensor.serve_axon(netuid=netuid, axon=self.axon))
        log("axon", success=success, message=message)
        if success:
            success, message = outcome(self.subtensor.set_commitment(self.wallet, netuid, self.config.commitment))
            log("commitment", success=success, message=message)
        if not success:
            sys.exit(1)

    def run(self) -> None:
        """Serve until the process is stopped."""
        log("started", hotkey=self.wallet.hotkey.ss58_address, bittensor=bt.__version__)
        self.axon.start()
        self.publish()
        while True:
            time.sleep(SYNC_INTERVAL_S)
            self.metagraph = self.subtensor.metagraph(self.config.netuid)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--commitment", default="square/1", help="text that the miner publishes on the chain")
    Miner(configure(parser)).run()
