"""turbobt sets weights without a key, and its named parameters pass relay and gateway."""

from collections.abc import Callable

import pytest

from world import TESTS, World, free_port, python, until


@pytest.mark.parametrize(("method", "has_gateway"), [("set", False), ("commit", True)])
def test_turbobt_sets_weights(make_world: Callable[..., World], method: str, has_gateway: bool) -> None:
    interpreter = python("turbobt")
    world = make_world(other_miners=199, commit_reveal=method == "commit")
    if has_gateway:
        world.start_gateway()
    node = world.node(world.validator, "--chain-listen", f"127.0.0.1:{free_port()}")
    program = node.run(interpreter, TESTS / "programs/turbo.py", method)

    assert program.finish() == 0
    assert [event["error"] for event in program.events("weights")] == [None, None]
    until("200 weights", lambda: len(world.chain.weights().get(0, {})) == 200)
    error = "CommitRevealEnabled" if method == "commit" else "UidVecContainInvalidOne"
    assert error in program.event("invalid")["error"]
    assert "subnet" in program.event("other subnet")["error"]
    assert "DirectSubmission" in program.event("direct")["error"]
    assert program.event("read")["error"] is None
    node.refusal("DirectSubmission")
    assert node.wallet()["refusals"] == 2
    assert "turbobt" in node.libraries()
