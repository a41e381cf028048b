"""Debian packages. They are downloaded to the volume once, and installed from there at each start of a container."""

from __future__ import annotations

import hashlib
import os
from pathlib import Path
from typing import TYPE_CHECKING

import commands

if TYPE_CHECKING:
    from settings import Settings

# The sets of the running pod, of the two to go back to, and of some edits that have failed.
SETS_MAX = 6


def download(settings: Settings) -> None:
    """Download the packages that the image lacks, unless the volume has them."""
    if not settings.packages:
        return
    if os.geteuid() != 0:
        raise commands.InstallError("source.packages needs root: use an image that has the packages")
    directory = _directory(settings)
    if not (directory / "complete").exists():
        for old in sorted(directory.parent.glob("*"), key=os.path.getmtime, reverse=True)[SETS_MAX - 1 :]:
            commands.remove(old / "complete")
            commands.remove(old)
        for part in ("lists", "archives"):
            (directory / part / "partial").mkdir(parents=True, exist_ok=True)
        _apt(settings, "update", "--option=APT::Update::Error-Mode=any")
        _apt(settings, "install", "--download-only", "--no-install-recommends", "--", *settings.packages)
        commands.write(directory / "complete", "")
    directory.touch()


def install(settings: Settings) -> None:
    """Install the packages in this container."""
    if settings.packages:
        _apt(settings, "install", "--no-download", "--no-install-recommends", "--", *settings.packages)


def _directory(settings: Settings) -> Path:
    """Another image needs other archives."""
    key = commands.read(Path("/var/lib/dpkg/status")) + " ".join(sorted(settings.packages))
    return settings.volume / "packages" / hashlib.sha256(key.encode()).hexdigest()[:12]


def _apt(settings: Settings, *arguments: str) -> None:
    directory = _directory(settings)
    options = [
        f"Dir::State::Lists={directory}/lists",
        f"Dir::Cache::Archives={directory}/archives",
        "APT::Keep-Downloaded-Packages=true",
        # Otherwise a name that apt does not know is a regular expression.
        "APT::Cmd::Pattern-Only=true",
        # The containers of a pod read the same archives at the same time.
        "Debug::NoLocking=true",
        "Dpkg::Options::=--force-unsafe-io",
    ]
    command = ["apt-get", "--yes", "--quiet", *(f"--option={option}" for option in options), *arguments]
    env = {**os.environ, "DEBIAN_FRONTEND": "noninteractive"}
    commands.run(
        command, "cannot install source.packages", "check the names and the mirror", cwd=settings.root, env=env
    )
