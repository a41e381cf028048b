"""The steps with the Rust tests that need no cluster.

A Rust test cannot skip itself: without its tool, it fails. So the steps leave out the tests whose needs this machine
does not meet, and count them as skipped.
"""

import configparser
import resource
import shutil
import subprocess
from collections.abc import Callable
from dataclasses import dataclass

from runner.step import PROFILE, ROOT, Step, rust_tests

SLOW_FILE = ROOT / ".config/slow-tests.ini"


@dataclass(frozen=True)
class Need:
    """What some tests need beyond the prerequisites of `make test`."""

    # A filter of nextest.
    tests: str
    is_met: Callable[[], bool]
    reason: str


def can_mount() -> bool:
    """Whether this user can mount a tmpfs in a namespace."""
    command = ["unshare", "--map-root-user", "--mount", "mount", "-t", "tmpfs", "probe", str(ROOT)]
    return bool(shutil.which("unshare")) and subprocess.run(command, capture_output=True, check=False).returncode == 0


def can_open(files: int) -> bool:
    """Whether a process can raise its limit of open files above this number."""
    _, maximum = resource.getrlimit(resource.RLIMIT_NOFILE)
    return maximum == resource.RLIM_INFINITY or maximum > files


NEEDS = [
    Need("test(store_leaves_space_on_the_volume)", can_mount, "this user cannot create namespaces with `unshare`"),
    Need(
        "test(alerts_fire_when_they_should)",
        lambda: bool(shutil.which("apt-get") or shutil.which("promtool")),
        "Prometheus's `promtool` is not in PATH",
    ),
    Need(
        "test(ten_thousand_connections) or test(/^hostile::/) or test(idle_sockets_do_not_block)",
        lambda: can_open(11_000),
        "the hard limit of open files (`ulimit -Hn`) is not above 11,000",
    ),
]


def slow_tests() -> dict[str, list[str]]:
    """The names of the tests that `make test` leaves out, by their step."""
    file = configparser.ConfigParser(allow_no_value=True, delimiters=["="])
    file.read_string(SLOW_FILE.read_text())
    return {step: list(file[step]) for step in file.sections()}


def named(names: list[str]) -> str:
    """A filter of nextest for the tests with these names."""
    return " or ".join(f"test(={name})" for name in names)


def run(step: Step, tests: str, *arguments: str, **variables: str) -> None:
    """Run the tests of a filter, as far as this machine can."""
    for need in NEEDS:
        if not need.is_met():
            lacking = rust_tests("--filterset", f"({tests}) and ({need.tests})")
            step.skipped += [f"{test}: {need.reason}" for test in lacking]
            tests = f"({tests}) and not ({need.tests})"
    step.nextest("--filterset", tests, *arguments, **variables)


def quick(step: Step) -> None:
    """Tests of all crates, apart from the slow ones."""
    left_out = [name for names in slow_tests().values() for name in names]
    run(step, f"not ({named(left_out)})")


def slow(step: Step) -> None:
    """The slow tests that are listed under the name of the step."""
    run(step, named(slow_tests()[step.name]))


def fuzz(step: Step) -> None:
    """All tests, with much more input for fuzz targets and properties."""
    run(step, "all()", "--profile=long", FUZZ_SECONDS="60", PROPTEST_CASES="2000")


def docs(step: Step) -> None:
    """The book, the documentation of the code, and any examples in doc comments."""
    step.check("docs")
    step.run("cargo", "test", "--quiet", "--profile", PROFILE, "--workspace", "--doc", "--no-fail-fast")
