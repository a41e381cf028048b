"""Without options, a miner can neither hang a validator nor exhaust its memory, and an honest miner is not cut off."""

import asyncio
import gzip
import itertools
import os
import pickle
import time
import tracemalloc
import zlib
from collections.abc import Callable, Iterator
from typing import Any
from unittest import mock

import httpx
import pytest
from cryptography.fernet import Fernet

from mycelium import auth
from mycelium.encrypted.validator import client as encrypted_client
from mycelium.errors import AuthError
from mycelium.validator import client as plain_client
from peers import VALIDATOR
from test_broken_miners import GOOD_KEY, OK, PATIENCE_S, RECEIVER, SLOW, TLS, Answer, Miner, fixed, miner  # noqa: F401

# ruff: noqa: F811

MIB = 1 << 20
PARTIES = (VALIDATOR.ss58_address, RECEIVER, VALIDATOR)
# Long enough for one read on a busy machine. The default deadline is ten times as long.
TIMEOUT_S = 0.5


def btauth(server: Miner, answer: Answer, timeout: float, **options: Any) -> httpx.Response:  # noqa: ANN401
    with httpx.Client(timeout=timeout, verify=TLS, **options) as client:
        return client.post(server.answer(answer), auth=auth.Btauth(VALIDATOR, RECEIVER))


def encrypted(server: Miner, answer: Answer, timeout: float) -> httpx.Response:
    async def call() -> httpx.Response:
        url = server.answer(GOOD_KEY, OK, answer)
        options: dict[str, Any] = {"min_version": 1, "timeout": timeout, "verify": TLS}
        async with auth.connect_async(VALIDATOR, url, RECEIVER, **options) as client:
            return await client.post("/forward", json={})

    return asyncio.run(call())


def fiber(server: Miner, answer: Answer, timeout: float) -> httpx.Response:
    async def call() -> httpx.Response:
        async with httpx.AsyncClient(verify=TLS) as client:
            url = server.answer(OK, answer)
            # The connection comes from a request without limits.
            await client.get(url)
            return await plain_client.make_non_streamed_post(client, url, *PARTIES, "/", {}, timeout)

    return asyncio.run(call())


def fiber_encrypted(server: Miner, answer: Answer, timeout: float) -> httpx.Response:
    async def call() -> httpx.Response:
        async with httpx.AsyncClient(verify=TLS) as client:
            key, url = Fernet(Fernet.generate_key()), server.answer(answer)
            return await encrypted_client.make_non_streamed_post(client, url, *PARTIES, key, "id", "/", {}, timeout)

    return asyncio.run(call())


def fiber_stream(server: Miner, answer: Answer, timeout: float) -> int:
    async def call() -> int:
        async with httpx.AsyncClient(verify=TLS) as client:
            lines = plain_client.make_streamed_post(client, server.answer(answer), *PARTIES, "/", {}, timeout)
            return len([None async for _ in lines])

    return asyncio.run(call())


def btauth_stream(server: Miner, answer: Answer, timeout: float) -> int:
    signer = auth.Btauth(VALIDATOR, RECEIVER)
    with httpx.stream("POST", server.answer(answer), auth=signer, timeout=timeout, verify=TLS) as response:
        return sum(chunk.count(b"\n") for chunk in response.iter_bytes())


Client = Callable[[Miner, Answer, float], Any]


def paced(piece: bytes, count: int, seconds: float, status: int = 200) -> Answer:
    """An answer that takes `seconds` to send `count` pieces."""

    def pieces() -> Iterator[bytes]:
        yield b"HTTP/1.1 %d X\r\nContent-Length: %d\r\n\r\n" % (status, len(piece) * count)
        for _ in range(count):
            time.sleep(seconds / count)
            yield piece

    return pieces


@pytest.fixture(scope="module")
def bomb() -> bytes:
    """600 MiB of zeros. After a full flush, equal input gives equal blocks."""
    packer = zlib.compressobj(wbits=31)
    first, other = (packer.compress(bytes(MIB)) + packer.flush(zlib.Z_FULL_FLUSH) for _ in range(2))
    return first + other * 599


@pytest.mark.parametrize(
    ("client", "answer"),
    [
        (btauth, SLOW["slow body"]),
        (encrypted, SLOW["endless continue"]),
        (fiber, SLOW["slow headers"]),
        (fiber_encrypted, SLOW["slow body"]),
        (fiber_stream, paced(b" ", 3000, 60, status=500)),
    ],
)
def test_dripping_miner_times_out(miner: Miner, client: Client, answer: Answer) -> None:
    with pytest.raises(httpx.TimeoutException):
        client(miner, answer, 0.2)
    assert not miner.gave_up


@pytest.mark.parametrize(("client", "layers"), [(btauth, 1), (encrypted, 1), (fiber, 2), (fiber_stream, 1)])
def test_bomb_is_rejected_before_it_is_unpacked(miner: Miner, bomb: bytes, client: Client, layers: int) -> None:
    body = bomb if layers == 1 else gzip.compress(bomb)
    tracemalloc.start()
    try:
        with pytest.raises(AuthError, match="larger than 256 MiB: to accept more, set `max_response_bytes`") as raised:
            client(miner, fixed(body, b"Content-Encoding: " + b", ".join([b"gzip"] * layers)), PATIENCE_S)
        assert tracemalloc.get_traced_memory()[1] < 400 * MIB
    finally:
        tracemalloc.stop()
    # Code that was written for Fiber catches this class.
    assert isinstance(raised.value, httpx.RequestError)


def test_bomb_in_a_redirect_is_not_unpacked(miner: Miner, bomb: bytes) -> None:
    redirect = fixed(bomb, b"Content-Encoding: gzip", b"Location: /again", status=307)
    response = btauth(miner, redirect, PATIENCE_S, follow_redirects=True)
    assert (response.json(), len(response.history[0].content)) == ({}, len(bomb))


@pytest.mark.parametrize("head", [b"", b"mycelium-sealed: 1\r\n"])
def test_flood_is_rejected(miner: Miner, head: bytes) -> None:
    def flood() -> Iterator[bytes]:
        return itertools.chain([b"HTTP/1.1 200 X\r\n" + head + b"\r\n"], itertools.repeat(bytes(MIB), 400))

    with pytest.raises(httpx.RequestError, match=r"larger than 256 MiB|was changed"):
        fiber_encrypted(miner, flood, PATIENCE_S)


def test_data_after_the_compressed_body_is_ignored(miner: Miner) -> None:
    body = gzip.compress(gzip.compress(b"{}") + bytes(60 * MIB))
    assert fiber(miner, fixed(body, b"Content-Encoding: gzip, gzip"), PATIENCE_S).json() == {}


@pytest.mark.parametrize("client", [btauth, encrypted, fiber])
def test_large_compressed_answer_arrives(miner: Miner, client: Client) -> None:
    body = os.urandom(MIB) + bytes(40 * MIB)
    response = client(miner, fixed(gzip.compress(body, 1), b"Content-Encoding: gzip"), PATIENCE_S)
    assert "gzip" in response.request.headers["Accept-Encoding"]
    assert response.content == body
    assert pickle.loads(pickle.dumps(response)).read() == body  # noqa: S301


def test_slow_answer_may_take_several_timeouts(miner: Miner) -> None:
    assert len(fiber(miner, paced(b" ", 100, 4 * TIMEOUT_S), TIMEOUT_S).content) == 100


def test_large_answer_on_a_slow_link_gets_more_time(miner: Miner) -> None:
    assert len(fiber(miner, paced(bytes(1 << 16), 128, 11 * TIMEOUT_S), TIMEOUT_S).content) == 8 * MIB


@pytest.mark.parametrize("client", [fiber_stream, btauth_stream])
def test_stream_has_no_deadline(miner: Miner, client: Client) -> None:
    assert client(miner, paced(b"token\n", 100, 11 * TIMEOUT_S), TIMEOUT_S) == 100


def test_stream_may_exceed_the_size_limit(miner: Miner) -> None:
    assert btauth_stream(miner, paced(bytes(MIB) + b"\n", 300, 0), PATIENCE_S) == 300


def test_mock_of_a_client_is_called_as_in_fiber() -> None:
    client = mock.AsyncMock(spec=httpx.AsyncClient)
    answer = asyncio.run(plain_client.make_non_streamed_post(client, "http://miner", *PARTIES, "/", {}))
    assert answer is client.post.return_value
