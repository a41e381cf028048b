#!/usr/bin/env python3
"""Tests `btauth/1` between a real sidecar and the Bittensor SDK, in both roles.

The sidecar runs as the miner //Bob with an axon gate. The SDK signs requests to the gate as the validator //Alice, and
verifies requests of the sidecar to //Alice. `.ci/test` runs this script in the environment of the SDK
from `e2e/conformance`. `MYCELIUM_DEVCHAIN` and `MYCELIUM_SIDECAR` are the paths of the programs.
"""

import atexit
import base64
import http.client
import json
import os
import queue
import socket
import subprocess
import sys
import tempfile
import threading
import time
import traceback
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from bittensor import http_auth, sp_core
from bittensor.sp_core import Keypair

DEADLINE_S = 60
ALICE = Keypair.create_from_uri("//Alice")
ALICE_ED25519 = Keypair.create_from_uri("//Alice", crypto_type=0)
BOB = Keypair.create_from_uri("//Bob")
BOB_SEED = "0x398f0c28f98885e046333d4a41c19cee4c37368a9832c6502f6cfd182e2aef89"
TARGET = "/generate?model=a%20b&x"
BODY = b'{"prompt": "hello"}'
OUTSIDE = "nonce-outside-window"


class Program(ThreadingHTTPServer):
    """Records requests and answers each of them with status 200."""

    def __init__(self) -> None:
        self.requests: queue.Queue[tuple[str, str, dict[str, str], bytes]] = queue.Queue()
        super().__init__(("127.0.0.1", 0), Handler)
        threading.Thread(target=self.serve_forever, daemon=True).start()


class Handler(BaseHTTPRequestHandler):
    server: Program

    def do_GET(self) -> None:
        body = self.rfile.read(int(self.headers.get("content-length", 0)))
        self.server.requests.put((self.command, self.path, dict(self.headers), body))
        self.send_response(200)
        self.send_header("content-length", "0")
        self.end_headers()

    do_POST = do_GET

    def log_message(self, *_: Any) -> None:
        pass


class UnixConnection(http.client.HTTPConnection):
    def __init__(self, path: Path) -> None:
        super().__init__("sidecar", timeout=10)
        self.path = path

    def connect(self) -> None:
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.connect(str(self.path))


def send(
    connection: http.client.HTTPConnection, method: str, target: str, body: bytes, headers: dict[str, str]
) -> tuple[int, Any]:
    connection.request(method, target, body, headers)
    answer = connection.getresponse()
    text = answer.read()
    connection.close()
    return answer.status, json.loads(text) if text else None


def wait_for(what: str, found: Callable[[], Any]) -> Any:
    end = time.monotonic() + DEADLINE_S
    while time.monotonic() < end:
        try:
            if result := found():
                return result
        except (OSError, http.client.HTTPException):
            pass
        time.sleep(0.1)
    raise TimeoutError(f"not within {DEADLINE_S} s: {what}")


def free_port() -> int:
    """Reserve a port until this process ends.

    The system gives the port of a bound socket to nobody else. With `SO_REUSEADDR`, a server can still listen on it.
    """
    reserved = socket.socket()
    reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    reserved.bind(("", 0))
    atexit.register(reserved.close)
    return int(reserved.getsockname()[1])


class Test:
    """A development chain with one sidecar."""

    def __init__(self, folder: Path) -> None:
        self.program, self.axon = Program(), Program()
        self.socket, self.gate = folder / "sidecar.sock", free_port()
        chain, listen = f"127.0.0.1:{free_port()}", f"127.0.0.1:{free_port()}"
        axon = {"ip": "127.0.0.1", "port": self.axon.server_address[1]}
        neurons = [
            {"hotkey": ALICE.ss58_address, "coldkey": "//Ferdie", "stake": "5000", "axon": axon},
            {"hotkey": ALICE_ED25519.ss58_address, "coldkey": "//Ferdie", "stake": "4000"},
            {"hotkey": BOB.ss58_address, "coldkey": "//Ferdie"},
        ]
        genesis = {"subnets": [{"netuid": 1, "hyperparameters": {"tempo": 10}, "neurons": neurons}]}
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
        (folder / "genesis.json").write_text(json.dumps(genesis))
        (folder / "network.json").write_text(json.dumps(network))
        (folder / "hotkey").write_text(BOB_SEED)
        devchain = [os.environ["MYCELIUM_DEVCHAIN"], "--listen", chain, "--block-time", "250ms"]
        sidecar = [os.environ["MYCELIUM_SIDECAR"], "run", "--kind", "miner", "--log", "warn", "--probe-interval-s", "1"]
        sidecar += ["--listen", listen, "--socket", str(self.socket), "--data-dir", str(folder / "data")]
        sidecar += ["--config", str(folder / "network.json"), "--hotkey-file", str(folder / "hotkey")]
        sidecar += ["--lease-file", str(folder / "signer.lease")]
        sidecar += ["--axon-listen", f"127.0.0.1:{self.gate}"]
        sidecar += ["--axon-upstream", f"http://127.0.0.1:{self.program.server_address[1]}"]
        with (folder / "chain.log").open("wb") as log:
            chain_process = subprocess.Popen([*devchain, "--genesis", folder / "genesis.json"], stdout=log, stderr=log)
        self.processes = [chain_process, subprocess.Popen(sidecar)]

    def stop(self) -> None:
        for process in reversed(self.processes):
            process.kill()
            process.wait()

    def wait_until_ready(self) -> None:
        wait_for("the sidecar", lambda: send(UnixConnection(self.socket), "GET", "/readyz", b"", {})[0] == 200)
        signer = lambda: send(UnixConnection(self.socket), "GET", "/v1/signer", b"", {})[1]["state"] == "held"  # noqa: E731
        wait_for("the signer", signer)
        self.ready_at = time.time()

    def post(self, headers: dict[str, str], target: str = TARGET, body: bytes = BODY) -> str:
        """Sends a request to the axon gate. Returns `accepted`, or the reason for which the gate rejects the request."""
        gate = http.client.HTTPConnection("127.0.0.1", self.gate, timeout=10)
        status, problem = send(gate, "POST", target, body, headers)
        if status == 200:
            return "accepted"
        assert status == 401, problem
        return str(problem["type"].removeprefix("urn:mycelium:"))

    def signed_by_sidecar(self) -> dict[str, str]:
        """Returns the headers of a request that the sidecar signs for //Alice."""
        request = {
            "scheme": "btauth/1",
            "method": "POST",
            "target": TARGET,
            "body": base64.b64encode(BODY).decode(),
            "receiver_hotkey": ALICE.ss58_address,
        }
        json_body = {"content-type": "application/json"}
        signing = UnixConnection(self.socket)
        status, signed = send(signing, "POST", "/v1/requests/sign", json.dumps(request).encode(), json_body)
        assert status == 200, signed
        return dict(signed["headers"])

    def gate_accepts_requests_of_the_sdk_once(self) -> None:
        for sender in (ALICE, ALICE_ED25519):
            headers = sign(sender)
            # A rejected request does not use up the nonce.
            expect(self.post(headers, body=b"changed"), "invalid-signature")
            expect(self.post(headers, target="/generate?model=a+b&x"), "invalid-signature")
            expect(self.post(headers), "accepted")
            expect(self.post(headers), "nonce-used")
            method, path, received, body = self.program.requests.get(timeout=10)
            expect((method, path, body), ("POST", TARGET, BODY))
            expect(received["x-mycelium-hotkey"], sender.ss58_address)
        assert self.program.requests.empty(), "the program received a rejected request"

    def gate_accepts_requests_from_10_s_ago_to_2_s_ahead(self) -> None:
        # The gate refuses all nonces from before its start.
        wait_for("a sidecar that is older than the requests", lambda: time.time() > self.ready_at + 8)
        # The request needs some time to arrive.
        for age_s, result in [(8, "accepted"), (10, OUTSIDE), (-1, "accepted"), (-4, OUTSIDE)]:
            expect(self.post(sign(ALICE, nonce_ns=time.time_ns() - age_s * 10**9)), result)

    def gate_accepts_only_requests_for_its_hotkey(self) -> None:
        expect(self.post(sign(ALICE, receiver_ss58=ALICE.ss58_address)), "foreign-receiver")
        expect(self.post(sign(ALICE, receiver_ss58=None)), "foreign-receiver")
        unbound = sign(ALICE, receiver_ss58=None) | {http_auth.HEADER_RECEIVER: BOB.ss58_address}
        expect(self.post(unbound), "invalid-signature")

    def gate_accepts_the_spellings_that_are_safe(self) -> None:
        """The SDK's server accepts all of these spellings, apart from the public key."""
        crypto, nonce, signature = http_auth.HEADER_CRYPTO, http_auth.HEADER_NONCE, http_auth.HEADER_SIGNATURE
        other_prefix = sp_core.encode_ss58(ALICE.public_key, 0)
        for change, result in [
            (lambda _: {crypto: "SR25519"}, "accepted"),
            (lambda _: {crypto: "1"}, "accepted"),
            (lambda headers: {signature: headers[signature].removeprefix("0x").upper()}, "accepted"),
            (lambda _: {crypto: "ed25519"}, "invalid-signature"),
            (lambda headers: {nonce: "0" + headers[nonce]}, "malformed-header"),
            (lambda headers: {nonce: "+" + headers[nonce]}, "malformed-header"),
            (lambda _: {http_auth.HEADER_HOTKEY: other_prefix}, "malformed-header"),
            (lambda _: {http_auth.HEADER_HOTKEY: "0x" + ALICE.public_key.hex()}, "malformed-header"),
        ]:
            headers = sign(ALICE)
            expect(self.post(headers | change(headers)), result)
        expect(self.post(sign(Wrapping())), "invalid-signature")

    def sdk_accepts_requests_of_the_sidecar_once(self) -> None:
        headers = self.signed_by_sidecar()
        expect(verify(headers, body=b"changed"), "BadSignature")
        expect(verify(headers, path="/generate"), "BadSignature")
        expect(verify(headers, self_hotkey_ss58=BOB.ss58_address), "WrongReceiver")
        expect(verify(headers), BOB.ss58_address)
        expect(verify(headers), "ReplayedRequest")
        unbound = {name: value for name, value in headers.items() if name != http_auth.HEADER_RECEIVER}
        expect(verify(unbound, require_receiver=False), "BadSignature")

    def sdk_accepts_requests_of_the_sidecar_for_10_s(self) -> None:
        for age_ns, result in [
            (10 * 10**9, BOB.ss58_address),
            (10 * 10**9 + 1, "StaleRequest"),
            (-2 * 10**9, BOB.ss58_address),
            (-2 * 10**9 - 1, "StaleRequest"),
        ]:
            headers = self.signed_by_sidecar()
            expect(verify(headers, now_ns=int(headers[http_auth.HEADER_NONCE]) + age_ns), result)

    def sdk_accepts_probes_of_the_sidecar(self) -> None:
        method, path, received, body = self.axon.requests.get(timeout=DEADLINE_S)
        # The probe can be older than the time window, because the other tests ran in between.
        nonce = next(int(value) for name, value in received.items() if name.lower() == http_auth.HEADER_NONCE.lower())
        expect(verify(received, method=method, path=path, body=body, now_ns=nonce), BOB.ss58_address)


class Wrapping:
    """A signer that wraps texts in `<Bytes>`, as wallet extensions do."""

    crypto_type = ALICE.crypto_type
    ss58_address = ALICE.ss58_address
    public_key = ALICE.public_key

    def sign(self, message: bytes) -> bytes:
        return bytes(ALICE.sign(b"<Bytes>" + message + b"</Bytes>"))


def sign(sender: Any, **options: Any) -> dict[str, str]:
    """Signs a request to //Bob with the SDK."""
    defaults = {"method": "POST", "path": TARGET, "body": BODY, "receiver_ss58": BOB.ss58_address}
    return http_auth.sign(sender, **(defaults | options))


def verify(headers: dict[str, str], **options: Any) -> str:
    """Verifies a request to //Alice with the SDK. Returns the sender, or the name of the error."""
    defaults = {"method": "POST", "path": TARGET, "body": BODY, "self_hotkey_ss58": ALICE.ss58_address}
    defaults["expected_crypto_type"] = BOB.crypto_type
    try:
        return http_auth.verify(headers, **(defaults | options)).hotkey_ss58
    except http_auth.AuthError as error:
        return type(error).__name__


def expect(result: object, expected: object) -> None:
    assert result == expected, f"{result!r} instead of {expected!r}"


def main() -> int:
    start = time.monotonic()
    failed = 0
    with tempfile.TemporaryDirectory() as name:
        test = Test(Path(name))
        tests = [
            test.gate_accepts_requests_of_the_sdk_once,
            test.gate_accepts_requests_from_10_s_ago_to_2_s_ahead,
            test.gate_accepts_only_requests_for_its_hotkey,
            test.gate_accepts_the_spellings_that_are_safe,
            test.sdk_accepts_requests_of_the_sidecar_once,
            test.sdk_accepts_requests_of_the_sidecar_for_10_s,
            test.sdk_accepts_probes_of_the_sidecar,
        ]
        try:
            test.wait_until_ready()
            for run in tests:
                try:
                    run()
                except Exception:
                    print(f"{run.__name__} failed")
                    traceback.print_exc()
                    failed += 1
        finally:
            test.stop()
    print(f"{len(tests) - failed} passed, {failed} failed in {time.monotonic() - start:.1f}s")
    return int(failed > 0)


if __name__ == "__main__":
    sys.exit(main())
