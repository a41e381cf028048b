"""The volumes of 2f496c57 open with their file sets, also in the middle of a rollback."""

import base64
import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from test_source import FIRST, IMAGE_PYTHON, SECOND, Volume, is_system_of_the_image
from volumes import SOURCE, state, unpack

SAMPLES = Path(__file__).with_name("2f496c57")
THIRD = "1a6ca2c20446dc02a0948d198e03c889b10d0fc5"
INSTALL = "cp --remove-destination version .venv/installed && cp --remove-destination version built"
UPDATE = "--id=2027-01-01T00:00:00Z"
SCORES = ["scores", f"{SOURCE}/subnet/scores", f"{SOURCE}/home/.bittensor/scores"]


def read(volume: Path, names: list[str]) -> set[str]:
    return {(volume / name).read_text().strip() for name in names}


@pytest.mark.parametrize(
    ("sample", "switch", "pod", "expected"),
    [
        ("trial", ["--to=new", UPDATE], ["empty", SECOND, FIRST], "2 default-2 of-2"),
        ("trial", ["--to=old", UPDATE], ["", FIRST, FIRST, SECOND], "1 edited of-1"),
        ("rolled-back", ["--to=old", UPDATE], ["", FIRST, FIRST, SECOND], "1 edited of-1"),
        ("rolled-back", ["--to=returning", UPDATE], ["", SECOND, FIRST, SECOND], "2 default-2 of-2"),
        ("rolled-back", ["--to=new", "--id=later"], ["copy", THIRD, FIRST], "3 default-3 of-1"),
        ("interrupted-whole", ["--to=old", UPDATE], ["", FIRST, FIRST, SECOND], "1 edited of-1"),
        ("interrupted-moving", ["--to=old", UPDATE], ["", FIRST, FIRST, SECOND], "1 edited of-1"),
    ],
)
def test_each_commit_finds_its_files(
    tmp_path: Path, sample: str, switch: list[str], pod: list[str], expected: str
) -> None:
    volume = unpack(SAMPLES / f"{sample}.tar.gz", tmp_path / "volume")
    state(volume, "switch", *switch)
    origin, commit, *kept = pod
    # Another interpreter would create the environments again, instead of opening the stored ones.
    python = IMAGE_PYTHON if is_system_of_the_image() else sys.executable
    code = Volume(tmp_path, volume / SOURCE, python, install=INSTALL)
    for step in ("fetch", "install"):
        code.step(step, SOURCE_RELEASE=f"main@{commit}", SOURCE_KEPT=" ".join(kept), SOURCE_ORIGIN=origin)
    version, settings, scores = expected.split()
    assert read(code.tree, ["version", "built", ".venv/installed"]) == {version}
    assert read(code.tree, ["settings"]) == {settings}
    assert read(volume, SCORES) == {scores}
    assert read(volume, ["run.log", f"{SOURCE}/home/cache"]) == {"of-2"}


@pytest.mark.parametrize(("sample", "name", "scores"), [("trial", "copy", "of-1"), ("rolled-back", "aside", "of-2")])
def test_set_is_listed_and_restored(tmp_path: Path, sample: str, name: str, scores: str) -> None:
    volume = unpack(SAMPLES / f"{sample}.tar.gz", tmp_path)
    before = read(volume, SCORES)
    assert [one["name"] for one in json.loads(state(volume, "sets").stdout)] == [name]
    state(volume, "restore-set", f"--set={name}")
    assert read(volume, SCORES) == {scores} != before
    assert read(volume, [f"{SOURCE}/home/cache"]) == {"of-2"}
    state(volume, "restore-set", "--set=before-restore")
    assert read(volume, SCORES) == before


def test_volume_is_not_cleaned_twice(tmp_path: Path) -> None:
    volume = unpack(SAMPLES / "cleaned.tar.gz", tmp_path)
    (volume / SOURCE).mkdir()
    (volume / SOURCE / "scores").write_text("new")
    state(volume, "switch", "--clean=7")
    assert read(volume, [f"{SOURCE}/scores", ".mycelium-state/files-v1/unclean-7/subnet/scores"]) == {"new", "of-1"}


def test_gateway_key_keeps_its_id(tmp_path: Path) -> None:
    secret = json.loads((SAMPLES / "gateway.json").read_text())["items"][0]
    (tmp_path / "identity").write_bytes(base64.b64decode(secret["data"]["identity.pem"]))
    command = [os.environ["MYCELIUM_SIDECAR"], "signer", "identity", str(tmp_path / "identity")]
    stored_id = secret["metadata"]["annotations"]["mycelium.network/proved-id"]
    assert stored_id in subprocess.check_output(command, text=True)


def test_set_of_version_2_keeps_its_revision_and_its_scope(tmp_path: Path) -> None:
    volume = unpack(SAMPLES.with_name("70e15b6f") / "sets.v2.tar.gz", tmp_path)
    state(volume, "switch", "--to=old", "--id=1")
    assert read(volume, ["scores", f"{SOURCE}/subnet/scores", f"{SOURCE}/home/scores"]) == {"of-1"}
    assert read(volume, ["model.ckpt"]) == {"of-2"}
    assert [(one["name"], one["revision"]) for one in json.loads(state(volume, "sets").stdout)] == [
        ("aside", "subnet:2")
    ]
