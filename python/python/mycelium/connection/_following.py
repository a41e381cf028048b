"""Reads for iterators that follow the chain."""

import logging
import time
from collections.abc import Callable, Iterable, Iterator
from typing import TYPE_CHECKING, TypeVar

from mycelium.errors import ChainConnectionError, ChainError

if TYPE_CHECKING:
    from mycelium.connection import Block

logger = logging.getLogger("mycelium")

_Value = TypeVar("_Value")

# Seconds between attempts. A call fails at once if all endpoints refuse it.
_PAUSE = 2.0

# Reasons of errors about one block. A fallback may not have it yet.
_MISSING_BLOCK = ("StateDiscarded", "NoBlock")


def read_each(blocks: "Iterable[Block]", read: Callable[[str], _Value]) -> "Iterator[tuple[Block, _Value]]":
    """Call `read` with the hash of each block. Wait during an outage, and skip blocks that the node does not have."""
    for block in blocks:
        while True:
            try:
                value = read(block.hash)
            except ChainConnectionError as error:
                logger.warning("cannot read block %s, and will try again: %s", block.number, error)
                time.sleep(_PAUSE)
                continue
            except ChainError as error:
                if error.reason not in _MISSING_BLOCK:
                    raise
                logger.warning("block %s is skipped: %s", block.number, error)
            else:
                yield block, value
            break
