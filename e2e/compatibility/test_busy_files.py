"""A backup takes the files that never stop changing if that is safe, and reports the others."""

import json
import subprocess
import tempfile
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from volumes import command, shell, state

Step = Callable[[int], object]


@pytest.fixture
def volume() -> Iterator[Path]:
    """A directory in memory, if possible. A writer that waits for a busy disk would look as if it had paused."""
    memory = Path("/dev/shm")  # noqa: S108 - the directory in it has a random name
    with tempfile.TemporaryDirectory(dir=memory if memory.is_dir() else None) as directory:
        yield Path(directory)


@contextmanager
def writing(*steps: Step) -> Iterator[None]:
    """Run all steps about fifty times a second. Each gets the number of the round."""
    stop = threading.Event()

    def run_round(number: int) -> None:
        for step in steps:
            step(number)

    def run() -> None:
        number = 1
        while not stop.wait(0.02):
            run_round(number)
            number += 1

    run_round(0)
    thread = threading.Thread(target=run)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()


def append(path: Path, content: bytes) -> None:
    with path.open("ab") as file:
        file.write(content)


def rows(path: Path) -> Step:
    """Append numbered rows, and leave the last one unfinished."""
    return lambda number: append(path, (b",end\n" if number else b"") + str(number).encode())


def replace(path: Path) -> Step:
    def step(number: int) -> None:
        temporary = path.with_suffix(".tmp")
        temporary.write_bytes(number.to_bytes(4, "big") * 1000)
        temporary.rename(path)

    return step


def test_only_renamed_files_and_appended_text_are_accepted(volume: Path, tmp_path: Path) -> None:
    restored = tmp_path / "restored"
    shell(volume, "mkdir leveldb; touch leveldb/CURRENT leveldb/LOCK")
    unsafe = {
        "model.bin": lambda _: append(volume / "model.bin", b"\0half written\n"),
        "one-line.json": lambda _: append(volume / "one-line.json", b"1, "),
        "indented.json": lambda number: append(volume / "indented.json", b"  1,\n" if number else b"[\n"),
        "rewritten.json": lambda number: (volume / "rewritten.json").write_text("[0" + ",\n1" * number + "]"),
        "rewritten.jsonl": lambda _: (volume / "rewritten.jsonl").write_text("same\ncontent"),
        "leveldb/LOG": rows(volume / "leveldb/LOG"),
    }
    safe = [rows(volume / "requests.csv"), rows(volume / "journal"), replace(volume / "state.npz")]
    with writing(*safe, *unsafe.values()):
        exported = state(volume, "export", "--all", "--report")
    skipped = json.loads(exported.stderr)["skipped"]
    assert {one["path"]: one["reason"] for one in skipped} == dict.fromkeys(unsafe, "busy")

    state(restored, "import", "--all", stdin=exported.stdout)
    for name in ("requests.csv", "journal"):
        lines = (restored / name).read_text().splitlines(keepends=True)
        assert lines
        assert lines == [f"{number},end\n" for number in range(len(lines))]
    replaced = (restored / "state.npz").read_bytes()
    assert replaced == replaced[:4] * 1000


def test_large_text_that_grows_during_its_copy_is_written_once(volume: Path, tmp_path: Path) -> None:
    shell(volume, "head -c 13M /dev/urandom | base64 >large.csv; sleep 0.3")
    before = (volume / "large.csv").read_bytes()
    with subprocess.Popen(command(volume, "export", "--all"), stdout=subprocess.PIPE, stderr=subprocess.PIPE) as export:
        assert export.stdout
        assert export.stderr
        # The export now waits in the middle of the file.
        start = export.stdout.read(1 << 20)
        append(volume / "large.csv", b"later\n")
        content, warnings = start + export.stdout.read(), export.stderr.read()
    assert (export.returncode, warnings) == (0, b"")
    assert len(content) < len(before) * 1.2
    state(tmp_path / "restored", "import", "--all", stdin=content)
    assert (tmp_path / "restored/large.csv").read_bytes() == before
