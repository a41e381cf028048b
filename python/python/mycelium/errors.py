"""All errors of this package.

Each error names the cause and the fix. The attributes of an error contain its data. Attributes without a value are
`None` or empty.
"""

from typing import Any

import mycelium

# Another project on PyPI has the name `mycelium`. The files of the package that was installed last replace the others.
if not hasattr(mycelium, "_MODULES"):
    raise ImportError(
        "another package with the name `mycelium` has replaced files of `mycelium-bittensor`: run `pip uninstall "
        "mycelium` and `pip uninstall mycelium-bittensor`, then install Mycelium again from its checkout or wheel"
    )


class MyceliumError(Exception):
    """Base class of all errors of this package."""

    def __init__(self, message: str = "", **data: Any) -> None:  # noqa: ANN401
        """`data` are values of the class's attributes."""
        super().__init__(message)
        for name, value in data.items():
            if not hasattr(type(self), name):
                raise TypeError(f"{type(self).__name__} has no attribute `{name}`")
            setattr(self, name, value)


class ArgumentError(MyceliumError, ValueError, TypeError):
    """An argument has a wrong value or a wrong type. The message names the argument, its value and the rule."""


class MissingExtraError(MyceliumError, ModuleNotFoundError):
    """A function needs a library that is not installed. The message contains the command that installs it."""


class ChainError(MyceliumError):
    """The chain rejected a call, or its response is invalid."""

    reason: str | None = None
    """`StateDiscarded` if the node has pruned the state of the block, and `NoBlock` if it does not have the block."""


class ChainConnectionError(ChainError, ConnectionError):
    """No endpoint of the chain works, or all of them limit the rate. A retry may succeed."""

    endpoints: tuple[str, ...] = ()
    """Addresses of the endpoints, without API keys."""
    retry_after: float | None = None
    """Seconds to wait, if an endpoint has requested a pause."""


class ChainTimeoutError(ChainConnectionError, TimeoutError):
    """No endpoint of the chain responded in time."""


class SubnetNotFoundError(ChainError):
    """The chain has no subnet with this netuid."""


class ExtrinsicError(ChainError):
    """The chain rejected an extrinsic."""

    pallet: str | None = None
    name: str | None = None
    """The chain's name of the error."""
    docs: str | None = None
    """The chain's description of the error."""
    retry_after_blocks: int | None = None
    """Number of blocks after which a retry can succeed. `None` if only a change of the request can help."""


class WeightsError(ExtrinsicError):
    """The chain would refuse the weights, so nothing was signed. `required` is the subnet's rule."""

    required: float | None = None
    actual: float | None = None


class WeightsTooSoonError(WeightsError):
    """The subnet's rate limit does not allow new weights yet."""

    retry_after: float | None = None
    """Seconds until the next weights are allowed."""


class NotRegisteredError(WeightsError):
    """The hotkey is not registered in the subnet."""


class NoValidatorPermitError(WeightsError):
    """The hotkey has no validator permit."""


class InsufficientStakeError(WeightsError):
    """The stake of the hotkey is below the chain's threshold for weights."""


class WeightsVersionError(WeightsError):
    """The version key is below the one that the subnet requires."""


class InvalidWeightsError(WeightsError, ArgumentError):
    """A weight breaks a rule of the subnet. `required` is the limit."""

    rule: str | None = None
    """The chain's name of the rule, such as `min_allowed_weights`."""


class OutcomeUnknownError(ChainError, TimeoutError):
    """The deadline has passed, and a block may still include the extrinsic.

    A repeated call with the same `idempotency_key` returns the result and never submits twice. After a call without
    such a key, read the state of the chain before you repeat it.
    """

    idempotency_key: str | None = None
    extrinsic: str | None = None
    """Hash of the extrinsic."""


class WalletError(MyceliumError, ValueError):
    """A key file is missing, locked, damaged or of an unsupported type."""

    path: str | None = None


class SignerError(MyceliumError, PermissionError):
    """The signing key is not allowed to sign: a policy or a missing permission forbids it, or another process signs."""

    rule: str | None = None
    """The rule that forbids the signature."""
    holder: str | None = None
    """The process that holds the signing lease."""
    retry_after: float | None = None
    """Seconds after which a retry can succeed."""


class AuthError(MyceliumError):
    """A peer refuses a request, or its response is invalid or exceeds a limit."""

    reason: str | None = None
    status: int | None = None
    """HTTP status."""


class KeyExchangeError(AuthError, ArgumentError):
    """A peer's public key is malformed, too short, or signed by another hotkey. This is also a `ValueError`."""


class StoreError(MyceliumError):
    """A request to the store has failed. Compare `kind` instead of the message, whose wording can change.

    | `kind` | Cause | What to do |
    |---|---|---|
    | `denied` | The login failed, or the caller's role does not allow the request | Check the access rules |
    | `quota` | The caller has reached a quota, or the store is full | Delete keys, close watches, or raise the limit |
    | `compacted` | The store no longer has that part of its history | Read the keys again, and start a new watch |
    | `lease_ended` | The lease has expired, or was revoked | Request a new lease |
    | `too_large` | The request or its response exceeds a limit | Use fewer keys or operations, or smaller values |
    | `rate_limited` | The rate limit delayed the call until its timeout. Nothing has changed | Send fewer requests |
    | `unavailable`, `timeout` | See `StoreConnectionError` and `StoreTimeoutError` | Retry |
    | `lock_timeout`, `lock_lost` | See `LockTimeoutError` and `LockLostError` | Wait for the lock again |
    | `other` | Any other cause. A later release may give it a kind of its own | Read the message |
    """

    kind: str = "other"
    """Stable name of the cause."""
    reason: str | None = None
    role: str | None = None
    """Role of the caller, if its rights are not sufficient."""


class StoreConnectionError(StoreError, ConnectionError):
    """The store is not available. A change may have taken effect if the connection was lost during the call."""

    kind = "unavailable"


class StoreTimeoutError(StoreConnectionError, TimeoutError):
    """The store did not respond in time. A change may still take effect."""

    kind = "timeout"


class LockTimeoutError(StoreError, TimeoutError):
    """`Store.lock` or `Store.leadership` has waited for its whole `timeout`, and has left the queue."""

    kind = "lock_timeout"


class LockLostError(StoreError):
    """A change through a `Lock` or `Leader` had no effect, because this process no longer holds the lock."""

    kind = "lock_lost"


class LeadershipLostError(LockLostError):
    """A change through a `Leader` had no effect, because this process no longer leads."""


class DownloadError(MyceliumError):
    """A miner's link does not lead to the file that it describes."""

    reason: str | None = None
    """`invalid_link`, `too_large`, `private_address`, `timeout`, `unavailable` or `mismatch`."""


class ScoresError(MyceliumError):
    """A score table cannot be read or saved. What was saved before stays as it is."""

    reason: str | None = None
    """`damaged`, `newer_version`, or `io` for an error of the file system."""


class SidecarError(MyceliumError):
    """The sidecar returned an error. The attributes are those of the sidecar's problem details."""

    status: int | None = None
    """HTTP status."""
    kind: str | None = None
    """Stable name of the error."""
    reason: str | None = None
    """Cause as one word, or the chain's name of the error."""
    field: str | None = None
    """Field of the request that the signer policy denies."""
    holder: str | None = None
    """Process that holds the signing lease."""
    pallet: str | None = None
    docs: str | None = None
    """The chain's description of its error."""
    required: float | None = None
    """Rule of the subnet that the request breaks."""
    actual: float | None = None
    class_: str | None = None
    """What to do: `retry_now`, `wait_blocks`, `configuration` (change the request) or `stop` (a person must act)."""
    remedy: str | None = None
    blocks: int | None = None
    """Number of blocks to wait."""
    retry_after_s: int | None = None
    idempotency_key: str | None = None
    """Key of the submission."""


class SidecarUnavailableError(SidecarError):
    """The sidecar does not respond on its socket. It may be restarting, so a retry may succeed."""
