"""Runs the install commands of all pages outside the checkout, and uses what they installed.

This is the step `installs` of `.ci/test`. To save time, nothing is optimised, and the builds share their dependencies
in the cache.
"""

import os
import re
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from commands import CHECKOUT, ROOT, URL, files, install_commands

TARGET = Path(os.environ["MYCELIUM_HOME"]) / "installs/target"
PAGES = [command for page in files("*.md") for command in install_commands((ROOT / page).read_text())]
COMMANDS = sorted({command for command in PAGES if CHECKOUT in command or URL in command})
(EXAMPLE, *_) = re.findall(r"```python\n(.*?)```", (ROOT / "docs/python.md").read_text(), re.DOTALL)

Shell = Callable[..., str]


@pytest.fixture(scope="module")
def checkout(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """A repository with the files of this one, also those that are not committed yet."""
    folder = tmp_path_factory.mktemp("mycelium")
    for name in files():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / name, folder / name, follow_symlinks=False)
    git = ["git", "-C", str(folder), "-c", "user.name=test", "-c", "user.email=test@git.example"]
    for arguments in (["init"], ["add", "--all"], ["commit", "--no-gpg-sign", "--message=test"]):
        subprocess.run([*git, *arguments], check=True, capture_output=True)
    yield folder
    # Cargo never reuses the crates of this copy, so they would only fill the cache.
    subprocess.run(["cargo", "clean", "--release", "--workspace", "--target-dir", TARGET], cwd=folder, check=True)


@pytest.fixture
def shell(checkout: Path, tmp_path: Path) -> Shell:
    """Runs a command in an empty folder, with a new Python environment, and without the paths of the other tests."""
    # With the same path for each environment, pyo3 is compiled only once.
    venv = TARGET.with_name("venv")
    subprocess.run([sys.executable, "-m", "venv", "--clear", venv], check=True)
    variables = {name: value for name, value in os.environ.items() if not name.startswith(("MYCELIUM_", "PYTHON"))}
    variables |= {
        "PATH": f"{venv}/bin:{os.environ['PATH']}",
        "PIP_NO_CACHE_DIR": "1",
        "CARGO_INSTALL_ROOT": str(venv),
        "CARGO_TARGET_DIR": str(TARGET),
        "CARGO_BUILD_JOBS": os.environ.get("CARGO_BUILD_JOBS", "1"),
        "CARGO_PROFILE_RELEASE_OPT_LEVEL": "0",
        "CARGO_TERM_COLOR": "never",
    }

    def run(command: str, stdin: str = "") -> str:
        # Older versions of pip refuse a URL without a host.
        command = command.replace(CHECKOUT, str(checkout)).replace(URL, f"file://localhost{checkout}")
        words = ["nice", "-n", "15", "bash", "-ec", f"exec 2>&1; {command}"]
        done = subprocess.run(
            words, cwd=tmp_path, env=variables, input=stdin, capture_output=True, text=True, check=False
        )
        assert done.returncode == 0, done.stdout[-5000:]
        return done.stdout

    return run


def test_pages_install_each_part_from_a_checkout_and_from_git() -> None:
    for folder in ["operator/plugin", "sidecar", "python", "e2e/devchain"]:
        assert any(f"{CHECKOUT}/{folder}" in command for command in COMMANDS), folder
    for name in ["kubectl-mycelium", "sidecar", "mycelium-bittensor", "mycelium-devchain"]:
        assert any(URL in command and name in command for command in COMMANDS), name


@pytest.mark.parametrize("command", [command for command in COMMANDS if command.startswith("cargo")])
def test_cargo(shell: Shell, command: str) -> None:
    shell(command)
    if command.endswith("sidecar"):
        identity = shell("$CARGO_INSTALL_ROOT/bin/mycelium-sidecar signer identity key")
        assert identity == shell("test -s key; $CARGO_INSTALL_ROOT/bin/mycelium-sidecar signer identity key")
    else:
        assert "kubectl mycelium status" in shell("$CARGO_INSTALL_ROOT/bin/kubectl-mycelium status --help")


@pytest.mark.parametrize("command", [command for command in COMMANDS if not command.startswith("cargo")])
def test_pip(shell: Shell, command: str) -> None:
    shell(command)
    has_package, has_chain = "python" in command, "devchain" in command
    if has_package:
        program = (
            "import mycelium; key = mycelium.Keypair.create_from_uri('//Bob'); print(key.verify('a', key.sign('a')))"
        )
        assert shell("python", program) == "True\n"
    if "[full]" in command:
        shell("python", "from mycelium.auth import Verifier")
    if has_chain:
        program = "from mycelium_devchain import Devchain\nwith Devchain() as chain: print(len(chain.neurons()))"
        assert shell("python", program) == "5\n"
    if has_package and has_chain:
        assert "{0: {2: 65535, 3: 28086}}" in shell("python", EXAMPLE)
