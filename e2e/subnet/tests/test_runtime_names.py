"""A runtime upgrade removes a name that Mycelium reads, and the sidecar restarts. The SDK's weights must still arrive.

Only the sidecar sees the changed metadata. So this also covers the names without which today's SDK would fail.
"""

import contextlib
import re
import signal

import pytest

from recorder import Recorder
from world import ROOT, SIDECAR, Key, output, until

SOURCE = ROOT / "sidecar/metagraph/src"
# The files that read from the chain.
READERS = ["queries.rs", "subnet_state.rs", "decode_plan.rs", "reads.rs", "reads/commits.rs", "reads/mechanisms.rs"]
READERS += [f"extrinsics/{name}.rs" for name in ("authority", "beacon", "dropped", "facts", "permit", "second_signer")]
READERS += ["extrinsics/link.rs"]
# No client can build the extrinsic without these.
OF_EXTRINSIC = {"SubtensorModule", "CheckMortality", "netuid", "mecid", "None", "Some"}


def encoded(name):
    return (bytes([len(name) << 2]) + name.encode()).hex()


@pytest.fixture
def upgraded(make_world):
    """A validator on a subnet with commit-reveal, and a function that restarts its sidecar without a name."""
    world = make_world(commit_reveal=True, mechanism_count=2)
    node = world.node(world.validator)
    program = node.driver("bittensor-11", "sdk-11")
    assert program("signs(b'started')")
    with contextlib.closing(Recorder(world.chain.url)) as proxy:
        world.gateway = proxy.url

        def hide(name):
            node.sidecar.stop(signal.SIGTERM)
            (node.wallets / "default/coldkeypub.txt").unlink()
            proxy.change = lambda text: text.replace(encoded(name), encoded(name.swapcase()))
            node.start()

        yield node, program, hide


def sets_weights(node, program):
    before = node.world.chain.neurons()[0].last_update
    result = program("set_weights_with_sdk()")
    print(result)
    return node.world.chain.neurons()[0].last_update > before


def test_unreadable_values_are_unknown_and_grant_nothing(upgraded):
    node, program, hide = upgraded
    for name, is_verified in [("ValidatorTrust", True), ("total_stake", False)]:
        hide(name)
        assert sets_weights(node, program)
        status = node.get("/v1/status")
        assert name in status["chain"]["error"]
        assert (status["neuron"], status["signer"]["state"]) == (None, "held")
        assert node.get("/v1/metagraph")["detail"].startswith("MetagraphUnreadable")
        assert node.get("/readyz")["status"] == "ready"
        verdict = node.get(f"/v1/validators/{node.key.address}/verify")
        assert verdict["reason"] == "verified" if is_verified else verdict["detail"].startswith("MetagraphUnreadable")


@pytest.mark.slow
def test_second_signer_is_found_without_a_metagraph(upgraded):
    node, program, hide = upgraded
    hide("get_selective_metagraph")
    assert sets_weights(node, program)
    node.world.chain.make_blocks(20)
    flags = ["--netuid=1", "--ip=127.1.2.3", "--port=8091", f"--from=0x{node.key.seed.hex()}"]
    output(node.world.devchain, "tx", "serve-axon", *flags, "--url", node.world.chain.url)
    until("the second signer", lambda: node.get("/v1/status")["signer"]["reason"] == "ForeignSignerSeen")


@pytest.mark.slow
def test_delegate_signs_if_its_grant_cannot_be_read(upgraded):
    node, program, hide = upgraded
    delegate = Key("delegate")
    signer = ["--hotkey-file", node.directory / "hotkey", "--endpoint", node.world.chain.url]
    output(SIDECAR, "signer", "grant", delegate.address, "--proxy-type=Weights", *signer)
    key_file = delegate.write(node.directory / "delegate")
    node.flags = ["--hotkey", node.key.address, "--delegate-grant=proxy", "--delegate-key-file", key_file]
    hide("Proxies")
    assert sets_weights(node, program)
    assert node.world.extrinsics(delegate) == 1


@pytest.mark.slow
@pytest.mark.parametrize("half", [0, 1])
def test_weights_arrive_without_each_name(upgraded, half):
    node, program, hide = upgraded
    metadata = node.world.chain.rpc("state_call", "Metadata_metadata_at_version", "0x0f000000")
    quoted = {name for file in READERS for name in re.findall(r'"(\w{2,63})"', (SOURCE / file).read_text())}
    names = sorted(name for name in quoted - OF_EXTRINSIC if encoded(name) in metadata)
    assert {"ValidatorTrust", "get_selective_metagraph", "hotkeys", "LastUpdate"} <= set(names)
    needed = []
    for name in names[half::2]:
        print(name)
        hide(name)
        if not sets_weights(node, program):
            needed.append(name)
    assert needed == []
