"""Saves a score table in a file or in the store.

Both contain one JSON object: `format`, `version`, `scores` by hotkey, and `sha256`. The hash covers the values and not
their text, so a tool may indent the object or change its line ends.
"""

import contextlib
import hashlib
import json
import os
import shutil
import uuid
from collections.abc import Mapping
from pathlib import Path

from mycelium import _arguments
from mycelium.errors import ArgumentError, ScoresError
from mycelium.locks import Lock
from mycelium.store import Get, Store

_FORMAT = "mycelium-scores"
_VERSION = 1


class _File:
    def __init__(self, path: Path) -> None:
        self._path = path

    def __str__(self) -> str:
        return f"the file `{self._path}`"

    def read(self) -> bytes | None:
        try:
            return self._path.read_bytes()
        except OSError as error:
            # A missing directory may be a volume that is not mounted, so it does not count as an empty table.
            if isinstance(error, FileNotFoundError) and self._path.parent.is_dir():
                return None
            message = f"cannot read {self} ({error.strerror}): check the path, and create its directory"
            raise ScoresError(message, reason="io") from error

    def write(self, content: bytes) -> None:
        new = self._path.with_name(f".{self._path.name}.{uuid.uuid4().hex}")
        try:
            with new.open("xb") as file:
                with contextlib.suppress(OSError):
                    shutil.copymode(self._path, new)
                file.write(content)
                file.flush()
                # The content must be on the disk before its name, and the name before this call returns.
                os.fsync(file.fileno())
            new.replace(self._path)
            folder = os.open(self._path.parent, os.O_RDONLY)
            try:
                os.fsync(folder)
            finally:
                os.close(folder)
        except OSError as error:
            message = f"cannot write {self} ({error.strerror}): check its directory's free space and permissions"
            raise ScoresError(message, reason="io") from error
        finally:
            with contextlib.suppress(OSError):
                new.unlink()


class _StoreKey:
    def __init__(self, store: Store | Lock, key: str) -> None:
        self._store = store
        self._key = key

    def __str__(self) -> str:
        return f"the store key `{self._key}`"

    def read(self) -> bytes | None:
        (entries,) = self._store.transaction(then=[Get(self._key)]).entries
        return entries[0].value if entries else None

    def write(self, content: bytes) -> None:
        self._store.put(self._key, content)


Storage = _File | _StoreKey


def select(path: str | os.PathLike[str] | None, store: Store | Lock | None, key: str | None) -> Storage | None:
    """Check the arguments that say where a table is saved."""
    if path is not None:
        if store is not None or key is not None:
            raise ArgumentError(f"path: `{path}` is a second place for the table: use `path`, or `store` and `key`")
        if not isinstance(path, (str, os.PathLike)) or not path:
            raise ArgumentError(f"path: `{path!r}` is not a path: name a file, or use `store=` and `key=`")
        # The program may change its directory, and a link must stay a link.
        return _File(Path(os.path.realpath(Path(path).expanduser())))
    if store is None and key is None:
        return None
    if not isinstance(store, Store | Lock):
        raise ArgumentError(
            f"store: `{store!r}` is not a store: use `mycelium.store.Store()`, a `Leader` or a `Lock`. With "
            "`mycelium.aio`, pass the object's attribute `blocking`"
        )
    return _StoreKey(store, _arguments.text("key", key))  # type: ignore[arg-type]


def load(storage: Storage) -> dict[str, float]:
    """Return the saved scores."""
    content = storage.read()
    if content is None:
        return {}
    try:
        saved = json.loads(content)
        if saved["format"] != _FORMAT or saved["version"] < 1:
            raise ValueError("it has another format")
        if saved["version"] > _VERSION:
            raise ScoresError(
                f"{storage} has version {saved['version']} of the format, and this package reads up to {_VERSION}: "
                "upgrade the package",
                reason="newer_version",
            )
        scores = {hotkey: float(score) for hotkey, score in saved["scores"].items()}
        if saved["sha256"] != _digest(scores):
            raise ValueError("the scores do not match their hash")
    except (ValueError, KeyError, TypeError, AttributeError, OverflowError, RecursionError) as error:
        cause = f"the field {error} is missing" if isinstance(error, KeyError) else error
        raise ScoresError(
            f"{storage} is damaged or is not a score table ({cause}): restore a copy, or move it away to start with "
            "no scores",
            reason="damaged",
        ) from error
    return scores


def save(storage: Storage, scores: Mapping[str, float]) -> None:
    """Replace the saved scores."""
    # A newer program, or a person, may have written there since the start.
    load(storage)
    saved = {"format": _FORMAT, "version": _VERSION, "scores": scores, "sha256": _digest(scores)}
    storage.write(json.dumps(saved, indent=1).encode() + b"\n")


def _digest(scores: Mapping[str, float]) -> str:
    return hashlib.sha256(json.dumps(scores, sort_keys=True).encode()).hexdigest()
