"""Nonces that any worker process of a miner has accepted. Each `NonceManager` knows only those of its own process."""

import hashlib
import logging
import sqlite3
from functools import cache, lru_cache

from mycelium.auth.shared import SharedState, default_folder
from mycelium.miner.core import miner_constants as mcst

logger = logging.getLogger("mycelium.miner")

# Each state has an open file, and a process serves few hotkeys.
_state = lru_cache(maxsize=64)(SharedState)


def is_first_use(miner_hotkey: str, validator_hotkey: str, nonce: str) -> bool:
    """Remember a nonce. Returns `False` if a process of this miner has accepted it before."""
    # The hash limits the size of an entry, and keeps it apart from that of a `Verifier` on the same route.
    digest = hashlib.sha256(nonce.encode()).hexdigest()
    # The sender's clock may be ahead by the whole window.
    valid_for = 2 * mcst.NONCE_WINDOW_NS / 1e9
    try:
        return _state(miner_hotkey, default_folder()).remember(validator_hotkey, digest, valid_for)
    except (OSError, sqlite3.Error) as error:
        # A miner with a full or read-only disk must still answer its validators.
        _warn_once(str(error))
        return True


@cache
def _warn_once(cause: str) -> None:
    logger.warning(
        "the miner's workers cannot share their nonces (%s), so each of them accepts a request once: set "
        "XDG_RUNTIME_DIR to a writable directory",
        cause,
    )
