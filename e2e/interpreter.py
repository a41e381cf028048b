#!/usr/bin/env python3
"""Creates the Makefile's virtual environment, with an interpreter that the pinned packages support.

That interpreter is the one that runs this script if possible, and otherwise a Python from conda-forge. An environment
that was made with another interpreter is replaced. The environments of the Bittensor libraries use the same
interpreter as this one.

The script must run on every Python that `preflight.sh` accepts.
"""

import argparse
import os
import platform
import subprocess
import sys
import sysconfig
import tempfile
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
HOME = Path(os.environ.get("MYCELIUM_HOME", Path.home() / ".cache/mycelium"))
VENV = HOME / "venv"
# Names the interpreter of the environment. make installs the packages again whenever this file changes.
RECORD = VENV / ".interpreter"

# The versions for which every pinned package has a wheel. Several test tools need 3.11, and the dependencies of
# turbobt, Fiber and bittensor 9 end at 3.13.
FOR_TESTS = ["3.11", "3.12", "3.13"]
# The demo needs only bittensor 11, which ends at 3.14.
FOR_DEMO = ["3.10", *FOR_TESTS, "3.14"]

FALLBACK_VERSION = FOR_TESTS[-1]
FALLBACK = HOME / f"python-{FALLBACK_VERSION}"
# Written last, so that an interrupted download does not count.
FALLBACK_MARKER = FALLBACK / ".complete"


def system_version() -> str:
    """The version of this interpreter, such as `3.12`. Variants that need their own wheels get another name."""
    version = f"{sys.version_info.major}.{sys.version_info.minor}"
    if platform.python_implementation() != "CPython":
        return f"{version} ({platform.python_implementation()})"
    if sysconfig.get_config_var("Py_GIL_DISABLED"):
        return f"{version} (free-threaded)"
    return version


def can_use_system(version: str, *, needs_tests: bool, has_fallback: bool) -> bool:
    """Whether to create the environment from a system Python with this version."""
    if version in FOR_TESTS:
        return True
    # Once the tests have installed the fallback, the demo uses it too, so that the environment is not replaced again.
    return version in FOR_DEMO and not needs_tests and not has_fallback


def install_fallback() -> None:
    """Install Python from conda-forge. `conda.py` needs a package, which gets a temporary environment."""
    print(f"Installing Python {FALLBACK_VERSION}, because the pinned packages do not support {system_version()}")
    pins = ROOT / "python/requirements-build.txt"
    with tempfile.TemporaryDirectory() as directory:
        python = Path(directory, "bin/python")
        run(sys.executable, "-m", "venv", directory)
        run(python, "-m", "pip", "install", "--quiet", "--constraint", pins, "py-rattler")
        run(python, ROOT / "e2e/conda.py", FALLBACK, f"python={FALLBACK_VERSION}")
    FALLBACK_MARKER.touch()


def ensure_environment(interpreter: Path) -> None:
    """Create the environment, unless it already belongs to this interpreter."""
    # The resolved path contains the minor version, and is the same inside a virtual environment of the interpreter.
    record = f"{interpreter.resolve()}\n"
    if RECORD.exists() and RECORD.read_text() == record:
        return
    print(f"Creating the Python environment {VENV} with {interpreter.resolve()}")
    run(interpreter.resolve(), "-m", "venv", "--clear", VENV)
    RECORD.write_text(record)


def run(*command: str | Path) -> None:
    """Run a command that must succeed."""
    sys.stdout.flush()
    subprocess.run(command, check=True)


def main() -> None:
    """Run the command line."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--without-tests", action="store_true", help="only the build and the demo need to work")
    needs_tests = not parser.parse_args().without_tests
    if can_use_system(system_version(), needs_tests=needs_tests, has_fallback=FALLBACK_MARKER.exists()):
        ensure_environment(Path(sys.executable))
        return
    if not FALLBACK_MARKER.exists():
        try:
            install_fallback()
        except subprocess.CalledProcessError:
            sys.exit(
                f"error: cannot install Python {FALLBACK_VERSION}: allow access to conda-forge and PyPI, "
                f"or put a python3 of version {FOR_TESTS[0]} to {FOR_TESTS[-1]} first in PATH"
            )
    ensure_environment(FALLBACK / "bin/python")


if __name__ == "__main__":
    main()
