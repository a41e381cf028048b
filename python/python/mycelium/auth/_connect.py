"""Encrypted connections to miners."""

from typing import Any

import httpx

from mycelium.auth._stake import HasNeurons, HasNodes, stakes
from mycelium.auth.client import EncryptedFiber
from mycelium.errors import InsufficientStakeError, NotRegisteredError
from mycelium.keypair import KeypairLike, Wallet


def connect(  # noqa: PLR0913
    keypair: KeypairLike | Wallet,
    server_address: str,
    receiver: str,
    *,
    metagraph: HasNodes | HasNeurons | None = None,
    min_stake: float = 0.0,
    min_version: int = 2,
    deadline: float | None = None,
    max_response_bytes: int | None = None,
    **options: Any,  # noqa: ANN401
) -> httpx.Client:
    """Return a client whose requests to one miner are signed and encrypted.

    Both sides prove their hotkeys when the first request is sent. The miner checks the registration and stake of
    `keypair`. With a `metagraph`, this function checks those of `receiver`. In version 2 of the protocol, the responses
    are encrypted too. Miners that run Fiber speak version 1: `min_version=1` accepts them, without a proof.
    `deadline` and `max_response_bytes` limit each call, as for `Btauth`. `options` are those of `httpx.Client`.
    """
    _check_stake(receiver, metagraph, min_stake)
    auth = EncryptedFiber(keypair, receiver, min_version, deadline=deadline, max_response_bytes=max_response_bytes)
    return httpx.Client(base_url=server_address, auth=auth, **options)


def connect_async(  # noqa: PLR0913
    keypair: KeypairLike | Wallet,
    server_address: str,
    receiver: str,
    *,
    metagraph: HasNodes | HasNeurons | None = None,
    min_stake: float = 0.0,
    min_version: int = 2,
    deadline: float | None = None,
    max_response_bytes: int | None = None,
    **options: Any,  # noqa: ANN401
) -> httpx.AsyncClient:
    """Return an asynchronous client. The arguments are those of `connect`."""
    _check_stake(receiver, metagraph, min_stake)
    auth = EncryptedFiber(keypair, receiver, min_version, deadline=deadline, max_response_bytes=max_response_bytes)
    return httpx.AsyncClient(base_url=server_address, auth=auth, **options)


def _check_stake(receiver: str, metagraph: HasNodes | HasNeurons | None, min_stake: float) -> None:
    if metagraph is not None:
        stake = stakes(metagraph)(receiver)
        if stake is None:
            raise NotRegisteredError(f"receiver: hotkey {receiver} is not registered: read the current metagraph")
        if stake < min_stake:
            raise InsufficientStakeError(
                f"receiver: hotkey {receiver} has a stake of {stake}, and the minimum is {min_stake}",
                required=min_stake,
                actual=stake,
            )
