"""The file sets, the state archive and the checkpoint of 70e15b6f open with the data of every directory."""

import json
from pathlib import Path

import pytest

from mycelium_devchain.subnet import Subnet
from test_data import run_sidecar
from volumes import SOURCE, state, unpack

SAMPLES = Path(__file__).with_name("70e15b6f")
SETTINGS = "--settings=" + json.dumps({"hasSource": True, "exclude": ["*.ckpt"]})
DIRECTORIES = [".", f"{SOURCE}/subnet", f"{SOURCE}/home/.bittensor", f"{SOURCE}/home/.cache/subnet"]


def assert_files_of_revision(volume: Path, revision: int) -> None:
    scores = {directory: (volume / directory / "scores").read_text() for directory in DIRECTORIES}
    assert scores == dict.fromkeys(DIRECTORIES, f"of-{revision}\n")
    assert (volume / SOURCE / "subnet/settings").read_text() == "edited\n"


def test_sets_are_listed_with_their_revisions(tmp_path: Path) -> None:
    volume = unpack(SAMPLES / "sets.tar.gz", tmp_path)
    listed = {one["name"]: one["revision"] for one in json.loads(state(volume, "sets").stdout)}
    assert listed == {"aside": "subnet:3", "aside-20270104-011917": "subnet:2", "before-restore": "subnet:1"}
    assert_files_of_revision(volume, 3)


@pytest.mark.parametrize(("name", "revision"), [("before-restore", 1), ("aside-20270104-011917", 2)])
def test_restored_set_leaves_the_excluded_file_alone(tmp_path: Path, name: str, revision: int) -> None:
    volume = unpack(SAMPLES / "sets.tar.gz", tmp_path)
    state(volume, "restore-set", f"--set={name}", SETTINGS)
    assert_files_of_revision(volume, revision)
    assert (volume / "model.ckpt").read_text() == "of-3\n"


def test_archive_restores_every_directory(tmp_path: Path) -> None:
    state(tmp_path, "import", "--all", stdin=(SAMPLES / "archive.tar.gz").read_bytes())
    assert_files_of_revision(tmp_path, 3)
    assert not (tmp_path / "model.ckpt").exists()


def test_checkpoint_restores_every_directory(tmp_path: Path) -> None:
    with Subnet(validators=[50_000], miners=0) as subnet:
        (validator,) = subnet.validators
        endpoint = f"--endpoint=unix://{validator.directory}/store.sock"
        run_sidecar("snapshot", "restore", str(SAMPLES / "checkpoint.db"), endpoint)
        state(tmp_path, "restore", f"--socket={validator.socket}", SETTINGS)
    assert_files_of_revision(tmp_path, 3)
    assert not (tmp_path / "model.ckpt").exists()
