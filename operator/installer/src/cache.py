"""Keeps uv's cache from growing with each version of each package.

`uv cache clean` removes all versions of a package, and waits for a program that was started with `uv run`. So this
module deletes unpacked wheels itself. uv downloads a wheel again if it is missing.
"""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

import commands
import dependencies

if TYPE_CHECKING:
    from settings import Settings


def prune(settings: Settings) -> None:
    """Remove the wheels that no environment on the volume uses. A failure only costs space."""
    environments = [settings.venv, settings.other.venv, *settings.volume.glob("environments/*")]
    used = {package for environment in environments for package in dependencies.installed(environment)}
    trash = settings.root / "cache/.trash"
    with contextlib.suppress(OSError):
        for metadata in list(settings.root.glob("cache/archive-v*/*/*-*.dist-info")):
            if dependencies.pin(*metadata.stem.rsplit("-", 1)) not in used:
                commands.remove(trash)
                # uv would install a wheel that is only partly deleted.
                metadata.parent.rename(trash)
        commands.remove(trash)
