"""Modules load on first use."""

import subprocess
import sys

import pytest

import mycelium


@pytest.mark.parametrize("first", ["mycelium", "mycelium.chain", "mycelium.encrypted.miner"])
def test_deep_modules_load_on_first_use(first: str) -> None:
    program = f"""
import sys, {first}
assert not {{"mycelium.weights", "mycelium.chain.weights", "pydantic"}} & sys.modules.keys()
assert mycelium.chain.weights.set_weights is mycelium.set_weights
assert mycelium.encrypted.miner.core.miner_constants.__name__ == "mycelium.encrypted.miner.core.miner_constants"
assert mycelium.auth.shared.__name__ == "mycelium.auth.shared"
"""
    subprocess.run([sys.executable, "-c", program], check=True)


@pytest.mark.parametrize("name", ["wieghts", "chain.weights", "", "__wrapped__"])
def test_unknown_names_are_no_attributes(name: str) -> None:
    for package in (mycelium, mycelium.chain, mycelium.auth):
        with pytest.raises(AttributeError, match=f"module '{package.__name__}' has no attribute '{name}'"):
            getattr(package, name)
