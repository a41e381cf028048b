"""Validator of a subnet that gives work to its miners through the store. Every validator runs this program."""

import hashlib
import os
import secrets
import signal
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

from mycelium.downloads import download
from mycelium.errors import DownloadError, MyceliumError, StoreError
from mycelium.locks import Leader
from mycelium.scores import ScoreTable
from mycelium.sidecar import Sidecar
from mycelium.store import Store
from mycelium.work import start_round

# How long the miners have. Allow at least 30 seconds, so that they can reconnect if a validator fails.
ROUND_S = float(os.environ.get("ROUND_S", "60"))
PAUSE_S = float(os.environ.get("PAUSE_S", "12"))
RESULT_BYTES = 100_000
SCORES = "shared/scores"

sidecar = Sidecar()
store = Store()


def grade(task: bytes, answer: bytes) -> float:
    """Return 1 if the answer links to the correct result, and 0 for anything else."""
    try:
        result = download(answer, max_bytes=RESULT_BYTES, deadline=10)
    except DownloadError:
        return 0.0
    return float(result == hashlib.shake_256(task).digest(RESULT_BYTES))


def play_round(leader: Leader, scores: ScoreTable) -> None:
    """Give each miner a task of its own, and score the answers."""
    # Do not leave out hotkeys with a validator permit, because the best miners earn one.
    own = {member.hotkey for member in sidecar.consensus().members}
    miners = [neuron.hotkey for neuron in sidecar.metagraph().neurons if neuron.hotkey not in own]
    round_ = start_round(leader, "expand", {miner: secrets.token_hex(16) for miner in miners})
    answers = round_.collect(timeout=ROUND_S)
    with ThreadPoolExecutor(32) as pool:
        grades = {miner: pool.submit(grade, task, answers.get(miner, b"")) for miner, task in round_.tasks.items()}
    scores.update({miner: future.result() for miner, future in grades.items()})
    scores.retain(miners)
    scores.save()
    round_.finish()
    print(f"round {round_.number}: {len(answers)} of {len(round_.tasks)} miners have answered")


def lead() -> None:
    """Play rounds whenever this validator leads."""
    while True:
        try:
            with store.leadership("rounds", idle_timeout=600) as leader:
                scores = ScoreTable(store=leader, key=SCORES)
                while not leader.outranked:
                    play_round(leader, scores)
                    time.sleep(PAUSE_S)
        except MyceliumError as error:  # noqa: PERF203
            print(f"the round has failed: {error}")
            time.sleep(1)


def main() -> None:
    """Set the leader's scores as weights. While the store is down, the last scores are used."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    leading = threading.Thread(target=lead, daemon=True)
    leading.start()
    scores = ScoreTable()
    while leading.is_alive():
        try:
            with suppress(StoreError):
                scores = ScoreTable(store=store, key=SCORES)
            status = sidecar.status()
            # Remove this check in your own subnet. It keeps the example from replacing a hotkey's real weights.
            if status.chain.genesis_hash and not status.chain.local:
                sys.exit("this program is only an example: use a development chain")
            is_due = status.neuron and sidecar.metagraph().block - status.neuron.last_update >= 100
            if is_due and any(scores.values()):
                sidecar.set_weights(scores)
        except MyceliumError as error:
            print(f"no weights: {error}")
        time.sleep(12)
    sys.exit("the rounds have stopped after an unexpected error")


if __name__ == "__main__":
    main()
