"""The journal stops growing, whether submissions take effect, change nothing or fail."""

import pytest

from mycelium import aio
from mycelium.errors import SidecarError
from mycelium.sidecar import Sidecar
from pods import JOURNAL_MAX
from repetition import MARGINS, TIMEOUT_S, repetitions
from world import MINER_IP

# The journal's limit for requests that had no effect.
JOURNAL_WITHOUT_EFFECT_MAX = 64


def with_journal(pods, sidecar):
    return pods.meters() | {"journal": lambda: {"entries": len(sidecar.submissions())}}


def test_unchanged_submissions_are_forgotten(pods, repeat):
    sidecar = Sidecar(pods.miner.socket, TIMEOUT_S)

    def publish_again(_):
        assert sidecar.publish_axon(MINER_IP, pods.gate_port).state == "unchanged"

    sidecar.publish_axon(MINER_IP, pods.gate_port)
    for number in range(JOURNAL_WITHOUT_EFFECT_MAX):
        publish_again(number)
    repeat(publish_again, with_journal(pods, sidecar), times=10 * JOURNAL_WITHOUT_EFFECT_MAX)


def test_failed_submissions_are_forgotten(pods, repeat):
    sidecar = Sidecar(pods.validator.socket, TIMEOUT_S)

    def set_weights_of_missing_mechanism(_):
        with pytest.raises(SidecarError):
            sidecar.set_weights({1: 1.0}, mechanism=1)

    for number in range(JOURNAL_WITHOUT_EFFECT_MAX):
        set_weights_of_missing_mechanism(number)
    assert [each.state for each in sidecar.submissions()].count("failed") == JOURNAL_WITHOUT_EFFECT_MAX
    repeat(set_weights_of_missing_mechanism, with_journal(pods, sidecar), times=10 * JOURNAL_WITHOUT_EFFECT_MAX)


def test_finalised_submissions_are_forgotten(pods, repeat):
    sidecar = Sidecar(pods.validator.socket, TIMEOUT_S)

    async def set_weights(number):
        weights = {0: 1.0, 1: 2.0 + number % 100}
        if number % 2:
            submission = await aio.call(sidecar.set_weights, weights, timeout=TIMEOUT_S)
        else:
            submission = sidecar.set_weights(weights, timeout=TIMEOUT_S)
        assert submission.state == "finalized"

    times = 10 * JOURNAL_MAX
    margins = pods.journal_margins(repetitions(times))
    # pydantic caches up to 16,384 short strings of JSON responses, such as idempotency keys.
    margins["test", "python_objects"] = MARGINS["python_objects"] + min(repetitions(times), 16_384)
    repeat(set_weights, pods.meters(), times=times, margins=margins)
