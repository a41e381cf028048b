"""Verifies the `btauth/1` requests of the crate with the server side of the Bittensor SDK.

`.ci/test` runs this script in the environment of the SDK from `e2e/conformance`. The other direction is a test of the
crate: `tests/peer/vectors.rs` verifies `btauth.json`, which contains requests that the SDK has signed.
"""

import base64
import json
import pathlib
import time

from bittensor import http_auth


def refusal(vector: dict, body: bytes, store: http_auth.NonceStore) -> type | None:
    """Returns the type of the error with which the SDK refuses a request, if any."""
    headers = dict(vector["headers"])
    try:
        caller = http_auth.verify(
            headers,
            body,
            method=vector["method"],
            path=vector["target"],
            self_hotkey_ss58=headers["X-Bittensor-Receiver"],
            expected_crypto_type=0 if headers.get("X-Bittensor-Crypto") == "ed25519" else 1,
            nonce_store=store,
            now_ns=int(headers["X-Bittensor-Nonce"]),
        )
    except http_auth.AuthError as error:
        return type(error)
    assert caller.hotkey_ss58 == headers["X-Bittensor-Hotkey"]
    return None


def main() -> None:
    start = time.monotonic()
    vectors = json.loads((pathlib.Path(__file__).parent / "mycelium.json").read_text())["btauth"]
    assert {dict(vector["headers"]).get("X-Bittensor-Crypto") for vector in vectors} == {None, "ed25519"}
    store = http_auth.InMemoryNonceStore()
    for vector in vectors:
        body = base64.b64decode(vector["body"])
        assert refusal(vector, body + b"changed", store) is http_auth.BadSignature
        assert refusal(vector, body, store) is None
        assert refusal(vector, body, store) is http_auth.ReplayedRequest
    print(f"{len(vectors)} passed in {time.monotonic() - start:.1f}s")


if __name__ == "__main__":
    main()
