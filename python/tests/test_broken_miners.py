"""Whatever a miner sends, the clients raise a documented error, in time and with little memory.

The slow and the large responses never end. A client without a deadline or a size limit is still reading when the
miner's patience runs out, so no test measures time.
"""

import asyncio
import base64
import contextlib
import gzip
import itertools
import json
import os
import random
import socket
import socketserver
import threading
import time
import tracemalloc
from collections.abc import Callable, Iterable, Iterator
from typing import Any

import httpx
import pytest
from cryptography.fernet import Fernet
from cryptography.hazmat.primitives.asymmetric import ed25519, rsa
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from mycelium import auth
from mycelium.encrypted.validator import client as encrypted_client
from mycelium.encrypted.validator import handshake
from mycelium.errors import ArgumentError, AuthError
from mycelium.validator import client as plain_client
from peers import MINER, VALIDATOR

DOCUMENTED = (AuthError, httpx.HTTPError)
RECEIVER = MINER.ss58_address
PATIENCE_S = 20
# A client without a size limit holds more than the allowed memory after this much.
FLOOD_BYTES, MEMORY_MAX = 64 << 20, 16 << 20
# Creating a TLS context for each client would take most of the time.
TLS = httpx.create_ssl_context()

Answer = Callable[[], Iterable[bytes]]


def pem(key: rsa.RSAPublicKey | ed25519.Ed25519PublicKey) -> str:
    return key.public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo).decode()


def rsa_key(bits: int, offset: int = 1) -> str:
    return pem(rsa.RSAPublicNumbers(65537, 2 ** (bits - 1) + offset).public_key())


def response(body: bytes, *headers: bytes, status: int = 200) -> bytes:
    return b"\r\n".join([b"HTTP/1.1 %d X" % status, b"Content-Length: %d" % len(body), *headers, b"", body])


def fixed(body: bytes, *headers: bytes, status: int = 200) -> Answer:
    return lambda: [response(body, *headers, status=status)]


def drip(start: bytes, piece: bytes) -> Answer:
    def pieces() -> Iterator[bytes]:
        yield start
        while True:
            time.sleep(0.02)
            yield piece

    return pieces


def flood(head: bytes) -> Answer:
    return lambda: itertools.chain([head + b"\r\n\r\n"], itertools.repeat(bytes(1 << 16), FLOOD_BYTES >> 16))


KEY = {"public_key": rsa_key(2048), "timestamp": 1.0}
GOOD_KEY, OK = fixed(json.dumps(KEY).encode()), fixed(b"{}")
BOMB = gzip.compress(gzip.compress(bytes(FLOOD_BYTES)))
SLOW = {
    "slow body": drip(b"HTTP/1.1 200 X\r\n\r\n", b" "),
    "slow headers": drip(b"HTTP/1.1 200 X\r\nA: ", b"a"),
    "slow chunk size": drip(b"HTTP/1.1 200 X\r\nTransfer-Encoding: chunked\r\n\r\n1;", b"a"),
    "endless continue": drip(b"", b"HTTP/1.1 100 Continue\r\n\r\n"),
}
LARGE = {
    "flood": flood(b"HTTP/1.1 200 X"),
    "flooding redirect": flood(b"HTTP/1.1 307 X\r\nLocation: /again"),
    "bomb": fixed(BOMB, b"Content-Encoding: gzip, gzip"),
    "bomb in a redirect": fixed(BOMB, b"Content-Encoding: gzip, gzip", b"Location: /again", status=307),
}


class Miner(socketserver.ThreadingTCPServer):
    """Sends the raw bytes of one answer for each request."""

    daemon_threads = True
    answers: Iterator[Answer]
    gave_up = False
    keeps_alive = True

    def answer(self, *answers: Answer) -> str:
        """Set the next answers, and return the URL."""
        self.answers = iter(answers)
        return f"http://127.0.0.1:{self.server_address[1]}"

    def finish_request(self, request: Any, _: object) -> None:  # noqa: ANN401
        """Serve one connection."""
        end = time.monotonic() + PATIENCE_S
        with contextlib.suppress(OSError), request.makefile("rb") as lines:
            while head := list(itertools.takewhile(bytes.strip, lines)):
                lines.read(sum(int(line[15:]) for line in head if line.lower().startswith(b"content-length:")))
                for piece in next(self.answers, OK)():
                    request.sendall(piece)
                    if time.monotonic() > end:
                        self.gave_up = True
                        return
                if not self.keeps_alive:
                    return


@pytest.fixture
def miner() -> Iterator[Miner]:
    with Miner(("127.0.0.1", 0), socketserver.BaseRequestHandler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield server
        server.shutdown()


@contextlib.contextmanager
def bounded(miner: Miner) -> Iterator[None]:
    tracemalloc.start()
    try:
        yield
        assert tracemalloc.get_traced_memory()[1] < MEMORY_MAX
        assert not miner.gave_up
    finally:
        tracemalloc.stop()


def blocking(url: str, options: dict[str, Any]) -> None:
    with auth.connect(VALIDATOR, url, RECEIVER, min_version=1, verify=TLS, **options) as client:
        client.post("/forward", json={})


async def asynchronous(url: str, options: dict[str, Any]) -> None:
    async with auth.connect_async(VALIDATOR, url, RECEIVER, min_version=1, verify=TLS, **options) as client:
        await client.post("/forward", json={})


async def fiber(url: str, options: dict[str, Any]) -> None:
    async with httpx.AsyncClient(verify=TLS, **options) as client:
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(handshake, "_TIMEOUT_S", options["timeout"])
            await handshake.perform_handshake(client, url, VALIDATOR, RECEIVER)


async def fiber_in_steps(url: str, options: dict[str, Any]) -> None:
    async with httpx.AsyncClient(verify=TLS, **options) as client:
        key = await handshake.get_public_encryption_key(client, url, options["timeout"])
        await handshake.send_symmetric_key_to_server(
            client, url, VALIDATOR, key, bytes(32), "id", RECEIVER, options["timeout"]
        )


Client = Callable[[str, dict[str, Any]], Any]
CLIENTS = [blocking, asynchronous, fiber, fiber_in_steps]


def call(client: Client, url: str, **options: object) -> None:
    if coroutine := client(url, {"timeout": PATIENCE_S, **options}):
        asyncio.run(coroutine)


@pytest.mark.parametrize("client", CLIENTS)
@pytest.mark.parametrize("fault", SLOW)
def test_slow_answer_in_an_exchange_times_out(miner: Miner, client: Client, fault: str) -> None:
    for answers in ([SLOW[fault]], [GOOD_KEY, SLOW[fault]]):
        with bounded(miner), pytest.raises(httpx.TimeoutException):
            call(client, miner.answer(*answers), timeout=0.3)


@pytest.mark.parametrize("client", CLIENTS)
@pytest.mark.parametrize("fault", LARGE)
def test_large_answer_in_an_exchange_is_rejected(miner: Miner, client: Client, fault: str) -> None:
    for answers in ([LARGE[fault]], [GOOD_KEY, LARGE[fault]]):
        with bounded(miner), pytest.raises(AuthError, match="was rejected"):
            call(client, miner.answer(*answers), follow_redirects=True)


@pytest.mark.parametrize("fault", SLOW)
def test_handshake_times_out_on_a_connection_of_another_request(miner: Miner, fault: str) -> None:
    async def shake(url: str) -> None:
        async with httpx.AsyncClient(verify=TLS) as client:
            await client.get(url)
            await handshake.get_public_encryption_key(client, url, 1)

    with bounded(miner), pytest.raises(httpx.TimeoutException):
        asyncio.run(shake(miner.answer(OK, SLOW[fault])))


def mutated(data: bytes, rng: random.Random) -> bytes:
    start = rng.randrange(len(data) + 1)
    return data[:start] + rng.randbytes(rng.choice([0, 1, 1, 9])) + data[start + rng.choice([0, 1, 1, 500]) :]


KEYS = [
    rsa_key(64),
    rsa_key(512),
    rsa_key(2048, 2),
    rsa_key(40_000),
    pem(ed25519.Ed25519PrivateKey.generate().public_key()),
]
VALUES: list[object] = [None, True, -1, 1e308, float("nan"), "", "\ud800", "0x" + "00" * 64, [], {}, *KEYS]
BODIES = [b"", b"<html>", b"[" * 9000, b"9" * 9000, b"\xff\xfe{", json.dumps(list(KEY.values())).encode()]
HEADERS = [
    *(b"Content-Type: text/plain; charset=" + name for name in (b"hex", b"idna", b"utf-16", b"undefined")),
    *(b"Location: " + url for url in (b"http://[", b"http:a", b"http://xn--/", b"//127.0.0.1:x", b"/\xff", b"a:b")),
    *(b"Set-Cookie: " + cookie for cookie in (b"a=\xff", b"a=b; max-age=1e999; port=x")),
    b"Content-Encoding: gzip",
    b"Transfer-Encoding: chunked",
    b"mycelium-sealed: 1",
]


def random_answer(rng: random.Random) -> Answer:
    first, *middle, last = rsa_key(2048).splitlines()
    der = mutated(base64.b64decode("".join(middle)), rng)
    lines = [base64.b64encode(der[start : start + 48]).decode() for start in range(0, len(der), 48)]
    values = [
        KEY,
        KEY | {"public_key": "\n".join([first, *lines, last])},
        KEY | {"public_key": rng.choice(KEYS)},
        KEY | {rng.choice([*KEY, "signature"]): rng.choice(VALUES)},
        rng.choice(VALUES),
    ]
    body = rng.choice([*(json.dumps(value).encode() for value in values), rng.choice(BODIES)])
    status = rng.choice([200] * 8 + [101, 204, 302, 302, 400, 500, 999])
    raw = response(body, b"Connection: close", *rng.sample(HEADERS, rng.choice([0, 0, 1, 2])), status=status)
    if rng.random() < 0.2:
        raw = mutated(raw, rng)
    return lambda: [raw]


@pytest.mark.parametrize("client", CLIENTS)
def test_any_answers_in_an_exchange_give_a_documented_error(miner: Miner, client: Client) -> None:
    miner.keeps_alive = False
    successes = 0
    cases = int(os.environ.get("TEST_CASES", "300"))
    for case in range(cases):
        rng = random.Random(f"{os.environ.get('TEST_SEED', '0')}-{case}")  # noqa: S311
        answers = [random_answer(rng), random_answer(rng)]
        try:
            call(client, miner.answer(*answers))
            successes += 1
        except DOCUMENTED:
            pass
        except BaseException:
            print(f"case {case}: {[answer() for answer in answers]}")
            raise
    assert 0 < successes < cases


def signed(url: str, options: dict[str, Any]) -> None:
    with httpx.Client(timeout=options.pop("timeout"), verify=TLS) as client:
        client.post(url, auth=auth.Btauth(VALIDATOR, RECEIVER, **options))


async def fiber_get(url: str, options: dict[str, Any]) -> None:
    async with httpx.AsyncClient(verify=TLS) as client:
        await plain_client.make_non_streamed_get(
            client, url, VALIDATOR.ss58_address, RECEIVER, VALIDATOR, "/", **options
        )


async def fiber_stream(url: str, options: dict[str, Any]) -> None:
    async with httpx.AsyncClient(verify=TLS) as client:
        peers = (VALIDATOR.ss58_address, RECEIVER, VALIDATOR)
        key = Fernet(Fernet.generate_key())
        async for _ in encrypted_client.make_streamed_post(client, url, *peers, key, "id", "/", {}, **options):
            pass


@pytest.mark.parametrize("client", [blocking, asynchronous, signed, fiber_get, fiber_stream])
def test_limits_for_application_responses(miner: Miner, client: Client) -> None:
    exchange = [GOOD_KEY, OK] if client in CLIENTS else []
    call(client, miner.answer(*exchange, fixed(bytes(100))), deadline=PATIENCE_S, max_response_bytes=100)
    for answer in [fixed(bytes(101)), LARGE["flood"], LARGE["bomb"]]:
        with bounded(miner), pytest.raises(AuthError, match="was rejected"):
            call(client, miner.answer(*exchange, answer), max_response_bytes=100)
    for answer in SLOW.values():
        with bounded(miner), pytest.raises(httpx.TimeoutException):
            call(client, miner.answer(*exchange, answer), deadline=0.3)
    with pytest.raises(ArgumentError, match="deadline: `0`"):
        call(client, miner.answer(), deadline=0)


@pytest.mark.parametrize("client", [blocking, asynchronous])
def test_limits_of_an_exchange_do_not_apply_to_the_next_response(miner: Miner, client: Client) -> None:
    body = gzip.compress(os.urandom(1 << 20))
    call(client, miner.answer(GOOD_KEY, OK, fixed(body, b"Content-Encoding: gzip")))


@pytest.mark.parametrize(("header", "status"), [(b"A: b", 400), (b"mycelium-unknown-key: 1", 200)])
def test_large_refusal_is_not_read(miner: Miner, header: bytes, status: int) -> None:
    url = miner.answer(GOOD_KEY, OK, OK, flood(b"HTTP/1.1 400 X\r\n" + header), GOOD_KEY)
    with bounded(miner), auth.connect(VALIDATOR, url, RECEIVER, min_version=1, verify=TLS) as client:
        client.post("/forward")
        with client.stream("POST", "/forward") as answer:
            assert answer.status_code == status


def test_slow_connection_does_not_count_against_a_good_miner(miner: Miner, monkeypatch: pytest.MonkeyPatch) -> None:
    connect = socket.create_connection

    def connect_slowly(*arguments: Any, **options: Any) -> socket.socket:  # noqa: ANN401
        time.sleep(5)
        return connect(*arguments, **options)

    monkeypatch.setattr(socket, "create_connection", connect_slowly)
    call(blocking, miner.answer(GOOD_KEY), timeout=httpx.Timeout(PATIENCE_S, read=4))


def test_streamed_request_with_a_deadline_states_its_length_once(miner: Miner) -> None:
    signer = auth.Btauth(VALIDATOR, RECEIVER, deadline=PATIENCE_S)
    headers = httpx.post(miner.answer(), content=iter([b"a", b"b"]), auth=signer, verify=TLS).request.headers
    assert (headers["Content-Length"], headers.get("Transfer-Encoding")) == ("2", None)
