"""The outcome of a call, as Fiber's functions report it."""

import logging
from collections.abc import Callable

from mycelium.errors import ExtrinsicError


def succeeds(submit: Callable[[], object], logger: logging.Logger, subject: str) -> bool:
    """Return `False` and log the reason if the call fails in its block. A rejection by the node raises its error."""
    try:
        submit()
    except ExtrinsicError as error:
        # Only errors in a block have a pallet.
        if error.pallet is None:
            raise
        logger.error("the %s was not published: %s", subject, error)
        return False
    return True
