"""Writes `dendrite.json`: requests of the SDK's Dendrite, and Epistula requests that the SDK's keys have signed.

    "$(e2e/conformance/run.py --python bittensor-10)" sidecar/peer/tests/vectors/dendrite.py

`tests/peer/vectors.rs` verifies them. The script uses no network.
"""

import hashlib
import json
import pathlib
import time
import uuid
from typing import Any, ClassVar
from unittest import mock

import bittensor as bt
from bittensor_wallet import Keypair

SENDERS = {
    "sr25519": Keypair.create_from_seed("0x" + "01" * 32),
    "ed25519": Keypair.create_from_seed("0x" + "01" * 32, crypto_type=0),
}
MINER = Keypair.create_from_seed("0x" + "02" * 32).ss58_address


class Question(bt.Synapse):
    """A request with one signed field."""

    required_hash_fields: ClassVar[tuple[str, ...]] = ("text",)
    text: str


def dendrite(algorithm: str, synapse: bt.Synapse) -> dict[str, Any]:
    with mock.patch("bittensor.utils.networking.get_external_ip", return_value="127.0.0.1"):
        client = bt.Dendrite(SENDERS[algorithm])
    # The default contains the address of the network card.
    client.uuid = str(uuid.uuid4())
    axon = bt.AxonInfo(version=1, ip="127.0.0.1", port=8091, ip_type=4, hotkey=MINER, coldkey=MINER)
    synapse = client.preprocess_synapse_for_request(axon, synapse)
    return vector("dendrite", algorithm, synapse.to_headers(), json.dumps(synapse.model_dump()))


def epistula(algorithm: str, body: str, receiver: str, form: str = "{}") -> dict[str, Any]:
    key, name, millis = SENDERS[algorithm], str(uuid.uuid4()), str(time.time_ns() // 10**6)
    text = ".".join([hashlib.sha256(body.encode()).hexdigest(), name, millis, receiver])
    headers = {
        "Epistula-Version": "2",
        "Epistula-Timestamp": millis,
        "Epistula-Uuid": name,
        "Epistula-Signed-By": key.ss58_address,
        "Epistula-Request-Signature": "0x" + key.sign(form.format(text)).hex(),
    }
    if receiver:
        headers["Epistula-Signed-For"] = receiver
    return vector("epistula", algorithm, headers, body)


def vector(scheme: str, algorithm: str, headers: dict[str, str], body: str) -> dict[str, Any]:
    sender = SENDERS[algorithm].ss58_address
    return {"scheme": scheme, "algorithm": algorithm, "sender": sender, "headers": headers, "body": body}


def main() -> None:
    cases = [
        dendrite("sr25519", bt.Synapse()),
        dendrite("sr25519", Question(text="Grüße")),
        dendrite("ed25519", Question(text="why")),
        epistula("sr25519", '{"hi": "there"}', MINER),
        epistula("sr25519", "", MINER, form="<Bytes>{}</Bytes>"),
        epistula("sr25519", "{}", ""),
        epistula("ed25519", "{}", MINER),
    ]
    vectors = {"sdk": bt.__version__, "second": int(time.time()), "cases": cases}
    pathlib.Path(__file__).with_suffix(".json").write_text(json.dumps(vectors, indent=1) + "\n")


if __name__ == "__main__":
    main()
