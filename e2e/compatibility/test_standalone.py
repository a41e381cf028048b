"""The network file in `docs/without-kubernetes.md` forms a group, and the repairs that the manual describes work."""

import contextlib
import json
import shutil
import tempfile
from pathlib import Path

from mycelium_devchain import Devchain
from processes import DEADLINE_S, Json, Validator, reserved_port, until
from sources import ROOT
from test_data import F280815, open_store

GENESIS = F280815 / "genesis.json"
HOTKEYS = [neuron["hotkey"] for neuron in json.loads(GENESIS.read_text())["subnets"][0]["neurons"]]


def network_of_the_page(url: str, addresses: list[str]) -> Json:
    text = (ROOT / "docs/without-kubernetes.md").read_text().partition("```json")[2].partition("```")[0]
    for name, hotkey, address in zip("abc", HOTKEYS, addresses, strict=False):
        text = text.replace(f"HOTKEY_{name.upper()}", hotkey).replace(f"{name}.example:9101", address)
    network: Json = json.loads(text)
    return network | {"endpoints": [url]}


def test_group_of_the_page_survives_the_loss_of_a_directory_and_of_its_majority() -> None:
    with contextlib.ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        chain = stack.enter_context(Devchain(genesis=GENESIS, block_time="250ms", timeout=DEADLINE_S))
        addresses = [f"127.0.0.1:{stack.enter_context(reserved_port())}" for _ in range(3)]
        network = network_of_the_page(chain.url, addresses)

        def member(index: int) -> Validator:
            return Validator(directory / str(index), index + 1, network, addresses[index])

        first, second, third = map(member, range(3))
        with second.running(), third.running():
            with first.running():
                until("three voters", lambda: len((first.get("/v1/status")["group"] or {}).get("voters", [])) == 3)
                open_store(first).put("shared/key", "value")
            network["group"]["bootstrapped"] = True
            shutil.rmtree(directory / "0/data/group")
            first = member(0)
            with first.running():
                assert open_store(first).get("shared/key") == b"value"

        group = network["group"]
        group |= {"previous": [group["cluster_id"]], "cluster_id": "my-group-2", "bootstrapped": False}
        first = member(0)
        with first.running():
            assert open_store(first).get("shared/key") == b"value"
