"""Connections to a chain."""

import hashlib
import inspect
import itertools
import json
import re
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timezone
from functools import lru_cache
from importlib import import_module
from types import TracebackType
from typing import Any, Protocol
from weakref import WeakValueDictionary

from mycelium import _arguments, constants
from mycelium._native import ChainClient, endpoint_url
from mycelium._pod import in_pod, shown_address
from mycelium._turns import turn_of_call
from mycelium.connection import _nested_json
from mycelium.connection._following import read_each
from mycelium.connection.receipts import ExtrinsicReceipt
from mycelium.connection.results import ChainValue, QueryMapResult, StorageKey, as_builtin, storage_value
from mycelium.errors import ArgumentError, ChainError, ExtrinsicError
from mycelium.keypair import KeypairLike, Wallet, hotkey_of, sign

__all__ = [
    "TIMEOUT",
    "Block",
    "Call",
    "ChainValue",
    "ExtrinsicReceipt",
    "HasUrl",
    "QueryMapResult",
    "SignedExtrinsic",
    "StorageKey",
    "SubstrateInterface",
    "get_block_time",
    "get_substrate",
]

# Default lifetime of an extrinsic: 13 minutes on the public chain.
_ERA_BLOCKS = 64

# Seconds. A distant public endpoint needs a few seconds for the first call, which reads the runtime's metadata.
TIMEOUT = 20.0

_LARGE_NUMBER = re.compile(r'"(-?\d{19,39})"')

# Options of other libraries' constructors. This class does not need them.
_OPTIONS_WITHOUT_EFFECT = {
    *["ss58_format", "type_registry", "type_registry_preset", "use_remote_preset", "cache_region", "runtime_config"],
    *["ws_options", "auto_discover", "auto_reconnect", "config", "chain_name", "max_retries", "retry_timeout", "_mock"],
}


@dataclass(frozen=True)
class Call:
    """A call with its arguments. It can be an argument of another call, such as `Proxy.proxy`."""

    call_module: str
    call_function: str
    call_args: dict[str, Any]
    data: bytes = field(repr=False)
    """The call in the format of the chain."""


@dataclass(frozen=True)
class SignedExtrinsic:
    """A call with a signature."""

    call: Call
    data: bytes = field(repr=False)
    """The extrinsic in the format of the chain."""
    extrinsic_hash: str


@dataclass(frozen=True)
class Block:
    """A block, as an item of `follow_blocks`."""

    number: int
    hash: str


class HasUrl(Protocol):
    """A connection of any library. Only its address is used."""

    @property
    def url(self) -> str:
        """WebSocket address of the endpoint."""
        ...


class _SharedClient:
    """Holds a native client, which cannot be in a `WeakValueDictionary`."""

    def __init__(self, urls: tuple[str, ...], timeout: float) -> None:
        self.native = ChainClient(list(urls), timeout)


# Open connections of the process. An entry disappears with the last object that uses it.
_shared_clients: WeakValueDictionary[tuple[tuple[str, ...], float], _SharedClient] = WeakValueDictionary()


@_arguments.checks_types
class SubstrateInterface:
    """Connection to a chain.

    All objects with the same address and options share one socket. Threads can share an object, a forked process can
    continue to use it, and it can be copied and pickled. Every call has a time limit. After a lost connection or
    `close`, the next call reconnects.
    """

    ss58_format = constants.SS58_FORMAT

    def __init__(
        self,
        url: str,
        *,
        connect: bool = True,
        timeout: float = TIMEOUT,
        fallback_urls: Iterable[str] = (),
        **options: Any,  # noqa: ANN401
    ) -> None:
        """Connect to `url`: an address with `ws://` or `wss://`, or the name `finney`, `test` or `local`.

        With `connect=False`, the first call connects.

        `timeout` is the time limit of a call in seconds. A call tries again until then. If an endpoint fails, limits
        the rate or has no new blocks, the next one of `fallback_urls` is used. Options of `substrateinterface` are
        accepted and have no effect. If the node's latest block is more than five minutes old, reads log a warning and
        return the stale data, and no weights are signed.

        Raises `ArgumentError` for an invalid address and `ChainConnectionError` if no endpoint works.
        """
        unknown = options.keys() - _OPTIONS_WITHOUT_EFFECT
        if unknown:
            raise ArgumentError(f"{min(unknown)}: SubstrateInterface has no such option")
        if isinstance(fallback_urls, str) or not isinstance(fallback_urls, Iterable):
            raise ArgumentError(f"fallback_urls: `{fallback_urls}` is not a list: use a list of addresses")
        self._urls = tuple(endpoint_url(_arguments.text("url", address)) for address in (url, *fallback_urls))
        self._timeout = _arguments.seconds("timeout", timeout)
        self._shared: _SharedClient | None = self._share()
        self._request_ids = itertools.count(1)
        if connect:
            self._client.connect(_load_models)

    def _share(self) -> _SharedClient:
        key = (self._urls, self._timeout)
        return _shared_clients.get(key) or _shared_clients.setdefault(key, _SharedClient(*key))

    @property
    def _client(self) -> ChainClient:
        shared = self._shared
        if shared is None:
            shared = self._shared = self._share()
        return shared.native

    def __reduce__(self) -> tuple[object, ...]:
        return _reopen, (type(self), self._urls, self._timeout)

    @property
    def url(self) -> str:
        """Address of the first endpoint."""
        return self._urls[0]

    @property
    def genesis_hash(self) -> str:
        """Hash of block 0, which identifies the chain."""
        return self._client.genesis_hash()

    def get_block_number(self, block_hash: str | None = None) -> int:
        """Number of a block, or of the best block if `block_hash` is `None`."""
        if block_hash is None:
            return self._client.head(finalized=False)[0]
        return self._client.block_number(block_hash)

    def get_block_hash(self, block_id: int | None = None) -> str:
        """Hash of a block, or of the best block if `block_id` is `None`."""
        if block_id is None:
            return self.get_chain_head()
        return self._client.block_hash(_arguments.integer("block_id", block_id, 0xFFFF_FFFF))

    def get_chain_head(self) -> str:
        """Hash of the best block."""
        return self._client.head(finalized=False)[1]

    def get_chain_finalised_head(self) -> str:
        """Hash of the last final block."""
        return self._client.head(finalized=True)[1]

    def get_block_header(
        self,
        block_hash: str | None = None,
        block_number: int | None = None,
        ignore_decoding_errors: bool = False,  # noqa: ARG002
        *,
        finalized_only: bool = False,
    ) -> dict[str, Any]:
        """Return `{"header": ...}` of a block, or of the best block, or of the last final one."""
        if finalized_only and (block_hash or block_number is not None):
            raise ArgumentError("finalized_only: `True` selects the last final block: leave out its hash and number")
        if not block_hash:
            block_hash = self.get_chain_finalised_head() if finalized_only else self.get_block_hash(block_number)
        header = self._of_block("chain_getHeader", block_hash)
        return {"header": header | {"number": int(header["number"], 16), "hash": block_hash}}

    def _of_block(self, method: str, block_hash: str) -> Any:  # noqa: ANN401
        found = self.rpc_request(method, [block_hash])["result"]
        if found is None:
            raise ChainError(f"the chain has no block {block_hash}: check the hash")
        return found

    def get_parent_block_hash(self, block_hash: str) -> str:
        """Hash of the block before this one. For block 0, this is its own hash."""
        header = self.get_block_header(block_hash)["header"]
        return str(header["parentHash"]) if header["number"] else block_hash

    def get_block_runtime_info(self, block_hash: str) -> dict[str, Any]:
        """Return the version of a block's runtime, with `specName` and `specVersion`."""
        return dict(self._of_block("state_getRuntimeVersion", block_hash))

    def get_block(
        self,
        block_hash: str | None = None,
        block_number: int | None = None,
        ignore_decoding_errors: bool = False,  # noqa: ARG002
        *,
        finalized_only: bool = False,
    ) -> dict[str, Any]:
        """Return header and extrinsics of a block, or of the best block, or of the last final one.

        Extrinsics in a format that this version does not know are left out.
        """
        block = self.get_block_header(block_hash, block_number, finalized_only=finalized_only)
        return block | {"extrinsics": self.get_extrinsics(block["header"]["hash"])}

    def get_extrinsics(self, block_hash: str | None = None, block_number: int | None = None) -> list[ChainValue]:
        """Return the extrinsics of a block, with the hash, the sender and the call."""
        block_hash = block_hash or self.get_block_hash(block_number)
        extrinsics = _from_json(self._client.block(block_hash))["value"]
        hashes = self._extrinsic_hashes(block_hash)
        return [
            as_builtin(
                {
                    "extrinsic_idx": extrinsic["index"],
                    "extrinsic_hash": hashes[extrinsic["index"]],
                    "address": extrinsic["signer"],
                    "call": {
                        "call_module": extrinsic["pallet"],
                        "call_function": extrinsic["name"],
                        "call_args": extrinsic["arguments"],
                    },
                }
            )
            for extrinsic in extrinsics
        ]

    def _extrinsic_hashes(self, block_hash: str) -> list[str]:
        encoded = self._of_block("chain_getBlock", block_hash)["block"]["extrinsics"]
        return ["0x" + hashlib.blake2b(bytes.fromhex(data[2:]), digest_size=32).hexdigest() for data in encoded]

    def get_events(self, block_hash: str | None = None) -> list[ChainValue]:
        """Return the events of a block. `extrinsic_idx` is the extrinsic that caused the event, if there is one."""
        block_hash = block_hash or self.get_chain_head()
        events = _from_json(self._client.events(block_hash))
        # Only the stored records have phase and topics.
        records = self._query("System", "Events", None, block_hash)
        return [
            as_builtin(
                {
                    "phase": record["phase"] if event["extrinsic"] is None else "ApplyExtrinsic",
                    "event_index": event["index"],
                    "extrinsic_idx": event["extrinsic"],
                    "module_id": event["pallet"],
                    "event_id": event["name"],
                    "attributes": event["fields"],
                    "event": {"module_id": event["pallet"], "event_id": event["name"], "attributes": event["fields"]},
                    "topics": record["topics"],
                }
            )
            for event, record in zip(events, records, strict=True)
        ]

    def follow_blocks(self, finalized: bool = True) -> Iterator[Block]:
        """Iterate over new blocks. The first one is the current block.

        The iterator outlives outages, also at its start: it logs a warning and tries again. Final blocks come without
        gaps and in order. With `finalized=False`, the iterator returns each new best block, and a reorganisation can
        replace blocks that it has returned.
        """
        for head in iter(self._client.heads(bool(finalized)).next, None):
            yield Block(*head)

    def follow_value(
        self, module: str, storage_function: str, params: Sequence[Any] | None = None
    ) -> Iterator[tuple[int, ChainValue]]:
        """Iterate over block number and value: the value now, and after each change in a final block.

        The iterator outlives outages as `follow_blocks` does. It skips blocks whose state the node has discarded.
        """
        last: ChainValue | None = None
        for block, value in read_each(
            self.follow_blocks(), lambda at: self._query(module, storage_function, params, at)
        ):
            if last is None or value.value != last.value:
                last = value
                yield block.number, value

    def subscribe_block_headers(self, subscription_handler: Callable[..., Any], finalized_only: bool = False) -> Any:  # noqa: ANN401
        """Call `handler(header)` or `handler(header, update_nr, subscription_id)` for each block.

        The first value that the handler returns ends the subscription, and is the result.
        """
        try:
            inspect.signature(subscription_handler).bind(None, 0, "")
            takes_three = True
        except (TypeError, ValueError):
            takes_three = False
        for number, (_, header) in enumerate(read_each(self.follow_blocks(finalized_only), self.get_block_header)):
            result = subscription_handler(header, number, "") if takes_three else subscription_handler(header)
            if result is not None:
                return result
        return None

    def query(
        self, module: str, storage_function: str, params: Sequence[Any] | None = None, block_hash: str | None = None
    ) -> ChainValue:
        """Read a storage value at a block, or at the best block. `params` are its keys.

        The result is never `None`: the `value` of a missing entry is.
        """
        return self._query(module, storage_function, params, block_hash)

    def _query(
        self, module: str, storage_function: str, params: Sequence[Any] | None = None, block_hash: str | None = None
    ) -> ChainValue:
        """Use this within the package, because `query` can return `None` in the subclass for Fiber."""
        return storage_value(self._values([(module, storage_function, params or ())], block_hash)[0])

    def query_multiple(
        self, params: Sequence[Any], storage_function: str, module: str, block_hash: str | None = None
    ) -> dict[Any, ChainValue]:
        """Read the values of a map with one key, for each of the keys in `params`, with one request."""
        keys = list(params)
        values = self._values([(module, storage_function, [key]) for key in keys], block_hash)
        return dict(zip(keys, map(as_builtin, values), strict=True))

    def create_storage_key(
        self,
        pallet: str,
        storage_function: str,
        params: Sequence[Any] | None = None,
        block_hash: str | None = None,  # noqa: ARG002
    ) -> StorageKey:
        """Name a storage value for `query_multi`."""
        return StorageKey(pallet, storage_function, tuple(params or ()))

    def query_multi(
        self, storage_keys: Iterable[StorageKey], block_hash: str | None = None
    ) -> list[tuple[StorageKey, ChainValue]]:
        """Read many storage values of one block with one request."""
        keys = list(storage_keys)
        values = self._values([(key.pallet, key.storage_function, key.params) for key in keys], block_hash)
        return list(zip(keys, map(as_builtin, values), strict=True))

    def _values(self, entries: list[tuple[str, str, Sequence[Any]]], block_hash: str | None) -> list[Any]:
        text = _to_json([(pallet, entry, list(keys)) for pallet, entry, keys in entries], "params")
        return list(_from_json(self._client.storage(text, block_hash)))

    def query_map(  # noqa: PLR0913, PLR0917
        self,
        module: str,
        storage_function: str,
        params: Sequence[Any] | None = None,
        block_hash: str | None = None,
        max_results: int | None = None,
        start_key: str | None = None,
        **_paging: Any,  # noqa: ANN401
    ) -> QueryMapResult:
        """Read keys and values of a map. With `params`, only the entries with these first keys are read.

        The keys in the result do not repeat `params`. Several other keys are a tuple. `start_key` is the `last_key` of
        an earlier result. Other options for pages have no effect.
        """
        query = StorageKey(module, storage_function, tuple(params or ()))
        text = self._client.storage_entries(module, storage_function, _to_json(query.params, "params"), block_hash)
        return QueryMapResult(_from_json(text), query, block_hash, max_results, start_key)

    def runtime_call(
        self,
        api: str,
        method: str,
        params: Sequence[Any] | Mapping[str, Any] | None = None,
        block_hash: str | None = None,
    ) -> ChainValue:
        """Call a runtime API, such as `("SubnetInfoRuntimeApi", "get_dynamic_info", [1])`."""
        arguments = list(params.values()) if isinstance(params, Mapping) else list(params or ())
        return ChainValue(_from_json(self._client.runtime_call(api, method, _to_json(arguments, "params"), block_hash)))

    def get_constant(self, module_name: str, constant_name: str, block_hash: str | None = None) -> ChainValue:
        """Read a constant of a module."""
        return ChainValue(_from_json(self._client.constant(module_name, constant_name, block_hash)))

    def get_account_nonce(self, account_address: str) -> int:
        """Return the number of an account's extrinsics in all blocks."""
        return int(self._query("System", "Account", [account_address])["nonce"])

    def get_account_next_index(self, account_address: str) -> int:
        """Return the number of an account's next extrinsic, after those that wait in the node's pool."""
        return int(self.rpc_request("system_accountNextIndex", [account_address])["result"])

    def compose_call(
        self,
        call_module: str,
        call_function: str,
        call_params: Mapping[str, Any] | None = None,
        block_hash: str | None = None,
    ) -> Call:
        """Prepare a call, such as `("Balances", "transfer_keep_alive", {"dest": address, "value": 1})`.

        The runtime of the chain checks names and types of the arguments. Raises `ArgumentError` for a wrong argument.
        """
        if not isinstance(call_params, (Mapping, type(None))):
            kind = type(call_params).__name__
            raise ArgumentError(f"call_params: `{kind}` is not a dict: use the names of the arguments as keys")
        arguments = dict(call_params or {})
        data = self._client.encode_call(call_module, call_function, _to_json(arguments, "call_params"), block_hash)
        return Call(call_module, call_function, arguments, data)

    def create_signed_extrinsic(
        self,
        call: Call,
        keypair: KeypairLike | Wallet,
        era: Mapping[str, int] | None = None,
        nonce: int | None = None,
        tip: int = 0,
    ) -> SignedExtrinsic:
        """Sign a call. `era={"period": n}` limits it to the next n blocks; the default is 64.

        Without a nonce, the extrinsic follows all others of the account, including those that wait in the node's pool.
        The chain ignores tips, so they are not supported.
        """
        if tip:
            raise ArgumentError(f"tip: `{tip}` is not supported, because the chain ignores tips: leave it out")
        if not isinstance(call, Call):
            raise ArgumentError(f"call: `{type(call).__name__}` is not a call: use the result of `compose_call`")
        hotkey = hotkey_of(keypair)
        nonce = None if nonce is None else _arguments.integer("nonce", nonce, 0xFFFF_FFFF)
        period = _arguments.integer("era", (era or {}).get("period", _ERA_BLOCKS), 4096, 1)
        unsigned = self._client.prepare(call.data, hotkey.ss58_address, period, nonce)
        return SignedExtrinsic(call, *unsigned.sign(*sign(hotkey, unsigned.payload)))

    def submit_extrinsic(
        self, extrinsic: SignedExtrinsic, wait_for_inclusion: bool = False, wait_for_finalization: bool = False
    ) -> ExtrinsicReceipt:
        """Send an extrinsic once, and wait for its block if requested.

        Raises `ExtrinsicError` if the node rejects it, and `OutcomeUnknownError` if the connection is lost after the
        node may have accepted it. The same extrinsic can be sent again, because the chain never includes it twice.
        """
        if not isinstance(extrinsic, SignedExtrinsic):
            kind = type(extrinsic).__name__
            raise ArgumentError(f"extrinsic: `{kind}` is not signed: use the result of `create_signed_extrinsic`")
        done = self._client.submit(extrinsic.data, bool(wait_for_inclusion), bool(wait_for_finalization))
        if done is None:
            return ExtrinsicReceipt(extrinsic.extrinsic_hash)._on(self)
        error = done["error"]
        kind = "System" if error and error[0] == "System" else "Module"
        message = {"type": kind, "name": error[1], "docs": [error[2]]} if error else None
        return ExtrinsicReceipt(
            extrinsic.extrinsic_hash,
            done["block_hash"],
            done["block_number"],
            done["finalized"],
            error is None,
            message,
            done["events"],
            error[0] if error else None,
        )._on(self)

    def submit_call(  # noqa: PLR0913
        self,
        keypair: KeypairLike | Wallet,
        call_module: str,
        call_function: str,
        call_params: Mapping[str, Any] | None = None,
        *,
        wait_for_inclusion: bool = False,
        wait_for_finalization: bool = True,
    ) -> ExtrinsicReceipt:
        """Prepare, sign and send a call. Raises `ExtrinsicError` if the node or the chain rejects it.

        The calls of one key take turns. An axon or Prometheus endpoint that the chain already has is not submitted. In
        a pod without a key, the sidecar submits the calls that it allows. Other calls raise `SignerError`.

        A call waits for its turn for `timeout` plus 64 blocks, and then proceeds anyway. If blocks or finality stall,
        it raises `OutcomeUnknownError` after `timeout` plus five block times.
        """
        submit_in_pod = getattr(hotkey_of(keypair), "submit_call", None)
        if submit_in_pod is not None:
            wait = "finalization" if wait_for_finalization else "inclusion" if wait_for_inclusion else "none"
            return submit_in_pod(self, f"{call_module}.{call_function}", call_params or {}, wait)._on(self)  # type: ignore[no-any-return]
        call = self.compose_call(call_module, call_function, call_params)
        with turn_of_call(self, hotkey_of(keypair).ss58_address, call) as published_in:
            if published_in is not None:
                return ExtrinsicReceipt("", block_number=published_in, is_success=True)._on(self)
            extrinsic = self.create_signed_extrinsic(call, keypair)
            receipt = self.submit_extrinsic(extrinsic, wait_for_inclusion, wait_for_finalization)
        if receipt.error_message is not None:
            pallet, name, (docs,) = receipt.error_pallet, receipt.error_message["name"], receipt.error_message["docs"]
            text = f"{call_module}.{call_function} failed in block {receipt.block_number}: {pallet}.{name} ({docs})"
            raise ExtrinsicError(text, pallet=pallet, name=name, docs=docs)
        return receipt

    def rpc_request(self, method: str, params: Sequence[Any] | None = None) -> dict[str, Any]:
        """Send a JSON-RPC request. The field `result` of the returned object contains the node's result."""
        result = _from_json(self._client.rpc(method, _to_json(list(params or ()), "params")))
        return {"jsonrpc": "2.0", "result": result, "id": next(self._request_ids)}

    def close(self) -> None:
        """Close the connection, unless another object uses it."""
        self._shared = None

    def __enter__(self) -> "SubstrateInterface":
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def __repr__(self) -> str:
        return f"SubstrateInterface({shown_address(self.url)!r})"


def _load_models() -> None:
    """Load the type of nodes for programs that read them. Its library needs as much time as a fast connection."""
    if "mycelium.chain.fetch_nodes" in sys.modules:
        import_module("mycelium.chain.models")


def _reopen(kind: type[SubstrateInterface], urls: tuple[str, ...], timeout: float) -> SubstrateInterface:
    return kind(urls[0], fallback_urls=urls[1:], timeout=timeout, connect=False)


def _from_json(text: str) -> Any:  # noqa: ANN401
    """Decode a value of the chain. JSON text has quotes around numbers above 2^64."""
    return _nested_json.loads(_LARGE_NUMBER.sub(r"\1", text))


def _to_json(value: object, argument: str) -> str:
    try:
        text = json.dumps(value, default=_to_argument, allow_nan=False)
    except (TypeError, ValueError) as error:
        raise ArgumentError(f"{argument}: {error}: use numbers, text, bytes, lists or dicts") from None
    # Without quotes, a number above 2^64 would be read as a float.
    return json.dumps(json.loads(text, parse_int=_quote_if_large))


def _quote_if_large(digits: str) -> int | str:
    number = int(digits)
    return number if -(2**63) <= number < 2**64 else digits


def _to_argument(value: object) -> object:
    """Convert arguments that JSON does not have."""
    if isinstance(value, (bytes, bytearray)):
        return "0x" + value.hex()
    if isinstance(value, ChainValue):
        return value.value
    if isinstance(value, Call):
        return {value.call_module: {value.call_function: value.call_args}}
    to_list = getattr(value, "tolist", None)
    if to_list is not None:
        # Numbers and arrays of numpy.
        return to_list()
    raise TypeError(f"`{value!r}` cannot be an argument")


def get_substrate(
    subtensor_network: str | None = constants.FINNEY_NETWORK,
    subtensor_address: str | None = None,
    *,
    timeout: float = TIMEOUT,
    fallback_addresses: Iterable[str] = (),
) -> SubstrateInterface:
    """Connect to a network by name (`finney`, `test`, `local`) or by address. The address has priority.

    `timeout` is the time limit of each call in seconds. If the endpoint fails, the next one of `fallback_addresses` is
    used. In a pod, the first call that needs the chain connects, because the sidecar handles the other calls.
    """
    endpoint = _get_chain_endpoint(subtensor_network, subtensor_address)
    return SubstrateInterface(endpoint, connect=not in_pod(), timeout=timeout, fallback_urls=fallback_addresses)


def _get_chain_endpoint(subtensor_network: str | None, subtensor_address: str | None) -> str:
    if subtensor_network is None and subtensor_address is None:
        raise ArgumentError("subtensor_network and subtensor_address cannot both be None")
    if subtensor_address is not None:
        return subtensor_address
    endpoint = endpoint_url(str(subtensor_network))
    if "://" not in endpoint:
        known = ", ".join(constants.SUBTENSOR_NETWORK_TO_SUBTENSOR_ADDRESS)
        raise ArgumentError(f"Unrecognized chain network: {subtensor_network}: use {known}, or an address")
    return endpoint


def own_connection(substrate: HasUrl) -> SubstrateInterface:
    """Return the connection itself, or a shared connection to the address of another library's object."""
    if not hasattr(substrate, "url"):
        kind = type(substrate).__name__
        raise ArgumentError(f"substrate: `{kind}` is not a connection: use the result of `get_substrate`")
    return substrate if isinstance(substrate, SubstrateInterface) else _shared_connection(substrate.url)


@lru_cache(maxsize=16)
def _shared_connection(url: str) -> SubstrateInterface:
    return SubstrateInterface(url, connect=False)


def get_block_time(substrate: HasUrl, block: int | None = None) -> datetime:
    """Return the time at which a block was created, or that of the best block."""
    own = own_connection(substrate)
    block_hash = own.get_block_hash(_arguments.block(block))
    return datetime.fromtimestamp(int(own._query("Timestamp", "Now", None, block_hash)) / 1000, timezone.utc)
