"""Moves the work tree to a commit, with its submodules and refs."""

from __future__ import annotations

import contextlib
import json
import re
from typing import TYPE_CHECKING

import checkout
import commands
from git import git, head

if TYPE_CHECKING:
    from settings import Release, Settings

# The branches that updaters name, whichever ref the user has chosen.
USUAL_BRANCHES = ["main", "master"]
SUBMODULE_MODE = "160000"
FETCH = ["fetch", "--depth=1", "--no-tags", "--no-recurse-submodules"]


def switch(settings: Settings, release: Release) -> None:
    """Check out the commit, unless the tree has it."""
    done, wanted = settings.records / "checkout", json.dumps([settings.repository, release.name, release.commit])
    needs_code = settings.tree / ".mycelium-needs-code"
    if commands.read(done) == wanted and head(settings) == release.commit and not needs_code.exists():
        # A restore changes the times of the files. Until git knows those, each checkpoint has to hash all code.
        with contextlib.suppress(commands.InstallError):
            git(settings, "update-index", "-q", "--refresh")
        return
    add_commit(settings, release)
    commands.remove(done)
    if needs_code.exists():
        checkout.write_missing_files(settings, release)
    checkout.write_files(settings, release)
    _pin_origin(settings, release)
    if _update_submodules(settings):
        commands.write(done, wanted)
    commands.remove(needs_code)


def reset(settings: Settings, release: Release) -> None:
    """Leave only the files of the commit in a tree that no program uses."""
    git(settings, "checkout", "--quiet", "--force", "--detach", release.commit)
    git(settings, "clean", "-qffdx")
    _pin_origin(settings, release)
    _update_submodules(settings)


def add_commit(settings: Settings, release: Release) -> None:
    """Take the commit from `fetch`, or from the other tree."""
    # A git that was killed leaves its locks.
    for lock in settings.tree.glob(".git/**/*.lock"):
        lock.unlink()
    commits = settings.records / "commits"
    if settings.has_commit(release.commit):
        return
    if commands.is_full(settings.root):
        raise commands.FullVolumeError(commands.FULL_VOLUME)
    commits.mkdir(parents=True, exist_ok=True)
    git(settings, "init", *release.object_format())
    for old in commits.iterdir():
        if old.name not in release.kept:
            old.unlink()
            git(settings, "update-ref", "-d", f"refs/mycelium/{old.name}")
    ref = f"refs/mycelium/{release.commit}"
    if settings.other.has_commit(release.commit):
        git(settings, *FETCH, str(settings.other.tree), f"+{ref}:{ref}")
    else:
        git(settings, *FETCH, str(settings.fetched), f"+refs/heads/fetched:{ref}")
    commands.write(commits / release.commit, "")


def _update_submodules(settings: Settings) -> bool:
    """A program may not need the submodule that fails, so its trial decides. The next pod tries again."""
    is_complete = True
    for entry in git(settings, "ls-files", "-z", "--stage").split("\0"):
        if not entry.startswith(SUBMODULE_MODE):
            continue
        path = entry.partition("\t")[2]
        if (settings.tree / path / ".git").exists() and (settings.other.tree / path / ".git").exists():
            # With the commit from `prepare`, the update needs no server.
            with contextlib.suppress(commands.InstallError):
                git(settings, "-C", path, *FETCH, str(settings.other.tree / path), "+HEAD:refs/mycelium/other")
        try:
            git(settings, "submodule", "sync", "--recursive", "--", path)
            update = ["git", "submodule", "update", "--init", "--recursive", "--depth=1", "--", path]
            fix = "a submodule needs a public HTTPS URL"
            with checkout.keeping_data(settings.tree / path):
                commands.run(update, f"cannot update {path!r}", fix, cwd=settings.tree)
        except commands.InstallError as error:
            print(f"warning: {error}")
            is_complete = False
    return is_complete


def _pin_origin(settings: Settings, release: Release) -> None:
    """Lead the repository's URL to the tree itself, so that the owner's updater succeeds, and finds nothing new."""
    is_tag = re.match(r"v?\d+\.\d+", release.name)
    branch = USUAL_BRANCHES[0] if is_tag or release.name == "HEAD" else release.name
    branches = {branch, *(usual for usual in USUAL_BRANCHES if not branch.startswith(f"{usual}/"))}
    refs = [f"refs/{kind}/{name}" for kind in ("heads", "remotes/origin") for name in branches]
    if is_tag:
        refs.append(f"refs/tags/{release.name}")
    old = git(settings, "for-each-ref", "--format=delete %(refname)", "refs/heads", "refs/remotes", "refs/tags")
    git(settings, "update-ref", "--no-deref", "--stdin", stdin=old)
    git(settings, "update-ref", "--stdin", stdin="".join(f"create {ref} {release.commit}\n" for ref in refs))
    git(settings, "symbolic-ref", "HEAD", f"refs/heads/{branch}")
    git(settings, "symbolic-ref", "refs/remotes/origin/HEAD", f"refs/remotes/origin/{branch}")
    url = settings.repository.rstrip("/").removesuffix(".git")
    config = {
        "uploadpack.hideRefs": "refs/remotes",
        "remote.origin.url": settings.repository,
        "remote.origin.fetch": "+refs/heads/*:refs/remotes/origin/*",
        f"url.{settings.tree}/.insteadOf": url,
        # The longest prefix wins, so the owner's `URL-models` stays as it is.
        **{f"url.{url}{sign}.insteadOf": f"{url}{sign}" for sign in "-_"},
    }
    for name in branches:
        config |= {f"branch.{name}.remote": "origin", f"branch.{name}.merge": f"refs/heads/{name}"}
    for key, value in config.items():
        git(settings, "config", "--replace-all", key, value)
