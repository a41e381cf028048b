"""Commitments of every kind that a hotkey can publish."""

import os
import random
from collections.abc import Iterator

import pytest

import snippets
from mycelium import Keypair, connection
from mycelium.chain import commitments
from mycelium.chain.interface import SubstrateInterface, get_substrate
from mycelium.chain.models import CommitmentDataField
from mycelium.chain.models import CommitmentDataFieldType as Kind
from mycelium.errors import ArgumentError
from mycelium_devchain import Devchain
from processes import BOB

HOTKEY = Keypair.create_from_uri("//Bob")
HASHES = [Kind.BLAKE_TWO_256, Kind.SHA_256, Kind.KECCAK_256, Kind.SHA_THREE_256]


@pytest.fixture
def substrate(devchain: Devchain) -> SubstrateInterface:
    return get_substrate(None, devchain.url)


def read(substrate: SubstrateInterface) -> list[CommitmentDataField]:
    found = commitments.query_commitment(substrate, 1, BOB)
    assert found is not None
    return found.fields


def all_variants(draw: random.Random) -> Iterator[CommitmentDataField]:
    """Yield each variant of the chain that a hotkey can write, with random bytes. Each short length is a variant."""
    yield from [None, (Kind.RESET_BONDS_FLAG, b"")]
    yield from ((Kind.RAW, draw.randbytes(size)) for size in [*range(130), draw.randrange(130, 512), 512])
    yield from ((kind, draw.randbytes(32)) for kind in HASHES)
    for size, reveal_round in ((0, 2**64 - 1), (draw.randrange(1024), draw.randrange(10**9, 2**64)), (1024, 10**9)):
        yield Kind.TIMELOCK_ENCRYPTED, draw.randbytes(size) + reveal_round.to_bytes(8, "little")
    # Bytes that look like the notations of bytes and of large numbers.
    yield from ((Kind.RAW, data) for data in (b"0x12", b'"' + b"1" * 20 + b'"'))


def test_every_variant_is_written_and_read() -> None:
    draw = random.Random(int(os.environ.get("TEST_SEED", "0")))  # noqa: S311
    rest = list(all_variants(draw))
    draw.shuffle(rest)
    # The chain limits the bytes of a hotkey in each epoch.
    with Devchain(hyperparameters={"tempo": 1}) as chain:
        substrate = get_substrate(None, chain.url)
        while rest:
            fields, rest = rest[:3], rest[3:]
            chain.make_blocks(2)
            assert commitments.set_commitment(substrate, HOTKEY, 1, fields, wait_for_inclusion=True)
            assert read(substrate) == fields
            raw, first = commitments.get_raw_commitment(substrate, 1, BOB), fields[0]
            assert (raw and raw.data) == (first[1] if first and first[0] is Kind.RAW else None)


@pytest.mark.parametrize(
    ("stored", "expected"),
    [
        ([], []),
        (["None"], [None]),
        (["ResetBondsFlag"], [(Kind.RESET_BONDS_FLAG, b"")]),
        ([{"Sha256": bytes(32)}], [(Kind.SHA_256, bytes(32))]),
        (
            [{"TimelockEncrypted": {"encrypted": b"secret", "reveal_round": 2**32}}],
            [(Kind.TIMELOCK_ENCRYPTED, b"secret\0\0\0\0\1\0\0\0")],
        ),
    ],
)
def test_commitment_without_bytes_is_no_error(
    substrate: SubstrateInterface, stored: list[object], expected: list[CommitmentDataField]
) -> None:
    substrate.submit_call(HOTKEY, "Commitments", "set_commitment", {"netuid": 1, "info": {"fields": stored}})
    assert commitments.get_raw_commitment(substrate, 1, BOB) is None
    assert read(substrate) == expected


@pytest.mark.parametrize(
    ("stored", "expected"),
    [
        # Only a runtime writes these.
        (
            {"TimelockRevealFailed": {"encrypted": "0x01", "reveal_round": 2}},
            (Kind.TIMELOCK_REVEAL_FAILED, b"\1\2\0\0\0\0\0\0\0"),
        ),
        ({"Future": [1]}, (Kind.UNKNOWN, b'{"Future": [1]}')),
        ("Future", (Kind.UNKNOWN, b'"Future"')),
        # The notations of other libraries.
        ({"None": ()}, None),
        ({"Raw0": ((),)}, (Kind.RAW, b"")),
        ({"Raw1": ((7,),)}, (Kind.RAW, b"\7")),
        ({"Raw2": "hi"}, (Kind.RAW, b"hi")),
        ({"BigRaw": (((1, 2),),)}, (Kind.RAW, b"\1\2")),
    ],
)
def test_other_fields_are_read(stored: dict[str, object] | str, expected: CommitmentDataField) -> None:
    assert commitments._deserialize_commitment_field(stored) == expected


def test_text_is_published(substrate: SubstrateInterface) -> None:
    assert commitments.publish_raw_commitment(substrate, HOTKEY, 1, "modèle")
    assert read(substrate) == [(Kind.RAW, "modèle".encode())]
    assert commitments.set_commitment(substrate, HOTKEY, 1, [[Kind.SHA_256, "0x" + "ab" * 32]], True)  # type: ignore[list-item]
    assert read(substrate) == [(Kind.SHA_256, b"\xab" * 32)]


def test_failure_in_the_block_returns_false(substrate: SubstrateInterface, caplog: pytest.LogCaptureFixture) -> None:
    fields = [(Kind.RAW, bytes(512))] * 3
    results = [commitments.set_commitment(substrate, HOTKEY, 1, fields, wait_for_inclusion=True) for _ in range(3)]
    assert results == [True, True, False]
    assert "SpaceLimitExceeded" in caplog.text


@pytest.mark.parametrize("block_time", ["instant", "250ms"])
def test_exceeded_quota_returns_false_without_options(block_time: str, caplog: pytest.LogCaptureFixture) -> None:
    with Devchain(block_time=block_time) as chain:
        substrate = get_substrate(None, chain.url)
        fields = [(Kind.RAW, bytes(512))] * 3
        assert [commitments.set_commitment(substrate, HOTKEY, 1, fields) for _ in range(3)] == [True, True, False]
        assert "SpaceLimitExceeded" in caplog.text
        chain.make_blocks(361)
        assert commitments.set_commitment(substrate, HOTKEY, 1, [(Kind.RAW, b"next epoch")])
        assert read(substrate) == [(Kind.RAW, b"next epoch")]


def test_commitment_within_the_quota_does_not_wait_for_a_block() -> None:
    with Devchain(block_time="600s") as chain:
        assert commitments.set_commitment(get_substrate(None, chain.url), HOTKEY, 1, [(Kind.RAW, b"model")])
        assert chain.block == 0


def test_commitment_on_a_subnet_that_charges_for_them_returns_false(
    substrate: SubstrateInterface, caplog: pytest.LogCaptureFixture
) -> None:
    alice, price = Keypair.create_from_uri("//Alice"), {"netuid": 1, "mecid": 0, "channel": 0, "enabled": True}
    call = substrate.compose_call("AdminUtils", "sudo_set_commit_burn_enabled", price)
    substrate.submit_call(alice, "Sudo", "sudo", {"call": call})
    assert not commitments.set_commitment(substrate, HOTKEY, 1, [(Kind.RAW, b"model")])
    assert "FreeCommitmentDisabled" in caplog.text


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ([None] * 4, "4 fields are too many: use at most 3"),
        ([(Kind.RAW, bytes(513))], "513 bytes are too long for `Raw`: use 0 to 512 bytes"),
        ([(Kind.SHA_256, b"x")], "1 bytes are too short for `Sha256`: use 32 bytes"),
        ([(Kind.TIMELOCK_ENCRYPTED, bytes(1033))], "use 8 to 1032 bytes"),
        ([(Kind.TIMELOCK_REVEAL_FAILED, bytes(9))], "`TimelockRevealFailed` can only be read"),
        ([(Kind.RAW, 5)], "`int` is not bytes"),
    ],
)
def test_wrong_field_is_named(substrate: SubstrateInterface, fields: list[CommitmentDataField], message: str) -> None:
    with pytest.raises(ArgumentError, match=f"fields: .*{message}"):
        commitments.set_commitment(substrate, HOTKEY, 1, fields)


def test_examples_of_the_guide(devchain: Devchain) -> None:
    own = connection.get_substrate(None, devchain.url)
    results, commitment = snippets.blocks(snippets.CHAIN_DATA)
    exec(results + commitment, {"substrate": own, "keypair": HOTKEY})  # noqa: S102
