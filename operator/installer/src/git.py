"""Runs git in the work tree."""

from __future__ import annotations

import os
import subprocess
from typing import TYPE_CHECKING

import commands

if TYPE_CHECKING:
    from settings import Settings


def git(settings: Settings, *arguments: str, stdin: str = "") -> str:
    """The output of a command that must succeed."""
    command = ["git", "-c", "gc.autoDetach=false", "-c", "core.logAllRefUpdates=false", *arguments]
    result = subprocess.run(command, cwd=settings.tree, input=os.fsencode(stdin), capture_output=True, check=False)
    if result.returncode:
        fix = f"if this persists, delete {settings.tree}/.git"
        raise commands.failure(f"`git {arguments[0]}` failed", result.stderr.decode(errors="replace"), fix)
    return os.fsdecode(result.stdout)


def head(settings: Settings) -> str:
    """The commit of the tree, which is empty before the first checkout."""
    return git(settings, "rev-parse", "--revs-only", "HEAD").strip()


def untracked(settings: Settings) -> set[str]:
    """The paths of the files that no commit has, without the environment."""
    return set(git(settings, "ls-files", "-z", "--others", "--exclude=/.venv", "--exclude=__pycache__").split("\0")) - {
        ""
    }


def paths(settings: Settings, command: str, *arguments: str) -> set[str]:
    """The paths that `diff` or `ls-tree` lists."""
    return set(git(settings, command, "-z", "--name-only", *arguments).split("\0")) - {""}
