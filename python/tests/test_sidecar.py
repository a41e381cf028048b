"""Client for the sidecar's unix socket."""

import copy
import inspect
import json
import socket as sockets
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

import mycelium.sidecar
from mycelium.chain import fetch_nodes
from mycelium.chain.fetch_nodes import get_nodes_for_netuid
from mycelium.chain.models import Node
from mycelium.connection import get_substrate
from mycelium.errors import ChainConnectionError, SidecarError, SidecarUnavailableError
from mycelium.sidecar import Sidecar
from processes import (
    ALICE,
    BOB,
    CHARLIES_AXON,
    DAVES_AXON,
    DEADLINE_S,
    EVE,
    FERDIE,
    GENESIS,
    MINIMUM_STAKE,
    NETUID,
    Devchain,
    SidecarProcess,
    assert_interruptible,
    free_port,
    until,
)


@pytest.fixture
def sidecar(in_pod: Path) -> Sidecar:  # noqa: ARG001
    """A client created in the same way as in a pod."""
    return Sidecar()


@pytest.fixture
def silent_socket(tmp_path: Path) -> Iterator[Path]:
    """A socket that accepts connections but never responds."""
    path = tmp_path / "silent.sock"
    with sockets.socket(sockets.AF_UNIX) as listener:
        listener.bind(str(path))
        listener.listen()
        yield path


def test_status_describes_node_and_chain(sidecar: Sidecar, chain: Devchain) -> None:
    status = sidecar.status()
    assert (status.kind, status.hotkey, status.netuid, status.network) == ("validator", ALICE, NETUID, "test")
    assert (status.chain.endpoint, status.chain.genesis_hash) == (chain.url, chain.genesis_hash)
    assert status.chain.synced
    assert status.chain.error is None
    assert status.neuron is not None
    assert status.neuron.hotkey == ALICE
    assert status.registry.total == 5
    assert sum(status.registry.states.values()) == status.registry.total


def test_results_of_queries_are_valid_arguments(sidecar: Sidecar, chain: Devchain) -> None:
    class Index:
        def __index__(self) -> int:
            return 1

    substrate = get_substrate(subtensor_address=chain.url)
    # The last one has the shape of a result of the Bittensor SDK.
    uids: list[Any] = [substrate.query("SubtensorModule", "Uids", [NETUID, BOB]), Index(), SimpleNamespace(value=1)]
    for uid in uids:
        assert sidecar.node(uid).hotkey == BOB
        assert len(sidecar.nodes(limit=uid)) == 1
        assert sidecar.weights(uid=uid) == sidecar.weights(uid=1)
    hotkey: Any = substrate.query("SubtensorModule", "Keys", [NETUID, 1])
    assert sidecar.node(hotkey).uid == 1
    missing: Any = substrate.query("SubtensorModule", "Uids", [999, BOB])
    with pytest.raises(ValueError, match="neither a text nor a number"):
        sidecar.weights(uid=missing)


def test_metagraph_contains_all_neurons(sidecar: Sidecar) -> None:
    metagraph = sidecar.metagraph()
    assert [neuron.uid for neuron in metagraph.neurons] == [0, 1, 2, 3, 4]
    assert (metagraph.netuid, metagraph.tempo) == (NETUID, 10)
    bob = metagraph.by_hotkey(BOB)
    assert bob is not None
    assert (bob.uid, bob.axon) == (1, None)
    assert bob.alpha_stake >= 20_000.0
    axons = [neuron.axon for neuron in metagraph.neurons if neuron.axon]
    assert [(axon.ip, axon.port, axon.protocol) for axon in axons] == [
        (*CHARLIES_AXON, 4),
        (*DAVES_AXON, "udp"),
    ]
    assert metagraph.by_hotkey(FERDIE) is None


def test_nodes_are_filtered(sidecar: Sidecar) -> None:
    assert [node.uid for node in sidecar.nodes()] == [0, 1, 2, 3, 4]
    rich = sidecar.nodes(min_stake=1000, sort="stake", desc=True, limit=1)
    assert [node.hotkey for node in rich] == [ALICE]
    assert sidecar.node(BOB) == sidecar.node(1)
    with pytest.raises(ValueError, match="colour"):
        sidecar.nodes(colour="red")


def test_signer_has_its_policy(sidecar: Sidecar) -> None:
    signer = sidecar.signer()
    assert signer.hotkey == ALICE
    assert "set_weights" in signer.calls
    assert until("the signer", lambda: sidecar.acknowledge_signer().state == "held" or None)


def test_client_covers_the_whole_api() -> None:
    description = json.loads((Path(__file__).parents[2] / "sidecar/openapi.json").read_text())
    # The hook is the client of the routes for programs with a wallet.
    hook = (Path(__file__).parents[2] / "sidecar/hook/src/mycelium_hook").glob("*.py")
    code = inspect.getsource(mycelium.sidecar) + "".join(file.read_text() for file in hook)
    paths = {path for path in description["paths"] if path.split("{")[0] not in code}
    # `mycelium-sidecar state` is the client of the routes for checkpoints.
    paths = {path for path in paths if not path.startswith("/v1/checkpoint")}
    # `watch` is in the native module. The others are for Kubernetes, Prometheus and the generators of other clients.
    assert paths == {"/v1/watch", "/healthz", "/readyz", "/metrics", "/v1/openapi.json", "/v1/serving/idle"}


def test_metagraph_follows_the_chain(sidecar: Sidecar) -> None:
    first = sidecar.metagraph().block
    until("a later metagraph", lambda: sidecar.metagraph().block > first or None)


def test_verify_accepts_only_validators_with_sufficient_stake(sidecar: Sidecar) -> None:
    alice = until("a permit", lambda: sidecar.verify(ALICE) or None)
    assert alice
    assert (alice.reason, alice.uid, alice.minimum_stake) == ("verified", 0, float(MINIMUM_STAKE))
    unknown = sidecar.verify(FERDIE)
    assert not unknown
    assert (unknown.reason, unknown.uid, unknown.stake) == ("not_registered", None, 0.0)
    low_stake = sidecar.verify(EVE)
    assert not low_stake
    assert low_stake.stake < low_stake.minimum_stake


def test_invalid_hotkey_is_rejected_with_the_reason(sidecar: Sidecar) -> None:
    with pytest.raises(ValueError, match=r"hotkey: `5Grx.*` has a wrong checksum"):
        sidecar.verify(ALICE.replace("5Grw", "5Grx"))
    with pytest.raises(ValueError, match=r"hotkey: `\.\./status` "):
        sidecar.verify("../status")


def test_validators_are_listed_with_their_state(sidecar: Sidecar) -> None:
    def listed() -> list[str] | None:
        hotkeys = [validator.hotkey for validator in sidecar.validators()]
        return hotkeys if {ALICE, BOB} <= set(hotkeys) else None

    until("both validators", listed)
    states = {validator.hotkey: validator.state for validator in sidecar.validators()}
    assert states[ALICE] in {"discovered", "verified", "active"}


def test_sidecar_and_chain_return_the_same_nodes(
    in_pod: Path, chain: Devchain, monkeypatch: pytest.MonkeyPatch
) -> None:
    substrate = get_substrate(subtensor_address=chain.url)

    def of_one_block() -> tuple[int, list[Node]] | None:
        sidecar = Sidecar(in_pod)
        block = sidecar.metagraph().block
        with monkeypatch.context() as patched:
            # Without this function, no nodes can come from the chain.
            patched.delattr(fetch_nodes, "_get_nodes_for_uid")
            nodes = get_nodes_for_netuid(substrate, NETUID)
        scored = any(node.incentive for node in nodes)
        return (block, nodes) if scored and sidecar.metagraph().block == block else None

    block, nodes = until("nodes of one block with scores", of_one_block)
    # Requests with a block go to the chain, in a pod as well.
    assert get_nodes_for_netuid(substrate, NETUID, block) == nodes


@pytest.mark.usefixtures("in_pod")
def test_another_chain_is_read_directly_in_a_pod(tmp_path: Path) -> None:
    genesis = copy.deepcopy(GENESIS)
    genesis["subnets"][0]["neurons"] = [{"hotkey": FERDIE, "coldkey": "//Ferdie"}]
    with Devchain(tmp_path, genesis) as other:
        nodes = get_nodes_for_netuid(get_substrate(subtensor_address=other.url), NETUID)
        assert [node.hotkey for node in nodes] == [FERDIE]


@pytest.mark.usefixtures("in_pod")
def test_other_subnets_are_read_from_the_chain_in_a_pod(chain: Devchain) -> None:
    assert get_nodes_for_netuid(get_substrate(subtensor_address=chain.url), 2)[0].hotkey == FERDIE
    nowhere = get_substrate(subtensor_address=f"ws://127.0.0.1:{free_port()}", timeout=0.5)
    with pytest.raises(ChainConnectionError):
        get_nodes_for_netuid(nowhere, 2)


def test_failed_sidecar_is_not_replaced_by_the_chain(
    tmp_path: Path, chain: Devchain, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("MYCELIUM_SOCKET", str(tmp_path / "gone.sock"))
    with pytest.raises(SidecarUnavailableError, match=r"gone\.sock"):
        get_nodes_for_netuid(get_substrate(subtensor_address=chain.url), NETUID)


def test_errors_contain_the_message_of_the_sidecar(sidecar_for: Callable[[str], SidecarProcess]) -> None:
    url = f"ws://127.0.0.1:{free_port()}"
    sidecar = Sidecar(sidecar_for(url).socket)
    status = until("a failed attempt", lambda: _with_error(sidecar, "EndpointDown"))
    assert url in status
    for call in (sidecar.metagraph, sidecar.validators, lambda: sidecar.verify(ALICE)):
        with pytest.raises(SidecarError, match=url) as raised:
            call()
        assert (raised.value.status, raised.value.kind) == (503, "urn:mycelium:chain-unavailable")
        assert not isinstance(raised.value, SidecarUnavailableError)


def _with_error(sidecar: Sidecar, reason: str) -> str | None:
    chain = sidecar.status().chain
    return chain.error if chain.error and chain.error.startswith(reason) else None


def test_client_works_after_a_restart_of_the_sidecar(
    sidecar_for: Callable[[str], SidecarProcess], chain: Devchain
) -> None:
    process = sidecar_for(chain.url)
    sidecar = Sidecar(process.socket)
    process.wait_for_chain()
    before = sidecar.metagraph()
    process.stop()
    with pytest.raises(SidecarUnavailableError, match=str(process.socket)):
        sidecar.metagraph()
    process.start()
    process.wait_for_chain()
    assert sidecar.metagraph().block >= before.block


def test_error_names_the_missing_variable() -> None:
    with pytest.raises(SidecarUnavailableError, match="MYCELIUM_SOCKET is not set"):
        Sidecar()


def test_error_names_an_unreachable_socket(tmp_path: Path) -> None:
    with pytest.raises(SidecarUnavailableError, match=r"nobody\.sock.*MYCELIUM_SOCKET") as raised:
        Sidecar(tmp_path / "nobody.sock").status()
    assert raised.value.status is None


def test_silent_sidecar_causes_a_timeout(silent_socket: Path) -> None:
    with pytest.raises(SidecarUnavailableError, match=r"did not respond to /v1/status within 0\.2 s"):
        Sidecar(silent_socket, timeout=0.2).status()


@pytest.mark.parametrize("timeout", [0.0, -1.0, float("nan"), float("inf")])
def test_invalid_timeouts_are_rejected(timeout: float) -> None:
    with pytest.raises(ValueError, match="timeout: `"):
        Sidecar("any.sock", timeout=timeout)


def test_other_threads_run_during_a_call(tmp_path: Path) -> None:
    path = tmp_path / "closing.sock"
    with ThreadPoolExecutor() as threads:
        with sockets.socket(sockets.AF_UNIX) as server:
            server.bind(str(path))
            server.listen()
            server.settimeout(DEADLINE_S)
            call = threads.submit(Sidecar(path, timeout=DEADLINE_S).status)
            connection, _ = server.accept()
        connection.close()
        # If the call held the GIL, this thread could not close the connection before the timeout.
        with pytest.raises(SidecarUnavailableError) as raised:
            call.result()
    assert "did not respond" not in str(raised.value)


def test_ctrl_c_interrupts_a_call(silent_socket: Path) -> None:
    assert_interruptible(lambda timeout: Sidecar(silent_socket, timeout=timeout).status())
