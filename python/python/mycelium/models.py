"""Data of a subnet and of the sidecar, as pydantic models.

Amounts are in TAO or alpha. Scores are from 0 to 1. Unknown fields in a response are ignored, so that the package also
works with a newer sidecar.
"""

from base64 import b64decode, b64encode
from collections.abc import Sequence
from functools import cached_property
from hashlib import sha256
from typing import Annotated

from pydantic import BaseModel, BeforeValidator, ConfigDict, PlainSerializer, model_validator

from mycelium import _native
from mycelium._conversions import MatrixConversions, NeuronTable
from mycelium.keypair import KeypairType

__all__ = [
    "Access",
    "Author",
    "Axon",
    "Balance",
    "ChainStatus",
    "CommitStatus",
    "Commitment",
    "CommitmentField",
    "Commitments",
    "Consensus",
    "Election",
    "ElectionWeight",
    "Event",
    "GroupStatus",
    "Hyperparameters",
    "Identities",
    "KeyAuthor",
    "MatrixRow",
    "MatrixValue",
    "MechanismStatus",
    "Metagraph",
    "Neuron",
    "NewBlock",
    "RankedMember",
    "RawMatrix",
    "RegisteredNode",
    "RegistryChange",
    "RegistryEntry",
    "RegistrySnapshot",
    "RegistryStatus",
    "RevealedCommitment",
    "RevealedCommitments",
    "SenderVerification",
    "Signature",
    "Signer",
    "SignerStatus",
    "Status",
    "StoreLimits",
    "Submission",
    "Validator",
    "ValueProof",
    "Verification",
    "WalletStatus",
]


class _Response(BaseModel):
    model_config = ConfigDict(frozen=True)


class Axon(_Response):
    """Address that a neuron has published on the chain."""

    ip: str
    port: int
    # `tcp`, `udp`, or the chain's number for another protocol.
    protocol: str | int
    # Version of the neuron's software, in its own numbering.
    version: int
    # Block at which the axon was published.
    block: int

    def __str__(self) -> str:
        return f"[{self.ip}]:{self.port}" if ":" in self.ip else f"{self.ip}:{self.port}"


class Neuron(_Response):
    """A neuron at the block of the metagraph."""

    uid: int
    hotkey: str
    coldkey: str
    # Whether the neuron has set weights recently enough for them to count.
    active: bool
    # Whether the neuron may set weights as a validator. The neurons with the highest stake get this permit at each
    # epoch.
    validator_permit: bool
    # Alpha stake plus weighted root stake. The chain ranks validators by this value.
    total_stake: float
    alpha_stake: float
    # Stake on the root network, without the chain's weighting factor.
    tao_stake: float
    # Share of the miners' emission.
    incentive: float
    # Stake-weighted median of the weights that the neuron receives.
    consensus: float
    # Share of the validators' emission.
    dividends: float
    # Validator trust: the part of the neuron's weights that agrees with the consensus.
    vtrust: float
    # Emission in the last epoch, in alpha.
    emission: float
    # Block at which the neuron last set weights.
    last_update: int
    # Block at which the neuron was registered.
    registered_at: int
    axon: Axon | None


class Metagraph(NeuronTable, _Response):
    """All neurons of a subnet at one block. `neurons[i].uid == i` for every `i`."""

    netuid: int
    block: int
    block_hash: str
    # Number of blocks between two epochs.
    tempo: int
    # Block of the last epoch.
    last_step: int
    blocks_since_last_step: int
    neurons: list[Neuron]
    # Mechanism whose `incentive` and `last_update` the neurons have.
    mechanism: int = 0

    def by_hotkey(self, hotkey: str) -> Neuron | None:
        """Find the neuron with this hotkey."""
        position = self._positions.get(hotkey, len(self.neurons))
        if position < len(self.neurons) and self.neurons[position].hotkey == hotkey:
            return self.neurons[position]
        # The list may have changed since it was indexed, for example in a copy of this object.
        return next((neuron for neuron in self.neurons if neuron.hotkey == hotkey), None)

    @cached_property
    def _positions(self) -> dict[str, int]:
        return {neuron.hotkey: position for position, neuron in enumerate(self.neurons)}

    def serving(self) -> list[Neuron]:
        """Return all neurons that have published an axon. These are the miners that a validator should query.

        Do not select miners by a missing validator permit: a good miner earns stake, and with it a permit.
        """
        return [neuron for neuron in self.neurons if neuron.axon is not None]

    def _table(self) -> tuple[type[BaseModel], Sequence[BaseModel]]:
        return Neuron, self.neurons


class ChainStatus(_Response):
    """Connection of the sidecar to the chain."""

    endpoint: str | None
    # Whether the metagraph is current.
    synced: bool
    # Reason, if `synced` is false.
    error: str | None
    genesis_hash: str | None
    spec_version: int | None
    # Block of the last metagraph.
    block: int | None
    # Age of the last metagraph, in seconds.
    age_s: int | None
    # Whether this is a development chain: the Network allows private addresses, and it is neither mainnet nor testnet.
    local: bool = False


class RegistryStatus(_Response):
    """Number of validators and miners in the sidecar's registry, in total and by state."""

    total: int
    states: dict[str, int]


class ElectionWeight(_Response):
    """Election weight of a group member."""

    hotkey: str
    tier: str | None
    # Rank class of the member. Higher bands campaign first.
    band: int
    stake: float


class RegisteredNode(Neuron):
    """A neuron with its state in the sidecar's registry."""

    # `validator` or `miner`.
    kind: str
    # `discovered`, `verified`, `active`, `inactive` or `below_stake`.
    state: str
    reason: str
    # Block of the last change of the state.
    state_since: int
    # Whether the axon accepted the last connection of this sidecar, or `None` if there was none.
    reachable: bool | None = None
    reachable_since: str | None = None


class GroupStatus(_Response):
    """Raft group of the validators, as this member knows it."""

    cluster_id: str
    node_id: int
    # `leader`, `follower`, `candidate`, `learner` or `none`.
    role: str
    term: int
    leader: str | None
    last_log_index: int
    applied_index: int
    voters: list[str]
    learners: list[str]
    # Election weights, highest first.
    weights: list[ElectionWeight]
    # Reason why this validator cannot take part in the group, and the fix.
    problem: str | None = None
    # Number of this member among the sidecars with its hotkey.
    replica: int = 0


class RankedMember(ElectionWeight):
    """Rank and role of a group member."""

    # `leader`, `follower` (a voter) or `learner` (no vote).
    role: str
    # What the leader observes: `ready`, `behind`, `silent`, or `unknown` without a leader.
    health: str
    # Reason for the role, and what can change it.
    reason: str
    # Number among the sidecars with this hotkey.
    replica: int = 0


class Election(_Response):
    """A change of the leadership."""

    term: int
    # The new leader.
    leader: str
    # `created`, `leader_silent`, `higher_rank`, `leader_stopped` or `leader_removed`.
    reason: str
    # Seconds since 1970.
    time_s: int


class Consensus(_Response):
    """Who votes, who campaigns first and who leads in the group of validators, and why."""

    cluster_id: str
    term: int
    leader: str | None
    # The voter that campaigns first if the leader fails.
    successor: str | None
    # Block of the stakes, or `None` until the group has read the chain.
    block: int | None
    # All members, highest rank first.
    members: list[RankedMember]
    # The last changes of the leadership, newest first.
    elections: list[Election]


class SignerStatus(_Response):
    """State of the hotkey's signer."""

    # `held` if the sidecar signs. `reason` and `detail` explain the other states.
    state: str
    held_since: str | None
    epoch: int | None
    reason: str
    detail: str | None


class Signer(SignerStatus):
    """State and policy of the hotkey's signer."""

    hotkey: str
    # Domains of the messages that the policy allows.
    domains: list[str]
    # Calls of the chain that the policy allows.
    calls: list[str]


class CommitStatus(_Response):
    """A timelocked commit of weights."""

    # Block that contains the commit.
    block: int
    # Block and drand round at which the chain reveals the weights.
    reveal_block: int
    reveal_round: int
    # `committed`, `revealed`, `lost`, `replaced` or `unknown`.
    state: str
    # Why the commit is lost, and the fix.
    problem: str | None
    # Whether it is lost for its content, and not for a late round, or the hotkey's stake, permit or rate limit.
    rejected: bool = False
    # The check of the reveal that has failed, such as `IncorrectWeightVersionKey`.
    reason: str | None = None


class MechanismStatus(_Response):
    """The neuron of the hotkey in one mechanism of the subnet."""

    mechanism: int
    # Blocks since the last weights or commit, or `None` if there are none.
    weights_age_blocks: int | None
    # First block in which the chain accepts new weights.
    next_weights_block: int
    # Share of the miners' emission.
    incentive: float
    # Block that contains the newest weights, or their commit, that the chain has applied.
    applied_block: int | None
    last_commit: CommitStatus | None
    # Newest lost commit, unless the chain has applied newer weights.
    lost_commit: CommitStatus | None


class WalletStatus(_Response):
    """The wallet that the pod has with `spec.wallet`."""

    # `sidecar` if the sidecar signs for the wallet, or `mounted` if the wallet contains the hotkey.
    mode: str


class Status(_Response):
    """Status of the sidecar, its validator or miner, the chain and the group."""

    version: str
    network: str
    # `validator` or `miner`.
    kind: str
    hotkey: str
    # `sr25519` or `ed25519`.
    hotkey_scheme: str | None = None
    netuid: int
    chain: ChainStatus
    # Neuron of the hotkey, or `None` if the hotkey is not registered.
    neuron: Neuron | None
    # Weights, commits and incentive of the hotkey in each mechanism.
    mechanisms: tuple[MechanismStatus, ...] = ()
    registry: RegistryStatus
    # `None` for a miner, and until the Network has a group.
    group: GroupStatus | None
    # `None` while the sidecar starts.
    signer: SignerStatus | None = None
    # `None` without `spec.wallet`.
    wallet: WalletStatus | None = None


class Validator(_Response):
    """A validator in the sidecar's registry."""

    hotkey: str
    uid: int
    # `discovered`, `verified`, `active`, `inactive` or `below_stake`.
    state: str
    reason: str
    stake: float
    validator_permit: bool
    # Block of the last change of this entry.
    block: int


class Verification(_Response):
    """Whether a hotkey is a validator of this subnet with sufficient stake. The object is true if it is."""

    hotkey: str
    verified: bool
    # `verified`, `not_registered`, `below_minimum_stake` or `no_validator_permit`.
    reason: str
    uid: int | None
    # Stake weight, in alpha.
    stake: float
    # Minimum stake weight of the Network, in alpha.
    minimum_stake: float
    # Block of the metagraph that was checked.
    block: int
    # Whether the result is from the cache.
    cached: bool

    def __bool__(self) -> bool:
        return self.verified


class Signature(_Response):
    """A signature by the hotkey."""

    # `0x` and hex digits.
    signature: str
    hotkey: str
    scheme: str
    # Signed bytes in base64: the message with the prefix or frame of its domain.
    signed: str


class Submission(_Response):
    """A request to change the chain, and its result."""

    idempotency_key: str
    # `queued`, `sent`, `included`, `finalized`, `unchanged`, `failed` or `unknown`.
    state: str
    # The chain's name of the call, such as `set_weights`.
    call: str
    # Block that contains the extrinsic, or `None` until then.
    block: int | None
    block_hash: str | None
    extrinsic: str | None
    # Block and drand round at which the chain reveals the weights, or `None` without commit-reveal.
    reveal_block: int | None
    reveal_round: int | None
    # Result of a commit in a block: `committed`, `revealed`, `lost`, `replaced` or `unknown`.
    reveal_state: str | None = None
    # Why the commit is lost, and the fix.
    reveal_problem: str | None = None
    # Reason for `failed` or `unknown`, with a description.
    reason: str | None
    detail: str | None
    requested_at: str


class SenderVerification(_Response):
    """Whether a request comes from a validator of this subnet with sufficient stake. The object is true if it does."""

    verified: bool
    reason: str
    scheme: str
    # Sender, or `None` if the request is invalid.
    hotkey: str | None
    uid: int | None
    # HTTP status and `detail` for your response to an invalid request.
    status: int
    detail: object = None
    # Decrypted body in base64, or `None` if the body was not encrypted.
    content: str | None = None

    def __bool__(self) -> bool:
        return self.verified

    @property
    def body(self) -> bytes | None:
        """Decrypted body, or `None` if the body was not encrypted."""
        return None if self.content is None else b64decode(self.content)


class StoreLimits(_Response):
    """Limits of a hotkey in the store. `None` stands for no limit."""

    keys: int | None
    # Size of keys and values.
    bytes: int | None
    requests_per_second: int | None


class Access(_Response):
    """Whether a hotkey may use keys of the store, and why. The object is true if it may."""

    allowed: bool
    # The hotkey.
    caller: str
    # `owner`, `validator`, `miner` or `observer`.
    role: str
    # Reason for the role.
    standing: str
    # Rule that decides.
    rule: str
    # What gives the hotkey this right, or `None` if it has it.
    fix: str | None
    limits: StoreLimits
    # Number of keys that the hotkey stores, and their size with their values. Both are `None` on a miner, which does
    # not know them.
    keys: int | None
    bytes: int | None

    @model_validator(mode="before")
    @classmethod
    def _without_unknown_usage(cls, response: object) -> object:
        if isinstance(response, dict) and response.get("usage_known") is False:
            return response | {"keys": None, "bytes": None}
        return response

    def __bool__(self) -> bool:
        return self.allowed


# Bytes that are base64 in JSON.
_Base64 = Annotated[
    bytes,
    BeforeValidator(lambda data: b64decode(data) if isinstance(data, str) else data),
    PlainSerializer(lambda data: b64encode(data).decode(), return_type=str),
]


# Digests in each step of a proof.
_STEP_DIGESTS = 4


class ValueProof(_Response):
    """Proof that a hotkey has written a value. `docs/store-access.md` describes the bytes."""

    hotkey: str
    group: str
    process_key: str
    generation: int
    certificate: str
    sequence: int
    rest: str
    path: list[list[str]]
    signature: str

    def _holds(self, key: bytes, value: bytes) -> bool:
        digest = sha256(bytes(1) + len(key).to_bytes(8, "big") + key + value).hexdigest()
        for step in self.path:
            if len(step) != _STEP_DIGESTS or digest not in step:
                return False
            digest = sha256(b"\1" + bytes.fromhex("".join(step))).hexdigest()
        place = f"{self.group}:{self.hotkey}:{self.sequence}:{self.rest}:{digest}"
        envelope = f"mycelium-store-envelope-v1:{place}".encode()
        process_key, signature = bytes.fromhex(self.process_key), bytes.fromhex(self.signature)
        certified = f"mycelium-store-key-v1:{self.group}:{self.generation}:{self.process_key}".encode()
        hotkey, certificate = _native.decode_address("hotkey", self.hotkey)[0], bytes.fromhex(self.certificate)
        return _native.verify(KeypairType.ED25519, process_key, envelope, signature) and any(
            _native.verify(scheme, hotkey, certified, certificate)
            for scheme in (KeypairType.SR25519, KeypairType.ED25519)
        )


class Author(_Response):
    """The current value of a key in the store, and who has written it.

    Others can check the author without a sidecar: `Author.model_validate_json(text).hotkey`, with the text of
    `author.model_dump_json()`.
    """

    key: _Base64
    value: _Base64
    # Revision of the last change of the key.
    revision: int
    # `None` if the value was written through a store without signatures.
    proof: ValueProof | None

    @property
    def hotkey(self) -> str | None:
        """The hotkey that has signed the value, or `None` if there is no valid proof."""
        try:
            return self.proof.hotkey if self.proof and self.proof._holds(self.key, self.value) else None
        except ValueError:
            return None


class KeyAuthor(_Response):
    """Who has written the current value of a key in the store. The sidecar has verified the proof."""

    key: _Base64
    # Revision of the last change of the key.
    revision: int
    # Size of the value, in bytes.
    size: int
    # `None` if the value has no valid proof.
    hotkey: str | None


class MatrixValue(_Response):
    """Weight or bond for one neuron."""

    uid: int
    # Value as the chain stores it. Only the ratio to the other values of the row matters.
    value: int


class MatrixRow(_Response):
    """Weights or bonds that one neuron has set."""

    uid: int
    values: list[MatrixValue]

    def shares(self) -> dict[int, float]:
        """Values by UID, as shares that add up to 1."""
        total = sum(value.value for value in self.values)
        return {value.uid: value.value / total for value in self.values if total}


class RawMatrix(MatrixConversions, _Response):
    """Weights or bonds of a subnet at one block, with the values that the chain stores."""

    netuid: int
    mechanism: int
    block: int
    block_hash: str
    # One row for each neuron that has values, sorted by UID.
    rows: list[MatrixRow]

    def _shares(self) -> dict[int, dict[int, float]]:
        return {row.uid: row.shares() for row in self.rows}


class Hyperparameters(_Response):
    """Hyperparameters of the subnet at one block, by their names on the chain."""

    netuid: int
    block: int
    block_hash: str
    hyperparameters: dict[str, bool | int | float | str]


class Identities(_Response):
    """Identities of the subnet and of coldkeys at one block. The chain does not verify them."""

    netuid: int
    block: int
    block_hash: str
    subnet: dict[str, str] | None
    # By address. Coldkeys without an identity are left out.
    coldkeys: dict[str, dict[str, str]]


class Balance(_Response):
    """Balance of a coldkey at one block, without stake."""

    coldkey: str
    block: int
    block_hash: str
    # Includes the frozen part.
    free: float
    reserved: float
    # Part of `free` that cannot be spent.
    frozen: float


class CommitmentField(_Response):
    """A field of a commitment."""

    # `raw`, `other` or `none`.
    kind: str
    # Content of a raw field, as hex with `0x`, and as text if it is valid UTF-8.
    bytes: str | None = None
    text: str | None = None
    # The chain's name of another kind, such as `Sha256` or `TimelockEncrypted`, and its content.
    form: str | None = None
    content: object = None


class Commitment(_Response):
    """Data that a neuron has published."""

    hotkey: str
    # Block of the publication.
    block: int
    fields: list[CommitmentField]


class Commitments(_Response):
    """Current commitments of the subnet at one block."""

    netuid: int
    block: int
    block_hash: str
    commitments: list[Commitment]


class RevealedCommitment(_Response):
    """A timelocked commitment that the chain has decrypted."""

    # Block of the reveal.
    block: int
    # The data as hex with `0x`, and as text if it is valid UTF-8.
    bytes: str
    text: str | None


class RevealedCommitments(_Response):
    """Revealed commitments of the subnet at one block."""

    netuid: int
    block: int
    block_hash: str
    # By hotkey, oldest first.
    hotkeys: dict[str, list[RevealedCommitment]]


class RegistryEntry(_Response):
    """A validator or miner in the sidecar's registry."""

    hotkey: str
    # `validator` or `miner`.
    kind: str
    uid: int
    state: str
    reason: str
    stake: float
    validator_permit: bool
    block: int


class RegistrySnapshot(_Response):
    """The whole registry. Later events contain changes only."""

    sequence: int
    block: int | None
    entries: list[RegistryEntry]


class RegistryChange(_Response):
    """A change of one entry."""

    sequence: int
    # `discovered`, `activated`, `deactivated`, `changed` or `removed`.
    event: str
    # Entry after the change, or the last entry if it was removed.
    entry: RegistryEntry


class NewBlock(_Response):
    """The sidecar has read the metagraph of a new block."""

    sequence: int
    block: int
    block_hash: str


Event = RegistrySnapshot | RegistryChange | NewBlock
