"""Metagraphs and matrices as objects of numpy, pandas and torch, and as tables of a notebook."""

import asyncio
import sys
from pathlib import Path

import numpy as np
import pytest

from mycelium import aio
from mycelium.chain import weights
from mycelium.chain.fetch_nodes import get_nodes_for_netuid
from mycelium.chain.interface import SubstrateInterface, get_substrate
from mycelium.chain.metagraph import Metagraph, get_metagraph
from mycelium.errors import MissingExtraError
from mycelium.models import Neuron
from mycelium.sidecar import Sidecar
from processes import ALICE, BOB, CHARLIE, CHARLIES_AXON, DAVE, NETUID, Devchain

pytestmark = pytest.mark.usefixtures("both")


@pytest.fixture(scope="module")
def substrate(chain: Devchain) -> SubstrateInterface:
    return get_substrate(subtensor_address=chain.url)


def test_lookup_by_hotkey_follows_copies_and_changes(substrate):
    metagraph, unused = (get_metagraph(substrate, NETUID, block=0) for _ in range(2))
    assert metagraph.by_hotkey(DAVE).uid == 3
    assert (metagraph, metagraph.model_dump()) == (unused, unused.model_dump())
    assert metagraph.model_copy(update={"neurons": metagraph.neurons[:2]}).by_hotkey(DAVE) is None
    metagraph.neurons.reverse()
    assert [metagraph.by_hotkey(hotkey).hotkey for hotkey in (ALICE, DAVE)] == [ALICE, DAVE]


def test_metagraph_has_a_row_for_each_neuron(substrate: SubstrateInterface) -> None:
    metagraph = get_metagraph(substrate, NETUID, block=0)
    array = metagraph.to_numpy()
    assert array["uid"].tolist() == [0, 1, 2, 3, 4]
    assert array["hotkey"][0] == ALICE
    assert array["total_stake"].tolist() == [neuron.total_stake for neuron in metagraph.neurons]
    assert array["axon"].tolist() == ["", "", "{}:{}".format(*CHARLIES_AXON), "[fe80::1]:65535", ""]
    assert (array["active"].dtype.kind, array["last_update"].dtype.kind) == ("b", "i")
    frame = metagraph.to_pandas()
    assert list(frame.columns) == list(array.dtype.names or ())
    assert frame.set_index("hotkey").loc[DAVE, "uid"] == 3
    assert frame[frame.axon != ""].hotkey.tolist() == [CHARLIE, DAVE]


def test_metagraph_of_fiber_has_the_columns_of_its_nodes(substrate: SubstrateInterface) -> None:
    metagraph = Metagraph(substrate, NETUID, load_old_nodes=False)
    assert len(metagraph.to_pandas()) == 0
    metagraph.sync_nodes()
    assert metagraph.to_pandas().node_id.tolist() == [0, 1, 2, 3, 4]
    assert metagraph.to_numpy()["stake"][1] == metagraph.nodes[BOB].stake


def test_matrix_has_a_row_and_a_column_for_each_neuron(substrate: SubstrateInterface, socket: Path) -> None:
    matrix = weights.get_weights(substrate, NETUID)
    array = matrix.to_numpy()
    assert array.shape == (5, 5)
    assert array[0].tolist() == pytest.approx([0, 0, 2 / 3, 1 / 3, 0], abs=1e-4)
    assert array.sum(axis=1).tolist() == pytest.approx([1, 1, 0, 0, 0])
    assert matrix.to_pandas().loc[0, 2] == matrix[0][2]
    assert weights.get_bonds(substrate, NETUID, block=0).to_numpy().tolist() == np.zeros((5, 5)).tolist()
    # The sidecar does not send the number of neurons with a matrix.
    of_sidecar = Sidecar(socket).weights()
    assert of_sidecar.to_numpy().shape == (4, 4)
    assert (of_sidecar.to_numpy(size=5) == array).all()
    with pytest.raises(ValueError, match="size: `3` is not an integer from 4 to 65536"):
        of_sidecar.to_numpy(size=3)


def test_tensors_have_the_values_of_the_arrays(substrate: SubstrateInterface, monkeypatch: pytest.MonkeyPatch) -> None:
    """Use numpy in place of torch, which is too large for the tests. Both have `asarray` and `float32`."""
    monkeypatch.setitem(sys.modules, "torch", np)
    metagraph = get_metagraph(substrate, NETUID)
    tensors = metagraph.to_torch()
    assert tensors.keys() == Neuron.model_fields.keys() - {"hotkey", "coldkey", "axon"}
    assert (tensors["total_stake"].dtype, tensors["uid"].dtype) == (np.float32, np.int64)
    assert weights.get_weights(substrate, NETUID).to_torch().dtype == np.float32


@pytest.mark.parametrize("library", ["numpy", "pandas", "torch"])
def test_error_names_a_missing_library(
    substrate: SubstrateInterface, monkeypatch: pytest.MonkeyPatch, library: str
) -> None:
    monkeypatch.setitem(sys.modules, library, None)
    metagraph, matrix = get_metagraph(substrate, NETUID), weights.get_weights(substrate, NETUID)
    for table in (metagraph, matrix):
        with pytest.raises(MissingExtraError, match=f"run `pip install {library}`"):
            getattr(table, f"to_{library}")()


def test_notebook_shows_a_table_with_a_limit(substrate: SubstrateInterface) -> None:
    metagraph = get_metagraph(substrate, NETUID, block=0)
    html = metagraph._repr_html_()
    assert "Subnet 1: 5 neurons" in html
    assert html.count("<tr>") == 6
    assert f"<td>{ALICE}</td>" in html
    neuron = metagraph.neurons[0].model_copy(update={"hotkey": "<script>"})
    html = metagraph.model_copy(update={"neurons": [neuron] * 256})._repr_html_()
    assert "Subnet 1: 50 of 256 neurons" in html
    assert (html.count("<tr>"), html.count("&lt;script&gt;"), "<script>" in html) == (51, 50, False)


def test_blocking_calls_work_in_a_running_event_loop(chain: Devchain) -> None:
    async def cell() -> int:
        """Run as the cells of a notebook do."""
        nodes = get_nodes_for_netuid(get_substrate(subtensor_address=chain.url), NETUID)
        async with aio.connect(chain.url) as connection:
            later = await connection.nodes(NETUID)
        # An epoch between the reads changes the stakes.
        assert [node.hotkey for node in later] == [node.hotkey for node in nodes]
        return len(nodes)

    assert asyncio.run(cell()) == 5
