"""A validator that queries all miners, keeps their scores in a file, and sets weights."""

import argparse
import asyncio
import json
import secrets
from pathlib import Path

import bittensor as bt

from protocol import Square, configure, log, outcome

QUERY_TIMEOUT_S = 12


class Validator:
    """Gives a miner one point for each correct answer."""

    def __init__(self, config: "bt.Config") -> None:
        self.config = config
        self.wallet = bt.Wallet(config=config)
        self.subtensor = bt.Subtensor(config=config)
        self.dendrite = bt.Dendrite(wallet=self.wallet)
        directory = Path.home() / ".bittensor/miners" / self.wallet.name / self.wallet.hotkey_str
        self.file = directory / f"netuid{config.netuid}/validator/scores.json"
        self.file.parent.mkdir(parents=True, exist_ok=True)
        self.scores: dict[str, int] = json.loads(self.file.read_text()) if self.file.exists() else {}

    async def forward(self, metagraph: "bt.Metagraph") -> None:
        """Send a task to each miner, and save the new scores."""
        axons = [axon for axon in metagraph.axons if axon.is_serving]
        number = secrets.randbelow(1000)
        answers = await self.dendrite(axons, Square(number=number), deserialize=False, timeout=QUERY_TIMEOUT_S)
        for axon, answer in zip(axons, answers):
            correct = answer.square == number**2
            self.scores[axon.hotkey] = self.scores.get(axon.hotkey, 0) + correct
            log("queried", miner=axon.hotkey, correct=correct, message=answer.dendrite.status_message)
        new = self.file.with_suffix(".new")
        new.write_text(json.dumps(self.scores))
        new.replace(self.file)

    def set_weights(self, metagraph: "bt.Metagraph") -> bool:
        """Set the scores as weights, if a miner has a point."""
        weights = {uid: self.scores[hotkey] for uid, hotkey in enumerate(metagraph.hotkeys) if self.scores.get(hotkey)}
        if not weights:
            return False
        result = self.subtensor.set_weights(
            wallet=self.wallet,
            netuid=self.config.netuid,
            uids=list(weights),
            weights=[float(weight) for weight in weights.values()],
            wait_for_inclusion=True,
            wait_for_finalization=False,
        )
        success, message = outcome(result)
        log("weights", success=success, message=message, uids=list(weights))
        return success

    async def run(self) -> None:
        """Query and set weights in turn."""
        log("started", hotkey=self.wallet.hotkey.ss58_address, bittensor=bt.__version__, scores=self.scores)
        async with self.dendrite:
            while True:
                metagraph = self.subtensor.metagraph(self.config.netuid)
                await self.forward(metagraph)
                if self.set_weights(metagraph) and self.config.once:
                    break
                await asyncio.sleep(self.config.interval)
        self.subtensor.close()


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--interval", type=float, default=12, help="seconds between two rounds")
    parser.add_argument("--once", action="store_true", help="end after the first weights that the chain accepts")
    asyncio.run(Validator(configure(parser)).run())
