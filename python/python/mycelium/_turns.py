"""Lets the calls of one account take turns, in all threads and processes that share a state directory."""

import logging
import os
import stat
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING

from mycelium.errors import ArgumentError, MyceliumError

if TYPE_CHECKING:
    from mycelium._native import _Turn
    from mycelium.connection import Call, SubstrateInterface

logger = logging.getLogger("mycelium")

STATE_VARIABLE = "MYCELIUM_STATE_DIR"

# Containers with a read-only root file system can still write here.
_SHARED_MEMORY = "/dev/shm"  # noqa: S108

# Calls that publish an address, and the storage entry with the result.
_ADDRESSES = {"serve_axon": "Axons", "serve_prometheus": "Prometheus"}


def state_folder() -> Path:
    """Return the directory for locks and records. Raises `ArgumentError` if there is none."""
    if named := os.environ.get(STATE_VARIABLE):
        with using(named):
            return _writable(Path(named))
    try:
        base = os.environ.get("XDG_STATE_HOME")
        return _writable((Path(base) if base else Path.home() / ".local" / "state") / "mycelium")
    except (OSError, RuntimeError) as error:
        cause = str(error)
    for temporary in (tempfile.gettempdir, lambda: _SHARED_MEMORY):
        with suppress(OSError):
            folder = _writable(Path(temporary()) / f"mycelium-{os.getuid()}")
            # Another user may have created it first.
            found = folder.lstat()
            if stat.S_ISDIR(found.st_mode) and found.st_uid == os.getuid():
                _warn_once(
                    f"the home directory cannot be written ({cause}), so the records of submissions are in `{folder}`: "
                    f"set {STATE_VARIABLE} to a directory that survives a restart of the machine"
                )
                return folder
    raise ArgumentError(
        f"{STATE_VARIABLE}: the environment variable is not set, and neither the home directory ({cause}) nor a "
        "temporary one can be written: set it to a writable directory"
    )


def _writable(folder: Path) -> Path:
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    tempfile.TemporaryFile(dir=folder).close()
    return folder


@cache
def _warn_once(message: str) -> None:
    logger.warning("%s", message)


@contextmanager
def using(folder: str | Path) -> Iterator[None]:
    """Turn the errors of the file system into one that names the variable."""
    try:
        yield
    except MyceliumError:
        # Errors of the connection are an `OSError` too.
        raise
    except OSError as error:
        text = f"{STATE_VARIABLE}: `{folder}` cannot be used ({error}): set it to a writable directory"
        raise ArgumentError(text) from error


@contextmanager
def turn(
    substrate: "SubstrateInterface", account: str, timeout: float | None = None
) -> "Iterator[tuple[Path, _Turn | None]]":
    """Wait for the other calls of an account. Yields its directory, and its turn unless the time has run out."""
    folder = state_folder() / substrate.genesis_hash / account
    with using(folder):
        folder.mkdir(parents=True, exist_ok=True)
        held = substrate._client.turn(os.fspath(folder / "lock"), timeout)
    try:
        yield folder, held
    finally:
        if held is not None:
            held.release()


@contextmanager
def turn_of_call(substrate: "SubstrateInterface", account: str, call: "Call") -> Iterator[int | None]:
    """Wait for the other calls of an account. Yields the block since which the chain has the call's address, if any.

    Without a turn the call goes ahead, because it needs no record, and a lost race for a nonce is a clear error.
    """
    with ExitStack() as stack:
        try:
            if stack.enter_context(turn(substrate, account))[1] is None:
                logger.warning("another call of %s has not ended in time: this one no longer waits", account)
        except ArgumentError as error:
            _warn_once(f"the calls of {account} do not wait for each other: {error}")
        yield published_in(substrate, account, call)


def published_in(substrate: "SubstrateInterface", hotkey: str, call: "Call") -> int | None:
    """Return the block in which the hotkey has published the address of a call, or `None` if the call is needed."""
    entry = _ADDRESSES.get(call.call_function) if call.call_module == "SubtensorModule" else None
    if entry is None:
        return None
    substrate._client.wait_for_empty_pool(hotkey, substrate._timeout)
    wanted = dict(call.call_args)
    shown = substrate._query("SubtensorModule", entry, [wanted.pop("netuid"), hotkey]).value
    if shown is None:
        return None
    is_same = all(str(shown.get(name)) == str(value) for name, value in wanted.items())
    return int(shown["block"]) if is_same else None
