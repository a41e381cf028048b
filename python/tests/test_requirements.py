"""Dependencies of the package."""

import json
import re
import shlex
import shutil
import subprocess
import sys
from importlib.metadata import requires, version
from pathlib import Path

from cryptography.fernet import Fernet
from packaging.requirements import Requirement

import mycelium
from mycelium.errors import ArgumentError
from mycelium.utils import fernet_to_symmetric_key


def test_package_requires_no_other_chain_library() -> None:
    lines = requires("mycelium-bittensor") or []
    names = {re.split(r"[^\w.-]", line)[0].lower() for line in lines}
    # These libraries conflict with each other (Desearch-ai/subnet-22#368, Fiber 5.3.11), so only the subnet's own code
    # may choose them.
    conflicting = {"scalecodec", "cyscale", "bt-decode", "substrate-interface", "async-substrate-interface"}
    assert not names & conflicting
    assert not {name for name in names if "websocket" in name}
    required = {re.split(r"[^\w.-]", line)[0].lower() for line in lines if "extra ==" not in line}
    assert required == {"h11", "pydantic"}, "discuss a new dependency before you add it"
    # `make demo` installs them before it has built the package.
    assert f"--constraint $< {' '.join(sorted(required))}\n" in (Path(__file__).parents[2] / "Makefile").read_text()


def test_extra_full_installs_what_fibers_functions_need() -> None:
    (line,) = re.findall("^full = (.*)", (Path(__file__).parents[1] / "pyproject.toml").read_text(), re.MULTILINE)
    versions = {requirement.name: requirement.specifier for requirement in map(Requirement, json.loads(line))}
    # These are the pins of Fiber 2.5.
    pins = {"cryptography": "43.0.3", "fastapi": "0.112.0", "httpx": "0.27.2", "python-dotenv": "1.0.1"}
    assert all(pin in versions[name] for name, pin in (pins | {"uvicorn": "0.30.5"}).items())
    key = Fernet.generate_key().decode()
    try:
        is_readable = fernet_to_symmetric_key(Fernet(key)) == key
    except ArgumentError:
        is_readable = False
    assert (version("cryptography") in versions["cryptography"]) == is_readable


def test_error_of_a_missing_library_installs_the_extra_full() -> None:
    (line,) = re.findall("^full = (.*)", (Path(__file__).parents[1] / "pyproject.toml").read_text(), re.MULTILINE)
    program = "import sys; sys.modules['fastapi'] = None; from mycelium.auth import Verifier"
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=False)
    assert f"run `pip install {shlex.join(json.loads(line))}`" in done.stderr


def test_another_package_with_this_name_is_reported(tmp_path: Path) -> None:
    shutil.copytree(Path(mycelium.__file__).parent, tmp_path / "mycelium")
    (tmp_path / "mycelium/__init__.py").write_text("")
    command = [sys.executable, "-c", "from mycelium.chain.interface import get_substrate"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert "run `pip uninstall mycelium`" in done.stderr
