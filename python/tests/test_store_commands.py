"""`mycelium-sidecar store list`, `store delete` and `can-i`, with the sidecars of a validator and a miner."""

import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from mycelium.errors import StoreError
from mycelium.store import Put, Store
from mycelium_devchain.subnet import Member, Subnet
from processes import DEADLINE_S, program
from stores import store_in_memory


@pytest.fixture(scope="module")
def shared_subnet() -> Iterator[Subnet]:
    with Subnet(validators=[50_000], miners=1) as subnet:
        yield subnet


@pytest.fixture
def members(shared_subnet: Subnet) -> list[Member]:
    assert run(shared_subnet.validators[0].socket, "store", "delete", "--prefix", "--yes", "").returncode == 0
    return shared_subnet.members


def run(socket: Path, *arguments: str | bytes, answer: str = "") -> "subprocess.CompletedProcess[str]":
    command = [program("MYCELIUM_SIDECAR", "sidecar"), *arguments]
    environment = {"MYCELIUM_SOCKET": str(socket), "MYCELIUM_DATA_DIR": str(socket.with_name("data"))}
    return subprocess.run(
        command, env=environment, input=answer, capture_output=True, text=True, timeout=DEADLINE_S, check=False
    )


def rows(done: "subprocess.CompletedProcess[str]") -> list[list[str]]:
    assert done.returncode == 0, done.stderr
    header, *lines = (line.split(maxsplit=2) for line in done.stdout.splitlines())
    assert header == ["BYTES", "AUTHOR", "KEY"]
    return lines


def test_list_shows_sizes_and_authors_and_escapes_keys(members: list[Member]) -> None:
    validator, miner = members
    own = f"miners/{miner.hotkey}/"
    validator.store.put("shared/größe & mehr", "hello")
    miner.store.put(f"{own}\x1b[2J\n\u202e", "")
    miner.store.put(own.encode() + b"\xff", "123")
    assert rows(run(validator.socket, "store", "list")) == [
        ["0", miner.hotkey, own + r"\u{1b}[2J\n\u{202e}"],
        ["3", miner.hotkey, own + r"\xff"],
        ["5", validator.hotkey, "shared/größe & mehr"],
    ]
    assert rows(run(miner.socket, "store", "list", "shared/")) == [["5", "-", "shared/größe & mehr"]]
    assert "No keys start with `none/`" in run(validator.socket, "store", "list", "none/").stderr
    assert run(validator.socket, "store", "delete", own.encode() + b"\xff").stdout == "Deleted 1 key.\n"


@pytest.mark.parametrize(
    ("arguments", "code"), [(["store", "list"], 0), (["watch"], 0), (["can-i", "write", "private"], 2)]
)
def test_closed_pipe_ends_a_command_quietly(members: list[Member], arguments: list[str], code: int) -> None:
    validator, _ = members
    validator.store.put("shared/a", "")
    reader, writer = os.pipe()
    os.close(reader)
    command = [program("MYCELIUM_SIDECAR", "sidecar"), *arguments, "--socket", validator.socket]
    with os.fdopen(writer) as pipe:
        done = subprocess.run(command, stdout=pipe, stderr=subprocess.PIPE, timeout=DEADLINE_S, check=False)
    assert (done.returncode, done.stderr) == (code, b"")


def test_list_continues_over_several_pages(tmp_path: Path) -> None:
    keys = [f"a/{number:04}" for number in range(1200)]
    with store_in_memory(tmp_path) as server:
        for first in range(0, len(keys), 100):
            Store(server.address).transaction(then=[Put(key, bytes(5000)) for key in keys[first : first + 100]])
        listed = rows(run(Path("/missing/sidecar.sock"), "store", "list", "a/", "--endpoint", server.address))
    assert listed == [["5000", "-", key] for key in keys]
    failed = run(tmp_path / "sidecar.sock", "store", "list")
    assert (failed.returncode, f"cannot connect to the store at `{server.address}`" in failed.stderr) == (1, True)


def test_deleting_a_prefix_asks_first(members: list[Member]) -> None:
    validator, _ = members
    for key in ("shared/a/1", "shared/a/2", "shared/b/1", "shared/c"):
        validator.store.put(key, "")
    assert "add --prefix" in run(validator.socket, "store", "delete", "shared/a/").stderr
    for answer, message in {"": "pass --yes", "\n": "nothing was deleted", "no\n": "nothing was deleted"}.items():
        declined = run(validator.socket, "store", "delete", "--prefix", "shared/a/", answer=answer)
        assert declined.returncode == 1
        assert declined.stderr.startswith("Delete 2 keys under `shared/a/`? [y/N]")
        assert message in declined.stderr
    assert len(validator.store.range("shared/")) == 4
    assert run(validator.socket, "store", "delete", "--prefix", "shared/a/", answer="y\n").stdout == "Deleted 2 keys.\n"
    assert run(validator.socket, "store", "delete", "--prefix", "shared/b/", "--yes").stdout == "Deleted 1 key.\n"
    assert [entry.key for entry in validator.store.range("")] == [b"shared/c"]


def test_commands_obey_the_roles(members: list[Member]) -> None:
    validator, miner = members
    validator.store.put("shared/a", "")
    validator.store.put(f"validators/{validator.hotkey}/secret", "")
    for arguments in (["list"], ["list", "validators/"], ["delete", "shared/a"], ["delete", "--prefix", "-y", ""]):
        denied = run(miner.socket, "store", *arguments)
        assert (denied.returncode, denied.stdout) == (1, "")
        assert "permission denied" in denied.stderr
    assert len(validator.store.range("")) == 2


def test_only_an_administrator_removes_the_keys_of_another_validator(members, tmp_path):
    validator, miner = members
    key = f"validators/{validator.hotkey}/scores"
    validator.store.put(key, "old")
    backup = tmp_path / "backup"
    endpoint = f"--endpoint=unix://{validator.directory}/store.sock"
    with backup.open("wb") as file:
        subprocess.run([program("MYCELIUM_SIDECAR", "sidecar"), "snapshot", "save", endpoint], stdout=file, check=True)
    validator.store.put(key, "new")

    with pytest.raises(StoreError, match="only an administrator"):
        validator.store.delete(prefix="validators/")
    (tmp_path / "store-token").write_text("0" * 32)
    commands = [["store", "delete", "--prefix", "--yes", ""], ["snapshot", "restore", endpoint, "--replace", backup]]
    for command in commands:
        assert "only an administrator" in run(validator.socket, *command, f"--data-dir={tmp_path}").stderr
    assert run(miner.socket, *commands[0], f"--data-dir={validator.directory}/data").returncode == 1
    assert validator.store.get(key) == b"new"
    for command, value in zip(commands, (None, b"old"), strict=True):
        assert run(validator.socket, *command).returncode == 0
        assert validator.store.get(key) == value


def test_prefix_is_counted_and_listed_with_its_authors(members):
    validator, miner = members
    keys = [f"shared/{'x' * 1000}"[: 500 + number % 2] + f"{number:04}" for number in range(2000)]
    for first in range(0, len(keys), 100):
        validator.store.transaction(then=[Put(key, "12") for key in keys[first : first + 100]])
    revision = miner.store.put(f"miners/{miner.hotkey}/a", "1")
    assert (miner.store.count("shared/"), validator.store.count("none/")) == (2000, 0)
    assert {entry.value for entry in miner.store.range("shared/", keys_only=True)} == {b""}
    first, *others = validator.store.authors("")
    assert (first.hotkey, first.revision, first.size) == (miner.hotkey, revision, 1)
    assert [(one.key.decode(), one.hotkey) for one in others] == [(key, validator.hotkey) for key in sorted(keys)]
    assert len(rows(run(validator.socket, "store", "list"))) == 2001


def test_can_i_shows_the_usage_only_where_it_is_known(members: list[Member]) -> None:
    validator, miner = members
    key = f"miners/{miner.hotkey}/a"
    miner.store.put(key, "")
    assert validator.store.get(key) == b""
    assert "stores  1 of 100 keys" in run(validator.socket, "can-i", "write", key, "--as", miner.hotkey).stdout
    on_miner = run(miner.socket, "can-i", "write", key).stdout
    assert "limits  100 keys, 64 KiB" in on_miner
    assert "stores" not in on_miner
