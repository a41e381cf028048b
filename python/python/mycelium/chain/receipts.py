"""Another path of `mycelium.connection.receipts`."""

from mycelium.connection.receipts import *  # noqa: F403

# Pickles name this class.
from mycelium.connection.receipts import _Event  # noqa: F401
