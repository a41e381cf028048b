"""Results of queries and receipts. The expected behaviour is that of PyPI async-substrate-interface 1.1.1."""

import copy
import dataclasses
import json
import math
import operator
import os
import pickle
import random
from collections.abc import Callable
from typing import Any

import numpy as np
import pandas as pd
import pytest

from mycelium import Keypair
from mycelium.chain.fetch_nodes import _ss58_encode
from mycelium.connection import ChainValue, SubstrateInterface, _from_json, get_substrate
from mycelium.connection.results import as_builtin
from mycelium.errors import ArgumentError, ChainError, ExtrinsicError
from mycelium_devchain import Devchain
from processes import ALICE, BOB, CHARLIE, DAVE, EVE, FERDIE

SUBTENSOR = "SubtensorModule"
SIGNER = Keypair.create_from_uri("//Ferdie")

COMPARISONS = ["lt", "le", "eq", "ne", "ge", "gt"]
ARITHMETIC = ["add", "sub", "mul", "truediv", "floordiv", "mod", "and_", "or_", "xor", "rshift"]
# With a large number on the right, their results do not fit into the memory.
GROWING = [operator.mul, operator.pow, operator.lshift]
BINARY = [*(getattr(operator, name) for name in COMPARISONS + ARITHMETIC), operator.pow, operator.lshift, divmod]
UNARY: list[Any] = [
    *[operator.neg, operator.pos, operator.abs, operator.index, math.floor, math.ceil, math.trunc],
    *[bool, int, float, str, len, list, round, hash, sorted],
    *[lambda value: round(value, -1), lambda value: f"{value:>8}", lambda value: list(reversed(value))],
    *[lambda value: value[0], lambda value: value["a"], lambda value: value[1:], lambda value: 1 in value],
    *[lambda value: value.get("a"), lambda value: dict(**value), lambda value: value.upper()],
    *[copy.deepcopy, lambda value: pickle.loads(pickle.dumps(value))],  # noqa: S301
]


def random_values(count: int) -> list[Any]:
    """Return values of each type that the chain has, and the floats that programs combine them with."""
    draw = random.Random(int(os.environ.get("TEST_SEED", "0")))  # noqa: S311
    numbers = [draw.choice([1, 1, -1]) * draw.getrandbits(draw.choice([2, 4, 16, 64, 128])) for _ in range(count)]
    others = [None, True, False, "", ALICE, "0x01", [], [[1, 2]], {}, {"a": {"b": 1}}, {"b": 2}]
    return [0, 1, 3, 2**128 - 1, *numbers, draw.uniform(-9, 9), 0.5, numbers[:3], [1, 2], *others]


def outcome(function: Callable[..., object], *arguments: object) -> object:
    """Return the plain result with its type, or the fact that there is none."""
    try:
        result = function(*arguments)
    except (ArithmeticError, AttributeError, LookupError, TypeError, ValueError):
        return "error"
    plain = result.value if isinstance(result, ChainValue) else result
    return type(plain), plain


@pytest.mark.parametrize("wrap", [ChainValue, as_builtin])
@pytest.mark.parametrize("function", BINARY, ids=lambda function: function.__name__)
def test_operators_give_the_results_of_plain_values(function: Callable[..., object], wrap: Callable[..., Any]) -> None:
    values = random_values(20)
    for left in values:
        for right in values:
            large = [isinstance(value, int) and abs(value) > 64 for value in (left, right)]
            are_numbers = all(isinstance(value, (int, float)) for value in (left, right))
            if function in GROWING and any(large) and not (are_numbers and (function is operator.mul or not large[1])):
                continue
            # `%` formats a text.
            if function is operator.mod and isinstance(left, str):
                continue
            expected = outcome(function, left, right)
            for pair in ((wrap(left), right), (left, wrap(right)), (wrap(left), wrap(right))):
                assert outcome(function, *pair) == expected, pair


@pytest.mark.parametrize("wrap", [ChainValue, as_builtin])
def test_functions_give_the_results_of_plain_values(wrap: Callable[..., Any]) -> None:
    for value in random_values(200):
        for number, function in enumerate(UNARY):
            assert outcome(function, wrap(value)) == outcome(function, value), (number, value)
        if type(value) is int:
            assert ~wrap(value) == ~value
        assert (wrap(value).serialize(), wrap(value).decode(), wrap(value).process()) == (value, value, None)


def test_deeply_nested_value_is_decoded() -> None:
    inner, depth = [*random_values(20), '"]}\\, :['], 20_000
    value = _from_json('{"calls": [' * depth + json.dumps(inner) + '], "more": 1}' * depth)
    for _ in range(depth):
        assert value["more"] == 1
        (value,) = value["calls"]
    assert value == inner


@pytest.fixture
def substrate(devchain: Devchain) -> SubstrateInterface:
    return get_substrate(None, devchain.url)


def test_numbers_are_compared_and_calculated_with(substrate: SubstrateInterface) -> None:
    tempo = substrate.query(SUBTENSOR, "Tempo", [1])
    assert 5 < tempo <= 360
    assert (1000 - tempo).value == 640
    assert substrate.query(SUBTENSOR, "Keys", [1, tempo - 359]) == BOB


def test_structs_are_dicts_and_accounts_are_texts(substrate: SubstrateInterface) -> None:
    account: Any = substrate.query("System", "Account", [ALICE])
    assert account.get("nonce") == 0
    hotkey: Any = substrate.query(SUBTENSOR, "Keys", [1, 0])
    for result in (account, hotkey):
        assert isinstance(result, type(result.value))
        assert json.loads(json.dumps(result)) == result.value
        assert type(result.value) in (dict, str)
        assert isinstance(result, ChainValue)
    assert substrate.query(SUBTENSOR, "Uids", [1, hotkey]) == 0
    assert _ss58_encode(hotkey) == ALICE


def test_missing_entry_has_the_value_none(substrate: SubstrateInterface) -> None:
    assert substrate.query(SUBTENSOR, "Uids", [1, FERDIE]).value is None


def test_several_values_are_plain(substrate: SubstrateInterface) -> None:
    ((_, tempo),) = substrate.query_multi([substrate.create_storage_key(SUBTENSOR, "Tempo", [1])])
    assert (json.dumps(tempo), tempo.value) == ("360", 360)
    assert substrate.query_multiple([ALICE, BOB], "Owner", SUBTENSOR) == {ALICE: ALICE, BOB: BOB}


def test_keys_of_a_map_are_plain(substrate: SubstrateInterface) -> None:
    hotkeys: dict[Any, Any] = dict(substrate.query_map(SUBTENSOR, "Keys", [1]))
    assert hotkeys == dict(enumerate([ALICE, BOB, CHARLIE, DAVE, EVE]))
    uids = sorted(hotkeys)
    assert json.dumps(uids) == json.dumps([uid.value for uid in uids]) == "[0, 1, 2, 3, 4]"
    assert np.arange(5)[np.array(uids)].tolist() == uids
    assert pd.Series(range(5)).loc[uids[2]] == 2
    both: dict[Any, Any] = dict(substrate.query_map(SUBTENSOR, "Uids"))
    assert both[1, BOB].value == 1
    assert [key.value for key in both if key == [1, BOB]] == [[1, BOB]]


def test_map_is_a_list_and_a_page(substrate: SubstrateInterface) -> None:
    def keys(**options: Any) -> Any:  # noqa: ANN401
        return substrate.query_map(SUBTENSOR, "Keys", [1], **options)

    result = keys(page_size=100)
    records = result.records
    assert (len(records), result[0], list(result), list(result)) == (5, records[0], records, records)
    assert (next(result), result.get_next_record()) == (records[0], (True, records[1]))
    assert list(result) == list(copy.deepcopy(result)) == records[2:]
    assert (result.records, result.retrieve_next_page(result.last_key)) == (records, [])

    first = keys(max_results=3)
    second = keys(max_results=3, start_key=first.last_key)
    assert [first, second, keys(start_key=second.last_key)] == [records[:3], records[3:], []]
    with pytest.raises(ArgumentError, match="start_key: `0x12` is not in the map"):
        keys(start_key="0x12")


def test_headers_are_read(substrate: SubstrateInterface, devchain: Devchain) -> None:
    devchain.make_blocks(2)
    header = substrate.get_block_header()["header"]
    assert (header["number"], header["hash"]) == (2, substrate.get_chain_head())
    parent = substrate.get_block_header(block_number=1)["header"]["hash"]
    assert parent == header["parentHash"] == substrate.get_parent_block_hash(header["hash"])
    assert substrate.get_parent_block_hash(devchain.genesis_hash) == devchain.genesis_hash
    assert substrate.get_block(finalized_only=True)["header"] == header
    assert substrate.get_block_runtime_info(parent)["specVersion"] > 0
    assert substrate.subscribe_block_headers(lambda block: block) == {"header": header}
    assert substrate.subscribe_block_headers(lambda block, number, _: (block, number)) == ({"header": header}, 0)
    with pytest.raises(ArgumentError, match="finalized_only"):
        substrate.get_block_header(parent, finalized_only=True)


def test_receipt_has_the_details_of_its_block(substrate: SubstrateInterface, devchain: Devchain) -> None:
    def free() -> int:
        return int(substrate.query("System", "Account", [FERDIE])["data"]["free"])

    before = free()
    receipt = substrate.submit_call(SIGNER, "Balances", "transfer_keep_alive", {"dest": BOB, "value": 7})
    assert before - free() == 7 + receipt.total_fee_amount > 7
    assert receipt.weight is not None
    assert receipt.weight["ref_time"] > 0
    extrinsics = substrate.get_extrinsics(block_number=receipt.block_number)
    assert extrinsics[receipt.extrinsic_idx]["address"] == FERDIE
    assert receipt.get_extrinsic_identifier() == f"{receipt.block_number}-{len(extrinsics) - 1}"
    assert receipt["is_success"] is receipt.get("is_success") is True
    assert dict(iter(receipt))["block_hash"] == receipt.block_hash
    assert json.loads(json.dumps(dataclasses.asdict(receipt)))["triggered_events"][-1][1] == "ExtrinsicSuccess"

    for same in (receipt, pickle.loads(pickle.dumps(receipt))):  # noqa: S301
        names = [(event["event"]["module_id"], event["event"]["event_id"]) for event in same.triggered_events]
        assert names == [(module, name) for module, name, _ in same.triggered_events]
        transfer = same.triggered_events[names.index(("Balances", "Transfer"))]
        assert transfer["event"]["attributes"] == {"from": FERDIE, "to": BOB, "amount": 7}
        assert (transfer["phase"], transfer.get("topics"), "event" in transfer) == ("ApplyExtrinsic", [], True)

    kept = substrate.submit_call(SIGNER, "System", "remark", {"remark": b"x"})
    kept.process_events()
    devchain.stop()
    assert kept.total_fee_amount > 0


def test_receipt_without_a_block_names_the_fix(substrate: SubstrateInterface) -> None:
    receipt = substrate.submit_call(SIGNER, "System", "remark", {"remark": b"y"}, wait_for_finalization=False)
    with pytest.raises(ChainError, match="pass `wait_for_inclusion=True`"):
        receipt.process_events()


def test_error_of_a_module_has_the_type_module(substrate: SubstrateInterface) -> None:
    arguments = {"delegate": BOB, "proxy_type": "Any", "delay": 0}
    extrinsic = substrate.create_signed_extrinsic(substrate.compose_call("Proxy", "remove_proxy", arguments), SIGNER)
    receipt = substrate.submit_extrinsic(extrinsic, wait_for_inclusion=True)
    assert receipt.error_message is not None
    assert (receipt.error_message["type"], receipt.error_message["name"]) == ("Module", "NotFound")
    assert receipt.weight is not None
    with pytest.raises(ExtrinsicError) as raised:
        substrate.submit_call(SIGNER, "Proxy", "remove_proxy", arguments)
    assert raised.value.pallet == receipt.error_pallet == "Proxy"


def test_block_with_deeply_nested_calls_is_read(substrate: SubstrateInterface) -> None:
    inner = substrate.compose_call("System", "remark", {"remark": b"x"})
    outer = substrate.compose_call("Utility", "batch", {"calls": [inner]})
    # The chain accepts 256 levels.
    data = outer.data.removesuffix(inner.data) * 250 + inner.data
    extrinsic = substrate.create_signed_extrinsic(dataclasses.replace(outer, data=data), SIGNER)
    receipt = substrate.submit_extrinsic(extrinsic, wait_for_inclusion=True)
    last = substrate.get_block(receipt.block_hash)["extrinsics"][-1]
    assert (last["extrinsic_hash"], last["call"]["call_function"]) == (extrinsic.extrinsic_hash, "batch")
