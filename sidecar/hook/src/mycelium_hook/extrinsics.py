"""Replaces the methods that sign and submit extrinsics.

`Keypair.sign` cannot do this: it gets only a hash of a long call, and the sidecar must own nonce and era. So the
library creates its extrinsic with a signature of zeros, and the hook attaches the call to that object.
`submit_extrinsic` sends the call to the sidecar, and returns the library's own receipt for the sidecar's extrinsic.

A program or a new release of a library can build an extrinsic in another way. If the hotkey is its signer,
`submit_extrinsic` takes the call from its bytes. The module `rpc` refuses those that avoid `submit_extrinsic` too.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import inspect
import threading
import time
from collections.abc import Iterator
from concurrent.futures import Future
from typing import Any

from mycelium_hook import encoded, keypairs, sidecar, wallet

_CALL = "_mycelium_call"
_SIGNATURE = {"signature": bytes(64)}
_PLACEHOLDERS = {**_SIGNATURE, "nonce": 0, "era": None}
_CREATE_PARAMETERS = ("call", "keypair", *_PLACEHOLDERS)
# Seconds between the checks whether the program's chain node has a block. It can be behind that of the sidecar.
_BLOCK_PAUSES_S = (0.0, 0.1, 0.4, 1.5, 4.0, 6.0)


class Receipts:
    """Makes the receipts and errors of substrate-interface and async-substrate-interface."""

    def __init__(self, receipt_class: Any, error_class: type[Exception]) -> None:
        self.receipt_class = receipt_class
        self.error_class = error_class
        # Fails now if the library has other fields.
        self.settled(None, {"extrinsic": None, "block_hash": None, "state": "unchanged"})

    def error(self, refusal: sidecar.RefusalError) -> Exception:
        """Return the exception for a refusal. Bittensor 9 and 10 parse its text as a Python literal."""
        return self.error_class(repr(_rpc_error(refusal)))

    def has_block(self, response: Any) -> bool:
        """Whether the response to `chain_getHeader` has a header."""
        return response["result"] is not None

    def decode(self, substrate: Any, extrinsic: Any) -> Any:
        """Return the fields of an extrinsic, with a blocking connection."""
        return _copy(substrate, extrinsic).decode()

    async def decode_asynchronously(self, substrate: Any, extrinsic: Any) -> Any:
        """Return the fields of an extrinsic."""
        return (await _copy(substrate, extrinsic)).decode()

    def of_chain(self, substrate: Any, submission: dict[str, Any]) -> Any:
        """Return a receipt that reads result, events and fee from the chain."""
        hashes = {"extrinsic_hash": submission["extrinsic"], "block_hash": submission["block_hash"]}
        return self.receipt_class(substrate=substrate, finalized=submission["state"] == "finalized", **hashes)

    def settled(self, substrate: Any, submission: dict[str, Any]) -> Any:
        """Return a receipt with the sidecar's result, and without events."""
        receipt = self.of_chain(substrate, submission)
        for name, value in _result(submission).items():
            private = f"_{self.receipt_class.__name__}__{name}"
            getattr(receipt, private)
            setattr(receipt, private, value)
        return receipt


class Reports(Receipts):
    """Makes the inclusion reports and errors of bittensor 11."""

    def error(self, refusal: sidecar.RefusalError) -> Exception:
        """Return the exception for a refusal."""
        return self.error_class(_rpc_error(refusal))

    def has_block(self, response: Any) -> bool:
        """Whether the response to `chain_getHeader` has a header."""
        return response is not None

    async def decode_asynchronously(self, substrate: Any, extrinsic: Any) -> Any:
        """Return the fields of an extrinsic."""
        codec = await substrate._runtimes.codec_at(None)
        return codec.decode_extrinsic(encoded.bytes_of(extrinsic))

    def of_chain(self, substrate: Any, submission: dict[str, Any]) -> Any:
        """Return a coroutine that reads the report from the chain, or the report of an extrinsic without a block."""
        if submission["block_hash"] is None:
            return self.receipt_class(extrinsic_hash=submission["extrinsic"])
        finalized = submission["state"] == "finalized"
        return substrate.resolve_extrinsic(submission["extrinsic"], submission["block_hash"], finalized=finalized)

    def settled(self, substrate: Any, submission: dict[str, Any]) -> Any:  # noqa: ARG002
        """Return a report with the sidecar's result, and without events."""
        hashes = {"extrinsic_hash": submission["extrinsic"], "block_hash": submission["block_hash"]}
        return self.receipt_class(finalized=submission["state"] == "finalized", **hashes, **_result(submission))


def patch_blocking(interface: Any, receipts: Receipts) -> None:
    """Patch the blocking connection class of a library."""
    create, submit = interface.create_signed_extrinsic, interface.submit_extrinsic
    parameters = parameters_of(create, _CREATE_PARAMETERS)

    @functools.wraps(create)
    def create_signed_extrinsic(*args: Any, **kwargs: Any) -> Any:
        arguments = _hotkey_arguments(parameters, args, kwargs)
        if arguments is None:
            return create(*args, **kwargs)
        return _attach(create(**(arguments | _PLACEHOLDERS)), arguments["call"])

    @functools.wraps(submit)
    def submit_extrinsic(self: Any, extrinsic: Any, *args: Any, **kwargs: Any) -> Any:
        call = getattr(extrinsic, _CALL, None)
        if call is None:
            if not encoded.is_from_hotkey(extrinsic):
                return submit(self, extrinsic, *args, **kwargs)
            with _refuse_if_unreadable(receipts):
                call = _attach_from_bytes(extrinsic, receipts.decode(self, extrinsic))
        try:
            submission = sidecar.submit(call, _wait(*args, **kwargs), self.get_block_hash(0))
        except sidecar.RefusalError as refusal:
            raise receipts.error(refusal) from None
        if _is_settled(submission):
            return receipts.settled(self, submission)
        for pause_s in _BLOCK_PAUSES_S:
            time.sleep(pause_s)
            block = submission["block_hash"]
            if block is None or receipts.has_block(self.rpc_request("chain_getHeader", [block])):
                return receipts.of_chain(self, submission)
        return receipts.settled(self, submission)

    interface.create_signed_extrinsic = create_signed_extrinsic
    interface.submit_extrinsic = submit_extrinsic


def patch_asynchronous(interface: Any, receipts: Receipts) -> None:
    """Patch the asynchronous connection class of a library."""
    submit = interface.submit_extrinsic

    @functools.wraps(submit)
    async def submit_extrinsic(self: Any, extrinsic: Any, *args: Any, **kwargs: Any) -> Any:
        call = getattr(extrinsic, _CALL, None)
        if call is None:
            if not encoded.is_from_hotkey(extrinsic):
                return await submit(self, extrinsic, *args, **kwargs)
            with _refuse_if_unreadable(receipts):
                call = _attach_from_bytes(extrinsic, await receipts.decode_asynchronously(self, extrinsic))
        try:
            submission = await submit_in_thread(call, _wait(*args, **kwargs), await self.get_block_hash(0))
        except sidecar.RefusalError as refusal:
            raise receipts.error(refusal) from None
        if _is_settled(submission):
            return receipts.settled(self, submission)
        for pause_s in _BLOCK_PAUSES_S:
            await asyncio.sleep(pause_s)
            block = submission["block_hash"]
            if block is None or receipts.has_block(await self.rpc_request("chain_getHeader", [block])):
                receipt = receipts.of_chain(self, submission)
                return await receipt if inspect.iscoroutine(receipt) else receipt
        return receipts.settled(self, submission)

    interface.create_signed_extrinsic = _without_signing(interface.create_signed_extrinsic, _PLACEHOLDERS)
    interface.submit_extrinsic = submit_extrinsic


def patch_bittensor_11(interface: Any, receipts: Reports) -> None:
    """Patch the connection class of bittensor 11, which has a second method that signs."""
    patch_asynchronous(interface, receipts)
    if hasattr(interface, "sign_without_nonce_tracking"):
        # Nonce and era stay: the library has reserved the nonce, and frees it at the end of the era.
        interface.sign_without_nonce_tracking = _without_signing(interface.sign_without_nonce_tracking, _SIGNATURE)


def _without_signing(create: Any, placeholders: dict[str, Any]) -> Any:
    """Wrap an asynchronous method that creates a signed extrinsic."""
    parameters = parameters_of(create, _CREATE_PARAMETERS)

    @functools.wraps(create)
    async def create_for_sidecar(*args: Any, **kwargs: Any) -> Any:
        arguments = _hotkey_arguments(parameters, args, kwargs)
        if arguments is None:
            return await create(*args, **kwargs)
        return _attach(await create(**(arguments | placeholders)), arguments["call"])

    return create_for_sidecar


def parameters_of(create: Any, names: tuple[str, ...]) -> inspect.Signature:
    """Return the signature of a library's method, which must have these parameters."""
    signature = inspect.signature(create)
    for name in names:
        if name not in signature.parameters:
            raise TypeError(f"`{create.__name__}` has no parameter `{name}`")
    return signature


def _hotkey_arguments(parameters: inspect.Signature, args: Any, kwargs: Any) -> dict[str, Any] | None:
    """Return the arguments for an extrinsic that the sidecar will sign, or `None` for other extrinsics."""
    arguments = parameters.bind(*args, **kwargs).arguments
    # Fee estimates have their own signature.
    if arguments.get("signature") is not None or not wallet.is_hotkey(arguments["keypair"]):
        return None
    keypairs.report_secret(arguments["keypair"])
    return arguments


def _attach(extrinsic: Any, call: Any) -> Any:
    if hasattr(call, "value"):
        attached = sidecar.Call(bytes(call.data.data), f"{call.value['call_module']}.{call.value['call_function']}")
    else:
        # Bittensor 11 has only the bytes.
        attached = sidecar.Call(bytes(getattr(call, "data", call)), None)
    setattr(extrinsic, _CALL, attached)
    return extrinsic


def _copy(substrate: Any, extrinsic: Any) -> Any:
    """Copy an extrinsic for decoding. Its own type registry is a class attribute, which each connection overwrites."""
    return substrate.create_scale_object("Extrinsic", type(extrinsic.data)(bytearray(encoded.bytes_of(extrinsic))))


def _attach_from_bytes(extrinsic: Any, decoded: dict[str, Any]) -> sidecar.Call:
    call = encoded.call_of(extrinsic, decoded)
    # The object keeps the idempotency key. Its bytes cannot be the key: with placeholders, each epoch has the same.
    setattr(extrinsic, _CALL, call)
    return call


@contextlib.contextmanager
def _refuse_if_unreadable(receipts: Receipts) -> Iterator[None]:
    try:
        yield
    except Exception as error:
        detail = (
            f"the hook cannot read the call in an extrinsic of the hotkey ({error!r:.200}): build it with the "
            "library's `create_signed_extrinsic`, upgrade Mycelium, or use the wallet mode `Mounted`"
        )
        raise receipts.error(sidecar.refuse("UnreadableExtrinsic", detail)) from error


def _wait(wait_for_inclusion: bool = False, wait_for_finalization: bool = False) -> str:
    if wait_for_finalization:
        return "finalization"
    return "inclusion" if wait_for_inclusion else "none"


def submit_in_thread(call: sidecar.Call, wait: str, genesis_hash: str) -> asyncio.Future[dict[str, Any]]:
    """Submit without blocking the event loop. A thread of its executor would delay the end of the program."""
    future: Future[dict[str, Any]] = Future()

    def run() -> None:
        if future.set_running_or_notify_cancel():
            try:
                future.set_result(sidecar.submit(call, wait, genesis_hash))
            except Exception as error:  # noqa: BLE001 - the caller gets it
                future.set_exception(error)

    threading.Thread(target=run, name="mycelium-hook-call", daemon=True).start()
    return asyncio.wrap_future(future)


def _is_settled(submission: dict[str, Any]) -> bool:
    """Whether the chain cannot show the result: nothing was sent, or a delegate's call may have failed in a proxy."""
    return submission["state"] in ("unchanged", "failed", "unknown")


def _result(submission: dict[str, Any]) -> dict[str, Any]:
    error = None
    if submission["state"] in ("failed", "unknown"):
        error = {"type": "Module", "name": submission["reason"], "docs": [submission["detail"]]}
    return {"is_success": error is None, "error_message": error, "triggered_events": [], "total_fee_amount": 0}


def _rpc_error(refusal: sidecar.RefusalError) -> dict[str, object]:
    """Return the response of a chain node that rejects an extrinsic."""
    return {"error": {"code": 1010, "message": refusal.reason, "data": refusal.detail}}
