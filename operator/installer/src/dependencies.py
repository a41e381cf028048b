"""Chooses and runs the commands that install a commit into the virtual environment."""

from __future__ import annotations

import re
import shutil
import sys
from typing import TYPE_CHECKING

import commands

if TYPE_CHECKING:
    from settings import Release, Settings

POETRY = "poetry==2.5.3"
# The last releases with `pkg_resources`, which the `setup.py` of the subnet template imports.
OLD_SETUPTOOLS = "setuptools<81"
# More failures than this mean that the index is down.
MAX_MISSING = 10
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
        except commands.InstallError as error:
            if len(part) > 1:
                waiting += [part[: len(part) // 2], part[len(part) // 2 :]]
                continue
            missing += 1
            if missing > MAX_MISSING:
                raise
            print(f"warning: {error}")


def install(settings: Settings, release: Release, env: dict[str, str]) -> None:
    """Install the commit that the tree has."""
    tree, python = settings.tree, f"--python={settings.venv}/bin/python"

    def run(command: list[str], otherwise: list[str] | None = None) -> None:
        print("+", *command)
        try:
            commands.run(command, f"cannot install commit {release.commit}", FIX, cwd=tree, env=env)
        except commands.InstallError:
            if otherwise is None:
                raise
            run(otherwise)

    if settings.install is not None:
        # Scripts of owners start with `uv venv`.
        env = {"UV_VENV_CLEAR": "1", **env}
        run(["bash" if shutil.which("bash") else "sh", "-ec", settings.install])
        return

    metadata = set(tree.glob("*.egg-info"))
    setup, project = commands.read(tree / "setup.py"), commands.read(tree / "pyproject.toml")
    # `uv run` leaves a lock file without dependencies in a project that has only `requirements.txt`.
    if commands.read(tree / "uv.lock").count("[[package]]") > 1:
        # Owners forget to lock a new dependency. The locked versions stay in both cases.
        sync = ["uv", "sync", python, "--all-packages"]
        run(sync, otherwise=[*sync, "--frozen"])
    elif (tree / "poetry.lock").exists():
        run(["uv", "tool", "run", f"--python={sys.executable}", POETRY, "install", "--no-interaction"])
    else:
        constraints = settings.root / "build-constraints.txt"
        constraints.write_text(OLD_SETUPTOOLS if "pkg_resources" in setup else "setuptools")
        uv_pip = ["uv", "pip", "install", python, f"--build-constraints={constraints}"]
        if (tree / "requirements.txt").exists():
            # uv refuses some lines that pip accepts, such as `-e git+URL`.
            run([*uv_pip, "-r", "requirements.txt"], otherwise=["pip", "install", "-r", "requirements.txt"])
        if setup or re.search(r"(?m)^\s*\[(project|tool\.poetry)]", project):
            is_package = setup or "[build-system]" in project
            run([*uv_pip, "--editable=."], otherwise=None if is_package else [*uv_pip, "-r", "pyproject.toml"])
    # After a rollback, Python would read the newer version from there.
    for left in set(tree.glob("*.egg-info")) - metadata:
        commands.remove(left)
