"""Runs a commit of `spec.source` in a pod: `fetch SETTINGS`, `install SETTINGS`, then `run SETTINGS COMMAND...`.

Before an update, another pod runs `fetch SETTINGS` and `prepare SETTINGS`, so that these steps need no server.
Each step is a container with the program's image, so this code has only Python 3.9, its standard library, and git.
Only `fetch` has the credentials. A restart and a rollback need no network, and a restart needs no free space.
Any step can be killed: whatever it makes is marked as complete last.
"""

from __future__ import annotations

import errno
import os
import signal
import sys

import environments
import fetch
import launcher
import packages
import prepare
import tree
from commands import FULL_VOLUME, InstallError, ServerError
from settings import Release, Settings


def provide_home(settings: Settings) -> None:
    """It also takes temporary files, if the image's own directories are read-only."""
    (settings.root / "home").mkdir(exist_ok=True)
    if not os.access(os.environ.get("TMPDIR", "/tmp"), os.W_OK):  # noqa: S108
        os.environ["TMPDIR"] = str(settings.root / "home")


def install(settings: Settings, release: Release) -> None:
    """Give the work tree the files and the virtual environment of a commit."""
    provide_home(settings)
    environments.put_away(settings, release)
    tree.switch(settings, release)
    packages.download(settings)
    environments.provide(settings, release)
    print(f"commit {release.commit} is installed")


def main(step: str, text: str, *command: str) -> None:
    """Run a step. The last line of a failure becomes the message of a condition."""
    # The kernel gives process 1 no default action.
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))
    settings = Settings.parse(text)
    try:
        if step == "fetch":
            fetch.fetch(settings, Release.of_pod())
        elif step == "install":
            install(settings, Release.of_pod())
        elif step == "prepare":
            provide_home(settings)
            prepare.prepare(settings, Release.of_pod())
        else:
            sys.exit(launcher.run(settings, list(command)))
    except ServerError as error:
        print(error, file=sys.stderr)
        # With this code, the operator does not count the failure against the commit.
        sys.exit(os.EX_TEMPFAIL)
    except InstallError as error:
        sys.exit(str(error))
    except OSError as error:
        if error.errno in (errno.ENOSPC, errno.EDQUOT):
            sys.exit(FULL_VOLUME)
        raise


main(*sys.argv[1:])
