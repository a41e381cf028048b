"""A dependency for FastAPI that accepts signed requests."""

import hashlib
import json
import os
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, TypeVar

from fastapi import FastAPI, HTTPException, Request, Response
from fastapi.responses import JSONResponse
from pydantic import BaseModel, ValidationError
from starlette.concurrency import run_in_threadpool

from mycelium import _native
from mycelium.auth import _envelope
from mycelium.auth._bodies import OpenRequests, claim_of, opened, received
from mycelium.auth._stake import HasNeurons, HasNodes, is_validator, stakes
from mycelium.auth.sealed import SUFFIX, SealResponses, add_outermost, allow
from mycelium.auth.shared import SharedState
from mycelium.constants import EXCHANGE_SYMMETRIC_KEY_ENDPOINT, PUBLIC_ENCRYPTION_KEY_ENDPOINT
from mycelium.errors import AuthError
from mycelium.keypair import KeypairLike, Wallet, hotkey_of

__all__ = ["VerifiedRequest", "Verifier"]

Model = TypeVar("Model", bound=BaseModel)

_EXCHANGED = {"status": "Symmetric key exchanged successfully"}

# Seconds. Fiber accepts requests for two minutes, in both directions.
_NONCE_TTL_S = 240.0


@dataclass(frozen=True)
class VerifiedRequest:
    """A request whose sender is proven."""

    sender: str
    """Address of the sender's hotkey."""
    stake: float
    """Stake weight of the sender."""
    scheme: str
    """`btauth/1`, `plain` or `encrypted`."""
    body: bytes
    """The body that the sender has passed to its client."""

    def json(self) -> Any:  # noqa: ANN401
        """Decode the body. An invalid body gets the status 422."""
        try:
            return json.loads(self.body)
        except (ValueError, RecursionError) as error:
            raise HTTPException(422, f"the body is not JSON: {error}") from None

    def model(self, model: type[Model]) -> Model:
        """Decode the body with a pydantic model. An invalid body gets the status 422."""
        try:
            return model.model_validate_json(self.body)
        except ValidationError as error:
            # The input may have no form in JSON, and each error would repeat it.
            errors = error.errors(include_url=False, include_context=False, include_input=False)
            raise HTTPException(422, errors) from None


class Verifier:
    """Checks the signature, receiver and age of a request, that a validator sent it, and that it is not a replay.

    A sender that is no validator gets the status 403, an unknown symmetric key 400, and a missing header of Fiber 422.
    Every other failure gets 401.

    Use the object as a dependency. `install` adds what Fiber's encrypted protocol needs to the application:

        verifier = Verifier(keypair, metagraph)
        verifier.install(app)

        @app.post("/forward")
        async def forward(request: Annotated[VerifiedRequest, Depends(verifier)]) -> dict: ...

    Args:
        keypair: Keypair of the own hotkey, or a wallet.
        metagraph: `mycelium.metagraph.LiveMetagraph`, or an object whose attribute `nodes` contains the registered
            nodes by hotkey, as in Fiber. The result of `get_metagraph` works too, but it stays at its block.
        min_stake: Accept every registered hotkey with this stake weight in alpha, including miners. By default, a
            sender needs a validator permit, or more stake than a validator that has one. Fiber's nodes do not show
            permits, so with those it needs 1,000 alpha.
        max_age: Maximum age of a `btauth/1` request in seconds.
        accept_unbound: Whether to accept `btauth/1` requests that name no receiver.
        encrypted: Which of Fiber's protocols to accept if a signature is valid in both: the encrypted one, or the plain
            one by default.
        state: Directory for the nonces and symmetric keys that the processes of this hotkey share. Default: a directory
            of this user that the system empties at the next start.

    """

    def __init__(  # noqa: PLR0913
        self,
        keypair: KeypairLike | Wallet,
        metagraph: HasNodes | HasNeurons,
        *,
        min_stake: float | None = None,
        max_age: float = 10.0,
        accept_unbound: bool = False,
        encrypted: bool = False,
        state: str | os.PathLike[str] | None = None,
    ) -> None:
        self._keypair = hotkey_of(keypair)
        self._hotkey = self._keypair.ss58_address
        self._metagraph = metagraph
        self._stake_of = stakes(metagraph)
        self._min_stake = min_stake
        self._new_receiver: Callable[[], _native.RequestReceiver] = lambda: _native.RequestReceiver(
            self._hotkey, max_age, accept_unbound, encrypted
        )
        self._max_age = max_age
        self._state = SharedState(self._hotkey, state)
        self._receiver = (os.getpid(), self._new_receiver())

    def install(self, app: FastAPI) -> None:
        """Add the routes of the key exchange to an application, and the encryption of requests and responses.

        The models and the middleware of the application see bodies without encryption.
        """
        # Plain routes have none of the application's dependencies, which may include this object.
        app.add_route(f"/{PUBLIC_ENCRYPTION_KEY_ENDPOINT}", self._public_key, methods=["GET"])
        app.add_route(f"/{EXCHANGE_SYMMETRIC_KEY_ENDPOINT}", self._exchange, methods=["POST"])
        # The one that is added first becomes the outer one.
        add_outermost(app, SealResponses)
        add_outermost(app, OpenRequests, verifier=self)

    async def __call__(self, request: Request) -> VerifiedRequest:
        """Verify a request."""
        try:
            if (verified := opened(request)) is not None:
                # The middleware may belong to a verifier with other rules.
                claim, body = verified
                stake = self._admit(claim)
            else:
                claim = claim_of(request)
                # Requests of unknown senders are refused before their body is read.
                stake = self._admit(claim)
                body = self._open(request, claim, await received(request))
            return VerifiedRequest(claim.sender, stake, claim.scheme, body)
        except AuthError as error:
            raise _response(error) from None

    def _admit(self, claim: "_native.RequestClaim") -> float:
        """Make the checks that need neither the body nor the signature, and return the stake of the sender."""
        self._own_receiver().check(claim)
        stake = self._stake_of(claim.sender)
        if stake is None or stake < (self._min_stake or 0):
            claim.refuse_sender(stake)
        if self._min_stake is None and not is_validator(self._metagraph, claim.sender, stake):
            message = "the sender has no validator permit on this subnet: add stake and wait for the next epoch"
            raise AuthError(message, reason="no_validator_permit", status=403)
        return stake

    def _prove(self, request: Request, claim: "_native.RequestClaim", body: bytes) -> None:
        self._own_receiver().prove(claim, request.method, _target(request), body)
        if not self._state.remember(claim.sender, claim.nonce, max(self._max_age, _NONCE_TTL_S)):
            claim.refuse_replay()

    def _open(self, request: Request, claim: "_native.RequestClaim", body: bytes) -> bytes:
        """Verify a request, return the body that its sender wrote, and let the response be encrypted."""
        if claim.scheme != "encrypted":
            self._prove(request, claim, body)
            return body
        is_bound = _envelope.bound_nonce(claim.nonce) is not None
        is_expected = self._state.forget(claim.sender, _fingerprint(claim, body))
        if not is_expected:
            self._prove(request, claim, body)
        if not body and not claim.nonce.endswith(SUFFIX):
            return body
        _envelope.check(claim.nonce, body, _envelope.content_type(request.headers.raw))
        key = self._key(claim)
        if body:
            # If the signature does not cover a body, the receiver checks its age and its nonce.
            content = key.decrypt(body) if is_bound or is_expected else self._own_receiver().decrypt(claim, body)
            body = _envelope.remove_field(content, claim.nonce)
        allow(request.scope, key, claim.nonce, errors=is_bound)
        return body

    def _expect_again(self, claim: "_native.RequestClaim", token: bytes) -> None:
        """Accept a verified request once more, because it was redirected before a dependency accepted it."""
        self._state.remember(claim.sender, _fingerprint(claim, token), _NONCE_TTL_S)

    def _key(self, claim: "_native.RequestClaim") -> "_native.SymmetricKey":
        receiver = self._own_receiver()
        try:
            return receiver.key(claim)
        except AuthError:
            text = self._state.key(claim.sender, claim.uuid or "")
            if text is None:
                raise
        # Another process has accepted the key.
        key = _native.SymmetricKey(text)
        receiver.add_key(claim, key)
        return key

    async def _public_key(self, _: Request) -> Response:
        body = await run_in_threadpool(self._read_public_key)
        return Response(body, media_type="application/json")

    def _read_public_key(self) -> str:
        return self._exchanging_receiver().public_key(self._keypair, self._hotkey)

    async def _exchange(self, request: Request) -> Response:
        try:
            claim = claim_of(request)
            self._admit(claim)
            body = await received(request)
            self._prove(request, claim, body)
            key = await run_in_threadpool(lambda: self._exchanging_receiver().accept_key(claim, body))
        except AuthError as error:
            raise _response(error) from None
        self._state.add_key(claim.sender, claim.uuid or "", key.text)
        return JSONResponse(_EXCHANGED)

    def _own_receiver(self) -> "_native.RequestReceiver":
        """Return the receiver of this process. A forked process needs a new one."""
        process, receiver = self._receiver
        if process != os.getpid():
            receiver = self._new_receiver()
            self._receiver = (os.getpid(), receiver)
        return receiver

    def _exchanging_receiver(self) -> "_native.RequestReceiver":
        receiver = self._own_receiver()
        if not receiver.has_private_key:
            receiver.use_private_key(self._state.private_key())
        return receiver


def _fingerprint(claim: "_native.RequestClaim", token: bytes) -> str:
    return f"redirected {claim.nonce} {claim.uuid} {hashlib.sha256(token).hexdigest()}"


def _target(request: Request) -> str:
    """Return path and query exactly as in the request line."""
    path: bytes = request.scope.get("raw_path") or request.url.path.encode()
    query: bytes = request.scope.get("query_string", b"")
    return (path.split(b"?")[0] + (b"?" + query if query else b"")).decode("latin-1")


def _response(error: AuthError) -> HTTPException:
    # The native module adds the response of the protocol.
    if "_response" not in vars(error):
        return HTTPException(error.status or 401, str(error))
    body, retry_after = vars(error)["_response"]
    headers = None if retry_after is None else {"Retry-After": str(retry_after)}
    return HTTPException(error.status or 401, json.loads(body)["detail"], headers)
