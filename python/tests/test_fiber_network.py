"""Fiber's clients and miners: the functions of both protocols, and requests that Fiber's libraries have signed."""

import asyncio
import base64
import contextlib
import json
import os
import subprocess
import sys
import time
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path
from types import SimpleNamespace
from unittest import mock

import httpx
import pytest
from cryptography.fernet import Fernet
from cryptography.hazmat.primitives.serialization import load_pem_private_key
from fastapi import FastAPI

from mycelium import Keypair, auth
from mycelium import utils as futils
from mycelium.auth.sealed import SealResponses
from mycelium.chain.metagraph import Metagraph
from mycelium.encrypted.miner import dependencies as encrypted_dependencies
from mycelium.encrypted.miner.core.configuration import _derive_key_from_string
from mycelium.encrypted.miner.core.configuration import factory_config as encrypted_factory_config
from mycelium.encrypted.miner.core.models.config import Config as EncryptedConfig
from mycelium.encrypted.miner.endpoints.handshake import factory_router as handshake_router
from mycelium.encrypted.miner.endpoints.subnet import factory_router as encrypted_subnet_router
from mycelium.encrypted.miner.security.key_management import EncryptionKeysHandler
from mycelium.encrypted.miner.server import factory_app as encrypted_factory_app
from mycelium.encrypted.utils import new_fernet
from mycelium.encrypted.validator import client as encrypted_client
from mycelium.encrypted.validator import handshake
from mycelium.miner import dependencies
from mycelium.miner.core.configuration import factory_config
from mycelium.miner.core.models.config import Config
from mycelium.miner.endpoints.subnet import factory_router as subnet_router
from mycelium.miner.middleware import configure_extra_logging_middleware
from mycelium.miner.security.nonce_management import NonceManager
from mycelium.miner.server import factory_app
from mycelium.validator import client as plain_client
from peers import MINER, MINERS_SEED, VALIDATOR, client, node
from processes import free_port, until, write_hotkey

VECTORS = json.loads((Path(__file__).parents[2] / "sidecar/peer/tests/vectors/fiber.json").read_text())
JSON = [("Content-Type", "application/json")]
OTHER = Keypair.create_from_seed("0x" + "03" * 32)


@pytest.fixture
def metagraph(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Metagraph:
    # Metagraph and keys are saved in the working directory.
    monkeypatch.chdir(tmp_path)
    metagraph = Metagraph(substrate=None, netuid="1")
    metagraph.nodes = {
        VALIDATOR.ss58_address: node(VALIDATOR.ss58_address),
        OTHER.ss58_address: node(OTHER.ss58_address, 10.0),
    }
    return metagraph


@pytest.fixture
def plain_app(metagraph: Metagraph) -> FastAPI:
    config = Config(
        nonce_manager=NonceManager(),
        keypair=MINER,
        metagraph=metagraph,
        min_stake_threshold=1000,
        httpx_client=httpx.AsyncClient(),
    )
    app = FastAPI()
    app.include_router(subnet_router())
    app.dependency_overrides[dependencies.get_config] = lambda: config
    return app


@pytest.fixture
def keys(metagraph: Metagraph) -> Iterator[EncryptionKeysHandler]:
    assert metagraph
    handler = EncryptionKeysHandler(NonceManager(), _derive_key_from_string("default_encryption"), hotkey="default")
    yield handler
    handler.close()


@pytest.fixture
def encrypted_app(metagraph: Metagraph, keys: EncryptionKeysHandler) -> FastAPI:
    config = EncryptedConfig(
        encryption_keys_handler=keys,
        keypair=MINER,
        metagraph=metagraph,
        min_stake_threshold=1000,
        httpx_client=httpx.AsyncClient(),
    )
    app = FastAPI()
    app.add_middleware(SealResponses)
    app.include_router(handshake_router())
    app.include_router(encrypted_subnet_router())
    app.dependency_overrides[encrypted_dependencies.get_config] = lambda: config
    return app


def run(app: FastAPI, calls: Callable[[httpx.AsyncClient], Awaitable[None]]) -> None:
    async def session() -> None:
        async with httpx.AsyncClient(transport=httpx.ASGITransport(app)) as http:
            await calls(http)

    asyncio.run(session())


def test_plain_client_and_miner(plain_app: FastAPI) -> None:
    async def calls(http: httpx.AsyncClient) -> None:
        address = plain_client.construct_server_address(node(MINER.ss58_address))
        assert address == "http://127.0.0.1:8091"
        parties = (VALIDATOR.ss58_address, MINER.ss58_address, VALIDATOR)
        payload = {"hi": "Grüße"}
        answer = await plain_client.make_non_streamed_post(
            http, address, *parties, "/example-subnet-request", payload, 5
        )
        assert (answer.status_code, "Grüße" in answer.json()["status"]) == (200, True)
        answer = await plain_client.make_non_streamed_get(http, address, *parties, "/example-subnet-get")
        assert answer.status_code == 200
        lines = plain_client.make_streamed_post(http, address, *parties, "/example-subnet-request", payload)
        assert len([line async for line in lines]) == 1
        with pytest.raises(httpx.HTTPStatusError):
            await anext(plain_client.make_streamed_post(http, address, *parties, "/missing", payload))
        refused = [
            (OTHER, MINER, 403, "Insufficient stake of 10.0 "),
            (MINER, MINER, 403, "Hotkey not found in metagraph"),
            (VALIDATOR, OTHER, 401, "Oi, invalid miner hotkey - that's not me!"),
        ]
        for sender, receiver, status, detail in refused:
            answer = await plain_client.make_non_streamed_get(
                http, address, sender.ss58_address, receiver.ss58_address, sender, "/example-subnet-get"
            )
            assert (answer.status_code, answer.json()) == (status, {"detail": detail})

    run(plain_app, calls)


def test_encrypted_client_and_miner(encrypted_app: FastAPI) -> None:
    async def calls(http: httpx.AsyncClient) -> None:
        address = "http://miner"
        key, uuid = await handshake.perform_handshake(http, address, VALIDATOR, MINER.ss58_address)
        parties = (VALIDATOR.ss58_address, MINER.ss58_address, VALIDATOR)
        payload = {"hi": "there"}
        answer = await encrypted_client.make_non_streamed_post(
            http, address, *parties, Fernet(key), uuid, "/example-subnet-request", payload
        )
        assert (answer.status_code, "there" in answer.json()["status"], payload) == (200, True, {"hi": "there"})
        answer = await encrypted_client.make_non_streamed_get(http, address, *parties, uuid, "/example-subnet-get")
        assert answer.status_code == 200
        lines = encrypted_client.make_streamed_post(
            http, address, *parties, Fernet(key), uuid, "/example-subnet-request", payload
        )
        assert len([line async for line in lines]) == 1

        for fernet, name, status in ((Fernet(key), "unknown", 400), (Fernet(Fernet.generate_key()), uuid, 400)):
            answer = await encrypted_client.make_non_streamed_post(
                http, address, *parties, fernet, name, "/example-subnet-request", payload
            )
            assert answer.status_code == status

    run(encrypted_app, calls)


def test_symmetric_keys_survive_a_restart(keys: EncryptionKeysHandler) -> None:
    key = base64.urlsafe_b64encode(b"k" * 32).decode()
    keys.add_symmetric_key("uuid", "5F", new_fernet(key))
    keys.close()
    again = EncryptionKeysHandler(NonceManager(), _derive_key_from_string("default_encryption"), hotkey="default")
    info = again.get_symmetric_key("5F", "uuid")
    assert info is not None
    assert futils.fernet_to_symmetric_key(info.fernet) == key
    wrong = EncryptionKeysHandler(NonceManager(), Fernet.generate_key().decode(), hotkey="default")
    assert wrong.symmetric_keys_fernets == {}


def test_symmetric_keys_are_private(keys: EncryptionKeysHandler) -> None:
    saved = Path("default_symmetric_keys.encrypted")
    keys.close()
    assert saved.stat().st_mode & 0o777 == 0o600
    saved.chmod(0o644)
    EncryptionKeysHandler(NonceManager(), _derive_key_from_string("default_encryption"), hotkey="default")
    assert saved.stat().st_mode & 0o777 == 0o600


def test_key_in_use_outlives_other_handshakes(keys: EncryptionKeysHandler) -> None:
    fernet = new_fernet(Fernet.generate_key())
    for uuid in ("idle", "used"):
        keys.add_symmetric_key(uuid, "5F", fernet)
    for number in range(1000):
        keys.add_symmetric_key(str(number), "5F", fernet)
        if number % 100 == 99:
            assert keys.get_symmetric_key("5F", "used") is not None
    assert keys.get_symmetric_key("5F", "idle") is None
    assert len(keys.symmetric_keys_fernets["5F"]) == 256


def test_settings_are_read_from_the_file_env(tmp_path: Path) -> None:
    write_hotkey(tmp_path / "wallets/default/hotkeys/default", MINERS_SEED)
    settings = "NETUID=7\r\nREFRESH_NODES=false\r\nMIN_STAKE_THRESHOLD=2_000\r\nWALLET_NAME=other\r\n"
    (tmp_path / ".env").write_text(settings, encoding="utf-8-sig")
    (tmp_path / "miner.py").write_text(
        "from mycelium.miner.core.configuration import factory_config\n"
        "print(factory_config().metagraph.netuid, factory_config().min_stake_threshold)"
    )
    variables = os.environ | {"WALLET_NAME": "default"}
    assert subprocess.check_output([sys.executable, "miner.py"], cwd=tmp_path, env=variables) == b"7 2000\n"


def at_the_time_of_the_vectors() -> contextlib.AbstractContextManager[object]:
    return mock.patch.multiple(
        time, time=lambda: float(VECTORS["second"]), time_ns=lambda: VECTORS["second"] * 1_000_000_000
    )


def test_miner_accepts_requests_that_fibers_libraries_signed(plain_app: FastAPI) -> None:
    async def calls(http: httpx.AsyncClient) -> None:
        statuses = []
        for case in VECTORS["plain"]:
            path = "/example-subnet-get" if case["method"] == "GET" else "/example-subnet-request"
            with at_the_time_of_the_vectors():
                answer = await http.request(
                    case["method"],
                    f"http://miner{path}",
                    content=base64.b64decode(case["body"]),
                    headers=case["headers"],
                )
            statuses.append(answer.status_code)
        # A body without `hi` gets 422 after its signature was accepted.
        assert set(statuses) <= {200, 422}
        assert statuses.count(200) == 3

    run(plain_app, calls)


def test_miner_accepts_encrypted_requests_of_fibers_libraries(
    encrypted_app: FastAPI, keys: EncryptionKeysHandler
) -> None:
    private_key = load_pem_private_key(VECTORS["encrypted"]["private_key"].encode(), None)
    keys.private_key = private_key  # type: ignore[assignment]

    async def calls(http: httpx.AsyncClient) -> None:
        for case in VECTORS["encrypted"]["cases"]:
            with at_the_time_of_the_vectors():
                answer = await http.post(
                    "http://miner/exchange-symmetric-key", content=case["exchange"], headers=[*case["headers"], *JSON]
                )
            assert answer.status_code == 200, answer.text
            info = keys.get_symmetric_key(VALIDATOR.ss58_address, dict(case["headers"])["symmetric-key-uuid"])
            assert info is not None
            assert info.fernet.decrypt(case["token"]).decode() == case["content"]

    run(encrypted_app, calls)


def test_addresses_of_axons() -> None:
    def address(ip: str, **options: bool) -> str:
        return plain_client.construct_server_address(SimpleNamespace(ip=ip, port=1), **options)

    assert address("16909057") == "http://1.2.3.1:1"
    assert address("1.2.3.4") == "http://1.2.3.4:1"
    assert address("338288524927261089654018896841347694593") == "http://[fe80::1]:1"
    assert address("miner.example") == "http://miner.example:1"
    for local in ("0.0.0.1", "1"):
        assert address(local) == "http://0.0.0.1:1"
        assert address(local, replace_with_localhost=True) == "http://localhost:1"
        assert address(local, replace_with_docker_localhost=True) == "http://host.docker.internal:1"


def test_nonces_are_valid_once_and_for_two_minutes() -> None:
    manager = NonceManager()
    now = time.time_ns()
    assert manager.nonce_is_valid(f"{now}_a")
    assert not manager.nonce_is_valid(f"{now}_a")
    assert not manager.nonce_is_valid(f"{now - 121 * 10**9}_a")
    assert not manager.nonce_is_valid(f"{now + 125 * 10**9}_a")
    assert not manager.nonce_is_valid("soon_a")
    ahead = f"{now + 119 * 10**9}_a"
    assert manager.nonce_is_valid(ahead)
    later = now / 1e9 + 130
    with mock.patch.multiple(time, time=lambda: later, time_ns=lambda: int(later * 1e9)):
        manager.cleanup_expired_nonces()
        # Fiber accepts this nonce a second time.
        assert not manager.nonce_is_valid(ahead)


@pytest.mark.usefixtures("environment")
def test_miner_reads_its_settings_from_the_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    config = factory_config()
    assert (config.keypair.ss58_address, config.metagraph.netuid) == (MINER.ss58_address, 7)
    assert (config.metagraph.load_old_nodes, config.min_stake_threshold) == (True, 5)
    assert list(config.metagraph.nodes) == [VALIDATOR.ss58_address]
    factory_config.cache_clear()
    monkeypatch.setenv("LOAD_OLD_NODES", "false")
    assert not factory_config().metagraph.load_old_nodes
    factory_config.cache_clear()
    monkeypatch.delenv("NETUID")
    with pytest.raises(ValueError, match="NETUID"):
        factory_config()


@pytest.mark.usefixtures("environment")
def test_applications_of_the_factories(caplog: pytest.LogCaptureFixture) -> None:
    async def session() -> None:
        app = factory_app()
        app.include_router(subnet_router())
        configure_extra_logging_middleware(app)
        signed = auth.Fiber(VALIDATOR, MINER.ss58_address)
        async with app.router.lifespan_context(app), client(app) as http:
            assert (await http.get("/example-subnet-get", auth=signed)).status_code == 200
            assert (await http.get("/example-subnet-get")).status_code == 422
        assert factory_config().metagraph.stop_event.is_set()

        secret = auth.EncryptedFiber(VALIDATOR, MINER.ss58_address)
        for _ in range(2):
            app = encrypted_factory_app()
            app.include_router(encrypted_subnet_router())
            async with app.router.lifespan_context(app), client(app) as http:
                response = await http.post("/example-subnet-request", json={"hi": "there"}, auth=secret)
                assert (response.status_code, "there" in response.text) == (200, True)
                assert "mycelium-sealed" in response.headers
            # The next start reads the symmetric key from the file.
            encrypted_factory_config.cache_clear()

    asyncio.run(session())
    assert "GET /example-subnet-get returned status 422" in caplog.text


WORKER = """
import sys, uvicorn
from {package}.endpoints.subnet import factory_router
from {package}.server import factory_app
app = factory_app()
app.include_router(factory_router())
uvicorn.run(app, host="127.0.0.1", port=int(sys.argv[1]), log_level="error")
"""


@contextlib.contextmanager
def worker(package: str) -> Iterator[str]:
    """Run one process of a miner, and return the URL of its route."""
    port = free_port()
    url = f"http://127.0.0.1:{port}/example-subnet-get"
    with subprocess.Popen([sys.executable, "-c", WORKER.format(package=package), str(port)]) as process:

        def answers() -> httpx.Response | None:
            assert process.poll() is None
            with contextlib.suppress(httpx.TransportError):
                return httpx.get(url, verify=False)  # noqa: S501 - a TLS context would take most of the time
            return None

        try:
            until("the worker", answers)
            yield url
        finally:
            process.kill()


@pytest.mark.usefixtures("environment")
@pytest.mark.parametrize("environment", ["wallet"], indirect=True)
@pytest.mark.parametrize("package", ["mycelium.miner", "mycelium.encrypted.miner"])
def test_second_worker_refuses_a_replay(package: str) -> None:
    parties = (VALIDATOR.ss58_address, MINER.ss58_address, VALIDATOR)

    def sign() -> dict[str, str]:
        if package == "mycelium.miner":
            return plain_client._get_headers(*parties)
        return encrypted_client._get_headers("uuid", *parties)

    with worker(package) as first, worker(package) as second, httpx.Client(timeout=60) as http:
        headers = sign()
        assert http.get(first, headers=headers).status_code == 200
        replay = http.get(second, headers=headers)
        assert (replay.status_code, replay.json()) == (401, {"detail": "Oi, that nonce is not valid!"})
        assert http.get(second, headers=sign()).status_code == 200


def test_miner_without_a_writable_directory_still_answers(
    plain_app: FastAPI, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    (tmp_path / "run").write_text("not a directory")

    async def calls(http: httpx.AsyncClient) -> None:
        headers = plain_client._get_headers(VALIDATOR.ss58_address, MINER.ss58_address, VALIDATOR)
        for status in (200, 401):
            assert (await http.get("http://miner/example-subnet-get", headers=headers)).status_code == status

    run(plain_app, calls)
    assert "cannot share their nonces" in caplog.text
