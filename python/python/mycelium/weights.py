"""Sets the weights of a validator and reads those of all validators.

`set_weights` checks the subnet's rules before it signs, and returns a receipt or raises an error. `validate_weights`
only checks them.
"""

import json
import logging
import time
import uuid
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Literal, NoReturn, SupportsFloat, cast

from mycelium import _arguments, _native, _scores, _turns, constants
from mycelium._conversions import MatrixConversions
from mycelium._pod_keypair import PodKeypair, public_error
from mycelium._weights_record import WeightsRecord
from mycelium.connection import HasUrl, StorageKey, SubstrateInterface, own_connection
from mycelium.errors import (
    ArgumentError,
    ChainConnectionError,
    ChainError,
    ChainTimeoutError,
    ExtrinsicError,
    InsufficientStakeError,
    InvalidWeightsError,
    MyceliumError,
    NotRegisteredError,
    NoValidatorPermitError,
    OutcomeUnknownError,
    SidecarError,
    SignerError,
    SubnetNotFoundError,
    WeightsError,
    WeightsTooSoonError,
    WeightsVersionError,
)
from mycelium.keypair import KeypairLike, Wallet, hotkey_of, sign
from mycelium.metagraph import read_metagraph
from mycelium.models import Neuron

__all__ = [
    "Matrix",
    "Wait",
    "WeightsReceipt",
    "get_bonds",
    "get_weights",
    "normalize",
    "set_weights",
    "to_u16",
    "validate_weights",
]

logger = logging.getLogger("mycelium.weights")

# Event after which a call returns: a node accepted the extrinsic, a block contains it, or a final block does.
Wait = Literal["none", "inclusion", "finalization"]

# Seconds. An extrinsic can be included in the next 64 blocks, which take 13 minutes on the public chain.
_TIMEOUT = 900.0

# Seconds that a call gets after its turn has come, so that a late turn is not reported as a fault of the chain.
_SUBMIT_TIME_MIN = 2.0

# Block time of the public chain in seconds, for the time in errors.
_BLOCK_TIME = 12.0

# Number of subnets before the next mechanism in the chain's maps.
_MECHANISM_STRIDE = 4096

# The chain's errors for weights, with the type that this package raises.
_TYPES: dict[str, type[ExtrinsicError]] = {
    "SettingWeightsTooFast": WeightsTooSoonError,
    "CommittingWeightsTooFast": WeightsTooSoonError,
    "RateLimitExceeded": WeightsTooSoonError,
    "HotKeyNotRegisteredInSubNet": NotRegisteredError,
    "HotKeyNotRegisteredInNetwork": NotRegisteredError,
    "NeuronNoValidatorPermit": NoValidatorPermitError,
    "NotEnoughStakeToSetWeights": InsufficientStakeError,
    "StakeAmountTooLow": InsufficientStakeError,
    "IncorrectWeightVersionKey": WeightsVersionError,
    "UidsLengthExceedUidsInSubNet": InvalidWeightsError,
    "UidVecContainInvalidOne": InvalidWeightsError,
    "WeightVecLengthIsLow": InvalidWeightsError,
    "MaxWeightExceeded": InvalidWeightsError,
    "TooManyWeightsForNullMechanism": InvalidWeightsError,
    "CommitPayloadTooLarge": InvalidWeightsError,
    "MechanismDoesNotExist": InvalidWeightsError,
}


@dataclass(frozen=True)
class WeightsReceipt:
    """Weights that are on the chain, or that a node has accepted if the call did not wait."""

    method: str
    """The chain's name of the call: `set_weights`, or `commit_timelocked_weights` with commit-reveal."""
    block: int | None
    block_hash: str | None
    extrinsic: str | None
    """Hash of the extrinsic."""
    finalized: bool
    weights: dict[int, int]
    """Submitted values by UID. The highest one is 65535."""
    idempotency_key: str
    reveal_block: int | None = None
    """Block at which the chain reveals committed weights. This program does not have to run until then."""
    missing_hotkeys: tuple[str, ...] = ()
    """Hotkeys without a weight, because they have left the subnet."""


@dataclass(frozen=True)
class _Submission:
    """Weights with everything that decides how they are submitted."""

    netuid: int
    scores: dict[int | str, float]
    mechanism: int | None
    version_key: int
    on_behalf_of: str | None = None
    idempotency_key: str = "check"
    wait: Wait = "finalization"
    timeout: float = _TIMEOUT
    progress: Callable[[str], object] | None = None


def set_weights(  # noqa: PLR0913
    keypair: KeypairLike | Wallet,
    *,
    netuid: int | str,
    weights: _scores.Scores,
    url: str | HasUrl = constants.FINNEY_SUBTENSOR_ADDRESS,
    mechanism: int | None = None,
    version_key: int = 0,
    on_behalf_of: str | None = None,
    idempotency_key: str | None = None,
    wait: Wait = "finalization",
    timeout: float = _TIMEOUT,
    progress: Callable[[str], object] | None = None,
) -> WeightsReceipt:
    """Set the weights of a validator and return a receipt.

    `weights` maps UIDs or hotkeys to scores on any scale. Hotkeys are the better choice for scores of a longer time,
    because a UID can change hands. An array or a tensor has the score of each UID at its position, and a series has
    UIDs or hotkeys as its index. `url` is the address of the chain, or an open connection. The subnet decides whether
    the weights are set directly or committed, in both cases with one call.

    `wait` decides when the call returns: `"finalization"` once the block with the weights is final, `"inclusion"` once
    a block contains them, and `"none"` once they have been accepted for submission.

    `on_behalf_of` is the hotkey of another validator, which has made this keypair its weight delegate or proxy. Calls
    with the same `idempotency_key` submit once, also after a crash, and return the same receipt. Processes that share a
    keypair wait for each other. `timeout` is in seconds. `progress` is called with the name of each step: `checking`,
    `signed`, `sent`, `included` and `finalized`. In a pod, only the first and the last one are known. The logger
    `mycelium.weights` reports the steps too.

    Submissions are recorded for 48 hours in `MYCELIUM_STATE_DIR`, which defaults to `~/.local/state/mycelium`, or to a
    temporary directory if the home directory is not writable. Only processes with the same directory wait for each
    other. For a chain with its own drand beacon, set `MYCELIUM_LOCAL_CHAIN=1`, as the pytest fixtures do.

    Raises `WeightsTooSoonError`, `NotRegisteredError`, `NoValidatorPermitError`, `InsufficientStakeError`,
    `WeightsVersionError` and `InvalidWeightsError` before anything is signed. After that, it raises `ExtrinsicError`,
    `OutcomeUnknownError` or `SignerError`. With commit-reveal, a hotkey without a permit can commit if the next epoch
    may give it one. The logger then has a warning.
    """
    scores = _scores.checked(weights)
    if wait not in ("none", "inclusion", "finalization"):
        raise ArgumentError(f"wait: `{wait}` is not `none`, `inclusion` or `finalization`")
    if idempotency_key is not None:
        _arguments.text("idempotency_key", idempotency_key)
    if on_behalf_of is not None:
        _native.decode_address("on_behalf_of", on_behalf_of)
    hotkey = hotkey_of(keypair)
    submission = replace(
        _submission(netuid, scores, mechanism, version_key),
        on_behalf_of=on_behalf_of,
        idempotency_key=idempotency_key or str(uuid.uuid4()),
        wait=wait,
        timeout=_arguments.seconds("timeout", timeout),
        progress=progress,
    )
    if isinstance(hotkey, PodKeypair):
        return _submit_in_pod(_connection(url), hotkey, submission, idempotency_key)
    return _submit(_connection(url), hotkey, submission)


def validate_weights(  # noqa: PLR0913
    validator: str | KeypairLike | Wallet,
    *,
    netuid: int | str,
    weights: _scores.Scores,
    url: str | HasUrl = constants.FINNEY_SUBTENSOR_ADDRESS,
    mechanism: int | None = None,
    version_key: int = 0,
) -> dict[int, int]:
    """Check whether a validator could set these weights now, and return the values by UID. Nothing is signed.

    `validator` is the address of a hotkey, a keypair or a wallet. The other arguments are those of `set_weights`. This
    function raises the errors that `set_weights` raises before it signs. It reads the chain at `url`, also in a pod.
    """
    submission = _submission(netuid, _scores.checked(weights), mechanism, version_key)
    address = validator if isinstance(validator, str) else hotkey_of(validator).ss58_address
    hotkey = _arguments.address("validator", address)
    substrate = _connection(url)
    resolved = _resolve(substrate, submission, hotkey)
    with TemporaryDirectory(dir=_turns.state_folder()) as journal:
        request = _request(submission, resolved, Path(journal), substrate._timeout)
        answer = json.loads(substrate._client.check_weights(json.dumps(request), hotkey))
    if "failure" in answer:
        if answer["failure"]["reason"] == "Pending":
            raise ChainTimeoutError(f"the checks have no result after {substrate._timeout:g} s: check the endpoint")
        _raise(answer["failure"], substrate, submission)
    return _values(resolved)


def _submission(
    netuid: int | str, scores: dict[int | str, float], mechanism: int | None, version_key: int
) -> _Submission:
    return _Submission(
        _arguments.netuid(netuid),
        scores,
        None if mechanism is None else _arguments.integer("mechanism", mechanism, 15),
        _arguments.integer("version_key", version_key, 2**64 - 1),
    )


def _connection(url: str | HasUrl) -> SubstrateInterface:
    return SubstrateInterface(url, connect=False) if isinstance(url, str) else own_connection(url)


def _resolve(substrate: SubstrateInterface, submission: _Submission, validator: str) -> _scores.Resolved:
    """Find the neurons of the scores, and make the checks that the native submitter lacks."""
    neurons = read_metagraph(substrate, submission.netuid).neurons
    _check_stake(substrate, submission.netuid, neurons, validator)
    resolved = _scores.resolve(submission.scores, neurons)
    _warn_without_permit(submission, neurons, validator, resolved)
    return resolved


def _warn_without_permit(
    submission: _Submission, neurons: Sequence[Neuron], validator: str, resolved: _scores.Resolved
) -> None:
    """A commit gets a receipt long before the chain checks the permit. A weight for oneself needs none."""
    neuron = next((neuron for neuron in neurons if neuron.hotkey == validator), None)
    if neuron is not None and not neuron.validator_permit and list(resolved.uids) != [neuron.uid]:
        logger.warning(
            "weights of subnet %s: %s has no validator permit: a commit counts only if the next epoch gives it one",
            submission.netuid,
            validator,
        )


def _values(resolved: _scores.Resolved) -> dict[int, int]:
    return to_u16(dict(zip(resolved.uids, resolved.scores, strict=True)))


def _check_stake(substrate: SubstrateInterface, netuid: int, neurons: Sequence[Neuron], validator: str) -> None:
    neuron = next((neuron for neuron in neurons if neuron.hotkey == validator), None)
    keys = [
        StorageKey("SubtensorModule", "StakeThreshold"),
        StorageKey("SubtensorModule", "SubnetOwnerHotkey", (netuid,)),
    ]
    (_, rao), (_, owner) = substrate.query_multi(keys)
    threshold = int(rao) / 1e9
    # The chain does not check the stake of the subnet's owner.
    if neuron is not None and neuron.total_stake < threshold and validator != owner.value:
        raise InsufficientStakeError(
            f"the stake of {validator} is {neuron.total_stake:g}, but weights need {threshold:g}: add stake",
            name="NotEnoughStakeToSetWeights",
            required=threshold,
            actual=neuron.total_stake,
        )


def _submit(substrate: SubstrateInterface, hotkey: KeypairLike, submission: _Submission) -> WeightsReceipt:
    account = hotkey.ss58_address
    # The signature shows the algorithm, and that the keypair has its private key.
    _, crypto_type = sign(hotkey, b"mycelium")
    signing: Callable[[bytes], bytes] = lambda message: bytes(sign(hotkey, message)[0])  # noqa: E731
    # After a lost connection, this call finds the genesis hash of the present chain.
    substrate.get_block_number()
    is_delegate = _is_delegate(substrate, account, submission)
    deadline = time.monotonic() + submission.timeout
    with _turns.turn(substrate, account, submission.timeout) as (folder, turn):
        if turn is None:
            raise SignerError(
                f"another process submits with this keypair, and did not end within {submission.timeout:g} s: try "
                "again, or use a longer `timeout`",
                holder="another process",
            )
        with _turns.using(folder):
            record = WeightsRecord(folder, submission.idempotency_key)
            resolved = _prepare(substrate, account, submission, record, deadline)
        request = _request(submission, resolved, record.folder, max(deadline - time.monotonic(), _SUBMIT_TIME_MIN))
        request["is_delegate"] = is_delegate
        if record.has_lost_block:
            # For an earlier stage, the submitter would return the old block without a search.
            request["wait"] = "finalization"
        answer = json.loads(
            _native.submit_weights(
                substrate._client, json.dumps(request), account, crypto_type, signing, _reporter(submission), turn
            )
        )
    if "failure" in answer:
        _raise(answer["failure"], substrate, submission)
    done = answer["submission"]
    return WeightsReceipt(
        done["method"],
        done["block"],
        done["block_hash"],
        done["extrinsic"],
        done["finalized"],
        _values(resolved),
        done["idempotency_key"],
        _reveal_block(substrate, submission.netuid, done["reveal_block"], done["block"]),
        tuple(resolved.missing),
    )


def _prepare(
    substrate: SubstrateInterface, account: str, submission: _Submission, record: WeightsRecord, deadline: float
) -> _scores.Resolved:
    """Return the neurons that the key's first call has found, or find and record them."""
    validator = submission.on_behalf_of or account
    record.compare_with(substrate)
    if record.is_used:
        resolved = record.resolved(submission.scores, validator) or _resolve(substrate, submission, validator)
        return replace(resolved, hotkeys=[]) if record.has_uids else resolved
    # The checks must see the weights of a call that did not wait. Half of the time is left for the submission.
    substrate._client.wait_for_empty_pool(account, (deadline - time.monotonic()) / 2)
    resolved = _resolve(substrate, submission, validator)
    record.begin(substrate, submission.scores, validator, resolved)
    return resolved


def _request(submission: _Submission, resolved: _scores.Resolved, journal: Path, timeout: float) -> dict[str, Any]:
    """Return the request for the native submitter."""
    return {
        "netuid": submission.netuid,
        "mechanism": submission.mechanism,
        "uids": resolved.uids,
        "hotkeys": resolved.hotkeys,
        "scores": resolved.scores,
        "version_key": submission.version_key,
        "on_behalf_of": submission.on_behalf_of,
        "is_delegate": False,
        "idempotency_key": submission.idempotency_key,
        "wait": submission.wait,
        "timeout": timeout,
        "journal": str(journal),
    }


def _reveal_block(substrate: SubstrateInterface, netuid: int, expected: int | None, block: int | None) -> int | None:
    # A commit that misses its epoch belongs to a later one.
    if expected is None or block is None or block < expected:
        return expected
    tempo = max(int(substrate._query("SubtensorModule", "Tempo", [netuid])), 1)
    return expected + ((block - expected) // tempo + 1) * tempo


def _reporter(submission: _Submission) -> Callable[[str], None]:
    def report(step: str) -> None:
        logger.info("weights of subnet %s: %s", submission.netuid, step)
        if submission.progress is not None:
            submission.progress(step)

    return report


def _submit_in_pod(
    substrate: SubstrateInterface, hotkey: PodKeypair, submission: _Submission, key: str | None
) -> WeightsReceipt:
    # The sidecar checks the rules of the subnet, and needs no access of this process to the chain.
    neurons = hotkey.neurons(submission.netuid, substrate)
    resolved = _scores.resolve(submission.scores, neurons)
    if submission.on_behalf_of not in (None, hotkey.ss58_address):
        raise SignerError(
            "the sidecar sets only the weights of its own hotkey: leave out `on_behalf_of`", rule="hotkey"
        )
    _warn_without_permit(submission, neurons, hotkey.ss58_address, resolved)
    report = _reporter(submission)
    report("checking")
    try:
        done = hotkey.sidecar.set_weights(
            cast("_scores.Scores", submission.scores),
            mechanism=submission.mechanism,
            version_key=submission.version_key or None,
            idempotency_key=key,
            wait=submission.wait,
            timeout=submission.timeout,
        )
    except SidecarError as failed:
        error = public_error(failed)
        if isinstance(error, ExtrinsicError):
            error = _refusal(str(error), vars(error), failed.required, failed.actual)
        raise error from failed
    report(done.state)
    if resolved.hotkeys and done.block is not None:
        # A repeated call returns the weights of an earlier block.
        resolved = _scores.resolve(submission.scores, [one for one in neurons if one.registered_at <= done.block])
    return WeightsReceipt(
        done.call,
        done.block,
        done.block_hash,
        done.extrinsic,
        done.state == "finalized",
        _values(resolved),
        done.idempotency_key,
        done.reveal_block,
        tuple(resolved.missing),
    )


def _is_delegate(substrate: SubstrateInterface, account: str, submission: _Submission) -> bool:
    """Whether the account is a weight delegate of the validator. If not, it must be a proxy."""
    if submission.on_behalf_of is None:
        return False
    arguments = [submission.netuid, submission.mechanism or 0, submission.on_behalf_of]
    try:
        delegate = substrate.runtime_call("SubnetRegistrationRuntimeApi", "get_mech_weight_delegate", arguments)
    except ChainConnectionError:
        raise
    except MyceliumError:
        # Older runtimes have no weight delegates.
        return False
    return bool(delegate.value == account)


def _raise(failure: dict[str, Any], substrate: SubstrateInterface, submission: _Submission) -> NoReturn:
    reason, name, message = failure["reason"], failure.get("name"), failure["message"]
    key = submission.idempotency_key
    if reason in ("Pending", "OutcomeUnknown", "Closed", "GivenUp"):
        raise OutcomeUnknownError(
            f"{message} (idempotency_key: `{key}`)", idempotency_key=key, extrinsic=failure.get("extrinsic")
        )
    if reason == "EndpointDown":
        raise ChainConnectionError(message, endpoints=(str(substrate),))
    if reason == "NotPermitted":
        raise SignerError(message, rule="permission")
    if reason in ("InUse", "JournalUnusable"):
        raise MyceliumError(f"{message} ({_turns.STATE_VARIABLE} selects the directory)")
    if reason in ("InvalidArgument", "KeyReused"):
        raise (InvalidWeightsError if reason == "InvalidArgument" else ArgumentError)(message)
    if name is None:
        raise ChainError(message)
    data = {key: failure[key] for key in ("pallet", "name", "docs", "retry_after_blocks")}
    raise _refusal(message, data, failure["required"], failure["actual"])


def _refusal(message: str, data: dict[str, Any], required: float | None, actual: float | None) -> ExtrinsicError:
    """Return the error for weights that the chain refuses. `data` are the attributes of `ExtrinsicError`."""
    kind = _TYPES.get(data["name"], ExtrinsicError)
    if issubclass(kind, WeightsError):
        data |= {"required": required, "actual": actual}
    if kind is WeightsTooSoonError:
        blocks = data["retry_after_blocks"]
        seconds = blocks * _BLOCK_TIME
        message = f"{message}: wait {blocks} blocks ({_duration(seconds)})"
        data["retry_after"] = seconds
    if kind is InvalidWeightsError:
        data["rule"] = data["name"]
    return kind(message, **data)


def _duration(seconds: float) -> str:
    return f"{seconds:.0f} seconds" if seconds < 60 else f"{seconds / 60:.0f} minutes"


def to_u16(weights: Mapping[int, SupportsFloat] | _scores.Vector) -> dict[int, int]:
    """Convert scores to the values that the chain stores. The highest becomes 65535, and zeros are left out."""
    scores = dict(_scores.pairs(weights))
    node_ids, values = _normalize_and_quantize_weights(scores, scores.values())
    return dict(zip(node_ids, values, strict=True))


def normalize(weights: Mapping[int, SupportsFloat] | _scores.Vector) -> dict[int, float]:
    """Convert scores, or values of the chain, to shares that add up to 1."""
    scores = {uid: float(score) for uid, score in _scores.pairs(weights)}
    total = sum(scores.values())
    if not 0 < total < float("inf"):
        raise InvalidWeightsError(f"weights: the sum `{total}` is not a number above 0")
    return {uid: score / total for uid, score in scores.items()}


class Matrix(dict[int, dict[int, float]], MatrixConversions):
    """Weights or bonds of a subnet: for the UID of each validator, the shares by UID."""

    def __init__(self, shares: Mapping[int, dict[int, float]], neurons: int) -> None:
        super().__init__(shares)
        self.neurons = neurons
        """Number of neurons in the subnet."""

    def _shares(self) -> dict[int, dict[int, float]]:
        return self

    def _size(self) -> int:
        return self.neurons


def get_weights(substrate: HasUrl, netuid: int | str, mechanism: int = 0, block: int | None = None) -> Matrix:
    """Read the weights that validators have set: for the UID of each validator, the shares by UID."""
    return _matrix("Weights", substrate, netuid, mechanism, block)


def get_bonds(substrate: HasUrl, netuid: int | str, mechanism: int = 0, block: int | None = None) -> Matrix:
    """Read the bonds of validators with miners: for the UID of each validator, the shares by UID."""
    return _matrix("Bonds", substrate, netuid, mechanism, block)


def _matrix(entry: str, substrate: HasUrl, netuid: int | str, mechanism: int, block: int | None) -> Matrix:
    own, subnet = own_connection(substrate), _arguments.netuid(netuid)
    index = subnet + _MECHANISM_STRIDE * _arguments.integer("mechanism", mechanism, 15)
    block_hash = own.get_block_hash(_arguments.block(block))
    keys = [StorageKey("SubtensorModule", name, (subnet,)) for name in ("NetworksAdded", "SubnetworkN")]
    (_, exists), (_, neurons) = own.query_multi(keys, block_hash)
    if not exists:
        raise _no_subnet(subnet)
    rows = own.query_map("SubtensorModule", entry, [index], block_hash)
    values = {int(uid): dict(row.value) for uid, row in rows}
    shares = {uid: normalize(row) for uid, row in sorted(values.items()) if any(row.values())}
    return Matrix(shares, int(neurons))


def _no_subnet(netuid: int) -> SubnetNotFoundError:
    return SubnetNotFoundError(f"netuid: the chain has no subnet {netuid}: `get_netuids` returns all subnets")


def _normalize_and_quantize_weights(
    node_ids: Iterable[int], node_weights: Iterable[SupportsFloat]
) -> tuple[list[int], list[int]]:
    ids, scores = [int(node_id) for node_id in node_ids], [float(weight) for weight in node_weights]
    if len(ids) != len(scores):
        raise ArgumentError(f"node_weights: {len(scores)} weights do not match {len(ids)} node_ids")
    if not all(0 <= score < float("inf") for score in scores):
        raise ArgumentError("node_weights: a weight is negative or not a number: use numbers from 0 up")
    highest = max(scores, default=0.0)
    kept = [(node_id, score) for node_id, score in zip(ids, scores, strict=True) if score > 0]
    return [node_id for node_id, _ in kept], [round(score / highest * constants.U16_MAX) for _, score in kept]


_arguments.check_functions(__name__)
