"""State archives are consistent while the validator writes, and a bad archive or a full disk loses nothing."""

import gzip
import io
import json
import re
import subprocess
import sys
import tarfile
from pathlib import Path

import pytest

from processes import DEADLINE_S
from volumes import SOURCE, command, shell, state, unpack

BANK = Path(__file__).parents[2] / "sidecar/tests/processes/checkpoints/bank.py"
MANIFEST = ".mycelium-state/archive.json"
SCOPE = {"areas": ["state", "home"], "omitted": ["cache"], "hasWholeState": False, "exclude": [], "skipped": []}
START = json.dumps({"version": 2, "scope": SCOPE, "removed": None})
END = json.dumps({"version": 2, "scope": SCOPE, "removed": ["temporary"]})


def archive(*entries: tuple[str, str | Path]) -> bytes:
    """A text is the content of a file, and a path is the target of a symlink."""
    output = io.BytesIO()
    with tarfile.open(fileobj=output, mode="w:gz") as tar:
        for name, content in entries:
            info = tarfile.TarInfo(name)
            if isinstance(content, Path):
                info.type, info.linkname = tarfile.SYMTYPE, str(content)
            else:
                info.size = len(content)
            tar.addfile(info, io.BytesIO(str(content).encode()))
    return output.getvalue()


@pytest.fixture
def volume(tmp_path: Path) -> Path:
    script = """mkdir -p $CODE/subnet $CODE/home/.cache/torch
        echo own | tee scores $CODE/subnet/scores $CODE/home/scores $CODE/home/.cache/torch/model"""
    shell(tmp_path / "volume", script)
    return tmp_path / "volume"


def scores(volume: Path) -> list[str]:
    names = ["scores", *(f"{SOURCE}/{name}" for name in ("subnet/scores", "home/scores", "home/.cache/torch/model"))]
    return [(volume / name).read_text().strip() for name in names]


def test_restore_replaces_only_what_its_archive_covers(volume: Path) -> None:
    plain = archive(("./scores", "plain"), (f"./{SOURCE}/subnet/scores", "ignored"))
    with pytest.raises(RuntimeError, match="--replace"):
        state(volume, "import", stdin=plain)
    state(volume, "import", "--replace", stdin=plain)
    assert scores(volume) == ["plain", "own", "own", "own"]

    files = [("scores", "torn"), ("temporary", ""), (f"{SOURCE}/home/scores", "2"), ("scores", "2")]
    state(volume, "import", "--replace", stdin=archive((MANIFEST, START), *files, (MANIFEST, END)))
    assert scores(volume) == ["2", "own", "2", "own"]
    assert not (volume / "temporary").exists()
    state(volume, "restore-set", "--set=previous")
    assert scores(volume) == ["plain", "own", "own", "own"]


def test_bad_archives_change_nothing(volume: Path, tmp_path: Path) -> None:
    good = state(volume, "export").stdout
    cases = [
        (archive(("../../../outside", "x")), "leads outside"),
        (archive((f"{tmp_path}/outside", "x")), "leads outside"),
        (archive((MANIFEST, START), ("link", tmp_path), ("link/outside", "x"), (MANIFEST, END)), "through a symlink"),
        (archive(("a", "x"), (MANIFEST, END.replace("temporary", "../../scores"))), "leads outside"),
        (archive(("link", Path("/mnt/scores"))), "--dereference"),
        (archive((MANIFEST, '{"version": 3}')), "has version 3"),
        (archive((MANIFEST, START), ("scores", "x")), "incomplete"),
        (archive((".mycelium-state/run.json", "")), "no files"),
        (archive(("large", "x" * (2 << 20))), "--max-mib"),
        (archive(("x" * 5000, "")), "more than 4096 bytes"),
        (archive(("x" * (2 << 20), "")), "more than 1 MiB of headers"),
        (good[:-6] + bytes([good[-6] ^ 1]) + good[-5:], "checksum"),
        (gzip.compress(gzip.decompress(archive(("scores", "x" * 900)))[:1000]), ""),
        *((good[:size], "") for size in range(0, len(good), 50)),
    ]
    files = shell(tmp_path, "find . | sort")
    for content, message in cases:
        for flags in ([], ["--dry-run"]):
            with pytest.raises(RuntimeError, match=f"nothing has changed.*{message}"):
                state(volume, "import", "--replace", "--max-mib=1", *flags, stdin=content)
    assert (shell(tmp_path, "find . | sort"), scores(volume)) == (files, ["own"] * 4)


@pytest.mark.parametrize("line", ["import --replace", "restore-set --set=missing"])
def test_exit_code_3_promises_complete_and_unchanged_files(volume: Path, line: str) -> None:
    def exit_code() -> int:
        return subprocess.run(command(volume, *line.split()), input=b"no archive", check=False).returncode

    assert (exit_code(), scores(volume)) == (3, ["own"] * 4)
    # An earlier import was killed during its exchange.
    shell(volume, "mkdir .mycelium-state/whole; echo earlier >.mycelium-state/whole/scores")
    assert (exit_code(), scores(volume)[0]) == (1, "earlier")


def test_template_volume_records_its_origin_without_a_new_entry(tmp_path: Path) -> None:
    volume = tmp_path / "database"
    state(volume, "export", "--all")
    assert list(volume.iterdir()) == []
    state(volume, "import", "--all", "--template-volume", stdin=archive(("table", "rows")))
    report = json.loads(state(volume, "export", "--all", "--report").stderr)
    assert report["origin"]["source"] == "archive"
    assert list(volume.iterdir()) == [volume / "table"]


def test_file_names_cannot_control_the_terminal(volume: Path) -> None:
    name, escaped = "a\x1b[2J\x9b\nerror: b", r"a\u{1b}[2J\u{9b}\nerror: b"
    with pytest.raises(RuntimeError, match=re.escape(r"../\u{1b}[2J\nerror: b")):
        state(volume, "import", "--replace", stdin=archive(("../\x1b[2J\nerror: b", "")))
    (volume / SOURCE / "subnet" / name).write_bytes(bytes(2 << 20))
    assert escaped in state(volume, "export", "--max-mib=1").stderr.decode()
    report = state(volume, "export", "--max-mib=1", "--report").stderr.decode()
    assert report.strip().isprintable()
    assert json.loads(report)["skipped"][0]["path"] == f"/code/subnet/{name}"


def test_data_beyond_the_limit_is_reported_and_survives_a_restore(volume: Path) -> None:
    shell(volume, "truncate -s 2M $CODE/subnet/model")
    exported = state(volume, "export", "--max-mib=1")
    assert b"`/code/subnet/model` (2 MiB, over the limit)" in exported.stderr
    shell(volume, "echo later | tee $CODE/subnet/scores $CODE/subnet/model")
    state(volume, "import", "--replace", "--max-mib=1", stdin=exported.stdout)
    assert shell(volume, "cat $CODE/subnet/scores $CODE/subnet/model").split() == ["own", "later"]
    shell(volume, "truncate -s 2M large")
    with pytest.raises(RuntimeError, match="raise --max-mib"):
        state(volume, "export", "--max-mib=1")


def test_files_that_change_during_the_copy_are_from_one_moment(volume: Path, tmp_path: Path) -> None:
    shell(volume, "echo 1 | tee a a-temporary z; head -c 5M /dev/urandom >m")
    with subprocess.Popen(command(volume, "export"), stdout=subprocess.PIPE) as export:
        assert export.stdout
        # The export now waits in the middle of the large file.
        start = export.stdout.read(1 << 20)
        shell(volume, "echo 2 | tee a m z; rm a-temporary")
        content = start + export.stdout.read()
    assert export.returncode == 0
    state(tmp_path / "new", "import", stdin=content)
    assert shell(tmp_path / "new", "cat a* m z").split() == ["2"] * 3


def test_unchanged_large_file_has_the_same_bytes_in_the_next_archive(volume: Path, tmp_path: Path) -> None:
    shell(volume, "echo 1 | tee a z; head -c 3000000 /dev/urandom | base64 >model")
    first = state(volume, "export", "--all").stdout
    shell(volume, "seq 1000 | tee a z; touch -t 200101010000 model")
    second = state(volume, "export", "--all").stdout
    assert first[2000:-2000] in second

    (tmp_path / "second.tar.gz").write_bytes(second)
    unpack(tmp_path / "second.tar.gz", tmp_path / "by-tar")
    state(tmp_path / "imported", "import", "--all", stdin=second)
    for copy in ("by-tar", "imported"):
        assert shell(tmp_path / copy, "cksum a model z") == shell(volume, "cksum a model z")


@pytest.mark.parametrize("journal", ["delete", "wal"])
def test_database_of_a_busy_writer_is_consistent(volume: Path, tmp_path: Path, journal: str) -> None:
    database = f"{SOURCE}/subnet/bank.db"
    write = ["timeout", str(DEADLINE_S), sys.executable, str(BANK), "write", str(volume / database), journal, "full"]
    with subprocess.Popen(write, stdout=subprocess.PIPE) as writer:
        try:
            assert writer.stdout
            assert writer.stdout.readline() == b"ready\n"
            exported = state(volume, "export", "--all")
            assert writer.poll() is None
        finally:
            writer.terminate()
    assert exported.stderr == b""
    state(tmp_path / "new", "import", "--all", stdin=exported.stdout)
    assert int(subprocess.check_output([sys.executable, BANK, "check", tmp_path / "new" / database])) > 0


def test_full_disk_refuses_a_restore_and_allows_a_rollback(volume: Path, tmp_path: Path) -> None:
    mount = ["unshare", "--map-root-user", "--mount", "sh", "-ec", 'mount -t tmpfs -o size=1m full "$0"; eval "$1"']
    (tmp_path / "full").mkdir()
    if subprocess.run(["env", *mount, tmp_path / "full", "true"], check=False).returncode:  # noqa: S607
        pytest.skip("this user cannot create namespaces with `unshare`")
    (tmp_path / "archive").write_bytes(state(volume, "export").stdout)
    script = """state() { "$MYCELIUM_SIDECAR" state "$@" --dir=full 2>&1; }
        cp -a volume/. full; state switch --to=new --id=1; echo converted >full/scores
        cat /dev/zero >full/flood || true
        state import --replace <archive || cat full/scores
        state switch --to=old --id=1; cat full/scores"""
    _, refusal, kept, _, restored = subprocess.check_output([*mount, "full", script], cwd=tmp_path).splitlines()
    assert b"No space left on device" in refusal
    assert (kept, restored) == (b"converted", b"own")


def test_archive_of_a_backup_of_version_1_opens(tmp_path: Path) -> None:
    (sample,) = Path(__file__).parent.glob("70e15b6f/backup.v1/files/*.tar.gz")
    state(tmp_path, "import", "--all", stdin=sample.read_bytes())
    assert (tmp_path / "scores").read_text() == "old\n"
