"""A missing wallet gets the hotkey, and `finney` leads to the relay."""

import pytest

from test_libraries import LIBRARIES
from world import TESTS, Key, Node, Process, World, free_port, python

ALICE = "5GrwvaEF5zXb26Fz9rcQpDWS57CtERHpNehXCPcNoHGKutQY"
FINNEY = "entrypoint-finney.opentensor.ai"
SDKS = [("bittensor-10", "blocking"), ("bittensor-11", "sdk-11")]
# Without a proxy, the libraries look up these names, which `offline.py` stops and records.
NO_PROXY = "127.0.0.1,.opentensor.ai"


def with_relay(world: World, *flags: str) -> Node:
    return world.node(world.validator, "--chain-listen", f"127.0.0.1:{free_port()}", *flags)


def stays(program: Process, host: str) -> bool:
    program(f"chain('wss://{host}:443')")
    return host in program("offline.blocked")


@pytest.mark.parametrize(("environment", "library"), LIBRARIES)
def test_missing_wallet_sets_weights_on_finney(world: World, environment: str, library: str) -> None:
    node = with_relay(world)
    program = node.driver(environment, library, no_proxy=NO_PROXY)
    assert program("load_coldkey('cold').ss58_address") == ALICE
    assert program("signs('text', key := load_hotkey('cold', 'hot'))") is True
    assert node.wallet()["fallback"] == "cold/hot"

    for url in (f"wss://{FINNEY}:443", f"wss://{FINNEY}"):
        assert program(f"done(chain('{url}').get_block_hash(0))") == world.chain.genesis_hash
    assert program(f"submit(weights(url='{url}', keypair=key), url='{url}')")["success"] is True
    assert program("offline.blocked") == []
    assert stays(program, "test.finney.opentensor.ai")
    assert stays(program, "archive.chain.opentensor.ai")

    assert "raised" in program("load_hotkey('cold', 'second')")
    assert "`cold/second`" in node.refusal("SecondWallet")
    assert "raised" in program("load_coldkey('other')")
    assert program("load_hotkey(NAME, HOTKEY).ss58_address") == world.validator.address


@pytest.mark.parametrize(("environment", "library"), SDKS)
def test_only_reading_a_missing_key_uses_the_fallback(validator: Node, environment: str, library: str) -> None:
    program = validator.driver(environment, library)
    own = validator.home / ".bittensor/wallets/own/hotkeys"
    own.mkdir(parents=True)
    Key("miner").write(own / "good")
    (own / "damaged").write_text("{")
    assert program("Wallet('own', 'good').hotkey.ss58_address") == Key("miner").address
    assert "raised" in program("Wallet('own', 'good').coldkeypub")
    assert "raised" in program("Wallet('own', 'damaged').hotkey")

    assert program("bool(str(Wallet())), Wallet().hotkey_file.exists_on_device()") == [True, True]
    created = program("Wallet('new').create_new_hotkey(use_password=False, suppress=True).hotkey.ss58_address")
    assert program("Wallet('new').hotkey.ss58_address") == created != validator.key.address
    assert program("Wallet('copy').hotkey_file.set_keypair(Wallet('new').hotkey, encrypt=False)") is None
    assert program("Wallet('copy').hotkey.ss58_address") == created
    assert validator.wallet()["fallback"] is None

    missing = f"Wallet('cold', 'hot', '{validator.directory}/elsewhere')"
    for read in ("hotkey_file.get_keypair()", "hotkey", "hotkeypub", "get_hotkey()", "unlock_hotkey()"):
        assert program(f"{missing}.{read}.ss58_address") == validator.key.address, read
    assert "raised" in program(f"{missing}.coldkey")
    assert program("Wallet().hotkey_file.exists_on_device()") is False
    assert validator.wallet()["refusals"] == 0


def test_first_name_holds_for_all_processes_and_after_a_restart(world: World, validator: Node) -> None:
    def sign(name: str) -> int:
        command: list[object] = [python("bittensor-10"), TESTS / "programs/sign.py", validator.home, name, "hot"]
        return world.start("sign", command, {"PYTHONPATH": str(validator.hook)}).finish()

    assert sign("first") == 0
    validator.sidecar.stop()
    validator.start()
    assert (sign("second"), sign("first")) == (1, 0)
    assert "`first/hot`" in validator.refusal("`second/hot`")
    assert ALICE in (validator.hook / "public-wallet/coldkeypub.txt").read_text()


@pytest.mark.parametrize(("environment", "library"), SDKS)
def test_sdk_still_sees_finney(world: World, validator: Node, environment: str, library: str) -> None:
    # As in a pod without a relay.
    variables = {"BT_CHAIN_ENDPOINT": "finney", "MYCELIUM_FINNEY_ENDPOINT": world.endpoint}
    program = validator.driver(environment, library, **variables)
    assert program("set_weights_with_sdk()")["success"] is True
    assert program("sdk_client().network") == "finney"


def test_finney_stays_on_the_test_network(world: World) -> None:
    program = with_relay(world).driver("bittensor-10", "blocking", no_proxy=NO_PROXY)
    program(f"setattr(sys.modules['mycelium_hook.finney'], '_TEST_NETWORK', '{world.chain.genesis_hash}')")
    assert stays(program, FINNEY)


def test_strict_wallet_has_no_fallbacks(world: World) -> None:
    program = with_relay(world, "--wallet-strict").driver("bittensor-10", "blocking", no_proxy=NO_PROXY)
    assert "raised" in program("load_hotkey('cold', 'hot')")
    assert stays(program, FINNEY)
