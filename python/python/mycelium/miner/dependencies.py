"""Dependencies for FastAPI that check requests of validators."""

from typing import Protocol

from fastapi import Depends, Header, HTTPException, Request

from mycelium import constants as cst
from mycelium.chain import signatures
from mycelium.chain.metagraph import Metagraph
from mycelium.miner.core.configuration import factory_config
from mycelium.miner.core.models.config import Config
from mycelium.miner.security._shared_nonces import is_first_use
from mycelium.miner.security.nonce_management import NonceManager
from mycelium.utils import construct_header_signing_message

_UNAUTHORIZED = 401
_FORBIDDEN = 403

_INVALID_NONCE = "Oi, that nonce is not valid!"


def get_config() -> Config:
    """Return the settings of this process."""
    return factory_config()


async def verify_request(  # noqa: PLR0913, PLR0917
    request: Request,
    validator_hotkey: str = Header(..., alias=cst.VALIDATOR_HOTKEY),
    signature: str = Header(..., alias=cst.SIGNATURE),
    miner_hotkey: str = Header(..., alias=cst.MINER_HOTKEY),
    nonce: str = Header(..., alias=cst.NONCE),
    config: Config = Depends(get_config),  # noqa: B008
) -> None:
    """Accept a request with a body if the validator signed it for this miner."""
    payload_hash = signatures.get_hash(await request.body())
    message = construct_header_signing_message(nonce, miner_hotkey, payload_hash)
    check_sender(message, signature, validator_hotkey, nonce, config.nonce_manager)
    check_receiver(miner_hotkey, config.keypair.ss58_address)
    check_other_workers(miner_hotkey, validator_hotkey, nonce)


async def verify_get_request(
    validator_hotkey: str = Header(..., alias=cst.VALIDATOR_HOTKEY),
    signature: str = Header(..., alias=cst.SIGNATURE),
    miner_hotkey: str = Header(..., alias=cst.MINER_HOTKEY),
    nonce: str = Header(..., alias=cst.NONCE),
    config: Config = Depends(get_config),  # noqa: B008
) -> None:
    """Accept a request without a body if the validator signed it for this miner."""
    message = construct_header_signing_message(nonce, miner_hotkey, None)
    check_sender(message, signature, validator_hotkey, nonce, config.nonce_manager)
    check_receiver(miner_hotkey, config.keypair.ss58_address)
    check_other_workers(miner_hotkey, validator_hotkey, nonce)


async def blacklist_low_stake(
    validator_hotkey: str = Header(..., alias=cst.VALIDATOR_HOTKEY),
    config: Config = Depends(get_config),  # noqa: B008
) -> None:
    """Accept a request if the validator is registered and has enough stake."""
    check_stake(validator_hotkey, config)


class HasNodes(Protocol):
    """Settings with the nodes of the subnet."""

    metagraph: Metagraph
    min_stake_threshold: float


def check_stake(hotkey: str, config: HasNodes) -> None:
    """Refuse hotkeys that are not registered or have too little stake."""
    node = config.metagraph.nodes.get(hotkey)
    if node is None:
        raise HTTPException(_FORBIDDEN, "Hotkey not found in metagraph")
    if node.stake < config.min_stake_threshold:
        raise HTTPException(_FORBIDDEN, f"Insufficient stake of {node.stake} ")


def check_sender(message: str, signature: str, hotkey: str, nonce: str, nonces: NonceManager) -> None:
    """Refuse requests with a wrong signature or an old nonce."""
    # The signature is first, so that requests without a proof store no nonces.
    if not signatures.verify_signature(message, signature, hotkey):
        raise HTTPException(_UNAUTHORIZED, "Oi, invalid signature, you're not who you said you were!")
    if not nonces.nonce_is_valid(nonce):
        raise HTTPException(_UNAUTHORIZED, _INVALID_NONCE)


def check_receiver(miner_hotkey: str, own_hotkey: str) -> None:
    """Refuse requests for other miners."""
    if miner_hotkey != own_hotkey:
        raise HTTPException(_UNAUTHORIZED, "Oi, invalid miner hotkey - that's not me!")


def check_other_workers(miner_hotkey: str, validator_hotkey: str, nonce: str) -> None:
    """Refuse requests that another process of this miner has accepted, also before a restart."""
    if not is_first_use(miner_hotkey, validator_hotkey, nonce):
        raise HTTPException(_UNAUTHORIZED, _INVALID_NONCE)
