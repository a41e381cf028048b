"""The programs open the data of earlier releases with the same content, and leave newer data untouched."""

import contextlib
import hashlib
import itertools
import json
import os
import shutil
import subprocess
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from mycelium.errors import StoreError
from mycelium.scores import ScoreTable
from mycelium.sidecar import Sidecar
from mycelium.store import Entries, Store
from mycelium_devchain import Devchain, DevchainError
from processes import DEADLINE_S, Json, Validator, reserved_port, until

F280815 = Path(__file__).with_name("f280815")
LATER_RELEASES = [Path(__file__).with_name("328bdb4")]
VOLUME_77BB755 = Path(__file__).with_name("77bb755") / "data"

each_release = pytest.mark.parametrize("release", [F280815, *LATER_RELEASES], ids=lambda release: release.name)
since_328bdb4 = pytest.mark.parametrize("release", LATER_RELEASES, ids=lambda release: release.name)


@pytest.fixture
def directory() -> Iterator[Path]:
    # The paths of `tmp_path` are too long for unix sockets.
    with tempfile.TemporaryDirectory() as name:
        yield Path(name)


@pytest.fixture
def release() -> Path:
    """The data for tests that have no parameter with this name."""
    return F280815


@pytest.fixture
def expected(release: Path) -> Json:
    content: Json = json.loads((release / "expected.json").read_text())
    return content


@pytest.fixture
def chain(release: Path) -> Iterator[Devchain]:
    with Devchain(genesis=release / "genesis.json", block_time="250ms", timeout=DEADLINE_S) as chain:
        yield chain


@pytest.fixture
def network(release: Path, chain: Devchain) -> Json:
    released: Json = json.loads((release / "network.json").read_text())
    return released | {"endpoints": [chain.url]}


def write_entry(journal: Path, entry: Json) -> None:
    """Writes a journal file with today's date, because the journal forgets results after 48 hours."""
    name = hashlib.sha256(entry["key"].encode()).hexdigest()[:32]
    (journal / f"{name}.json").write_text(json.dumps(entry | {"made_at_s": int(time.time())}))


def adopt_journal(journal: Path, old_caller: str, own_caller: str) -> None:
    """Makes the requests of a journal those of the user who runs the test."""
    for file in list(journal.glob("*.json")):
        entry = json.loads(file.read_text())
        file.unlink()
        write_entry(journal, entry | {"key": entry["key"].replace(old_caller, own_caller)})


def caller(uid: int) -> str:
    return hashlib.sha256(uid.to_bytes(4, "big") + b"sidecar.sock").hexdigest()[:16]


def open_store(validator: Validator) -> Store:
    """Waits until the group has a leader, and knows from the chain that the validator may read."""
    store = Store(validator.store_socket, timeout=DEADLINE_S)

    def is_readable() -> bool:
        with contextlib.suppress(StoreError):
            return store.range("") is not None
        return False

    until("the store", is_readable)
    return store


def rows(entries: Entries) -> list[list[object]]:
    return [[e.key.hex(), e.value.hex(), e.create_revision, e.revision, e.version, e.lease or 0] for e in entries]


def run_sidecar(*arguments: str, stdin: bytes = b"") -> None:
    subprocess.run([os.environ["MYCELIUM_SIDECAR"], *arguments], input=stdin, check=True, timeout=DEADLINE_S)


def program_files(directory: Path) -> dict[str, str]:
    files = (path for path in directory.rglob("*") if path.is_file() and ".mycelium-state" not in path.parts)
    return {str(file.relative_to(directory)): file.read_bytes().hex() for file in files}


def restore_state(validator: Validator, directory: Path) -> dict[str, str]:
    """Runs `state restore`, and returns the files that the program would find."""
    open_store(validator)
    directory.mkdir(exist_ok=True)
    run_sidecar("state", "restore", f"--dir={directory}", f"--socket={validator.socket}")
    return program_files(directory)


def check_store(validator: Validator, expected: Json, *, is_restored: bool = False) -> None:
    store = open_store(validator)
    entries = store.range("")
    assert rows(entries) == expected["keys"]
    # A restored store does not repeat the revisions that the lost one had after the backup.
    assert entries.revision > expected["revision"] if is_restored else entries.revision == expected["revision"]
    assert rows(store.range("", revision=expected["old_revision"])) == expected["old_keys"]
    with pytest.raises(StoreError, match="compacted"):
        store.range("", revision=expected["compacted"] - 1)
    if "scores" in expected:
        assert dict(ScoreTable(store=store, key=expected["scores_key"])) == expected["scores"]

    # A later change ends the watch even if events are missing.
    watch = store.watch(prefix="", after=expected["compacted"])
    events = itertools.takewhile(lambda event: event.revision <= expected["revision"], watch)
    for lease, ttl in expected["leases"].items():
        assert validator.granted_ttl(int(lease)) == ttl
    assert {key: Sidecar(validator.socket).author(key).hotkey for key in expected["authors"]} == expected["authors"]
    store.put("shared/end", "")
    assert [[int(event.value is None), event.key.hex(), event.revision] for event in events] == expected["events"]


@pytest.mark.parametrize("reader", [0, 1, 2])
@each_release
def test_volumes_have_their_content(directory: Path, release: Path, expected: Json, network: Json, reader: int) -> None:
    # The Python of Debian 12 has no filters in `tarfile`.
    subprocess.run(["tar", "-xzf", release / "volumes.tar.gz", "--no-same-owner", "-C", directory], check=True)  # noqa: S607
    adopt_journal(directory / "1/data/signer/extrinsics", caller(0), caller(os.getuid()))
    has_lease_files = (directory / "1/lease.1").exists()

    with contextlib.ExitStack() as stack:
        members = network["group"]["members"]
        for member in members:
            member["address"] = f"127.0.0.1:{stack.enter_context(reserved_port())}"
        validators = [
            Validator(directory / str(number), number, network, member["address"], lease_file="lease")
            for number, member in enumerate(members, 1)
        ]
        for validator in validators:
            validator.command += expected.get("flags", [])
            stack.enter_context(validator.running())

        check_store(validators[reader], expected)
        assert validators[reader].get("/v1/status")["group"]["node_id"] == expected["node_ids"][reader]
        validators[0].wait_for_signer()
        for submission in expected["submissions"]:
            result = validators[0].post(submission["path"], submission["request"])
            assert {field: result[field] for field in submission["result"]} == submission["result"]

        if has_lease_files:
            validators[reader].wait_for_signer()
            # The file has epoch 1, and each new holder adds 1.
            assert validators[reader].get("/v1/signer")["epoch"] > 1
        if "files" in expected:
            assert restore_state(validators[0], directory / "empty") == expected["files"]
            # This directory is as new as the checkpoint, so a file that the checkpoint lacks must stay.
            (directory / "1/program/unsaved").touch()
            assert restore_state(validators[0], directory / "1/program") == expected["files"] | {"unsaved": ""}


@each_release
def test_backup_has_its_content(directory: Path, release: Path, expected: Json, network: Json) -> None:
    with reserved_port() as port:
        member = network["group"]["members"][0] | {"address": f"127.0.0.1:{port}"}
        network["group"] |= {"cluster_id": "restored", "bootstrapped": False, "members": [member]}
        validator = Validator(directory, 1, network, member["address"])
        with validator.running():
            open_store(validator)
            endpoint = f"--endpoint=unix://{validator.store_socket}"
            run_sidecar("snapshot", "restore", str(release / "backup.db"), endpoint)
            check_store(validator, expected, is_restored=True)
            if "files" in expected:
                assert restore_state(validator, directory / "empty") == expected["files"]


@since_328bdb4
def test_state_archive_has_its_files(directory: Path, release: Path, expected: Json) -> None:
    run_sidecar("state", "import", f"--dir={directory}", stdin=(release / "state.tar.gz").read_bytes())
    assert program_files(directory) == expected["files"]


@since_328bdb4
def test_score_file_has_its_scores(directory: Path, release: Path, expected: Json) -> None:
    assert dict(ScoreTable(shutil.copy(release / "scores.json", directory))) == expected["scores"]


def network_of_77bb755(network: Json) -> Json:
    kept = {name: network[name] for name in ("network", "endpoints", "netuid", "minimum_stake", "verification_ttl_s")}
    return kept | {"genesis_hash": None, "local": True, "group": None}


def test_volume_of_77bb755_returns_its_results(directory: Path, network: Json) -> None:
    shutil.copytree(VOLUME_77BB755, directory / "data")
    adopt_journal(directory / "data/signer/extrinsics", ":1000:", f":{os.getuid()}:")
    (directory / "data/log").mkdir()
    (directory / "data/snapshot").touch()
    validator = Validator(directory, 1, network_of_77bb755(network))
    weights = {"uids": [1, 3], "weights": [0.25, 0.75]}
    requests = [
        ("/v1/weights", weights | {"idempotency_key": "plain"}, 7),
        ("/v1/weights", weights | {"idempotency_key": "timelocked", "mechanism": 1}, 27),
        ("/v1/weights", weights | {"idempotency_key": "hash"}, 37),
        ("/v1/axon", {"ip": "192.0.2.7", "port": 8091, "idempotency_key": "axon"}, 57),
    ]
    with validator.running():
        until("the journal", lambda: validator.http.get("/v1/submissions").is_success)
        for path, request, block in requests:
            result = validator.post(path, request)
            assert (result["state"], result["block"]) == ("finalized", block)
            assert validator.get(f"/v1/submissions/{request['idempotency_key']}") == result
        assert validator.get("/v1/submissions/failed")["reason"] == "MechanismDoesNotExist"
        other = {"uids": [1], "weights": [1], "idempotency_key": "plain"}
        assert validator.http.post("/v1/weights", json=other).status_code == 422


def test_extrinsic_that_77bb755_had_in_flight_is_neither_foreign_nor_repeated(
    directory: Path, chain: Devchain, network: Json
) -> None:
    validator = Validator(directory, 1, network_of_77bb755(network))
    request = {"text": "sent", "idempotency_key": "sent"}
    with validator.running():
        validator.wait_for_signer()
        first = validator.post("/v1/commitments", request)

    # The files that 77bb755 leaves if it is killed right after it has sent this extrinsic.
    journal = directory / "data/signer/extrinsics"
    [file] = journal.glob("*.json")
    written = json.loads(file.read_text())
    file.unlink()
    samples = [json.loads(file.read_text()) for file in (VOLUME_77BB755 / "signer/extrinsics").iterdir()]
    [entry] = [entry for entry in samples if entry["key"] == "commitment:1000:sent"]
    entry["attempts"][0] |= {field: written["attempts"][-1][field] for field in ("nonce", "birth", "death", "hash")}
    write_entry(journal, entry | {"key": f"commitment:{os.getuid()}:sent", "genesis_hash": written["genesis_hash"]})
    memory = json.loads((VOLUME_77BB755 / "signer/signer.json").read_text())
    memory["known"]["nonce"] = 0
    (directory / "data/signer/signer.json").write_text(json.dumps(memory))

    with validator.running():
        validator.wait_for_signer()
        assert validator.post("/v1/commitments", request)["extrinsic"] == first["extrinsic"]
        new = {"text": "new", "idempotency_key": "new"}
        validator.post("/v1/commitments", new)
    assert chain.rpc("system_accountNextIndex", written["signer"]) == 2


def test_sidecar_refuses_a_newer_signer_state(directory: Path, network: Json) -> None:
    validator = Validator(directory, 1, network | {"group": None})
    file = directory / "data/signer/signer.json"
    file.parent.mkdir()
    file.write_text('{"version": 2}')
    done = subprocess.run(validator.command, capture_output=True, text=True, check=False, timeout=DEADLINE_S)
    assert done.returncode != 0
    assert f"`{file}` has version 2" in done.stdout + done.stderr
    assert file.read_text() == '{"version": 2}'


def test_devchain_opens_a_directory_without_a_version_and_refuses_a_newer_one(directory: Path) -> None:
    version = directory / "devchain.json"
    with Devchain(state_dir=directory, timeout=DEADLINE_S) as chain:
        block = chain.make_blocks(2)
    version.unlink()
    with Devchain(state_dir=directory, timeout=DEADLINE_S) as chain:
        assert chain.block == block
    assert json.loads(version.read_text()) == {"version": 1}

    version.write_text('{"version": 2}')
    before = {path: path.stat().st_mtime_ns for path in directory.rglob("*")}
    with pytest.raises(DevchainError, match=r"devchain\.json` has version 2"):
        Devchain(state_dir=directory, timeout=DEADLINE_S)
    assert {path: path.stat().st_mtime_ns for path in directory.rglob("*")} == before
