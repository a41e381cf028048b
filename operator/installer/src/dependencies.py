"""Chooses and runs the commands that install a commit into the virtual environment."""

from __future__ import annotations

import re
import shutil
import sys
from typing import TYPE_CHECKING

import commands

if TYPE_CHECKING:
    from pathlib import Path

    from settings import Release, Settings

POETRY = "poetry==2.5.3"
# The last releases with `pkg_resources`, which the `setup.py` of the subnet template imports.
OLD_SETUPTOOLS = "setuptools<81"
# More failures than this mean that the index is down.
MAX_MISSING = 10
PROJECT = re.compile(r"(?m)^\s*\[(project|tool\.poetry)]")
FIX = "check the package index and the image's version of Python, or set source.install and source.packages"


def seed(settings: Settings, requirements: list[str], env: dict[str, str]) -> None:
    """Install exactly these packages. A few may be gone from the index, and the commit may not need them."""
    install = ["uv", "pip", "install", f"--python={settings.venv}/bin/python", "--no-deps", "--"]
    waiting, missing = [requirements] if requirements else [], 0
    while waiting:
        part = waiting.pop()
        try:
            fix = "check the package index, or remove the package from source.initialRequirements"
            commands.run([*install, *part], f"cannot install {part[0]}", fix, cwd=settings.root, env=env)
        except (commands.ServerError, commands.FullVolumeError):
            raise
        except commands.InstallError as error:
            if len(part) > 1:
                waiting += [part[: len(part) // 2], part[len(part) // 2 :]]
                continue
            missing += 1
            if missing > MAX_MISSING:
                raise
            print(f"warning: {error}")


def still_needed(settings: Settings, old: set[str], env: dict[str, str]) -> set[str]:
    """Those of the old packages that the commit needs, and whose versions it allows. A lock file leaves no choice."""
    tree, output = settings.tree, settings.root / "preferences.txt"
    if not old or _has_uv_lock(settings) or (tree / "poetry.lock").exists():
        return set()
    inputs = [name for name in ("requirements.txt", "setup.py") if (tree / name).exists()]
    if "setup.py" not in inputs and PROJECT.search(commands.read(tree / "pyproject.toml")):
        inputs.append("pyproject.toml")
    # The two files can contradict each other, and still be installed one after the other.
    while inputs:
        # uv prefers the versions in its output file.
        output.write_text("\n".join(old))
        command = [*uv_pip_command(settings, "compile"), "--quiet", "--no-annotate", f"--output-file={output}", *inputs]
        try:
            commands.run(command, "cannot resolve the dependencies", FIX, cwd=tree, env=env)
            return old & set(output.read_text().split())
        except commands.ServerError:
            raise
        except commands.InstallError as error:
            print(f"warning: {error}")
            inputs.pop()
    return set()


def pin(name: str, version: str) -> str:
    """A requirement in the form that uv writes."""
    return f"{re.sub(r'[-_.]+', '-', name).lower()}=={version}"


def installed(environment: Path) -> set[str]:
    """The packages of an environment, with their versions."""
    found = environment.glob("lib/python*/site-packages/*-*.dist-info")
    return {pin(*path.stem.rsplit("-", 1)) for path in found}


def _has_uv_lock(settings: Settings) -> bool:
    # `uv run` leaves a lock file without dependencies in a project that has only `requirements.txt`.
    return commands.read(settings.tree / "uv.lock").count("[[package]]") > 1


def uv_pip_command(settings: Settings, command: str) -> list[str]:
    """The start of a `uv pip` command for the virtual environment."""
    constraints = settings.root / "build-constraints.txt"
    needs_old = "pkg_resources" in commands.read(settings.tree / "setup.py")
    constraints.write_text(OLD_SETUPTOOLS if needs_old else "setuptools")
    return ["uv", "pip", command, f"--python={settings.venv}/bin/python", f"--build-constraints={constraints}"]


def install(settings: Settings, release: Release, env: dict[str, str]) -> None:
    """Install the commit that the tree has."""
    tree, python = settings.tree, f"--python={settings.venv}/bin/python"

    def run(command: list[str], otherwise: list[str] | None = None) -> None:
        print("+", *command)
        try:
            commands.run(command, f"cannot install commit {release.commit}", FIX, cwd=tree, env=env)
        except commands.InstallError as first:
            if otherwise is None:
                raise
            try:
                run(otherwise)
            except commands.InstallError as second:
                # pip takes an index that fails for one without the package.
                raise (first if isinstance(first, commands.ServerError) else second) from None

    if settings.install is not None:
        # Scripts of owners start with `uv venv`.
        env = {"UV_VENV_CLEAR": "1", **env}
        run(["bash" if shutil.which("bash") else "sh", "-ec", settings.install])
        return

    metadata = set(tree.glob("*.egg-info"))
    setup, project = commands.read(tree / "setup.py"), commands.read(tree / "pyproject.toml")
    if _has_uv_lock(settings):
        # Owners forget to lock a new dependency. The locked versions stay in both cases.
        sync = ["uv", "sync", python, "--all-packages"]
        if "SOURCE_INITIAL_COMMIT" in env or env.get("SOURCE_REQUIREMENTS"):
            # The old environment may have extras of the lock file.
            sync.append("--inexact")
        run(sync, otherwise=[*sync, "--frozen"])
    elif (tree / "poetry.lock").exists():
        run(["uv", "tool", "run", f"--python={sys.executable}", POETRY, "install", "--no-interaction"])
    else:
        uv_pip = uv_pip_command(settings, "install")
        if (tree / "requirements.txt").exists():
            # uv refuses some lines that pip accepts, such as `-e git+URL`.
            run([*uv_pip, "-r", "requirements.txt"], otherwise=["pip", "install", "-r", "requirements.txt"])
        if setup or PROJECT.search(project):
            is_package = setup or "[build-system]" in project
            run([*uv_pip, "--editable=."], otherwise=None if is_package else [*uv_pip, "-r", "pyproject.toml"])
    # After a rollback, Python would read the newer version from there.
    for left in set(tree.glob("*.egg-info")) - metadata:
        commands.remove(left)
