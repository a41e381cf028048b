"""Signed requests between validators and miners."""

import asyncio
import json
import os
import subprocess
import sys
import threading
import time
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Annotated, Any

import httpx
import pytest
import uvicorn
from fastapi import Depends, FastAPI
from fastapi.responses import StreamingResponse
from pydantic import BaseModel

from mycelium import Keypair, auth
from mycelium._pod_keypair import PodKeypair
from mycelium.auth import VerifiedRequest, Verifier
from mycelium.chain.chain_utils import load_hotkey_keypair
from mycelium.errors import ArgumentError, AuthError, InsufficientStakeError, NotRegisteredError
from mycelium.validator.client import make_non_streamed_get
from mycelium.validator.handshake import connect
from peers import MINER
from processes import Devchain, free_port, until
from snippets import REQUESTS, blocks

VALIDATOR = Keypair.create_from_uri("//Alice")
POOR = Keypair.create_from_uri("//Charlie")
UNKNOWN = Keypair.create_from_uri("//Dave")

METAGRAPH = SimpleNamespace(
    nodes={VALIDATOR.ss58_address: SimpleNamespace(stake=5000.0), POOR.ss58_address: SimpleNamespace(stake=1.0)}
)

Signer = type[auth.Btauth] | type[auth.Fiber] | type[auth.EncryptedFiber]
SCHEMES: list[tuple[Signer, str]] = [
    (auth.Btauth, "btauth/1"),
    (auth.Fiber, "plain"),
    (auth.EncryptedFiber, "encrypted"),
]


class Question(BaseModel):
    """Body of a request."""

    question: str


def application(state: Path, encrypted: bool = False, miner: Keypair = MINER) -> FastAPI:
    verifier = Verifier(miner, METAGRAPH, min_stake=1000, state=state, encrypted=encrypted)
    app = FastAPI()
    verifier.install(app)

    @app.api_route("/echo", methods=["GET", "POST"])
    async def echo(request: Annotated[VerifiedRequest, Depends(verifier)]) -> dict[str, Any]:
        body = request.json() if request.body else None
        return {"sender": request.sender, "scheme": request.scheme, "stake": request.stake, "body": body}

    @app.post("/stream")
    async def stream(request: Annotated[VerifiedRequest, Depends(verifier)]) -> StreamingResponse:
        return StreamingResponse(f"{request.scheme} {number}\n" for number in range(5))

    @app.post("/model")
    async def model(request: Annotated[VerifiedRequest, Depends(verifier)]) -> str:
        return request.model(Question).question

    return app


@pytest.fixture
def validator(both: str) -> Keypair:  # noqa: ARG001
    """The keypair of //Alice."""
    return load_hotkey_keypair("default", "default")


@pytest.fixture
def miner(both: str, request: pytest.FixtureRequest) -> Keypair:
    """The keypair of the miner."""
    return PodKeypair(str(request.getfixturevalue("socket_of_miner"))) if both == "pod" else MINER


@pytest.fixture
def app(tmp_path: Path, miner: Keypair) -> FastAPI:
    tmp_path.chmod(0o700)
    return application(tmp_path, miner=miner)


def client(app: FastAPI) -> httpx.AsyncClient:
    return httpx.AsyncClient(transport=httpx.ASGITransport(app), base_url="http://miner")


def run(app: FastAPI, calls: Callable[[httpx.AsyncClient], Awaitable[None]]) -> None:
    async def session() -> None:
        async with client(app) as http:
            await calls(http)

    asyncio.run(session())


@pytest.mark.parametrize(("scheme", "name"), SCHEMES)
def test_receiver_gets_sender_and_body(app: FastAPI, scheme: Signer, name: str, validator: Keypair) -> None:
    async def calls(http: httpx.AsyncClient) -> None:
        signed = scheme(validator, MINER.ss58_address)
        for _ in range(2):
            response = await http.post("/echo?a=%20b&c=%C3%A9", json={"hi": "Grüße"}, auth=signed)
            assert response.status_code == 200, response.text
            answer = response.json()
            expected = {"sender": VALIDATOR.ss58_address, "scheme": name, "stake": 5000.0, "body": {"hi": "Grüße"}}
            assert answer == expected
        response = await http.get("/echo", auth=signed)
        assert (response.status_code, response.json()["body"]) == (200, None)
        response = await http.post("/model", json={"question": "why"}, auth=signed)
        assert response.json() == "why"
        assert (await http.post("/model", json={"question": 7}, auth=signed)).status_code == 422

    run(app, calls)


@pytest.mark.parametrize(("scheme", "name"), SCHEMES)
def test_senders_without_registration_or_stake_are_refused(
    app: FastAPI, scheme: Signer, name: str, validator: Keypair
) -> None:
    async def status(http: httpx.AsyncClient, keypair: Keypair, receiver: str) -> int | None:
        try:
            return (await http.post("/echo", json={}, auth=scheme(keypair, receiver))).status_code
        except AuthError as error:
            # The exchange of the symmetric key is refused first.
            assert name == "encrypted"
            return error.status

    async def calls(http: httpx.AsyncClient) -> None:
        assert await status(http, UNKNOWN, MINER.ss58_address) == 403
        assert await status(http, POOR, MINER.ss58_address) == 403
        if name != "encrypted":
            assert await status(http, validator, POOR.ss58_address) == 401

    run(app, calls)


def test_wallets_sign_with_their_hotkey(tmp_path: Path, validator: Keypair) -> None:
    tmp_path.chmod(0o700)
    wallet = SimpleNamespace(hotkey=validator)

    async def calls(http: httpx.AsyncClient) -> None:
        for scheme, _ in SCHEMES:
            signed = scheme(wallet, MINER.ss58_address)
            assert (await http.get("/echo", auth=signed)).json()["sender"] == VALIDATOR.ss58_address
        headers = auth.sign(wallet, "GET", "/echo", receiver=MINER.ss58_address)
        assert (await http.get("/echo", headers=headers)).is_success
        address = "http://miner", VALIDATOR.ss58_address, MINER.ss58_address
        assert (await make_non_streamed_get(http, *address, wallet, "/echo")).is_success

    run(application(tmp_path), calls)


def test_request_for_another_receiver_exchanges_no_key(app: FastAPI, validator: Keypair) -> None:
    async def calls(http: httpx.AsyncClient) -> None:
        with pytest.raises(ValueError, match="another hotkey has signed it, or the signature is old"):
            await http.post("/echo", json={}, auth=auth.EncryptedFiber(validator, POOR.ss58_address))

    run(app, calls)


def test_changed_and_repeated_requests_are_refused(app: FastAPI, validator: Keypair) -> None:
    async def calls(http: httpx.AsyncClient) -> None:
        body = b'{"hi": 1}'
        headers = auth.sign(validator, "POST", "/echo?x=1", body, receiver=MINER.ss58_address)
        assert (await http.post("/echo?x=1", content=b'{"hi": 2}', headers=headers)).status_code == 401
        assert (await http.post("/echo?x=2", content=body, headers=headers)).status_code == 401
        assert (await http.post("/echo?x=1", content=body, headers=headers)).status_code == 200
        repeated = await http.post("/echo?x=1", content=body, headers=headers)
        assert (repeated.status_code, "already used" in repeated.text) == (401, True)
        malformed = await http.post("/echo", content=body, headers=headers | {"X-Bittensor-Nonce": "soon"})
        assert (malformed.status_code, "decimal digits" in malformed.text) == (401, True)
        assert (await http.post("/echo", content=body)).status_code == 422

    run(app, calls)


def test_lost_symmetric_key_leads_to_a_new_handshake(tmp_path: Path, validator: Keypair) -> None:
    signed = auth.EncryptedFiber(validator, MINER.ss58_address)

    async def calls(http: httpx.AsyncClient) -> None:
        response = await http.post("/echo", json={"hi": 1}, auth=signed)
        assert response.status_code == 200, response.text

    for run_ in ("first", "second"):
        folder = tmp_path / run_
        folder.mkdir(mode=0o700)
        run(application(folder), calls)


class Listener(httpx.AsyncBaseTransport):
    """Records and changes the bytes of responses between client and server."""

    def __init__(self, app: FastAPI, change: Callable[[bytes], bytes]) -> None:
        self.transport = httpx.ASGITransport(app)
        self.change = change
        self.heard = b""

    async def handle_async_request(self, request: httpx.Request) -> httpx.Response:
        """Forward a request."""
        response = await self.transport.handle_async_request(request)
        body = await response.aread()
        if request.url.path != "/stream":
            return response
        self.heard += body
        return httpx.Response(
            response.status_code, headers=response.headers, stream=httpx.ByteStream(self.change(body))
        )


def test_responses_are_encrypted_and_cannot_be_changed(app: FastAPI, validator: Keypair) -> None:
    lines = [f"encrypted {number}" for number in range(5)]

    async def session() -> None:
        listener = Listener(app, lambda body: body)
        signed = auth.EncryptedFiber(validator, MINER.ss58_address, min_version=2)
        async with httpx.AsyncClient(transport=listener, base_url="http://miner", auth=signed) as http:
            async with http.stream("POST", "/stream", json={}) as response:
                assert [line async for line in response.aiter_lines()] == lines
            assert b"encrypted" not in listener.heard
            recorded = listener.heard
            tokens = recorded.split(b"\n")
            changes: list[Callable[[bytes], bytes]] = [
                lambda _: recorded,
                lambda body: body[: body.index(b"\n") + 1],
                lambda body: b"\n".join([body.split(b"\n")[1], *tokens[1:]]),
                lambda body: body.replace(b"A", b"B"),
                lambda body: body + body,
            ]
            for listener.change in changes:
                with pytest.raises(AuthError, match="changed on its way"):
                    await http.post("/stream", json={})

    asyncio.run(session())


def test_minimum_version_refuses_responses_without_encryption(tmp_path: Path, validator: Keypair) -> None:
    tmp_path.chmod(0o700)
    app = application(tmp_path)
    app.user_middleware.clear()

    async def calls(http: httpx.AsyncClient) -> None:
        assert (await http.post("/echo", json={}, auth=auth.EncryptedFiber(validator, MINER.ss58_address))).is_success
        with pytest.raises(AuthError, match="the response is not encrypted"):
            await http.post("/echo", json={}, auth=auth.EncryptedFiber(validator, MINER.ss58_address, min_version=2))

    run(app, calls)


def test_connection_checks_the_miner_first() -> None:
    miners = SimpleNamespace(nodes={MINER.ss58_address: SimpleNamespace(stake=5.0)})
    with pytest.raises(NotRegisteredError):
        connect(VALIDATOR, "http://miner", UNKNOWN.ss58_address, metagraph=miners)
    with pytest.raises(InsufficientStakeError, match="minimum is 10"):
        connect(VALIDATOR, "http://miner", MINER.ss58_address, metagraph=miners, min_stake=10)
    connect(VALIDATOR, "http://miner", MINER.ss58_address, metagraph=miners).close()


def test_arguments_are_checked(tmp_path: Path) -> None:
    with pytest.raises(ValueError, match="`http://miner/` is not a path"):
        auth.sign(VALIDATOR, "GET", "http://miner/", receiver=MINER.ss58_address)
    with pytest.raises(ValueError, match=r"receiver: .*`nobody`"):
        auth.sign(VALIDATOR, "GET", "/", receiver="nobody")
    with pytest.raises(ArgumentError, match="no private key"):
        auth.sign(Keypair(VALIDATOR.ss58_address), "GET", "/", receiver=MINER.ss58_address)
    tmp_path.chmod(0o755)
    with pytest.raises(PermissionError, match="other users can read"):
        Verifier(MINER, METAGRAPH, state=tmp_path)


@pytest.fixture
def two_workers(tmp_path: Path) -> Iterator[str]:
    """Run the application in two processes."""
    state = tmp_path / "state"
    state.mkdir(mode=0o700)
    (tmp_path / "miner.py").write_text(
        "from pathlib import Path\nfrom test_auth import application\n"
        f"app = application(Path({str(state)!r}), encrypted=True)\n"
    )
    port = free_port()
    command = [
        sys.executable,
        "-m",
        "uvicorn",
        "miner:app",
        "--port",
        str(port),
        "--workers",
        "2",
        "--log-level",
        "error",
    ]
    path = os.pathsep.join([str(tmp_path), str(Path(__file__).parent), *filter(None, [os.environ.get("PYTHONPATH")])])
    process = subprocess.Popen(command, env=os.environ | {"PYTHONPATH": path}, start_new_session=True)
    url = f"http://127.0.0.1:{port}"
    try:
        deadline = time.monotonic() + 60
        while True:
            try:
                httpx.get(f"{url}/public-encryption-key").raise_for_status()
                break
            except httpx.TransportError:
                assert time.monotonic() < deadline
                time.sleep(0.1)
        yield url
    finally:
        process.terminate()
        process.wait()


def test_worker_processes_share_nonces_and_keys(two_workers: str) -> None:
    signed = auth.EncryptedFiber(VALIDATOR, MINER.ss58_address)
    for _ in range(20):
        # A new connection can go to either process.
        assert httpx.post(f"{two_workers}/echo", json={"hi": 1}, auth=signed).status_code == 200
    headers = auth.sign(VALIDATOR, "POST", "/echo", b"{}", receiver=MINER.ss58_address)
    results: list[int] = []

    def send() -> None:
        results.append(httpx.post(f"{two_workers}/echo", content=b"{}", headers=headers).status_code)

    threads = [threading.Thread(target=send) for _ in range(20)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert sorted(results) == [200] + 19 * [401]


def test_examples_of_the_documentation(
    chain: Devchain, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    hotkeys = tmp_path / "my-wallet" / "hotkeys"
    hotkeys.mkdir(parents=True)
    for name, uri in (("validator", "//Alice"), ("miner", "//Charlie")):
        keypair = Keypair.create_from_uri(uri)
        secret = {"privateKey": "0x" + bytes(keypair.private_key or b"").hex(), "ss58Address": keypair.ss58_address}
        (hotkeys / name).write_text(json.dumps(secret))
    monkeypatch.setenv("BT_WALLET_PATH", str(tmp_path))
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(tmp_path))
    port = free_port()
    receive, models, *send = (
        block.replace("ws://127.0.0.1:9944", chain.url).replace("8091", str(port)) for block in blocks(REQUESTS)
    )
    miner: dict[str, Any] = {}
    exec(receive + models, miner)  # noqa: S102
    server = uvicorn.Server(uvicorn.Config(miner["app"], port=port, log_level="error"))
    thread = threading.Thread(target=server.run)
    thread.start()
    try:
        until("the server", lambda: server.started or None)
        *single, query_all = send
        exec("".join(single), miner)  # noqa: S102
        # Nothing listens on the axons that the chain lists.
        exec(query_all, miner)  # noqa: S102
        assert set(miner["answers"]) == {None}
        listed = SimpleNamespace(hotkey=miner["miner"], axon=f"127.0.0.1:{port}")
        assert asyncio.run(miner["query_all"]([listed])) == ["why"]
    finally:
        server.should_exit = True
        thread.join()
        miner["metagraph"].close()
    assert capsys.readouterr().out.count("'answer': 'why'") == 4
