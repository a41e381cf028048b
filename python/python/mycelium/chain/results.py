"""Another path of `mycelium.connection.results`."""

# ruff: noqa: F401
from mycelium.connection.results import *  # noqa: F403

# Pickles name these classes.
from mycelium.connection.results import _Dict, _Int, _Keys, _List, _Str
from mycelium.errors import ArgumentError
