"""Sets weights with the installed library, for `mycelium-sidecar doctor`. The argument is a `Task` as JSON.

The doctor judges the call that the hook sends. If there is none, it shows the last line of the standard error.
"""

from __future__ import annotations

import asyncio
import json
import os
import signal
import sys
import tempfile
from collections.abc import Callable
from importlib import import_module
from importlib.util import find_spec
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import urlsplit


class Task(NamedTuple):
    """The doctor's socket and read-only gateway, and the weights to set."""

    socket: str
    url: str
    netuid: int
    uids: list[int]
    version_key: int
    commit_reveal: bool
    deadline_s: int


def _isolate(task: Task, home: str) -> None:
    """Hide the user's wallets and variables. Refuse all other connections, above all to a sidecar that signs."""
    os.environ.clear()
    os.environ.update(HOME=home, MYCELIUM_SOCKET=task.socket)
    os.chdir(home)
    del sys.argv[1:]
    gateway = urlsplit(task.url)

    def refuse_others(event: str, arguments: tuple[Any, ...]) -> None:
        if event == "socket.connect" and arguments[1] not in (task.socket, (gateway.hostname, gateway.port)):
            raise PermissionError(f"the doctor allows no connection to {arguments[1]}")
        if event == "socket.getaddrinfo" and arguments[0] != gateway.hostname:
            raise PermissionError(f"the doctor allows no connection to {arguments[0]}")

    sys.addaudithook(refuse_others)


def _wallet() -> Any:
    public = import_module("mycelium_hook.wallet").PUBLIC_WALLET
    library = import_module("bittensor" if find_spec("bittensor") else "bittensor_wallet")
    return library.Wallet(public.name, "default", str(public.parent))


def _bittensor(task: Task) -> object:
    """The SDKs send nothing within the rate limit of the present validator's weights, so they must not see it."""
    sdk, weights = import_module("bittensor"), [1.0] * len(task.uids)
    if hasattr(sdk, "Dendrite"):
        client = sdk.Subtensor(task.url)
        client.weights_rate_limit = lambda *_args, **_kwargs: -1
        return client.set_weights(_wallet(), task.netuid, task.uids, weights, version_key=task.version_key)[1]

    query = sdk.RpcSubstrate.query

    async def query_without_rate_limit(*args: Any, **kwargs: Any) -> Any:
        return 0 if "WeightsSetRateLimit" in args else await query(*args, **kwargs)

    sdk.RpcSubstrate.query = query_without_rate_limit
    intent = sdk.SetWeights(netuid=task.netuid, uids=task.uids, weights=weights, version_key=task.version_key)
    return sdk.Subtensor(task.url, fallback_endpoints=[], archive_endpoints=[]).execute(intent, _wallet()).message


def _turbobt(task: Task) -> object:
    async def send() -> object:
        async with import_module("turbobt").Bittensor(task.url, wallet=_wallet(), verify=None) as client:
            weights = client.subnet(task.netuid).weights
            submit = weights.commit if task.commit_reveal else weights.set
            return await submit(dict.fromkeys(task.uids, 1.0), version_key=task.version_key)

    return asyncio.run(send())


def _substrate_interface(task: Task) -> object:
    library, wallet = import_module("substrateinterface"), import_module("mycelium_hook.wallet")
    hotkey = library.Keypair(ss58_address=wallet.ADDRESS, crypto_type=wallet.CRYPTO_TYPE)
    return _compose_and_submit(task, library.SubstrateInterface(task.url), hotkey)


def _async_substrate_interface(task: Task) -> object:
    substrate = import_module("async_substrate_interface").SubstrateInterface(task.url, ss58_format=42)
    return _compose_and_submit(task, substrate, _wallet().hotkey)


def _compose_and_submit(task: Task, substrate: Any, hotkey: Any) -> object:
    arguments: dict[str, object]
    if task.commit_reveal:
        # These libraries do not encrypt, and the chain accepts any bytes.
        newest = substrate.query("Drand", "LastStoredRound").value
        name = "commit_timelocked_weights"
        arguments = {"commit": bytes(300), "reveal_round": newest + 1, "commit_reveal_version": 4}
    else:
        name = "set_weights"
        arguments = {"dests": task.uids, "weights": [65535] * len(task.uids), "version_key": task.version_key}
    call = substrate.compose_call("SubtensorModule", name, {"netuid": task.netuid, **arguments})
    return substrate.submit_extrinsic(substrate.create_signed_extrinsic(call=call, keypair=hotkey))


# A library comes before those that it installs.
_LIBRARIES: dict[str, Callable[[Task], object]] = {
    "turbobt": _turbobt,
    "bittensor": _bittensor,
    "async_substrate_interface": _async_substrate_interface,
    "substrateinterface": _substrate_interface,
}


def _set_weights(task: Task) -> str:
    """Return cause and fix, for the case that the doctor has got no call."""
    hook = sys.modules.get("mycelium_hook")
    if hook is None:
        return "the hook is not loaded: start Python without -E, -I and -S, and keep its PYTHONPATH"
    if task.socket != import_module("mycelium_hook.wallet").SOCKET:
        return "the hook already uses another socket: remove the import of the library from `sitecustomize`"
    name = next(filter(find_spec, _LIBRARIES), None)
    if name is None:
        return f"none of {', '.join(_LIBRARIES)} is installed: pass your validator's Python interpreter with --python"
    try:
        result = _LIBRARIES[name](task)
    except hook.HookError as error:
        return str(error)
    except Exception as error:  # noqa: BLE001 - the report shows it
        result = repr(error)
    return f"{result!s:.500}: install a tested release of {name}, upgrade Mycelium, or use the wallet mode `Mounted`"


def _main() -> None:
    task = Task(**json.loads(sys.argv[1]))
    # The doctor cannot end a process in another container.
    signal.alarm(task.deadline_s)
    try:
        directory = tempfile.TemporaryDirectory()
    except OSError:
        # A container with a read-only root file system.
        directory = tempfile.TemporaryDirectory(dir=Path.home() / ".bittensor")
    with directory as home:
        _isolate(task, home)
        problem = " ".join(_set_weights(task).split())
    os.write(2, f"\n{problem}\n".encode(errors="replace"))
    # Threads of the libraries would keep the process alive.
    os._exit(0)


if __name__ == "__main__":
    _main()
