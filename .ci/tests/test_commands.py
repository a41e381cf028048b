"""Anybody can register the names of Mycelium's packages. So no text may install them by name alone."""

import re
from itertools import chain

import pytest
import tomllib
from commands import ROOT, files, install_commands

# A name at the start of an argument, its extras, and what makes it a URL or a path.
OUR_NAME = re.compile(r"""[\s'"]mycelium[\w-]*(?:\[.*?\])?(\s*@ |/|\S*\.whl)?""")


def is_safe(command: str) -> bool:
    if command.startswith("cargo"):
        # In prose, a command with only options names nothing.
        names_nothing = all(word.startswith("--") for word in command.split()[2:])
        return names_nothing or ("--locked" in command and bool(re.search(r"--(path|git)\b", command)))
    return all(name[1] for name in OUR_NAME.finditer(command))


@pytest.mark.parametrize(
    "text",
    [
        "pip install mycelium-bittensor",
        "run `python -m pip install --no-deps 'mycelium-bittensor[full]'`",
        "pip install ./python \\\n  mycelium_devchain==0.1.0",
        "uv add mycelium",
        "cargo install --locked sidecar",
        "cargo install --path sidecar",
    ],
)
def test_unsafe_commands_are_recognised(text):
    (command,) = install_commands(text)
    assert not is_safe(command)


def test_no_page_or_message_installs_a_bare_name():
    names = files(":!.ci/tests/test_commands.py")
    texts = {name: (ROOT / name).read_text(errors="replace") for name in names if (ROOT / name).is_file()}
    commands = [(name, command) for name, text in texts.items() for command in install_commands(text)]
    assert "docs/reference/install.md" in dict(commands)
    assert [(name, command) for name, command in commands if not is_safe(command)] == []


def test_no_python_project_depends_on_a_bare_name():
    requirements = [line for name in files("*requirements*.txt") for line in (ROOT / name).read_text().splitlines()]
    for name in files("*pyproject.toml"):
        settings = tomllib.loads((ROOT / name).read_text())
        project = settings.get("project", {})
        lists = [settings.get("build-system", {}).get("requires", []), project.get("dependencies", [])]
        requirements += chain(*lists, *project.get("optional-dependencies", {}).values())
    assert [line for line in requirements if line.lower().startswith("mycelium") and " @ " not in line] == []
