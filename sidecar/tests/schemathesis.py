#!/usr/bin/env python3
"""Tests a real sidecar with Schemathesis, which generates requests from the OpenAPI description of the sidecar.

The first run uses TCP and covers the endpoints that the whole network can use. The second run uses the unix socket and
covers the endpoints that require proof of the hotkey. There, the signer has its lease, and accepted requests reach the
chain.
`.ci/test` runs this script in the Python environment of Schemathesis.

`MYCELIUM_DEVCHAIN` and `MYCELIUM_SIDECAR` are the paths of the programs. `SEED` or `TEST_SEED` sets the random seed
(default: 0).
`EXAMPLES` sets the maximum number of requests of one operation in each phase (default: 40).
"""

import atexit
import contextlib
import json
import os
import select
import socket
import socketserver
import subprocess
import sys
import tempfile
import threading
import time
import urllib.error
import urllib.request
import xml.etree.ElementTree as ElementTree
from collections.abc import Callable, Iterator
from pathlib import Path

# Maximum number of requests of one operation in each phase. Three times as many found no more errors.
EXAMPLES = os.environ.get("EXAMPLES", "40")
SEED = os.environ.get("SEED") or os.environ.get("TEST_SEED") or "0"
# Maximum time of each run, for slow machines.
DEADLINE_S = 600
# Name of the unix socket in the directory of a run.
SOCKET = "sidecar.sock"
# The response of this path never ends. Other tests cover it.
ENDLESS = ["/v1/watch"]
# These paths need a group, and this sidecar is a miner. The tests of checkpoints cover them.
OF_GROUP = ["/v1/checkpoint", "/v1/checkpoint/parts", "/v1/checkpoint/parts/{id}"]
# Operations with these tags need a signature over TCP, so the tests send them to the socket.
OWNER_ONLY = ["chain", "pod"]
# The public development key //Alice. Its neuron has stake and therefore a permit, so the chain accepts its extrinsics.
ALICE = "0xe5be9a5092b81bca64be81d212e7f2f9eba183bb7a90954f7b76361f6edb5c0a"
# Practically no rate limits, so that requests reach the code behind them. Other tests cover the limits.
UNLIMITED = {"burst": 1_000_000, "every_s": 0.001}
# Kinds of signatures that a run must create. Otherwise, its requests did not get past the first checks.
SIGNED = [
    'mycelium_sidecar_signatures_total{kind="message",result="signed"}',
    'mycelium_sidecar_signatures_total{kind="request",result="signed"}',
    'mycelium_sidecar_signatures_total{kind="extrinsic",result="permitted"}',
]
# Schemathesis has one connection per worker. A connection without data for this time is considered broken.
CONNECTIONS_MAX = 8
IDLE_S = 60
# The API has no login and no resources that clients can delete. A request that matches the schema can still be invalid:
# an address has a checksum, which a pattern cannot describe.
CHECKS_OFF = "ignored_auth,use_after_free,ensure_resource_availability,object_level_authorization,positive_data_acceptance"


def free_address() -> str:
    """Reserve a port until this process ends.

    The system gives the port of a bound socket to nobody else. With `SO_REUSEADDR`, a server can still listen on it.
    """
    reserved = socket.socket()
    reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    reserved.bind(("127.0.0.1", 0))
    atexit.register(reserved.close)
    return f"127.0.0.1:{reserved.getsockname()[1]}"


def wait_for(what: str, ready: Callable[[], bool], processes: list[subprocess.Popen[bytes]]) -> None:
    end = time.monotonic() + 60
    while True:
        why = "no response"
        try:
            if ready():
                return
        except (urllib.error.URLError, OSError) as error:
            why = str(error)
        ended = [process.args for process in processes if process.poll() is not None]
        if ended or time.monotonic() > end:
            sys.exit(f"{what} is not ready ({why}); ended: {ended}")
        time.sleep(0.1)


def get(url: str) -> bytes:
    with urllib.request.urlopen(url, timeout=60) as answer:
        return answer.read()


class Forwarder(socketserver.ThreadingTCPServer):
    """Forwards a TCP port on loopback to the unix socket, for clients that support only TCP."""

    def __init__(self, path: Path) -> None:
        self.path = str(path)
        self.slots = threading.BoundedSemaphore(CONNECTIONS_MAX)
        super().__init__(("127.0.0.1", 0), Forwarded)
        self.url = f"http://127.0.0.1:{self.server_address[1]}"


class Forwarded(socketserver.BaseRequestHandler):
    server: Forwarder

    def handle(self) -> None:
        if not self.server.slots.acquire(blocking=False):
            return
        # Broken connections are normal during fuzzing, and the client sees them too.
        with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX) as inner:
            inner.connect(self.server.path)
            self.pump({self.request: inner, inner: self.request})
        self.server.slots.release()

    def pump(self, open_ends: dict[socket.socket, socket.socket]) -> None:
        while open_ends:
            readable, _, _ = select.select(list(open_ends), [], [], IDLE_S)
            if not readable:
                return
            for end in readable:
                if data := end.recv(65536):
                    open_ends[end].sendall(data)
                else:
                    open_ends.pop(end).shutdown(socket.SHUT_WR)


@contextlib.contextmanager
def forwarded(path: Path) -> Iterator[str]:
    with Forwarder(path) as forwarder:
        threading.Thread(target=forwarder.serve_forever).start()
        try:
            yield forwarder.url
        finally:
            forwarder.shutdown()


def genesis() -> str:
    neurons = [
        {"hotkey": "//Alice", "coldkey": "//Bob", "stake": "5000", "weights": [[1, 65535], [2, 100]]},
        {"hotkey": "//Miner", "coldkey": "//Bob", "axon": {"ip": "127.0.0.1", "port": 8091}},
        {"hotkey": "//Other", "coldkey": "//Ferdie", "stake": "10"},
    ]
    return json.dumps({"subnets": [{"netuid": 1, "hyperparameters": {"tempo": 10}, "neurons": neurons}]})


def start(folder: Path, processes: list[subprocess.Popen[bytes]]) -> str:
    (folder / "genesis.json").write_text(genesis())
    chain, http = free_address(), free_address()
    network = {
        "network": "test",
        "endpoints": [f"ws://{chain}"],
        "netuid": 1,
        "genesis_hash": None,
        "allow_private_addresses": True,
        "minimum_stake": "1000",
        "verification_ttl_s": 60,
        "group": None,
    }
    (folder / "network.json").write_text(json.dumps(network))
    (folder / "hotkey").write_text(ALICE)
    rates = dict.fromkeys(["message", "weights", "axon", "commitment", "other"], UNLIMITED)
    (folder / "policy.json").write_text(json.dumps({"rates": rates, "other_calls": [{"name": "System.remark"}]}))
    devchain = [os.environ["MYCELIUM_DEVCHAIN"], "--listen", chain, "--block-time", "250ms", "--genesis"]
    with (folder / "chain.log").open("wb") as log:
        processes.append(subprocess.Popen([*devchain, folder / "genesis.json"], stdout=log, stderr=log))
    sidecar = [os.environ["MYCELIUM_SIDECAR"], "run", "--kind", "miner", "--listen", http, "--log", "warn"]
    sidecar += ["--wallet-mode", "sidecar"]
    files = {"--config": "network.json", "--hotkey-file": "hotkey", "--signer-policy": "policy.json"}
    files |= {"--socket": SOCKET, "--data-dir": "data", "--lease-file": "signer.lease"}
    for flag, name in files.items():
        sidecar += [flag, str(folder / name)]
    processes.append(subprocess.Popen(sidecar))
    wait_for("the sidecar", lambda: bool(get(f"http://{http}/readyz")), processes)
    return f"http://{http}"


def run(url: str, choice: str, report: Path) -> int:
    command = [str(Path(sys.executable).parent / "st"), "run", f"{url}/v1/openapi.json", "--url", url]
    command += ["--phases", "examples,coverage,fuzzing", "--max-examples", EXAMPLES, "--max-failures", "20"]
    command += ["--checks", "all", "--exclude-checks", CHECKS_OFF, "--continue-on-failure", "--warnings", "off"]
    # One worker, because Python 3.11 fails when two threads parse source code, as Hypothesis does.
    command += ["--seed", SEED, "--request-timeout", "60", "--suppress-health-check", "too_slow"]
    command += ["--report", "junit", "--report-junit-path", str(report)]
    for tag in OWNER_ONLY:
        command += [choice, tag]
    for path in ENDLESS + OF_GROUP:
        command += ["--exclude-path", path]
    try:
        # The order of sets influences the generated requests.
        variables = os.environ | {"PYTHONHASHSEED": "0"}
        return subprocess.run(command, cwd=report.parent, env=variables, timeout=DEADLINE_S).returncode
    except subprocess.TimeoutExpired:
        print(f"not finished within {DEADLINE_S} s")
        return 1


def run_both(folder: Path, processes: list[subprocess.Popen[bytes]]) -> bool:
    """Tests TCP and then the unix socket, and returns whether both runs succeeded."""
    by_tcp = start(folder, processes)
    codes = [run(by_tcp, "--exclude-tag", folder / "tcp.xml")]
    with forwarded(folder / SOCKET) as by_socket:
        wait_for("the signer", lambda: json.loads(get(f"{by_socket}/v1/signer"))["state"] == "held", processes)
        codes.append(run(by_socket, "--include-tag", folder / "socket.xml"))
        held = json.loads(get(f"{by_socket}/v1/signer"))
    if held["state"] != "held":
        print(f"the signer stopped signing: {held}")
    metrics = get(f"{by_tcp}/metrics").decode().splitlines()
    unsigned = [kind for kind in SIGNED if not any(line.startswith(kind) and not line.endswith(" 0") for line in metrics)]
    if unsigned:
        print(f"no request created these signatures: {unsigned}")
    ended = [process.args for process in processes if process.poll() is not None]
    if ended:
        print(f"ended during the tests: {ended}")
    return not any(codes) and held["state"] == "held" and not unsigned and not ended


def main() -> int:
    start_time = time.monotonic()
    processes: list[subprocess.Popen[bytes]] = []
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        try:
            succeeded = run_both(folder, processes)
        finally:
            for process in reversed(processes):
                process.kill()
                process.wait()
        reports = [folder / "tcp.xml", folder / "socket.xml"]
        cases = [[*ElementTree.parse(report).iter("testcase")] if report.exists() else [] for report in reports]
    failed = [case for case in sum(cases, []) if case.find("failure") is not None or case.find("error") is not None]
    # A run without any test case has failed too.
    bad = bool(failed) or not succeeded or not all(cases)
    if bad:
        print(f"repeat this run with TEST_SEED={SEED}")
    passed = sum(map(len, cases)) - len(failed)
    print(f"{passed} passed, {max(len(failed), int(bad))} failed in {time.monotonic() - start_time:.1f}s")
    return int(bad)


if __name__ == "__main__":
    sys.exit(main())
