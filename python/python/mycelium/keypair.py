"""Keypairs with the interface of `substrateinterface.Keypair`, and keypairs of other libraries."""

import sys
from typing import Any, Protocol, cast, runtime_checkable

from mycelium import _arguments, _native
from mycelium.constants import SS58_FORMAT
from mycelium.errors import ArgumentError

__all__ = ["ColdWallet", "Keypair", "KeypairLike", "KeypairType", "Wallet", "coldkey_of", "hotkey_of", "sign"]

_SEED_BYTES = 32

# Some editors begin a file with it, and `read_text` keeps it.
_BYTE_ORDER_MARK = "\ufeff"


class KeypairType:
    """Numbers of the signature algorithms in wallet files."""

    ED25519 = 0
    SR25519 = 1
    ECDSA = 2


# Size of a public key. ECDSA keys have an Ethereum address instead.
_PUBLIC_KEY_BYTES = {KeypairType.ED25519: 32, KeypairType.SR25519: 32, KeypairType.ECDSA: 20}


@runtime_checkable
class KeypairLike(Protocol):
    """A keypair of any library, such as `substrateinterface`, `bittensor_wallet` or `bittensor_core`."""

    @property
    def ss58_address(self) -> str:
        """Address of the account."""
        ...

    def sign(self, data: bytes, /) -> bytes:
        """Sign bytes."""
        ...


class Wallet(Protocol):
    """A wallet of the Bittensor SDK. Calls sign with its hotkey."""

    @property
    def hotkey(self) -> KeypairLike:
        """The keypair of the hotkey."""
        ...


class ColdWallet(Protocol):
    """A wallet of the Bittensor SDK. Calls for stake and registration sign with its coldkey."""

    @property
    def coldkey(self) -> KeypairLike:
        """The keypair of the coldkey."""
        ...


class _AcceptsForeign(type):
    """Makes keypairs of `substrateinterface` instances of `Keypair`, because `fiber.Keypair` is that class."""

    def __instancecheck__(cls, instance: object) -> bool:
        if super().__instancecheck__(instance):
            return True
        foreign = _substrateinterface() if cls is Keypair else None
        return foreign is not None and isinstance(instance, foreign)


def _substrateinterface() -> type | None:
    """Return the keypair class of this library, if the program has imported it."""
    return getattr(sys.modules.get("substrateinterface.keypair"), "Keypair", None)


@_arguments.checks_types
class Keypair(metaclass=_AcceptsForeign):
    """An sr25519 or ed25519 key of an account. Without a private key, it only verifies signatures.

    ECDSA keys are those of Ethereum. They sign messages for contracts, and no calls of the chain. `repr`, `str` and
    errors never contain a secret. Non-English phrases, browser wallets' JSON files and encryption are not supported.
    """

    seed_hex: bytes | str | None

    def __init__(  # noqa: PLR0913, PLR0917
        self,
        ss58_address: str | None = None,
        public_key: bytes | str | None = None,
        private_key: bytes | str | None = None,
        ss58_format: int | None = None,
        seed_hex: bytes | str | None = None,
        crypto_type: int = KeypairType.SR25519,
    ) -> None:
        """Create a keypair from an address, a public key, or a private key.

        Bytes can be hex digits, and the address can be a public key with `0x`. An empty value counts as missing.
        """
        ss58_address, public_key, private_key = (_unless_empty(key) for key in (ss58_address, public_key, private_key))
        crypto_type = _crypto_type(crypto_type)
        size = _PUBLIC_KEY_BYTES[crypto_type]
        public = None if public_key is None else _key_bytes("public_key", public_key, size)
        if ss58_address is not None:
            ss58_address = _arguments.text("ss58_address", ss58_address).removeprefix(_BYTE_ORDER_MARK)
            if crypto_type == KeypairType.ECDSA or ss58_address.startswith("0x"):
                decoded, prefix = _key_bytes("ss58_address", ss58_address, size), ss58_format
            else:
                decoded, prefix = _native.decode_address("ss58_address", ss58_address)
            if ss58_format not in (None, prefix):
                raise ArgumentError(f"ss58_address: `{ss58_address}` has format {prefix}, not {ss58_format}")
            if public not in (None, decoded):
                raise ArgumentError(f"public_key: `0x{public_key!r}` does not belong to address {ss58_address}")
            public, ss58_format = decoded, prefix
        secret = None
        if private_key is not None:
            # The public key selects one of the two notations of sr25519 keys.
            hint = public if crypto_type == KeypairType.SR25519 else None
            secret = _native.SecretKey.from_private_key(crypto_type, _bytes("private_key", private_key), hint)
            if public not in (None, secret.public_key):
                raise ArgumentError("private_key does not belong to the address or public key")
            public = secret.public_key
        if public is None:
            raise ArgumentError("ss58_address: no address and no key is given: pass an address or a key")
        self._set(secret, public, ss58_format, crypto_type)
        if seed_hex is not None:
            self.seed_hex = seed_hex

    def _set(
        self, secret: _native.SecretKey | None, public_key: bytes, ss58_format: int | None, crypto_type: int
    ) -> None:
        self._secret = secret
        self.public_key = public_key
        self.crypto_type = crypto_type
        self.ss58_format = ss58_format
        prefix = SS58_FORMAT if ss58_format is None else _arguments.integer("ss58_format", ss58_format, 16383)
        self.ss58_address: str = (
            _native.ethereum_address(public_key)
            if crypto_type == KeypairType.ECDSA
            else _native.encode_address(public_key, prefix)
        )
        self.seed_hex = None
        self.mnemonic: str | None = None
        self.derive_path: str | None = None

    @classmethod
    def _of(cls, secret: _native.SecretKey, ss58_format: int | None = SS58_FORMAT) -> "Keypair":
        keypair = cls.__new__(cls)
        keypair._set(secret, secret.public_key, ss58_format, secret.crypto_type)
        return keypair

    @classmethod
    def generate_mnemonic(cls, words: int = 12, language_code: str = "en") -> str:
        """Create a random phrase of 12, 15, 18, 21 or 24 English words."""
        _check_language(language_code)
        return _native.new_phrase(_arguments.integer("words", words, 24))

    @classmethod
    def validate_mnemonic(cls, mnemonic: str, language_code: str = "en") -> bool:
        """Whether a phrase is valid."""
        _check_language(language_code)
        try:
            _native.phrase_seed(mnemonic.removeprefix(_BYTE_ORDER_MARK))
        except ArgumentError:
            return False
        return True

    @classmethod
    def create_from_mnemonic(
        cls,
        mnemonic: str,
        ss58_format: int | None = SS58_FORMAT,
        crypto_type: int = KeypairType.SR25519,
        language_code: str = "en",
    ) -> "Keypair":
        """Create a keypair from a phrase."""
        _check_language(language_code)
        mnemonic = mnemonic.removeprefix(_BYTE_ORDER_MARK)
        if crypto_type == KeypairType.ECDSA:
            # As a URI, a text without a phrase would select the development keys.
            _native.phrase_seed(mnemonic.partition("/")[0])
            keypair = cls._of(_native.SecretKey.from_uri(crypto_type, mnemonic), ss58_format)
        else:
            keypair = cls.create_from_seed(_native.phrase_seed(mnemonic), ss58_format, crypto_type)
        keypair.mnemonic = mnemonic
        return keypair

    @classmethod
    def create_from_seed(
        cls, seed_hex: bytes | str, ss58_format: int | None = SS58_FORMAT, crypto_type: int = KeypairType.SR25519
    ) -> "Keypair":
        """Create a keypair from a seed of 32 bytes, or its hex digits."""
        seed = _key_bytes("seed_hex", seed_hex, _SEED_BYTES)
        keypair = cls._of(_native.SecretKey.from_seed(_crypto_type(crypto_type), seed), ss58_format)
        keypair.seed_hex = seed
        return keypair

    @classmethod
    def create_from_uri(
        cls,
        suri: str,
        ss58_format: int | None = SS58_FORMAT,
        crypto_type: int = KeypairType.SR25519,
        language_code: str = "en",
    ) -> "Keypair":
        """Create a keypair from `PHRASE//hard/soft`. `//Alice` is a development key that everybody knows.

        Check that the phrase is not empty before you append a path, because a path alone gives such a public key.
        The path of an ECDSA key is one such as `PHRASE/m/44'/60'/0'/0/0`.
        """
        _check_language(language_code)
        phrase, slash, path = suri.removeprefix(_BYTE_ORDER_MARK).partition("/")
        # White space in a path selects another key. A phrase of only white space must not become the development one.
        suri = (" ".join(phrase.split()) or phrase) + slash + path
        if not suri.partition("///")[0].replace("/", "").strip():
            raise ArgumentError(
                "suri: the text has neither a phrase nor a path: check the environment variable or file that it comes "
                "from, or use `//Alice` for a development key"
            )
        keypair = cls._of(_native.SecretKey.from_uri(_crypto_type(crypto_type), suri), ss58_format)
        keypair.derive_path = suri[suri.index("/") :] if "/" in suri else None
        return keypair

    @classmethod
    def create_from_private_key(
        cls,
        private_key: bytes | str,
        public_key: bytes | str | None = None,
        ss58_address: str | None = None,
        ss58_format: int | None = None,
        crypto_type: int = KeypairType.SR25519,
    ) -> "Keypair":
        """Create a keypair from a private key of 64 bytes (sr25519) or 32 bytes (ed25519, ECDSA)."""
        return cls(ss58_address, public_key, private_key, ss58_format, crypto_type=crypto_type)

    @property
    def private_key(self) -> bytes | None:
        """The private key, or `None` if there is none."""
        return None if self._secret is None else self._secret.private_key

    def sign(self, data: bytes | str) -> bytes:
        """Sign bytes, text, or hex digits with `0x`."""
        message = self._message(data)
        if self._secret is None:
            raise ArgumentError(f"keypair: {self.ss58_address} has no private key, so it cannot sign")
        return self._secret.sign(message)

    def verify(self, data: bytes | str, signature: bytes | str) -> bool:
        """Whether this account has signed the data, or the data in `<Bytes>` and `</Bytes>`, as browser wallets do."""
        signed, message = _bytes("signature", signature), self._message(data)
        return any(
            _native.verify(self.crypto_type, self.public_key, form, signed)
            for form in (message, b"<Bytes>" + message + b"</Bytes>")
        )

    @staticmethod
    def _message(data: Any) -> bytes:  # noqa: ANN401
        # A `ScaleBytes` object of `scalecodec` contains the bytes as `data`.
        data = getattr(data, "data", data) if not isinstance(data, memoryview) else data
        if isinstance(data, str):
            return _bytes("data", data) if data.startswith("0x") else data.encode()
        if isinstance(data, (bytes, bytearray, memoryview)):
            return bytes(data)
        raise ArgumentError(f"data: `{type(data).__name__}` cannot be signed: use bytes or text")

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, Keypair):
            return NotImplemented
        return (self.public_key, self.crypto_type) == (other.public_key, other.crypto_type)

    def __hash__(self) -> int:
        return hash((self.public_key, self.crypto_type))

    def __repr__(self) -> str:
        return f"<Keypair (address={self.ss58_address})>"

    def __reduce__(self) -> tuple[object, ...]:
        arguments = (None, self.public_key, self.private_key, self.ss58_format, self.seed_hex, self.crypto_type)
        return Keypair, arguments, {"mnemonic": self.mnemonic, "derive_path": self.derive_path}

    @property  # type: ignore[misc]
    def __class__(self) -> type:  # pyright: ignore[reportIncompatibleMethodOverride]
        """`isinstance` and pydantic accept this object where they expect a keypair of `substrateinterface`."""
        return _substrateinterface() or type(self)


class RequestText(str):
    """The text that a request signs. The sidecar of a pod signs such texts only as requests, never as messages."""

    __slots__ = ()


def hotkey_of(keypair: KeypairLike | Wallet) -> KeypairLike:
    """Return the keypair itself, or the hotkey of a wallet."""
    return _key_of(keypair, "hotkey")


def coldkey_of(keypair: KeypairLike | ColdWallet) -> KeypairLike:
    """Return the keypair itself, or the coldkey of a wallet."""
    return _key_of(keypair, "coldkey")


def _key_of(keypair: object, role: str) -> KeypairLike:
    found = keypair if hasattr(keypair, "sign") else getattr(keypair, role, None)
    if not (hasattr(found, "ss58_address") and callable(getattr(found, "sign", None))):
        kind = type(keypair).__name__
        raise ArgumentError(f"keypair: `{kind}` is not a keypair: use an object with `ss58_address` and `sign`")
    key = cast("KeypairLike", found)
    if getattr(key, "crypto_type", None) == KeypairType.ECDSA:
        raise ArgumentError(
            f"keypair: {key.ss58_address} is an ECDSA key, which only contracts on the chain accept: use an sr25519 "
            "or ed25519 keypair"
        )
    return key


def sign(keypair: KeypairLike, message: bytes) -> tuple[bytes, int]:
    """Sign an extrinsic with a keypair of any library. Returns the signature and the number of its algorithm."""
    signature = _bytes("signature", getattr(keypair, "sign_extrinsic", keypair.sign)(message))
    public_key, _ = _native.decode_address("keypair", keypair.ss58_address)
    for crypto_type in (KeypairType.SR25519, KeypairType.ED25519):
        if _native.verify(crypto_type, public_key, message, signature):
            return signature, crypto_type
    raise ArgumentError(
        f"keypair: the signature does not belong to {keypair.ss58_address}: use an sr25519 or ed25519 keypair with its "
        "private key"
    )


def _crypto_type(number: int) -> int:
    if number not in _PUBLIC_KEY_BYTES:
        raise ArgumentError(f"crypto_type: `{number}` is not supported: use 1 (sr25519), 0 (ed25519) or 2 (ECDSA)")
    return int(number)


def _unless_empty(key: Any) -> Any:  # noqa: ANN401
    return None if isinstance(key, (str, bytes)) and not key else key


def _check_language(code: str) -> None:
    if code != "en":
        raise ArgumentError(f"language_code: `{code}` is not supported: use English words (`en`)")


def _bytes(name: str, value: bytes | str) -> bytes:
    """Convert hex digits. The error does not contain the value, which may be secret."""
    try:
        if isinstance(value, str):
            return bytes.fromhex(value.removeprefix(_BYTE_ORDER_MARK).removeprefix("0x"))
        return bytes(memoryview(value))
    except (TypeError, ValueError):
        raise ArgumentError(f"{name}: the value is not valid: use bytes, or hex digits with 0x") from None


def _key_bytes(name: str, value: bytes | str, size: int) -> bytes:
    key = _bytes(name, value)
    if len(key) != size:
        raise ArgumentError(f"{name}: the value has {len(key)} bytes, expected {size}")
    return key
