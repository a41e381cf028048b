#!/usr/bin/env python3
"""Creates the Makefile's virtual environment, with the version of Python in `.python-version`.

The interpreter is the one that runs this script if it has that version, and otherwise a Python from conda-forge. An
environment that was made with another interpreter is replaced. The version is the newest that the Bittensor SDK
supports.

The script must run on every Python that `preflight.sh` accepts.
"""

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

VERSION = (ROOT / ".python-version").read_text().strip()
FALLBACK = HOME / f"python-{VERSION}"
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


def install_fallback() -> None:
    """Install Python from conda-forge. `conda.py` needs a package, which gets a temporary environment."""
    print(f"Installing Python {VERSION}, because python3 has version {system_version()}")
    pins = ROOT / "python/requirements-build.txt"
    with tempfile.TemporaryDirectory() as directory:
        python = Path(directory, "bin/python")
        run(sys.executable, "-m", "venv", directory)
        run(python, "-m", "pip", "install", "--quiet", "--constraint", pins, "py-rattler")
        run(python, ROOT / "e2e/conda.py", FALLBACK, f"python={VERSION}")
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
    if system_version() == VERSION:
        ensure_environment(Path(sys.executable))
        return
    if not FALLBACK_MARKER.exists():
        try:
            install_fallback()
        except subprocess.CalledProcessError:
            sys.exit(
                f"error: cannot install Python {VERSION}: allow access to conda-forge and PyPI, "
                "or put a python3 of that version first in PATH"
            )
    ensure_environment(FALLBACK / "bin/python")


if __name__ == "__main__":
    main()
