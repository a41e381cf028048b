"""Fixtures that start a development chain and sidecars, each on free ports and with its own directory."""

import json
import os
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from mycelium.encrypted.miner.core.configuration import factory_config as encrypted_factory_config
from mycelium.miner.core.configuration import factory_config
from mycelium_devchain import plugin
from peers import MINERS_SEED, VALIDATOR, node
from processes import Devchain, SidecarProcess, network_config, until, write_hotkey, write_wallet


def pytest_configure(config: pytest.Config) -> None:
    """Load the fixture `devchain` also from the sources, which have no entry point."""
    if not config.pluginmanager.is_registered(plugin):
        config.pluginmanager.register(plugin, "mycelium_devchain")


@pytest.fixture(scope="session")
def chain(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Devchain]:
    """A chain that runs during all tests."""
    with Devchain(tmp_path_factory.mktemp("chain")) as chain:
        # Any test can be the first of its worker, and some compare the latest block with the genesis block.
        until("the first block", lambda: chain.block or None)
        yield chain


@pytest.fixture(scope="session")
def socket(chain: Devchain, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """The socket of a sidecar that follows the chain during all tests."""
    with SidecarProcess(tmp_path_factory.mktemp("sidecar"), network_config(chain.url)) as sidecar:
        sidecar.wait_for_signer()
        yield sidecar.socket


@pytest.fixture(autouse=True)
def outside_pod(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """Run tests outside a pod and without wallets, unless they use one of the next fixtures."""
    monkeypatch.delenv("MYCELIUM_SOCKET", raising=False)
    monkeypatch.setenv("BT_WALLET_PATH", str(tmp_path / "wallets"))
    # Miners remember nonces here, and recorded requests have the same ones in each run.
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(tmp_path / "run"))


@pytest.fixture
def in_pod(socket: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Run the test in the pod of the sidecar that follows the chain."""
    monkeypatch.setenv("MYCELIUM_SOCKET", os.fspath(socket))
    return socket


@pytest.fixture(params=["wallet", "pod"])
def both(request: pytest.FixtureRequest, tmp_path: Path) -> str:
    """Run the test twice: with the wallet of //Alice, and in the pod of her validator, which has no key."""
    if request.param == "pod":
        request.getfixturevalue("in_pod")
    else:
        write_wallet(tmp_path / "wallets")
    return str(request.param)


@pytest.fixture
def sidecar_for(tmp_path: Path) -> Iterator[Callable[[str], SidecarProcess]]:
    """Start separate sidecars for one test, each for a chain endpoint."""
    started: list[SidecarProcess] = []

    def start(url: str) -> SidecarProcess:
        sidecar = SidecarProcess(tmp_path, network_config(url))
        started.append(sidecar)
        sidecar.start()
        return sidecar

    yield start
    for sidecar in started:
        sidecar.stop()


@pytest.fixture(scope="session")
def socket_of_miner(chain: Devchain, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """The socket of a sidecar that signs for a miner."""
    with SidecarProcess(tmp_path_factory.mktemp("miner"), network_config(chain.url), hotkey=MINERS_SEED) as sidecar:
        sidecar.wait_for_signer()
        yield sidecar.socket


@pytest.fixture(params=["wallet", "pod"])
def environment(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Set the variables of a miner that reads its nodes from a file. The miner has a wallet, or runs in a pod."""
    monkeypatch.chdir(tmp_path)
    if request.param == "pod":
        monkeypatch.setenv("MYCELIUM_SOCKET", str(request.getfixturevalue("socket_of_miner")))
    else:
        write_hotkey(tmp_path / "w/hotkeys/h", MINERS_SEED)
    (tmp_path / "nodes.json").write_text(
        json.dumps({VALIDATOR.ss58_address: node(VALIDATOR.ss58_address).model_dump()})
    )
    for name, value in {
        "BT_WALLET_PATH": str(tmp_path),
        "WALLET_NAME": "w",
        "HOTKEY_NAME": "h",
        "NETUID": "7",
        "REFRESH_NODES": "false",
        "MIN_STAKE_THRESHOLD": "5",
    }.items():
        monkeypatch.setenv(name, value)
    factory_config.cache_clear()
    encrypted_factory_config.cache_clear()
    yield
    factory_config.cache_clear()
    encrypted_factory_config.cache_clear()
