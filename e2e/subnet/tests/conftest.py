"""Gives each test its own chain and directory."""

import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from world import Node, World


@pytest.fixture
def make_world(request: pytest.FixtureRequest) -> Iterator[Callable[..., World]]:
    """Start a world with the arguments of `World`. A failed test shows the end of each log."""
    worlds: list[World] = []
    # Bittensor 9 cannot encode the public chain's type NetUid in runtime calls, also without the hook.
    netuid_type = "u16" if "bittensor-9" in request.node.name else "newtype"
    # The directories of pytest are too long for the path of a socket.
    with tempfile.TemporaryDirectory() as directory:

        def make(**options: Any) -> World:
            worlds.append(World(Path(directory), netuid_type=netuid_type, **options))
            return worlds[-1]

        yield make
        for world in worlds:
            world.close()
        for log in sorted(Path(directory).glob("*.log")):
            print(f"---- {log.name}\n{log.read_text()[-3000:]}")


@pytest.fixture
def world(make_world: Callable[..., World]) -> World:
    """A chain without commit-reveal, with sr25519 hotkeys."""
    return make_world()


@pytest.fixture
def validator(world: World) -> Node:
    """The sidecar of the validator."""
    return world.node(world.validator)
