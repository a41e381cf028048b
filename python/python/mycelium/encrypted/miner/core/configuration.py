"""Reads the settings of a miner from environment variables."""

import base64
import hashlib
import os
from functools import lru_cache

import httpx

from mycelium.encrypted.miner.core import miner_constants as mcst
from mycelium.encrypted.miner.core.models.config import Config
from mycelium.encrypted.miner.security.key_management import EncryptionKeysHandler
from mycelium.encrypted.miner.security.nonce_management import NonceManager
from mycelium.miner.core.configuration import T, read_environment

__all__ = ["T", "factory_config"]


def _derive_key_from_string(input_string: str, salt: bytes = b"salt_") -> str:
    """Derive a key for `Fernet` from a text."""
    return base64.urlsafe_b64encode(hashlib.pbkdf2_hmac("sha256", input_string.encode(), salt, 100_000)).decode()


@lru_cache
def factory_config() -> Config:
    """Create the settings of this process.

    The variables are those of `mycelium.miner.core.configuration`. `STORAGE_ENCRYPTION_KEY` is a key for `Fernet`, with
    which the symmetric keys are saved. Without it, only the file's mode protects them.
    """
    metagraph, keypair, min_stake_threshold = read_environment()
    storage_key = os.getenv("STORAGE_ENCRYPTION_KEY") or _derive_key_from_string(mcst.DEFAULT_ENCRYPTION_STRING)
    return Config(
        encryption_keys_handler=EncryptionKeysHandler(
            NonceManager(), storage_key, hotkey=os.getenv("HOTKEY_NAME", "default")
        ),
        keypair=keypair,
        metagraph=metagraph,
        min_stake_threshold=min_stake_threshold,
        httpx_client=httpx.AsyncClient(),
    )
