"""Files that an installation writes into the work tree, such as a compiled module.

The environment keeps links to them. `prepare` installs in another tree, and a rollback can bring back a tree without
them. So a commit on trial gets them again, as if it had just been installed.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import commands
from git import untracked

if TYPE_CHECKING:
    from pathlib import Path

    from settings import Settings

DIRECTORY = "mycelium-built"
# The record with the name of the environment whose files the tree has.
RECORD = "built"


def untracked_files(settings: Settings) -> set[tuple[str, int]]:
    """The files that no commit has, each with the time of its last change."""
    return {(name, (settings.tree / name).lstat().st_mtime_ns) for name in untracked(settings)}


def collect(settings: Settings, before: set[tuple[str, int]], environment: str) -> None:
    """Keep the files that are new or changed."""
    for name, _ in untracked_files(settings) - before:
        # git lists another repository as one directory.
        is_repository = name.endswith("/")
        for path in _files(settings.tree / name) if is_repository else [settings.tree / name]:
            _replace(path, settings.venv / DIRECTORY / path.relative_to(settings.tree))
    commands.write(settings.records / RECORD, environment)


def apply(settings: Settings, environment: str) -> None:
    """Put the files of the environment into the tree, unless it has them."""
    kept = settings.venv / DIRECTORY
    if not kept.exists() or commands.read(settings.records / RECORD) == environment:
        return
    for path in _files(kept):
        _replace(path, settings.tree / path.relative_to(kept))
    commands.write(settings.records / RECORD, environment)


def _files(directory: Path) -> list[Path]:
    return [path for path in directory.rglob("*") if path.is_symlink() or not path.is_dir()]


def _replace(source: Path, target: Path) -> None:
    target.parent.mkdir(parents=True, exist_ok=True)
    commands.remove(target)
    commands.link(source, target)
