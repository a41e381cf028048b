"""Makes the libraries find the wallet under BT_WALLET_PATH, where they would read only `~/.bittensor/wallets`.

`mycelium-sidecar exec` needs this, because it leaves the user's wallets alone. In a pod, both are the same directory.
"""

from __future__ import annotations

import contextlib
import functools
import json
import os
from pathlib import Path
from typing import Any

from mycelium_hook import reports, wallet


def patch_bittensor_wallet(module: Any) -> None:
    """Replace `Wallet` with a subclass, because Python cannot wrap the constructor of a Rust class."""
    if _other_wallets() is None:
        return
    native = module.Wallet

    class WalletType(type):
        def __instancecheck__(cls, instance: object) -> bool:
            # Methods such as `create` return the native class.
            return isinstance(instance, native) if cls is Wallet else super().__instancecheck__(instance)

    class Wallet(native, metaclass=WalletType):  # type: ignore[misc, valid-type]
        def __new__(cls, *args: Any, **kwargs: Any) -> Any:
            found = native.__new__(cls, *args, **kwargs)
            path = _new_path(found)
            return found if path is None else native.__new__(cls, found.name, found.hotkey_str, path)

    module.Wallet = module.wallet.Wallet = module.bittensor_wallet.Wallet = Wallet


def patch_bittensor_11(module: Any) -> None:
    """Wrap the constructor of `Wallet`."""
    initialize = module.Wallet.__init__

    @functools.wraps(initialize)
    def initialize_moved(self: Any, *args: Any, **kwargs: Any) -> None:
        initialize(self, *args, **kwargs)
        if (path := _new_path(self)) is not None:
            initialize(self, self.name, self.hotkey_str, path)

    module.Wallet.__init__ = initialize_moved


def patch_fiber(module: Any) -> None:
    """Wrap the functions of `fiber.chain.chain_utils` that find and load keys."""
    hotkey_path, coldkey_path = module.get_hotkey_file_path, module.get_coldkeypub_file_path
    load = module.load_hotkey_keypair

    def load_hotkey_keypair(wallet_name: str, hotkey_name: str) -> Any:
        keypair = load(wallet_name, hotkey_name)
        # Each file without a seed gives the sidecar's hotkey, because `create_from_seed` does not get the address.
        path = module.get_hotkey_file_path(wallet_name, hotkey_name)
        if wallet.is_hotkey(keypair) and json.loads(path.read_text()).get("ss58Address") != wallet.ADDRESS:
            text = f"OtherHotkey: `{path}` has no seed, and the sidecar signs only for {wallet.ADDRESS}: use its wallet"
            reports.refusal(text)
            raise ValueError(text)
        return keypair

    module.get_hotkey_file_path = lambda *args, **kwargs: _moved(hotkey_path(*args, **kwargs))
    module.get_coldkeypub_file_path = lambda *args, **kwargs: _moved(coldkey_path(*args, **kwargs))
    module.load_hotkey_keypair = load_hotkey_keypair


def _new_path(found: Any) -> str | None:
    """Return BT_WALLET_PATH if a `Wallet` of an SDK has the default path, and its hotkey is under BT_WALLET_PATH."""
    file = Path(found.path, found.name, "hotkeys", found.hotkey_str).expanduser()
    return None if _moved(file) == file else str(_other_wallets())


def _moved(path: Path) -> Path:
    """Return the same path under BT_WALLET_PATH if it exists there, and otherwise the path itself."""
    wallets = _other_wallets()
    if wallets is None or not path.is_relative_to(_default_wallets()):
        return path
    moved = wallets / path.relative_to(_default_wallets())
    return moved if moved.exists() else path


def _other_wallets() -> Path | None:
    """Return BT_WALLET_PATH, unless it is the default directory."""
    if not os.environ.get("BT_WALLET_PATH"):
        return None
    wallets = Path(os.environ["BT_WALLET_PATH"]).expanduser()
    with contextlib.suppress(OSError):
        if wallets.samefile(_default_wallets()):
            return None
    return wallets


def _default_wallets() -> Path:
    return Path.home() / ".bittensor/wallets"
