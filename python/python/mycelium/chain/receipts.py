"""Results of extrinsics."""

from dataclasses import dataclass, field
from typing import Any


@dataclass(frozen=True)
class ExtrinsicReceipt:
    """Result of an extrinsic. Without a block, only the hash of the extrinsic is known."""

    extrinsic_hash: str
    block_hash: str | None = None
    block_number: int | None = None
    finalized: bool = False
    is_success: bool | None = None
    error_message: dict[str, Any] | None = None
    """`type`, `name` and `docs` of the chain's error, if the call failed."""
    triggered_events: list[tuple[str, str, str]] = field(default_factory=list)
    """Module, name and fields of each event."""
