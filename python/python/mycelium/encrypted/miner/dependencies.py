"""Dependencies for FastAPI that check encrypted requests of validators."""

from fastapi import Depends, Header, Request

from mycelium import constants as cst
from mycelium.auth.sealed import allow
from mycelium.encrypted.miner.core.configuration import factory_config
from mycelium.encrypted.miner.core.models.config import Config
from mycelium.encrypted.utils import construct_header_signing_message
from mycelium.miner.dependencies import check_other_workers, check_receiver, check_sender, check_stake


def get_config() -> Config:
    """Return the settings of this process."""
    return factory_config()


async def verify_request(  # noqa: PLR0913, PLR0917
    validator_hotkey: str = Header(..., alias=cst.VALIDATOR_HOTKEY),
    signature: str = Header(..., alias=cst.SIGNATURE),
    miner_hotkey: str = Header(..., alias=cst.MINER_HOTKEY),
    nonce: str = Header(..., alias=cst.NONCE),
    symmetric_key_uuid: str = Header(..., alias=cst.SYMMETRIC_KEY_UUID),
    config: Config = Depends(get_config),  # noqa: B008
    request: Request = None,  # type: ignore[assignment]
) -> None:
    """Accept a request if the validator signed it for this miner."""
    message = construct_header_signing_message(nonce, miner_hotkey, symmetric_key_uuid)
    check_sender(message, signature, validator_hotkey, nonce, config.encryption_keys_handler.nonce_manager)
    # Fiber does not check this, so a request to one miner was valid at all others.
    check_receiver(miner_hotkey, config.keypair.ss58_address)
    check_other_workers(miner_hotkey, validator_hotkey, nonce)
    key = config.encryption_keys_handler.get_symmetric_key(validator_hotkey, symmetric_key_uuid)
    if key is not None and request is not None:
        allow(request.scope, key.fernet, nonce)


verify_get_request = verify_request


async def blacklist_low_stake(
    validator_hotkey: str = Header(..., alias=cst.VALIDATOR_HOTKEY),
    config: Config = Depends(get_config),  # noqa: B008
) -> None:
    """Accept a request if the validator is registered and has enough stake."""
    check_stake(validator_hotkey, config)
