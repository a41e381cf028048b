"""Keypairs, wallet files and signatures. The expected values come from PyPI substrate-interface 1.8.1."""

import copy
import json
import logging
import multiprocessing
import pickle
import sys
import types
from pathlib import Path
from typing import Any

import pytest
from pydantic import BaseModel, ConfigDict, ValidationError

from keypair import Keypair as ForeignKeypair
from mycelium import Keypair
from mycelium.chain import chain_utils, signatures
from mycelium.chain.chain_utils import load_coldkeypub_keypair, load_hotkey_keypair
from mycelium.chain.interface import SubstrateInterface
from mycelium.errors import ArgumentError, WalletError
from processes import ALICE, ALICE_SEED, Devchain

WALLETS = Path(__file__).parents[2] / "sidecar" / "metagraph" / "tests" / "vectors" / "wallet"
PASSWORD = "correct horse battery"  # noqa: S105
PHRASE = "legal winner thank year wave sausage worth useful legal winner thank yellow"
DEVELOPMENT = "bottom drive obey lake curtain smoke basket hold race lonely fit walk"
VECTORS = [
    (
        Keypair.create_from_uri("//Alice"),
        ALICE,
        "33a6f3093f158a7109f679410bef1a0c54168145e0cecb4df006c1c2fffb1f09"
        "925a225d97aa00682d6a59b95b18780c10d7032336e88f3442b42361f4a66011",
        "ce9c3028ac5f0d694898ac1db2396aa3af7b501eb422e1eae170bf843b92e241"
        "0389477ee0f0fa31ed7cd9e46cf42d91ecab891b822750e380f04ef07f66b78d",
    ),
    (
        Keypair.create_from_uri(f"{DEVELOPMENT}//Bob/soft"),
        "5DUkqpVPduPrtphzaV3dbheRtas5FbvYyF1fFYetpD8M3bvG",
        None,
        "66ae6c651ea6cd054be847f377dc05775e962abd58384320a71cac481a92202a"
        "d7c0216cdd5436aec1dc2139741db1f3c76c281edf3db02f08b5ae97344aa185",
    ),
    (
        Keypair.create_from_mnemonic(PHRASE),
        "5EHgWw2Af1pnoc7f1A8bfmM97W3DAYW8xr82RfhLL9oAabAe",
        "ad8a44476e667ef8eab356d1d6f09303f21ba1ac44a3f8b96210bdd603d1900b"
        "b25d15f130020fffc3261f584f84168e7a6f0009f6c3abb2f3fa460f493b0595",
        "863065a1f6b8a6bb3a804d9617396451a11a9951b8e2f8b25d456562f2a6a075"
        "bd6a488a4dfacc538e46f1288729662edd23effe7d58be4a7f5ae6158e3dcc86",
    ),
    (
        Keypair.create_from_mnemonic(PHRASE, crypto_type=0),
        "5ErKjJLUyc8TTU2vNKrj5UciogZho2MDawb6nN2KG44aU1aB",
        "6fa2796b0071cac425d8a7851038318c2c37dcebfe4bae73197ce93e75909bd2",
        "fbd7678e9810b9945eba96c7ce8a6a72b771a0d2987b1f15ea8d90a2a9608aed"
        "9fd088b5e19dd032cf04a0e6be7b61f5a9c54a313640ffd8c4b2db1631cfca0b",
    ),
]


@pytest.mark.parametrize(("keypair", "address", "private_key", "signature"), VECTORS)
def test_keys_are_those_of_other_libraries(
    keypair: Keypair, address: str, private_key: str | None, signature: str
) -> None:
    assert keypair.ss58_address == address
    assert keypair.private_key is not None
    assert private_key in (None, keypair.private_key.hex())
    public = Keypair(ss58_address=address, crypto_type=keypair.crypto_type)
    assert public.verify("hello", f"0x{signature}")
    assert public.verify(b"hello", keypair.sign("hello"))
    assert not public.verify("hallo", bytes.fromhex(signature))
    again = Keypair.create_from_private_key(keypair.private_key, crypto_type=keypair.crypto_type)
    assert again == keypair


def test_attributes_are_those_of_substrateinterface() -> None:
    keypair = Keypair.create_from_mnemonic(PHRASE)
    assert keypair.mnemonic == PHRASE
    assert keypair.seed_hex == bytes.fromhex("6fa2796b0071cac425d8a7851038318c2c37dcebfe4bae73197ce93e75909bd2")
    assert (keypair.ss58_format, keypair.crypto_type, len(keypair.public_key)) == (42, 1, 32)
    assert Keypair.create_from_seed(ALICE_SEED).ss58_address == ALICE
    other = Keypair.create_from_seed("01" * 32, ss58_format=0)
    assert other.ss58_address == "1ZGzHnrAgt3eKQvtZXgDPE9aduT4UWJH4fUL9HHdfWk6nx3"
    assert Keypair(other.ss58_address).ss58_format == 0
    two_bytes = Keypair.create_from_seed("01" * 32, ss58_format=1284)
    assert two_bytes.ss58_address == "Vdr5oTgxkHQc9LN9QnWU2TovDCC9uc1Fv37nut33saTs2Yu1N"
    assert Keypair.validate_mnemonic(Keypair.generate_mnemonic(24))
    assert not Keypair.validate_mnemonic("legal winner")


def test_ecdsa_keys_are_those_of_ethereum(chain: Devchain) -> None:
    keypair = Keypair.create_from_mnemonic(DEVELOPMENT, crypto_type=2)
    assert keypair.ss58_address == "0xf24FF3a9CF04c71Dbc94D0b566f7A27B94566cac"
    assert keypair == Keypair.create_from_uri("/m/44'/60'/0'/0/0", crypto_type=2)
    assert keypair == Keypair.create_from_private_key(keypair.private_key or b"", crypto_type=2)
    assert keypair == pickle.loads(pickle.dumps(keypair))  # noqa: S301
    public = Keypair(keypair.ss58_address, crypto_type=2)
    signature = keypair.sign("hello")
    assert signature.hex() == (
        "48e7cde95fb7df4d365ad6d1270bbb28777813c7ee276301e699112f7001d7c8"
        "162da3479f3fe15647e6c9afefb4676dbc1e457318c7853d640d0097dc17ee2000"
    )
    assert (public.verify("hello", signature), public.verify("hallo", signature)) == (True, False)
    with pytest.raises(ArgumentError, match="is an ECDSA key, which only contracts on the chain accept"):
        SubstrateInterface(chain.url).submit_call(keypair, "System", "remark", {"remark": b""})


def test_texts_and_hex_digits_are_signed_as_in_substrateinterface() -> None:
    keypair = Keypair.create_from_uri("//Alice")
    assert keypair.verify(b"\x12\x34", keypair.sign("0x1234"))
    assert keypair.verify("text", keypair.sign(b"text"))
    # Browser wallets put the data into a frame.
    assert keypair.verify("text", keypair.sign("<Bytes>text</Bytes>"))
    scale_bytes = types.SimpleNamespace(data=bytearray(b"text"))
    assert keypair.verify("text", keypair.sign(scale_bytes))  # type: ignore[arg-type]


def test_secrets_are_never_shown(caplog: pytest.LogCaptureFixture) -> None:
    keypair = Keypair.create_from_mnemonic(PHRASE)
    assert keypair.private_key is not None
    with caplog.at_level(logging.DEBUG):
        logging.getLogger().info("%s %r", keypair, keypair)
    shown = [str(keypair), repr(keypair), caplog.text]
    for wrong in (
        lambda: Keypair.create_from_mnemonic(PHRASE.replace("legal", "secretword")),
        lambda: Keypair.create_from_seed("0xSECRET"),
        lambda: Keypair.create_from_uri("secretword//Alice"),
        lambda: Keypair(private_key=keypair.private_key, ss58_address=ALICE),
        lambda: keypair.verify("text", "0xsecretword"),
    ):
        with pytest.raises(ArgumentError) as raised:
            wrong()
        shown.append(str(raised.value))
    for text in shown:
        for secret in ("secret", "SECRET", "yellow", keypair.private_key.hex()[:8]):
            assert secret not in text.replace("secret_key", ""), text


def test_keypairs_without_a_secret_cannot_sign() -> None:
    with pytest.raises(ValueError, match=f"{ALICE} has no private key"):
        Keypair(ALICE).sign("text")
    with pytest.raises(ValueError, match="pass an address or a key"):
        Keypair()
    for crypto_type in (2, 3):
        with pytest.raises(ValueError, match=f"crypto_type: `{crypto_type}` is not supported"):
            Keypair.create_from_seed(ALICE_SEED, crypto_type=crypto_type)


def sign_in_child(keypair: Keypair) -> bytes:
    return keypair.sign("hello")


def test_keypairs_are_copied_and_sent_to_other_processes() -> None:
    keypair = Keypair.create_from_mnemonic(PHRASE)
    for copied in (copy.deepcopy(keypair), pickle.loads(pickle.dumps(keypair))):  # noqa: S301
        assert (copied, copied.mnemonic, copied.seed_hex) == (keypair, PHRASE, keypair.seed_hex)
    with multiprocessing.get_context("spawn").Pool(1) as pool:
        assert keypair.verify("hello", pool.apply(sign_in_child, (keypair,)))


def test_checks_for_keypairs_of_substrateinterface_pass(monkeypatch: pytest.MonkeyPatch) -> None:
    # The class of the real library has the same name and place. Its package is not a dependency.
    class Foreign:
        ss58_address = ALICE

    module = types.ModuleType("substrateinterface.keypair")
    module.Keypair = Foreign  # type: ignore[attr-defined]
    monkeypatch.setitem(sys.modules, "substrateinterface.keypair", module)

    class Settings(BaseModel):
        model_config = ConfigDict(arbitrary_types_allowed=True)
        foreign: Foreign
        own: Keypair

    keypair = Keypair.create_from_uri("//Alice")
    assert isinstance(keypair, Foreign)
    assert isinstance(keypair, Keypair)
    settings: Any = Settings
    assert settings(foreign=keypair, own=keypair).own is keypair
    # Code for Fiber uses keypairs of that library in fields of the type `Keypair`.
    settings(foreign=Foreign(), own=Foreign())
    with pytest.raises(ValidationError):
        settings(foreign=keypair, own="text")


@pytest.fixture
def wallets(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Wallets with a hotkey of each format."""
    monkeypatch.setenv("BT_WALLET_PATH", str(tmp_path))
    hotkeys = tmp_path / "alice" / "hotkeys"
    hotkeys.mkdir(parents=True)
    for file in WALLETS.iterdir():
        (hotkeys / file.name).write_bytes(file.read_bytes())
    (hotkeys / "seed").write_text(json.dumps({"secretSeed": ALICE_SEED, "ss58Address": ALICE}))
    (tmp_path / "alice" / "coldkeypub.txt").write_text(json.dumps({"ss58Address": ALICE}))
    return tmp_path


@pytest.mark.parametrize(
    ("name", "password", "address"),
    [
        ("seed", None, ALICE),
        ("hotkey-uri.json", None, ALICE),
        ("hotkey-ed25519.json", None, "5DFJF7tY4bpbpcKPJcBTQaKuCDEPCpiz8TRjpmLeTtweqmXL"),
        ("hotkey-ansible", PASSWORD, "5DfhGyQdFobKM8NsWvEeAKk5EQQgYe9AydgJ7rMB6E1EqRzV"),
    ],
)
@pytest.mark.usefixtures("wallets")
def test_hotkey_files_of_all_kinds_are_read(name: str, password: str | None, address: str) -> None:
    keypair = load_hotkey_keypair("alice", name, password=password)
    assert keypair.ss58_address == address
    assert keypair.verify("text", keypair.sign("text"))


def test_errors_of_wallets_name_the_file_and_the_fix(wallets: Path) -> None:
    path = wallets / "alice" / "hotkeys" / "hotkey-ansible"
    with pytest.raises(
        WalletError, match="is encrypted: pass its `password`, or set the environment variable BT_PW_"
    ) as raised:
        load_hotkey_keypair("alice", path.name)
    assert raised.value.path == str(path)
    with pytest.raises(ValueError, match="wrong password"):
        load_hotkey_keypair("alice", path.name, password="wrong")  # noqa: S106
    with pytest.raises(ValueError, match=r"Failed to load keypair: .*/nobody/hotkeys/default` cannot be read"):
        load_hotkey_keypair("nobody", "default")
    with pytest.raises(ValueError, match=r"Failed to load keypair: .*/nobody/coldkeypub\.txt"):
        load_coldkeypub_keypair("nobody")
    with pytest.raises(ValueError, match=r"hotkey_name: `\.\./\.\./bob` is not a file name"):
        load_hotkey_keypair("alice", "../../bob")
    assert load_coldkeypub_keypair("alice").ss58_address == ALICE
    chain_utils.get_coldkeypub_file_path("alice").write_text(json.dumps({"ss58Address": ALICE}), encoding="utf-8-sig")
    assert load_coldkeypub_keypair("alice").ss58_address == ALICE


def test_wallets_are_in_the_home_folder(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.delenv("BT_WALLET_PATH", raising=False)
    monkeypatch.setenv("HOME", str(tmp_path))
    assert chain_utils.get_hotkey_file_path("w", "h") == tmp_path / ".bittensor/wallets/w/hotkeys/h"
    assert chain_utils.get_coldkeypub_file_path("w") == tmp_path / ".bittensor/wallets/w/coldkeypub.txt"


def test_messages_are_signed_with_keypairs_of_any_library() -> None:
    foreign = ForeignKeypair(bytes([5] * 32))
    signature = signatures.sign_message(foreign, "text")
    assert signature is not None
    assert Keypair(foreign.ss58_address, crypto_type=0).verify("text", signature)
    wallet = types.SimpleNamespace(hotkey=Keypair.create_from_uri("//Alice"))
    signature = signatures.sign_message(wallet, "text")
    assert signature is not None
    assert signatures.verify_signature("text", signature, ALICE)
    assert not signatures.verify_signature("text", signature.removeprefix("0x")[:-2], ALICE)
    assert not signatures.verify_signature("text", "not hex", ALICE)
    assert not signatures.verify_signature("text", signature, "not an address")
    assert not signatures.verify_signature(None, signature, ALICE)
    assert signatures.sign_message(wallet, None) is None
    assert signatures.get_hash(b"") == "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"


@pytest.mark.parametrize("crypto_type", [0, 1, 2])
@pytest.mark.parametrize("secret", ["", " ", "\n", "\ufeff", "/", "//", "///", "///password"])
def test_empty_secret_gives_no_key(secret: str, crypto_type: int) -> None:
    with pytest.raises(ArgumentError, match="suri: the text has neither a phrase nor a path"):
        Keypair.create_from_uri(secret, crypto_type=crypto_type)
    for create in (Keypair.create_from_mnemonic, Keypair.create_from_seed, Keypair.create_from_private_key):
        with pytest.raises(ArgumentError):
            create(secret, crypto_type=crypto_type)


def test_byte_order_mark_is_skipped() -> None:
    mark, keypair = "\ufeff", Keypair.create_from_mnemonic(PHRASE)
    assert keypair.private_key is not None
    assert Keypair.validate_mnemonic(mark + PHRASE)
    for create in (Keypair.create_from_mnemonic, Keypair.create_from_uri):
        for crypto_type in (0, 1, 2):
            assert create(mark + PHRASE, crypto_type=crypto_type) == create(PHRASE, crypto_type=crypto_type)
    assert Keypair.create_from_private_key(mark + keypair.private_key.hex()) == keypair
    for alice in (Keypair.create_from_uri(mark + "//Alice"), Keypair.create_from_seed(mark + ALICE_SEED)):
        assert alice == Keypair(mark + ALICE)


def test_uri_can_have_a_phrase_from_a_file() -> None:
    assert Keypair.create_from_uri(PHRASE + "\r\n") == Keypair.create_from_uri(PHRASE)
    assert Keypair.create_from_uri(PHRASE + "\n//1") == Keypair.create_from_uri(PHRASE + "//1")
    with pytest.raises(ArgumentError):
        Keypair.create_from_uri("\n//1")


def test_public_key_can_be_the_address() -> None:
    alice = Keypair.create_from_uri("//Alice")
    public = Keypair("0x" + alice.public_key.hex())
    assert public.ss58_address == ALICE
    assert public.verify("text", alice.sign("text"))
    assert Keypair(ss58_address="", public_key=alice.public_key, private_key="") == alice
    with pytest.raises(ArgumentError, match="ss58_address: the value has 2 bytes, expected 32"):
        Keypair("0xabcd")


def test_message_with_0x_is_signed_as_its_bytes() -> None:
    alice = Keypair.create_from_uri("//Alice")
    assert signatures.verify_signature("0xabcd", "0x" + alice.sign(b"\xab\xcd").hex(), ALICE)
    assert signatures.verify_signature("0xabcd", "0x" + alice.sign(b"0xabcd").hex(), ALICE)
    assert not signatures.verify_signature("0xabcd", "0x" + alice.sign(b"abcd").hex(), ALICE)
    for message, signed in (("0xabcd", b"\xab\xcd"), ("0x is no hex", b"0x is no hex")):
        assert alice.verify(signed, signatures.sign_message(alice, message) or "")
