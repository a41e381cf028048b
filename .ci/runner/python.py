"""The steps that run Python: the package, the hook, stored data, and other projects' clients."""

import hashlib
import os
import zipfile
from pathlib import Path

from runner.step import BIN, DEVCHAIN, HOME, PYTHON, ROOT, TARGET, Step, output


def environment(name: str, requirements: str, interpreter: Path = PYTHON) -> Path:
    """The Python of an environment in the cache, with the packages of a requirements file."""
    interpreter = interpreter.resolve()
    folder = HOME / name / hashlib.sha256(bytes(interpreter) + (ROOT / requirements).read_bytes()).hexdigest()[:12]
    if not (folder / ".made").exists():
        output(interpreter, "-m", "venv", folder)
        output(folder / "bin/pip", "install", "--quiet", "-r", requirements)
        (folder / ".made").touch()
    return folder / "bin/python"


def install(python: Path, wheels: Path, *packages: str) -> None:
    """Replace the installed packages of Mycelium by wheels of a directory."""
    pip = [str(python), "-m", "pip", "--disable-pip-version-check", "-qq"]
    output(*pip, "uninstall", "--yes", "mycelium-bittensor", "mycelium-devchain", "mycelium-sidecar")
    output(*pip, "install", "--no-deps", "--no-index", "--find-links", wheels, *packages)


def library(name: str) -> str:
    """The Python of an environment with a Bittensor library."""
    return output("e2e/conformance/run.py", "--python", name)


def compile_etcd() -> None:
    """Compile the program of the judges. The tests with the marker `etcd` start it."""
    output(PYTHON, "-c", "import programs; programs.judges()", cwd="e2e/judges")


def package(step: Step, *, marks: str) -> None:
    """The tests of the Python package that have these markers."""
    install(PYTHON, BIN / "wheels", "mycelium-bittensor")
    # The slow tests are neighbours, and would otherwise end up with one worker.
    step.pytest("python", "-n", "4", "--dist=worksteal", "-m", f"not wheel and {marks}", "tests")


def package_with_etcd(step: Step) -> None:
    """The store client of the Python package, against etcd."""
    compile_etcd()
    package(step, marks="etcd")


def compatibility(step: Step) -> None:
    """The stored data of earlier releases, and the generated reference pages."""
    install(PYTHON, BIN / "wheels", "mycelium-bittensor")
    step.pytest("e2e/compatibility", "-n", "2")


def subnet(step: Step, *, marks: str) -> None:
    """The tests of the hook and the installer that have these markers."""
    # The demo imports the package that `make package` has built.
    path = f"{DEVCHAIN}:{BIN}/package"
    step.pytest("e2e/subnet", "-n", "3", "--dist=worksteal", "-m", f"not long and {marks}", PYTHONPATH=path)


def endurance(step: Step, *, percent: int) -> None:
    """Repeat each operation, and check that no process grows. With 0 percent, the tests run in their short form."""
    # The tests of one file share their processes.
    arguments = ["-n", "3", "--dist=loadfile"]
    step.pytest("e2e/endurance", *arguments, PYTHONPATH=f"{BIN}/package", TEST_ENDURANCE_PERCENT=str(percent))


def soak(step: Step) -> None:
    """The long forms of three Python tests: a validator under faults, exits with waiting threads, and forks."""
    install(PYTHON, BIN / "wheels", "mycelium-bittensor")
    tests = ["tests/test_soak.py", "tests/test_exit.py", "tests/test_fork.py"]
    step.pytest("python", "-n", "2", *tests, TEST_SOAK_BLOCKS="20000", TEST_EXITS="200", TEST_FORKS="1000")


def work(step: Step) -> None:
    """The long form of the test in which the guide's subnet runs beside cheats and faults."""
    install(PYTHON, BIN / "wheels", "mycelium-bittensor")
    step.pytest("python", "tests/test_work_faults.py", TEST_ROUNDS="1000")


def sdk(step: Step) -> None:
    """Signatures, keys and guides, with the Bittensor libraries on the other side."""
    vectors = "sidecar/peer/tests/vectors"
    step.run(environment("vectors", f"{vectors}/requirements.txt"), f"{vectors}/generate.py", "--check")
    unpacked = BIN / "sdk-peer"
    with zipfile.ZipFile(max(BIN.glob("wheels/mycelium_bittensor-*-abi3-*.whl"), key=os.path.getmtime)) as wheel:
        wheel.extractall(unpacked)
    step.run(library("bittensor-11"), f"{vectors}/sdk.py")
    step.run(library("bittensor-11"), "sidecar/tests/btauth_sdk.py")
    step.run(library("bittensor-11"), "python/tests/sdk_peer.py", PYTHONPATH=str(unpacked))
    for name in ["substrate-interface", "bittensor-10", "bittensor-11"]:
        step.run(library(name), "python/tests/foreign_keypairs.py", PYTHONPATH=f"{unpacked}:{DEVCHAIN}")
    for name in ["bittensor-10", "bittensor-11"]:
        step.run(library(name), "python/tests/guides.py", name, PYTHONPATH=DEVCHAIN)


def schemathesis(step: Step) -> None:
    """Requests that are generated from the description of the HTTP API."""
    step.run(
        environment("schemathesis", "sidecar/tests/requirements-schemathesis.txt"), "sidecar/tests/schemathesis.py"
    )


def other_python(interpreter: str, step: Step) -> None:
    """The Python package with another interpreter. `QUICK=1` keeps only the tests that need nothing but a chain."""
    if os.environ.get("QUICK"):
        quick = ["aio", "arguments", "auth", "chain", "connection", "conversions", "keypair", "weights"]
        tests = [f"tests/test_{name}.py" for name in quick]
    else:
        compile_etcd()
        tests = ["tests"]
    python = environment(step.name, "python/requirements-test.txt", Path(interpreter))
    install(python, BIN / "wheels", "mycelium-bittensor")
    step.pytest("python", "-n", "4", "-m", "not wheel", *tests, python=python)


def wheels(step: Step) -> None:
    """The wheels that users get, and the operator with only the features that it names itself."""
    compile_etcd()
    step.run("cargo", "check", "--quiet", "-p", "operator")
    step.make("wheel", "sdist")
    install(PYTHON, TARGET / "wheels", "mycelium-bittensor", "mycelium-devchain", "mycelium-sidecar")
    # The development chain comes from its wheel.
    step.pytest("python", "-n", "4", "tests", PYTHONPATH="")
