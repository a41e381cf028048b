# pyright: reportUnnecessaryTypeIgnoreComment=true
"""Wrong calls of the package. If mypy or pyright accepts one, it reports the comment of the call as unused."""

import mycelium
from mycelium import Keypair, aio, auth
from mycelium.chain import weights
from mycelium.chain.fetch_nodes import get_nodes_for_netuid
from mycelium.chain.interface import SubstrateInterface
from mycelium.sidecar import Sidecar
from mycelium.store import Store


def misspelt(substrate: SubstrateInterface, sidecar: Sidecar) -> None:
    """Names that do not exist."""
    substrate.quary("System", "Number")  # type: ignore[attr-defined]
    mycelium.set_weight  # type: ignore[attr-defined]  # noqa: B018
    auth.Btauht  # type: ignore[attr-defined]  # noqa: B018
    get_nodes_for_netuid(substrate, 1)[0].hotkeys  # type: ignore[attr-defined]  # noqa: B018
    sidecar.status().chain.synchronised  # type: ignore[attr-defined]  # noqa: B018


def wrong_arguments(substrate: SubstrateInterface, keypair: Keypair, store: Store) -> None:
    """Arguments that are missing, unknown, or of a wrong type."""
    mycelium.set_weights(keypair, weights={1: 1.0})  # type: ignore[call-arg]
    mycelium.set_weights(keypair, netuid=1, weights=[1.0])  # type: ignore[arg-type]
    mycelium.set_weights(keypair, netuid=1, weights={1: 1.0}, wait="block")  # type: ignore[arg-type]
    mycelium.set_weights("my-wallet", netuid=1, weights={1: 1.0})  # type: ignore[arg-type]
    auth.sign(keypair, "GET", "/")  # type: ignore[call-arg]
    get_nodes_for_netuid("ws://127.0.0.1:9944", 1)  # type: ignore[arg-type]
    store.put("key", 5)  # type: ignore[arg-type]
    aio.Store(timeot=3)  # type: ignore[call-arg]
    weights.get_weights(substrate, netuid=1, at=5)  # type: ignore[call-arg]


async def forgotten_await(url: str) -> int:
    """A coroutine instead of its result."""
    return len(aio.connect(url).nodes(1))  # type: ignore[arg-type]
