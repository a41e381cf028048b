"""Runs sidecars on directories that stand for their volumes."""

import contextlib
import json
import os
import socket
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, TypeVar

import httpx

T = TypeVar("T")
Json = dict[str, Any]

# Maximum time to wait for a state. Tests continue as soon as it is reached.
DEADLINE_S = 120.0


def until(what: str, probe: Callable[[], T | None]) -> T:
    """Repeats `probe` until its result is true."""
    deadline = time.monotonic() + DEADLINE_S
    while not (result := probe()):
        if time.monotonic() > deadline:
            raise TimeoutError(f"waiting for {what}")
        time.sleep(0.1)
    return result


@contextlib.contextmanager
def reserved_port() -> Iterator[int]:
    """Reserves a port for a server. The socket does not listen, so a server with SO_REUSEADDR can bind the port."""
    with socket.socket() as holder:
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        holder.bind(("127.0.0.1", 0))
        yield holder.getsockname()[1]


class Validator:
    """The sidecar of a validator. Its volume is `data` in its directory, and its hotkey is 32 times one byte."""

    def __init__(
        self,
        directory: Path,
        number: int,
        network: Json,
        peer_address: str = "127.0.0.1:0",
        lease_file: str = "data/signer.lease",
    ) -> None:
        self.socket = directory / "sidecar.sock"
        self.store_socket = directory / "store.sock"
        self.log = directory / "log"
        self.http = httpx.Client(
            transport=httpx.HTTPTransport(uds=str(self.socket)), base_url="http://sidecar", timeout=DEADLINE_S
        )
        (directory / "data").mkdir(parents=True, exist_ok=True)
        (directory / "network.json").write_text(json.dumps(network))
        (directory / "hotkey").write_text("0x" + f"{number:02x}" * 32)
        # With a new file, the signer would wait until an earlier one has expired.
        (directory / lease_file).touch()
        files = {"config": "network.json", "hotkey-file": "hotkey", "data-dir": "data", "socket": "sidecar.sock"}
        files["lease-file"] = lease_file
        self.command = [os.environ["MYCELIUM_SIDECAR"], "run", "--kind=validator", "--probe-interval-s=0"]
        self.command += ["--listen=127.0.0.1:0", f"--peer-listen={peer_address}"]
        self.command += [f"--{flag}={directory / file}" for flag, file in files.items()]

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        """Starts the sidecar, waits until it responds, and kills it at the end."""
        with self.log.open("w") as log, subprocess.Popen(self.command, stdout=log, stderr=log) as process:

            def responds() -> bool:
                if process.poll() is not None:
                    raise RuntimeError(f"the sidecar has exited: {self.log.read_text()}")
                with contextlib.suppress(httpx.TransportError):
                    return self.http.get("/v1/status").is_success
                return False

            try:
                until("the sidecar's socket", responds)
                yield
            finally:
                process.kill()

    def get(self, path: str) -> Json:
        """Returns the body of a successful GET."""
        return _body(self.http.get(path))

    def post(self, path: str, request: Json) -> Json:
        """Returns the body of a successful POST."""
        return _body(self.http.post(path, json=request))

    def wait_for_signer(self) -> None:
        """Waits until the sidecar signs. It must not find a foreign signer."""

        def signs() -> bool:
            signer = self.get("/v1/signer")
            if signer["reason"].startswith("ForeignSigner"):
                raise RuntimeError(signer["detail"])
            return bool(signer["state"] == "held")

        until("the signer", signs)

    def granted_ttl(self, lease: int) -> int:
        """Calls etcd's `LeaseTimeToLive`, which the Python package does not offer, with plain HTTP/2 frames."""
        headers = {":method": "POST", ":scheme": "http", ":path": "/etcdserverpb.Lease/LeaseTimeToLive"}
        headers |= {":authority": "localhost", "content-type": "application/grpc", "te": "trailers"}
        block = b"".join(
            b"\0" + _sized(name.encode(), 1) + _sized(value.encode(), 1) for name, value in headers.items()
        )
        lease_id = bytes(lease >> shift & 0x7F | 0x80 * (shift < 56) for shift in range(0, 63, 7))
        # Type, flags, stream and payload of SETTINGS, HEADERS and DATA.
        frames = [(4, 0, 0, b""), (1, 4, 1, block), (0, 1, 1, b"\0" + _sized(b"\x08" + lease_id, 4))]
        with socket.socket(socket.AF_UNIX) as connection, connection.makefile("rb") as reader:
            connection.settimeout(DEADLINE_S)
            connection.connect(str(self.store_socket))
            connection.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
            for kind, flags, stream, payload in frames:
                connection.sendall(len(payload).to_bytes(3, "big") + bytes([kind, flags, 0, 0, 0, stream]) + payload)
            while True:
                head = reader.read(9)
                payload = reader.read(int.from_bytes(head[:3], "big"))
                if head[3] == 0:
                    return _numbers(payload[5:]).get(4, 0)


def _body(response: httpx.Response) -> Json:
    if not response.is_success:
        raise RuntimeError(f"{response.url.path}: {response.text}")
    body: Json = response.json()
    return body


def _sized(content: bytes, width: int) -> bytes:
    return len(content).to_bytes(width, "big") + content


def _numbers(message: bytes) -> dict[int, int]:
    """The integer fields of a protobuf message, by their numbers."""
    rest = iter(message)

    def varint() -> int:
        byte = next(rest)
        return byte if byte < 0x80 else byte & 0x7F | varint() << 7

    numbers = {}
    for tag in rest:
        value = varint()
        if tag & 7 == 0:
            numbers[tag >> 3] = value
        else:
            for _ in range(value):
                next(rest)
    return numbers
