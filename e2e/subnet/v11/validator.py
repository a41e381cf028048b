"""A validator for bittensor 11 that queries all miners, keeps their scores in a file, and sets weights."""

import argparse
import json
import secrets
import time
import urllib.request
from pathlib import Path

import bittensor as bt

from protocol import PATH, configure, log

QUERY_TIMEOUT_S = 12


class Validator:
    """Gives a miner one point for each correct answer."""

    def __init__(self, config: argparse.Namespace, wallet: bt.Wallet, subtensor: bt.Subtensor) -> None:
        self.config = config
        self.wallet = wallet
        self.subtensor = subtensor
        directory = Path.home() / ".bittensor/miners" / wallet.name / wallet.hotkey_str
        self.file = directory / f"netuid{config.netuid}/validator/scores.json"
        self.file.parent.mkdir(parents=True, exist_ok=True)
        self.scores: dict[str, int] = json.loads(self.file.read_text()) if self.file.exists() else {}

    def query(self, hotkey: str, axon: str) -> bool:
        """Send a task to a miner, and check the answer."""
        number = secrets.randbelow(1000)
        body = str(number).encode()
        headers = bt.http_auth.sign(self.wallet, method="POST", path=PATH, body=body, receiver_ss58=hotkey)
        request = urllib.request.Request(f"http://{axon}{PATH}", body, headers)
        try:
            with urllib.request.urlopen(request, timeout=QUERY_TIMEOUT_S) as response:  # noqa: S310 - always HTTP
                correct, message = response.read() == str(number**2).encode(), "Success"
        except OSError as error:
            correct, message = False, str(error)
        log("queried", miner=hotkey, correct=correct, message=message)
        return bool(correct)

    def forward(self, metagraph: bt.Metagraph) -> None:
        """Query each miner, and save the new scores."""
        for neuron in metagraph.neurons:
            if neuron.axon:
                self.scores[neuron.hotkey] = self.scores.get(neuron.hotkey, 0) + self.query(neuron.hotkey, neuron.axon)
        new = self.file.with_suffix(".new")
        new.write_text(json.dumps(self.scores))
        new.replace(self.file)

    def set_weights(self, metagraph: bt.Metagraph) -> bool:
        """Set the scores as weights, if a miner has a point."""
        scores = {neuron.uid: self.scores.get(neuron.hotkey, 0) for neuron in metagraph.neurons}
        weights = {uid: float(score) for uid, score in scores.items() if score}
        if not weights:
            return False
        intent = bt.SetWeights(netuid=self.config.netuid, uids=list(weights), weights=list(weights.values()))
        try:
            result = self.subtensor.execute(intent, self.wallet, wait_for_finalization=False)
            success, message = result.success, result.message
        except bt.BittensorError as error:
            # The SDK raises this if the chain's rate limit forbids new weights.
            success, message = False, str(error)
        log("weights", success=success, message=message, uids=list(weights))
        return bool(success)

    def run(self) -> None:
        """Query and set weights in turn."""
        log("started", hotkey=self.wallet.hotkey.ss58_address, bittensor=bt.__version__, scores=self.scores)
        while True:
            metagraph = self.subtensor.subnets.metagraph(self.config.netuid)
            self.forward(metagraph)
            if self.set_weights(metagraph) and self.config.once:
                return
            time.sleep(self.config.interval)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--interval", type=float, default=12, help="seconds between two rounds")
    parser.add_argument("--once", action="store_true", help="end after the first weights that the chain accepts")
    Validator(*configure(parser)).run()
