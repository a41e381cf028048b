"""Fiber's path of `mycelium.commitments`."""

# ruff: noqa: F401, PLC0414
from mycelium._outcome import succeeds
from mycelium.commitments import *  # noqa: F403
from mycelium.commitments import _deserialize_commitment_field as _deserialize_commitment_field
from mycelium.commitments import _query_commitment as _query_commitment
from mycelium.commitments import _serialize_commitment_field as _serialize_commitment_field
from mycelium.commitments import logger
from mycelium.connection import ChainValue, HasUrl, own_connection
from mycelium.errors import ArgumentError
from mycelium.keypair import KeypairLike, Wallet
