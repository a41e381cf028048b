"""The hook works with the newest release of each library: `pytest tests/newest.py`.

The result depends on the package index, so pytest does not collect this file by default. A release that cannot be
installed is a skip with pip's reason. Fiber is in no index, so only the libraries that it uses are tested.
"""

import re
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from test_libraries import check_other_ways_to_submit, check_signs_and_submits
from world import TESTS, VALIDATOR_IP, Node, Process, World, output

pytestmark = pytest.mark.long

PIP_TIMEOUT_S = 900
# The packages of each environment, with the prefix of their version. Without a prefix, a new major version is tried
# too.
ENVIRONMENTS = {
    "bittensor": {"bittensor": "", "bittensor-core": ""},
    "bittensor-10": {"bittensor": "10."},
    # Bittensor 9 allows version 2 of this dependency, but cannot import it, also without the hook.
    "bittensor-9": {"bittensor": "9.", "async-substrate-interface": "1."},
    "asi": {"async-substrate-interface": "", "bittensor-wallet": ""},
    "asi-1": {"async-substrate-interface": "1.", "bittensor-wallet": ""},
    "substrate-interface": {"substrate-interface": ""},
}
LIBRARIES = [
    ("bittensor", "sdk-11"),
    ("substrate-interface", "substrate-interface"),
    *((environment, library) for environment in ("asi", "asi-1") for library in ("blocking", "asynchronous")),
]
SDKS = [("bittensor", "sdk-11"), ("bittensor-10", "blocking"), ("bittensor-9", "blocking")]


class InstallError(Exception):
    """pip could not find or install a release."""


def pip(python: Path, purpose: str, *arguments: str) -> str:
    command = [str(python), "-m", "pip", "--disable-pip-version-check", *arguments]
    try:
        done = subprocess.run(command, capture_output=True, text=True, timeout=PIP_TIMEOUT_S, check=False)
    except subprocess.TimeoutExpired:
        raise InstallError(f"cannot {purpose}: pip did not end in {PIP_TIMEOUT_S} s") from None
    if done.returncode != 0:
        # pip explains a conflict on its standard output.
        conflict = done.stdout.partition("The conflict is caused by:")[2].partition("To fix this")[0]
        raise InstallError(f"cannot {purpose}: " + " ".join((conflict + done.stderr[-1000:]).split()))
    return done.stdout


def newest_release(python: Path, package: str, prefix: str) -> str:
    """An exact requirement. With a range, pip would choose an older release if the newest does not install."""
    purpose = f"find the newest release of {package} {prefix}*"
    listing = pip(python, purpose, "index", "versions", "--ignore-requires-python", package)
    versions = re.search(r"Available versions: (.+)", listing)
    assert versions, listing
    # pip lists the newest first.
    for version in versions[1].split(", "):
        if version.startswith(prefix):
            return f"{package}=={version}"
    raise InstallError(f"cannot {purpose}: the index has only {versions[1]}")


class Environments:
    """Virtual environments of this run. Each is installed when a test first needs it."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.installed: dict[str, list[str]] = {}
        self.failed: dict[str, str] = {}

    def python(self, name: str) -> Path:
        """Return the interpreter of an environment, or skip the test."""
        python = self.directory / name / "bin/python"
        if name not in self.installed and name not in self.failed:
            output(sys.executable, "-m", "venv", self.directory / name)
            try:
                releases = [newest_release(python, *package) for package in ENVIRONMENTS[name].items()]
                pip(python, f"install {' with '.join(releases)}", "install", "--no-compile", *releases)
                self.installed[name] = releases
            except InstallError as error:
                self.failed[name] = str(error)
        if name in self.failed:
            pytest.skip(f"NOT TESTED: {self.failed[name]}")
        # A failed test shows this.
        print("releases:", *self.installed[name])
        return python


@pytest.fixture(scope="module")
def environments() -> Iterator[Environments]:
    with tempfile.TemporaryDirectory() as directory:
        yield Environments(Path(directory))


def driver(node: Node, python: Path, library: str) -> Process:
    return node.run(python, TESTS / "programs/driver.py", library, piped=True, MYCELIUM_EXTERNAL_IP=VALIDATOR_IP)


@pytest.mark.parametrize("check", [check_signs_and_submits, check_other_ways_to_submit])
@pytest.mark.parametrize(("environment", "library"), LIBRARIES)
def test_newest_library_uses_the_sidecar(
    make_world: Callable[..., World],
    environments: Environments,
    environment: str,
    library: str,
    check: Callable[[World, Node, Process, str], None],
) -> None:
    python = environments.python(environment)
    world = make_world()
    validator = world.node(world.validator)
    check(world, validator, driver(validator, python, library), library)


@pytest.mark.parametrize("weights", ["plain", "commit-reveal"])
@pytest.mark.parametrize(("environment", "library"), SDKS)
def test_newest_sdk_sets_weights(
    make_world: Callable[..., World], environments: Environments, environment: str, library: str, weights: str
) -> None:
    python = environments.python(environment)
    world = make_world(commit_reveal=weights == "commit-reveal")
    validator = world.node(world.validator)
    program = driver(validator, python, library)

    # The SDK keeps track of nonces, so the second call can differ from the first.
    for _ in range(2):
        result = program("set_weights_with_sdk()")
        assert result.get("success") is True, result
        # The SDK refuses weights in the block of the last ones.
        world.chain.make_blocks(1)
    if weights == "plain":
        assert world.chain.weights()[0] == {1: 65535}
    else:
        assert world.committed_weights()
    assert validator.wallet()["last_refusal"] is None
