"""The pytest fixtures `devchain` and `subnet`. pytest finds this module by itself."""

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

import pytest

from mycelium_devchain import Devchain

if TYPE_CHECKING:
    from mycelium_devchain.subnet import Subnet


@pytest.fixture(scope="session")
def devchain_options() -> dict[str, Any]:
    """Arguments of `Devchain` for the fixture `devchain`. Define a fixture with this name to change them."""
    return {}


@pytest.fixture(scope="session")
def _devchain_process(devchain_options: dict[str, Any]) -> Iterator[Devchain]:
    with Devchain(**devchain_options) as chain:
        yield chain


@pytest.fixture
def _local_chain(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make the `mycelium` package encrypt weight commits for the development chain's beacon."""
    monkeypatch.setenv("MYCELIUM_LOCAL_CHAIN", "1")


@pytest.fixture
def devchain(_devchain_process: Devchain, _local_chain: None) -> Devchain:
    """A Bittensor chain. Each test starts with the same state, and each process of pytest-xdist has its own chain."""
    _devchain_process.reset()
    return _devchain_process


@pytest.fixture
def subnet_options() -> dict[str, Any]:
    """Arguments of `Subnet` for the fixture `subnet`. Override or parametrize this fixture to change them."""
    return {}


@pytest.fixture
def subnet(subnet_options: dict[str, Any], _local_chain: None) -> "Iterator[Subnet]":
    """A new chain with three validators and two miners, each with a real sidecar."""
    # The `devchain` fixture also works without the `mycelium` package.
    from mycelium_devchain.subnet import Subnet  # noqa: PLC0415

    with Subnet(**subnet_options) as started:
        yield started
        # pytest shows this output if the test has failed.
        print(started.recent_logs())
