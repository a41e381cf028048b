"""One virtual environment for each commit, which is installed once.

A new one starts as a copy of the last working one, made of hard links. So a dependency without a pinned version stays
as it is, as on a machine where the owner's updater runs pip. Its newest release may not fit the code.

But a commit can replace a library that conflicts with its successor. So if the installation fails, or the operator has
seen the program crash, the commit gets an empty environment, for which the old versions are only preferences.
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

import built
import cache
import commands
import dependencies
import direct
import packages

if TYPE_CHECKING:
    from settings import Release, Settings

UV = "uv==0.14.1"
# The file in a complete environment that has its name.
MARK = "mycelium-v1"
# Where an environment comes from, and the file in one that has started empty.
COPY, EMPTY = "copy", "empty"
EMPTY_MARK = "mycelium-empty"
RESTORED_PACKAGES = "restored-packages.txt"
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
    """Take another environment out of the tree, and remove those that no rollback needs."""
    name = commands.read(settings.venv / MARK)
    if name == _name(settings, release.commit) and release.origin in ("", _origin(settings.venv)):
        return
    if name:
        store(settings)
    commands.remove(settings.venv)
    prune(settings, release)
    if commands.is_full(settings.root):
        commands.remove(settings.root / "cache")
        commands.remove(settings.other.root / "cache")


def store(settings: Settings) -> None:
    """Move the complete environment of a tree to the others."""
    stored = settings.volume / "environments" / commands.read(settings.venv / MARK)
    stored.parent.mkdir(exist_ok=True)
    _discard(stored)
    settings.linkable.venv.rename(stored)


def prune(settings: Settings, release: Release) -> None:
    """Remove the stored environments that neither this commit nor a rollback needs."""
    for other in settings.volume.glob("environments/*"):
        if other.name.partition("-")[0] not in (release.commit, *release.kept):
            _discard(other)


def find(settings: Settings, commit: str) -> Path | None:
    """The complete environment of a commit. It is stored, or the running program uses it."""
    name = _name(settings, commit)
    places = (settings.volume / "environments" / name, settings.volume / "subnet/.venv")
    return next((place for place in places if commands.read(place / MARK) == name), None)


def provide(settings: Settings, release: Release) -> None:
    """Give the tree the environment of the commit."""
    if not (settings.venv / MARK).exists():
        stored = _choose_stored(settings, release)
        if stored:
            stored.rename(settings.venv)
        else:
            _take_cache(settings)
            build(settings, release)
    commands.remove(settings.volume / RESTORED_PACKAGES)
    if release.origin:
        built.apply(settings, commands.read(settings.venv / MARK))


def _take_cache(settings: Settings) -> None:
    """The cache of `prepare` has started with this one, and also has the downloads of the last commits."""
    newer, own = settings.other.root / "cache", settings.root / "cache"
    if newer.exists():
        commands.remove(own)
        newer.rename(own)


def _choose_stored(settings: Settings, release: Release) -> Path | None:
    """The environment with the plain name is the last one that has run."""
    last = settings.volume / "environments" / _name(settings, release.commit)
    tries = {origin: last.with_name(f"{last.name}.{origin}") for origin in (COPY, EMPTY)}
    if (last / MARK).exists():
        if release.origin in ("", _origin(last)):
            return last
        _discard(tries[_origin(last)])
        last.rename(tries[_origin(last)])
    usable = [tries[EMPTY]] if release.origin == EMPTY else tries.values()
    return next((one for one in usable if (one / MARK).exists()), None)


def build(settings: Settings, release: Release) -> None:
    """Install the commit that the tree has: with the old packages, or else without them."""
    packages.install(settings)
    _install_uv(settings)
    base = next(filter(None, (find(settings, commit) for commit in release.kept)), None)
    old = (
        dependencies.installed(base)
        if base
        else {dependencies.pin(*one.split("==")) for one in _first_packages(settings)[1]}
    )
    # A package with the same name in the index could be somebody else's.
    old = {one for one in old if not direct.provides(one)}
    before = built.untracked_files(settings)
    if release.origin == EMPTY or not _install_with_old(settings, release, base):
        _install_in_empty(settings, release, old)
        (settings.venv / EMPTY_MARK).touch()
    name = _name(settings, release.commit)
    built.collect(settings, before, name)
    commands.write(settings.venv / MARK, name)
    cache.prune(settings)


def _install_with_old(settings: Settings, release: Release, base: Path | None) -> bool:
    """Return whether that has succeeded. This keeps the packages that the user has added."""
    commit, requirements = _first_packages(settings)
    try:
        if base:
            commands.remove(settings.venv)
            commands.link_tree(base, settings.linkable.venv, ignored=(MARK, EMPTY_MARK, built.DIRECTORY))
        else:
            _create(settings, requirements)
        _install(settings, release)
        if not base and release.commit == commit:
            # This commit has worked with these versions, whatever its files ask for.
            dependencies.seed(settings, requirements, variables(settings))
    except (commands.ServerError, commands.FullVolumeError):
        raise
    except commands.InstallError as error:
        if not base and not requirements:
            raise
        print(f"warning: {error}\nthe next attempt starts with an empty environment")
        return False
    return True


def _install_in_empty(settings: Settings, release: Release, old: set[str]) -> None:
    """The commit gets only the packages that it needs, and their old versions if it allows them."""
    _create(settings, [])
    if settings.install is None:
        dependencies.seed(
            settings, sorted(dependencies.still_needed(settings, old, variables(settings))), variables(settings)
        )
        _install(settings, release)
        return
    # Only a run shows what the user's commands need.
    _install(settings, release)
    newest = dependencies.installed(settings.venv)
    names = {one.partition("==")[0] for one in newest}
    preferred = {one for one in old if one.partition("==")[0] in names}
    if preferred - newest:
        _create(settings, sorted(preferred))
        _install(settings, release)


def _create(settings: Settings, requirements: list[str]) -> None:
    commands.remove(settings.venv)
    create = [sys.executable, "-Im", "venv", str(settings.venv)]
    commands.run(create, "cannot create .venv", "use an image such as python:3.12", cwd=settings.root)
    # An updater's `git clean` or `git stash -u` leaves ignored files alone.
    (settings.venv / ".gitignore").write_text("*\n")
    dependencies.seed(settings, requirements, variables(settings))


def _install(settings: Settings, release: Release) -> None:
    direct.install_missing(settings, variables(settings))
    dependencies.install(settings, release, variables(settings))
    if not (settings.venv / "bin/python").exists():
        raise commands.InstallError("source.install has removed .venv: install into that environment")
    direct.complete(settings, release, variables(settings))


def _origin(environment: Path) -> str:
    return EMPTY if (environment / EMPTY_MARK).exists() else COPY


def _name(settings: Settings, commit: str) -> str:
    """A patch release of the image keeps the name."""
    system = re.findall(r"(?m)^(?:ID|VERSION_CODENAME)=.*", commands.read(Path("/etc/os-release")))
    recipe = [settings.install, sys.executable, sys.version_info[:2], os.uname().machine, system]
    recipe += _initial_requirements()
    return f"{commit}-{hashlib.sha256(json.dumps(recipe).encode()).hexdigest()[:12]}"


def _initial_requirements() -> list[str]:
    return os.environ.get("SOURCE_REQUIREMENTS", "").split()


def _first_packages(settings: Settings) -> tuple[str, list[str]]:
    """The packages for the first environment, from a backup or the spec, and the commit that has run with them."""
    comment, _, restored = commands.read(settings.volume / RESTORED_PACKAGES).partition("\n")
    if comment:
        return comment.removeprefix("# "), re.findall(r"(?m)^\w[\w.-]*==[\w.+!-]+$", restored)
    return os.environ.get("SOURCE_INITIAL_COMMIT", ""), [one for one in _initial_requirements() if "@" not in one]


def _discard(environment: Path) -> None:
    commands.remove(environment / MARK)
    commands.remove(environment)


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
