"""The package's own modules contain the code. Fiber's paths give the same objects, and guides do not use them."""

import pickle
import re
import subprocess
import sys
from importlib import import_module

import pytest

from mycelium import connection, models, sidecar
from snippets import DOCS, ROOT

# For each old path and own module: the names that both have.
MOVED = {
    ("chain.weights", "weights"): "Matrix Wait WeightsReceipt get_bonds get_weights logger normalize set_weights "
    "to_u16 validate_weights",
    ("chain.metagraph", "metagraph"): "Performance Statistics follow_metagraph get_metagraph get_metagraphs "
    "get_performance logger statistics validators",
    ("chain.metagraph", "weights"): "get_weights",
    ("chain.fetch_nodes", "metagraph"): "get_neurons",
    ("chain.fetch_nodes", "connection"): "HasUrl SubstrateInterface",
    ("chain.weights", "connection"): "SubstrateInterface",
    ("chain.metagraph", "connection"): "SubstrateInterface",
    ("chain.chain_utils", "keypair"): "Keypair",
    ("chain.interface", "connection"): "TIMEOUT Block Call ChainValue ExtrinsicReceipt QueryMapResult SignedExtrinsic "
    "StorageKey",
    ("chain.chain_utils", "connection"): "get_block_time",
    ("chain.chain_utils", "stake"): "add_stake get_stake move_stake remove_stake",
    ("chain.chain_utils", "subnets"): "get_hyperparameters get_netuids",
    ("chain.chain_utils", "wallet"): "get_coldkeypub_file_path get_hotkey_file_path load_coldkeypub_keypair "
    "load_hotkey_keypair",
    ("chain.commitments", "commitments"): "get_raw_commitment logger publish_raw_commitment query_commitment "
    "set_commitment",
    ("chain.models", "commitments"): "CommitmentDataField CommitmentDataFieldType CommitmentQuery RawCommitmentQuery",
    ("validator.handshake", "auth"): "connect connect_async",
    ("sidecar", "models"): "Author Axon Event MatrixRow Metagraph Neuron Status Submission ValueProof",
}

FIBER = "(?:chain|validator|miner|encrypted|networking|utils|logging_utils)"
FIBER_PATH = re.compile(rf"\bmycelium\.{FIBER}\b[\w.]*|\bfrom mycelium import [\w, ]*\b{FIBER}\b")


@pytest.mark.parametrize(("old", "own"), MOVED)
def test_old_path_gives_the_same_objects(old: str, own: str) -> None:
    for name in MOVED[old, own].split():
        found = getattr(import_module(f"mycelium.{old}"), name)
        assert found is getattr(import_module(f"mycelium.{own}"), name)
        assert not FIBER_PATH.match(getattr(found, "__module__", ""))


def test_pickles_find_the_matrix_of_the_sidecar() -> None:
    assert sidecar.Matrix is models.RawMatrix


@pytest.mark.parametrize(
    ("old", "value"),
    [
        ("chain.interface", connection.Block(1, "0x00")),
        ("chain.interface", connection.SubstrateInterface("ws://127.0.0.1:1", connect=False)),
        ("sidecar", models.MatrixRow(uid=0, values=[models.MatrixValue(uid=1, value=2)])),
    ],
)
def test_pickle_with_an_old_path_loads(old: str, value: object) -> None:
    # Protocol 0 has the names of modules as lines of text.
    data, count = re.subn(rb"cmycelium\.[\w.]+\n", f"cmycelium.{old}\n".encode(), pickle.dumps(value, 0))
    assert count
    assert repr(pickle.loads(data)) == repr(value)  # noqa: S301


def test_guides_and_examples_use_no_path_of_fiber() -> None:
    pages = [ROOT / "README.md", ROOT / "python/README.md", *(ROOT / "python/examples").glob("*.py")]
    pages += [page for page in DOCS.glob("*.md") if page.name != "from-fiber-or-sdk.md"]
    assert {page: found for page in pages if (found := FIBER_PATH.findall(page.read_text()))} == {}


def loaded_by(modules: str) -> list[str]:
    program = f"import sys; from mycelium import {modules}; print(*sys.modules)"
    return subprocess.check_output([sys.executable, "-c", program], text=True).split()


def test_store_does_not_load_pydantic():
    assert "pydantic" not in loaded_by("store")


def test_own_modules_load_no_adapter() -> None:
    own = "auth, commitments, connection, metagraph, models, scores, sidecar, stake, store, subnets, wallet, weights"
    loaded = loaded_by(f"{own}, ValidatorClient")
    assert sorted(filter(FIBER_PATH.match, loaded)) == ["mycelium.validator", "mycelium.validator.validator_client"]


def test_readers_of_nodes_and_wallets_load_no_models() -> None:
    assert "pydantic" not in loaded_by("chain, wallet; chain.fetch_nodes, chain.chain_utils, chain.interface")
