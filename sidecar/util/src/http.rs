//! Request and response bodies of the sidecar's HTTP API, version 1. The sidecar writes them. The operator, the Python
//! package and the tests read them.

use std::collections::BTreeMap;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::wallet::WalletStatus;
use crate::{AxonProtocol, BlockHash, Coldkey, EpochConsensus, Hotkey, NetUid, Neuron, Tao, Uid, ValueError};

/// Kind of node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum NodeKind {
    /// Joins the Raft group.
    Validator,
    /// Does not join the Raft group.
    Miner,
}

/// `GET /v1/status`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StatusBody {
    /// Version of the sidecar.
    pub version: String,
    /// Name of the Network.
    pub network: String,
    /// Kind of node that this sidecar belongs to.
    pub kind: NodeKind,
    /// Hotkey of the node.
    pub hotkey: Hotkey,
    /// Signature scheme of the hotkey: `sr25519` or `ed25519`; absent while the sidecar starts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hotkey_scheme: Option<String>,
    /// Subnet of the Network.
    pub netuid: NetUid,
    /// Connection to the chain.
    pub chain: ChainStatus,
    /// Neuron of the hotkey; null if the hotkey is not registered.
    pub neuron: Option<Neuron>,
    /// Number of validators and miners in the registry.
    pub registry: RegistryStatus,
    /// Raft group of the validators; null for a miner, and until the Network has a group.
    pub group: Option<GroupStatus>,
    /// Signer of the hotkey; absent while the sidecar starts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signer: Option<SignerStatus>,
    /// Limits of the chain for this node; null until the sidecar has read the metagraph.
    #[serde(default)]
    pub limits: Option<LimitsStatus>,
    /// Submissions of this node; null until the signer has started.
    #[serde(default)]
    pub submissions: Option<SubmissionsStatus>,
    /// Scheduled snapshots of the store; null if the Network has no schedule, and for a miner.
    #[serde(default)]
    pub snapshots: Option<SnapshotsStatus>,
    /// Wallet of the program; absent if the sidecar has no `--wallet-mode`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wallet: Option<WalletStatus>,
}

/// Scheduled snapshots of the store.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct SnapshotsStatus {
    /// Path of the last snapshot; null if there is none.
    pub last_file: Option<String>,
    /// Time of the last snapshot, in seconds since 1970; null if there is none.
    pub last_time_s: Option<u64>,
    /// Reason why the last attempt failed, and the fix; null if it succeeded.
    pub problem: Option<String>,
}

/// Limits of the chain for a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LimitsStatus {
    /// First block in which the chain accepts new weights of the hotkey; null if the hotkey is not registered.
    pub next_weights_block: Option<u64>,
    /// Number of blocks after which weights no longer count, if the validator sets no new ones.
    pub activity_cutoff_blocks: u64,
    /// Free balance of the account that pays the fees, in TAO; null if it is unknown. This is the coldkey, or the delegate that
    /// signs for the hotkey. The sidecar reads the balance every 25 blocks, and after the neuron has set weights.
    pub fee_balance: Option<Tao>,
}

/// Submissions of a node.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct SubmissionsStatus {
    /// Number of submissions without a final result.
    pub open: usize,
    /// Time of the oldest of them, in seconds since 1970; null if there are none.
    pub open_since_s: Option<u64>,
    /// First block of the epoch in which the chain reveals the next committed weights; null if there are none.
    pub next_reveal_block: Option<u64>,
    /// Block at which the chain should have revealed the last committed weights, if it has not revealed them; null otherwise.
    #[serde(default)]
    pub overdue_reveal_block: Option<u64>,
    /// Whether the last submission failed because the account cannot pay the fee.
    #[serde(default)]
    pub fee_unpaid: bool,
}

/// State of a signer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum SignerState {
    /// The signer checks the lease and the chain, or waits until a previous lease has ended.
    Starting,
    /// This process holds the lease and signs.
    Held,
    /// Another process holds the lease.
    Waiting,
    /// The lease cannot be read or renewed.
    Unreachable,
    /// This process holds the lease and signs messages, but no extrinsics: the directory of the journal cannot be used, or the
    /// hotkey has not allowed its delegate to act for it.
    MessagesOnly,
    /// Another process signed with this hotkey. Nothing is signed until an administrator acknowledges that.
    ForeignSigner,
    /// This process released the lease, because the sidecar is stopping.
    Released,
}

/// Status of a signer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SignerStatus {
    /// State of the signer.
    pub state: SignerState,
    /// Time at which this process acquired the lease, in RFC 3339; null if it does not hold the lease.
    pub held_since: Option<String>,
    /// Lease epoch; null if this process does not hold the lease. The epoch increases with each new holder.
    pub epoch: Option<u64>,
    /// Reason for the state, as one word in `CamelCase`.
    pub reason: String,
    /// Reason why the signer does not sign, and the fix; null if it signs.
    pub detail: Option<String>,
}

/// Response of `GET /v1/signer`, on the unix socket only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SignerBody {
    /// Hotkey of the signatures.
    pub hotkey: Hotkey,
    /// Status of the signer.
    #[serde(flatten)]
    pub status: SignerStatus,
    /// Message domains of the signer policy.
    pub domains: Vec<String>,
    /// Chain calls that the signer policy allows.
    pub calls: Vec<String>,
}

/// Request of `POST /v1/sign`. Give the message as text or as base64.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(examples(json!({"domain": "app", "text": "hello"})))]
pub struct SignRequest {
    /// Purpose of the message: one of the domains of the signer policy, or `http/request`. This domain signs the text of an
    /// HTTP request as it is, for programs that create the headers themselves.
    pub domain: String,
    /// Message in base64.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(pattern = "^[A-Za-z0-9+/]*={0,2}$")]
    pub message: Option<String>,
    /// Message as text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub text: Option<String>,
}

/// Response of `POST /v1/sign`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SignBody {
    /// Signature: `0x` and 128 hex digits.
    pub signature: String,
    /// Hotkey that signed.
    pub hotkey: Hotkey,
    /// Signature scheme: `sr25519`.
    pub scheme: String,
    /// Signed bytes in base64: the message with the prefix or frame of its domain.
    pub signed: String,
    /// Lease epoch.
    pub epoch: u64,
}

/// Event after which the request returns.
///
/// The extrinsic is the same for every value, and the sidecar follows it until it is final. `GET /v1/submissions/{key}`
/// has the result. While no client waits, the sidecar does not sign an expired extrinsic again. To wait longer, retry with
/// the same idempotency key. The sidecar submits again only if the first submission had no effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum WaitFor {
    /// A chain node accepted the extrinsic.
    None,
    /// A block contains the extrinsic. A reorganization can still remove it. SDKs call this `wait_for_inclusion`.
    Inclusion,
    /// A final block contains the extrinsic. SDKs call this `wait_for_finalization`.
    #[default]
    Finalization,
}

impl FromStr for WaitFor {
    type Err = ValueError;

    fn from_str(word: &str) -> Result<Self, ValueError> {
        match word {
            "none" => Ok(Self::None),
            "inclusion" => Ok(Self::Inclusion),
            "finalization" => Ok(Self::Finalization),
            _ => {
                let expected = "is not one of none, inclusion, finalization: leave it out to wait for finalization";
                Err(ValueError::new("wait", word, expected))
            }
        }
    }
}

/// Request of `POST /v1/weights`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(examples(json!({"uids": [1, 2], "weights": [0.6, 0.4], "wait": "inclusion"})))]
pub struct WeightsRequest {
    /// UIDs that receive the weights.
    pub uids: Vec<u16>,
    /// One weight for each UID, in the same order. Minimum 0, on any scale.
    pub weights: Vec<f64>,
    /// Mechanism of the subnet. Without it, the sidecar uses the calls for the whole subnet, such as `set_weights`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mechanism: Option<u8>,
    /// Version of the validator software, as the subnet numbers it. Default: the version key of the signer policy, if
    /// it has one, and 0 otherwise.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(format = "uint64")]
    pub version_key: Option<u64>,
    /// Requests with the same key are executed once. Alternative to the header `Idempotency-Key`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(min_length = 1, max_length = 128, pattern = "^[!-~]+$")]
    pub idempotency_key: Option<String>,
    /// Event after which the request returns. Default: `finalization`. With commit-reveal this is the event of the
    /// commit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<WaitFor>)]
    pub wait: Option<String>,
}

/// Request of `POST /v1/axon`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(examples(json!({"ip": "192.0.2.7", "port": 8091, "wait": "none"})))]
pub struct AxonRequest {
    /// IP address that peers connect to.
    #[schema(value_type = String)]
    pub ip: std::net::IpAddr,
    /// Port that peers connect to.
    #[schema(minimum = 1)]
    pub port: u16,
    /// Transport protocol. Default: `tcp`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub protocol: Option<AxonProtocol>,
    /// Version of the neuron's software. You choose the numbers. Default: 0.
    #[serde(default)]
    #[schema(format = "uint32")]
    pub version: u32,
    /// Requests with the same key are executed once. Alternative to the header `Idempotency-Key`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(min_length = 1, max_length = 128, pattern = "^[!-~]+$")]
    pub idempotency_key: Option<String>,
    /// Event after which the request returns. Default: `finalization`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<WaitFor>)]
    pub wait: Option<String>,
}

/// Request of `POST /v1/commitments`. Give at most 128 bytes, as text or as base64.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(examples(json!({"text": "https://example.org/model-7"})))]
pub struct CommitmentRequest {
    /// Commitment in base64.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(pattern = "^[A-Za-z0-9+/]*={0,2}$")]
    pub data: Option<String>,
    /// Commitment as text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub text: Option<String>,
    /// Requests with the same key are executed once. Alternative to the header `Idempotency-Key`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(min_length = 1, max_length = 128, pattern = "^[!-~]+$")]
    pub idempotency_key: Option<String>,
    /// Event after which the request returns. Default: `finalization`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<WaitFor>)]
    pub wait: Option<String>,
}

/// State of a submission.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum SubmissionState {
    /// Nothing was sent yet. The sidecar has one extrinsic in flight, and the others wait.
    Queued,
    /// A chain node accepted the extrinsic, but no block contains it yet.
    Sent,
    /// A block contains the extrinsic. A reorganization can still remove it.
    Included,
    /// A final block contains the extrinsic.
    Finalized,
    /// The chain already had this axon, so nothing was submitted.
    Unchanged,
    /// The request had no effect. `reason` and `detail` explain the error.
    Failed,
    /// The chain node no longer has the blocks that could contain the extrinsic.
    Unknown,
}

/// Response of `POST /v1/weights`, `/v1/axon` and `/v1/commitments`, and of `GET /v1/submissions/{key}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SubmissionBody {
    /// Idempotency key of the request.
    pub idempotency_key: String,
    /// State of the submission.
    pub state: SubmissionState,
    /// The chain's name of the call, such as `set_weights`.
    pub call: String,
    /// Number of the block that contains the extrinsic, or the unchanged axon; null until then.
    pub block: Option<u64>,
    /// Hash of the block that contains the extrinsic.
    pub block_hash: Option<BlockHash>,
    /// Hash of the extrinsic; null if nothing was sent.
    pub extrinsic: Option<String>,
    /// First block of the epoch in which the chain reveals the weights; null without commit-reveal.
    pub reveal_block: Option<u64>,
    /// Drand round whose signature decrypts the weights; null without commit-reveal.
    pub reveal_round: Option<u64>,
    /// Reason for `failed` or `unknown`, as one word in `CamelCase`.
    pub reason: Option<String>,
    /// Description of the error, and the fix.
    pub detail: Option<String>,
    /// Time of the request, in RFC 3339.
    pub requested_at: String,
}

/// Response of `GET /v1/submissions`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SubmissionsBody {
    /// Submissions of the last 48 hours, oldest first.
    pub submissions: Vec<SubmissionBody>,
}

/// Request of `POST /v1/signer/acknowledge`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(examples(json!({})))]
pub struct AcknowledgeRequest {
    /// Accept only signatures by other processes that were found before this block. Default: all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(format = "uint64")]
    pub before_block: Option<u64>,
}

/// Connection of a sidecar to the chain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ChainStatus {
    /// Endpoint in use; null if no endpoint is connected.
    pub endpoint: Option<String>,
    /// Whether the metagraph is current.
    pub synced: bool,
    /// Reason, if `synced` is false.
    pub error: Option<String>,
    /// Genesis hash of the chain.
    pub genesis_hash: Option<BlockHash>,
    /// Version of the chain's runtime.
    pub spec_version: Option<u32>,
    /// Block of the last metagraph.
    pub block: Option<u64>,
    /// Age of the last metagraph, in seconds.
    pub age_s: Option<u64>,
    /// Consensus of the subnet. With `null`, only one validator has a permit and sets weights, and no neuron has
    /// validator trust.
    #[serde(default)]
    pub epoch_consensus: Option<EpochConsensus>,
}

/// State of a validator or miner in the registry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum EntryState {
    /// Registered on the chain, not verified yet.
    Discovered,
    /// The stake is sufficient and was checked recently.
    Verified,
    /// Verified, and answered recently.
    Active,
    /// Not registered any more, or does not answer. The entry is removed later.
    Inactive,
    /// The stake is below the Network's minimum.
    BelowStake,
}

/// Reason for the state of a registry entry, or for the result of a verification.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum EntryReason {
    /// Registered on the chain, and no authenticated message was received yet.
    Registered,
    /// The stake weight and the validator permit are sufficient.
    Verified,
    /// An authenticated message was received recently.
    Alive,
    /// The last authenticated message is too old.
    Silent,
    /// Not registered any more.
    Deregistered,
    /// Not registered on the subnet.
    NotRegistered,
    /// The stake weight is below the Network's minimum.
    BelowMinimumStake,
    /// The chain gave no validator permit to the neuron.
    NoValidatorPermit,
}

impl EntryReason {
    /// Name in JSON, logs and metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Registered => "registered",
            Self::Verified => "verified",
            Self::Alive => "alive",
            Self::Silent => "silent",
            Self::Deregistered => "deregistered",
            Self::NotRegistered => "not_registered",
            Self::BelowMinimumStake => "below_minimum_stake",
            Self::NoValidatorPermit => "no_validator_permit",
        }
    }
}

/// Type of a change in the registry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum EntryEvent {
    /// The hotkey is new on the chain.
    Discovered,
    /// The neuron is accepted now: its state became `verified` or `active`.
    Activated,
    /// The neuron is no longer accepted.
    Deactivated,
    /// The state or its reason changed, but the neuron is accepted or rejected as before.
    Changed,
    /// The entry was removed, some time after the hotkey left the chain.
    Removed,
}

impl EntryEvent {
    /// Name in JSON, logs and metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Discovered => "discovered",
            Self::Activated => "activated",
            Self::Deactivated => "deactivated",
            Self::Changed => "changed",
            Self::Removed => "removed",
        }
    }
}

/// Number of validators and miners in the registry.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct RegistryStatus {
    /// Number of all entries.
    pub total: usize,
    /// Number of entries in each state.
    pub states: BTreeMap<EntryState, usize>,
}

/// Role of a member in the Raft group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum GroupRole {
    /// Leads the group in this term.
    Leader,
    /// Follows the leader, with a vote.
    Follower,
    /// Campaigns for leadership.
    Candidate,
    /// Follows the leader, without a vote.
    Learner,
    /// Not a member of the group.
    #[default]
    None,
}

/// Raft group, as this member knows it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct GroupStatus {
    /// ID of the group. If the disk of this member belongs to another group, the ID of that group.
    pub cluster_id: String,
    /// Reason why this member cannot take part in the group, and the fix; null if there is none. The signer and the API work
    /// anyway.
    #[serde(default)]
    pub problem: Option<String>,
    /// Raft node ID of this member. A member with an empty disk gets a new ID.
    pub node_id: u64,
    /// Role of this member.
    pub role: GroupRole,
    /// Current Raft term.
    pub term: u64,
    /// Hotkey of the leader; null if this member knows no leader.
    pub leader: Option<Hotkey>,
    /// Index of the last log entry on the disk of this member.
    pub last_log_index: u64,
    /// Raft term of the last log entry on the disk of this member.
    #[serde(default)]
    pub last_log_term: u64,
    /// Index of the last applied log entry.
    pub applied_index: u64,
    /// Index of the last log entry that this process applied from its disk at startup.
    pub restored_index: u64,
    /// Hash of the replicated state at `applied_index`.
    pub state_hash: String,
    /// Number of keys in the replicated state.
    #[serde(default)]
    pub keys: u64,
    /// Hotkeys of the voters.
    pub voters: Vec<Hotkey>,
    /// Hotkeys of the learners.
    pub learners: Vec<Hotkey>,
    /// Election weights, highest first. Voters campaign in this order.
    pub weights: Vec<WeightBody>,
}

/// Election weight of a member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct WeightBody {
    /// Hotkey of the member.
    pub hotkey: Hotkey,
    /// Name of the member's tier; null if the stake is below every tier.
    pub tier: Option<String>,
    /// Rank class of the member. Higher bands campaign first.
    pub band: u32,
    /// Stake from which the band was computed.
    pub stake: Tao,
}

/// Validator in the registry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ValidatorBody {
    /// Hotkey of the validator.
    pub hotkey: Hotkey,
    /// UID of the validator.
    pub uid: Uid,
    /// State in the registry.
    pub state: EntryState,
    /// Reason for the state.
    pub reason: EntryReason,
    /// Stake weight, in alpha.
    pub stake: Tao,
    /// Whether the validator has a validator permit.
    pub validator_permit: bool,
    /// Block of the last change of this entry.
    pub block: u64,
}

/// Response of `GET /v1/validators`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ValidatorsBody {
    /// Block of the metagraph.
    pub block: u64,
    /// Validators, sorted by UID.
    pub validators: Vec<ValidatorBody>,
}

/// Response of `GET /v1/validators/{hotkey}/verify`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VerifyBody {
    /// Hotkey of the request.
    pub hotkey: Hotkey,
    /// Whether the hotkey is a validator of this subnet with sufficient stake.
    pub verified: bool,
    /// Reason for the result: `verified`, `not_registered`, `below_minimum_stake` or `no_validator_permit`.
    pub reason: EntryReason,
    /// UID of the neuron; null if the hotkey is not registered.
    pub uid: Option<Uid>,
    /// Stake weight, in alpha.
    pub stake: Tao,
    /// Minimum stake weight of the Network, in alpha.
    pub minimum_stake: Tao,
    /// Block of the metagraph that was checked.
    pub block: u64,
    /// Whether the metagraph was already in memory. False if the sidecar read the chain for this request.
    pub cached: bool,
}

/// What a client can do about an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ProblemClass {
    /// Send the request again.
    RetryNow,
    /// Send the request again after `blocks` blocks.
    WaitBlocks,
    /// Change the request or the configuration first.
    Configuration,
    /// A person must act first.
    Stop,
}

impl ProblemClass {
    /// Name in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::RetryNow => "retry_now",
            Self::WaitBlocks => "wait_blocks",
            Self::Configuration => "configuration",
            Self::Stop => "stop",
        }
    }
}

/// Error as problem details (RFC 9457).
///
/// `type` is text and not a fixed set, so that clients can read the errors of a newer sidecar.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct ProblemBody {
    /// Stable name of the error, such as `urn:mycelium:invalid-hotkey`.
    #[serde(rename = "type")]
    pub kind: String,
    /// Short description of the error type.
    pub title: String,
    /// HTTP status code.
    pub status: u16,
    /// Description of this error, and the fix.
    pub detail: String,
    /// All invalid values of the request; absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub errors: Vec<FieldError>,
    /// Cause, as one word in `CamelCase`: a reason of the signer, or the name of the chain's error.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Field of the request that the signer policy denies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub field: Option<String>,
    /// Process that has the right to sign.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub holder: Option<String>,
    /// Module of the chain's error, if a block contains the failed call.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pallet: Option<String>,
    /// The chain's description of its error.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub docs: Option<String>,
    /// Rule of the subnet that the request breaks, such as the minimum number of weights.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub required: Option<u64>,
    /// Value of the request that breaks the rule.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub actual: Option<u64>,
    /// What the client can do.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub class: Option<ProblemClass>,
    /// The fix, as text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remedy: Option<String>,
    /// Number of blocks to wait, if `class` is `wait_blocks`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub blocks: Option<u64>,
    /// Seconds to wait before the next attempt, as in the header `Retry-After`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retry_after_s: Option<u64>,
    /// Idempotency key of the submission. `GET /v1/submissions/{key}` has the result.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub idempotency_key: Option<String>,
}

/// Invalid value in a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FieldError {
    /// Name of the parameter or field.
    pub field: String,
    /// Value in the request, shortened if it is long.
    pub value: String,
    /// Reason why the value is invalid, and the expected value.
    pub expected: String,
}

impl From<ValueError> for FieldError {
    fn from(error: ValueError) -> Self {
        Self { field: error.field, value: error.value, expected: error.expected }
    }
}

/// Validator or miner, with its data from the chain and its state in the registry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeBody {
    /// Data from the chain.
    #[serde(flatten)]
    pub neuron: Neuron,
    /// Kind of node.
    pub kind: NodeKind,
    /// State in the registry.
    pub state: EntryState,
    /// Reason for the state.
    pub reason: EntryReason,
    /// Whether the last probe could connect to the axon. Any program can accept the connection; `state` shows whether
    /// the node's hotkey answered. Null if this sidecar has not probed the current address: the node has no public
    /// axon, the first probe is still pending, or probes are off. Miners probe validators only.
    pub reachable: Option<bool>,
    /// Time since which `reachable` has its value, in RFC 3339; null if `reachable` is null.
    pub reachable_since: Option<String>,
    /// Block of the last change of `state`.
    pub state_since: u64,
}

/// Response of `GET /v1/nodes`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodesBody {
    /// Block of the metagraph.
    pub block: u64,
    /// Hash of the block.
    pub block_hash: BlockHash,
    /// Number of nodes that match the filters. The response has fewer if the request has a `limit`.
    pub total: usize,
    /// Nodes in the requested order.
    pub nodes: Vec<NodeBody>,
}

/// Entry of the registry in the events of `GET /v1/watch`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EntryBody {
    /// Hotkey of the node.
    pub hotkey: Hotkey,
    /// Kind of node.
    pub kind: NodeKind,
    /// UID of the node; the last UID if the node is not registered any more.
    pub uid: Uid,
    /// State in the registry.
    pub state: EntryState,
    /// Reason for the state.
    pub reason: EntryReason,
    /// Stake weight, in alpha.
    pub stake: Tao,
    /// Whether the node has a validator permit.
    pub validator_permit: bool,
    /// Block of the last change of `state`.
    pub block: u64,
}

/// Data of the event `snapshot` of `GET /v1/watch`: the whole registry. Later events contain changes only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct WatchSnapshot {
    /// Number of the last change in the snapshot.
    pub sequence: u64,
    /// Block of the metagraph; null before the first metagraph.
    pub block: Option<u64>,
    /// All entries of the registry.
    pub entries: Vec<EntryBody>,
}

/// Data of the event `registry` of `GET /v1/watch`: an entry of the registry changed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct WatchChange {
    /// Number of the change. Numbers increase, also after a restart, but can skip values.
    pub sequence: u64,
    /// Type of the change.
    pub event: EntryEvent,
    /// Entry after the change; the last entry if it was removed.
    pub entry: EntryBody,
}

/// Data of the event `metagraph` of `GET /v1/watch`: the sidecar read a new block.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct WatchBlock {
    /// Number of the change. Numbers increase, also after a restart, but can skip values.
    pub sequence: u64,
    /// Number of the block.
    pub block: u64,
    /// Hash of the block.
    pub block_hash: BlockHash,
}

/// Response of `GET /v1/weights` and `/v1/bonds`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MatrixBody {
    /// Netuid of the subnet.
    pub netuid: NetUid,
    /// Mechanism of the subnet.
    pub mechanism: u8,
    /// Number of the block at which the values were read.
    pub block: u64,
    /// Hash of the block.
    pub block_hash: BlockHash,
    /// One row for each neuron that has values, sorted by UID.
    pub rows: Vec<MatrixRow>,
}

/// Values of one neuron.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MatrixRow {
    /// UID of the neuron that set the values.
    pub uid: Uid,
    /// Values, sorted by UID.
    pub values: Vec<MatrixValue>,
}

/// Value for one neuron.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MatrixValue {
    /// UID of the neuron that the value applies to.
    pub uid: Uid,
    /// Value as the chain stores it. Only the ratio to the other values of the row matters.
    pub value: u16,
}

/// Response of `GET /v1/hyperparameters`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct HyperparametersBody {
    /// Netuid of the subnet.
    pub netuid: NetUid,
    /// Number of the block at which the values were read.
    pub block: u64,
    /// Hash of the block.
    pub block_hash: BlockHash,
    /// Hyperparameters by their names on the chain.
    pub hyperparameters: BTreeMap<String, serde_json::Value>,
}

/// Response of `GET /v1/identities`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct IdentitiesBody {
    /// Netuid of the subnet.
    pub netuid: NetUid,
    /// Number of the block at which the identities were read.
    pub block: u64,
    /// Hash of the block.
    pub block_hash: BlockHash,
    /// Identity of the subnet, with the field names of the chain; null if the subnet has no identity.
    pub subnet: Option<BTreeMap<String, String>>,
    /// Identities of the requested coldkeys by address. Coldkeys without an identity are left out.
    #[schema(value_type = BTreeMap<String, BTreeMap<String, String>>)]
    pub coldkeys: BTreeMap<Coldkey, BTreeMap<String, String>>,
}

/// Response of `GET /v1/balances/{coldkey}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BalanceBody {
    /// Coldkey that owns the balance.
    pub coldkey: Coldkey,
    /// Number of the block at which the balance was read.
    pub block: u64,
    /// Hash of the block.
    pub block_hash: BlockHash,
    /// Free balance in TAO, including the frozen part.
    pub free: Tao,
    /// Reserved balance, in TAO.
    pub reserved: Tao,
    /// Part of the free balance that cannot be spent, in TAO.
    pub frozen: Tao,
}
