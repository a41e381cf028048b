#!/usr/bin/env python3
"""Tests `mycelium.auth` with the Bittensor SDK 11 at the other end of `btauth/1`, as server and as client.

`.ci/test` runs this script in the environment of the SDK from `e2e/conformance`. pytest does not collect it.
"""

from types import SimpleNamespace

from bittensor import http_auth  # type: ignore[import-not-found]
from bittensor.sp_core import Keypair as SdkKeypair  # type: ignore[import-not-found]

from mycelium import Keypair, _native, auth
from mycelium.errors import AuthError
from mycelium.keypair import KeypairLike

METHOD, TARGET, BODY = "POST", "/generate?model=a%20b&x", b'{"prompt": "hello"}'
RECEIVER = Keypair.create_from_uri("//Bob")


def sdk_accepts(sender: KeypairLike) -> None:
    """The SDK's server accepts a request once, and no changed request."""
    headers = auth.sign(sender, METHOD, TARGET, BODY, receiver=RECEIVER.ss58_address)
    nonces = http_auth.InMemoryNonceStore()

    def verify(body: bytes) -> str:
        own = {"self_hotkey_ss58": RECEIVER.ss58_address, "nonce_store": nonces}
        own["expected_crypto_type"] = sender.crypto_type
        try:
            return str(http_auth.verify(headers, body, method=METHOD, path=TARGET, **own).hotkey_ss58)
        except http_auth.AuthError as error:
            return type(error).__name__

    results = [verify(body) for body in (b"changed", BODY, BODY)]
    assert results == ["BadSignature", sender.ss58_address, "ReplayedRequest"], results


def sdk_is_accepted(sender: SdkKeypair) -> None:
    """The receiver accepts a request of the SDK once, and no changed request."""
    # The receiver refuses requests from before its start.
    receiver = _native.RequestReceiver(RECEIVER.ss58_address, 10.0, False, False)
    wallet = SimpleNamespace(coldkey=sender, coldkeypub=sender, hotkey=sender)
    headers = http_auth.sign(wallet, method=METHOD, path=TARGET, body=BODY, receiver_ss58=RECEIVER.ss58_address)

    def verify(body: bytes) -> str | None:
        claim = _native.RequestClaim([(name.encode(), value.encode()) for name, value in headers.items()], None)
        try:
            receiver.prove(claim, METHOD, TARGET, body)
        except AuthError as error:
            return error.reason
        return claim.sender

    results = [verify(body) for body in (b"changed", BODY, BODY)]
    assert results == ["invalid_signature", sender.ss58_address, "nonce_used"], results


def main() -> None:
    """Run both tests with keys of both algorithms and both libraries."""
    passed = 0
    for crypto_type in (0, 1):
        sdk = SdkKeypair.create_from_uri("//Alice", crypto_type=crypto_type)
        sdk_accepts(Keypair.create_from_uri("//Alice", crypto_type=crypto_type))
        sdk_accepts(sdk)
        sdk_is_accepted(sdk)
        passed += 3
    print(f"{passed} passed in 0.00s")


main()
