"""One virtual environment for each commit, which is installed once.

A new one starts as a copy of the last working one, made of hard links. So a dependency without a pinned version stays
as it is, as on a machine where the owner's updater runs pip. Its newest release may not fit the code.
"""

from __future__ import annotations

import hashlib
import json
import os
import re
import shutil
import sys
from pathlib import Path
from typing import TYPE_CHECKING

import commands
import dependencies
import packages

if TYPE_CHECKING:
    from settings import Release, Settings

UV = "uv==0.13.15"
# The file in a complete environment that has its name.
MARK = "mycelium-v1"
# uv reads no settings of pip.
OF_PIP = {"PIP_INDEX_URL": "UV_DEFAULT_INDEX", "PIP_EXTRA_INDEX_URL": "UV_INDEX", "PIP_FIND_LINKS": "UV_FIND_LINKS"}


def variables(settings: Settings) -> dict[str, str]:
    """The variables of the installation and of the program."""
    defaults = {
        # uv links to its cache only within one mount.
        "UV_CACHE_DIR": str(settings.root / "cache"),
        # The hook loads in the image's Python.
        "UV_PYTHON_DOWNLOADS": "never",
        # As pip does, for which the owner has written the requirements.
        "UV_INDEX_STRATEGY": "unsafe-best-match",
        "PYTHONUNBUFFERED": "1",
    }
    defaults |= {ours: os.environ[pips] for pips, ours in OF_PIP.items() if os.environ.get(pips)}
    path = f"{settings.venv}/bin:{os.environ.get('PATH', os.defpath)}:{settings.root}/tools/bin"
    return {**defaults, **os.environ, "VIRTUAL_ENV": str(settings.venv), "PATH": path}


def put_away(settings: Settings, release: Release) -> None:
    """Take the environment of another commit out of the tree, and remove those that no rollback needs."""
    name, stored = commands.read(settings.venv / MARK), settings.root / "environments"
    if name == _name(settings, release.commit):
        return
    if name:
        stored.mkdir(exist_ok=True)
        _discard(stored / name)
        settings.venv.rename(stored / name)
    commands.remove(settings.venv)
    for other in stored.glob("*"):
        if other.name.partition("-")[0] not in (release.commit, *release.kept):
            _discard(other)
    if commands.is_full(settings.root):
        commands.remove(settings.root / "cache")


def provide(settings: Settings, release: Release) -> None:
    """Give the tree the environment of the commit."""
    if (settings.venv / MARK).exists():
        return
    commands.remove(settings.venv)
    own, *earlier = (settings.root / "environments" / _name(settings, one) for one in (release.commit, *release.kept))
    if (own / MARK).exists():
        own.rename(settings.venv)
        return

    packages.install(settings)
    base = next((one for one in earlier if (one / MARK).exists()), None)
    if base:
        shutil.copytree(base, settings.venv, symlinks=True, copy_function=_link, ignore=shutil.ignore_patterns(MARK))
    else:
        create = [sys.executable, "-Im", "venv", str(settings.venv)]
        commands.run(create, "cannot create .venv", "use an image such as python:3.12", cwd=settings.root)
        # An updater's `git clean` or `git stash -u` leaves ignored files alone.
        (settings.venv / ".gitignore").write_text("*\n")
    _install_uv(settings)
    if not base:
        dependencies.seed(settings, _initial_requirements(), variables(settings))
    dependencies.install(settings, release, variables(settings))
    if not (settings.venv / "bin/python").exists():
        raise commands.InstallError("source.install has removed .venv: install into that environment")
    commands.write(settings.venv / MARK, own.name)


def _name(settings: Settings, commit: str) -> str:
    """A patch release of the image keeps the name."""
    system = re.findall(r"(?m)^(?:ID|VERSION_CODENAME)=.*", commands.read(Path("/etc/os-release")))
    recipe = [settings.install, sys.executable, sys.version_info[:2], os.uname().machine, system]
    recipe += _initial_requirements()
    return f"{commit}-{hashlib.sha256(json.dumps(recipe).encode()).hexdigest()[:12]}"


def _initial_requirements() -> list[str]:
    return os.environ.get("SOURCE_REQUIREMENTS", "").split()


def _discard(environment: Path) -> None:
    commands.remove(environment / MARK)
    commands.remove(environment)


def _link(source: str, target: str) -> None:
    try:
        os.link(source, target)
    except OSError:
        # Some network volumes have no hard links.
        shutil.copy2(source, target)


def _install_uv(settings: Settings) -> None:
    """An image's own uv wins, because a project can require a version."""
    tools = settings.root / "tools"
    if shutil.which("uv") or commands.read(tools / MARK) == UV:
        return
    # The uv of an earlier release stays until this one is complete.
    partial = settings.root / "tools.partial"
    commands.remove(partial)
    pip = [str(partial / "bin/pip"), "install", "--no-cache-dir", "--disable-pip-version-check", "--only-binary=:all:"]
    for command in ([sys.executable, "-Im", "venv", str(partial)], [*pip, f"--target={partial}/uv", UV]):
        commands.run(command, "cannot install uv", "check the package index, or PIP_INDEX_URL", cwd=settings.root)
    commands.write(partial / "uv" / MARK, UV)
    _discard(tools)
    (partial / "uv").rename(tools)
    commands.remove(partial)
