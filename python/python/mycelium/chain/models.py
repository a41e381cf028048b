"""Data of nodes and commitments, with the same field names, order, types and units as in Fiber."""

from enum import Enum
from typing import TypedDict

from pydantic import BaseModel


class Node(BaseModel):
    """A neuron of a subnet.

    Stakes are in TAO. `incentive` and `vtrust` are raw values from 0 to 65535. `last_updated` is a block number. `ip`
    is the address as a decimal integer, or `"0"` if the node has not published an axon.
    """

    hotkey: str
    coldkey: str
    node_id: int
    incentive: float
    netuid: int
    alpha_stake: float
    tao_stake: float
    stake: float
    trust: float
    vtrust: float
    last_updated: float
    ip: str
    ip_type: int
    port: int
    protocol: int = 4


class ParamWithTypes(TypedDict):
    """Name and type of a call's argument."""

    name: str
    type: str


class CommitmentDataFieldType(Enum):
    """Kind of a commitment's field: bytes, or the hash of data that is elsewhere."""

    RAW = "Raw"
    BLAKE_TWO_256 = "BlakeTwo256"
    SHA_256 = "Sha256"
    KECCAK_256 = "Keccak256"
    SHA_THREE_256 = "ShaThree256"


CommitmentDataField = tuple[CommitmentDataFieldType, bytes] | None


class CommitmentQuery(BaseModel):
    """A commitment with the block of its publication. `deposit` is in rao."""

    fields: list[CommitmentDataField]
    block: int
    deposit: int


class RawCommitmentQuery(BaseModel):
    """The bytes of a commitment with one raw field."""

    data: bytes
    block: int
    deposit: int
