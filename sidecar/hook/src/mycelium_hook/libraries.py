"""The libraries that the hook knows: their versions, and what is replaced in each."""

from __future__ import annotations

import functools
import os
import sys
from collections.abc import Callable
from importlib import import_module, metadata
from typing import Any, NamedTuple
from urllib.parse import urlsplit

from mycelium_hook import HookError, extrinsics, fallback, finney, keypairs, locations, reports, rpc, sidecar, turbo


class Library(NamedTuple):
    """A package, the major versions that the hook is tested with, and the function that patches its module."""

    package: str
    majors: tuple[str, ...]
    patch: Callable[[Any], None]


def patch(name: str, module: Any) -> None:
    """Patch and report a module that was just imported. Raise `HookError` rather than let it fail to sign later."""
    library = LIBRARIES[name]
    try:
        version = metadata.version(library.package)
    except metadata.PackageNotFoundError:
        # A copy of the source has no version. It works if it has all that the hook replaces.
        version = "unknown"
    reports.library(library.package, version)

    try:
        library.patch(module)
    except (AttributeError, ImportError, TypeError) as error:
        raise _unsupported(library, version, str(error)) from error
    if version != "unknown" and version.partition(".")[0] not in library.majors:
        reports.log(
            f"warning: the hook is not tested with {library.package} {version}. "
            "Check that weights still arrive, and upgrade Mycelium when you can"
        )


def _unsupported(library: Library, version: str, cause: str) -> HookError:
    text = (
        f"UnsupportedLibrary: the hook cannot sign for {library.package} {version} ({cause}): install a tested release "
        f"of version {' or '.join(library.majors)}, upgrade Mycelium, or use the wallet mode `Mounted`"
    )
    reports.refusal(text)
    return HookError(text)


def _bittensor_wallet(module: Any) -> None:
    keypairs.patch(module.Keypair, module.errors.ConfigurationError)
    fallback.patch_wallet(module.Wallet)
    locations.patch_bittensor_wallet(module)


def _bittensor_core(module: Any) -> None:
    keypairs.patch(module.Keypair, ValueError)


def _substrate_interface(module: Any) -> None:
    errors = import_module("substrateinterface.exceptions")
    keypairs.patch(module.Keypair, errors.ConfigurationError)
    receipts = extrinsics.Receipts(module.ExtrinsicReceipt, errors.SubstrateRequestException)
    extrinsics.patch_blocking(module.SubstrateInterface, receipts)
    rpc.patch_substrate_interface(module.SubstrateInterface, receipts.error)
    # Release 1.8 has moved the connection.
    finney.patch(sys.modules.get("substrateinterface.transport.websocket", module.base), "create_connection", "url")


def _async_substrate_interface(module: Any) -> None:
    error = import_module("async_substrate_interface.errors").SubstrateRequestException
    blocking, asynchronous = module.sync_substrate, module.async_substrate
    extrinsics.patch_blocking(blocking.SubstrateInterface, extrinsics.Receipts(blocking.ExtrinsicReceipt, error))
    receipts = extrinsics.Receipts(asynchronous.AsyncExtrinsicReceipt, error)
    extrinsics.patch_asynchronous(asynchronous.AsyncSubstrateInterface, receipts)
    for interface in (blocking.SubstrateInterface, asynchronous.AsyncSubstrateInterface):
        rpc.patch_async_substrate_interface(interface, receipts.error)
    finney.patch(blocking, "connect", "uri")
    finney.patch(asynchronous.Websocket, "__init__", "ws_url")


def _bittensor(module: Any) -> None:
    if hasattr(module, "Dendrite"):
        # Versions 9 and 10 sign and submit through other libraries.
        _replace_address_lookup(import_module("bittensor.utils.networking"))
        return
    transport = import_module("bittensor._transport.interface")
    receipts = extrinsics.Reports(transport.InclusionReport, transport.SubstrateRequestException)
    extrinsics.patch_bittensor_11(transport.SubstrateConnection, receipts)
    rpc.patch_bittensor_11(transport.RpcSession, receipts.error)
    finney.patch(sys.modules[transport.RpcSession.__module__], "_default_connect", "url")
    fallback.patch_wallet(module.Wallet)
    locations.patch_bittensor_11(module)


def _fiber(module: Any) -> None:
    locations.patch_fiber(module)
    fallback.patch_fiber(module)


def _turbobt(module: Any) -> None:
    turbo.patch(module)
    finney.patch(module.substrate.transports.websocket.WebSocketTransport, "__init__", "uri")


def _replace_address_lookup(networking: Any) -> None:
    """The SDK requests its address from the internet, which returns the cluster's outgoing address or nothing."""
    lookup = networking.get_external_ip

    @functools.wraps(lookup)
    def get_external_ip() -> Any:
        if address := os.environ.get("MYCELIUM_EXTERNAL_IP"):
            return address
        axon = sidecar.published_axon()
        return urlsplit(f"//{axon}").hostname if axon else lookup()

    networking.get_external_ip = get_external_ip


LIBRARIES = {
    "async_substrate_interface": Library("async-substrate-interface", ("1", "2"), _async_substrate_interface),
    "bittensor": Library("bittensor", ("9", "10", "11"), _bittensor),
    "bittensor_core": Library("bittensor-core", ("0",), _bittensor_core),
    "bittensor_wallet": Library("bittensor-wallet", ("3", "4"), _bittensor_wallet),
    "fiber.chain.chain_utils": Library("fiber", ("1", "2"), _fiber),
    "substrateinterface": Library("substrate-interface", ("1",), _substrate_interface),
    "turbobt": Library("turbobt", ("0", "1"), _turbobt),
}
