"""Score tables and strategies."""

import errno
import json
import math
import os
import stat
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
import pytest

import mycelium
import mycelium_devchain
from mycelium import Keypair
from mycelium.chain.chain_utils import load_hotkey_keypair
from mycelium.chain.interface import get_substrate
from mycelium.chain.metagraph import get_metagraph
from mycelium.errors import ArgumentError, ScoresError, StoreConnectionError
from mycelium.models import Metagraph
from mycelium.scores import ScoreTable, proportional, share_for_uid, softmax, top_k
from mycelium.sidecar import Sidecar
from mycelium.store import Store
from mycelium.validator.client import ValidatorClient
from processes import (
    ALICE,
    BOB,
    CHARLIE,
    DAVE,
    DEADLINE_S,
    EVE,
    FERDIE,
    Devchain,
    SidecarProcess,
    network_config,
    until,
    write_wallet,
)
from snippets import blocks, section
from stores import ValidatorStore, store_in_memory, wait_for_store

# A table of version 1. Every later release must read these bytes.
VERSION_1 = b"""{
 "format": "mycelium-scores",
 "version": 1,
 "scores": {
  "5FLSigC9HGRKVhB9FiEo4Y3koPsNmBmLJbpXg2mp1hXcS59Y": 1.0,
  "5DAAnrj7VHTznn2AWBemMuyBwZWs6FNFjdyVXUeYum3PTXFy": 0.25
 },
 "sha256": "8688b814bcc015893e79e87b005e8d0a7d83b8c2ca7b71a59f62c4dc1ca10e8a"
}
"""
SCORES = {CHARLIE: 1.0, DAVE: 0.25}


class Place:
    """The arguments of a table for a file or a store key, with direct access to its bytes."""

    def __init__(self, read: Callable[[], bytes | None], write: Callable[[bytes], object], **arguments: Any) -> None:  # noqa: ANN401
        self.read, self.write, self.arguments = read, write, arguments


@pytest.fixture(params=["file", "store"])
def place(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Place]:
    if request.param == "file":
        path = tmp_path / "scores.json"
        yield Place(path.read_bytes, path.write_bytes, path=path)
        return
    with store_in_memory(tmp_path) as server:
        store = Store(server.address)
        wait_for_store(store)
        yield Place(lambda: store.get("table"), lambda content: store.put("table", content), store=store, key="table")


@pytest.fixture(scope="module")
def metagraph() -> Metagraph:
    """//Alice to //Eve with the UIDs 0 to 4."""
    with mycelium_devchain.Devchain() as chain:
        return get_metagraph(get_substrate(subtensor_address=chain.url), 1)


def test_scores_are_moving_averages() -> None:
    table = ScoreTable(smoothing=0.25)
    table.update({CHARLIE: 1, DAVE: np.float32(0.5)})
    table.update(pd.Series({CHARLIE: 0.0, EVE: 2.0}))
    assert table == {CHARLIE: 0.75, DAVE: 0.5, EVE: 2.0}
    slow = ScoreTable(smoothing=0.25, initial=0)
    slow.update({CHARLIE: 1})
    slow.update({Keypair.create_from_uri("//Charlie", ss58_format=0).ss58_address: 1})
    assert slow == {CHARLIE: 0.4375}


def test_retain_removes_other_hotkeys_but_not_from_a_running_loop(metagraph: Metagraph) -> None:
    table = ScoreTable()
    table.update({FERDIE: 3.0} | SCORES)
    items = iter(table.items())
    table.retain(metagraph)
    assert table == SCORES
    table.retain([DAVE, EVE])
    assert table == {DAVE: 0.25}
    assert dict(items) == {FERDIE: 3.0} | SCORES


def test_saved_table_continues_after_a_restart(place: Place) -> None:
    table = ScoreTable(**place.arguments)
    assert table == {}
    table.update(SCORES)
    table.save()
    assert place.read() == VERSION_1
    table = ScoreTable(**place.arguments, smoothing=1 / 3)
    table.update({DAVE: 1e-7})
    table.save()
    assert ScoreTable(**place.arguments) == table == {CHARLIE: 1, DAVE: 0.25 + 1 / 3 * (1e-7 - 0.25)}


def test_table_may_be_formatted_by_other_tools(place: Place) -> None:
    sorted_keys = json.dumps(json.loads(VERSION_1), sort_keys=True).encode()
    for content in (b"\xef\xbb\xbf" + VERSION_1.replace(b"\n", b"\r\n"), sorted_keys, VERSION_1.replace(b"1.0", b"1")):
        place.write(content)
        assert ScoreTable(**place.arguments) == SCORES


def test_newer_and_damaged_tables_are_refused_and_kept(place: Place) -> None:
    running = ScoreTable(**place.arguments)
    running.update({EVE: 1})
    damaged = [b"", bytes(300), VERSION_1[:-20], b"[]", b"{}", b"\xff", json.dumps(SCORES).encode()]
    damaged += [VERSION_1.replace(*change) for change in ((b"0.25", b"0.35"), (b"5FL", b"5FM"), (b": 1,", b': "1",'))]
    cases = dict.fromkeys(damaged, "damaged") | {b'{"format": "mycelium-scores", "version": 2}': "newer_version"}
    for content, reason in cases.items():
        place.write(content)
        for call in (lambda: ScoreTable(**place.arguments), running.save):
            with pytest.raises(ScoresError, match=r"scores\.json`|key `table`") as raised:
                call()
            assert (raised.value.reason, place.read()) == (reason, content)
    assert running == {EVE: 1}


def test_store_that_is_down_gives_no_empty_table(tmp_path: Path) -> None:
    with pytest.raises(StoreConnectionError):
        ScoreTable(store=Store(tmp_path / "store.sock", timeout=0.1), key="table")


def test_content_reaches_the_disk_before_its_name(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    path = tmp_path / "scores.json"
    table = ScoreTable(path)
    table.update(SCORES)
    synced: list[tuple[object, bool]] = []

    def fsync(descriptor: int) -> None:
        status = os.fstat(descriptor)
        synced.append(("directory" if stat.S_ISDIR(status.st_mode) else status.st_size, path.exists()))

    monkeypatch.setattr(os, "fsync", fsync)
    table.save()
    assert synced == [(len(VERSION_1), False), ("directory", True)]


def test_full_disk_keeps_the_old_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def fsync(_: int) -> None:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    path = tmp_path / "scores.json"
    path.write_bytes(VERSION_1)
    table = ScoreTable(path)
    table.update({EVE: 1})
    monkeypatch.setattr(os, "fsync", fsync)
    with pytest.raises(ScoresError, match="No space left"):
        table.save()
    assert (list(tmp_path.iterdir()), path.read_bytes()) == ([path], VERSION_1)


def test_file_keeps_its_place_its_link_and_its_mode(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    path = tmp_path / "scores.json"
    path.write_bytes(VERSION_1)
    path.chmod(0o600)
    (tmp_path / "link").symlink_to(path)
    monkeypatch.chdir(tmp_path)
    table = ScoreTable("link")
    (tmp_path / "other").mkdir()
    monkeypatch.chdir("other")
    table.update({EVE: 1})
    table.save()
    assert (ScoreTable(path), stat.S_IMODE(path.stat().st_mode)) == (table, 0o600)
    for wrong in (tmp_path / "missing/scores.json", tmp_path):
        with pytest.raises(ScoresError, match="check the path"):
            ScoreTable(wrong)


def test_strategies(metagraph: Metagraph) -> None:
    assert proportional({2: 3, 3: 1, 4: 0}) == {2: 0.75, 3: 0.25, 4: 0}
    assert proportional({2: 1e308, 3: 1e308}) == {2: 0.5, 3: 0.5}
    assert (proportional({2: 0}), proportional({}), top_k({}, 1), softmax({})) == ({2: 0}, {}, {}, {})
    assert top_k({BOB: 0.5, CHARLIE: 1, DAVE: 3}, 2) == {DAVE: 0.75, CHARLIE: 0.25}
    assert top_k({CHARLIE: 1, DAVE: 1}, 1) == top_k({DAVE: 1, CHARLIE: 1}, 1) == {DAVE: 1}
    assert softmax({2: 0, 3: -math.log(3)}) == pytest.approx({2: 0.75, 3: 0.25})
    assert softmax({2: 1000 + math.log(3) / 10, 3: 1000}, temperature=0.1) == pytest.approx({2: 0.75, 3: 0.25})
    # Bob has UID 1, and Ferdie is not registered.
    scores = {BOB: 9, CHARLIE: 3, DAVE: 1, FERDIE: 9}
    assert share_for_uid(scores, metagraph, uid=1, share=0.5) == {BOB: 0.5, CHARLIE: 0.375, DAVE: 0.125}
    assert share_for_uid({CHARLIE: 0, FERDIE: 1}, metagraph, uid=1, share=0.5) == {BOB: 1}


def test_errors_name_the_argument_and_change_nothing(metagraph: Metagraph, tmp_path: Path) -> None:
    table: Any = ScoreTable()
    table.update(SCORES)
    new: Any = ScoreTable
    store = Store(tmp_path / "store.sock")
    cases: dict[str, Callable[[], object]] = {
        "smoothing: `0` is invalid": lambda: new(smoothing=0),
        "smoothing: `1.5` is invalid": lambda: new(smoothing=1.5),
        "initial: `-1` is negative": lambda: new(initial=-1),
        "path: `''` is not a path": lambda: new(""),
        "use `store=` and `key=`": lambda: new(store),
        "path: `a` is a second place": lambda: new("a", store=store, key="b"),
        "key: `None` is not a text": lambda: new(store=store),
        "store: `None` is not a store": lambda: new(key="b"),
        "the table has neither": table.save,
        "results: `2` is not a hotkey": lambda: table.update({CHARLIE: 0, 2: 1}),
        "results: `nobody`": lambda: table.update({CHARLIE: 0, "nobody": 1}),
        f"results[{DAVE}]: `nan` is invalid": lambda: table.update({CHARLIE: 0, DAVE: math.nan}),
        f"results[{DAVE}]: `None` is invalid": lambda: table.update({DAVE: None}),
        f"results[{DAVE}]: `-1` is negative": lambda: table.update({DAVE: -1}),
        "results: `list` is not a dict": lambda: table.update([1.0]),
        "hotkeys: `str` is invalid": lambda: table.retain(DAVE),
        "hotkeys: `0` is not a hotkey": lambda: table.retain(range(5)),
        "scores[2]: `inf` is invalid": lambda: proportional({2: math.inf}),
        "k: `0` is not an integer": lambda: top_k(table, 0),
        "temperature: `0` is invalid": lambda: softmax(table, 0),
        "uid: `5` is not an integer from 0 to 4": lambda: share_for_uid(table, metagraph, uid=5, share=0.5),
        "share: `50` is invalid": lambda: share_for_uid(table, metagraph, uid=0, share=50),
        "metagraph: `ScoreTable` has no neurons": lambda: share_for_uid(table, table, uid=0, share=0.5),
    }
    for message, call in cases.items():
        with pytest.raises(ArgumentError) as raised:
            call()
        assert message in str(raised.value)
    assert table == SCORES


@pytest.mark.parametrize("where", ["wallet", "pod"])
def test_new_holder_of_a_uid_inherits_no_score(where: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("MYCELIUM_STATE_DIR", str(tmp_path / "journal"))
    write_wallet(tmp_path / "wallets")
    neurons = [{"hotkey": ALICE, "coldkey": "//Alice", "stake": "50000"}]
    neurons += [{"hotkey": uri, "coldkey": uri} for uri in ("//Charlie", "//Dave", "//Eve")]
    rules = {"max_uids": 4, "immunity_period": 0, "min_non_immune_uids": 0, "tempo": 5}
    subnet = {"netuid": 1, "neurons": neurons, "hyperparameters": rules}
    with ExitStack() as stack:
        chain = stack.enter_context(Devchain(tmp_path, {"subnets": [subnet]}))
        if where == "pod":
            sidecar = stack.enter_context(SidecarProcess(tmp_path, network_config(chain.url)))
            sidecar.wait_for_signer()
            monkeypatch.setenv("MYCELIUM_SOCKET", str(sidecar.socket))
        keypair = load_hotkey_keypair("default", "default")
        table = ScoreTable(tmp_path / "scores.json")
        table.update({CHARLIE: 1.0, DAVE: 0.2, EVE: 0.6})
        table.save()
        receipt = mycelium.set_weights(keypair, netuid=1, weights=table, url=chain.url)
        assert chain.weights()[0] == receipt.weights == {1: 65535, 2: 13107, 3: 39321}

        # The chain replaces the miner with the lowest emission.
        until("an epoch", lambda: chain.neurons()[2].incentive or None)
        newcomer = Keypair.create_from_uri("//Newcomer")
        assert ValidatorClient(newcomer, 1, chain.url, coldkey=Keypair.create_from_uri("//Ferdie")).register().uid == 2
        if where == "pod":
            until("the final block", lambda: Sidecar().metagraph().by_hotkey(newcomer.ss58_address))

        table = ScoreTable(tmp_path / "scores.json", smoothing=1)
        table.update({EVE: 0.4})
        assert table[DAVE] == 0.2
        stop = threading.Event()
        thread = threading.Thread(target=ValidatorClient(keypair, 1, chain.url).run, args=(lambda _: table, stop))
        thread.start()
        try:
            weights = until("new weights", lambda: row if (row := chain.weights()[0])[3] != 39321 else None)
        finally:
            stop.set()
            thread.join(DEADLINE_S)
        assert weights == {1: 65535, 3: 26214}


def test_examples_of_the_documentation(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("MYCELIUM_STATE_DIR", str(tmp_path / "journal"))
    keep, choose, in_pod = blocks(section("python.md", "Scores"))
    names: dict[str, Any] = {}
    with mycelium_devchain.Devchain() as chain:
        exec(keep.replace("ws://127.0.0.1:9944", chain.url) + choose, names)  # noqa: S102
    assert "{2: 65535, 3: 16384}" in capsys.readouterr().out
    assert ScoreTable("scores.json") == {CHARLIE: 0.8, DAVE: 0.2}
    assert names["strategy"](names["metagraph"]) == pytest.approx({BOB: 0.25, CHARLIE: 0.6, DAVE: 0.15})
    with ValidatorStore(tmp_path) as sidecar:
        monkeypatch.setenv("MYCELIUM_SOCKET", str(sidecar.socket))
        wait_for_store(Store())
        exec(in_pod, names)  # noqa: S102
        assert ScoreTable(store=Store(), key=f"validators/{ALICE}/score-table") == {CHARLIE: 1}
