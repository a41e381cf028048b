"""The record of one idempotency key, which is valid only as long as the chain has its blocks.

A development chain keeps its genesis hash after a reset, so this hash does not identify a history. Each key has its own
directory, so that no call waits for the record of another one, or sends its extrinsic again. The directory contains the
journal of the native submitter, and the file `request` with the scores as the caller gave them.
"""

import json
import os
import shutil
import time
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import asdict
from hashlib import sha256
from pathlib import Path
from typing import Any

from mycelium._scores import Resolved
from mycelium.connection import SubstrateInterface
from mycelium.errors import ArgumentError, ChainConnectionError, MyceliumError

_VERSION = 1

# Seconds for which a record is kept, and the maximum number of records of an account, as in the sidecar.
_KEEP = 48 * 3600
_KEEP_MAX = 1024


class WeightsRecord:
    """The files of one key. The caller must have the turn of the account."""

    def __init__(self, account_folder: Path, key: str) -> None:
        _prune(account_folder)
        # The submitter derives the name of its file in the same way.
        name = sha256(key.encode(errors="replace")).hexdigest()[:32]
        self.key = key
        self.folder = account_folder / name
        self.folder.mkdir(exist_ok=True)
        entry = self.folder / f"{name}.json"
        # Earlier versions had one journal for all keys.
        with suppress(FileNotFoundError):
            (account_folder / entry.name).rename(entry)
        self._entry = _read(entry)
        self._request = _read(self.folder / "request")
        if self._request.get("version", _VERSION) > _VERSION:
            raise MyceliumError(f"a newer version has written `{self.folder / 'request'}`: upgrade this package")
        self.has_lost_block = False
        """Whether a reorganisation has replaced the block in the record."""

    @property
    def is_used(self) -> bool:
        """Whether the chain has the weights of this key, or can get them."""
        return _is_used(self._entry)

    def compare_with(self, substrate: SubstrateInterface) -> None:
        """Delete the record if it belongs to another history of the chain."""
        if not self.is_used:
            return
        receipt, anchor = self._entry.get("receipt"), self._request.get("anchor")
        if receipt is not None and receipt["finalized"]:
            anchor = receipt["block"], receipt["block_hash"]
        if anchor is not None and (found := _block_hash(substrate, anchor[0])) != anchor[1]:
            # A node without peers is the whole chain. Any other node may be behind.
            if found is None and _has_peers(substrate):
                raise ChainConnectionError(
                    f"the subtensor node has no block {anchor[0]}, which the record of idempotency key `{self.key}` "
                    "names: try again when the node has caught up, or use a new key if the chain was reset"
                )
            shutil.rmtree(self.folder)
            self.folder.mkdir()
            self._entry, self._request = {}, {}
        elif receipt is not None and not receipt["finalized"]:
            self.has_lost_block = _block_hash(substrate, receipt["block"]) != receipt["block_hash"]

    def resolved(self, scores: Mapping[int | str, float], validator: str) -> Resolved | None:
        """Return the neurons that an earlier call has found for the same scores."""
        if not (self.is_used and self._request):
            return None
        if self._request["validator"] != validator:
            raise ArgumentError(
                f"idempotency key `{self.key}` was already used for another request: use a new key for each request"
            )
        return Resolved(**self._request["resolved"]) if dict(self._request["scores"]) == scores else None

    @property
    def has_uids(self) -> bool:
        """Whether the journal has a request by UID, as all requests of earlier versions are."""
        return self.is_used and not self._entry.get("request", {}).get("hotkeys")

    def begin(
        self, substrate: SubstrateInterface, scores: Mapping[int | str, float], validator: str, resolved: Resolved
    ) -> None:
        """Store a new request with the last final block."""
        request = {
            "version": _VERSION,
            "anchor": substrate._client.head(finalized=True),
            "validator": validator,
            "scores": list(scores.items()),
            "resolved": asdict(resolved),
        }
        new = self.folder / "request.new"
        with new.open("w") as file:
            file.write(json.dumps(request))
            file.flush()
            os.fsync(file.fileno())
        new.replace(self.folder / "request")


def _read(path: Path) -> dict[str, Any]:
    try:
        content = json.loads(path.read_bytes())
    except FileNotFoundError:
        return {}
    except ValueError:
        content = None
    if not isinstance(content, dict):
        raise MyceliumError(f"record `{path}` is damaged: check the chain for its weights, then move the file away")
    return content


def _is_used(entry: Mapping[str, Any]) -> bool:
    return entry.get("state") not in (None, "failed")


def _block_hash(substrate: SubstrateInterface, block: int) -> str | None:
    found: str | None = substrate.rpc_request("chain_getBlockHash", [block])["result"]
    return found


def _has_peers(substrate: SubstrateInterface) -> bool:
    health = substrate.rpc_request("system_health")["result"]
    return bool(health["peers"] or health["shouldHavePeers"])


def _prune(account_folder: Path) -> None:
    records = [(path.stat().st_mtime, path) for path in account_folder.iterdir() if path.name != "lock"]
    oldest = time.time() - _KEEP
    for position, (changed, path) in enumerate(sorted(records, reverse=True)):
        # Each call removes what a refused one has left, so that a series of them displaces no result.
        is_void = False
        if position == 0 and path.is_dir():
            with suppress(MyceliumError):
                is_void = not _is_used(_read(path / f"{path.name}.json"))
        if is_void or position >= _KEEP_MAX or changed < oldest:
            (shutil.rmtree if path.is_dir() else os.remove)(path)
