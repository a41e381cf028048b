"""Endpoints that exchange symmetric keys."""

import base64
import hashlib
import time

from fastapi import APIRouter, Depends, Header, HTTPException
from starlette.concurrency import run_in_threadpool

from mycelium import constants as cst
from mycelium.encrypted.miner.core.models.config import Config
from mycelium.encrypted.miner.core.models.encryption import PublicKeyResponse, SymmetricKeyExchange
from mycelium.encrypted.miner.dependencies import blacklist_low_stake, get_config, verify_request
from mycelium.encrypted.miner.security.encryption import get_symmetric_key_b64_from_payload
from mycelium.encrypted.utils import new_fernet
from mycelium.logging_utils import get_logger

logger = get_logger(__name__)

# Version 2 of the protocol, as in `sidecar_peer::handshake::encrypted`: the start of the text with which a miner proves
# its public key, and of a uuid that contains a hash of its symmetric key.
_STATEMENT_PREFIX = "mycelium-public-key-v1\n"
_BOUND_PREFIX = "mycelium-key-v1."


class SignedPublicKeyResponse(PublicKeyResponse):
    """The public key with the proof of the miner's hotkey. Fiber's validators ignore the proof."""

    hotkey: str | None = None
    signature: str | None = None


async def get_public_key(config: Config = Depends(get_config)) -> SignedPublicKeyResponse:  # noqa: B008
    """Return the public key with which validators encrypt symmetric keys."""
    key, now = config.encryption_keys_handler.public_bytes.decode(), time.time()
    try:
        # The keypair of a pod distinguishes requests from other messages, and waits for the sidecar.
        sign = getattr(config.keypair, "sign_request", config.keypair.sign)
        signature = await run_in_threadpool(sign, f"{_STATEMENT_PREFIX}{int(now)}\n{key}".encode())
    except Exception as error:  # noqa: BLE001 - each library has its own class
        # Fiber's miners need no private key, and its validators no proof.
        logger.warning("cannot sign the public key, so validators that require a proof refuse this miner: %s", error)
        return SignedPublicKeyResponse(public_key=key, timestamp=now)
    hotkey = config.keypair.ss58_address
    return SignedPublicKeyResponse(
        public_key=key, timestamp=now, hotkey=hotkey, signature=f"0x{bytes(signature).hex()}"
    )


async def exchange_symmetric_key(
    payload: SymmetricKeyExchange,
    validator_hotkey_address: str = Header(..., alias=cst.VALIDATOR_HOTKEY),
    nonce: str = Header(..., alias=cst.NONCE),  # noqa: ARG001 - part of Fiber's interface
    symmetric_key_uuid: str = Header(..., alias=cst.SYMMETRIC_KEY_UUID),
    config: Config = Depends(get_config),  # noqa: B008
) -> dict[str, str]:
    """Store the symmetric key of a validator."""
    key = get_symmetric_key_b64_from_payload(payload, config.encryption_keys_handler.private_key)
    # The signature covers the uuid and not the key, so only this hash shows that the key is the validator's.
    hashed = (
        _BOUND_PREFIX.encode() + base64.urlsafe_b64decode(key) + config.encryption_keys_handler.public_bytes.strip()
    )
    bound_uuid = _BOUND_PREFIX + hashlib.sha256(hashed).hexdigest()
    if symmetric_key_uuid.startswith(_BOUND_PREFIX) and symmetric_key_uuid != bound_uuid:
        raise HTTPException(401, "the symmetric key does not belong to its uuid: repeat the key exchange")
    config.encryption_keys_handler.add_symmetric_key(symmetric_key_uuid, validator_hotkey_address, new_fernet(key))
    return {"status": "Symmetric key exchanged successfully"}


def factory_router() -> APIRouter:
    """Create a router with both endpoints."""
    router = APIRouter(tags=["Handshake"])
    router.add_api_route(f"/{cst.PUBLIC_ENCRYPTION_KEY_ENDPOINT}", get_public_key, methods=["GET"])
    router.add_api_route(
        f"/{cst.EXCHANGE_SYMMETRIC_KEY_ENDPOINT}",
        exchange_symmetric_key,
        methods=["POST"],
        dependencies=[Depends(blacklist_low_stake), Depends(verify_request)],
    )
    return router
