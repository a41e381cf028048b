"""Fiber's path of `mycelium.commitments`."""

# ruff: noqa: PLC0414
from mycelium.commitments import *  # noqa: F403
from mycelium.commitments import _deserialize_commitment_field as _deserialize_commitment_field
from mycelium.commitments import _query_commitment as _query_commitment
from mycelium.commitments import _serialize_commitment_field as _serialize_commitment_field
from mycelium.commitments import logger as logger
