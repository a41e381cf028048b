"""Replaces the one method with which turbobt builds, signs and submits an extrinsic."""

from __future__ import annotations

import functools
from collections.abc import AsyncIterator
from importlib import import_module
from types import SimpleNamespace
from typing import Any

from mycelium_hook import encoded, extrinsics, keypairs, rpc, sidecar, wallet

_CALL_PARTS = ("call_module", "call_function", "call_args")


def patch(module: Any) -> None:
    """Patch the package `turbobt`."""
    author = module.substrate.pallets.author.Author
    submit, current_batch = author.submitAndWatchExtrinsic, module.batch.get_ctx_batch
    parameters = extrinsics.parameters_of(submit, ("key", *_CALL_PARTS))

    @functools.wraps(submit)
    async def submit_and_watch(self: Any, *args: Any, **kwargs: Any) -> Any:
        arguments = parameters.bind(self, *args, **kwargs).arguments
        # In a batch, the library only collects the call.
        if not wallet.is_hotkey(arguments["key"]) or current_batch() is not None:
            return await submit(self, *args, **kwargs)
        keypairs.report_secret(arguments["key"])
        substrate = self.substrate
        await substrate._init_runtime()
        encoder = substrate._registry.create_scale_object("Call", metadata=substrate._metadata)
        data = encoded.bytes_of(encoder.encode({part: arguments[part] for part in _CALL_PARTS}))
        call = sidecar.Call(data, f"{arguments['call_module']}.{arguments['call_function']}")
        result = _ExtrinsicResult(call, await substrate.chain.getBlockHash(0))
        await result.submit("none")
        return result

    author.submitAndWatchExtrinsic = submit_and_watch
    rpc.patch_turbobt(module.substrate.Substrate, _error)


class _ExtrinsicResult:
    """Has the members of turbobt's result. Each wait repeats the request, which the sidecar submits only once."""

    def __init__(self, call: sidecar.Call, genesis_hash: str) -> None:
        self._call = call
        self._genesis_hash = genesis_hash
        self.extrinsic = SimpleNamespace(extrinsic_hash=b"")
        self.subscription = self._statuses()

    async def submit(self, wait: str) -> dict[str, Any]:
        try:
            submission = await extrinsics.submit_in_thread(self._call, wait, self._genesis_hash)
        except sidecar.RefusalError as refusal:
            raise _error(refusal) from None
        self.extrinsic.extrinsic_hash = encoded.bytes_of(submission["extrinsic"])
        return submission

    async def wait_for_inclusion(self) -> None:
        await self.submit("inclusion")

    async def wait_for_finalization(self) -> None:
        submission = await self.submit("finalization")
        if submission["state"] in ("failed", "unknown"):
            raise _error(sidecar.RefusalError(submission["reason"], submission["detail"]))

    async def _statuses(self) -> AsyncIterator[dict[str, Any]]:
        for status, wait in (("inBlock", "inclusion"), ("finalized", "finalization")):
            yield {status: (await self.submit(wait))["block_hash"]}


def _error(refusal: sidecar.RefusalError) -> Exception:
    """Return the library's exception, which has a subclass for some errors of the chain."""
    base = import_module("turbobt.substrate.exceptions").SubstrateException
    error: Exception = base.from_error({"name": refusal.reason, "docs": [refusal.detail]})
    return error
