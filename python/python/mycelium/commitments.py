"""Publishes and reads commitments: small public data of a hotkey in a subnet."""

import json
import logging
import re
from collections.abc import Sequence
from enum import Enum
from functools import partial
from typing import Any

from pydantic import BaseModel

from mycelium import _arguments
from mycelium._outcome import succeeds
from mycelium.connection import ChainValue, HasUrl, StorageKey, SubstrateInterface, own_connection
from mycelium.errors import ArgumentError, ChainConnectionError, ChainError
from mycelium.keypair import KeypairLike, Wallet, hotkey_of

__all__ = [
    "CommitmentDataField",
    "CommitmentDataFieldType",
    "CommitmentQuery",
    "RawCommitmentQuery",
    "get_raw_commitment",
    "publish_raw_commitment",
    "query_commitment",
    "set_commitment",
]

logger = logging.getLogger("mycelium.commitments")

# The chain's limits.
_FIELDS = 3
_RAW_BYTES = 128
_BIG_RAW_BYTES = 512
_ENCRYPTED_BYTES = 1024
_HASH_BYTES = 32
_ROUND_BYTES = 8
# Each commitment uses at least this much of the hotkey's quota.
_CHARGED_BYTES_MIN = 100

# Upper bound for the bytes that a commitment's encoding adds to its fields.
_ENCODING_BYTES = 10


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


_Kind = CommitmentDataFieldType

# Smallest and largest size of each kind that can be written.
_SIZES = {
    _Kind.RAW: (0, _BIG_RAW_BYTES),
    _Kind.BLAKE_TWO_256: (_HASH_BYTES, _HASH_BYTES),
    _Kind.SHA_256: (_HASH_BYTES, _HASH_BYTES),
    _Kind.KECCAK_256: (_HASH_BYTES, _HASH_BYTES),
    _Kind.SHA_THREE_256: (_HASH_BYTES, _HASH_BYTES),
    _Kind.TIMELOCK_ENCRYPTED: (_ROUND_BYTES, _ENCRYPTED_BYTES + _ROUND_BYTES),
    _Kind.RESET_BONDS_FLAG: (0, 0),
}


def set_commitment(  # noqa: PLR0913, PLR0917
    substrate: HasUrl,
    keypair: KeypairLike | Wallet,
    netuid: int | str,
    fields: Sequence[CommitmentDataField],
    wait_for_inclusion: bool = False,
    wait_for_finalization: bool = False,
) -> bool:
    """Publish a commitment of the hotkey, with up to three fields. It replaces the previous one.

    The call waits for the block if you request it, and also if the commitment might fail there, for example because the
    hotkey has used its quota for the epoch. In a pod without the key, it always waits.

    Returns `False` and logs the reason if the commitment has failed in its block. Raises `ArgumentError` for a field
    that the chain does not accept, and `ExtrinsicError` if the node rejects the commitment.
    """
    serialized = [_serialize_commitment_field(field) for field in fields]
    if len(serialized) > _FIELDS:
        raise ArgumentError(f"fields: {len(serialized)} fields are too many: use at most {_FIELDS}")
    own, subnet = own_connection(substrate), _arguments.netuid(netuid)
    if not (wait_for_inclusion or wait_for_finalization):
        size = sum(len(_field_bytes("fields", *field)) for field in fields if field is not None)
        wait_for_inclusion = _might_fail(own, hotkey_of(keypair), subnet, size)
    arguments = {"netuid": subnet, "info": {"fields": serialized}}
    waits = {"wait_for_inclusion": wait_for_inclusion, "wait_for_finalization": wait_for_finalization}
    submit = partial(own.submit_call, keypair, "Commitments", "set_commitment", arguments, **waits)
    return succeeds(submit, logger, "commitment")


def _might_fail(substrate: SubstrateInterface, hotkey: KeypairLike, netuid: int, size: int) -> bool:
    """Whether a block might reject a commitment that the node accepts.

    The caller then lets the block decide instead of refusing, because a new epoch may reset the quota first.
    """
    if hasattr(hotkey, "submit_call"):
        # The sidecar submits the commitment, and the pod may have no connection to the chain.
        return True
    address = hotkey.ss58_address
    # The quota does not include commitments that are still in the node's pool.
    if substrate.get_account_next_index(address) != substrate.get_account_nonce(address):
        return True
    keys = [
        StorageKey("SubtensorModule", "Uids", (netuid, address)),
        StorageKey("Commitments", "CommitBurnConfig", ((netuid, 0),)),
        StorageKey("Commitments", "UsedSpaceOf", (netuid, address)),
        StorageKey("Commitments", "MaxSpace"),
    ]
    try:
        uid, price, usage, quota = (result.value for _, result in substrate.query_multi(keys))
    except ChainConnectionError:
        raise
    except (ArgumentError, ChainError):
        # This runtime has other rules.
        return True
    if uid is None or (price is not None and price["enabled"]):
        return True
    used = 0 if usage is None else usage["used_space"]
    return bool(used + max(size + _ENCODING_BYTES, _CHARGED_BYTES_MIN) > quota)


def publish_raw_commitment(  # noqa: PLR0913, PLR0917
    substrate_interface: HasUrl,
    keypair: KeypairLike | Wallet,
    netuid: int | str,
    data: bytes | bytearray | str,
    wait_for_inclusion: bool = False,
    wait_for_finalization: bool = True,
) -> bool:
    """Publish up to 512 bytes, or a text in UTF-8. The result is that of `set_commitment`."""
    fields = [(_Kind.RAW, _field_bytes("data", _Kind.RAW, data))]
    return set_commitment(substrate_interface, keypair, netuid, fields, wait_for_inclusion, wait_for_finalization)


def query_commitment(
    substrate: HasUrl, netuid: int | str, hotkey: str, block: int | None = None
) -> CommitmentQuery | None:
    """Read the commitment of a hotkey, or `None` if it has none. Every field that the chain stores can be read."""
    found = _query_commitment(substrate, netuid, hotkey, block).value
    if found is None:
        return None
    fields = [_deserialize_commitment_field(field) for field in found["info"]["fields"]]
    return CommitmentQuery(fields=fields, block=found["block"], deposit=found["deposit"])


def _query_commitment(substrate: HasUrl, netuid: int | str, hotkey: str, block: int | None = None) -> ChainValue:
    own, at = own_connection(substrate), _arguments.block(block)
    block_hash = None if at is None else own.get_block_hash(at)
    return own._query("Commitments", "CommitmentOf", [_arguments.netuid(netuid), hotkey], block_hash)


def get_raw_commitment(
    substrate: HasUrl, netuid: int | str, hotkey: str, block: int | None = None
) -> RawCommitmentQuery | None:
    """Read the bytes in the first field of a commitment, or `None` if the hotkey has published no such field.

    Each hotkey chooses the kinds of its fields, so another kind is no error. `query_commitment` reads all kinds.
    """
    commitment = query_commitment(substrate, netuid, hotkey, block)
    if commitment is None:
        return None
    field = commitment.fields[0] if commitment.fields else None
    if field is None or field[0] is not _Kind.RAW:
        return None
    return RawCommitmentQuery(data=field[1], block=commitment.block, deposit=commitment.deposit)


def _serialize_commitment_field(field: CommitmentDataField) -> dict[str, Any]:
    if field is None:
        return {"None": []}
    if not (isinstance(field, (tuple, list)) and len(field) == 2 and isinstance(field[0], _Kind)):
        raise ArgumentError("fields: a field is not a pair of `CommitmentDataFieldType` and bytes")
    kind = field[0]
    data = _field_bytes("fields", kind, field[1])
    if kind is _Kind.RAW:
        return {f"Raw{len(data)}" if len(data) <= _RAW_BYTES else "BigRaw": data}
    if kind is _Kind.TIMELOCK_ENCRYPTED:
        reveal_round = int.from_bytes(data[-_ROUND_BYTES:], "little")
        return {kind.value: {"encrypted": data[:-_ROUND_BYTES], "reveal_round": reveal_round}}
    return {kind.value: [] if kind is _Kind.RESET_BONDS_FLAG else data}


def _field_bytes(argument: str, kind: CommitmentDataFieldType, data: object) -> bytes:
    """Check the content of a field. A hash can be hex digits with `0x`, and all other text is UTF-8."""
    if kind not in _SIZES:
        raise ArgumentError(f"{argument}: `{kind.value}` can only be read: use another kind of field")
    if isinstance(data, str):
        is_hex = kind is not _Kind.RAW and re.fullmatch("0x([0-9a-fA-F]{2})*", data)
        data = bytes.fromhex(data[2:]) if is_hex else data.encode()
    if not isinstance(data, (bytes, bytearray)):
        raise ArgumentError(f"{argument}: `{type(data).__name__}` is not bytes: use bytes or a text")
    smallest, largest = _SIZES[kind]
    if not smallest <= len(data) <= largest:
        allowed = largest if smallest == largest else f"{smallest} to {largest}"
        fault = "long" if len(data) > largest else "short"
        raise ArgumentError(f"{argument}: {len(data)} bytes are too {fault} for `{kind.value}`: use {allowed} bytes")
    return bytes(data)


def _deserialize_commitment_field(field: dict[str, Any] | str) -> CommitmentDataField:
    """Decode a field of the chain, such as `{"Raw3": "0x010203"}`. A field without content can be just its name."""
    variant: dict[str, Any] = {field: ()} if isinstance(field, str) else field
    if not isinstance(variant, dict) or len(variant) != 1:
        raise ArgumentError(f"field: `{field!r}` is not a field of a commitment")
    ((name, content),) = variant.items()
    if name == "None":
        return None
    raw = re.fullmatch(r"Raw(\d+)", name)
    try:
        kind = _Kind.RAW if raw or name == "BigRaw" else _Kind(name)
    except ValueError:
        return _Kind.UNKNOWN, json.dumps(field).encode()
    if kind in (_Kind.TIMELOCK_ENCRYPTED, _Kind.TIMELOCK_REVEAL_FAILED):
        return kind, _stored_bytes(content["encrypted"]) + content["reveal_round"].to_bytes(_ROUND_BYTES, "little")
    data = _stored_bytes(content)
    if raw is not None and int(raw[1]) != len(data):
        raise ArgumentError(f"field: `{name}` has {len(data)} bytes")
    return kind, data


def _stored_bytes(content: Any) -> bytes:  # noqa: ANN401
    """Convert hex digits, or the text or nested tuples of numbers that other libraries return for bytes."""
    if isinstance(content, str):
        return bytes.fromhex(content[2:]) if content.startswith("0x") else content.encode()
    while content and not isinstance(content[0], int):
        content = content[0]
    return bytes(content or ())


_arguments.check_functions(__name__)
