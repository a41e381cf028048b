"""Sets the weights of a validator and reads those of all validators.

`set_weights` checks the subnet's rules before it signs, and returns a receipt or raises an error. `set_node_weights`
and the other functions with `node_ids` have the interface of Fiber.
"""

import json
import logging
import os
import uuid
import warnings
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, Literal, NoReturn, SupportsFloat

from mycelium import _arguments, _native, constants
from mycelium._conversions import MatrixConversions
from mycelium._pod_keypair import PodKeypair, public_error
from mycelium.chain.chain_utils import query_substrate
from mycelium.chain.fetch_nodes import HasUrl, own_connection, read_metagraph
from mycelium.chain.interface import StorageKey, SubstrateInterface
from mycelium.errors import (
    ArgumentError,
    ChainConnectionError,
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
from mycelium.sidecar import Neuron

logger = logging.getLogger("mycelium.weights")

# Event after which a call returns: a node accepted the extrinsic, a block contains it, or a final block does.
Wait = Literal["none", "inclusion", "finalization"]

# Seconds. An extrinsic can be included in the next 64 blocks, which take 13 minutes on the public chain.
_TIMEOUT = 900.0

# Block time of the public chain in seconds, for the time in errors.
_BLOCK_TIME = 12.0

# Number of subnets before the next mechanism in the chain's maps.
_MECHANISM_STRIDE = 4096

# Folder with the records of submissions.
_STATE_VARIABLE = "MYCELIUM_STATE_DIR"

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
    scores: dict[int, float]
    mechanism: int | None
    version_key: int
    on_behalf_of: str | None
    idempotency_key: str
    wait: Wait
    timeout: float
    missing_hotkeys: tuple[str, ...]
    progress: Callable[[str], object] | None


def set_weights(  # noqa: PLR0913
    keypair: KeypairLike | Wallet,
    *,
    netuid: int | str,
    weights: Mapping[int, SupportsFloat] | Mapping[str, SupportsFloat],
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
    because a UID can change hands. `url` is the address of the chain, or an open connection. The subnet decides whether
    the weights are set directly or committed, in both cases with one call.

    `on_behalf_of` is the hotkey of another validator, which has made this keypair its weight delegate or proxy. Calls
    with the same `idempotency_key` submit once, also after a crash, and return the same receipt. Processes that share a
    keypair wait for each other. `timeout` is in seconds. `progress` is called with the name of each step: `checking`,
    `signed`, `sent`, `included` and `finalized`. In a pod, only the first and the last one are known. The logger
    `mycelium.weights` reports the steps too.

    Raises `WeightsTooSoonError`, `NotRegisteredError`, `NoValidatorPermitError`, `InsufficientStakeError`,
    `WeightsVersionError` and `InvalidWeightsError` before anything is signed. After that, it raises `ExtrinsicError`,
    `OutcomeUnknownError` or `SignerError`.
    """
    scores = _scores(weights)
    if wait not in ("none", "inclusion", "finalization"):
        raise ArgumentError(f"wait: `{wait}` is not `none`, `inclusion` or `finalization`")
    if idempotency_key is not None:
        _arguments.text("idempotency_key", idempotency_key)
    hotkey = hotkey_of(keypair)
    subnet = _arguments.netuid(netuid)
    substrate = SubstrateInterface(url, connect=False) if isinstance(url, str) else own_connection(url)
    if isinstance(hotkey, PodKeypair):
        # The sidecar checks the rules of the subnet, and needs no access of this process to the chain.
        neurons = hotkey.neurons(subnet, substrate)
    else:
        neurons = read_metagraph(substrate, subnet).neurons
        _check_stake(substrate, subnet, neurons, on_behalf_of or hotkey.ss58_address)
    by_uid, missing = _resolve(scores, neurons)
    submission = _Submission(
        subnet,
        by_uid,
        None if mechanism is None else _arguments.integer("mechanism", mechanism, 15),
        _arguments.integer("version_key", version_key, 2**64 - 1),
        on_behalf_of,
        idempotency_key or str(uuid.uuid4()),
        wait,
        _arguments.seconds("timeout", timeout),
        missing,
        progress,
    )
    if isinstance(hotkey, PodKeypair):
        return _submit_in_pod(hotkey, submission)
    return _submit(substrate, hotkey, submission)


def _scores(weights: Mapping[int, SupportsFloat] | Mapping[str, SupportsFloat]) -> dict[int | str, float]:
    """Check the scores without the chain."""
    scores: dict[int | str, float] = {}
    for key, value in weights.items():
        target = key if isinstance(key, str) and not key.isdecimal() else _arguments.integer("weights", key, 0xFFFF)
        try:
            score = float(value)
        except (TypeError, ValueError):
            raise InvalidWeightsError(f"weights[{key}]: `{value!r}` is not a number") from None
        if not 0 <= score < float("inf"):
            raise InvalidWeightsError(f"weights[{key}]: `{score}` is not a valid weight: use a number from 0 up")
        if target in scores:
            raise InvalidWeightsError(f"weights: `{key}` occurs twice: set one weight for each neuron")
        scores[target] = score
    if not any(scores.values()):
        kind = "all weights are 0" if scores else "there are no weights"
        raise InvalidWeightsError(f"weights: {kind}: set at least one weight above 0")
    return scores


def _resolve(scores: Mapping[int | str, float], neurons: Sequence[Neuron]) -> tuple[dict[int, float], tuple[str, ...]]:
    """Find the UIDs of the hotkeys. Returns the scores by UID, and the hotkeys that are not registered."""
    uids = {neuron.hotkey: neuron.uid for neuron in neurons}
    by_uid: dict[int, float] = {}
    missing = []
    for key, score in scores.items():
        if isinstance(key, str) and key not in uids:
            _native.decode_address("weights", key)
            missing.append(key)
            continue
        uid = uids[key] if isinstance(key, str) else key
        if uid >= len(neurons) > 0:
            raise InvalidWeightsError(
                f"weights: there is no uid {uid}, but the subnet has {len(neurons)} neurons: read the metagraph",
                rule="UidVecContainInvalidOne",
                required=len(neurons) - 1,
                actual=uid,
            )
        if uid in by_uid:
            raise InvalidWeightsError(f"weights: neuron {uid} occurs twice, as UID and as hotkey: use one of them")
        by_uid[uid] = score
    if not any(by_uid.values()):
        raise InvalidWeightsError(
            "weights: no hotkey with a weight above 0 is registered in the subnet: read the metagraph again"
        )
    return by_uid, tuple(missing)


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
    # The signature shows the algorithm, and that the keypair has its private key.
    _, crypto_type = sign(hotkey, b"mycelium")
    request = {
        "netuid": submission.netuid,
        "mechanism": submission.mechanism,
        "uids": list(submission.scores),
        "scores": list(submission.scores.values()),
        "version_key": submission.version_key,
        "on_behalf_of": submission.on_behalf_of,
        "is_delegate": _is_delegate(substrate, hotkey.ss58_address, submission),
        "idempotency_key": submission.idempotency_key,
        "wait": submission.wait,
        "timeout": submission.timeout,
        "journals": os.fspath(_state_folder()),
    }
    signing: Callable[[bytes], bytes] = lambda message: bytes(sign(hotkey, message)[0])  # noqa: E731
    answer = json.loads(
        _native.submit_weights(
            substrate._client, json.dumps(request), hotkey.ss58_address, crypto_type, signing, _reporter(submission)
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
        dict(done["values"]),
        done["idempotency_key"],
        _reveal_block(substrate, submission.netuid, done["reveal_block"], done["block"]),
        submission.missing_hotkeys,
    )


def _reveal_block(substrate: SubstrateInterface, netuid: int, expected: int | None, block: int | None) -> int | None:
    # A commit that misses its epoch belongs to a later one.
    if expected is None or block is None or block < expected:
        return expected
    tempo = max(int(substrate.query("SubtensorModule", "Tempo", [netuid])), 1)
    return expected + ((block - expected) // tempo + 1) * tempo


def _reporter(submission: _Submission) -> Callable[[str], None]:
    def report(step: str) -> None:
        logger.info("weights of subnet %s: %s", submission.netuid, step)
        if submission.progress is not None:
            submission.progress(step)

    return report


def _submit_in_pod(hotkey: PodKeypair, submission: _Submission) -> WeightsReceipt:
    if submission.on_behalf_of not in (None, hotkey.ss58_address):
        raise SignerError(
            "the sidecar sets only the weights of its own hotkey: leave out `on_behalf_of`", rule="hotkey"
        )
    report = _reporter(submission)
    report("checking")
    try:
        done = hotkey.sidecar.set_weights(
            submission.scores,
            mechanism=submission.mechanism,
            version_key=submission.version_key or None,
            idempotency_key=submission.idempotency_key,
            wait=submission.wait,
            timeout=submission.timeout,
        )
    except SidecarError as failed:
        error = public_error(failed)
        if isinstance(error, ExtrinsicError):
            error = _refusal(str(error), vars(error), failed.required, failed.actual)
        raise error from failed
    report(done.state)
    highest = max(submission.scores.values())
    values = {uid: round(score / highest * constants.U16_MAX) for uid, score in submission.scores.items() if score > 0}
    return WeightsReceipt(
        done.call,
        done.block,
        done.block_hash,
        done.extrinsic,
        done.state == "finalized",
        values,
        done.idempotency_key,
        done.reveal_block,
        submission.missing_hotkeys,
    )


def _is_delegate(substrate: SubstrateInterface, account: str, submission: _Submission) -> bool:
    """Whether the account is a weight delegate of the validator. If not, it must be a proxy."""
    if submission.on_behalf_of is None:
        return False
    _native.decode_address("on_behalf_of", submission.on_behalf_of)
    arguments = [submission.netuid, submission.mechanism or 0, submission.on_behalf_of]
    try:
        delegate = substrate.runtime_call("SubnetRegistrationRuntimeApi", "get_mech_weight_delegate", arguments)
    except ChainConnectionError:
        raise
    except MyceliumError:
        # Older runtimes have no weight delegates.
        return False
    return bool(delegate.value == account)


def _state_folder() -> Path:
    """Folder of the records that make a submission unique. It must survive a restart of the program."""
    folder = os.environ.get(_STATE_VARIABLE)
    if folder:
        return Path(folder)
    base = os.environ.get("XDG_STATE_HOME")
    return (Path(base) if base else Path.home() / ".local" / "state") / "mycelium"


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
    if reason == "InUse":
        raise SignerError(
            f"another process submits with this keypair, and did not end within {submission.timeout:g} s: {message}",
            holder="another process",
        )
    if reason in ("InvalidArgument", "KeyReused"):
        raise (InvalidWeightsError if reason == "InvalidArgument" else ArgumentError)(message)
    if name is None:
        raise MyceliumError(message)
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


def to_u16(weights: Mapping[int, SupportsFloat]) -> dict[int, int]:
    """Convert scores to the values that the chain stores. The highest becomes 65535, and zeros are left out."""
    node_ids, values = _normalize_and_quantize_weights(list(weights), [float(score) for score in weights.values()])
    return dict(zip(node_ids, values, strict=True))


def normalize(weights: Mapping[int, SupportsFloat]) -> dict[int, float]:
    """Convert scores, or values of the chain, to shares that add up to 1."""
    total = sum(float(score) for score in weights.values())
    if not 0 < total < float("inf"):
        raise InvalidWeightsError(f"weights: the sum `{total}` is not a number above 0")
    return {uid: float(score) / total for uid, score in weights.items()}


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


# ---- the interface of Fiber


def set_node_weights(  # noqa: PLR0913, PLR0917
    substrate: HasUrl,
    keypair: KeypairLike | Wallet,
    node_ids: Sequence[int],
    node_weights: Sequence[float],
    netuid: int | str,
    validator_node_id: int,  # noqa: ARG001
    version_key: int = 0,
    wait_for_inclusion: bool = False,
    wait_for_finalization: bool = False,
    max_attempts: int | None = None,
) -> bool:
    """Set weights as in Fiber. Returns `False` and logs the reason if the weights were not set.

    `set_weights` is the better choice for new code, because it returns a receipt or raises an error.
    """
    if max_attempts is not None:
        warnings.warn("max_attempts has no effect since Fiber 2.2.0: leave it out", DeprecationWarning, stacklevel=2)
    if not (hasattr(node_ids, "__len__") and hasattr(node_weights, "__len__")):
        raise ArgumentError("node_ids, node_weights: one of them is not a list")
    if len(node_ids) != len(node_weights):
        raise ArgumentError(f"node_weights: {len(node_weights)} weights do not match {len(node_ids)} node_ids")
    weights = dict(zip(node_ids, node_weights, strict=True))
    if len(weights) != len(node_ids):
        raise ArgumentError("node_ids: a node occurs twice: use one weight for each node")
    wait: Wait = "finalization" if wait_for_finalization else "inclusion" if wait_for_inclusion else "none"
    try:
        receipt = set_weights(
            keypair, netuid=netuid, weights=weights, url=substrate, version_key=version_key, wait=wait
        )
    except MyceliumError as error:
        logger.error("weights of subnet %s were not set: %s", netuid, error)
        return False
    logger.info("weights of subnet %s were set by %s in block %s", netuid, receipt.method, receipt.block)
    return True


def blocks_since_last_update(substrate: HasUrl, netuid: int | str, node_id: int) -> int:
    """Return the number of blocks since a neuron last set weights."""
    substrate, block = query_substrate(substrate, "System", "Number", [])
    substrate, updates = query_substrate(substrate, "SubtensorModule", "LastUpdate", [_arguments.netuid(netuid)])
    if not _arguments.integer("node_id", node_id, 0xFFFF) < len(updates or ()):
        raise ArgumentError(f"node_id: `{node_id}` is not a neuron of subnet {netuid}")
    return int(block) - int(updates[node_id])


def min_interval_to_set_weights(substrate: HasUrl, netuid: int | str) -> int:
    """Return the number of blocks between two changes of a validator's weights."""
    subnet = _arguments.netuid(netuid)
    substrate, exists = query_substrate(substrate, "SubtensorModule", "NetworksAdded", [subnet])
    # The chain has a default for subnets that do not exist.
    if not exists:
        raise _no_subnet(subnet)
    return int(query_substrate(substrate, "SubtensorModule", "WeightsSetRateLimit", [subnet])[1])


def can_set_weights(substrate: HasUrl, netuid: int | str, validator_node_id: int) -> bool:
    """Whether the subnet's rate limit allows new weights of this validator."""
    passed = blocks_since_last_update(substrate, netuid, validator_node_id)
    interval = min_interval_to_set_weights(substrate, netuid)
    if passed < interval:
        logger.error("weights of subnet %s are %s blocks old: wait %s blocks", netuid, passed, interval - passed)
    return passed >= interval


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


def _set_weights(  # noqa: PLR0913, PLR0917
    substrate: HasUrl,
    keypair: KeypairLike | Wallet,
    node_ids: Sequence[int],
    node_weights: Sequence[float],
    netuid: int | str,
    version_key: int = 0,
    wait_for_inclusion: bool = False,
    wait_for_finalization: bool = False,
) -> bool:
    """Set weights, directly or with commit-reveal, as the subnet requires."""
    waits = {"wait_for_inclusion": wait_for_inclusion, "wait_for_finalization": wait_for_finalization}
    send = partial(set_node_weights, substrate, keypair, node_ids, node_weights, netuid, 0, version_key)
    return send(**waits)


_set_weights_without_commit_reveal = _set_weights
_set_weights_with_commit_reveal = _set_weights


_arguments.check_functions(__name__)
