"""What the operator asks for, and where the files are on the volume.

| path | content |
|---|---|
| `subnet` | The one work tree. It is never cleaned |
| `subnet/.git/mycelium-v1` | An empty file for each commit that the tree has, and the state of the checkout |
| `subnet/.venv`, `environments/NAME` | The virtual environment in use, those to go back to, and the next one |
| `environments/NAME.copy`, `NAME.empty` | The other try of a commit |
| `home` | The program's home directory |
| `replaced/COMMIT` | Edited files of this commit that a later one has replaced |
| `packages/HASH` | Debian's lists and archives |
| `cache`, `tools` | uv's cache, and uv |
| `restored-packages.txt` | The commit and the package versions of a backup, until they are installed |
| `subnet/.mycelium-needs-code` | Marks a tree from a checkpoint, which has only untracked and edited files |
| `next` | The `subnet`, `cache` and `tools` in which `prepare` installs the next commit |
"""

from __future__ import annotations

import json
import os
from pathlib import Path
from typing import NamedTuple

SHA256_DIGITS = 64


class Settings(NamedTuple):
    """The fields of `spec.source`, and the mounts of this container."""

    repository: str
    install: str | None
    packages: list[str]
    root: Path
    # A directory of this pod, in which `fetch` hands the commit over.
    fetched: Path
    # The same as `root`, except in `prepare`: its root is `next` in this directory, mounted at the usual path.
    volume: Path

    @classmethod
    def parse(cls, text: str) -> Settings:
        """Read the JSON that the operator passes."""
        fields = json.loads(text)
        fields["volume"] = os.environ.get("SOURCE_VOLUME", fields["root"])
        return cls(**{**fields, **{name: Path(fields[name]) for name in ("root", "fetched", "volume")}})

    @property
    def other(self) -> Settings:
        """The work tree of `prepare` for the program's, and the other way round."""
        return self._replace(root=self.volume / "next" if self.root == self.volume else self.volume)

    @property
    def linkable(self) -> Settings:
        """The same files in the mount of the volume. No link and no rename crosses a mount."""
        return self.other.other

    def has_commit(self, commit: str) -> bool:
        """Whether the repository of the tree has it."""
        return (self.records / "commits" / commit).exists()

    @property
    def tree(self) -> Path:
        """The work tree."""
        return self.root / "subnet"

    @property
    def records(self) -> Path:
        """They are in `.git`, so that they end with the commits."""
        return self.tree / ".git/mycelium-v1"

    @property
    def venv(self) -> Path:
        """The only path at which an environment is used, because its scripts contain that path."""
        return self.tree / ".venv"


class Release(NamedTuple):
    """The commit of this pod."""

    commit: str
    # Its branch or tag, or `HEAD` if it has none.
    name: str
    # The commits to go back to, the last working one first.
    kept: list[str]
    # Whether a commit on trial gets its environment from a `copy`, or an `empty` one. Otherwise it gets its last one.
    origin: str

    @classmethod
    def of_pod(cls) -> Release:
        """Read the variables that the operator sets."""
        name, commit = os.environ["SOURCE_RELEASE"].split("@")
        return cls(commit, name, os.environ.get("SOURCE_KEPT", "").split(), os.environ.get("SOURCE_ORIGIN", ""))

    def object_format(self) -> list[str]:
        """Flags of `git init` for a repository that can have the commit."""
        return ["--object-format=sha256"] if len(self.commit) == SHA256_DIGITS else []
