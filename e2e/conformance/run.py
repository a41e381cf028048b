#!/usr/bin/env python3
"""Runs unmodified clients against the development chain and reports which operations work.

Each client has its own environment with pinned packages, its own chain on a free loopback port, and a script that
uses the client and compares the values that it reads with those of the genesis file. The environments are in
`$MYCELIUM_HOME/conformance`, and their names depend on the pinned packages. The report is
`$CARGO_TARGET_DIR/conformance/report.json`. `uv pip compile --universal --python-version 3.10` updates the pinned
packages in one file for all Python versions.

    run.py                    runs all clients
    run.py --only bittensor   runs the clients whose name contains a text
    run.py --gateway          connects the clients through `mycelium-sidecar gateway`, and has a report of its own
    run.py --table            prints the table of the last report, as Markdown
    run.py --readme           writes this table into e2e/devchain/README.md
    run.py --python STEM      prints the Python of the environment `requirements-STEM.txt`, and creates it if needed
    run.py --python STEM --interpreter PATH    the same with another version of Python
"""

from __future__ import annotations

import argparse
import contextlib
import fcntl
import hashlib
import json
import os
import platform
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict, dataclass, field
from functools import partial
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parent.parent
CACHE = Path(os.environ.get("MYCELIUM_HOME", Path.home() / ".cache" / "mycelium")) / "conformance"
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target"))
DEVCHAIN = Path(os.environ.get("MYCELIUM_DEVCHAIN", TARGET / "release" / "mycelium-devchain"))
SIDECAR = Path(os.environ.get("MYCELIUM_SIDECAR", DEVCHAIN.parent / "mycelium-sidecar"))
REPORT = TARGET / "conformance" / "report.json"
GATEWAY_REPORT = REPORT.with_name("report-gateway.json")
BEACON = ROOT / "e2e" / "beacon.py"
README = ROOT / "e2e" / "devchain" / "README.md"
# The table is between these lines of the README.
README_MARKS = ("<!-- conformance: written by `run.py --readme` -->\n", "<!-- conformance: end -->\n")
MAKEFILE_PYTHON = CACHE.parent / "venv" / "bin" / "python"

# These environments have a package without a wheel for any newer Python.
NEED_OLDER_PYTHON = ("asi-1", "bittensor-9", "fiber", "turbobt")
OLDER_PYTHON = "3.13"

# Suits a machine with two cores, because a client spends most of its time waiting for blocks.
CLIENTS_AT_ONCE = 3
# An environment needs downloads of tens of megabytes.
ENVIRONMENT_TIMEOUT_S = 600
CHAIN_START_TIMEOUT_S = 30
CLIENT_TIMEOUT_S = 150
# Block time of the public localnet in its fast mode.
BLOCK_TIME = "250ms"

Maker = Callable[[Path, list[Path]], None]

RESULTS = ("passed", "failed", "impossible")
MARKS = {"passed": "✓", "failed": "✗", "impossible": "—"}


@dataclass(frozen=True)
class Client:
    """A client with its environment and its script."""

    name: str
    version: str
    # Stem of `environments/requirements-STEM.txt`, `npm`, or `cargo` for a program of this repository.
    environment: str
    # Script in `clients/`, or the program.
    script: str
    # Arguments of the script.
    args: tuple[str, ...] = ()
    # Values of `--netuid-type` to test.
    netuid_types: tuple[str, ...] = ("u16", "newtype")
    # Value of `--spec`.
    spec: str = "497"
    # False if the script needs methods that the gateway does not offer.
    through_gateway: bool = True

    @property
    def title(self) -> str:
        """Name and version."""
        return f"{self.name} {self.version}"

    @property
    def slug(self) -> str:
        """Name and version, as a file name."""
        return f"{self.name}-{self.version}".replace("/", "-").replace("@", "").replace(" ", "-")


# Not a client, but a comparison with recorded data of the public chain. It uses the codec of bittensor.
RECORDED = "recorded data"

CLIENTS = (
    Client("bittensor", "10.5.0", "bittensor-10", "bittensor_10.py"),
    Client("bittensor", "11.3.11", "bittensor-11", "bittensor_11.py"),
    Client("btcli", "11.3.11", "bittensor-11", "btcli.py"),
    Client("substrate-interface", "1.8.1", "substrate-interface", "substrate.py", args=("py",)),
    Client("async-substrate-interface", "1.1.1", "asi-1", "substrate.py", args=("asi",)),
    Client("async-substrate-interface", "2.2.1", "asi-2", "substrate.py", args=("asi",)),
    Client("@polkadot/api", "17.0.2", "npm", "polkadot.mjs"),
    Client("polkadot-api", "3.3.0", "npm", "papi.mjs", through_gateway=False),
    Client("subxt", "0.51.1", "cargo", "conformance-subxt"),
    Client(RECORDED, "461", "bittensor-11", "recorded.py", netuid_types=("newtype",), spec="461"),
)


@dataclass
class Outcome:
    """Result of one operation of a client."""

    client: str
    version: str
    netuid_type: str
    operation: str
    # `passed`, `failed`, or `impossible` if the operation cannot work on a chain with this spec.
    result: str
    # Reason, unless the operation passed.
    why: str
    ms: int


@dataclass
class Processes:
    """All started processes, which end with the run."""

    running: set[subprocess.Popen[str]] = field(default_factory=set)
    lock: threading.Lock = field(default_factory=threading.Lock)
    closed: bool = False

    def add(self, process: subprocess.Popen[str]) -> None:
        """Adds a process. Stops it immediately if the run is over."""
        with self.lock:
            self.running.add(process)
            closed = self.closed
        if closed:
            self.stop(process)
            raise RunError("the run was interrupted")

    def stop(self, process: subprocess.Popen[str]) -> None:
        """Stops a process and its children."""
        for number, patience in ((signal.SIGTERM, 5), (signal.SIGKILL, 5)):
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, number)
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.wait(patience)
                break
        with self.lock:
            self.running.discard(process)

    def stop_all(self) -> None:
        """Stops all processes, and those that are added later."""
        with self.lock:
            self.closed = True
            running = list(self.running)
        for process in running:
            self.stop(process)


processes = Processes()


class RunError(Exception):
    """A client cannot run."""


def main() -> int:
    """Runs the command line."""
    parser = argparse.ArgumentParser(description="Run unmodified clients against the development chain.")
    parser.add_argument("--only", metavar="TEXT", help="run only the clients whose name and version contain this text")
    parser.add_argument("--gateway", action="store_true", help="connect the clients through a gateway")
    parser.add_argument("--table", action="store_true", help="print the table of the last report as Markdown")
    parser.add_argument("--readme", action="store_true", help="write the table of the last report to the README")
    parser.add_argument("--python", metavar="STEM", help="print the path of an environment's Python")
    parser.add_argument("--interpreter", metavar="PATH", help="Python from which --python creates the environment")
    args = parser.parse_args()
    if args.python:
        return print_python(args.python, args.interpreter)
    if args.table or args.readme:
        if not REPORT.exists():
            print(f"no report at `{REPORT}`: run `make conformance`")
            return 1
        text = table(json.loads(REPORT.read_text()))
        if args.readme:
            README.write_text(with_table(README.read_text(), text))
        else:
            print(text)
        return 0
    if not os.access(DEVCHAIN, os.X_OK):
        print(f"no chain at `{DEVCHAIN}`: run `make build`, or set MYCELIUM_DEVCHAIN")
        return 1
    offered = [client for client in CLIENTS if client.through_gateway or not args.gateway]
    chosen = [client for client in offered if not args.only or args.only in client.title]
    if not chosen:
        print(f"unknown client `{args.only}`: use one of {', '.join(client.title for client in offered)}")
        return 1
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    with ThreadPoolExecutor(CLIENTS_AT_ONCE) as pool:
        try:
            runs = [(client, netuid_type) for client in chosen for netuid_type in client.netuid_types]
            run = partial(run_client, through_gateway=args.gateway)
            outcomes = [outcome for of_run in pool.map(run, *zip(*runs, strict=True)) for outcome in of_run]
        except BaseException:
            # The processes must end first, because the threads of the pool wait for them.
            pool.shutdown(wait=False, cancel_futures=True)
            processes.stop_all()
            raise
    write_report(GATEWAY_REPORT if args.gateway else REPORT, outcomes, whole=chosen == offered)
    for outcome in outcomes:
        if outcome.result == "failed":
            title = f"{outcome.client} {outcome.version} ({outcome.netuid_type})"
            print(f"FAILED {title}: {outcome.operation}: {outcome.why}")
    counts = {result: sum(outcome.result == result for outcome in outcomes) for result in RESULTS}
    print(f"{counts['passed']} passed, {counts['failed']} failed, {counts['impossible']} not possible")
    return 1 if counts["failed"] else 0


def print_python(stem: str, base: str | None) -> int:
    """Prints the Python of an environment, for benchmarks with the same packages."""
    if not requirements(stem).exists():
        print(f"unknown environment `{stem}`", file=sys.stderr)
        return 1
    try:
        print(python_environment(stem, base) / "bin" / "python")
    except RunError as error:
        print(error, file=sys.stderr)
        return 1
    return 0


# ---- environments ------------------------------------------------------------------------------------


def environment(client: Client) -> Path:
    """Returns the directory of a client's environment, and creates it if needed."""
    if client.environment == "cargo":
        # `make build` creates the program next to the chain.
        return DEVCHAIN.parent
    if client.environment == "npm":
        sources = [HERE / "environments" / name for name in ("package.json", "package-lock.json", ".npmrc")]
        return made("npm", sources, node_version(), make_npm)
    return python_environment(client.environment)


def requirements(stem: str) -> Path:
    """File with the pinned packages of an environment."""
    return HERE / "environments" / f"requirements-{stem}.txt"


def python_environment(stem: str, base: str | None = None) -> Path:
    """Returns the directory of a virtual environment, and creates it if needed. `base` is its interpreter."""
    if base is None:
        base = older_interpreter() if stem in NEED_OLDER_PYTHON else interpreter()
    return made(stem, [requirements(stem), BEACON], f"{base} {platform.machine()}", partial(make_venv, base=base))


def interpreter() -> str:
    """Path of the Python that the Makefile has chosen."""
    if not MAKEFILE_PYTHON.exists():
        raise RunError(f"no Python environment at `{MAKEFILE_PYTHON}`: run `make package`")
    return str(MAKEFILE_PYTHON.resolve())


def older_interpreter() -> str:
    """Path of the Python for the environments in `NEED_OLDER_PYTHON`. It comes from conda-forge."""

    def make(folder: Path, _sources: list[Path]) -> None:
        words = [str(MAKEFILE_PYTHON), str(ROOT / "e2e" / "conda.py"), str(folder), f"python={OLDER_PYTHON}"]
        command(words, f"install Python {OLDER_PYTHON}")

    return str(made("python", [], OLDER_PYTHON, make) / "bin" / "python")


def made(name: str, sources: list[Path], tool: str, make: Maker) -> Path:
    """Returns a directory that `make` creates from sources. A change of the sources or the tool creates a new one."""
    digest = hashlib.sha256(tool.encode())
    for source in sources:
        digest.update(source.read_bytes())
    folder = CACHE / f"{name}-{digest.hexdigest()[:12]}"
    ready = folder / ".ready"
    CACHE.mkdir(parents=True, exist_ok=True)
    # Only one of several runs may create the directory.
    with (CACHE / f"{folder.name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not ready.exists():
            shutil.rmtree(folder, ignore_errors=True)
            folder.mkdir()
            make(folder, sources)
            ready.touch()
    return folder


def make_venv(folder: Path, sources: list[Path], base: str | None = None) -> None:
    """Creates a virtual environment with exactly the pinned packages, which encrypt for the development chain."""
    command([base or interpreter(), "-m", "venv", str(folder)], "make a virtual environment")
    pip = [str(folder / "bin" / "python"), "-m", "pip", "--disable-pip-version-check", "--quiet"]
    # Installs only pinned packages. `pip check` then reports missing ones.
    command([*pip, "install", "--no-deps", "-r", str(sources[0])], f"install {sources[0].name}")
    command([*pip, "check"], f"complete {sources[0].name}")
    command([sys.executable, str(BEACON), str(folder)], "replace the key of the beacon")


def make_npm(folder: Path, sources: list[Path]) -> None:
    """Installs the packages of the lock file."""
    for source in sources:
        shutil.copy(source, folder / source.name)
    flags = ["--ignore-scripts", "--no-audit", "--no-fund", "--no-update-notifier", "--loglevel", "error"]
    # npm refuses the lock file if the prefix leads through a symbolic link.
    command(["npm", "ci", "--prefix", str(folder.resolve()), *flags], "install package-lock.json")


def make_sdist(folder: Path, sources: list[Path]) -> None:
    """Downloads the source distribution with the recorded data of the public chain."""
    # Uses a virtual environment, because the system's Python may have no pip.
    venv = made("bittensor-11", [sources[1]], f"{interpreter()} {platform.machine()}", make_venv)
    pip = [str(venv / "bin" / "python"), "-m", "pip", "--disable-pip-version-check", "--quiet"]
    flags = ["--no-deps", "--no-binary", ":all:", "--require-hashes", "--dest", str(folder)]
    command([*pip, "download", *flags, "-r", str(sources[0])], f"download {sources[0].name}")
    (archive,) = folder.glob("*.tar.gz")
    shutil.unpack_archive(archive, folder)


def sdist() -> Path:
    """Directory of the unpacked source distribution."""
    sources = [HERE / "environments" / f"requirements-{name}.txt" for name in ("sdist", "bittensor-11")]
    (folder,) = (path for path in made("sdist", sources, "1", make_sdist).iterdir() if path.is_dir())
    return folder


def node_version() -> str:
    """Version of Node.js, on which native packages depend."""
    if not shutil.which("node") or not shutil.which("npm"):
        raise RunError("node or npm not found: install Node.js 26 or newer")
    return subprocess.run(["node", "--version"], check=True, capture_output=True, text=True).stdout.strip()  # noqa: S607


def command(words: list[str], purpose: str) -> None:
    """Runs a command that creates an environment."""
    try:
        done = subprocess.run(  # noqa: S603
            words, capture_output=True, text=True, timeout=ENVIRONMENT_TIMEOUT_S, check=False, cwd=CACHE
        )
    except subprocess.TimeoutExpired:
        raise RunError(f"cannot {purpose}: timeout after {ENVIRONMENT_TIMEOUT_S} s") from None
    if done.returncode:
        raise RunError(f"cannot {purpose}: {' '.join((done.stdout + done.stderr).split())[-600:]}")


# ---- chain and client --------------------------------------------------------------------------------


def logs() -> Path:
    """Directory for the output of chains and clients."""
    folder = REPORT.parent / "logs"
    folder.mkdir(parents=True, exist_ok=True)
    return folder


@contextlib.contextmanager
def chain(name: str, genesis: Path, netuid_type: str, spec: str) -> Iterator[dict[str, str]]:
    """Runs a chain on free ports and returns its variables for clients."""
    log = logs() / f"{name}.chain.log"
    words = [str(DEVCHAIN), "--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0", "--spec", spec]
    words += ["--block-time", BLOCK_TIME, "--netuid-type", netuid_type]
    with log.open("w") as out:
        process = subprocess.Popen(  # noqa: S603
            [*words, "--genesis", str(genesis)], stdout=out, stderr=out, text=True, start_new_session=True
        )
    processes.add(process)
    try:
        deadline = time.monotonic() + CHAIN_START_TIMEOUT_S
        while True:
            # Each line has a name and its addresses.
            lines = [line.split() for line in log.read_text().splitlines()]
            addresses = {line[0]: line[1] for line in lines if len(line) > 1}
            if "accounts" in addresses:
                break
            if process.poll() is not None or time.monotonic() > deadline:
                output = " ".join(log.read_text().split())[-400:] or f"exit status {process.poll()} without any output"
                raise RunError(f"the chain did not start: {output}")
            time.sleep(0.02)
        yield {"CONFORMANCE_URL": addresses["endpoint"], "CONFORMANCE_ADMIN": addresses["admin"]}
        if process.poll() is not None:
            raise RunError(f"the chain exited with status {process.returncode}: see {log}")
    finally:
        processes.stop(process)


@contextlib.contextmanager
def gateway(name: str, endpoint: str) -> Iterator[str]:
    """Runs a gateway for a chain on a free port and returns its URL."""
    if not os.access(SIDECAR, os.X_OK):
        raise RunError(f"no program at `{SIDECAR}`: run `make build`, or set MYCELIUM_SIDECAR")
    log = logs() / f"{name}.gateway.log"
    words = [str(SIDECAR), "gateway", "--listen=127.0.0.1:0", f"--endpoint={endpoint}", "--log-format=json"]
    with log.open("w") as out:
        process = subprocess.Popen(words, stdout=out, stderr=out, text=True, env={}, start_new_session=True)  # noqa: S603
    processes.add(process)
    try:
        deadline = time.monotonic() + CHAIN_START_TIMEOUT_S
        while not (address := re.search('"address":"([^"]+)"', log.read_text())):
            if process.poll() is not None or time.monotonic() > deadline:
                raise RunError(f"the gateway did not start: see {log}")
            time.sleep(0.02)
        yield f"ws://{address[1]}"
    finally:
        processes.stop(process)


def run_client(client: Client, netuid_type: str, *, through_gateway: bool) -> list[Outcome]:
    """Runs a client on its own chain and returns the outcomes of its operations."""
    started = time.monotonic()
    name = f"{client.slug}-{netuid_type}{'-gateway' if through_gateway else ''}"
    try:
        folder = environment(client)
        words = words_of(client, folder)
        variables = {"CONFORMANCE_NETUID_TYPE": netuid_type, "CONFORMANCE_GENESIS": str(HERE / "genesis.json")}
        if client.name == RECORDED:
            variables["CONFORMANCE_SDIST"] = str(sdist())
        with (
            tempfile.TemporaryDirectory(prefix="conformance-") as home,
            chain(name, HERE / "genesis.json", netuid_type, client.spec) as addresses,
            contextlib.ExitStack() as stack,
        ):
            if through_gateway:
                addresses["CONFORMANCE_URL"] = stack.enter_context(gateway(name, addresses["CONFORMANCE_URL"]))
            environ = settings(words, Path(home), {**variables, **addresses})
            lines, ended = drive(name, words, environ)
    except RunError as error:
        lines, ended = [], str(error)
    outcomes = outcomes_of(client, netuid_type, lines, ended)
    bad = sum(outcome.result == "failed" for outcome in outcomes)
    seconds = time.monotonic() - started
    print(f"{client.title} ({netuid_type}): {len(outcomes)} operations, {bad} failed, {seconds:.0f} s", flush=True)
    return outcomes


def words_of(client: Client, folder: Path) -> list[str]:
    """Command that runs a client's script."""
    if client.environment == "cargo":
        program = folder / client.script
        if not os.access(program, os.X_OK):
            raise RunError(f"no program at `{program}`: run `make build`")
        return [str(program), *client.args]
    script = HERE / "clients" / client.script
    if client.environment == "npm":
        return ["node", str(script), str(folder), *client.args]
    return [str(folder / "bin" / "python"), "-B", str(script), *client.args]


def settings(words: list[str], home: Path, variables: dict[str, str]) -> dict[str, str]:
    """Environment variables of a client's process."""
    # The client gets none of the caller's settings, and its own home directory. The proxies do not exist, so the client
    # cannot connect to servers of its vendor.
    nowhere = "http://127.0.0.1:9"
    path = os.environ.get("PATH", "")
    return {
        "PATH": f"{Path(words[0]).parent}:{path}" if "/" in words[0] else path,
        "HOME": str(home),
        "LANG": "C.UTF-8",
        "PYTHONUNBUFFERED": "1",
        "HTTP_PROXY": nowhere,
        "HTTPS_PROXY": nowhere,
        "NO_PROXY": "127.0.0.1,localhost",
        **variables,
    }


def drive(name: str, words: list[str], environ: dict[str, str]) -> tuple[list[dict[str, object]], str]:
    """Runs a client's script. Returns the printed lines, and the error if the script failed."""
    with (logs() / f"{name}.log").open("w") as err:
        process = subprocess.Popen(  # noqa: S603
            words,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=err,
            text=True,
            env=environ,
            cwd=environ["HOME"],
            start_new_session=True,
        )
    processes.add(process)
    ended = ""
    try:
        out, _ = process.communicate(timeout=CLIENT_TIMEOUT_S)
        if process.returncode:
            ended = f"the client exited with status {process.returncode}: see {err.name}"
    except subprocess.TimeoutExpired:
        processes.stop(process)
        out, _ = process.communicate()
        ended = f"the client did not finish within {CLIENT_TIMEOUT_S} s"
    finally:
        processes.stop(process)
    return [json.loads(line) for line in out.splitlines() if line.startswith("{")], ended


def outcomes_of(client: Client, netuid_type: str, lines: list[dict[str, object]], ended: str) -> list[Outcome]:
    """Outcomes of a client from its lines. A planned operation without a line has failed."""
    plan: list[str] = next((list(line["plan"]) for line in lines if isinstance(line.get("plan"), list)), [])  # type: ignore[call-overload]
    reported = {str(line["operation"]): line for line in lines if "operation" in line}
    outcomes = []
    for name in plan:
        line = reported.get(name, {"result": "failed", "why": ended or "the client did not report a result", "ms": 0})
        result, why, ms = str(line["result"]), str(line["why"]), int(str(line["ms"]))
        outcomes.append(Outcome(client.name, client.version, netuid_type, name, result, why, ms))
    if not plan or ended:
        why = ended or "the client printed nothing"
        outcomes.append(Outcome(client.name, client.version, netuid_type, "complete the run", "failed", why, 0))
    return outcomes


# ---- report ------------------------------------------------------------------------------------------


def write_report(path: Path, outcomes: list[Outcome], *, whole: bool) -> None:
    """Writes the report. A run of some clients replaces only their results."""
    kept: list[dict[str, object]] = []
    if not whole and path.exists():
        ran = {(outcome.client, outcome.version) for outcome in outcomes}
        before = json.loads(path.read_text())["operations"]
        known = {(client.name, client.version) for client in CLIENTS} - ran
        kept = [line for line in before if (line["client"], line["version"]) in known]
    order = [(client.name, client.version) for client in CLIENTS]
    operations = sorted(
        kept + [asdict(outcome) for outcome in outcomes],
        key=lambda line: order.index((str(line["client"]), str(line["version"]))),
    )
    totals = {result: sum(line["result"] == result for line in operations) for result in RESULTS}
    text = json.dumps({"totals": totals, "operations": operations}, indent=1)
    path.parent.mkdir(parents=True, exist_ok=True)
    partial = path.with_suffix(".partial")
    partial.write_text(text + "\n")
    partial.replace(path)


def table(report: dict[str, list[dict[str, str]]]) -> str:
    """The report as Markdown: a table of operations by client, a table for the recorded data, and notes."""
    notes: list[str] = []
    compared = [line for line in report["operations"] if line["client"] == RECORDED]
    clients = [line for line in report["operations"] if line["client"] != RECORDED]
    out = by_client(clients, notes)
    if compared:
        out += ["", f"| data recorded on the public chain, spec {compared[0]['version']} | |", "|---|:-:|"]
        out += [f"| {line['operation']} | {cell([line], notes)} |" for line in compared]
    if notes:
        out += ["", "✓ passed, ✗ failed, — not possible:", ""]
        out += [f"{number}. {note}" for number, note in enumerate(notes, 1)]
    return "\n".join(out)


def with_table(readme: str, text: str) -> str:
    """Replaces the table in the README."""
    before, begin, rest = readme.partition(README_MARKS[0])
    _, end, after = rest.partition(README_MARKS[1])
    if not (begin and end):
        raise SystemExit(f"{README} needs the lines `{README_MARKS[0].strip()}` and `{README_MARKS[1].strip()}`")
    return f"{before}{begin}{text}\n{end}{after}"


def by_client(lines: list[dict[str, str]], notes: list[str]) -> list[str]:
    """Table of operations with a column for each client. Operations of most clients come first."""
    clients = list(dict.fromkeys(f"{line['client']} {line['version']}" for line in lines))
    rows: dict[str, dict[str, list[dict[str, str]]]] = {}
    for line in lines:
        columns = rows.setdefault(line["operation"], {client: [] for client in clients})
        columns[f"{line['client']} {line['version']}"].append(line)
    out = [f"| | {' | '.join(clients)} |", f"|---|{':-:|' * len(clients)}"]
    for name in sorted(rows, key=lambda name: -sum(map(bool, rows[name].values()))):
        cells = (cell(rows[name][client], notes) for client in clients)
        out.append(f"| {name} | {' | '.join(cells)} |")
    return out


def cell(lines: list[dict[str, str]], notes: list[str]) -> str:
    """Mark of an operation of a client, with the numbers of its notes."""
    numbers = []
    for line in lines:
        if line["result"] == "passed":
            continue
        note = line["why"] if line["result"] == "impossible" else f"{line['client']} {line['version']}: {line['why']}"
        if any(other["result"] == "passed" for other in lines):
            note += f" (with `--netuid-type {line['netuid_type']}`)"
        if note not in notes:
            notes.append(note)
        numbers.append(str(notes.index(note) + 1))
    results = [line["result"] for line in lines]
    mark = next((MARKS[result] for result in ("failed", "passed", "impossible") if result in results), "")
    return f"{mark} {', '.join(dict.fromkeys(numbers))}".strip()


if __name__ == "__main__":
    sys.exit(main())
