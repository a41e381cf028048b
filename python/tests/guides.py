"""Runs the tables in `docs/from-fiber-or-sdk.md`. Each cell contains statements, and the columns do the same.

`guides.py bittensor-11` runs the column of the SDK. `.ci/test` calls it in the environment of that SDK. pytest
runs the column of Mycelium.
"""

import json
import os
import sys
import tempfile
from pathlib import Path
from typing import Any

from mycelium_devchain import ACCOUNTS, Devchain
from snippets import DEVCHAIN, OTHER, blocks, statements

ALICE_SEED = "0xe5be9a5092b81bca64be81d212e7f2f9eba183bb7a90954f7b76361f6edb5c0a"


def run(guide: str, column: str, package: str = "") -> dict[int, dict[int, int]]:
    """Run a column on a new chain, and return the weights. `package` replaces the name `fiber`."""
    names: dict[str, object] = {}
    with Devchain(hyperparameters={"tempo": 10}) as chain:
        # The first epoch gives the validators their permits.
        chain.make_blocks(101)
        for code in statements(guide, column):
            exec(code.replace("ws://127.0.0.1:9944", chain.url).replace("fiber", package or "fiber"), names)  # noqa: S102
        return chain.weights()


def create_wallet(home: Path) -> None:
    """Create the wallet of the guides in a home directory."""
    wallet = home / ".bittensor/wallets/my-wallet"
    (wallet / "hotkeys").mkdir(parents=True)
    address = ACCOUNTS["//Alice"]
    (wallet / "hotkeys/my-hotkey").write_text(json.dumps({"secretSeed": ALICE_SEED, "ss58Address": address}))
    (wallet / "coldkeypub.txt").write_text(json.dumps({"ss58Address": address}))


def run_example_of_the_fixture() -> None:
    """Run the tests in the README of the chain, which use the SDK."""
    names: dict[str, Any] = {}
    with Devchain() as chain:
        for block in blocks(DEVCHAIN)[:2]:
            exec(block.replace("ws://127.0.0.1:9944", chain.url), names)  # noqa: S102
        names["test_validator_has_a_permit"](chain)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder:
        # The SDK reads this variable when it loads.
        os.environ["HOME"] = folder
        create_wallet(Path(folder))
        assert run(sys.argv[1], OTHER) == {0: {2: 65535, 3: 28086}}
        if sys.argv[1] == "bittensor-10":
            run_example_of_the_fixture()
        print("1 passed in 0.00s")
