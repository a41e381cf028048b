//! The status of Validator and Miner.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::hold::HoldStatus;
use super::problems::Problem;
use super::week::WeekStatus;
use super::{
    CheckpointStatus, CrashStatus, Phase, ReplicaStatus, RequestsStatus, RevisionStatus, UpdatesStatus, WalletStatus,
    WatchdogStatus,
};

/// Observed state of the Validator or Miner. Chain data is updated even while the pod is stopped.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct WorkloadStatus {
    /// Generation of the spec that this status describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// Current conditions. `Ready` reports the first problem to fix.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["type".into()]))]
    pub conditions: Vec<Condition>,
    /// Lifecycle phase of the pod:
    ///
    /// - `Starting`: no pod has worked yet, so there is no revision to roll back to.
    /// - `Working`: running the last known working revision. See `problems` for its current health.
    /// - `OnTrial`: testing a new revision.
    /// - `RollingBack`: the revision failed or was undone, and the pod is about to be replaced.
    /// - `RollbackOnTrial`: checking that the previous revision still works after a rollback.
    /// - `Kept`: the revision failed, but remains deployed because rolling back does not help.
    /// - `Absent`: the pod does not exist.
    /// - `Stopping`: the pod is terminating.
    /// - `Lost`: the pod's Kubernetes node is unavailable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub phase: Option<Phase>,
    /// Current problems, with root causes listed before their symptoms. Fix the first one first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<Problem>,
    /// What keeps the validator or miner from running, apart from `spec.suspend`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub holds: Vec<HoldStatus>,
    /// Revision that the pod is running, as numbered in `history`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<u32>,
    /// The last 10 revisions, oldest first, plus the running revision if it is older.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub history: Vec<RevisionStatus>,
    /// The last 10 crashes within 30 days, oldest first, including those of earlier pods.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub crashes: Vec<CrashStatus>,
    /// SS58 address of the hotkey in use.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hotkey: Option<String>,
    /// Subnet ID.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub netuid: Option<u16>,
    /// On-chain state of the hotkey's neuron. Absent while the hotkey is not registered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub neuron: Option<NeuronStatus>,
    /// Weight commits that the chain dropped, one per mechanism. An entry is removed once the chain applies newer
    /// weights.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lost_commits: Vec<LostCommitStatus>,
    /// Whether the pod is working, and the deadline for a rollback or restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub watchdog: Option<WatchdogStatus>,
    /// Statistics for requests from validators. Present only on miners with an axon.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub requests: Option<RequestsStatus>,
    /// Auto-update status. Present only if `spec.updates` is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub updates: Option<UpdatesStatus>,
    /// State of the sidecar. Absent while the sidecar does not respond.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sidecar: Option<SidecarStatus>,
    /// Sidecar images that have reported an unsupported version. A new pod gets the operator's default image instead.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unsupported_sidecars: Vec<String>,
    /// State of the validator in the Raft group. Absent for miners.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<GroupMemberStatus>,
    /// State of the validator's or miner's pod.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod: Option<PodStatus>,
    /// The active replica and the standbys. Absent without `spec.replicas`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replicas: Vec<ReplicaStatus>,
    /// Latest checkpoint of `spec.state` for the standbys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checkpoint: Option<CheckpointStatus>,
    /// The outdated checkpoint that the validator started from after a failover or switchover. The PVC in `claim`
    /// contains newer files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outdated_start: Option<CheckpointStatus>,
    /// State of the wallet. Present only if `spec.wallet` is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wallet: Option<WalletStatus>,
    /// History of earnings, vtrust or rank, and restarts over the last week. Absent until the hotkey is registered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub week: Option<WeekStatus>,
}

/// A neuron on the chain.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NeuronStatus {
    /// UID of the neuron in the subnet.
    pub uid: u16,
    /// SS58 address of the coldkey that owns the hotkey.
    pub coldkey: String,
    /// Block at which the hotkey was registered.
    pub registered_at_block: u64,
    /// Stake weight in alpha, which the chain uses to rank validators.
    pub stake: String,
    /// Alpha staked on this subnet.
    pub alpha_stake: String,
    /// TAO staked on the root network.
    pub tao_stake: String,
    /// Whether the hotkey has a validator permit. Without the permit its weights have no effect.
    pub validator_permit: bool,
    /// Whether the last weights are recent enough to have an effect.
    pub active: bool,
    /// Validator trust, 0 to 1.
    pub vtrust: String,
    /// Consensus, 0 to 1.
    pub consensus: String,
    /// Incentive in mechanism 0, from 0 to 1.
    pub incentive: String,
    /// Dividends, 0 to 1.
    pub dividends: String,
    /// Emission in alpha for the last epoch, as reported by the chain. On subnets with several mechanisms, this is
    /// lower than the actual earnings.
    pub emission: String,
    /// The last epoch's earnings, extrapolated to alpha per day. For a validator, these are dividends before they are
    /// shared with delegators and parent hotkeys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub alpha_per_day: Option<String>,
    /// `alphaPerDay` converted to TAO at the subnet's moving price. Absent if the subnet has no moving price.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tao_per_day: Option<String>,
    /// Rank by earnings among the miners that received emissions, starting at 1. Absent for all other neurons.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rank: Option<u32>,
    /// Number of miners that received emissions in the last epoch, excluding the subnet owner's miners.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paid_miners: Option<u32>,
    /// Fraction of miner emissions that the subnet burned in the last epoch, 0 to 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subnet_burn: Option<String>,
    /// Whether the hotkey was registered within the last three epochs (typically 3.6 hours), in which case its first
    /// weights may not have been revealed yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub newly_registered: bool,
    /// Block at which the neuron's immunity period ends. Absent once it has ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub immune_until_block: Option<u64>,
    /// Number of neurons that new registrations would deregister before this one. Absent if this neuron cannot
    /// currently be deregistered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaced_after_registrations: Option<u32>,
    /// Block at which the hotkey last set weights, or 0 if it never has. With several mechanisms, this refers to the
    /// mechanism with the oldest weights.
    pub last_weights_block: u64,
    /// Time of `lastWeightsBlock`. Estimated at 12 seconds per block if the operator observed the block late.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_weights_time: Option<Time>,
    /// Number of blocks from `lastWeightsBlock` to `block`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub weights_age_blocks: Option<u64>,
    /// Block after which the validator's next weights are considered late.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub weights_due_block: Option<u64>,
    /// Estimated time of `weightsDueBlock`, at 12 seconds per block.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub weights_due_time: Option<Time>,
    /// Age in blocks above which the weights are late for any validator: half of the activity cutoff, but at least two
    /// epochs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub weights_age_limit_blocks: Option<u64>,
    /// Age of the weights in blocks at which the chain starts to ignore them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub activity_cutoff_blocks: Option<u64>,
    /// Per-mechanism values. Absent if the subnet has only one mechanism.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mechanisms: Vec<NeuronMechanismStatus>,
    /// Published axon of the hotkey.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub axon: Option<AxonStatus>,
    /// Block at which these values were read. Updated at least once per tempo.
    pub block: u64,
}

/// A neuron in one mechanism of its subnet.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NeuronMechanismStatus {
    /// Mechanism ID.
    pub mechanism: u8,
    /// Whether the last weights are recent enough to have an effect.
    pub active: bool,
    /// Incentive, 0 to 1.
    pub incentive: String,
    /// Block at which the hotkey last set weights, or 0 if it never has.
    pub last_weights_block: u64,
    /// Number of blocks since `lastWeightsBlock`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub weights_age_blocks: Option<u64>,
}

/// A weight commit that the chain dropped.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct LostCommitStatus {
    /// ID of the mechanism that the weights were for.
    pub mechanism: u8,
    /// Block that contains the weight commit.
    pub block: u64,
    /// Error that caused the reveal to fail, for example `IncorrectWeightVersionKey`. Absent if the weight commit
    /// expired or the cause is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Human-readable description of the cause and how to fix it.
    pub message: String,
}

/// An axon on the chain.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AxonStatus {
    /// `address:port` of the axon.
    pub endpoint: String,
    /// Block at which the axon was published.
    #[serde(default)]
    pub published_at_block: u64,
}

/// State of a sidecar.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SidecarStatus {
    /// Version of the sidecar.
    pub version: String,
    /// Whether the sidecar's chain data is recent.
    pub synced: bool,
    /// Number of validators and miners in the sidecar's registry.
    pub registry_size: u32,
    /// Whether the last submission failed because the account cannot pay the fee.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub fee_unpaid: bool,
}

/// State of a validator in the Raft group.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GroupMemberStatus {
    /// Role in the group: `leader`, `follower`, `candidate`, `learner`, or `none` if the validator is not a member.
    pub role: String,
    /// The same as `role`, but absent while the group has only this validator and its store is empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shared_role: Option<String>,
    /// Name of the Network tier that ranks this validator in elections. Absent if the validator is in no tier.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tier: Option<String>,
    /// SS58 address of the leader's hotkey, as reported by this validator.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
    /// Raft node ID. A validator that loses its disk is assigned a new ID.
    pub node_id: String,
    /// Raft term, as reported by this validator.
    pub term: u64,
    /// Index of the last log entry that this validator applied, at the last status update.
    pub applied_index: u64,
    /// Index of the last log entry that the sidecar restored from disk when it started.
    pub restored_index: u64,
}

/// Pod of a node.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PodStatus {
    /// Name of the pod.
    pub name: String,
    /// Phase of the pod, such as `Running`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub phase: Option<String>,
    /// Kubernetes node that runs the pod.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// Your container's image, or the repository and git commit if `source` is set. Unlike `history`, this is also
    /// reported for a first pod that has not worked yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
    /// What happened to your files in the last update or rollback, or why they could not be copied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub files: Option<String>,
    /// Reason why the pod does not match the spec yet, for example `OneAtATime`. See the `UpToDate` condition for
    /// details. Absent if the pod is up to date.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pending: Option<String>,
}
