"""No backup replaces more data with less and reports success. The plugin, the sidecar and its store are real."""

import json
import os
import subprocess
import sys
import tarfile
import time
from pathlib import Path

import pytest

from processes import DEADLINE_S, until
from test_data import chain, directory, network, release  # noqa: F401
from test_mechanisms import Lab, lab, sidecar  # noqa: F401
from volumes import SOURCE, shell, state

# ruff: noqa: F811  # pytest passes the imported fixtures by their names.

LOST = "comes from a checkpoint that was incomplete or outdated"


class Fleet:
    """Validators whose volumes are directories."""

    def __init__(self, directory: Path, **volumes: str) -> None:
        self.directory = directory
        script = Path(__file__).with_name("backup_kubectl.py")
        (directory / "kubectl").write_text(f"#!/bin/sh\nexec '{sys.executable}' -S '{script}' \"$@\"\n")
        (directory / "kubectl").chmod(0o755)
        self.mount(**volumes)

    def mount(self, **volumes: str) -> None:
        """Give each validator the PVC of this directory."""
        (self.directory / "cluster.json").write_text(json.dumps(volumes))

    def run(self, line: str, *, code: int = 0) -> str:
        """Run the plugin, check its exit code, and return its output."""
        result = subprocess.run(
            [os.environ["MYCELIUM_PLUGIN"], *line.split()],
            cwd=self.directory,
            env=os.environ | {"KUBECTL_PATH": "./kubectl"},
            capture_output=True,
            text=True,
            timeout=DEADLINE_S,
            check=False,
        )
        assert result.returncode == code, result.stdout + result.stderr
        return result.stdout + result.stderr

    def saved(self, name: str, path: str = "scores") -> str:
        """Return the start of a file in the archive that `backup all` has for a validator."""
        (archive,) = self.directory.glob(f"backup/files/*.{name}.mycelium-data.*")
        with tarfile.open(archive) as tar:
            file = tar.extractfile(path)
            assert file
            return file.read(5).decode()


def next_second() -> None:
    """Wait until a new file is newer than the existing ones, even in an archive, which stores whole seconds."""
    now = int(time.time())
    until("the next second", lambda: time.time() > now + 1.05)


def take_over(lab: Lab, fleet: Fleet, volume: str) -> None:
    """Start the validator from its checkpoint on another volume."""
    lab.restore(lab.directory / volume)
    fleet.mount(a=volume)


def test_takeover_from_an_outgrown_checkpoint_keeps_the_archive(lab: Lab) -> None:
    fleet = Fleet(lab.directory, a="old")
    shell(lab.old, "echo day-2 >scores")
    with lab.saving(lab.old, "--max-mib=1"):
        next_second()
        shell(lab.old, "echo day-7 >../scores; truncate -s 2M ../scores; mv ../scores .")
        until("the failure", lambda: lab.sidecar.get("/v1/status")["checkpoint"]["reason"] == "TooLarge")
    fleet.run("backup all backup")
    fleet.run("backup state a scores.tar.gz")
    take_over(lab, fleet, "new")
    assert LOST in fleet.run("backup all backup", code=1)
    assert "lacked `scores`" in fleet.run("backup state a scores.tar.gz --force", code=1)
    assert fleet.saved("a") == "day-7"

    fleet.run("restore state a scores.tar.gz --replace")
    assert (lab.new / "scores").read_text().startswith("day-7")
    fleet.run("backup state a scores.tar.gz --force")


def test_second_takeover_does_not_hide_an_earlier_version_in_the_first_checkpoint(lab: Lab) -> None:
    fleet, database = Fleet(lab.directory, a="old"), f"{SOURCE}/subnet/db"
    shell(lab.old, f"echo day-2 >{database}")
    with lab.saving(lab.old, "--max-mib=1"):
        shell(lab.old, f"echo day-7 >../db; truncate -s 2M ../db; mv ../db {database}")
        assert lab.saved()["reason"] == "DataNotCopied"
    fleet.run("backup all backup")
    take_over(lab, fleet, "new")
    lab.install(lab.new)
    with lab.saving(lab.new):
        assert lab.saved()["reason"] is None
    take_over(lab, fleet, "old")
    assert (lab.old / database).read_text() == "day-2\n"
    assert LOST in fleet.run("backup all backup", code=1)
    assert fleet.saved("a", database) == "day-7"


def test_takeover_from_a_current_checkpoint_is_no_loss_however_old_it_is(lab: Lab) -> None:
    fleet = Fleet(lab.directory, a="old")
    with lab.saving(lab.old):
        next_second()
        fleet.run("backup all backup")
        fleet.run("backup state a scores.tar.gz")
    take_over(lab, fleet, "new")
    assert "is complete" in fleet.run("backup all backup")
    fleet.run("backup state a scores.tar.gz --force")


def test_standby_that_starts_without_a_checkpoint_keeps_the_archive(lab: Lab) -> None:
    fleet = Fleet(lab.directory, a="old")
    lab.new.mkdir()
    shell(lab.old, "echo day-7 >scores")
    next_second()
    fleet.run("backup state a scores.tar.gz")
    take_over(lab, fleet, "new")
    shell(lab.new, "echo fresh >scores")
    assert "that archive is kept" in fleet.run("backup state a scores.tar.gz --force", code=1)


def test_force_accepts_only_the_losses_that_the_user_has_seen(tmp_path: Path) -> None:
    shell(tmp_path, "mkdir a b a2 b2; echo day-7 | tee a/scores b/scores; echo fresh | tee a2/scores b2/scores")
    fleet = Fleet(tmp_path, a="a", b="b")
    fleet.run("backup all backup")
    fleet.mount(a="a2", b="b")
    fleet.run("backup all backup", code=1)
    fleet.mount(a="a2", b="b2")
    output = fleet.run("backup all backup --force", code=1)
    assert "validator/a: --force accepts" in output
    assert "error: default/validator/b: the data on the volume" in output
    assert [fleet.saved("a"), fleet.saved("b")] == ["fresh", "day-7"]


def test_state_of_any_size_is_saved_and_restored(tmp_path: Path) -> None:
    shell(tmp_path / "old", "mkdir -p ../new $CODE/subnet; echo day-7 >scores; truncate -s 257M $CODE/subnet/db")
    fleet = Fleet(tmp_path, a="old")
    fleet.run("backup state a scores.tar.gz")
    shell(tmp_path / "old", "mv $CODE/subnet/db .")
    fleet.run("backup state a moved.tar.gz")
    fleet.mount(a="new")
    for archive, database in (("scores", f"{SOURCE}/subnet/db"), ("moved", "db")):
        fleet.run(f"restore state a {archive}.tar.gz --replace")
        assert (tmp_path / "new" / database).stat().st_size == 257 << 20


@pytest.mark.parametrize(
    ("change", "flags", "message"),
    [
        ("rm scores", "", "contains no data"),
        ("truncate -s 2M $CODE/subnet/db", "--max-mib=1", "no usable copy of `/code/subnet/db`"),
    ],
)
def test_state_with_missing_data_leaves_the_old_file(tmp_path: Path, change: str, flags: str, message: str) -> None:
    shell(tmp_path / "a", "mkdir -p $CODE/subnet; echo day-7 >scores")
    fleet = Fleet(tmp_path, a="a")
    fleet.run("backup state a scores.tar.gz")
    before = (tmp_path / "scores.tar.gz").read_bytes()
    shell(tmp_path / "a", change)
    assert message in fleet.run(f"backup state a scores.tar.gz --force {flags}", code=1)
    assert (tmp_path / "scores.tar.gz").read_bytes() == before
    assert not list(tmp_path.glob(".mycelium-partial-*"))


@pytest.mark.parametrize("remedy", ["restore", "rename"])
def test_fresh_scores_on_an_emptied_volume_do_not_replace_the_old_file(tmp_path: Path, remedy: str) -> None:
    shell(tmp_path / "a", "echo day-7 >scores")
    fleet, backup = Fleet(tmp_path, a="a"), "backup state a scores.tar.gz --force"
    fleet.run(backup)
    before = (tmp_path / "scores.tar.gz").read_bytes()
    shell(tmp_path / "a", "rm scores")
    fleet.run(backup, code=1)
    shell(tmp_path / "a", "echo fresh >scores")
    assert "was found empty after `scores.tar.gz` was saved" in fleet.run(backup, code=1)
    assert (tmp_path / "scores.tar.gz").read_bytes() == before
    if remedy == "restore":
        fleet.run("restore state a scores.tar.gz --replace")
    else:
        (tmp_path / "scores.tar.gz").rename(tmp_path / "day-7.tar.gz")
        next_second()
        fleet.run(backup)
    fleet.run(backup)


@pytest.mark.parametrize(
    ("layout", "wipe"),
    [
        ("true", "rm -rf a"),
        ("mkdir -p $CODE/subnet", "rm -rf a"),
        ("mkdir -p $CODE/subnet", "find a -mindepth 1 -delete"),
    ],
)
def test_volume_that_is_wiped_and_refilled_between_two_runs_keeps_its_archives(
    tmp_path: Path, layout: str, wipe: str
) -> None:
    shell(tmp_path / "a", f"{layout}; echo day-7 >scores")
    fleet, backup = Fleet(tmp_path, a="a"), "backup state a scores.tar.gz --force"
    fleet.run("backup all backup")
    fleet.run(backup)
    shell(tmp_path, wipe)
    shell(tmp_path / "a", f"{layout}; echo fresh >scores")
    # A copy of the archive has a new modification time.
    (tmp_path / "scores.tar.gz").touch()
    for _ in range(2):
        assert "has disappeared" in fleet.run("backup all backup", code=1)
        assert "was wiped or replaced after `scores.tar.gz` was saved" in fleet.run(backup, code=1)
    assert fleet.saved("a") == "day-7"

    state(tmp_path / "a", "import", "--all", "--replace", stdin=(tmp_path / "scores.tar.gz").read_bytes())
    fleet.run("backup all backup")
    fleet.run(backup)


def test_takeover_does_not_hide_a_wipe(lab: Lab) -> None:
    fleet = Fleet(lab.directory, a="old")
    shell(lab.old, "echo day-7 >scores")
    fleet.run("backup all backup")
    shell(lab.directory, "chmod -R u+w old; rm -r old; mkdir old; echo fresh >old/scores")
    with lab.saving(lab.old):
        pass
    take_over(lab, fleet, "new")
    assert "has disappeared" in fleet.run("backup all backup", code=1)
    assert fleet.saved("a") == "day-7"


def test_rollback_saved_set_and_migration_are_no_losses(tmp_path: Path) -> None:
    shell(tmp_path, "mkdir a new; echo day-7 >a/scores")
    fleet = Fleet(tmp_path, a="a")

    def back_up() -> None:
        fleet.run("backup all backup")
        fleet.run("backup state a scores.tar.gz --force")

    back_up()
    for line in ("switch --to=new --id=1", "switch --to=old --id=1", "restore-set --set=aside"):
        state(tmp_path / "a", *line.split())
        back_up()
    settings = json.dumps({"mergedVolumes": [str(tmp_path / "new")]})
    archive = subprocess.check_output(["tar", "-czf", "-", "scores"], cwd=tmp_path / "a")  # noqa: S607
    state(tmp_path / "new", "import", "--merge", f"--settings={settings}", stdin=archive)
    fleet.mount(a="new")
    back_up()


def test_archive_without_files_is_not_restored(tmp_path: Path) -> None:
    shell(tmp_path, "mkdir a empty; echo day-7 >a/scores; tar -czf empty.tar.gz -C empty .")
    assert "has no files" in Fleet(tmp_path, a="a").run("restore state a empty.tar.gz --replace", code=1)
    assert (tmp_path / "a/scores").exists()
