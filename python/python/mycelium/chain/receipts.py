"""Another path of `mycelium.connection.receipts`."""

# ruff: noqa: F401
from mycelium.connection.receipts import *  # noqa: F403

# Pickles name this class.
from mycelium.connection.receipts import _Event
from mycelium.connection.results import ChainValue
from mycelium.errors import ChainError
