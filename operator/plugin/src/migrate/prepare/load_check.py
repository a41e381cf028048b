"""Loads the libraries of a program without running any of its own code, which could reach real miners.

The arguments are the names of modules that will be copied later, and the program's command. The program's files are
only parsed. Imports count if they stand at the top level of a file: those in a function, an `if` or a `try` may be
optional. The termination log gets the packages whose version differs from `SOURCE_REQUIREMENTS`.
"""

from __future__ import annotations

import ast
import importlib.metadata
import importlib.util
import os
import re
import sys
import traceback
from pathlib import Path

VENV = Path(os.environ["VIRTUAL_ENV"])
TREE = VENV.parent
# Each virtual environment has its own. A program that needs an old one fails to load.
TOOLS = ("pip", "setuptools")


def words_of(text: str) -> list[str]:
    """The words of a command or a shell script."""
    return re.findall(r"[\w./+-]+", re.sub(r"(?m)^\s*#.*", "", text))


def find_own(name: str, roots: list[Path]) -> list[Path] | None:
    """The files that run for a module of the program. None for a library."""
    parts = name.split(".")
    for root in roots:
        if not (root / f"{parts[0]}.py").is_file() and not any((root / parts[0]).glob("**/*.py")):
            continue
        # A directory without `__init__.py` does not hide a library.
        is_regular = (root / f"{parts[0]}.py").is_file() or (root / parts[0] / "__init__.py").is_file()
        if is_regular or not is_library(parts[0]):
            paths = [root.joinpath(*parts[: count + 1]) for count in range(len(parts))]
            files = [file for path in paths for file in (path / "__init__.py", path.with_suffix(".py"))]
            return [file for file in files if file.is_file()]
    return None


def is_library(name: str) -> bool:
    """Whether Python finds a top-level module outside the program's files."""
    spec = importlib.util.find_spec(name)
    places = [spec.origin, *(spec.submodule_search_locations or [])] if spec else []
    return any(not Path(place).is_relative_to(TREE) or Path(place).is_relative_to(VENV) for place in places if place)


def entry_files(words: list[str], roots: list[Path]) -> list[Path]:
    """The Python files that a command starts."""
    if "-m" in words[:-1]:
        return find_own(words[words.index("-m") + 1] + ".__main__", roots) or []
    for word in words:
        if word.endswith(".py") and Path(word).is_file():
            return [Path(word).absolute()]
        script = VENV / "bin" / word
        if "/" not in word and not word.startswith(("python", "uv")) and script.is_file():
            return [script]
    return []


def load(entries: list[Path], roots: list[Path], copied: list[str]) -> None:
    """Follow the program's own imports, and run the others."""
    waiting, seen = list(entries), set(entries)
    while waiting:
        file = waiting.pop()
        source = file.read_bytes()
        if b"\0" in source:
            continue
        for statement in ast.parse(source, file).body:
            for name, code, places in imports(statement, file, roots):
                own = find_own(name, places)
                if own is not None:
                    waiting += set(own) - seen
                    seen.update(own)
                elif code and name.partition(".")[0] not in copied:
                    load_library(name.partition(".")[0], code, file)


def imports(statement: ast.stmt, file: Path, roots: list[Path]) -> list[tuple[str, str, list[Path]]]:
    """Each module that a statement may load, with the code that loads it and the directories that can have it."""
    if isinstance(statement, ast.Import):
        return [(alias.name, f"import {alias.name}", roots) for alias in statement.names]
    if not isinstance(statement, ast.ImportFrom) or statement.module == "__future__":
        return []
    prefix = f"{statement.module}." if statement.module else ""
    code, places = ("", [file.parents[statement.level - 1]]) if statement.level else (ast.unparse(statement), roots)
    return [(prefix + alias.name.replace("*", "__init__"), code, places) for alias in statement.names]


def load_library(name: str, code: str, file: Path) -> None:
    """Run an import, and end this script if it fails."""
    # Programs add their own directories to the search path.
    if not is_library(name) and is_in_tree(name):
        return
    try:
        exec(code, {})  # noqa: S102 - an import statement
    except Exception as error:  # noqa: BLE001 - a library can raise anything
        cause = "".join(traceback.format_exception_only(type(error), error)).strip()
        sys.exit(f"`{code}` in {file} fails ({cause}): add what it needs with --package or --install")


def is_in_tree(name: str) -> bool:
    """Whether any directory of the work tree has this module."""
    found = (path for pattern in (f"{name}/*.py", f"{name}.py", f"{name}.*.so") for path in TREE.rglob(pattern))
    return any(not path.is_relative_to(VENV) for path in found)


def differences() -> list[str]:
    """The packages of the old environment that have another version or another source here."""
    found = []
    for requirement in os.environ.get("SOURCE_REQUIREMENTS", "").split():
        name, separator, old = requirement.partition("@" if "@" in requirement else "==")
        try:
            package = importlib.metadata.distribution(name)
        except importlib.metadata.PackageNotFoundError:
            new, is_same = "missing", False
        else:
            if separator == "@":
                new, is_same = "from another source", has_source(package, old)
            else:
                new, is_same = package.version, package.version.partition("+")[0] == old.partition("+")[0]
        if name not in TOOLS and not is_same:
            found.append(f"{name} was {old}, and is {new}")
    return found


def has_source(package: importlib.metadata.Distribution, source: str) -> bool:
    """Whether a package is not from an index, and has the git commit that `source` may name."""
    origin = package.read_text("direct_url.json") or ""
    return bool(origin) and all(commit in origin for commit in re.findall(r"@([0-9a-f]{40,})", source))


def main(copied: str, *command: str) -> None:
    """Check the libraries, and report the differences."""
    # The libraries must find none of the program's files, and read no arguments.
    sys.path[:] = [path for path in sys.path if path]
    del sys.argv[1:]
    words = words_of(" ".join(command))
    for script in [Path(word) for word in words if word.endswith(".sh") and Path(word).is_file()]:
        words += words_of(script.read_text(errors="replace"))
    roots = [Path.cwd(), TREE, TREE / "src", *(Path(path) for path in sys.path if Path(path).is_relative_to(TREE))]
    roots = [root for root in roots if not root.is_relative_to(VENV)]
    entries = entry_files(words, roots)
    load(entries, [entry.parent for entry in entries if not entry.is_relative_to(VENV)] + roots, copied.split(","))
    if command and not entries and is_library("bittensor"):
        load_library("bittensor", "import bittensor", TREE)
    found = differences()
    if found:
        Path("/dev/termination-log").write_text("\n".join(found)[:4000])
    # A library may have started threads.
    os._exit(0)


main(*sys.argv[1:])
