"""Installs the packages in `source.initialRequirements` that are not from an index: `NAME@./PATH` and `NAME@URL`.

A path belongs to the repository, so it is installed again for each commit. A URL is a preference, like a version.
"""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

import commands
import dependencies

if TYPE_CHECKING:
    from settings import Release, Settings


def install_missing(settings: Settings, env: dict[str, str]) -> None:
    """Runs before the commit's own installation, which may require these packages by name."""
    present = dependencies.installed(settings.venv)
    for name, source in _requirements():
        if not any(one.startswith(dependencies.pin(name, "")) for one in present):
            _install(settings, name, source, env, "--no-deps")


def complete(settings: Settings, release: Release, env: dict[str, str]) -> None:
    """Runs afterwards. The commit may have replaced a pinned URL by its branch, or added a dependency to a path."""
    for name, source in _requirements():
        if release.commit == env.get("SOURCE_INITIAL_COMMIT"):
            _install(settings, name, source, env, "--no-deps")
        elif source.startswith("./"):
            _install(settings, name, source, env)


def provides(pinned: str) -> bool:
    """Whether `NAME==VERSION` is one of these packages."""
    return any(pinned.startswith(dependencies.pin(name, "")) for name, _ in _requirements())


def _requirements() -> list[tuple[str, str]]:
    entries = (entry.partition("@") for entry in os.environ.get("SOURCE_REQUIREMENTS", "").split())
    return [(name, source) for name, _, source in entries if source]


def _install(settings: Settings, name: str, source: str, env: dict[str, str], *flags: str) -> None:
    """A failure is only a warning, because a later commit may have dropped the package."""
    is_directory = source.startswith("./") and (settings.tree / source).is_dir()
    requirement = f"--editable={source}" if is_directory else f"{name} @ {source}"
    command = [*dependencies.uv_pip_command(settings, "install"), *flags, requirement]
    fix = "check its source, or remove it from source.initialRequirements"
    try:
        commands.run(command, f"cannot install {name}", fix, cwd=settings.tree, env=env)
    except (commands.ServerError, commands.FullVolumeError):
        raise
    except commands.InstallError as error:
        print(f"warning: {error}")
