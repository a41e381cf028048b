"""Finds the install commands in the files of the repository."""

import re
import subprocess
from pathlib import Path

ROOT = Path(__file__).parents[2]
# What the pages ask their reader to replace.
CHECKOUT = "/path/to/mycelium"
URL = "https://git.example/mycelium.git"

_INSTALLER = r"(?:(?:pip3?|pipx|uv tool|cargo) install|cargo binstall|(?:uv|poetry|cargo) add|pipx run|uvx)"


def files(*patterns: str) -> list[str]:
    """The files that git has or would add, relative to the root."""
    command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard", *patterns]
    names = subprocess.check_output(command, cwd=ROOT, text=True).split("\0")
    return [name for name in names if name and (ROOT / name).exists()]


def install_commands(text: str) -> list[str]:
    """Each command up to the end of its line or of its code span."""
    return re.findall(rf"\b{_INSTALLER} [^`\n]+", text.replace("\\\n", ""))
