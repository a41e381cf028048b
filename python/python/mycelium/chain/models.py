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
    """Kind of a commitment's field, which says what its bytes are."""

    RAW = "Raw"
    """At most 512 bytes. The next four kinds are hashes of 32 bytes."""
    BLAKE_TWO_256 = "BlakeTwo256"
    SHA_256 = "Sha256"
    KECCAK_256 = "Keccak256"
    SHA_THREE_256 = "ShaThree256"
    TIMELOCK_ENCRYPTED = "TimelockEncrypted"
    """At most 1024 encrypted bytes, followed by the drand round of the reveal as 8 bytes in little-endian order."""
    TIMELOCK_REVEAL_FAILED = "TimelockRevealFailed"
    """A time-locked field that the chain could not decrypt, in the same form. Only the chain writes it."""
    RESET_BONDS_FLAG = "ResetBondsFlag"
    """Resets the bonds of the hotkey. It has no bytes."""
    UNKNOWN = "Unknown"
    """A field of a newer runtime, as JSON. It can only be read."""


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
