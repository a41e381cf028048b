"""The names, parameters and defaults of Fiber 2.5 in the modules for the chain, and the calls of its users."""

import importlib
import inspect
import json
import logging
import pickle
import socket
import threading
from pathlib import Path
from types import SimpleNamespace
from unittest import mock

import pytest

import mycelium
from mycelium import Keypair
from mycelium.chain import chain_utils, commitments, fetch_nodes, metagraph, models, post_ip_to_chain
from mycelium.chain.interface import SubstrateInterface, get_substrate
from mycelium.chain.metagraph import Metagraph
from mycelium.errors import ExtrinsicError
from mycelium.logging_utils import get_logger
from mycelium.scripts import post_ip_to_chain as command
from mycelium.validator.client import ValidatorClient
from peers import node
from processes import ALICE, BOB, CHARLIE, DAVE, FERDIE, NETUID, Devchain, until

pytestmark = pytest.mark.usefixtures("both")

# Parameters with their defaults, as Fiber declares them.
SIGNATURES = {
    "chain.interface.get_substrate": "subtensor_network='finney', subtensor_address=None",
    "chain.interface._get_chain_endpoint": "subtensor_network, subtensor_address",
    "chain.chain_utils.format_error_message": "error_message",
    "chain.chain_utils.get_hotkey_file_path": "wallet_name, hotkey_name",
    "chain.chain_utils.get_coldkeypub_file_path": "wallet_name",
    "chain.chain_utils.load_coldkeypub_keypair": "wallet_name",
    "chain.chain_utils.load_hotkey_keypair": "wallet_name, hotkey_name",
    "chain.chain_utils.sign_message": "keypair, message",
    "chain.chain_utils.query_substrate": "substrate, module, method, params, return_value=True, block=None",
    "chain.fetch_nodes.get_nodes_for_netuid": "substrate, netuid, block=None",
    "chain.fetch_nodes._get_nodes_for_uid": "substrate, netuid, block=None",
    "chain.fetch_nodes._ss58_encode": "address, ss58_format=42",
    "chain.metagraph.Metagraph": "substrate, netuid, load_old_nodes=True",
    "chain.weights.set_node_weights": "substrate, keypair, node_ids, node_weights, netuid, validator_node_id, "
    "version_key=0, wait_for_inclusion=False, wait_for_finalization=False, max_attempts=None",
    "chain.weights.blocks_since_last_update": "substrate, netuid, node_id",
    "chain.weights.min_interval_to_set_weights": "substrate, netuid",
    "chain.weights.can_set_weights": "substrate, netuid, validator_node_id",
    "chain.weights._normalize_and_quantize_weights": "node_ids, node_weights",
    "chain.post_ip_to_chain.resolve_hostname_to_ip": "hostname",
    "chain.post_ip_to_chain.ip_to_int": "str_val",
    "chain.post_ip_to_chain.ip_version": "str_val",
    "chain.post_ip_to_chain.post_node_ip_to_chain": "substrate, keypair, netuid, external_ip, external_port, "
    "coldkey_ss58_address, wait_for_inclusion=False, wait_for_finalization=True",
    "chain.commitments.set_commitment": "substrate, keypair, netuid, fields, wait_for_inclusion=False, "
    "wait_for_finalization=False",
    "chain.commitments.publish_raw_commitment": "substrate_interface, keypair, netuid, data, "
    "wait_for_inclusion=False, wait_for_finalization=True",
    "chain.commitments.query_commitment": "substrate, netuid, hotkey, block=None",
    "chain.commitments.get_raw_commitment": "substrate, netuid, hotkey, block=None",
    "chain.commitments._serialize_commitment_field": "field",
    "chain.commitments._deserialize_commitment_field": "field",
    "chain.signatures.sign_message": "keypair, message",
    "chain.signatures.get_hash": "body",
    "chain.signatures.verify_signature": "message, signature, signer_ss58_address",
    "logging_utils.get_logger": "name",
}


@pytest.mark.parametrize(("name", "parameters"), SIGNATURES.items())
def test_functions_have_the_parameters_of_fiber(name: str, parameters: str) -> None:
    module, function = name.rsplit(".", maxsplit=1)
    signature = inspect.signature(getattr(importlib.import_module(f"mycelium.{module}"), function))
    own = [
        parameter.name if parameter.default is parameter.empty else f"{parameter.name}={parameter.default!r}"
        for parameter in signature.parameters.values()
    ]
    # Further parameters follow those of Fiber and have defaults.
    given = parameters.split(", ")
    assert own[: len(given)] == given
    assert all("=" in parameter for parameter in own[len(given) :])


@pytest.fixture(scope="module")
def substrate(chain: Devchain) -> SubstrateInterface:
    return get_substrate(None, chain.url)


def test_query_substrate_returns_connection_and_value(substrate: SubstrateInterface, chain: Devchain) -> None:
    same, uid = chain_utils.query_substrate(substrate, "SubtensorModule", "Uids", [NETUID, CHARLIE], return_value=True)
    assert (same, uid) == (substrate, 2)
    same, missing = chain_utils.query_substrate(substrate, "SubtensorModule", "Uids", [NETUID, FERDIE])
    assert (same, missing) == (substrate, None)
    _, result = chain_utils.query_substrate(
        substrate, "SubtensorModule", "Tempo", [NETUID], return_value=False, block=0
    )
    assert result.value == 10

    def broken(*_: object, **__: object) -> None:
        raise RuntimeError("broken pipe")

    foreign = SimpleNamespace(url=chain.url, query=lambda *_, **__: SimpleNamespace(value=7))
    connection, value = chain_utils.query_substrate(foreign, "SubtensorModule", "Tempo", [NETUID])
    assert (id(connection), value) == (id(foreign), 7)
    other, tempo = chain_utils.query_substrate(
        SimpleNamespace(url=chain.url, query=broken), "SubtensorModule", "Tempo", [NETUID]
    )
    assert (type(other), tempo) == (SubstrateInterface, 10)


def test_missing_entry_is_none_on_fibers_paths(chain: Devchain) -> None:
    connections = [module.get_substrate(None, chain.url) for module in (chain_utils, fetch_nodes)]
    connections += [get_substrate(None, chain.url), SubstrateInterface(chain.url)]
    for substrate in [*connections, pickle.loads(pickle.dumps(connections[0]))]:  # noqa: S301
        assert substrate.query("SubtensorModule", "Uids", [NETUID, FERDIE]) is None
        assert substrate.query("SubtensorModule", "Uids", [NETUID, ALICE]).value == 0
        assert substrate.query_multiple([FERDIE], "IdentitiesV2", "SubtensorModule") == {FERDIE: None}
        assert next(substrate.follow_value("SubtensorModule", "Uids", [NETUID, FERDIE]))[1].value is None
    # `fiber.SubstrateInterface` is the class of substrate-interface, which wraps a missing entry.
    assert mycelium.SubstrateInterface(chain.url).query("SubtensorModule", "Uids", [NETUID, FERDIE]).value is None


def test_metagraph_ignores_the_saved_nodes_of_another_subnet(
    substrate: SubstrateInterface, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.chdir(tmp_path)
    other = Metagraph(substrate, 2)
    other.sync_nodes()
    other.shutdown()
    assert Metagraph(substrate, NETUID).nodes == {}
    assert "nodes.json is ignored, because its nodes have netuid 2 instead of 1" in caplog.text


def test_metagraph_replaces_saved_nodes_at_the_start(
    substrate: SubstrateInterface, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "nodes.json").write_text(json.dumps({FERDIE: node(FERDIE).model_dump()}))
    graph = Metagraph(substrate, NETUID)
    # If the chain is down, the miner still answers the validators that it knew.
    assert (list(graph.nodes), graph.is_in_sync) == ([FERDIE], False)
    threading.Thread(target=graph.periodically_sync_nodes, daemon=True).start()
    until("the current nodes", lambda: ALICE in graph.nodes or None)
    graph.shutdown()
    assert FERDIE not in graph.nodes


def test_metagraph_keeps_nodes_by_hotkey(
    substrate: SubstrateInterface, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "nodes.json").write_text("damaged")
    graph = Metagraph(substrate=substrate, netuid=str(NETUID))
    assert (graph.nodes, graph.is_in_sync, graph.netuid) == ({}, False, NETUID)
    graph.sync_nodes()
    assert list(graph.nodes)[:2] == [ALICE, BOB]
    graph.shutdown()
    offline = Metagraph(substrate=None, netuid=NETUID)
    assert (offline.is_in_sync, offline.nodes[BOB]) == (True, graph.nodes[BOB])
    saved = tmp_path / "nodes.json"
    saved.write_text(saved.read_text(), encoding="utf-8-sig")
    assert Metagraph(substrate=None, netuid=NETUID).nodes == graph.nodes
    with pytest.raises(ValueError, match="no connection"):
        offline.sync_nodes()


def test_metagraph_continues_after_a_failed_synchronisation(
    substrate: SubstrateInterface, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(metagraph, "_RETRY_INTERVAL", 0.05)
    graph = Metagraph(SubstrateInterface("ws://127.0.0.1:1", connect=False, timeout=0.5), NETUID, load_old_nodes=False)
    thread = threading.Thread(target=graph.periodically_sync_nodes)
    thread.start()
    until("a failed attempt", lambda: "cannot read the nodes" in caplog.text or None)
    graph.substrate = substrate
    until("the nodes", lambda: graph.is_in_sync or None)
    graph.shutdown()
    thread.join(timeout=60)
    assert not thread.is_alive()


def test_commitments_are_published_and_read(substrate: SubstrateInterface) -> None:
    bob = Keypair.create_from_uri("//Bob")
    assert commitments.query_commitment(substrate, NETUID, DAVE) is None
    assert commitments.publish_raw_commitment(substrate, bob, NETUID, b"model-1", wait_for_finalization=True)
    found = commitments.get_raw_commitment(substrate, NETUID, BOB)
    assert found is not None
    assert found.data == b"model-1"
    assert found.block > 0
    with pytest.raises(ValueError, match="513 bytes are too long"):
        commitments.publish_raw_commitment(substrate, bob, NETUID, bytes(513))
    # Other libraries return numbers in tuples.
    raw = models.CommitmentDataFieldType.RAW
    assert commitments._deserialize_commitment_field({"Raw3": ((1, 2, 3),)}) == (raw, b"\x01\x02\x03")
    assert commitments._deserialize_commitment_field({"Raw2": "0x0102"}) == (raw, b"\x01\x02")
    with pytest.raises(ValueError, match="`Raw3` has 2 bytes"):
        commitments._deserialize_commitment_field({"Raw3": "0x0102"})


def test_command_publishes_the_address_of_a_miner(
    substrate: SubstrateInterface,
    chain: Devchain,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.setenv("BT_WALLET_PATH", str(tmp_path))
    hotkeys = tmp_path / "default" / "hotkeys"
    hotkeys.mkdir(parents=True)
    # Other tests read the axons of subnet 1.
    private_key = Keypair.create_from_uri("//Ferdie").private_key
    assert private_key is not None
    (hotkeys / "default").write_text(json.dumps({"privateKey": private_key.hex(), "ss58Address": FERDIE}))
    (tmp_path / "default" / "coldkeypub.txt").write_text(json.dumps({"ss58Address": FERDIE}))
    options = ["mycelium-post-ip", "--netuid", "2", "--external_ip", "10.1.2.3", "--external_port", "8091"]
    monkeypatch.setattr("sys.argv", [*options, "--subtensor.chain_endpoint", chain.url])
    command.main()
    assert capsys.readouterr().out == "published 10.1.2.3:8091 in subnet 2\n"
    axon = substrate.query("SubtensorModule", "Axons", [2, FERDIE])
    assert (axon["ip"], axon["port"], axon["protocol"]) == (post_ip_to_chain.ip_to_int("10.1.2.3"), 8091, 4)
    monkeypatch.setattr("sys.argv", [*options, "--subtensor.chain_endpoint", chain.url, "--wallet.hotkey", "../x"])
    with pytest.raises(SystemExit, match="is not a file name"):
        command.main()


def test_host_name_is_published_as_its_first_ipv4_address(
    substrate: SubstrateInterface, monkeypatch: pytest.MonkeyPatch
) -> None:
    addresses = [(socket.AF_INET6, "2001:db8::1"), (socket.AF_INET, "203.0.113.9"), (socket.AF_INET, "203.0.113.1")]
    found = [(family, socket.SOCK_STREAM, 0, "", (address, 0)) for family, address in addresses]
    ferdie = Keypair.create_from_uri("//Ferdie")
    with monkeypatch.context() as patch:
        patch.setattr(socket, "getaddrinfo", lambda host, *_, **__: {"miner.example": found}[host])
        assert post_ip_to_chain.post_node_ip_to_chain(substrate, ferdie, 2, "miner.example", 8091, FERDIE)
    assert substrate.query("SubtensorModule", "Axons", [2, FERDIE])["ip"] == post_ip_to_chain.ip_to_int("203.0.113.9")


def test_ipv6_address_is_published(substrate: SubstrateInterface) -> None:
    ferdie = Keypair.create_from_uri("//Ferdie")
    assert post_ip_to_chain.post_node_ip_to_chain(substrate, ferdie, 2, "2001:db8::7", 8091, FERDIE)
    assert substrate.query("SubtensorModule", "Axons", [2, FERDIE])["ip"] == 0x20010DB8 << 96 | 7


def test_address_that_fails_in_its_block_returns_false(
    substrate: SubstrateInterface, caplog: pytest.LogCaptureFixture
) -> None:
    ferdie = Keypair.create_from_uri("//Ferdie")
    with pytest.raises(ExtrinsicError):
        post_ip_to_chain.post_node_ip_to_chain(substrate, ferdie, NETUID, "10.1.2.3", 8091, FERDIE)
    # The development chain checks every rule for axons before a block includes the call.
    failure = ExtrinsicError("too early", pallet="SubtensorModule")
    with mock.patch.object(mycelium.SubstrateInterface, "submit_call", side_effect=failure):
        assert not post_ip_to_chain.post_node_ip_to_chain(substrate, ferdie, 2, "10.1.2.3", 8091, FERDIE)
        with pytest.raises(ExtrinsicError, match="too early"):
            ValidatorClient(ferdie, 2, substrate).publish_axon("10.1.2.3", 8091)
    assert "too early" in caplog.text


def test_addresses_are_converted() -> None:
    assert post_ip_to_chain.resolve_hostname_to_ip("203.0.113.7") == "203.0.113.7"
    with pytest.raises(ValueError, match=r"hostname: `a\.\.b` has no address"):
        post_ip_to_chain.resolve_hostname_to_ip("a..b")
    assert post_ip_to_chain.resolve_hostname_to_ip("localhost") in ("127.0.0.1", "::1")
    assert (post_ip_to_chain.ip_to_int("1.2.3.4"), post_ip_to_chain.ip_version("::1")) == (16909060, 6)
    with pytest.raises(ValueError, match="ip: `host` is not an IP address"):
        post_ip_to_chain.ip_to_int("host")


def test_error_messages_are_those_of_fiber() -> None:
    error = {"type": "Module", "name": "TooFast", "docs": ["Wait."]}
    assert chain_utils.format_error_message(error) == (
        "substrate returned `TooFast (Module)` error. Description: `Wait.`"
    )
    assert "UnknownError (UnknownType)" in chain_utils.format_error_message(None)


def test_logger_has_the_last_part_of_the_name(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    logger = get_logger("package.module.part")
    logger.info("text")
    logger.debug("hidden")
    assert (logger.name, len(logger.handlers)) == ("part", 1)
    output = capsys.readouterr().out
    assert "text" in output
    assert "hidden" not in output
    monkeypatch.setenv("ENV", "dev")
    assert get_logger("package.module.part").level == logging.DEBUG
