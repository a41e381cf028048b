"""Reads from a chain with old neurons and long epochs, whose node prunes the state of old blocks."""

from collections.abc import Iterator

import pytest

from mycelium import Keypair
from mycelium.chain import metagraph
from mycelium.chain.fetch_nodes import get_neurons
from mycelium.chain.interface import SubstrateInterface, get_substrate
from mycelium.errors import ChainError
from mycelium_devchain import Devchain

TEMPO = 60
HISTORY = 16


@pytest.fixture(scope="module")
def old_chain() -> Iterator[Devchain]:
    # A neuron is active for two epochs after its registration or its last weights.
    hyperparameters = {"tempo": TEMPO, "activity_cutoff_factor_milli": 2000}
    with Devchain(hyperparameters=hyperparameters, arguments=["--history", str(HISTORY)]) as chain:
        chain.make_blocks(4 * TEMPO)
        yield chain


@pytest.fixture
def substrate(old_chain: Devchain) -> SubstrateInterface:
    """A connection to the chain in the first block after an epoch that has rewarded uid 2."""
    substrate = get_substrate(None, old_chain.url)
    weights = {"netuid": 1, "dests": [2], "weights": [65535], "version_key": 0}
    substrate.submit_call(Keypair.create_from_uri("//Alice"), "SubtensorModule", "set_weights", weights)
    old_chain.make_blocks(1)
    while (age := metagraph.get_metagraph(substrate, 1).blocks_since_last_step) > 1:
        old_chain.make_blocks(max(TEMPO - age, 1))
    return substrate


def test_miners_are_found_although_they_set_no_weights(substrate: SubstrateInterface) -> None:
    assert [neuron.uid for neuron in get_neurons(substrate, 1, min_incentive=0.1)] == [2]
    assert len(get_neurons(substrate, 1)) == 5
    assert [neuron.uid for neuron in get_neurons(substrate, 1, active=True)] == [0]


def test_scores_are_known_after_their_changes_are_pruned(substrate: SubstrateInterface, old_chain: Devchain) -> None:
    early = metagraph.get_performance(substrate, 1)[2]
    assert early.incentive == 1
    assert early.incentive_change is not None
    old_chain.make_blocks(2 * HISTORY)
    late = metagraph.get_performance(substrate, 1)[2]
    assert (late.incentive, late.emission) == (early.incentive, early.emission)
    assert (late.incentive_change, late.dividends_change, late.emission_change) == (None, None, None)


def test_slow_loop_leaves_out_pruned_blocks(substrate: SubstrateInterface, old_chain: Devchain) -> None:
    metagraphs = metagraph.follow_metagraph(substrate, 1)
    first = next(metagraphs).block
    last = old_chain.make_blocks(TEMPO)
    blocks = [next(metagraphs).block]
    while blocks[-1] < last:
        blocks.append(next(metagraphs).block)
    assert first + 1 < blocks[0] <= last - HISTORY + 1
    assert blocks == list(range(blocks[0], last + 1))


def test_error_about_a_block_has_its_reason(substrate: SubstrateInterface) -> None:
    first = substrate.get_block_hash(1)
    with pytest.raises(ChainError) as pruned:
        substrate.query("System", "Number", block_hash=first)
    with pytest.raises(ChainError) as missing:
        substrate.query("System", "Number", block_hash="0x" + "11" * 32)
    assert (pruned.value.reason, missing.value.reason) == ("StateDiscarded", "NoBlock")
