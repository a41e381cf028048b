"""Gives the sidecar's hotkey to a program that reads a wallet that does not exist.

Only one name gets it: a program with two wallets must not use one key for both. The sidecar chooses the first name
from which any process reads a key. No file is written, so the program can still create that wallet.
"""

from __future__ import annotations

import functools
import os
from pathlib import Path
from typing import Any

from mycelium_hook import reports, sidecar, wallet

# Members of `Keyfile` that read the key, and those that only check the file.
_READS = ("data", "get_keypair", "keypair")
_CHECKS = ("exists_on_device", "is_encrypted", "is_readable")


def patch_wallet(wallet_class: Any) -> None:
    """Wrap the members that read keys in the `Wallet` of bittensor-wallet or bittensor 11."""
    if wallet.IS_STRICT:
        return
    public = wallet_class(wallet.PUBLIC_WALLET.name, "default", str(wallet.PUBLIC_WALLET.parent))
    for key in ("hotkey", "hotkeypub", "coldkeypub"):
        # Older releases have no `hotkeypub`.
        if hasattr(wallet_class, key):
            read, file = getattr(wallet_class, key).__get__, getattr(wallet_class, f"{key}_file").__get__
            setattr(wallet_class, key, property(_read_with_fallback(read, key, public)))
            setattr(wallet_class, f"{key}_file", property(_file_with_fallback(file, key, public)))
        for method in (f"get_{key}", f"unlock_{key}"):
            if read := getattr(wallet_class, method, None):
                setattr(wallet_class, method, functools.wraps(read)(_read_with_fallback(read, key, public)))


def patch_fiber(module: Any) -> None:
    """Wrap the functions of `fiber.chain.chain_utils` that load keys. An absolute name replaces Fiber's directory."""
    if wallet.IS_STRICT:
        return
    # A subnet's own copy of Fiber can lack some of these functions.
    load_hotkey: Any = getattr(module, "load_hotkey_keypair", None)
    load_coldkey: Any = getattr(module, "load_coldkeypub_keypair", None)

    def load_hotkey_keypair(wallet_name: str, hotkey_name: str) -> Any:
        path = module.get_hotkey_file_path(wallet_name, hotkey_name)
        if _is_missing(path) and _claim(f"{wallet_name}/{hotkey_name}"):
            return load_hotkey(str(wallet.PUBLIC_WALLET), "default")
        return load_hotkey(wallet_name, hotkey_name)

    def load_coldkeypub_keypair(wallet_name: str) -> Any:
        path = module.get_coldkeypub_file_path(wallet_name)
        if _is_missing(path) and _is_missing(path.with_name("hotkeys")) and _claim(wallet_name):
            return load_coldkey(str(wallet.PUBLIC_WALLET))
        return load_coldkey(wallet_name)

    if load_hotkey and hasattr(module, "get_hotkey_file_path"):
        module.load_hotkey_keypair = load_hotkey_keypair
    if load_coldkey and hasattr(module, "get_coldkeypub_file_path"):
        module.load_coldkeypub_keypair = load_coldkeypub_keypair


def _read_with_fallback(read: Any, key: str, public: Any) -> Any:
    def read_key(self: Any, *args: Any, **kwargs: Any) -> Any:
        try:
            # A wallet can have a key in memory, without a file.
            return read(self, *args, **kwargs)
        except Exception:
            name = _missing_name(self, key)
            if name is None or not _claim(name):
                raise
        return read(public, *args, **kwargs)

    return read_key


def _file_with_fallback(file: Any, key: str, public: Any) -> Any:
    def get_file(self: Any) -> Any:
        name = _missing_name(self, key)
        return file(self) if name is None else _MissingKeyfile(name, file(self), file(public))

    return get_file


class _MissingKeyfile:
    """A `Keyfile` that reads the public wallet, until the program writes its own file."""

    def __init__(self, name: str, own: Any, public: Any) -> None:
        self._name = name
        self._own = own
        self._public = public

    def __getattr__(self, member: str) -> Any:
        if member.startswith("_"):
            raise AttributeError(member)
        if member in _READS + _CHECKS and _is_missing(Path(self._own.path)):
            is_served = _claim if member in _READS else _is_available
            if is_served(self._name):
                return getattr(self._public, member)
        return getattr(self._own, member)

    def __repr__(self) -> str:
        return repr(self._own)


def _missing_name(found: Any, key: str) -> str | None:
    """Return the name that a `Wallet` must claim for a key, or `None` if it has that key or a hotkey of its own."""
    directory = Path(found.path, found.name).expanduser()
    hotkey = directory / "hotkeys" / found.hotkey_str
    if not _is_missing(hotkey) or not _is_missing(Path(f"{hotkey}pub.txt")):
        return None
    if key == "coldkeypub":
        # A program that reads only the coldkey often names no hotkey.
        return found.name if _is_missing(directory / "coldkeypub.txt") else None
    return f"{found.name}/{found.hotkey_str}"


def _is_missing(path: Path) -> bool:
    """A file that the program may not read is not missing."""
    try:
        os.lstat(path)
    except OSError as error:
        return isinstance(error, FileNotFoundError)
    return False


@functools.cache
def _claim(name: str) -> bool:
    """Whether `WALLET/HOTKEY` or `WALLET` gets the fallback. The result is final, so a process reports it once."""
    chosen = sidecar.claim_fallback(name)
    if chosen is None:
        return False
    if not _is_same_wallet(name, chosen):
        reports.refusal(
            f"SecondWallet: the wallet `{name}` does not exist, and `{chosen}` already falls back to the hotkey: "
            "set the wallet name to the one that the subnet's code signs with, and mount the files of the other wallets"
        )
        return False
    return True


def _is_available(name: str) -> bool:
    chosen = sidecar.fallback()
    return chosen is None or _is_same_wallet(name, chosen)


def _is_same_wallet(one: str, other: str) -> bool:
    return one == other or one.startswith(f"{other}/") or other.startswith(f"{one}/")
