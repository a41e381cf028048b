"""Writes the files of a commit.

Programs keep their state in the tree, also in tracked files. So only the files that differ between two commits are
written, as with `git pull --autostash`. `git checkout` would either stop at a conflict, or discard all edits.
An edited file that must be written moves to `replaced/COMMIT`, and returns with that commit.
"""

from __future__ import annotations

import contextlib
import json
import os
from pathlib import Path
from typing import TYPE_CHECKING

import commands
from git import git, head, paths

if TYPE_CHECKING:
    from collections.abc import Iterator

    from settings import Release, Settings


def write_files(settings: Settings, release: Release) -> None:
    """The file `pending` lists the paths that an unfinished checkout may have written."""
    pending, old = settings.records / "pending", head(settings)
    aside, returning = (settings.root / "replaced" / commit for commit in (old or "first", release.commit))
    unfinished = set(json.loads(commands.read(pending) or "[]"))
    files = paths(settings, "ls-tree", "-r", release.commit)
    old_files = paths(settings, "ls-tree", "-r", old) if old else set()
    unedited = old_files - paths(settings, "diff", "--no-renames", old) if old else set()
    changed = paths(settings, "diff", "--no-renames", old, release.commit) if old else set(files)
    changed |= unfinished | _files_in(returning)

    own = {name for name in changed - unedited - unfinished if _exists(settings.tree, name)}
    # A file that the owner stops tracking stays the program's, also after a rollback.
    staying = own - files - _files_in(returning)
    if release.commit in release.kept:
        staying |= {name for name in own - old_files if not (settings.tree / name).is_dir()}
    changed -= staying
    parents = {str(parent) for name in changed & files for parent in Path(name).parents} - changed
    in_the_way = {name for name in parents if _exists(settings.tree, name) and not _is_directory(settings.tree / name)}
    for name in sorted((own - staying) | in_the_way):
        if _exists(settings.tree, name):
            _move(settings.tree / name, aside / name)
            print(f"the commit replaces {name!r}, and your version is in {aside}")

    commands.write(pending, json.dumps(sorted(changed)))
    for name in changed:
        if _exists(settings.tree, name):
            commands.remove(settings.tree / name)
    git(settings, "update-ref", "--no-deref", "HEAD", release.commit)
    git(settings, "reset", "--quiet")
    git(settings, "checkout-index", "--force", "--index", "-z", "--stdin", stdin="\0".join(changed & files))
    for name in own & files & old_files:
        _merge(settings, name, old, aside / name)
    commands.write(pending, "[]")

    for name in _files_in(returning) - staying:
        # A file that finds a directory in its place stays where it is.
        with contextlib.suppress(IsADirectoryError, NotADirectoryError, FileExistsError):
            _move(returning / name, settings.tree / name)


def write_missing_files(settings: Settings, release: Release) -> None:
    """Add the code to a tree that has only the data of a checkpoint. Edited files stay as they are."""
    commands.write(settings.records / "pending", "[]")
    git(settings, "update-ref", "--no-deref", "HEAD", release.commit)
    git(settings, "reset", "--quiet")
    files = paths(settings, "ls-tree", "-r", release.commit)
    missing = [name for name in files if _is_free(settings.tree, name)]
    git(settings, "checkout-index", "--index", "-z", "--stdin", stdin="\0".join(missing))


def _is_free(tree: Path, name: str) -> bool:
    """Whether a file can be created without replacing anything."""
    existing = [tree / parent for parent in Path(name).parents if os.path.lexists(tree / parent)]
    return not os.path.lexists(tree / name) and all(map(_is_directory, existing))


@contextlib.contextmanager
def keeping_data(submodule: Path) -> Iterator[None]:
    """Move restored data out of the way, because git clones a submodule only into an empty directory."""
    held = submodule.with_name(f"{submodule.name}.mycelium-data")
    if _is_directory(submodule) and not (submodule / ".git").exists() and not held.exists():
        # A mount point cannot be renamed.
        with contextlib.suppress(OSError):
            submodule.rename(held)
            submodule.mkdir()
    try:
        yield
    finally:
        for name in _files_in(held):
            _move(held / name, submodule / name)
        commands.remove(held)


def _is_directory(path: Path) -> bool:
    return path.is_dir() and not path.is_symlink()


def _exists(tree: Path, name: str) -> bool:
    """Whether the path is neither behind a link nor a submodule."""
    is_reached = all(_is_directory(tree / parent) for parent in Path(name).parents)
    return is_reached and os.path.lexists(tree / name) and not (tree / name / ".git").exists()


def _files_in(directory: Path) -> set[str]:
    return {str(path.relative_to(directory)) for path in directory.rglob("*") if not _is_directory(path)}


def _move(source: Path, target: Path) -> None:
    # An earlier move has left its empty directories.
    if _is_directory(target) and not _files_in(target):
        commands.remove(target)
    target.parent.mkdir(parents=True, exist_ok=True)
    source.rename(target)


def _merge(settings: Settings, name: str, old: str, edited: Path) -> None:
    """Carry edits over to the new file, unless they conflict."""
    base, new = settings.records / "base", settings.tree / name
    if new.is_symlink():
        return
    with contextlib.suppress(commands.InstallError):
        base.write_bytes(os.fsencode(git(settings, "cat-file", "blob", f"{old}:{name}")))
        new.write_bytes(os.fsencode(git(settings, "merge-file", "--stdout", str(edited), str(base), str(new))))
