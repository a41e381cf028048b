"""Installs the next commit while the program runs, in a pod of its own.

Scripts and editable packages contain their paths. So this container has the directory `next` at `/code`, and installs
in its work tree. The program's next pod takes the commit and the complete environment from there.
"""

from __future__ import annotations

import contextlib
import fcntl
import json
import os
import signal
from pathlib import Path
from typing import TYPE_CHECKING

import commands
import environments
import packages
import tree
from git import git

if TYPE_CHECKING:
    from collections.abc import Iterator

    from settings import Release, Settings

# The result for the operator, if the commit changes none of `updates.paths`.
UNCHANGED = "unchanged"
# The running program must be able to save its state. An installation writes less between two checks.
FREE_BYTES_MIN = 512 << 20
CHECK_SECONDS = 0.2
# The files that decide what is installed. uv itself edits its lock file.
RECIPES = ["*requirements*", "pyproject.toml", "setup.py", "setup.cfg", "uv.toml", "poetry.lock"]


class NoRoomError(Exception):
    """It is no `InstallError`, after which another command would be tried."""


def prepare(settings: Settings, release: Release) -> None:
    """Give the volume the commit, and its environment if that is possible now."""
    with (settings.root / "lock").open("w") as lock:
        # The pod of the commit before may still be ending.
        fcntl.flock(lock, fcntl.LOCK_EX)
        tree.add_commit(settings, release)
        if _changes_no_path(settings, release):
            Path(os.environ["SOURCE_RESULT"]).write_text(UNCHANGED)
            print("the commit does not change any file in updates.paths")
            return
        try:
            with _keeping_room(settings):
                _install(settings, release)
        except (NoRoomError, commands.FullVolumeError):
            commands.remove(settings.root / "cache")
            git(settings, "clean", "-qffdx")
            print("the volume has no room for both versions, so the commit will be installed after the old pod stops")


def _install(settings: Settings, release: Release) -> None:
    tree.reset(settings, release)
    packages.download(settings)
    if environments.find(settings, release.commit):
        return
    if settings.install is not None:
        print("source.install will run after the old pod stops, because it can change files that are in use")
        return
    if git(settings.other, "--no-optional-locks", "diff-index", "--patch", "HEAD", "--", *RECIPES):
        print("the work tree has edited dependencies, so the commit will be installed there after the old pod stops")
        return
    environments.prune(settings, release)
    for name in ("cache", "tools"):
        _share(settings.volume / name, settings.linkable.root / name)
    environments.build(settings, release)
    environments.store(settings)
    print(f"commit {release.commit} is prepared")


def _changes_no_path(settings: Settings, release: Release) -> bool:
    """A name that neither commit has must not stop all updates."""
    paths, running = json.loads(os.environ.get("SOURCE_PATHS", "[]")), os.environ.get("SOURCE_RUNNING", "")
    if not paths or not running or not settings.other.has_commit(running):
        return False
    old = git(settings.other, "ls-tree", running, "--", *paths)
    return bool(old) and old == git(settings, "ls-tree", release.commit, "--", *paths)


def _share(source: Path, target: Path) -> None:
    """Start with links to the program's directory, because uv links to its cache only within one mount."""
    if source.exists() and not target.exists():
        partial = target.with_name("shared.partial")
        commands.remove(partial)
        commands.link_tree(source, partial)
        partial.rename(target)


@contextlib.contextmanager
def _keeping_room(settings: Settings) -> Iterator[None]:
    def check(*_: object) -> None:
        if commands.is_full(settings.root, FREE_BYTES_MIN):
            signal.setitimer(signal.ITIMER_REAL, 0)
            raise NoRoomError

    check()
    signal.signal(signal.SIGALRM, check)
    signal.setitimer(signal.ITIMER_REAL, CHECK_SECONDS, CHECK_SECONDS)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
