"""Prints the version and the packages of this interpreter, as JSON. It runs with the variables of the old program."""

from __future__ import annotations

import importlib.metadata
import json
import re
import sys


def plain(name: str) -> str:
    """The form in which two spellings of a name are equal."""
    return re.sub(r"[-_.]+", "-", name).lower()


def is_of_system(package: importlib.metadata.Distribution) -> bool:
    """Whether Debian has installed it. Most of these serve the system's own tools."""
    return str(package.locate_file("")).startswith("/usr/lib/python3/dist-packages")


def main() -> None:
    """The first package with a name is the one that Python loads."""
    found: dict[str, importlib.metadata.Distribution] = {}
    for package in importlib.metadata.distributions(path=[path for path in sys.path if path]):
        if "Name" in package.metadata:
            found.setdefault(plain(package.metadata["Name"]), package)
    names = [name for name, package in found.items() if not is_of_system(package)]
    # The loop also visits the names that it adds.
    for name in names:
        required = [line for line in found[name].requires or [] if "extra" not in line.partition(";")[2]]
        for other in (plain(re.split(r"[^\w.-]", line)[0]) for line in required):
            if other in found and other not in names:
                names.append(other)
    packages = []
    for name in sorted(names):
        direct = json.loads(found[name].read_text("direct_url.json") or "{}")
        place = str(found[name].locate_file(""))
        entry = {
            "name": name,
            "version": found[name].version,
            "origin": direct.get("url") if place.endswith("-packages") else place,
            "commit": direct.get("vcs_info", {}).get("commit_id"),
            "subdirectory": direct.get("subdirectory"),
        }
        packages.append(entry)
    print(json.dumps({"minor": sys.version_info[1], "executable": sys.executable, "packages": packages}))


main()
