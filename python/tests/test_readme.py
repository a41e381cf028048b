"""Runs the examples of the READMEs and of the guide: those for programs with a wallet, and those for pods."""

import json
from pathlib import Path

import pytest

from mycelium.store import Store
from processes import ALICE, ALICE_SEED, GENESIS, Devchain
from snippets import INSIDE, OUTSIDE, README, START, blocks
from stores import ValidatorStore, wait_for_store


def run(text: str, chain: Devchain) -> None:
    names: dict[str, object] = {}
    for block in blocks(text):
        exec(block.replace("ws://127.0.0.1:9944", chain.url), names)  # noqa: S102


def test_examples_with_a_wallet(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("BT_WALLET_PATH", str(tmp_path))
    monkeypatch.setenv("MYCELIUM_STATE_DIR", str(tmp_path / "state"))
    hotkeys = tmp_path / "my-wallet" / "hotkeys"
    hotkeys.mkdir(parents=True)
    (hotkeys / "my-hotkey").write_text(json.dumps({"secretSeed": ALICE_SEED, "ss58Address": ALICE}))
    # Alice pays for her remark.
    genesis = GENESIS | {"accounts": [{"account": ALICE, "balance": "10"}]}
    for text in (OUTSIDE, START):
        with Devchain(tmp_path, genesis) as chain:
            run(text, chain)
    output = capsys.readouterr().out
    devchain, weights, *_, start = output.splitlines()
    assert "{0: {2: 65535, 3: 28086}}" in devchain
    assert "True" in start
    assert "weights" in weights
    assert "True None" in output


def test_examples_in_a_pod(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    with Devchain(tmp_path) as chain, ValidatorStore(tmp_path, chain.url) as process:
        process.wait_for_chain()
        monkeypatch.setenv("MYCELIUM_SOCKET", str(process.socket))
        process.wait_for_signer()
        wait_for_store(Store())
        run(INSIDE, chain)
        run(README, chain)
    assert "finalized" in capsys.readouterr().out
