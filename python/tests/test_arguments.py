"""Wrong arguments raise an error that names the argument, its value and the rule."""

from collections.abc import Callable
from typing import Any

import numpy as np
import pytest

import mycelium
from mycelium import Keypair, SubstrateInterface, auth
from mycelium.chain import chain_utils, commitments, metagraph, post_ip_to_chain, signatures, weights
from mycelium.chain.fetch_nodes import get_neurons, get_nodes_for_netuid
from mycelium.chain.interface import get_substrate
from mycelium.errors import ArgumentError, MyceliumError
from processes import ALICE, Devchain

pytestmark = pytest.mark.usefixtures("both")

_KEYPAIR = Keypair.create_from_uri("//Alice")


def _set_weights(substrate: Any, **wrong: Any) -> object:  # noqa: ANN401
    given: dict[str, Any] = {"keypair": _KEYPAIR, "netuid": 1, "weights": {2: 1.0}, "url": substrate}
    return mycelium.set_weights(**given | wrong)


# The connection is an argument, so that the cases can be a table. Its type is unknown to allow wrong calls.
CASES: dict[str, Callable[[Any], object]] = {
    "substrate: `NoneType` is not a connection": lambda chain: _set_weights(chain, url=None),
    "substrate: `str` is not a connection": lambda _: get_nodes_for_netuid("ws://host:1", 1),  # type: ignore[arg-type]
    "url: `''` is not a text": lambda _: get_substrate(None, ""),
    "Unrecognized chain network: 5": lambda _: get_substrate(5),  # type: ignore[arg-type]
    "fallback_urls: `ws://b:1` is not a list": lambda _: SubstrateInterface("ws://a:1", fallback_urls="ws://b:1"),
    "retries: SubstrateInterface has no such option": lambda _: SubstrateInterface("ws://a:1", retries=3),
    "netuid: `abc` is not an integer": lambda chain: _set_weights(chain, netuid="abc"),
    "netuid: `0` is the root network": lambda chain: _set_weights(chain, netuid=0),
    "netuid: `None` is not an integer": lambda chain: metagraph.get_metagraph(chain, None),  # type: ignore[arg-type]
    "keypair: `NoneType` is not a keypair": lambda chain: _set_weights(chain, keypair=None),
    "timeout: `-1` is invalid": lambda chain: _set_weights(chain, timeout=-1),
    "idempotency_key: `''` is not a text": lambda chain: _set_weights(chain, idempotency_key=""),
    "is not a valid idempotency key": lambda chain: _set_weights(chain, idempotency_key="x" * 500),
    "on_behalf_of: `x` has the wrong length": lambda chain: _set_weights(chain, on_behalf_of="x"),
    "version_key: `-1` is not an integer": lambda chain: _set_weights(chain, version_key=-1),
    "weights: `list` is not a dict": lambda chain: _set_weights(chain, weights=[1.0]),
    "weights: `ndarray` has 2 dimensions": lambda chain: _set_weights(chain, weights=np.ones((2, 2))),
    "weights: `2.5` is not an integer": lambda chain: _set_weights(chain, weights={2.5: 1}),
    "validator: `x` has the wrong length": lambda chain: weights.validate_weights(
        "x", netuid=1, weights={2: 1}, url=chain
    ),
    "weights: `70000` is not an integer": lambda chain: _set_weights(chain, weights={70_000: 1}),
    "module: `NoneType` is not a text": lambda chain: chain.query(None, "Number"),
    "block_hash: `int` is not a text": lambda chain: chain.query("System", "Number", None, 5),
    "block_hash: `0x12` is not a block hash": lambda chain: chain.query("System", "Number", None, "0x12"),
    "keys: `0` keys select one value of System.Number": lambda chain: chain.query_map("System", "Number"),
    "keys: `1` keys do not match System.Number: use 0": lambda chain: chain.query("System", "Number", [1]),
    "`1` keys do not match SubtensorModule.Uids: use 2": lambda chain: chain.query("SubtensorModule", "Uids", [1]),
    "params: `{1}` cannot be an argument": lambda chain: chain.query("SubtensorModule", "Uids", [{1}]),
    "call_params: `list` is not a dict": lambda chain: chain.compose_call("System", "remark", [1]),
    "call: `NoneType` is not a call": lambda chain: chain.create_signed_extrinsic(None, _KEYPAIR),
    "extrinsic: `NoneType` is not signed": lambda chain: chain.submit_extrinsic(None),
    "nonce: `-1` is not an integer": lambda chain: chain.create_signed_extrinsic(
        chain.compose_call("System", "remark", {"remark": "0x"}), _KEYPAIR, nonce=-1
    ),
    "wallet_name: `NoneType` is not a text": lambda _: chain_utils.load_hotkey_keypair(None, "x"),  # type: ignore[arg-type]
    "mnemonic: `NoneType` is not a text": lambda _: Keypair.create_from_mnemonic(None),  # type: ignore[arg-type]
    "crypto_type: `300` is not supported": lambda _: Keypair.create_from_uri("//Alice", crypto_type=300),
    "ss58_format: `99999` is not an integer": lambda _: Keypair.create_from_uri("//Alice", ss58_format=99_999),
    "data: `NoneType` cannot be signed": lambda _: _KEYPAIR.sign(None),  # type: ignore[arg-type]
    "fields: a field is not a pair": lambda chain: commitments.set_commitment(chain, _KEYPAIR, 1, [5]),  # type: ignore[list-item]
    "external_port: `0` is not an integer": lambda chain: post_ip_to_chain.post_node_ip_to_chain(
        chain, _KEYPAIR, 1, "10.1.2.3", 0, ALICE
    ),
    "node_ids: `NoneType` is not a list": lambda chain: weights.set_node_weights(chain, _KEYPAIR, None, None, 1, 0),  # type: ignore[arg-type]
    "node_id: `None` is not an integer": lambda chain: weights.blocks_since_last_update(chain, 1, None),  # type: ignore[arg-type]
    "weights: `str` is not a dict": lambda _: weights.normalize("x"),  # type: ignore[arg-type]
    "where: `int` is not a function": lambda chain: get_neurons(chain, 1, where=5),  # type: ignore[arg-type]
    "has_axon: `yes` is not True": lambda chain: get_neurons(chain, 1, has_axon="yes"),  # type: ignore[arg-type]
    "progress: `int` is not a function": lambda chain: _set_weights(chain, progress=5),
    "min_stake: `str` is not a number": lambda chain: get_neurons(chain, 1, min_stake="x"),  # type: ignore[arg-type]
    "fallback_urls: `None` is not a list": lambda _: get_substrate(None, "ws://a:1", fallback_addresses=None),  # type: ignore[arg-type]
    "hostname: `nowhere.invalid` has no address": lambda _: post_ip_to_chain.resolve_hostname_to_ip("nowhere.invalid"),
    "message: `int` is not a text": lambda _: signatures.sign_message(_KEYPAIR, 5),  # type: ignore[arg-type]
    "target: `bytes` is not a text": lambda _: auth.sign(_KEYPAIR, "GET", b"/", receiver=ALICE),  # type: ignore[arg-type]
    "node_id: `99` is not a neuron": lambda chain: weights.blocks_since_last_update(chain, 1, 99),
}


@pytest.fixture(scope="module")
def substrate(chain: Devchain) -> SubstrateInterface:
    return get_substrate(None, chain.url)


@pytest.mark.parametrize(("message", "call"), CASES.items(), ids=range(len(CASES)))
def test_errors_name_the_argument(message: str, call: Callable[[Any], object], substrate: SubstrateInterface) -> None:
    with pytest.raises(ArgumentError) as raised:
        call(substrate)
    assert message in str(raised.value)
    assert isinstance(raised.value, MyceliumError)
