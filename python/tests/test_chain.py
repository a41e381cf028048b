"""Nodes and blocks read directly from a chain."""

import itertools
import multiprocessing
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

import mycelium_devchain
from keypair import Keypair
from mycelium.chain import chain_utils, interface, metagraph
from mycelium.chain.fetch_nodes import get_neurons, get_nodes_for_netuid
from mycelium.chain.interface import SubstrateInterface, get_substrate
from mycelium.chain.metagraph import get_metagraph
from mycelium.chain.models import Node
from mycelium.chain.weights import get_weights, min_interval_to_set_weights
from mycelium.errors import ChainConnectionError, ChainError, MyceliumError, SubnetNotFoundError
from processes import (
    ALICE,
    BOB,
    CHARLIE,
    CHARLIES_AXON,
    DAVE,
    DEADLINE_S,
    EVE,
    FERDIE,
    NETUID,
    PAYER,
    Devchain,
    free_port,
    until,
)

pytestmark = pytest.mark.usefixtures("both")

# The order matters, because user code hashes `json.dumps(node.model_dump())`.
FIBERS_FIELDS = [
    *["hotkey", "coldkey", "node_id", "incentive", "netuid", "alpha_stake", "tao_stake", "stake", "trust", "vtrust"],
    *["last_updated", "ip", "ip_type", "port", "protocol"],
]


@pytest.fixture(scope="module")
def substrate(chain: Devchain) -> SubstrateInterface:
    return get_substrate(subtensor_address=chain.url)


def test_nodes_have_fields_and_units_of_fiber(substrate: SubstrateInterface) -> None:
    # Block 0 has the values of the genesis file.
    nodes = get_nodes_for_netuid(substrate, NETUID, block=0)
    assert [node.hotkey for node in nodes] == [ALICE, BOB, CHARLIE, DAVE, EVE]
    assert [node.node_id for node in nodes] == [0, 1, 2, 3, 4]
    assert all(list(node.model_dump(mode="json")) == FIBERS_FIELDS for node in nodes)
    alice, bob, charlie, dave, _ = nodes
    # The factor 1e-9 causes the same rounding errors as in Fiber.
    assert (alice.alpha_stake, alice.tao_stake) == (50_000_000_000_007 * 1e-9, 12.5)
    assert alice.stake > alice.alpha_stake
    assert (bob.coldkey, bob.stake, bob.netuid, bob.trust) == (BOB, 20_000.0, NETUID, 0.0)
    assert (bob.ip, bob.ip_type, bob.port, bob.protocol) == ("0", 0, 0, 0)
    assert (charlie.ip, charlie.ip_type, charlie.port, charlie.protocol) == ("2130772483", 4, CHARLIES_AXON[1], 4)
    assert (dave.ip, dave.ip_type, dave.port) == ("338288524927261089654018896841347694593", 6, 65535)
    assert dave.protocol == 1


def test_scores_are_raw_and_old_blocks_do_not_change(substrate: SubstrateInterface) -> None:
    def scored() -> Node | None:
        charlie = get_nodes_for_netuid(substrate=substrate, netuid=NETUID)[2]
        return charlie if charlie.incentive > 0 else None

    charlie = until("an epoch", scored)
    # Two thirds of the weights went to Charlie.
    assert 30_000 < charlie.incentive <= 65_535
    assert charlie.vtrust > 0
    assert get_nodes_for_netuid(substrate, NETUID, 0)[2].incentive == 0


def test_error_names_an_unknown_subnet(substrate: SubstrateInterface, chain: Devchain) -> None:
    with pytest.raises(SubnetNotFoundError, match=f"{chain.url}` has no subnet with netuid 77"):
        get_nodes_for_netuid(substrate, 77)
    for read in (get_weights, min_interval_to_set_weights, get_metagraph, chain_utils.get_hyperparameters):
        with pytest.raises(SubnetNotFoundError, match="the chain has no subnet 77"):
            read(substrate, 77)


def test_error_names_an_unknown_block(substrate: SubstrateInterface) -> None:
    with pytest.raises(ChainError, match="has no block 4000000000"):
        get_nodes_for_netuid(substrate, NETUID, block=4_000_000_000)
    with pytest.raises(ChainError, match="has no block 0x11"):
        substrate.get_block("0x" + "11" * 32)


def test_numbers_out_of_range_are_rejected(substrate: SubstrateInterface) -> None:
    with pytest.raises(ValueError, match="netuid: `65536` is not an integer from 0 to 65535"):
        get_nodes_for_netuid(substrate, 65_536)
    with pytest.raises(ValueError, match="block: `-1`"):
        get_nodes_for_netuid(substrate, NETUID, -1)


def test_subnets_and_blocks_are_described(substrate: SubstrateInterface) -> None:
    assert chain_utils.get_netuids(substrate)[-2:] == [NETUID, 2]
    hyperparameters = chain_utils.get_hyperparameters(substrate, NETUID, block=0)
    assert (hyperparameters["tempo"], hyperparameters["max_validators"]) == (10, 2)
    assert isinstance(hyperparameters["min_burn"], float)
    assert chain_utils.get_block_time(substrate) > chain_utils.get_block_time(substrate, 0)


def test_foreign_substrate_objects_share_one_connection(chain: Devchain) -> None:
    foreign = SimpleNamespace(url=chain.url)
    first = get_nodes_for_netuid(foreign, 2)
    open_files, threads = count("fd"), count("task")
    assert all(get_nodes_for_netuid(foreign, 2) == first for _ in range(50))
    assert [node.hotkey for node in first] == [FERDIE]
    assert (count("fd"), count("task")) == (open_files, threads)


def count(kind: str) -> int:
    return sum(1 for _ in Path("/proc/self", kind).iterdir())


def test_block_numbers_match_block_hashes(substrate: SubstrateInterface, chain: Devchain) -> None:
    assert substrate.get_block_hash(0) == chain.genesis_hash
    number = substrate.get_block_number()
    assert substrate.get_block_number(substrate.get_block_hash(number)) == number
    assert substrate.get_block_number(substrate.get_block_hash()) >= number
    finalised = substrate.get_block_number(substrate.get_chain_finalised_head())
    assert finalised <= substrate.get_block_number(substrate.get_chain_head())


def test_raw_calls_reach_the_node(substrate: SubstrateInterface) -> None:
    answer = substrate.rpc_request("chain_getBlockHash", [[0, 0]])
    assert answer["result"] == [substrate.get_block_hash(0)] * 2
    assert substrate.rpc_request("system_chain")["result"]
    with pytest.raises(ChainError, match="rejected `no_such_method`"):
        substrate.rpc_request("no_such_method", [])


def test_any_value_of_the_chain_is_read_by_name(substrate: SubstrateInterface, chain: Devchain) -> None:
    uid = substrate.query("SubtensorModule", "Uids", [NETUID, CHARLIE])
    assert uid == 2
    assert (uid.value, int(uid)) == (2, 2)
    assert substrate.query("SubtensorModule", "Uids", [NETUID, FERDIE]) is None
    permits = substrate.query("SubtensorModule", "ValidatorPermit", [NETUID], block_hash=chain.genesis_hash)
    assert len(permits) == 5
    assert [type(permit) for permit in permits] == [bool] * 5
    keys = substrate.query_map("SubtensorModule", "Keys", [NETUID])
    assert sorted((uid.value, hotkey.value) for uid, hotkey in keys)[:3] == [(0, ALICE), (1, BOB), (2, CHARLIE)]
    assert substrate.runtime_call("SubnetInfoRuntimeApi", "get_subnet_hyperparams", [NETUID])["tempo"] == 10
    assert int(substrate.get_constant("Balances", "ExistentialDeposit")) > 0
    assert substrate.query("SubtensorModule", "Axons", [NETUID, DAVE])["ip"] == 0xFE80 << 112 | 1
    with pytest.raises(ValueError, match=r"keys\[1\]: `5x` "):
        substrate.query("SubtensorModule", "Uids", [NETUID, "5x"])
    with pytest.raises(ChainError, match=r"has no SubtensorModule\.Nothing"):
        substrate.query("SubtensorModule", "Nothing")


def test_any_call_is_signed_with_a_keypair_and_submitted(substrate: SubstrateInterface) -> None:
    def free(account: str) -> int:
        return int(substrate.query("System", "Account", [account])["data"]["free"])

    before = free(FERDIE)
    transfer = substrate.compose_call("Balances", "transfer_keep_alive", {"dest": FERDIE, "value": 10**9})
    receipt = substrate.submit_extrinsic(
        substrate.create_signed_extrinsic(transfer, PAYER, era={"period": 32}), wait_for_inclusion=True
    )
    assert (receipt.is_success, receipt.error_message) == (True, None)
    assert free(FERDIE) == before + 10**9
    assert ("Balances", "Transfer") in [event[:2] for event in receipt.triggered_events]
    assert substrate.get_block_number(receipt.block_hash) == receipt.block_number

    # The second extrinsic follows the first one, which waits in the pool.
    remark = substrate.compose_call("System", "remark", {"remark": b"\x00\x01"})
    substrate.submit_extrinsic(substrate.create_signed_extrinsic(remark, PAYER))
    more_than_all = free(PAYER.ss58_address) + 10**9
    too_much = substrate.compose_call("Balances", "transfer_keep_alive", {"dest": FERDIE, "value": more_than_all})
    failed = substrate.submit_extrinsic(substrate.create_signed_extrinsic(too_much, PAYER), wait_for_finalization=True)
    assert (failed.is_success, failed.finalized) == (False, True)
    assert failed.error_message is not None
    assert failed.error_message["name"] == "FundsUnavailable"


def test_wrong_call_is_rejected_before_it_is_signed(substrate: SubstrateInterface) -> None:
    compose = substrate.compose_call
    with pytest.raises(ValueError, match=r"transfer_keep_alive\.dest: `5x`"):
        compose("Balances", "transfer_keep_alive", {"dest": "5x", "value": 1})
    with pytest.raises(ValueError, match="has no field `value`"):
        compose("Balances", "transfer_keep_alive", {"dest": FERDIE})
    with pytest.raises(ValueError, match="has an unknown field `amount`"):
        compose("Balances", "transfer_keep_alive", {"dest": FERDIE, "value": 1, "amount": 1})
    with pytest.raises(ChainError, match=r"has no Balances\.send"):
        compose("Balances", "send")
    with pytest.raises(TypeError, match="call_params"):
        compose("System", "remark", {"remark": object()})


def test_error_names_the_fix_if_the_node_rejects_an_extrinsic(substrate: SubstrateInterface, both: str) -> None:
    # The node bans the bytes that it has rejected, and this key signs deterministically.
    call = substrate.compose_call("System", "remark", {"remark": "0x" + both.encode().hex()})
    poor = Keypair(bytes([4] * 32))
    with pytest.raises(ChainError, match="transfer TAO to the account"):
        substrate.submit_extrinsic(substrate.create_signed_extrinsic(call, poor))


def test_next_call_reopens_a_closed_connection(chain: Devchain) -> None:
    with get_substrate(None, chain.url) as substrate:
        assert substrate.url == chain.url
        before = substrate.get_block_number()
    assert substrate.get_block_number() >= before
    assert get_nodes_for_netuid(substrate, 2)
    substrate.close()
    substrate.close()


def test_client_reconnects_after_a_restart_of_the_chain(tmp_path: Path) -> None:
    with Devchain(tmp_path) as own:
        substrate = get_substrate(subtensor_address=own.url)
        hashes = [substrate.get_block_hash(0)]
        own.stop()
        with pytest.raises(ChainConnectionError, match=own.url):
            get_nodes_for_netuid(SubstrateInterface(own.url, connect=False, timeout=0.5), 2)
        own.start()
        assert len(get_nodes_for_netuid(substrate, 2)) == 1
        own.stop()
        own.start()
        # No call was made while the chain was down, so the next call must detect the lost connection.
        assert len(get_nodes_for_netuid(substrate, 2)) == 1
        hashes.append(substrate.get_block_hash(0))
        assert hashes[0] == hashes[1]


def test_threads_share_one_connection(chain: Devchain) -> None:
    substrate = get_substrate(subtensor_address=chain.url)
    with ThreadPoolExecutor(8) as pool:
        answers = list(pool.map(lambda _: get_nodes_for_netuid(substrate, 2), range(40)))
    assert all(answer == answers[0] for answer in answers)


def _hotkeys_to(queue: "multiprocessing.Queue[list[str]]", substrate: SubstrateInterface) -> None:
    queue.put([node.hotkey for node in get_nodes_for_netuid(substrate, 2)])


def test_fork_does_not_break_the_parents_connection(chain: Devchain) -> None:
    substrate = get_substrate(subtensor_address=chain.url)
    context = multiprocessing.get_context("fork")
    queue = context.Queue()
    child = context.Process(target=_hotkeys_to, args=(queue, substrate))
    child.start()
    assert queue.get(timeout=DEADLINE_S) == [FERDIE]
    child.join(timeout=DEADLINE_S)
    assert child.exitcode == 0
    assert get_nodes_for_netuid(substrate, 2)[0].hotkey == FERDIE


def test_invalid_endpoints_are_rejected() -> None:
    with pytest.raises(ValueError, match="`http://host:9944` is not a WebSocket URL"):
        get_substrate(subtensor_address="http://host:9944")
    with pytest.raises(ValueError, match="cannot both be None"):
        get_substrate(None)
    with pytest.raises(ValueError, match="Unrecognized chain network: nowhere"):
        get_substrate("nowhere")
    named = {name: interface._get_chain_endpoint(name, None) for name in ("finney", "test")}
    assert all(url.startswith("wss://") for url in named.values())
    assert interface._get_chain_endpoint("finney", "ws://own:1") == "ws://own:1"


@pytest.mark.parametrize("scheme", ["ws", "wss"])
def test_error_names_an_unreachable_endpoint(scheme: str) -> None:
    url = f"{scheme}://127.0.0.1:{free_port()}"
    with pytest.raises(ChainConnectionError, match=url) as raised:
        # In a pod, the first call connects.
        get_substrate(subtensor_address=url, timeout=0.5).get_block_number()
    assert isinstance(raised.value, MyceliumError)
    assert type(raised.value).__module__ == "mycelium.errors"


def test_neurons_are_filtered_and_sorted(substrate: SubstrateInterface) -> None:
    until("an epoch", lambda: get_neurons(substrate, NETUID, active=None, min_incentive=0.5) or None)

    def hotkeys(**filters: Any) -> list[str]:  # noqa: ANN401
        return [neuron.hotkey for neuron in get_neurons(substrate, NETUID, **filters)]

    assert hotkeys(active=None) == [ALICE, BOB, CHARLIE, DAVE, EVE]
    assert hotkeys(validator_permit=True, min_stake=1000) == [ALICE, BOB]
    assert hotkeys(active=None, has_axon=True) == [CHARLIE, DAVE]
    assert hotkeys(active=None, has_axon=True, min_version=7) == [DAVE]
    assert hotkeys(active=None, has_prometheus=True) == []
    assert hotkeys(active=None, sort_by="incentive")[0] == CHARLIE
    assert hotkeys(active=None, where=lambda neuron: neuron.uid % 2 == 1) == [BOB, DAVE]
    with pytest.raises(ValueError, match="min_trust: the chain no longer has this value: use `min_consensus`"):
        hotkeys(min_trust=0.1)
    with pytest.raises(ValueError, match="sort_by: `rank` is not a field"):
        hotkeys(sort_by="rank")


def test_subnets_have_statistics_and_changes(substrate: SubstrateInterface, chain: Devchain) -> None:
    until("an epoch", lambda: metagraph.get_metagraph(substrate, NETUID).neurons[2].incentive or None)
    both = metagraph.get_metagraphs(substrate, [NETUID, "2"])
    assert both[NETUID].block_hash == both[2].block_hash
    assert [neuron.hotkey for neuron in metagraph.validators(both[NETUID])] == [ALICE, BOB]
    sums = metagraph.statistics(both[NETUID])
    assert (sums.neurons, sums.validators) == (5, 2)
    assert sums.stake > 70_000
    assert metagraph.get_metagraph(substrate, NETUID, block=0).block_hash == chain.genesis_hash
    performance = metagraph.get_performance(substrate, NETUID)
    assert [neuron.hotkey for neuron in performance] == [ALICE, BOB, CHARLIE, DAVE, EVE]
    assert performance[2].incentive > 0
    first, second = itertools.islice(metagraph.follow_metagraph(substrate, NETUID), 2)
    assert second.block == first.block + 1


def test_error_names_the_fix_for_a_block_without_state() -> None:
    with mycelium_devchain.Devchain(arguments=["--history", "16"]) as chain:
        chain.make_blocks(100)
        with pytest.raises(ChainError, match="connect to an archive node, or read a newer block"):
            get_nodes_for_netuid(get_substrate(None, chain.url), 1, block=3)


def test_names_and_addresses_are_accepted_for_each_other(chain: Devchain) -> None:
    for text in (chain.url, f" {chain.url}\n"):
        assert get_substrate(text).genesis_hash == get_substrate(None, text).genesis_hash == chain.genesis_hash
    assert SubstrateInterface(" local ", connect=False).url == "ws://127.0.0.1:9944"
