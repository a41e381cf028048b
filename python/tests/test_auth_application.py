"""An ordinary FastAPI application behaves the same with signed requests of each protocol as with unsigned ones."""

import asyncio
import gzip
import json
import os
import tracemalloc
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Annotated, Any
from unittest.mock import AsyncMock

import httpx
import pytest
from cryptography.fernet import Fernet
from fastapi import Depends, FastAPI, HTTPException, Request, Response
from fastapi.middleware.gzip import GZipMiddleware
from fastapi.responses import FileResponse, JSONResponse
from pydantic import BaseModel, ConfigDict

from mycelium import Keypair, auth
from mycelium.auth import VerifiedRequest, Verifier, sealed
from mycelium.auth.sealed import Message, Receive, Scope, Send
from mycelium.chain.interface import get_substrate
from mycelium.chain.metagraph import get_metagraph
from mycelium.encrypted.miner.core.configuration import factory_config
from mycelium.encrypted.miner.endpoints.subnet import factory_router
from mycelium.encrypted.miner.server import factory_app
from mycelium.encrypted.validator import client as fiber_client
from mycelium.encrypted.validator import handshake as fiber_handshake
from mycelium.errors import ArgumentError, AuthError, InsufficientStakeError, NotRegisteredError
from mycelium.validator.handshake import connect, connect_async
from peers import MINER, VALIDATOR, node
from processes import ALICE, CHARLIE, FERDIE, Devchain

METAGRAPH = SimpleNamespace(nodes={VALIDATOR.ss58_address: node(VALIDATOR.ss58_address)})
Signer = type[auth.Btauth] | type[auth.Fiber] | type[auth.EncryptedFiber]
App = Callable[[Scope, Receive, Send], Awaitable[None]]
Change = Callable[[dict[bytes, bytes], bytes], tuple[dict[bytes, bytes], bytes]]
each_protocol = pytest.mark.parametrize("scheme", [auth.Btauth, auth.Fiber, auth.EncryptedFiber])
JSON = {"Content-Type": "application/json"}


class Question(BaseModel):
    """A body without further fields."""

    model_config = ConfigDict(extra="forbid")
    question: str


class Unzip:
    """Middleware that decompresses request bodies."""

    def __init__(self, app: App) -> None:
        self.app = app

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Handle a request."""

        async def unzipped() -> Message:
            return {"type": "http.request", "body": gzip.decompress(await Request(scope, receive).body())}

        await self.app(scope, unzipped if (b"content-encoding", b"gzip") in scope.get("headers", ()) else receive, send)


def application(verifier: Verifier | None) -> FastAPI:
    """Return an application that knows nothing of signatures. `state.calls` has the statuses that it was asked for."""
    app = FastAPI(dependencies=[Depends(verifier)] if verifier else [])
    app.state.calls = []
    app.add_middleware(Unzip)
    if verifier:
        verifier.install(app)

    @app.middleware("http")
    async def log(request: Request, call_next: Callable[[Request], Awaitable[Response]]) -> Response:
        if request.headers.get("X-Api-Key") != "key":
            return Response(status_code=403)
        body = await request.body() if "logged" in request.query_params else b""
        response = await call_next(request)
        response.headers["X-Logged"] = body.hex()
        return response

    app.add_middleware(GZipMiddleware)

    @app.exception_handler(HTTPException)
    async def hide_detail(_: Request, error: HTTPException) -> Response:
        return JSONResponse({"error": error.status_code}, error.status_code)

    @app.post("/model")
    async def model(body: Question) -> Question:
        return body

    @app.api_route("/raw", methods=["GET", "POST", "DELETE"])
    async def raw(request: Request) -> list[str]:
        body = await request.body()
        assert int(request.headers.get("Content-Length", len(body))) == len(body)
        return [body.hex(), request.headers.get("Content-Type", "") if body else ""]

    @app.post("/status/{status}")
    async def fail(status: int) -> Response:
        app.state.calls.append(status)
        return Response(None if status in (204, 304) else "the reason", status)

    @app.get("/file")
    async def file() -> FileResponse:
        return FileResponse(__file__)

    return app


@pytest.fixture(scope="module")
def verifier(tmp_path_factory: pytest.TempPathFactory) -> Verifier:
    return Verifier(MINER, METAGRAPH, state=tmp_path_factory.mktemp("auth") / "state", max_age=120)


def session(app: App, signed: httpx.Auth | None, **options: Any) -> httpx.AsyncClient:  # noqa: ANN401
    transport = httpx.ASGITransport(app)
    return httpx.AsyncClient(
        transport=transport, base_url="http://miner", auth=signed, headers={"X-Api-Key": "key"}, **options
    )


def send(app: App, signed: httpx.Auth | None, method: str, target: str, **options: Any) -> httpx.Response:  # noqa: ANN401
    async def call() -> httpx.Response:
        async with session(app, signed) as http:
            return await http.request(method, target, **options)

    return asyncio.run(call())


def encrypted(min_version: int = 2) -> auth.EncryptedFiber:
    return auth.EncryptedFiber(VALIDATOR, MINER.ss58_address, min_version)


class Pieces:
    """A request body of unknown length."""

    async def __aiter__(self) -> AsyncIterator[bytes]:
        yield b'{"question": '
        yield b'"why"}'


REQUESTS: list[tuple[str, str, dict[str, Any]]] = [
    ("POST", "/model", {"json": {"question": "why"}}),
    ("POST", "/model?logged", {"json": {"question": "Grüße"}}),
    ("POST", "/model", {"json": {"question": "compressed " * 50_000}}),
    ("POST", "/model", {"json": {"question": 7}}),
    ("POST", "/model", {"json": {"question": "why", "nonce": 1}}),
    ("POST", "/model", {"content": b"{", "headers": JSON}),
    ("POST", "/model", {"content": Pieces(), "headers": JSON}),
    (
        "POST",
        "/model",
        {"content": gzip.compress(b'{"question": "why"}'), "headers": JSON | {"Content-Encoding": "gzip"}},
    ),
    *(
        ("POST", "/raw", {"content": body, "headers": JSON})
        for body in (
            b'{"nonce": 42}',
            b'{"nonce": "42"}',
            b'{"a": 1, "nonce": "1700000000000000000_abcdefghij"}',
            b'["42"]',
            b"{}",
            b" {\n} ",
            b'\r\n{ "a" :1.10, "b": 1e400, "a": "\\u00e9"}\n',
            b'{"a":' * 100_000,
            b"{\xff\x00",
        )
    ),
    ("POST", "/raw", {"data": {"a": "b c"}}),
    ("POST", "/raw", {"files": {"f": b"\x00\xff"}, "headers": {"Content-Type": "multipart/form-data; boundary=b"}}),
    ("POST", "/raw", {}),
    ("GET", "/raw?a=%20", {}),
    ("DELETE", "/raw", {}),
    ("GET", "/file", {}),
    ("HEAD", "/file", {}),
    ("GET", "/missing", {}),
    ("POST", "/model/", {"json": {"question": "why"}}),
    *(("POST", f"/status/{status}", {"json": {}}) for status in (201, 204, 304, 400, 401, 503)),
]


@each_protocol
def test_responses_equal_those_without_signatures(verifier: Verifier, scheme: Signer) -> None:
    def seen(response: httpx.Response) -> object:
        names = ("Content-Type", "Content-Encoding", "Location", "X-Logged")
        return response.status_code, [response.headers.get(name) for name in names], response.content

    ordinary, protected = application(None), application(verifier)
    signed = scheme(VALIDATOR, MINER.ss58_address)
    for method, target, options in REQUESTS:
        expected = seen(send(ordinary, None, method, target, **options))
        assert seen(send(protected, signed, method, target, **options)) == expected, (target, str(options)[:100])
    assert protected.state.calls == ordinary.state.calls, "each request runs once"
    assert send(protected, None, "POST", "/model", json={"question": "why"}).status_code == 422


@each_protocol
def test_body_is_verified_after_its_stream_was_read(verifier: Verifier, scheme: Signer) -> None:
    # FastAPI reads a form in this way, before it calls the dependencies.
    async def form(request: Request) -> bytes:
        return b"".join([chunk async for chunk in request.stream()])

    app = FastAPI()
    verifier.install(app)

    @app.post("/form")
    async def route(
        read: Annotated[bytes, Depends(form)], request: Annotated[VerifiedRequest, Depends(verifier)]
    ) -> list[bytes]:
        return [read, request.body]

    response = send(app, scheme(VALIDATOR, MINER.ss58_address), "POST", "/form", data={"a": "b"})
    assert response.json() == ["a=b", "a=b"]


@each_protocol
def test_invalid_bodies_get_422(verifier: Verifier, scheme: Signer) -> None:
    app = FastAPI()
    verifier.install(app)
    app.post("/model")(lambda request=Depends(verifier): request.model(Question))  # noqa: B008
    app.post("/json")(lambda request=Depends(verifier): request.json())  # noqa: B008
    signed = scheme(VALIDATOR, MINER.ss58_address)
    for body in (b"", b"{", b"\xff", b"[" * 100_000):
        assert [send(app, signed, "POST", path, content=body).status_code for path in ("/model", "/json")] == [422, 422]
    assert send(app, signed, "POST", "/model", content=b'{"question": NaN}').status_code == 422


@each_protocol
def test_each_route_applies_the_rules_of_its_verifier(verifier: Verifier, scheme: Signer) -> None:
    state = verifier._state._path.parent
    app = FastAPI()
    for path, stake in (("/low", 10), ("/high", 10_000)):
        own = Verifier(MINER, METAGRAPH, min_stake=stake, state=state, max_age=120)
        own.install(app)
        app.post(path, dependencies=[Depends(own)])(lambda: "ok")
    signed = scheme(VALIDATOR, MINER.ss58_address)
    assert send(app, signed, "POST", "/low", json={}).json() == "ok"
    assert send(app, signed, "POST", "/high", json={}).status_code == 403


def test_lost_key_is_replaced_whatever_the_error_handler_returns(verifier: Verifier, tmp_path: Path) -> None:
    signed = encrypted()
    for app in (application(verifier), application(Verifier(MINER, METAGRAPH, state=tmp_path / "new"))):
        assert send(app, signed, "POST", "/status/201", json={}).status_code == 201
        assert app.state.calls == [201]


def test_forked_worker_accepts_its_first_request(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as parent:
        parent.setattr(os, "getpid", lambda: 0)
        app = application(Verifier(MINER, METAGRAPH, state=tmp_path / "state", max_age=120))
    events = [{"type": "lifespan.startup"}, {"type": "lifespan.shutdown"}]
    asyncio.run(app({"type": "lifespan"}, AsyncMock(side_effect=events), AsyncMock()))
    assert send(app, auth.Btauth(VALIDATOR, MINER.ss58_address), "GET", "/raw").status_code == 200


def test_hook_of_the_client_may_read_the_response(verifier: Verifier) -> None:
    async def log(response: httpx.Response) -> None:
        await response.aread()
        assert response.text

    async def call() -> str:
        async with session(application(verifier), encrypted(), event_hooks={"response": [log]}) as http:
            return (await http.post("/model", json={"question": "why"}, headers={"Accept-Encoding": ""})).text

    assert json.loads(asyncio.run(call())) == {"question": "why"}


class Wire:
    """Records what an application receives and sends. `change` alters requests, and `status` responses."""

    def __init__(self, app: App) -> None:
        self.app = app
        self.requests: list[tuple[dict[bytes, bytes], bytes]] = []
        self.status: int | None = None
        self.sent: list[bytes] = []
        self.change: Change = lambda *parts: parts

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Forward a request, as a server that can send files by itself."""
        self.requests.append((dict(scope["headers"]), await Request(scope, receive).body()))
        headers, body = self.change(*self.requests[-1])
        waiting: list[Message] = [{"type": "http.request", "body": body}]

        async def changed() -> Message:
            return waiting.pop() if waiting else await receive()

        async def record(message: Message) -> None:
            self.sent.append(message.get("body", b""))
            await send({**message, "status": self.status} if self.status and "status" in message else message)

        extensions: Scope = {"http.response.pathsend": {}}
        await self.app({**scope, "headers": list(headers.items()), "extensions": extensions}, changed, record)


def test_errors_and_files_are_encrypted_too(verifier: Verifier) -> None:
    wire, signed = Wire(application(verifier)), encrypted()
    assert "4711471147" in send(wire, signed, "POST", "/model", json={"question": 4711471147}).text
    assert send(wire, signed, "GET", "/file").content == Path(__file__).read_bytes()
    assert b"4711471147" not in b"".join(wire.sent)
    wire.status = 200
    with pytest.raises(AuthError, match="changed on its way"):
        send(wire, signed, "POST", "/model", json={"question": 1})
    with pytest.raises(AuthError, match="not encrypted"):
        send(Response(status_code=204), signed, "POST", "/model", json={"question": "why"})


def test_route_without_the_dependency_reveals_no_recorded_body(verifier: Verifier) -> None:
    app = FastAPI()
    verifier.install(app)

    @app.post("/public")
    async def public(request: Request) -> Response:
        return Response(await request.body())

    wire = Wire(app)
    assert send(wire, encrypted(), "POST", "/public", content=b"secret").content == b"secret"
    _, (of_exchange, _), (own, token) = wire.requests
    for headers in (own, of_exchange, own | {b"nonce": own[b"nonce"].split(b"_")[0]}):
        assert send(app, None, "POST", "/public", content=token, headers=headers).content == token


def test_encrypted_request_follows_a_redirect_and_runs_once(verifier: Verifier) -> None:
    app = application(verifier)
    wire = Wire(app)
    assert send(wire, encrypted(), "POST", "/status/201/", json={}, follow_redirects=True).status_code == 201
    assert send(wire, encrypted(), "POST", "/status/307", json={}).status_code == 307
    for headers, token in (wire.requests[3], wire.requests[-1]):
        assert send(app, None, "POST", "/status/201", content=token, headers=headers).status_code == 401
    assert app.state.calls == [201, 307]


def test_encrypted_body_belongs_to_its_headers(verifier: Verifier) -> None:
    wire, signed = Wire(application(verifier)), encrypted()
    recorded: tuple[dict[bytes, bytes], bytes] = ({}, b"")
    changes: list[Change] = [
        lambda *_: recorded,
        lambda headers, _: (headers, recorded[1]),
        lambda headers, _: (headers, b""),
        lambda headers, body: (headers | {b"mycelium-content-type": b"text/html"}, body),
    ]
    for change in changes:
        # After a refusal, the client exchanges a new key.
        wire.change = lambda *parts: parts
        assert send(wire, signed, "POST", "/raw", content=b"first").is_success
        recorded, wire.change = wire.requests[-1], change
        assert send(wire, signed, "POST", "/raw", content=b"second").status_code == 401


def test_bodies_of_fibers_client_arrive_without_its_nonce(verifier: Verifier) -> None:
    wire = Wire(application(verifier))

    async def calls() -> None:
        async with session(wire, None) as http:
            key, uuid = await fiber_handshake.perform_handshake(http, "", VALIDATOR, MINER.ss58_address)
            peers = http, "", VALIDATOR.ss58_address, MINER.ss58_address, VALIDATOR, Fernet(key), uuid
            response = await fiber_client.make_non_streamed_post(*peers, "/model", {"question": "why"})
            assert response.json() == {"question": "why"}
            response = await fiber_client.make_non_streamed_post(*peers, "/raw", {})
            assert response.json() == [b"{}".hex(), "application/json"]
            recorded = wire.requests[-1][1]
            wire.change = lambda headers, _: (headers, recorded)
            assert (await fiber_client.make_non_streamed_post(*peers, "/raw", {})).status_code == 401

    asyncio.run(calls())


@pytest.mark.usefixtures("environment")
def test_miner_with_fibers_interface_proves_its_hotkey() -> None:
    app = factory_app()
    app.include_router(factory_router())
    wire = Wire(app)

    async def call(receiver: str) -> httpx.Response:
        async with connect_async(VALIDATOR, "http://miner", receiver, transport=httpx.ASGITransport(wire)) as http:
            return await http.post("/example-subnet-request", json={"hi": "there"})

    assert "there" in asyncio.run(call(MINER.ss58_address)).text
    _, (_, other_key), _ = wire.requests
    with pytest.raises(ValueError, match="another hotkey has signed it"):
        asyncio.run(call(ALICE))
    wire.change = lambda headers, _: (headers, other_key)
    with pytest.raises(AuthError, match="does not belong to its uuid"):
        asyncio.run(call(MINER.ss58_address))


@pytest.mark.usefixtures("environment")
def test_miner_with_fibers_interface_compresses_before_it_encrypts() -> None:
    app = factory_app()
    app.include_router(factory_router())
    app.add_middleware(GZipMiddleware, minimum_size=1)
    response = send(app, encrypted(), "POST", "/example-subnet-request", json={"hi": "there"})
    assert response.headers["content-encoding"] == "gzip"
    assert "there" in response.json()["status"]


@pytest.mark.usefixtures("environment")
def test_miner_without_a_proof_gets_what_fiber_sends() -> None:
    config = factory_config()
    config.keypair = Keypair(MINER.ss58_address)
    keys = config.encryption_keys_handler.symmetric_keys_fernets
    app = factory_app()
    app.include_router(factory_router())
    calls = []

    @app.post("/refuse")
    async def refuse() -> None:
        calls.append(1)
        raise HTTPException(400, "not today")

    wire, signed = Wire(app), encrypted(min_version=1)

    def decrypted(body: dict[str, object]) -> dict[str, object]:
        assert send(wire, signed, "POST", "/example-subnet-request", json=body).is_success
        (key,) = keys[VALIDATOR.ss58_address].values()
        return dict(json.loads(key.fernet.decrypt(wire.requests[-1][1])))

    assert set(decrypted({"hi": "there"})) == {"hi", "nonce"}
    keys.clear()
    assert decrypted({"hi": "there", "nonce": 42}) == {"hi": "there", "nonce": 42}
    assert (send(wire, signed, "POST", "/refuse", json={}).status_code, calls) == (400, [1])
    with pytest.raises(AuthError, match="version 1"):
        send(wire, encrypted(), "GET", "/example-subnet-get")


def test_both_kinds_of_metagraph_are_accepted(chain: Devchain, tmp_path: Path) -> None:
    metagraph = get_metagraph(get_substrate(subtensor_address=chain.url), 1)
    app = application(Verifier(MINER, metagraph, min_stake=1000, state=tmp_path / "state", max_age=120))
    for uri, status in (("//Alice", 200), ("//Charlie", 403), ("//Ferdie", 403)):
        signed = auth.Btauth(Keypair.create_from_uri(uri), MINER.ss58_address)
        assert send(app, signed, "GET", "/raw").status_code == status
    connect(VALIDATOR, "http://miner", ALICE, metagraph=metagraph, min_stake=1000).close()
    with pytest.raises(InsufficientStakeError):
        connect(VALIDATOR, "http://miner", CHARLIE, metagraph=metagraph, min_stake=1000)
    with pytest.raises(NotRegisteredError):
        connect(VALIDATOR, "http://miner", FERDIE, metagraph=metagraph)
    wrong: Any = metagraph.neurons
    with pytest.raises(ArgumentError, match="metagraph: `list` is not a metagraph"):
        Verifier(MINER, wrong, state=tmp_path / "state")
    with pytest.raises(ArgumentError, match="metagraph: `list` is not a metagraph"):
        connect(VALIDATOR, "http://miner", ALICE, metagraph=wrong)


def test_large_response_travels_in_small_tokens(verifier: Verifier) -> None:
    wire, body = Wire(application(verifier)), {"question": "a" * 2**19}
    assert send(wire, encrypted(), "POST", "/model", json=body, headers={"Accept-Encoding": ""}).json() == body
    assert max(map(len, wire.sent)) < 100_000


def test_reader_does_not_copy_an_incomplete_token() -> None:
    # The sender chooses the size of its tokens.
    key, body = Fernet(Fernet.generate_key()), bytes(2**21)
    token = key.encrypt(b"nonce\n0\n1\n" + body)
    opener = sealed.Opener(key, "nonce")
    assert opener.feed(token[:-1000]) == b""
    tracemalloc.start()
    try:
        assert opener.feed(token[-1000:]) == b""
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak < len(body) / 2
    assert opener.feed(b"\n") == body
    opener.finish()
