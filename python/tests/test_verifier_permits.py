"""Without options, `Verifier` answers validators, and not rival miners."""

import asyncio
from collections.abc import Iterator
from contextlib import closing
from types import SimpleNamespace
from typing import Any

import pytest
from fastapi import Depends, FastAPI

from mycelium import Keypair, auth, stake
from mycelium.chain.fetch_nodes import get_nodes_for_netuid
from mycelium.connection import SubstrateInterface
from mycelium.metagraph import LiveMetagraph, get_metagraph
from mycelium_devchain import Devchain
from peers import MINER, client
from processes import DAVE

STAKES = {"//Alice": "50000", "//Bob": "20000", "//Charlie": "5000", "//Dave": "999"}


@pytest.fixture
def subnet() -> Iterator[Devchain]:
    """A subnet whose two permits belong to //Alice and //Bob."""
    neurons = [{"hotkey": uri, "coldkey": uri, "stake": alpha} for uri, alpha in STAKES.items()]
    genesis = {
        "accounts": [{"account": DAVE, "balance": "100000"}],
        "subnets": [{"netuid": 1, "hyperparameters": {"tempo": 10, "max_validators": 2}, "neurons": neurons}],
    }
    with Devchain(genesis=genesis) as chain:
        chain.make_blocks(12)
        yield chain


def accepted(metagraph: Any, signer: Any = auth.Btauth, **options: Any) -> list[str]:  # noqa: ANN401
    """Return the senders that a miner answers."""
    verifier = auth.Verifier(MINER, metagraph, **options)
    app = FastAPI(dependencies=[Depends(verifier)])
    verifier.install(app)
    app.add_api_route("/", lambda: "answer")

    async def status(uri: str) -> int | None:
        async with client(app) as http:
            try:
                return (await http.get("/", auth=signer(Keypair.create_from_uri(uri), MINER.ss58_address))).status_code
            except auth.AuthError as error:
                return error.status

    statuses = {uri: asyncio.run(status(uri)) for uri in STAKES}
    assert set(statuses.values()) <= {200, 403}
    return [uri for uri, found in statuses.items() if found == 200]


@pytest.mark.parametrize("signer", [auth.Btauth, auth.Fiber, auth.EncryptedFiber])
def test_sender_needs_a_permit(subnet: Devchain, signer: object) -> None:
    with closing(LiveMetagraph(SubstrateInterface(subnet.url), 1)) as metagraph:
        assert accepted(metagraph, signer) == ["//Alice", "//Bob"]


def test_nodes_without_permits_need_1000_alpha(subnet: Devchain) -> None:
    nodes = {node.hotkey: node for node in get_nodes_for_netuid(SubstrateInterface(subnet.url), 1)}
    assert accepted(SimpleNamespace(nodes=nodes)) == ["//Alice", "//Bob", "//Charlie"]


def test_new_validator_is_answered_before_the_metagraph_shows_its_permit(subnet: Devchain) -> None:
    substrate = SubstrateInterface(subnet.url)
    stake.add_stake(substrate, Keypair.create_from_uri("//Dave"), DAVE, 1, 30_000)
    with closing(LiveMetagraph(substrate, 1)) as metagraph:
        subnet.make_blocks(12)
        assert not metagraph.current.neurons[3].validator_permit
        assert get_metagraph(substrate, 1).neurons[3].validator_permit
        assert accepted(metagraph) == ["//Alice", "//Bob", "//Dave"]


def test_min_stake_replaces_the_permit(subnet: Devchain) -> None:
    metagraph = get_metagraph(SubstrateInterface(subnet.url), 1)
    assert accepted(metagraph, min_stake=0) == list(STAKES)
    assert accepted(metagraph, min_stake=30_000) == ["//Alice"]
