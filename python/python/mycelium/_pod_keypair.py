"""The hotkey of a pod, for which the sidecar signs."""

import re
import time
from base64 import b64encode
from collections.abc import Callable, Mapping
from functools import partial
from ipaddress import IPv4Address, IPv6Address
from typing import Any, NoReturn

from mycelium import _arguments
from mycelium._pod import follows_chain_of, shared_client
from mycelium._turns import published_in
from mycelium.connection import ExtrinsicReceipt, SubstrateInterface
from mycelium.errors import (
    ArgumentError,
    ChainConnectionError,
    ExtrinsicError,
    MyceliumError,
    OutcomeUnknownError,
    SidecarError,
    SignerError,
)
from mycelium.keypair import Keypair, KeypairType
from mycelium.models import Neuron, Submission
from mycelium.sidecar import _SUBMISSION_TIMEOUT, Sidecar, Wait

# The sidecar puts messages of this domain into `<Bytes>` and `</Bytes>`, which `Keypair.verify` and Fiber accept.
_MESSAGES = "bytes"

# The sidecar signs the texts of HTTP requests as they are.
_REQUESTS = "http/request"

# How long the first hash waits for the hotkey's balance, as in the hook. A rate limit can pause all reads for minutes.
_BALANCE_WAIT_S = 330.0
_HASH_BYTES = 32
_RETRY_S = 0.1

# Calls that a sidecar without a wallet accepts in encoded form.
_WITHOUT_WALLET = {"SubtensorModule.serve_prometheus", "Commitments.set_commitment"}

# Errors of the sidecar's signer.
_OF_SIGNER = {"policy-denied", "rate-limited", "foreign-signer", "signer-unavailable"}

# Reasons of a submission whose extrinsic may be in a block.
_UNKNOWN_OUTCOMES = {"OutcomeUnknown", "GivenUp", "Closed"}


class PodKeypair(Keypair):
    """The hotkey of the pod. This process has no private key: the sidecar signs, if its policy allows it.

    It signs messages and requests. For weights, axons and commitments, use the functions of this package or of
    `mycelium.sidecar.Sidecar`.
    """

    def __init__(self, socket: str) -> None:
        """Read the address of the hotkey from the sidecar."""
        self.sidecar = Sidecar(socket)
        status = self.sidecar.status()
        is_ed25519 = status.hotkey_scheme == "ed25519"
        super().__init__(status.hotkey, crypto_type=KeypairType.ED25519 if is_ed25519 else KeypairType.SR25519)
        self._socket = socket

    def sign(self, data: bytes | str) -> bytes:
        """Let the sidecar sign a message. Raises `SignerError` if its policy forbids it."""
        return self._sign(data, _MESSAGES)

    def sign_request(self, text: bytes | str) -> bytes:
        """Let the sidecar sign the text of an HTTP request."""
        return self._sign(text, _REQUESTS)

    def _sign(self, data: bytes | str, domain: str) -> bytes:
        message = self._message(data)
        deadline = time.monotonic() + (_BALANCE_WAIT_S if len(message) == _HASH_BYTES else 0.0)
        while True:
            try:
                return bytes.fromhex(self.sidecar.sign(message, domain).signature.removeprefix("0x"))
            except SidecarError as error:
                if error.reason != "ChainNotChecked" or time.monotonic() >= deadline:
                    raise public_error(error) from error
            time.sleep(_RETRY_S)

    def sign_extrinsic(self, _payload: bytes) -> NoReturn:
        """Raise an error with the alternatives."""
        raise SignerError(
            "the sidecar signs weights, axons, Prometheus endpoints and commitments. With `spec.wallet`, `submit_call` "
            "can make all calls that the signer policy allows: make other calls, such as those for stake and "
            "registration, outside the cluster",
            rule="extrinsic",
        )

    def submit_call(
        self, substrate: SubstrateInterface, name: str, arguments: Mapping[str, Any], wait: Wait
    ) -> ExtrinsicReceipt:
        """Let the sidecar submit a call. Apart from addresses and commitments, this needs `spec.wallet`."""
        submit = self._publisher(name, arguments)
        if submit is not None:
            self.neurons(_arguments.netuid(arguments["netuid"]), substrate)
        else:
            status = self.sidecar.status()
            if not (status.wallet.mode == "sidecar" if status.wallet else name in _WITHOUT_WALLET):
                self.sign_extrinsic(b"")
            self.neurons(_arguments.netuid(arguments.get("netuid", status.netuid)), substrate)
            module, function = name.split(".", 1)
            call = substrate.compose_call(module, function, arguments)
            if (block := published_in(substrate, self.ss58_address, call)) is not None:
                return ExtrinsicReceipt("", block_number=block, is_success=True)
            request = {"call": b64encode(call.data).decode(), "name": name}
            submit = partial(self.sidecar._submit, "/v1/wallet/calls", request, None, timeout=_SUBMISSION_TIMEOUT)
        try:
            done = submit(wait=wait)
        except SidecarError as error:
            raise public_error(error) from error
        if done.state == "failed":
            # Only the text has the pallet of an error in a block.
            text = done.detail or f"{name} failed in block {done.block}"
            pallet = re.search(rf"(\w+)\.{done.reason}", text)
            raise ExtrinsicError(text, pallet=pallet and pallet[1], name=done.reason)
        is_final = done.state == "finalized"
        return ExtrinsicReceipt(done.extrinsic or "", done.block_hash, done.block, is_final, is_success=True)

    def _publisher(self, name: str, arguments: Mapping[str, Any]) -> Callable[..., Submission] | None:
        """Return the method for a call that every sidecar can make."""
        if name == "SubtensorModule.serve_axon":
            address = (IPv4Address if arguments["ip_type"] == 4 else IPv6Address)(arguments["ip"])
            options = {key: arguments[key] for key in ("protocol", "version")}
            return partial(self.sidecar.publish_axon, str(address), arguments["port"], **options)
        if name == "Commitments.set_commitment":
            fields = arguments["info"]["fields"]
            if len(fields) == 1 and isinstance(fields[0], Mapping) and len(fields[0]) == 1:
                ((kind, data),) = fields[0].items()
                if kind.startswith("Raw") or kind == "BigRaw":
                    is_hex = isinstance(data, str) and data.startswith("0x")
                    return partial(self.sidecar.publish_commitment, bytes.fromhex(data[2:]) if is_hex else data)
        return None

    def neurons(self, netuid: int, substrate: SubstrateInterface) -> list[Neuron]:
        """Return the neurons of the sidecar's subnet. Raises `SignerError` if the sidecar follows another one."""
        metagraph = self.sidecar.metagraph()
        if metagraph.netuid != netuid or not follows_chain_of(shared_client(self._socket), substrate):
            raise SignerError(
                f"the sidecar signs only for subnet {metagraph.netuid} of its own chain: for others, use the wallet "
                "of the hotkey outside this pod",
                rule="subnet",
            )
        return metagraph.neurons

    def __reduce__(self) -> tuple[object, ...]:
        return PodKeypair, (self._socket,)


def public_error(error: SidecarError) -> MyceliumError:
    """Return the error that the same call raises outside a pod."""
    text, key, kind = str(error), error.idempotency_key, (error.kind or "").removeprefix("urn:mycelium:")
    if kind == "outcome-pending" or error.reason in _UNKNOWN_OUTCOMES:
        return OutcomeUnknownError(f"{text} (idempotency_key: `{key}`)", idempotency_key=key)
    if kind in _OF_SIGNER:
        rule = error.field or error.reason
        return SignerError(text, rule=rule, holder=error.holder, retry_after=error.retry_after_s)
    if kind == "idempotency-key-reused":
        return ArgumentError(text)
    if kind == "rejected-by-chain":
        chain = {"pallet": error.pallet, "name": error.reason, "docs": error.docs}
        return ExtrinsicError(text, **chain, retry_after_blocks=error.blocks)
    return ChainConnectionError(text, retry_after=error.retry_after_s) if kind == "chain-unavailable" else error
