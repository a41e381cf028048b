"""The installer of `spec.source` opens the volume of an earlier release without a server, and loses no file."""

import json
import os
import platform
import subprocess
import sys
from pathlib import Path

import pytest

from volumes import unpack

INSTALLER = Path(__file__).parents[2] / "operator/installer/src"
ARCHIVE = Path(__file__).with_name("b397633") / "source.tar.gz"
SOURCE = {
    "repository": "https://git.example/owner/subnet.git",
    "install": "cp --remove-destination version .venv/installed",
    "packages": [],
}
FIRST = "f4dc0d65e40ab130d9a1f36461ef11886dd817bd"
SECOND = "8217f9f1c425caca25c87547dfcc951620eb5d4e"
# A restart, a rollback and a retry: the commit, the kept commits, and the content of `version` and `settings`.
PODS = [
    (SECOND, [FIRST], "2", "default-2"),
    (FIRST, [FIRST, SECOND], "1", "edited"),
    (SECOND, [FIRST, SECOND], "2", "default-2"),
]
IMAGE_PYTHON = "/usr/bin/python3"


class Volume:
    """The containers that mount `root` at `/code`."""

    def __init__(self, directory: Path, root: Path, python: str, **source: str) -> None:
        self.root, self.python = root, python
        self.tree = self.root / "subnet"
        self.settings = json.dumps(SOURCE | source | {"root": str(self.root), "fetched": str(directory / "fetched")})

        # The installer downloads uv unless the image has one. No step runs it.
        uv = directory / "bin/uv"
        uv.parent.mkdir(exist_ok=True)
        uv.write_text("#!/bin/sh\nexit 1\n")
        uv.chmod(0o755)
        self.env = {
            "PATH": f"{uv.parent}:{os.environ['PATH']}",
            "HOME": str(self.root / "home"),
            # An installer that needs a server fails before it connects.
            "GIT_ALLOW_PROTOCOL": "file",
            "PIP_NO_INDEX": "1",
        }

    def step(self, name: str, *program: str, **variables: str) -> str:
        """Run one container, and return its output."""
        command = [self.python, "-IBSu", str(INSTALLER), name, self.settings, *program]
        cwd = self.tree if name == "run" else self.root
        result = subprocess.run(command, env=self.env | variables, cwd=cwd, capture_output=True, text=True, check=False)
        assert result.returncode == 0, f"`{name}` has failed:\n{result.stdout}{result.stderr}"
        return result.stdout

    def start_and_check(self, commit: str, kept: list[str], version: str, settings: str) -> None:
        """Run the init containers of a new pod, and check what its program finds."""
        for name in ("fetch", "install"):
            self.step(name, SOURCE_RELEASE=f"main@{commit}", SOURCE_KEPT=" ".join(kept))
        expected = {
            "git rev-parse HEAD": commit,
            "cat version": version,
            "cat .venv/installed": version,
            "cat settings": settings,
            "cat scores": "0.5",
            "cat ~/cache": "model",
            "python -c 'import sys; print(sys.prefix)'": str(self.tree / ".venv"),
        }
        lines = self.step("run", "sh", "-ec", "\n".join(expected)).splitlines()
        assert dict(zip(expected, lines, strict=True)) == expected


def is_system_of_the_image() -> bool:
    """The installer is not asked, because a change of its names must fail the test and not skip it."""
    try:
        system = platform.freedesktop_os_release()
    except OSError:
        return False
    found = (system["ID"], system.get("VERSION_CODENAME"), platform.machine())
    return found == ("debian", "bookworm", "x86_64") and Path(IMAGE_PYTHON).resolve().match("python3.11")


def test_files_survive_a_restart_a_rollback_and_a_retry(tmp_path: Path) -> None:
    volume = Volume(tmp_path, unpack(ARCHIVE, tmp_path / "code"), sys.executable)
    for pod in PODS:
        volume.start_and_check(*pod)


def test_same_image_installs_nothing_again(tmp_path: Path) -> None:
    if not is_system_of_the_image():
        pytest.skip(f"the environments of the archive need Debian 12 on x86-64 with {IMAGE_PYTHON}")
    volume = Volume(tmp_path, unpack(ARCHIVE, tmp_path / "code"), IMAGE_PYTHON)
    # `install` replaces these files, so a repeated installation gives them a new time.
    for installed in volume.root.rglob("installed"):
        os.utime(installed, (0, 0))
    for pod in PODS:
        volume.start_and_check(*pod)
        assert (volume.tree / ".venv/installed").stat().st_mtime == 0, f"commit {pod[0]} was installed again"
