"""Loads wallets in the way of Fiber 2.5, which no package registry has."""

import json
from pathlib import Path

from substrateinterface import Keypair


def get_hotkey_file_path(wallet_name: str, hotkey_name: str) -> Path:
    """Always under the home directory."""
    return Path.home().joinpath(".bittensor", "wallets", wallet_name, "hotkeys", hotkey_name)


def get_coldkeypub_file_path(wallet_name: str) -> Path:
    """Always under the home directory."""
    return Path.home().joinpath(".bittensor", "wallets", wallet_name, "coldkeypub.txt")


def load_hotkey_keypair(wallet_name: str, hotkey_name: str) -> Keypair:
    """Uses only the seed of the file."""
    content = json.loads(get_hotkey_file_path(wallet_name, hotkey_name).read_text())
    return Keypair.create_from_seed(content["secretSeed"])


def load_coldkeypub_keypair(wallet_name: str) -> Keypair:
    """Uses only the address of the file."""
    return Keypair(json.loads(get_coldkeypub_file_path(wallet_name).read_text())["ss58Address"])
