"""Fiber's path of `mycelium.connection`."""

# ruff: noqa: F401
from mycelium import constants
from mycelium._native import ChainClient
from mycelium._pod import in_pod, shown_address
from mycelium._turns import turn_of_call
from mycelium.connection import (
    TIMEOUT,
    Block,
    Call,
    ChainValue,
    ExtrinsicReceipt,
    QueryMapResult,
    SignedExtrinsic,
    StorageKey,
    SubstrateInterface,
    _reopen,  # Pickles name this function.
    get_substrate,
)
from mycelium.connection import _get_chain_endpoint as _get_chain_endpoint  # noqa: PLC0414
from mycelium.connection._following import read_each
from mycelium.connection.results import as_builtin, storage_value
from mycelium.errors import ArgumentError, ChainError, ExtrinsicError
from mycelium.keypair import KeypairLike, Wallet, hotkey_of, sign

__all__ = [
    "TIMEOUT",
    "Block",
    "Call",
    "ChainValue",
    "ExtrinsicReceipt",
    "QueryMapResult",
    "SignedExtrinsic",
    "StorageKey",
    "SubstrateInterface",
    "get_substrate",
]
