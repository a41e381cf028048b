"""Reads and writes the key files of Bittensor wallets."""

import json
import os
from pathlib import Path

from mycelium import _arguments
from mycelium._native import SecretKey
from mycelium._pod import socket_of_pod
from mycelium.errors import WalletError
from mycelium.keypair import Keypair, KeypairType

# Folder with the wallets, as in the Bittensor SDK.
_WALLET_PATH_VARIABLE = "BT_WALLET_PATH"


def get_hotkey_file_path(wallet_name: str, hotkey_name: str) -> Path:
    """Path of a hotkey file. The variable `BT_WALLET_PATH` replaces the folder `~/.bittensor/wallets`."""
    return _wallet_path(wallet_name) / "hotkeys" / _file_name("hotkey_name", hotkey_name)


def get_coldkeypub_file_path(wallet_name: str) -> Path:
    """Path of the public part of a coldkey."""
    return _wallet_path(wallet_name) / "coldkeypub.txt"


def load_coldkeypub_keypair(wallet_name: str) -> Keypair:
    """Read the public part of a coldkey. The keypair cannot sign. Raises `WalletError`, which is a `ValueError`.

    In a pod without the file, this is the coldkey of the pod's neuron.
    """
    path = get_coldkeypub_file_path(wallet_name)
    socket = socket_of_pod()
    if socket is not None and not path.exists():
        from mycelium.sidecar import Sidecar  # noqa: PLC0415

        neuron = Sidecar(socket).status().neuron
        if neuron is not None:
            return Keypair(ss58_address=neuron.coldkey)
    try:
        return Keypair(ss58_address=json.loads(path.read_bytes())["ss58Address"])
    except (OSError, ValueError, KeyError, TypeError) as error:
        cause = f"the file has no {error}" if isinstance(error, KeyError) else error
        raise WalletError(
            f"Failed to load keypair: key file `{path}` cannot be used ({cause}): check the name of the wallet",
            path=str(path),
        ) from error


def load_hotkey_keypair(wallet_name: str, hotkey_name: str, password: str | None = None) -> Keypair:
    """Read a hotkey from the file of any Bittensor wallet: sr25519 or ed25519, plain or encrypted.

    An encrypted file needs a `password`, or the variable in which the Bittensor wallet stores it (`BT_PW_...`). In a
    pod without the file, or with a public file of its hotkey, the sidecar signs for the returned keypair. Raises
    `WalletError`, which is a `ValueError`.
    """
    path = get_hotkey_file_path(wallet_name, hotkey_name)
    if password is not None:
        _arguments.text("password", password)
    socket = socket_of_pod()
    if socket is not None and ((address := _public_address(path)) or not path.exists()):
        from mycelium._pod_keypair import PodKeypair  # noqa: PLC0415

        keypair = PodKeypair(socket)
        if address not in (None, keypair.ss58_address):
            raise WalletError(
                f"Failed to load keypair: key file `{path}` has no secret for {address}, and the sidecar signs only "
                f"for {keypair.ss58_address}: check the names of the wallet and the hotkey",
                path=str(path),
            )
        return keypair
    try:
        return Keypair._of(SecretKey.from_file(path, password))
    except WalletError as error:
        raise WalletError(f"Failed to load keypair: {error}", path=str(path)) from error


def write_hotkey_file(keypair: Keypair, path: str | os.PathLike[str]) -> None:
    """Write an unencrypted hotkey file that only your user can read, for example for a test.

    The sidecar and `load_hotkey_keypair` accept the file. Raises `WalletError` if the file already exists.
    """
    if keypair.private_key is None or keypair.crypto_type not in (KeypairType.SR25519, KeypairType.ED25519):
        raise WalletError(f"keypair: {keypair.ss58_address} has no sr25519 or ed25519 secret: use a key that has one")
    content = {
        "ss58Address": keypair.ss58_address,
        "privateKey": f"0x{keypair.private_key.hex()}",
        "cryptoType": int(keypair.crypto_type),
    }
    try:
        Path(path).parent.mkdir(parents=True, exist_ok=True)
        with os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "w") as file:
            json.dump(content, file)
    except OSError as error:
        message = f"path: cannot create `{path}` ({error.strerror}): choose a new file in a writable directory"
        raise WalletError(message, path=os.fspath(path)) from error


def _public_address(path: Path) -> str | None:
    """Return the address in a key file that has no secret."""
    try:
        content = json.loads(path.read_bytes())
        has_secret = any(content.get(name) for name in ("secretSeed", "secretPhrase", "privateKey"))
        return None if has_secret else str(content["ss58Address"])
    except (OSError, ValueError, KeyError, AttributeError):
        # Encrypted and damaged files are for the loader of secrets.
        return None


def _wallet_path(wallet_name: str) -> Path:
    folder = os.environ.get(_WALLET_PATH_VARIABLE)
    wallets = Path(folder).expanduser() if folder else Path.home() / ".bittensor" / "wallets"
    return wallets / _file_name("wallet_name", wallet_name)


def _file_name(argument: str, name: str) -> str:
    if _arguments.text(argument, name) in (".", "..") or "/" in name or "\0" in name:
        raise WalletError(f"{argument}: `{name}` is not a file name: use the name of the key, not its path")
    return name


_arguments.check_functions(__name__)
