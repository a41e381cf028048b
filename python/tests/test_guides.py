"""Runs the guides for users of other libraries."""

import subprocess
from pathlib import Path

import pytest

import guides
import snippets


@pytest.mark.parametrize(
    ("guide", "column"),
    [
        ("fiber", snippets.OTHER),
        ("fiber", snippets.MYCELIUM),
        ("bittensor-11", snippets.MYCELIUM),
    ],
)
def test_statements_of_a_guide(guide: str, column: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.delenv("BT_WALLET_PATH", raising=False)
    monkeypatch.chdir(tmp_path)
    guides.create_wallet(tmp_path)
    assert guides.run(guide, column, package="mycelium") == {0: {2: 65535, 3: 28086}}


def test_command_renames_the_package(tmp_path: Path) -> None:
    code = "from fiber import constants as cst\nimport fiber.chain.signatures\n\nfiber.chain.signatures.get_hash(b'')\n"
    (tmp_path / "miner.py").write_text(code)
    (command,) = (
        line for line in (snippets.DOCS / snippets.PORTING).read_text().splitlines() if line.startswith("grep")
    )
    subprocess.run(["bash", "-euc", command], cwd=tmp_path, check=True)  # noqa: S607
    renamed = (tmp_path / "miner.py").read_text()
    assert renamed == code.replace("fiber", "mycelium")
    exec(renamed, {})  # noqa: S102
