"""Client for the sidecar of the pod: data about the subnet and the chain, signatures, and changes of the chain.

The results are the classes of `mycelium.models`.
"""

import contextlib
import json
import operator
import os
import time
import uuid
from base64 import b64encode
from collections.abc import Iterable, Iterator, Mapping
from numbers import Number
from typing import Literal, SupportsIndex, TypeVar
from urllib.parse import quote

from pydantic import Field, ValidationError

from mycelium import _arguments, _pod, _scores
from mycelium._native import SidecarClient
from mycelium.errors import ArgumentError, SidecarError, SidecarUnavailableError
from mycelium.models import *  # noqa: F403  # Stored pickles name the models under this module.
from mycelium.models import (
    Access,
    Author,
    Balance,
    Commitments,
    Consensus,
    Event,
    Hyperparameters,
    Identities,
    KeyAuthor,
    Metagraph,
    NewBlock,
    RawMatrix,
    RegisteredNode,
    RegistryChange,
    RegistrySnapshot,
    RevealedCommitments,
    SenderVerification,
    Signature,
    Signer,
    SignerStatus,
    Status,
    Submission,
    Validator,
    Verification,
    _Response,
)

# Stored pickles use this name.
Matrix = RawMatrix

_Body = TypeVar("_Body", bound="_Response")

# Event after which a submission returns: a node accepted the extrinsic, a block contains it, or a final block does.
Wait = Literal["none", "inclusion", "finalization"]

# Seconds. The sidecar responds to a submission within 15 minutes.
_SUBMISSION_TIMEOUT = 960.0

# Seconds in which a sidecar that was lost during a submission must respond again, and the pause between two attempts.
_RESTART_TIMEOUT = 60.0
_RESTART_PAUSE = 0.2

_UNAVAILABLE = 503

# The sidecar rounds scores to 16 bits before it leaves out unregistered hotkeys. One whose score is more than this
# multiple of all registered ones would cost them more than 4 bits.
_OUTLIER = 16


_EVENTS: dict[str, type[Event]] = {
    "snapshot": RegistrySnapshot,
    "registry": RegistryChange,
    "metagraph": NewBlock,
}


class _Validators(_Response):
    validators: list[Validator]


class _Nodes(_Response):
    nodes: list[RegisteredNode]


class _AuthorsPage(_Response):
    keys: list[KeyAuthor]
    next: str | None


class _Submissions(_Response):
    submissions: list[Submission]


class _SignedHeaders(_Response):
    headers: list[tuple[str, str]] = Field(default_factory=list)


class Sidecar:
    """Client for the sidecar of the pod. Threads can share it, and it keeps working after a restart of the sidecar.

    Every method raises `ValueError` for an invalid argument, `mycelium.errors.SidecarUnavailableError` if the sidecar
    does not respond in time, and `mycelium.errors.SidecarError` if the sidecar returns an error.
    """

    def __init__(self, socket: str | os.PathLike[str] | None = None, timeout: float = _pod.TIMEOUT) -> None:
        """`socket` defaults to the variable `MYCELIUM_SOCKET`. `timeout` is in seconds and applies to each call."""
        path = os.fspath(socket) if socket is not None else _pod.socket_of_pod()
        if path is None:
            raise SidecarUnavailableError(
                f"{_pod.SOCKET_VARIABLE} is not set: run this code in the pod of a Validator or Miner, or pass "
                "the path of the sidecar's unix socket as `socket`"
            )
        self._client = SidecarClient(path, timeout)
        self._timeout = timeout

    def __reduce__(self) -> tuple[object, ...]:
        return Sidecar, (self._client.socket, self._timeout)

    def status(self) -> Status:
        """Return the status of the sidecar, its hotkey, the chain and the group. Works even if the chain is down."""
        return self._get(Status, "/v1/status")

    def consensus(self) -> Consensus:
        """Return who votes, campaigns first and leads in the group of validators, with the reasons."""
        return self._get(Consensus, "/v1/consensus")

    def metagraph(self, *, mechanism: int = 0) -> Metagraph:
        """Return the last metagraph of the sidecar, with the values of one mechanism.

        `status().chain.age_s` is its age.
        """
        return self._get(Metagraph, "/v1/metagraph", mechanism=mechanism)

    def validators(self) -> list[Validator]:
        """Return the validators in the sidecar's registry, sorted by UID."""
        return self._get(_Validators, "/v1/validators").validators

    def verify(self, hotkey: str) -> Verification:
        """Check whether `hotkey` is a validator of this subnet with sufficient stake."""
        return self._get(Verification, f"/v1/validators/{_segment('hotkey', hotkey)}/verify")

    def nodes(self, **filters: str | float) -> list[RegisteredNode]:
        """Return validators and miners, by default all of them, sorted by UID.

        The filters are the parameters of `GET /v1/nodes`: `kind`, `state`, `permit`, `active`, `reachable`, `coldkey`,
        `hotkey`, `uid`, `updated_within` in blocks, and `min_stake`, `max_stake` and the same for `vtrust` and
        `incentive`. `sort` is `uid`, `stake`, `incentive` or `vtrust`, with `desc=True` for the highest value first.
        `limit` is the maximum number of nodes.

        `kind="miner"` omits miners that have earned a validator permit. To find the miners to score, use
        `metagraph().serving()`.
        """
        return self._get(_Nodes, "/v1/nodes", **filters).nodes

    def node(self, hotkey_or_uid: str | int) -> RegisteredNode:
        """Return one validator or miner."""
        return self._get(RegisteredNode, f"/v1/nodes/{_segment('hotkey_or_uid', hotkey_or_uid)}")

    def watch(self, after: int | None = None) -> Iterator[Event]:
        """Iterate over changes of the registry and new blocks, as they happen.

        The first event is a `RegistrySnapshot`. The iterator ends when the sidecar stops. To continue without a gap,
        pass the `sequence` of the last event as `after`. If the sidecar no longer has the missed events, it sends a new
        snapshot.
        """
        for name, data in self._client.watch(after):
            # A newer sidecar can send more types of events.
            if name in _EVENTS:
                yield _read(_EVENTS[name], data)

    def weights(self, mechanism: int = 0, uid: int | None = None, block: int | None = None) -> RawMatrix:
        """Read the weights that validators have set, or those of one `uid`, now or at a `block`."""
        return self._get(RawMatrix, "/v1/weights", mechanism=mechanism, uid=uid, block=block)

    def bonds(self, mechanism: int = 0, uid: int | None = None, block: int | None = None) -> RawMatrix:
        """Read the bonds between validators and miners, or those of one `uid`, now or at a `block`."""
        return self._get(RawMatrix, "/v1/bonds", mechanism=mechanism, uid=uid, block=block)

    def hyperparameters(self, block: int | None = None) -> Hyperparameters:
        """Read the hyperparameters of the subnet, now or at a `block`."""
        return self._get(Hyperparameters, "/v1/hyperparameters", block=block)

    def identities(self, coldkeys: Iterable[str] = (), block: int | None = None) -> Identities:
        """Read the identities of the subnet and of up to 16 `coldkeys`, now or at a `block`."""
        if isinstance(coldkeys, (str, bytes)):
            raise ArgumentError(f"coldkeys: `{coldkeys!r}` is not a list: put the address into one")
        joined = ",".join(_parameter("coldkeys", coldkey) for coldkey in coldkeys)
        return self._get(Identities, "/v1/identities", coldkey=joined or None, block=block)

    def balance(self, coldkey: str, block: int | None = None) -> Balance:
        """Read the balance of `coldkey`, now or at a `block`."""
        return self._get(Balance, f"/v1/balances/{_segment('coldkey', coldkey)}", block=block)

    def commitments(self, hotkey: str | None = None, block: int | None = None) -> Commitments:
        """Read the commitments of the subnet, or that of one `hotkey`, now or at a `block`."""
        return self._get(Commitments, "/v1/commitments", hotkey=hotkey, block=block)

    def revealed_commitments(self, hotkey: str | None = None, block: int | None = None) -> RevealedCommitments:
        """Read the timelocked commitments that the chain has revealed, or those of one `hotkey`."""
        return self._get(RevealedCommitments, "/v1/commitments/revealed", hotkey=hotkey, block=block)

    def signer(self) -> Signer:
        """Return the state and the policy of the signer."""
        return self._get(Signer, "/v1/signer")

    def acknowledge_signer(self, before_block: int | None = None) -> SignerStatus:
        """Sign again after another process has signed with the hotkey. Stop that process first."""
        return self._post(SignerStatus, "/v1/signer/acknowledge", _given(before_block=before_block))

    def sign(self, message: str | bytes, domain: str = "app") -> Signature:
        """Sign a message with the hotkey. `domain` is one of the signer policy."""
        content = {"text": message} if isinstance(message, str) else {"message": b64encode(message).decode()}
        return self._post(Signature, "/v1/sign", {"domain": domain} | content)

    def sign_request(  # noqa: PLR0913
        self,
        receiver: str,
        method: str,
        target: str,
        body: bytes = b"",
        *,
        scheme: str = "btauth/1",
        symmetric_key_uuid: str | None = None,
    ) -> dict[str, str]:
        """Return the headers that sign an HTTP request to the hotkey `receiver`.

        `target` is the path with the query, exactly as in the request line. `scheme` is `btauth/1` for the Bittensor
        SDK, and `plain` or `encrypted` for Fiber.
        """
        request = {"receiver_hotkey": receiver, "method": method, "target": target, "body": b64encode(body).decode()}
        request["scheme"] = scheme
        if symmetric_key_uuid is not None:
            request["symmetric_key_uuid"] = symmetric_key_uuid
        return dict(self._post(_SignedHeaders, "/v1/requests/sign", request).headers)

    def verify_request(
        self, method: str, target: str, headers: Mapping[str, str] | Iterable[tuple[str, str]], body: bytes = b""
    ) -> SenderVerification:
        """Check whether an HTTP request comes from a validator of this subnet with sufficient stake.

        Each request is accepted once.
        """
        pairs = list(headers.items()) if isinstance(headers, Mapping) else list(headers)
        request = {"method": method, "target": target, "headers": pairs, "body": b64encode(body).decode()}
        return self._post(SenderVerification, "/v1/requests/verify", request)

    def set_weights(  # noqa: PLR0913
        self,
        weights: _scores.Scores,
        *,
        mechanism: int | None = None,
        version_key: int | None = None,
        idempotency_key: str | None = None,
        wait: Wait = "finalization",
        timeout: float = _SUBMISSION_TIMEOUT,
    ) -> Submission:
        """Set weights. The sidecar uses commit-reveal if the subnet requires it.

        `weights` has the forms of `mycelium.set_weights`: scores on any scale by UID or by hotkey, an array, a tensor
        or a series. Invalid scores raise `InvalidWeightsError`. Hotkeys that are not registered get no weight.

        Requests with the same `idempotency_key` are executed once. The exception of a failed request has the key, so
        that `submission(error.idempotency_key)` returns the result later. If the sidecar restarts, the call continues.
        `timeout` is in seconds.

        `wait` decides when this method and the other submissions return: `"finalization"` once the block is final,
        `"inclusion"` once a block contains the extrinsic, and `"none"` once the sidecar has accepted the request.
        """
        scores = _scores.checked(weights)
        options = _given(
            mechanism=None if mechanism is None else _arguments.integer("mechanism", mechanism, 15),
            version_key=None if version_key is None else _arguments.integer("version_key", version_key, 2**64 - 1),
        )

        def submit(field: str, targets: Iterable[int | str], values: Iterable[float]) -> Submission:
            request = {field: list(targets), "weights": list(values)} | options
            return self._submit("/v1/weights", request, idempotency_key, wait, timeout)

        if not any(isinstance(target, str) for target in scores):
            # A score of 0 needs no neuron.
            by_uid = {uid: score for uid, score in scores.items() if score > 0}
            return submit("uids", by_uid, by_uid.values())
        resolved = _scores.resolve(scores, self.metagraph().neurons)
        if not resolved.hotkeys:
            return submit("uids", resolved.uids, resolved.scores)
        if idempotency_key is not None and resolved.missing:
            # With all hotkeys, a repeated request is the same one, whoever has registered or left in the meantime.
            kept = {hotkey: score for hotkey, score in scores.items() if score <= _OUTLIER * max(resolved.scores)}
            try:
                return submit("hotkeys", kept, kept.values())
            except SidecarError as error:
                # The first call may have had no key of the caller, and so only the registered hotkeys.
                if error.kind != "urn:mycelium:idempotency-key-reused":
                    raise
        return submit("hotkeys", resolved.hotkeys, resolved.scores)

    def publish_axon(  # noqa: PLR0913
        self,
        ip: str,
        port: int,
        *,
        protocol: str | int = "tcp",
        version: int = 0,
        idempotency_key: str | None = None,
        wait: Wait = "finalization",
        timeout: float = _SUBMISSION_TIMEOUT,
    ) -> Submission:
        """Publish the address that peers connect to. If the chain already has the address, nothing is submitted."""
        request = {"ip": ip, "port": port, "protocol": protocol, "version": version}
        return self._submit("/v1/axon", request, idempotency_key, wait, timeout)

    def publish_commitment(
        self,
        data: str | bytes,
        *,
        reveal_round: int | None = None,
        idempotency_key: str | None = None,
        wait: Wait = "finalization",
        timeout: float = _SUBMISSION_TIMEOUT,
    ) -> Submission:
        """Publish at most 512 bytes on the chain. With `reveal_round`, they are encrypted until that drand round."""
        request = {"text": data} if isinstance(data, str) else {"data": b64encode(data).decode()}
        return self._submit(
            "/v1/commitments", request | _given(reveal_round=reveal_round), idempotency_key, wait, timeout
        )

    def can_i(
        self,
        action: Literal["read", "write", "delete"],
        key: bytes | str | None = None,
        *,
        prefix: bytes | str | None = None,
        hotkey: str | None = None,
    ) -> Access:
        """Explain whether the hotkey of the sidecar, or another `hotkey`, may use a key of the store.

        `prefix` checks all keys that start with it.
        """
        if (key is None) == (prefix is None):
            raise ArgumentError(f"key, prefix: `{key!r}` and `{prefix!r}` name no keys: pass exactly one of them")
        is_prefix = None if prefix is None else "true"
        keys = _store_key("prefix", prefix) if key is None else _store_key("key", key)
        return self._get(Access, "/v1/store/access", action=action, key=keys, prefix=is_prefix, hotkey=hotkey)

    def author(self, key: bytes | str) -> Author:
        """Return the current value of a key in the store, with a proof of who has written it."""
        return self._get(Author, "/v1/store/author", key=_store_key("key", key))

    def authors(self, prefix: bytes | str) -> list[KeyAuthor]:
        """Return each key of the store that starts with `prefix`, with the verified author of its current value."""
        authors: list[KeyAuthor] = []
        start: str | None = ""
        while start is not None:
            page = self._get(_AuthorsPage, "/v1/store/authors", prefix=_store_key("prefix", prefix), start=start)
            authors += page.keys
            start = page.next
        return authors

    def submission(self, idempotency_key: str) -> Submission:
        """Return the result of a submission of the last 48 hours."""
        return self._get(Submission, f"/v1/submissions/{_segment('idempotency_key', idempotency_key)}")

    def submissions(self) -> list[Submission]:
        """Return the submissions of the last 48 hours, oldest first."""
        return self._get(_Submissions, "/v1/submissions").submissions

    def __repr__(self) -> str:
        return f"Sidecar({str(self._client.socket)!r})"

    def _get(self, body: type[_Body], path: str, **query: object) -> _Body:
        given = [(name, _parameter(name, value)) for name, value in _given(**query).items()]
        return _read(body, self._client.get(path, given))

    def _post(self, body: type[_Body], path: str, request: Mapping[str, object]) -> _Body:
        return _read(body, self._client.post(path, _json(request), self._timeout))

    def _submit(
        self, path: str, request: Mapping[str, object], key: str | None, wait: Wait, timeout: float
    ) -> Submission:
        # With a key, the result can be found after a broken connection.
        key = key or str(uuid.uuid4())
        text = _json({**request, "idempotency_key": key, "wait": wait})
        deadline, lost_at = time.monotonic() + _arguments.seconds("timeout", timeout), None
        while True:
            try:
                return _read(Submission, self._client.post(path, text, max(deadline - time.monotonic(), 0.001)))
            except SidecarError as error:  # noqa: PERF203
                now, is_lost = time.monotonic(), isinstance(error, SidecarUnavailableError)
                if lost_at is None and is_lost and error.reason != "NotConnected":
                    lost_at = now
                # A sidecar that restarts finds the submission in its journal.
                can_return = lost_at is not None and now < min(deadline, lost_at + _RESTART_TIMEOUT)
                if not (can_return and (is_lost or error.status == _UNAVAILABLE)):
                    error.reason = "OutcomeUnknown" if lost_at else error.reason
                    error.idempotency_key = key
                    raise
                time.sleep(_RESTART_PAUSE)


def _given(**values: object) -> dict[str, object]:
    return {name: value for name, value in values.items() if value is not None}


def _read(body: type[_Body], text: bytes | str) -> _Body:
    try:
        return body.model_validate_json(text)
    except ValidationError as error:
        first = error.errors()[0]
        cause = ".".join(map(str, first["loc"])) + f": {first['msg']}" if first["loc"] else first["msg"]
        raise SidecarError(
            f"cannot decode the sidecar's {body.__name__.strip('_').lower()} ({cause}): use the same version of the "
            "sidecar and this package"
        ) from error


def _plain(value: object) -> object:
    """Unwrap a query result of this package or of the SDK, a scalar of numpy or torch, or any other kind of integer."""
    value = getattr(value, "value", value)
    item = getattr(value, "item", None)
    if item is not None and getattr(value, "ndim", None) == 0:
        return item()
    if isinstance(value, SupportsIndex) and not isinstance(value, bool):
        # An array has this method too, and raises an error.
        with contextlib.suppress(TypeError):
            return operator.index(value)
    return value


def _parameter(name: str, value: object) -> str:
    """Convert an argument for a URL. The text of any other type would name something else, and get the status 404."""
    plain = _plain(value)
    if isinstance(plain, bool):
        return str(plain).lower()
    if isinstance(plain, bytes):
        return _store_key(name, plain)
    if not isinstance(plain, (str, Number, uuid.UUID)):
        raise ArgumentError(f"{name}: `{value!r}` is neither a text nor a number: convert it")
    return str(plain)


def _json(request: Mapping[str, object]) -> str:
    return json.dumps({name: _plain(value) for name, value in request.items()})


def _segment(name: str, value: object) -> str:
    return quote(_parameter(name, value), safe="")


def _store_key(name: str, key: object) -> str:
    """The sidecar's API names keys by their text."""
    if isinstance(key, str):
        return key
    if not isinstance(key, bytes):
        raise ArgumentError(f"{name}: `{key!r}` is neither bytes nor a text: use the key of an entry")
    try:
        return key.decode()
    except UnicodeDecodeError:
        raise ArgumentError(f"{name}: `{key!r}` is not UTF-8: use a key that is a text") from None
