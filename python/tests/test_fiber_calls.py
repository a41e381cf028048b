"""Fiber's functions, called as 15 public subnets call them."""

import asyncio
import os
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any
from unittest import mock

import httpx
import numpy as np
import pytest
from cryptography.fernet import Fernet
from fastapi import APIRouter, Depends, FastAPI, Header
from pydantic import BaseModel

from mycelium import Keypair, SubstrateInterface
from mycelium import constants as cst
from mycelium import utils as futils
from mycelium.chain import chain_utils, commitments, fetch_nodes, interface, signatures, weights
from mycelium.chain.fetch_nodes import get_nodes_for_netuid
from mycelium.chain.metagraph import Metagraph
from mycelium.chain.models import CommitmentDataFieldType, Node
from mycelium.chain.post_ip_to_chain import post_node_ip_to_chain
from mycelium.encrypted.miner import dependencies as encrypted_dependencies
from mycelium.encrypted.miner.core.configuration import factory_config as encrypted_factory_config
from mycelium.encrypted.miner.core.models.config import Config as EncryptedConfig
from mycelium.encrypted.miner.endpoints import handshake as endpoints
from mycelium.encrypted.miner.security.encryption import decrypt_general_payload
from mycelium.encrypted.miner.server import factory_app as encrypted_factory_app
from mycelium.encrypted.networking.models import NodeWithFernet as EncryptedNode
from mycelium.encrypted.utils import new_fernet
from mycelium.encrypted.validator import client as encrypted_client
from mycelium.encrypted.validator import handshake
from mycelium.logging_utils import get_logger
from mycelium.miner import dependencies
from mycelium.miner.core.configuration import factory_config
from mycelium.miner.core.models.config import Config
from mycelium.miner.security.nonce_management import NonceManager
from mycelium.miner.server import factory_app
from mycelium.networking.models import NodeWithFernet
from mycelium.validator import client, generate_nonce
from mycelium.validator import handshake as handshake_of_fiber_1
from mycelium_devchain import Devchain
from peers import MINER, VALIDATOR, node
from peers import client as http_client
from processes import ALICE, ALICE_SEED, BOB, SidecarProcess, network_config, until, write_wallet

logger = get_logger(__name__)


# ---- the chain


@pytest.fixture
def substrate(devchain: Devchain) -> SubstrateInterface:
    return interface.get_substrate(subtensor_address=devchain.url)


@pytest.fixture(params=["wallet", "pod"])
def hotkey(
    request: pytest.FixtureRequest, devchain: Devchain, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Iterator[Keypair]:
    """The hotkey `default` of the wallet `default`, with the files of a wallet, and in a pod without them."""
    monkeypatch.setenv("MYCELIUM_STATE_DIR", str(tmp_path / "state"))
    with ExitStack() as stack:
        if request.param == "wallet":
            write_wallet(tmp_path / "wallets")
        else:
            sidecar = stack.enter_context(SidecarProcess(tmp_path, network_config(devchain.url)))
            sidecar.wait_for_signer(devchain.make_blocks)
            monkeypatch.setenv("MYCELIUM_SOCKET", str(sidecar.socket))
        yield chain_utils.load_hotkey_keypair("default", "default")


def test_get_substrate(devchain: Devchain, monkeypatch: pytest.MonkeyPatch) -> None:
    """Network and address, by name or by position; only one of them; none."""
    for substrate in (
        interface.get_substrate(subtensor_network=None, subtensor_address=devchain.url),
        interface.get_substrate(subtensor_address=devchain.url),
        interface.get_substrate("finney", devchain.url),
    ):
        with substrate as connection:
            assert connection.get_block_number() == 0
    # In a pod, `get_substrate` does not connect.
    monkeypatch.setenv("MYCELIUM_SOCKET", "/run/mycelium/sidecar.sock")
    assert interface.get_substrate().url == cst.FINNEY_SUBTENSOR_ADDRESS
    assert interface.get_substrate(subtensor_network="test").url == cst.FINNEY_TEST_SUBTENSOR_ADDRESS


def test_load_hotkey_keypair(hotkey: Keypair) -> None:
    """Names of wallet and hotkey, by name or by position."""
    keypair = chain_utils.load_hotkey_keypair(wallet_name="default", hotkey_name="default")
    assert keypair.ss58_address == hotkey.ss58_address == ALICE


def test_set_node_weights(devchain: Devchain, substrate: SubstrateInterface, hotkey: Keypair) -> None:
    """All nodes with zeros, by name and with `max_attempts`; an array of numpy; nine arguments by position."""
    devchain.make_blocks(361)
    all_nodes = get_nodes_for_netuid(substrate, 1)
    scores = [0.0 for _ in all_nodes]
    scores[2] = 0.25
    with pytest.warns(DeprecationWarning, match="max_attempts"):
        success = weights.set_node_weights(
            substrate=substrate,
            keypair=hotkey,
            node_ids=[node.node_id for node in all_nodes],
            node_weights=scores,
            netuid=1,
            version_key=61_000,
            validator_node_id=0,
            wait_for_inclusion=True,
            wait_for_finalization=False,
            max_attempts=3,
        )
    assert success
    assert devchain.weights() == {0: {2: 65535}}
    array: Any = np.array([0.5, 0.5])
    assert weights.set_node_weights(substrate, hotkey, [3, 4], array, 1, 0, 0, True, True)
    assert devchain.weights() == {0: {3: 65535, 4: 65535}}


def test_get_logger(capsys: pytest.CaptureFixture[str]) -> None:
    """The name of the module."""
    get_logger(__name__).info("Setting weights")
    assert "Setting weights" in capsys.readouterr().out


def test_get_nodes_for_netuid(substrate: SubstrateInterface) -> None:
    """Connection and subnet, by name or by position; a connection of another library."""
    nodes = get_nodes_for_netuid(substrate, 1)
    assert get_nodes_for_netuid(substrate=substrate, netuid=1) == nodes
    assert get_nodes_for_netuid(mock.MagicMock(url=substrate.url), 1) == nodes
    assert next(node.node_id for node in nodes if node.hotkey == BOB) == 1


def test_metagraph(substrate: SubstrateInterface, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """`sync_nodes`; `periodically_sync_nodes` in a thread; changes of `substrate` and `nodes`; `shutdown`."""
    monkeypatch.chdir(tmp_path)
    metagraph = Metagraph(netuid="1", substrate=substrate)
    metagraph.sync_nodes()
    assert metagraph.nodes[BOB].node_id == 1
    thread = threading.Thread(target=metagraph.periodically_sync_nodes, daemon=True)
    thread.start()
    metagraph.substrate = interface.get_substrate(subtensor_address=substrate.url)
    metagraph.nodes.pop(BOB)
    metagraph.shutdown()
    thread.join(timeout=60)
    assert BOB not in Metagraph(substrate=None, netuid="1", load_old_nodes=True).nodes


def test_keypair() -> None:
    """`create_from_uri`, `create_from_seed`, `create_from_mnemonic`; `sign` and `verify`; only an address."""
    keypair = Keypair.create_from_uri("//Alice")
    assert Keypair.create_from_seed(ALICE_SEED).public_key == keypair.public_key
    assert Keypair.create_from_mnemonic(Keypair.generate_mnemonic()).ss58_address != ALICE
    signature = keypair.sign(b"message")
    assert Keypair(ss58_address=ALICE).verify("message", signature)


@pytest.mark.usefixtures("hotkey")
def test_load_coldkeypub_keypair() -> None:
    """The name of the wallet."""
    assert chain_utils.load_coldkeypub_keypair(wallet_name="default").ss58_address == ALICE


def test_query_substrate(substrate: SubstrateInterface) -> None:
    """`substrate, value = query_substrate(substrate, ...)`; `return_value` by name."""
    substrate, uid = chain_utils.query_substrate(substrate, "SubtensorModule", "Uids", [1, BOB], return_value=True)
    substrate, block = chain_utils.query_substrate(substrate, "System", "Number", [], return_value=False)
    assert (uid, int(block.value)) == (1, 0)


def test_substrate_interface(devchain: Devchain) -> None:
    """As a type; `query(...)` in `int()`, in a loop and in a condition; `get_block_number(None)`."""
    substrate = SubstrateInterface(url=devchain.url, ss58_format=42, use_remote_preset=True)
    block = substrate.get_block_number(None)
    updates = substrate.query("SubtensorModule", "LastUpdate", [1], block_hash=substrate.get_block_hash(block))
    assert [uid for uid, update in enumerate(updates) if update == block] == [0, 1, 2, 3, 4]
    assert int(substrate.query(module="SubtensorModule", storage_function="Tempo", params=[1])) == 360
    assert not substrate.query("SubtensorModule", "Uids", [1, MINER.ss58_address])
    substrate.close()


def test_node() -> None:
    """`Node(**fields)`, `model_dump(mode="json")`, `dict(node)`, `model_copy`; `MagicMock(spec=Node)`."""
    first = node(BOB)
    assert Node(**first.model_dump(mode="json")) == Node(**dict(first)) == first
    assert first.model_copy(update={"stake": 1.0}).stake == 1.0
    assert mock.MagicMock(spec=Node, hotkey=BOB).hotkey == BOB


def test_post_node_ip_to_chain(substrate: SubstrateInterface, hotkey: Keypair) -> None:
    """The address of the miner and that of its coldkey, by name or by position."""
    coldkey = chain_utils.load_coldkeypub_keypair(wallet_name="default").ss58_address
    assert post_node_ip_to_chain(
        substrate=substrate,
        keypair=hotkey,
        netuid=1,
        external_ip="10.0.0.1",
        external_port=8091,
        coldkey_ss58_address=coldkey,
    )
    assert post_node_ip_to_chain(substrate, hotkey, 1, "10.0.0.2", 8091, coldkey)

    def address() -> str:
        return client.construct_server_address(get_nodes_for_netuid(substrate, 1)[0])

    # In a pod, the nodes are those of the last block that the sidecar has read.
    until("the address", lambda: address() == "http://10.0.0.2:8091" or None)


def test_rate_limit_of_weights(devchain: Devchain, substrate: SubstrateInterface, hotkey: Keypair) -> None:
    """The steps of `set_node_weights` as separate calls."""
    number = devchain.make_blocks(361)
    assert weights.blocks_since_last_update(substrate, 1, 0) == number
    assert weights.min_interval_to_set_weights(substrate, 1) == 0
    assert weights.can_set_weights(substrate, 1, 0)
    node_ids, values = weights._normalize_and_quantize_weights([2, 3], [0.5, 1.0])
    for send in (weights._set_weights_without_commit_reveal, weights._set_weights_with_commit_reveal):
        assert send(substrate, hotkey, node_ids, values, 1, 0, True, False)


def test_signatures(hotkey: Keypair) -> None:
    """The text of a signed header, with the arguments by name."""
    text = futils.construct_header_signing_message
    assert (text("1", "5F", None), text("1", "5F", "h")) == ("1:5F", "1:5F:h")
    nonce = generate_nonce.generate_nonce()
    message = futils.construct_header_signing_message(
        nonce=nonce, miner_hotkey=BOB, payload_hash=signatures.get_hash(b"{}")
    )
    for sign in (signatures.sign_message, chain_utils.sign_message):
        signature = sign(hotkey, message)
        assert signature is not None
        assert signatures.verify_signature(message=message, signer_ss58_address=ALICE, signature=signature)


def test_commitments(substrate: SubstrateInterface, hotkey: Keypair) -> None:
    """A commitment of one field; the fields of a stored commitment; the nodes through the given connection."""
    assert commitments.publish_raw_commitment(substrate, hotkey, 1, b"model", wait_for_finalization=True)
    raw = commitments.get_raw_commitment(substrate, 1, ALICE)
    assert raw is not None
    field = (CommitmentDataFieldType.RAW, b"image")
    assert commitments.set_commitment(substrate, hotkey, 1, [field], wait_for_inclusion=True)
    stored = commitments.query_commitment(substrate, netuid=1, hotkey=ALICE)
    assert stored is not None
    assert (raw.data, stored.fields) == (b"model", [field])
    assert commitments._deserialize_commitment_field({"Raw5": "0x" + b"image".hex()}) == field
    assert len(fetch_nodes._get_nodes_for_uid(substrate, 1)) == 5


def test_commitments_beyond_the_quota(substrate: SubstrateInterface, hotkey: Keypair) -> None:
    """A loop that publishes without waiting."""
    field = (CommitmentDataFieldType.RAW, bytes(512))
    assert [commitments.set_commitment(substrate, hotkey, 1, [field] * 3) for _ in range(3)] == [True, True, False]


# ---- requests between validators and miners


class Work(BaseModel):
    """Body of the requests."""

    text: str


PARTIES: dict[str, Any] = {
    "validator_ss58_address": VALIDATOR.ss58_address,
    "miner_ss58_address": MINER.ss58_address,
    "keypair": VALIDATOR,
}


def talk(app: FastAPI, validator: Callable[[httpx.AsyncClient, str], Any]) -> None:
    """Run the code of a validator against the application of a miner."""

    async def session() -> None:
        async with app.router.lifespan_context(app), http_client(app) as http:
            await validator(http, "http://miner")

    asyncio.run(session())


def encrypted_miner() -> FastAPI:
    async def work(
        payload: Work = Depends(partial(decrypt_general_payload, Work)),  # noqa: B008
        validator_hotkey: str = Header(..., alias=cst.VALIDATOR_HOTKEY),
        config: EncryptedConfig = Depends(encrypted_dependencies.get_config),  # noqa: B008
    ) -> dict[str, str]:
        return {"text": payload.text, "from": validator_hotkey, "by": config.keypair.ss58_address}

    router = APIRouter()
    checks = [Depends(encrypted_dependencies.blacklist_low_stake), Depends(encrypted_dependencies.verify_request)]
    router.add_api_route("/work", work, tags=["Subnet"], methods=["POST"], dependencies=checks)
    app = encrypted_factory_app(debug=False)
    app.include_router(router)
    return app


@pytest.mark.usefixtures("environment")
def test_encrypted_miner() -> None:
    """`Depends(partial(decrypt_general_payload, Model))` in a route with both checks."""

    async def validator(http: httpx.AsyncClient, address: str) -> None:
        key, uuid = await handshake.perform_handshake(http, address, VALIDATOR, MINER.ss58_address)
        call: dict[str, Any] = {"httpx_client": http, "server_address": address, "symmetric_key_uuid": uuid} | PARTIES
        answer = await encrypted_client.make_non_streamed_post(
            **call, fernet=Fernet(key), endpoint="/work", payload={"text": "hi"}
        )
        assert answer.json() == {"text": "hi", "from": VALIDATOR.ss58_address, "by": MINER.ss58_address}

    talk(encrypted_miner(), validator)


@pytest.mark.usefixtures("environment")
def test_encrypted_client() -> None:
    """All arguments by name; `async for` over the lines; a GET request without a signature, as in Fiber 2.3."""

    async def validator(http: httpx.AsyncClient, _: str) -> None:
        address = encrypted_client.construct_server_address(node(MINER.ss58_address), replace_with_localhost=True)
        key, uuid = await handshake.perform_handshake(http, address, VALIDATOR, MINER.ss58_address)
        call: dict[str, Any] = {"httpx_client": http, "server_address": address, "symmetric_key_uuid": uuid}
        work: dict[str, Any] = {"fernet": Fernet(key), "endpoint": "/work", "payload": {"text": "hi"}} | PARTIES
        assert (await encrypted_client.make_non_streamed_post(**call, **work, timeout=60)).status_code == 200
        assert [line async for line in encrypted_client.make_streamed_post(**call, **work)]
        sender = VALIDATOR.ss58_address
        answer = await encrypted_client.make_non_streamed_get(**call, validator_ss58_address=sender, endpoint="/docs")
        assert answer.status_code == 200

    talk(encrypted_miner(), validator)


@pytest.mark.usefixtures("environment")
def test_handshake() -> None:
    """The whole handshake by name, also with the path of Fiber 1; its two halves."""

    async def validator(http: httpx.AsyncClient, address: str) -> None:
        for module in (handshake, handshake_of_fiber_1):
            key, uuid = await module.perform_handshake(
                httpx_client=http,
                server_address=address,
                keypair=VALIDATOR,
                miner_hotkey_ss58_address=MINER.ss58_address,
            )
            assert Fernet(key)
            assert uuid
        public_key = await handshake.get_public_encryption_key(http, address, timeout=60)
        secret, uuid = os.urandom(32), os.urandom(32).hex()
        assert await handshake.send_symmetric_key_to_server(
            http, address, VALIDATOR, public_key, secret, uuid, MINER.ss58_address, timeout=60
        )

    talk(encrypted_miner(), validator)


@pytest.mark.usefixtures("environment")
def test_endpoints_of_the_handshake() -> None:
    """Both functions as routes of the miner's own application; the router."""
    checks = [Depends(encrypted_dependencies.blacklist_low_stake), Depends(encrypted_dependencies.verify_request)]
    own, routed = FastAPI(), FastAPI()
    own.add_api_route("/public-encryption-key", endpoints.get_public_key, methods=["GET"])
    own.add_api_route(
        "/exchange-symmetric-key", endpoints.exchange_symmetric_key, methods=["POST"], dependencies=checks
    )
    routed.include_router(endpoints.factory_router())

    async def validator(http: httpx.AsyncClient, address: str) -> None:
        _, uuid = await handshake.perform_handshake(http, address, VALIDATOR, MINER.ss58_address)
        keys = encrypted_factory_config().encryption_keys_handler
        assert keys.get_symmetric_key(VALIDATOR.ss58_address, uuid) is not None

    talk(own, validator)
    talk(routed, validator)


@pytest.mark.usefixtures("environment")
def test_signed_requests() -> None:
    """Routes with `Depends`; a `Config` that the miner creates itself; requests with all arguments by name."""

    async def work(payload: Work) -> dict[str, str]:
        return {"text": payload.text}

    async def health() -> dict[str, str]:
        return {"status": "ok"}

    app = factory_app()
    stake = Depends(dependencies.blacklist_low_stake)
    app.add_api_route("/work", work, methods=["POST"], dependencies=[stake, Depends(dependencies.verify_request)])
    app.add_api_route("/health", health, dependencies=[stake, Depends(dependencies.verify_get_request)])
    settings = factory_config()
    config = Config(
        nonce_manager=NonceManager(),
        keypair=settings.keypair,
        metagraph=settings.metagraph,
        min_stake_threshold=10,
        httpx_client=settings.httpx_client,
    )
    app.dependency_overrides[dependencies.get_config] = lambda: config

    async def validator(http: httpx.AsyncClient, _: str) -> None:
        address = client.construct_server_address(
            node=node(MINER.ss58_address), replace_with_docker_localhost=False, replace_with_localhost=False
        )
        call: dict[str, Any] = {"httpx_client": http, "server_address": address} | PARTIES
        answer = await client.make_non_streamed_post(**call, endpoint="/work", payload={"text": "hi"}, timeout=60)
        assert answer.json() == {"text": "hi"}
        assert (await client.make_non_streamed_get(**call, endpoint="/health", timeout=60)).json() == {"status": "ok"}

    talk(app, validator)


def test_node_with_fernet() -> None:
    """Fields of a `Node`, and a `Fernet`; its key as text. With cryptography 51, create it with `new_fernet(key)`."""
    for kind in (NodeWithFernet, EncryptedNode):
        connected = kind(**node(BOB).model_dump(), symmetric_key_uuid="uuid")
        connected.fernet = new_fernet(key := Fernet.generate_key().decode())
        assert futils.fernet_to_symmetric_key(connected.fernet) == key
        assert connected.model_dump(exclude={"fernet"})["symmetric_key_uuid"] == "uuid"


def test_constants() -> None:
    """`from fiber import constants as cst`, with the names of the headers."""
    names = (cst.VALIDATOR_HOTKEY, cst.MINER_HOTKEY, cst.NONCE, cst.SIGNATURE, cst.SYMMETRIC_KEY_UUID)
    assert names == ("validator-hotkey", "miner-hotkey", "nonce", "signature", "symmetric-key-uuid")
