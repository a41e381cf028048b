"""Example validator: sends signed requests to the miners, shares its scores through the store, and sets weights."""

import os
import secrets
import socket
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPException
from statistics import fmean
from typing import Annotated

from protocol import PATH, Numbers, exit_on_public_chain, exit_on_sigterm
from pydantic import BaseModel, Field, ValidationError

from mycelium.errors import MyceliumError, SidecarError, StoreError
from mycelium.metagraph import Metagraph, Neuron
from mycelium.models import Axon
from mycelium.scores import ScoreTable, proportional
from mycelium.sidecar import Sidecar
from mycelium.store import Store

INTERVAL_S = float(os.environ.get("INTERVAL_S", "12"))
# Blocks between two updates of the weights. The default is the usual rate limit of a subnet.
WEIGHTS_BLOCKS = int(os.environ.get("WEIGHTS_BLOCKS", "100"))
# Blocks for which the scores of another validator count.
SHARED_BLOCKS = 200
# Share of the last round in a score, so that one lost request does not remove a miner from the weights.
SMOOTHING = 0.3
# File in which the scores survive a restart. Without it, they start again with the first round.
SCORES_FILE = os.environ.get("SCORES_FILE") or None
# Limits for the whole response of one miner.
DEADLINE_S = 3
RESPONSE_BYTES_MAX = 65536

sidecar = Sidecar()
store = Store(timeout=3)


class Report(BaseModel):
    """The scores of one validator. They are by hotkey, because a UID can change hands."""

    block: int
    scores: dict[str, Annotated[float, Field(ge=0, le=1)]]


def ask(axon: Axon, body: bytes, headers: dict[str, str]) -> bytes:
    """Send a request, and read the response within the deadline and the size limit."""
    end = time.monotonic() + DEADLINE_S
    with closing(HTTPConnection(axon.ip, axon.port, timeout=DEADLINE_S)) as connection:
        connection.connect()
        # `timeout` applies to each read, so it does not stop a miner that sends one byte a second.
        timer = threading.Timer(end - time.monotonic(), hang_up, [connection.sock])
        timer.start()
        try:
            connection.request("POST", PATH, body, headers)
            buffer = bytearray(RESPONSE_BYTES_MAX)
            return bytes(buffer[: connection.getresponse().readinto(buffer)])
        finally:
            timer.cancel()


def hang_up(connection: socket.socket) -> None:
    """End the reads of another thread."""
    with suppress(OSError):
        connection.shutdown(socket.SHUT_RDWR)


def examine(miner: Neuron) -> float:
    """Send a signed request to a miner, and return the share of correct answers."""
    if miner.axon is None:
        return 0.0
    numbers = [secrets.randbelow(10**9) for _ in range(10)]
    body = Numbers(numbers=numbers).model_dump_json().encode()
    # An error of the sidecar ends the round, so that it does not count against the miner.
    headers = sidecar.sign_request(miner.hotkey, "POST", PATH, body)
    try:
        answers = Numbers.model_validate_json(ask(miner.axon, body, headers)).numbers
    except (OSError, HTTPException, ValueError):
        return 0.0
    return sum(answer == number**2 for number, answer in zip(numbers, answers, strict=False)) / len(numbers)


def score(metagraph: Metagraph, table: ScoreTable) -> Report:
    """Examine all neurons that have an axon, and return their moving averages."""
    miners = metagraph.serving()
    with ThreadPoolExecutor(max_workers=256) as pool:
        results = list(pool.map(examine, miners))
    hotkeys = [miner.hotkey for miner in miners]
    table.retain(hotkeys)
    table.update(dict(zip(hotkeys, results, strict=True)))
    return Report(block=metagraph.block, scores={hotkey: table[hotkey] for hotkey in hotkeys})


def share(hotkey: str, own: Report) -> list[Report]:
    """Write this validator's report to the store, and return the recent reports of the validators in its group."""
    try:
        # The store lets a validator write only below its own hotkey.
        store.put(f"validators/{hotkey}/scores", own.model_dump_json())
        # Do not read everything below `validators/`. A miner that has earned a validator permit can write there too,
        # and would score itself. Replicas share a hotkey, so the set counts each validator once.
        trusted = {member.hotkey for member in sidecar.consensus().members}
        values = [store.get(f"validators/{member}/scores") for member in trusted - {hotkey}]
    except (StoreError, SidecarError) as error:
        print(f"scores are not shared: {error}")
        return [own]
    reports = [own]
    for value in values:
        if value is not None:
            with suppress(ValidationError):
                reports.append(Report.model_validate_json(value))
    return [report for report in reports if abs(own.block - report.block) <= SHARED_BLOCKS]


def by_uid(metagraph: Metagraph, reports: list[Report]) -> dict[int, float]:
    """Return the mean score of each miner in the reports."""
    means = {}
    for neuron in metagraph.neurons:
        if scores := [report.scores[neuron.hotkey] for report in reports if neuron.hotkey in report.scores]:
            means[neuron.uid] = round(fmean(scores), 2)
    return means


def set_weights(metagraph: Metagraph, reports: list[Report]) -> int | None:
    """Set the mean scores as weights, and return their block. The sidecar uses commit-reveal if the subnet has it."""
    weights = by_uid(metagraph, reports)
    if not any(weights.values()):
        print("no weights: no miner has answered")
        return None
    submission = sidecar.set_weights(proportional(weights), wait="inclusion", timeout=30)
    print(f"block {submission.block}: weights {weights} from the scores of {len(reports)} validators")
    return submission.block


def main() -> None:
    """Run until SIGTERM. The loop continues while the sidecar, the store or the chain is down."""
    exit_on_sigterm()
    table = ScoreTable(SCORES_FILE, smoothing=SMOOTHING)
    weights_block = None
    while True:
        try:
            status = sidecar.status()
            exit_on_public_chain(status)
            if not status.chain.synced:
                print(f"no scores, the chain is not synced: {status.chain.error}")
            elif status.neuron is None:
                print(f"no scores, the hotkey {status.hotkey} is not registered")
            else:
                metagraph = sidecar.metagraph()
                report = score(metagraph, table)
                print(f"block {report.block}: scores {by_uid(metagraph, [report])}")
                reports = share(status.hotkey, report)
                # The metagraph shows new weights only after their block is final.
                if metagraph.block - max(status.neuron.last_update, weights_block or 0) >= WEIGHTS_BLOCKS:
                    weights_block = set_weights(metagraph, reports)
                if SCORES_FILE:
                    table.save()
        except MyceliumError as error:
            print(f"round failed: {error}")
        time.sleep(INTERVAL_S)


if __name__ == "__main__":
    main()
