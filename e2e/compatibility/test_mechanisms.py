"""Migrations, rollbacks, checkpoints and backups agree on which files are data, and report the data that they skip."""

import contextlib
import json
import os
import shutil
import sqlite3
import stat
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from backup_kubectl import CREATED, HELD
from processes import DEADLINE_S, Json, Validator, reserved_port, until
from test_data import chain, directory, network, open_store, release  # noqa: F401
from test_source import Volume
from volumes import SOURCE, command, shell, state, unpack

# ruff: noqa: F811  # pytest passes the imported fixtures by their names.

SETTINGS = {"hasSource": True, "exclude": ["*.ckpt"]}
FLAG = f"--settings={json.dumps(SETTINGS)}"
DATA_DIRECTORIES = [".", SOURCE, f"{SOURCE}/subnet", f"{SOURCE}/home", f"{SOURCE}/home/.bittensor"]
# Each data directory gets these files, and an SQLite database whose only row is in its write-ahead log.
DATA = r"""
mkdir -p empty level read-only; echo log >level/000012.log; echo MANIFEST-1 >level/CURRENT; touch level/LOCK
for name in secret tool read-only/file ' -a*b "ä"' "$(printf 'new\nline\377')" "$(printf %0200d 1)"; do
  echo "$name" >"./$name"
done
chmod 400 secret; chmod 751 tool; chmod 750 level; chmod 555 read-only; ln -s level/CURRENT link; ln -s gone dangling
"""
DATABASE = """
import os, sqlite3
database = sqlite3.connect("scores.db")
database.executescript("PRAGMA journal_mode = wal; CREATE TABLE scores (uid); INSERT INTO scores VALUES (7)")
os._exit(0)
"""
# Files below `/code`, by their class.
OTHERS = {
    "data": ["subnet/settings", "subnet/neurons/scores", "home/.cache/subnet/scores"],
    "code": ["subnet/neurons/validator.py"],
    "cache": ["home/.cache/huggingface/hub/model"],
    "log": ["subnet/events.log"],
    "key": ["home/.bittensor/wallets/owner/hotkeys/hot"],
    "environment": ["subnet/env/pyvenv.cfg", "subnet/neurons/__pycache__/validator.pyc"],
    "excluded": ["subnet/epoch.ckpt"],
}
# A cluster with one pod that waits for its data. `exec` runs the real sidecar, and the other stand-in stores the holds.
KUBECTL = f"""#!/bin/sh
case "$*" in
  *exec*) exec "$MYCELIUM_SIDECAR" state import --merge --dir=mounts ;;
  *-holds*|*create*) exec '{sys.executable}' -S '{Path(__file__).with_name("backup_kubectl.py")}' "$@" ;;
  *"get configmap"*) ;;
  *get*"pod mycelium-files"*) echo '{{"apiVersion": "v1", "kind": "Pod", "status": {{"containerStatuses": []}}}}' ;;
  *get*) cat objects.json ;;
esac
"""


class Lab:
    """A volume with the sample tree, an empty one, and a sidecar that starts when it is needed."""

    def __init__(self, directory: Path, request: pytest.FixtureRequest) -> None:
        self.directory, self.request = directory, request
        self.old, self.new = directory / "old", directory / "new"
        self.commit = shell(
            directory / "repository",
            """git init -q; mkdir neurons; echo code >neurons/validator.py; echo default >settings; git add .
            git -c user.name=owner -c user.email=owner@git.example commit -qm first; git rev-parse HEAD""",
        )
        shell(self.old, "git clone -q ../repository $CODE/subnet")
        for name in DATA_DIRECTORIES:
            shell(self.old / name / "sample", f"{DATA}\n'{sys.executable}' -c '{DATABASE}'")
        for kind, names in OTHERS.items():
            for name in names:
                (self.old / SOURCE / name).parent.mkdir(parents=True, exist_ok=True)
                (self.old / SOURCE / name).write_text(f"{kind}\n")

    @property
    def sidecar(self) -> Validator:
        """The only member of a group."""
        sidecar: Validator = self.request.getfixturevalue("sidecar")
        return sidecar

    @contextlib.contextmanager
    def saving(self, volume: Path, *flags: str, **settings: str) -> Iterator[None]:
        """Run the checkpoint container of a pod."""
        self.restore(volume)
        flags += (f"--socket={self.sidecar.socket}", f"--settings={json.dumps(SETTINGS | settings)}")
        with subprocess.Popen(command(volume, "save", "--interval-s=1", *flags)) as saver:
            try:
                self.saved()
                yield
            finally:
                saver.terminate()

    def saved(self) -> Json:
        """Wait for a checkpoint of the present files, and return its status."""
        now = time.time() * 1000

        def newer() -> Json | None:
            status = self.sidecar.get("/v1/status").get("checkpoint")
            return status if status and (status["time_ms"] or 0) > now else None

        return until("a checkpoint", newer)

    def restore(self, volume: Path) -> None:
        """Run the container that restores the checkpoint."""
        state(volume, "restore", f"--socket={self.sidecar.socket}", FLAG)

    def install(self, volume: Path) -> None:
        """Run the containers of `spec.source`."""
        source = {"repository": f"file://{self.directory}/repository", "install": "true"}
        code = Volume(self.directory, volume / SOURCE, sys.executable, **source)
        for step in ("fetch", "install"):
            code.step(step, SOURCE_RELEASE=f"main@{self.commit}")


@pytest.fixture
def sidecar(directory: Path, network: Json) -> Iterator[Validator]:
    with reserved_port() as port:
        member = network["group"]["members"][0] | {"address": f"127.0.0.1:{port}"}
        network["group"] |= {"bootstrapped": False, "members": [member]}
        network["store"] = {}
        validator = Validator(directory, 1, network, member["address"])
        with validator.running():
            open_store(validator)
            yield validator


@pytest.fixture
def lab(directory: Path, request: pytest.FixtureRequest) -> Lab:
    return Lab(directory, request)


def backup_state(lab: Lab) -> str:
    exported = state(lab.old, "export", FLAG)
    state(lab.new, "import", stdin=exported.stdout)
    return exported.stderr.decode()


def backup_all(lab: Lab) -> str:
    exported = state(lab.old, "export", "--all", FLAG)
    state(lab.new, "import", "--all", stdin=exported.stdout)
    return exported.stderr.decode()


def save_set(lab: Lab) -> str:
    """The new release deletes all files."""
    saved = state(lab.old, "switch", "--to=new", "--id=1", FLAG)
    shell(lab.new, "mkdir .mycelium-state; mv ../old/.mycelium-state/files-v1 .mycelium-state")
    return saved.stdout.decode()


def rollback(lab: Lab) -> str:
    return save_set(lab) + state(lab.new, "switch", "--to=old", "--id=1").stdout.decode()


def restored_set(lab: Lab) -> str:
    return save_set(lab) + state(lab.new, "restore-set", "--set=copy").stdout.decode()


def checkpoint(lab: Lab) -> str:
    with lab.saving(lab.old):
        assert lab.saved()["problem"] is None
    lab.restore(lab.new)
    return ""


def migration(lab: Lab) -> str:
    mounts = [{"name": "claim", "mountPath": path} for path in ("/state", "/code")]
    volumes = [
        {"name": "claim", "persistentVolumeClaim": {"claimName": "data"}},
        {"name": "first-start", "configMap": {"name": "gate"}},
    ]
    pod = {"nodeName": "m", "volumes": volumes, "containers": [{"name": "sidecar", "volumeMounts": mounts}]}
    node = {"kind": "Validator", "metadata": {"name": "v"}, "spec": {"source": {}, "template": {"spec": pod}}}
    hold = {"reason": "WaitingForData", "id": "", "owner": "its manifest", "since": CREATED}
    node["status"] = {"holds": [hold], "conditions": [HELD | {"status": "True"}]}
    placeholder = {"name": "validator-v", "annotations": {"mycelium.network/held": "WaitingForData"}}
    objects = [node, {"apiVersion": "v1", "kind": "Pod", "metadata": placeholder, "spec": pod}]
    (lab.directory / "cluster.json").write_text("{}")
    (lab.directory / "objects.json").write_text(json.dumps({"items": objects}))
    (lab.directory / "kubectl").write_text(KUBECTL)
    script = f"""chmod +x kubectl; mkdir mounts; export KUBECTL_PATH=./kubectl; exec 2>&1
        "$MYCELIUM_PLUGIN" copy --timeout=20s v old /state
        "$MYCELIUM_PLUGIN" copy --timeout=20s v old/{SOURCE} /code --exclude=subnet
        "$MYCELIUM_PLUGIN" copy --timeout=20s v old/{SOURCE}/subnet /code/subnet
        mv mounts/state new; mkdir new/.mycelium-state; mv mounts/code new/{SOURCE}"""
    return shell(lab.directory, script)


def reverted_migration(lab: Lab) -> str:
    """The plugin applies further rules to this archive, which depend on the files that it finds on the host."""
    shell(lab.directory, f"mkdir mounts; mv old/{SOURCE} mounts/code; mv old mounts/state")
    packed = state(lab.directory / "mounts", "export", "--path=.", "--newer-than=0")
    (lab.directory / "archive").write_bytes(packed.stdout)
    unpack(lab.directory / "archive", lab.directory / "host")
    shell(lab.directory, f"mv host/state new; mkdir new/.mycelium-state; mv host/code new/{SOURCE}")
    return packed.stderr.decode()


def describe(volume: Path) -> dict[Path, object]:
    """Content, mode and time of the sample files. A migration lets the owner write each directory."""
    found: dict[Path, object] = {}
    for path in (path for name in DATA_DIRECTORIES for path in (volume / name / "sample").rglob("*")):
        name, attributes = path.relative_to(volume), path.lstat()
        if path.is_symlink():
            found[name] = path.readlink()
        elif path.is_dir():
            found[name] = attributes.st_mode | stat.S_IWUSR
        elif path.name != "scores.db-shm":
            found[name] = (path.read_bytes(), attributes.st_mode, int(attributes.st_mtime))
    return found


@pytest.mark.parametrize(
    ("mechanism", "classes", "reported"),
    [
        (migration, "data cache log excluded", "wallets` is left out"),
        (reverted_migration, "data code cache log key excluded", "link` (0 KiB, a symlink)"),
        (rollback, "data code key", "from before the update"),
        (restored_set, "data code key", "a rollback gets the copy"),
        (checkpoint, "data key", ""),
        (backup_state, "data code", "`/code/home/.bittensor/wallets` (1 KiB, a wallet)"),
        (backup_all, "data code", "`/code/home/.bittensor/wallets` (1 KiB, a wallet)"),
    ],
)
def test_sample_tree_arrives(lab: Lab, mechanism: Callable[[Lab], str], classes: str, reported: str) -> None:
    expected = describe(lab.old)
    assert len(expected) == 16 * len(DATA_DIRECTORIES)
    assert reported in mechanism(lab)
    if "a symlink" in reported:
        expected = {name: entry for name, entry in expected.items() if not isinstance(entry, Path)}
    assert describe(lab.new) == expected
    for name in DATA_DIRECTORIES:
        with contextlib.closing(sqlite3.connect(lab.new / name / "sample/scores.db")) as database:
            assert database.execute("SELECT uid FROM scores").fetchall() == [(7,)]
    files = {name: lab.new / SOURCE / name for names in OTHERS.values() for name in names}
    arrived = {name: file.read_text() for name, file in files.items() if file.exists()}
    assert arrived == {name: f"{kind}\n" for kind in classes.split() for name in OTHERS[kind]}


def test_standby_gets_its_code_back_and_can_roll_back(lab: Lab) -> None:
    files = "scores $CODE/subnet/settings $CODE/home/scores"
    shell(lab.old, f"echo old | tee {files}")
    state(lab.old, "switch", "--to=new", "--id=1", FLAG)
    with lab.saving(lab.old, update="1"):
        shell(lab.old, f"echo converted | tee {files}")
        assert lab.saved()["reason"] is None
    lab.restore(lab.new)
    for code, scores in (("new", "converted"), ("old", "old"), ("returning", "converted")):
        state(lab.new, "switch", f"--to={code}", "--id=1", FLAG)
        lab.install(lab.new)
        assert shell(lab.new, f"cat {files} $CODE/subnet/neurons/validator.py").split() == [*[scores] * 3, "code"]


def test_rollback_restores_the_scores_beside_a_model_in_the_checkout(lab: Lab) -> None:
    lab.install(lab.old)
    shell(lab.old, "echo old | tee scores $CODE/subnet/scores; truncate -s 3G $CODE/subnet/model")
    state(lab.old, "switch", "--to=new", "--id=1")
    old_commit = lab.commit
    script = "echo new >neurons/validator.py; git -c user.name=owner -c user.email=owner@git.example commit -qam second"
    lab.commit = shell(lab.directory / "repository", f"{script}; git rev-parse HEAD")
    lab.install(lab.old)
    shell(lab.old, "echo converted | tee scores $CODE/subnet/scores")
    assert b"were restored" in state(lab.old, "switch", "--to=old", "--id=1").stdout
    lab.commit = old_commit
    lab.install(lab.old)
    files = "scores $CODE/subnet/scores $CODE/subnet/neurons/validator.py"
    assert shell(lab.old, f"cat {files}").split() == ["old", "old", "code"]
    assert (lab.old / SOURCE / "subnet/model").stat().st_size == 3 << 30


def test_standby_without_the_old_files_says_so(lab: Lab) -> None:
    with lab.saving(lab.old, update="1"):
        assert lab.saved()["reason"] == "NoRollbackCopy"
    lab.restore(lab.new)
    assert b"there is no copy" in state(lab.new, "switch", "--to=new", "--id=1").stdout
    assert b"keeps the newer files" in state(lab.new, "switch", "--to=old", "--id=1").stdout


def test_checkpoint_tells_a_model_from_data_that_keeps_changing(lab: Lab) -> None:
    shell(lab.old, "truncate -s 2M old-model; touch -d 2020-01-01 old-model; echo small >$CODE/subnet/db")
    with lab.saving(lab.old, "--max-mib=1"):
        shell(lab.old, "truncate -s 3M ../model; mv ../model $CODE/home")
        status = lab.saved()
        assert status["reason"] == "StaticFilesSkipped"
        assert "`/code/home/model` (3 MiB, over the limit), `old-model` (2 MiB" in status["problem"]
        shell(lab.old, "truncate -s 4M $CODE/subnet/db; echo newest >scores")
        status = lab.saved()
        assert status["reason"] == "DataNotCopied"
        assert "keeps writing: `/code/subnet/db` (4 MiB, over the limit)." in status["problem"]
    lab.restore(lab.new)
    assert shell(lab.new, "cat scores $CODE/subnet/db").split() == ["newest", "small"]


def test_full_store_and_busy_files_leave_the_checkpoint_of_the_state(lab: Lab) -> None:
    home = lab.old / SOURCE / "home"
    # A hotkey without replicas may store 4 MiB.
    (home / "noise").write_bytes(os.urandom(5 << 20))
    with lab.saving(lab.old):
        assert "`/code/home/noise` (5 MiB" in lab.saved()["problem"]
        (home / "noise").unlink()
        script = "while :; do echo $((i = i + 1)) >counter; sleep 0.01; done"
        with subprocess.Popen(["timeout", str(DEADLINE_S), "sh", "-c", script], cwd=home) as writer:  # noqa: S607
            try:
                until("the report", lambda: "KiB, kept changing" in (lab.saved()["problem"] or ""))
                lab.restore(lab.new)
            finally:
                writer.terminate()
    assert describe(lab.new) == describe(lab.old)


def test_restart_keeps_newer_scores_in_the_checkout(lab: Lab) -> None:
    shutil.move(lab.old / "sample", lab.directory)
    with lab.saving(lab.old):
        pass
    shell(lab.old, "echo unsaved >$CODE/subnet/scores")
    lab.restore(lab.old)
    assert shell(lab.old, "cat $CODE/subnet/scores") == "unsaved"
