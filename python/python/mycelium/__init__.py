"""Python package for validators and miners of Bittensor subnets. Submodules load on first use."""

import sys
from importlib import import_module
from types import ModuleType
from typing import TYPE_CHECKING, Any

from mycelium._native import __version__

if TYPE_CHECKING:
    from mycelium import aio as aio
    from mycelium import auth as auth
    from mycelium import chain as chain
    from mycelium import commitments as commitments
    from mycelium import connection as connection
    from mycelium import downloads as downloads
    from mycelium import encrypted as encrypted
    from mycelium import errors as errors
    from mycelium import locks as locks
    from mycelium import metagraph as metagraph
    from mycelium import models as models
    from mycelium import scores as scores
    from mycelium import sidecar as sidecar
    from mycelium import stake as stake
    from mycelium import store as store
    from mycelium import subnets as subnets
    from mycelium import wallet as wallet
    from mycelium import weights as weights
    from mycelium import work as work
    from mycelium.connection import SubstrateInterface
    from mycelium.keypair import Keypair
    from mycelium.validator.validator_client import ValidatorClient
    from mycelium.weights import set_weights

__all__ = [
    "Keypair",
    "SubstrateInterface",
    "ValidatorClient",
    "__author__",
    "__version__",
    "chain",
    "encrypted",
    "set_weights",
]

__author__ = "The Mycelium authors"

_MODULES = {
    "Keypair": "mycelium.keypair",
    "SubstrateInterface": "mycelium.connection",
    "ValidatorClient": "mycelium.validator.validator_client",
    "set_weights": "mycelium.weights",
}


class _Package(ModuleType):
    """A package that loads its modules on first use. Its subpackages do the same."""

    def __getattr__(self, name: str) -> ModuleType:
        if name.isidentifier() and not name.startswith("_"):
            try:
                return import_module(f"{self.__name__}.{name}")
            except ModuleNotFoundError as error:
                if error.name != f"{self.__name__}.{name}":
                    raise
        raise AttributeError(f"module {self.__name__!r} has no attribute {name!r}")

    def __setattr__(self, name: str, value: object) -> None:
        # Each import of a subpackage ends with this assignment.
        if type(value) is ModuleType and vars(value).get("__package__") == f"{self.__name__}.{name}":
            value.__class__ = _Package
        super().__setattr__(name, value)


sys.modules[__name__].__class__ = _Package

# With this function, type checkers would accept misspelt names.
if not TYPE_CHECKING:

    def __getattr__(name: str) -> Any:  # noqa: ANN401
        if name not in _MODULES:
            raise AttributeError(name)
        value = globals()[name] = getattr(import_module(_MODULES[name]), name)
        return value


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__})
