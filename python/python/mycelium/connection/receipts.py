"""Results of extrinsics.

A receipt contains the outcome. It reads all details from its block on first use, so that a submission costs no requests
for details that nobody wants.
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field, fields, replace
from functools import cached_property
from typing import TYPE_CHECKING, Any

from mycelium.connection.results import ChainValue
from mycelium.errors import ChainError

__all__ = ["ExtrinsicReceipt"]

if TYPE_CHECKING:
    from mycelium.connection import SubstrateInterface


class _Event(tuple[Any, ...]):
    """Module, name and fields of an event. With a text as the key, it is an item of `get_events`."""

    receipt: "ExtrinsicReceipt"
    position: int

    @property
    def value(self) -> dict[str, Any]:
        return dict(self.receipt._events[self.position].value)

    def __getitem__(self, key: Any) -> Any:  # noqa: ANN401
        return self.value[key] if isinstance(key, str) else super().__getitem__(key)

    def __contains__(self, item: object) -> bool:
        return super().__contains__(item) or item in ("phase", "extrinsic_idx", "event", "topics")

    def get(self, key: str, default: object = None) -> Any:  # noqa: ANN401
        return self.value.get(key, default)


@dataclass(frozen=True)
class ExtrinsicReceipt:
    """Result of an extrinsic. Without a block, only the hash of the extrinsic is known.

    `extrinsic_idx`, `weight`, `total_fee_amount` and the keys of events are read from the block on first use. Call
    `process_events` if you need them after the node may have pruned that block.
    """

    extrinsic_hash: str
    block_hash: str | None = None
    block_number: int | None = None
    finalized: bool = False
    is_success: bool | None = None
    error_message: dict[str, Any] | None = None
    """`type`, `name` and `docs` of the chain's error, if the call failed. `type` is `Module` or `System`."""
    triggered_events: list[Any] = field(default_factory=list)
    """Module, name and fields of each event. Each also has the keys of `get_events`, such as `event["event"]`."""
    error_pallet: str | None = None
    """The module that defines the error."""

    def _on(self, substrate: "SubstrateInterface") -> "ExtrinsicReceipt":
        """Return this receipt with the connection that reads its details."""
        events = [_Event(event) for event in self.triggered_events]
        receipt = replace(self, triggered_events=events)
        # It is no field, so that `dataclasses.asdict` returns plain data.
        vars(receipt)["substrate"] = substrate
        for position, event in enumerate(events):
            event.receipt, event.position = receipt, position
        return receipt

    @cached_property
    def substrate(self) -> "SubstrateInterface":
        """The connection that has submitted the extrinsic."""
        raise ChainError("the receipt has no connection: use the result of `submit_extrinsic` or `submit_call`")

    @cached_property
    def extrinsic_idx(self) -> int:
        """Position of the extrinsic in its block."""
        if not self.extrinsic_hash and self.block_number is not None:
            raise ChainError(
                f"nothing was submitted, because the chain has had this address since block {self.block_number}: check "
                "`extrinsic_hash` before you read details"
            )
        if self.block_hash is None:
            raise ChainError(f"the block of extrinsic {self.extrinsic_hash} is unknown: pass `wait_for_inclusion=True`")
        hashes = self.substrate._extrinsic_hashes(self.block_hash)
        if self.extrinsic_hash not in hashes:
            raise ChainError(f"block {self.block_hash} has no extrinsic {self.extrinsic_hash}: check the endpoint")
        return hashes.index(self.extrinsic_hash)

    @cached_property
    def _events(self) -> list[ChainValue]:
        index = self.extrinsic_idx
        return [event for event in self.substrate.get_events(self.block_hash) if event["extrinsic_idx"] == index]

    def _attributes(self, module: str, names: Iterable[str]) -> dict[str, Any] | None:
        found = (event for event in self._events if event["module_id"] == module and event["event_id"] in names)
        return next((event["attributes"] for event in found), None)

    @property
    def weight(self) -> dict[str, int] | None:
        """`ref_time` and `proof_size` that the extrinsic has used."""
        outcome = self._attributes("System", ["ExtrinsicSuccess", "ExtrinsicFailed"])
        return None if outcome is None else dict(outcome["dispatch_info"]["weight"])

    @property
    def total_fee_amount(self) -> int:
        """The fee in rao."""
        paid = self._attributes("TransactionPayment", ["TransactionFeePaid"])
        return 0 if paid is None else int(paid["actual_fee"])

    def get_extrinsic_identifier(self) -> str:
        """Return block and position, such as `1200-3`."""
        return f"{self.block_number}-{self.extrinsic_idx}"

    def retrieve_extrinsic(self) -> None:
        """Find the extrinsic in its block now."""
        _ = self.extrinsic_idx

    def process_events(self) -> None:
        """Read the events of the extrinsic from its block now."""
        _ = self._events

    def __getitem__(self, name: str) -> Any:  # noqa: ANN401
        return getattr(self, name)

    def get(self, name: str) -> Any:  # noqa: ANN401
        """Return an attribute by its name."""
        return self[name]

    def __iter__(self) -> Iterator[tuple[str, Any]]:
        return ((item.name, self[item.name]) for item in fields(self))
