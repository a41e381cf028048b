"""Downloads a commit with the user's credentials.

The program can write the whole volume, and so the configuration and the hooks of any repository on it. Therefore git
runs only in a new repository here, which `install` reads without credentials.
"""

from __future__ import annotations

import os
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

import commands

if TYPE_CHECKING:
    from settings import Release, Settings

# It reads variables, so that no command line and no file has the password.
HELPER = r'!f() { printf "username=%s\npassword=%s\n" "$SOURCE_USERNAME" "$SOURCE_PASSWORD"; }; f'
# git would wait for a silent server for ever.
SILENT_SECONDS_MAX = 120


def fetch(settings: Settings, release: Release) -> None:
    """Put the commit into `settings.fetched`, unless the volume has it."""
    if settings.has_commit(release.commit) or settings.other.has_commit(release.commit):
        return
    commands.remove(settings.fetched)
    settings.fetched.mkdir()
    env = {**os.environ, "HOME": str(settings.fetched), "XDG_CONFIG_HOME": "", "GIT_TERMINAL_PROMPT": "0"}
    git = ["git", "-c", "http.lowSpeedLimit=1", "-c", f"http.lowSpeedTime={SILENT_SECONDS_MAX}"]
    if "SOURCE_PASSWORD" in env:
        env["SOURCE_USERNAME"] = _as_typed(env.get("SOURCE_USERNAME", "")) or "git"
        env["SOURCE_PASSWORD"] = _as_typed(env["SOURCE_PASSWORD"])
        url = urlsplit(settings.repository)
        # The image's own helper might store the password, and a redirect to another server gets none.
        git += ["-c", "credential.helper=", "-c", f"credential.{url.scheme}://{url.netloc}.helper={HELPER}"]

    what = f"cannot fetch commit {release.commit} from {settings.repository}"
    fix = "if this persists, check source.secretRef, and set source.ref if the owner has removed the commit"
    create = ["init", "--quiet", "--bare", *release.object_format()]
    download = ["fetch", "--depth=1", "--no-tags", "--", settings.repository, f"{release.commit}:refs/heads/fetched"]
    commands.run([*git, *create], what, fix, cwd=settings.fetched, env=env)
    try:
        commands.run([*git, *download], what, fix, cwd=settings.fetched, env=env)
    except commands.InstallError as error:
        raise commands.ServerError(str(error)) from None


def _as_typed(value: str) -> str:
    """A Secret from a file has its byte order mark and its line end."""
    return value.lstrip("\ufeff").strip()
