"""Under each fault of the endpoint, a program behind the gateway gets the chain's values, and sets its weights.

Each case also runs without the gateway. That shows what the library does by itself, and that the fault has no other
effect on the values.
"""

import re
import urllib.request

import pytest

from mycelium_devchain import Devchain
from world import TESTS, World, free_port, output, python, until

READS = ["state_getStorage"]
WINDOW = {"per_window": 0, "methods": READS, "times": 1}
# Faults that the program meets while it reads. The sidecar reads with other methods.
OF_READS = {
    "drop": ("drop", {"methods": READS, "times": 1}),
    "half-open": ("half_open", {"methods": READS, "times": 1}),
    "truncate": ("truncate", {"methods": READS, "times": 2}),
    "slow": ("slow", {"methods": READS, "delay_ms": 25_000, "times": 1}),
    # After a pause, the gateway can join the program's reads.
    "bucket": ("rate_limit", {"per_second": 0, "methods": [*READS, "state_query"], "retry_after": 1, "times": 6}),
    "pause": ("rate_limit", WINDOW | {"retry_after": 60}),
    "1008": ("rate_limit", WINDOW | {"code": 1008}),
    "storage": ("storage_limit", {"per_second": 0, "methods": READS, "times": 4}),
}
# Faults that the sidecar meets when it submits.
OF_WEIGHTS = {
    "reject": ("reject", {"methods": ["author_submit"], "times": 1}),
    "pool": ("pool_error", {"times": 1}),
    "lost-send": ("drop", {"methods": ["author_submit"], "times": 1}),
}
OF_CHAIN = {
    "stall": ("stall", {}),
    "finality": ("finality_stall", {}),
    "prune": ("prune", {"keep": 4}),
    "upgrade": ("upgrade", {}),
    "reorg": ("reorg", {"blocks": 2, "every": 4}),
    "beacon": ("late_beacon", {}),
    "header": ("large_header", {}),
}
FAULTS = OF_READS | OF_WEIGHTS | OF_CHAIN
LIBRARIES = [
    ("bittensor-10", "blocking"),
    ("bittensor-10", "asynchronous"),
    ("bittensor-11", "sdk-11"),
    ("bittensor-9", "blocking"),
    ("substrate-interface", "substrate-interface"),
    ("fiber", "fiber"),
    ("turbobt", "turbobt"),
]
# No true value is the default of its entry.
TRUE_VALUES = [1, 10, False, "0x00000000"]


def cases():
    for environment, library in LIBRARIES:
        for fault in FAULTS:
            for route in ("gateway", "direct"):
                # This library has no timeout, and waits for ever.
                if (library, fault, route) == ("substrate-interface", "half-open", "direct"):
                    continue
                is_short = (environment, library, route) == (*LIBRARIES[0], "gateway") and fault in (
                    "truncate",
                    "bucket",
                )
                name = f"{environment}-{library}-{fault}-{route}"
                yield pytest.param(
                    environment, library, fault, route, id=name, marks=[] if is_short else pytest.mark.long
                )


def triggered(world: World, kind: str) -> int:
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(world.chain.url.replace("ws:", "http:") + "/metrics") as response:
        found = re.search(rf'faults_triggered{{kind="{kind}"}} (\d+)', response.read().decode())
    return int(found[1]) if found else 0


def test_table_has_each_fault_of_the_chain(world: World) -> None:
    kinds = output(world.devchain, "--help").partition("Kinds:")[2].partition(".")[0]
    assert set(re.findall(r"`(\w+)`", kinds)) == {kind for kind, _ in FAULTS.values()}


@pytest.mark.parametrize(("environment", "library", "fault", "route"), list(cases()))
def test_program_gets_true_values_and_sets_weights(make_world, environment, library, fault, route) -> None:
    # The sidecar's time limits follow the block time, and a rate limit leaves one call a second.
    world = make_world(block_time="2s")
    if route == "gateway":
        world.start_gateway()
    node = world.node(world.validator)
    if library == "turbobt":
        program = node.run(python(environment), TESTS / "programs/turbo_driver.py", piped=True)
    else:
        program = node.driver(environment, library)
    reads = [f"stored('Uids', 1, '{world.miner.address}')", "stored('Tempo', 1)"]
    reads += ["stored('CommitRevealWeightsEnabled', 1)", f"nonce_of('0x{'00' * 32}')"]
    assert [program(read) for read in reads] == TRUE_VALUES

    kind, fields = FAULTS[fault]
    world.chain.inject(kind, **fields)

    def has_met_the_fault() -> bool:
        if fault != "stall":
            # The gateway has the values of the last block in its cache.
            world.chain.make_blocks(1)
        for read, true_value in zip(reads, TRUE_VALUES, strict=True):
            value = program(read)
            if route == "direct" and value != true_value and fault in OF_READS:
                # The SDKs take the error of a rate limit for an empty value. Otherwise a library may only raise.
                assert kind.endswith("_limit") or "raised" in value, value
                return True
            if (library, fault) == ("turbobt", "pause") and value != true_value:
                # This library waits for 60 seconds, and does not send the read again.
                assert value["raised"] == "TimeoutError", value
                return True
            assert value == true_value, read
        return fault not in OF_READS or triggered(world, kind) == fields["times"]

    until("the fault", has_met_the_fault)
    if fault in OF_READS or fault in ("stall", "finality"):
        world.chain.clear_faults()
    if route == "direct" and fault in OF_READS:
        # After an exception, pm2 would start the program again.
        program.stop()
        program = node.run(*program.popen.args[len(node.wrapper()) :], piped=True)

    assert program("set_weights()") is None
    until("the weights", lambda: world.chain.weights().get(0) == {1: 65535})
    assert fault not in OF_WEIGHTS or triggered(world, kind) == 1
    assert world.extrinsics(world.validator) == 1


@pytest.mark.slow
def test_sdk_uses_its_own_fallback_while_the_gateway_has_no_endpoint(world: World) -> None:
    world.start_gateway()
    relay = f"127.0.0.1:{free_port()}"
    program = world.node(world.validator, "--chain-listen", relay).driver("bittensor-11", "sdk-11")
    with Devchain(genesis=world.genesis, program=world.devchain, arguments=["--netuid-type", "newtype"]) as second:
        connect = f"bittensor.RpcSubstrate('ws://{relay}', fallback_endpoints=['{second.url}'])"
        assert program(f"done((own := {connect}).connect())") is None
        ask = "done(own.raw.rpc_request('rpc_methods', []))"
        assert "chainHead" not in str(program(ask))
        world.chain.inject("drop")
        until("the second endpoint", lambda: "chainHead" in str(program(ask)))
