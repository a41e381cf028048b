"""The keys of a miner: its RSA key, and the symmetric keys of the validators."""

import contextlib
import json
import threading
from datetime import datetime
from pathlib import Path

from cryptography.fernet import Fernet, InvalidToken
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa

from mycelium.encrypted.miner.core import miner_constants as mcst
from mycelium.encrypted.miner.core.models.encryption import SymmetricKeyInfo
from mycelium.encrypted.miner.security.nonce_management import NonceManager
from mycelium.encrypted.utils import fernet_to_symmetric_key, new_fernet
from mycelium.errors import ArgumentError
from mycelium.logging_utils import get_logger

logger = get_logger(__name__)

# Seconds between two removals of expired keys and nonces.
_CLEANUP_S = 65
# Each process of a validator needs one, and many validators exchange a new one for each round of requests.
_KEYS_PER_HOTKEY = 256


class EncryptionKeysHandler:
    """Stores the keys of a miner. `close` saves the symmetric keys, and the next start loads them."""

    def __init__(self, nonce_manager: NonceManager, storage_encryption_key: str, hotkey: str) -> None:
        """`storage_encryption_key` is a key for `Fernet`. `hotkey` is the first part of the file name."""
        self.nonce_manager = nonce_manager
        self.hotkey = hotkey
        self.asymmetric_fernet = Fernet(storage_encryption_key)
        self.symmetric_keys_fernets: dict[str, dict[str, SymmetricKeyInfo]] = {}
        self._lock = threading.Lock()
        self._closed = threading.Event()
        self.load_asymmetric_keys()
        self.load_symmetric_keys()
        self._cleanup_thread = threading.Thread(target=self._periodic_cleanup, daemon=True)
        self._cleanup_thread.start()

    @property
    def _path(self) -> Path:
        return Path(f"{self.hotkey}_{mcst.SYMMETRIC_KEYS_FILENAME}")

    def load_asymmetric_keys(self) -> None:
        """Create the RSA key. Each start needs a new one."""
        self.private_key = rsa.generate_private_key(public_exponent=65537, key_size=2048)
        self.public_key = self.private_key.public_key()
        self.public_bytes = self.public_key.public_bytes(
            encoding=serialization.Encoding.PEM, format=serialization.PublicFormat.SubjectPublicKeyInfo
        )

    def add_symmetric_key(self, uuid: str, hotkey_ss58_address: str, fernet: Fernet) -> None:
        """Store a key of a validator. With 256 keys of that validator, it replaces the least recently used one."""
        with self._lock:
            keys = self.symmetric_keys_fernets.setdefault(hotkey_ss58_address, {})
            keys.pop(uuid, None)
            while len(keys) >= _KEYS_PER_HOTKEY:
                del keys[next(iter(keys))]
            keys[uuid] = SymmetricKeyInfo.create(fernet)

    def get_symmetric_key(self, hotkey_ss58_address: str, uuid: str) -> SymmetricKeyInfo | None:
        """Return a key of a validator, unless it has expired."""
        with self._lock:
            keys = self.symmetric_keys_fernets.get(hotkey_ss58_address, {})
            info = keys.get(uuid)
            if info is None or info.is_expired():
                return None
            # The keys are in the order of their last use.
            keys[uuid] = keys.pop(uuid)
            return info

    def save_symmetric_keys(self) -> None:
        """Write the symmetric keys to an encrypted file in the working directory that only this user can read."""
        content: dict[str, dict[str, dict[str, str]]] = {}
        with self._lock:
            for hotkey, keys in self.symmetric_keys_fernets.items():
                for uuid, info in keys.items():
                    # A key that cannot be read costs one key exchange.
                    with contextlib.suppress(ArgumentError):
                        key = fernet_to_symmetric_key(info.fernet)
                        expires = info.expiration_time.isoformat()
                        content.setdefault(hotkey, {})[uuid] = {"key": key, "expiration_time": expires}
        self._path.touch(mode=0o600)
        self._make_private()
        self._path.write_bytes(self.asymmetric_fernet.encrypt(json.dumps(content).encode()))

    def _make_private(self) -> None:
        """The default storage key is public, and Fiber has saved the file for all users to read."""
        # The file may belong to another user, or be on a volume without modes.
        with contextlib.suppress(OSError):
            self._path.chmod(0o600)

    def load_symmetric_keys(self) -> None:
        """Read the keys that an earlier run has saved. Without them, validators exchange new ones."""
        if not self._path.exists():
            return
        self._make_private()
        try:
            content = json.loads(self.asymmetric_fernet.decrypt(self._path.read_bytes()))
            self.symmetric_keys_fernets = {
                hotkey: {
                    uuid: SymmetricKeyInfo(new_fernet(info["key"]), datetime.fromisoformat(info["expiration_time"]))
                    for uuid, info in keys.items()
                }
                for hotkey, keys in content.items()
            }
        except (InvalidToken, OSError, ValueError, KeyError, TypeError, AttributeError) as error:
            logger.error("cannot read the symmetric keys in %s, so validators exchange new ones: %r", self._path, error)

    def _clean_expired_keys(self) -> None:
        with self._lock:
            for hotkey, keys in list(self.symmetric_keys_fernets.items()):
                valid = {uuid: info for uuid, info in keys.items() if not info.is_expired()}
                if valid:
                    self.symmetric_keys_fernets[hotkey] = valid
                else:
                    del self.symmetric_keys_fernets[hotkey]

    def _periodic_cleanup(self) -> None:
        while not self._closed.wait(_CLEANUP_S):
            self._clean_expired_keys()
            self.nonce_manager.cleanup_expired_nonces()

    def close(self) -> None:
        """Save the symmetric keys."""
        self._closed.set()
        self.save_symmetric_keys()
