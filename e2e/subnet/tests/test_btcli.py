"""The `btcli` commands in the manual and in messages exist in bittensor 11, with all of their options."""

import json
import re
import subprocess

from world import ROOT, python

# Prints the words that btcli does not know. It runs no command.
UNKNOWN_WORDS = """
import json, sys, typer
from bittensor.cli.main import app

for words in json.load(sys.stdin):
    command = typer.main.get_command(app)
    for word in words:
        if word.startswith("-"):
            if not any(word in option.opts + option.secondary_opts for option in command.params):
                print(*words, "has no option", word)
        elif hasattr(command, "commands"):
            if word not in command.commands:
                sys.exit(f"{words} has no command {word}")
            command = command.commands[word]
"""


def commands(text):
    # Rust continues a string with a backslash, and some commands are lists of words.
    text = re.sub(r"\\\n\s*", "", text).replace('", "', " ").replace('", &', " ").replace(', "', " ")
    return [command.split() for command in re.findall(r'(?:["`]|^ *)btcli ([^"`#\n]+)', text, re.MULTILINE)]


def test_btcli_knows_each_command_and_option():
    places = ["docs", "README.md", "crds/src", "operator/src", "operator/plugin/src", "sidecar", "python/python"]
    files = subprocess.check_output(["git", "grep", "-l", "btcli", "--", *places], cwd=ROOT, text=True)  # noqa: S607
    found = [command for name in files.split() for command in commands((ROOT / name).read_text())]
    assert ["stake", "add"] in [command[:2] for command in found]
    check = [python("bittensor-11"), "-c", UNKNOWN_WORDS]
    assert subprocess.check_output(check, input=json.dumps(found), text=True) == ""
