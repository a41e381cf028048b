//! The status of Validator and Miner.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::problems::Problem;
use super::week::WeekStatus;
use super::{
    CheckpointStatus, Phase, ReplicaStatus, RequestsStatus, RevisionStatus, UpdatesStatus, WalletStatus, WatchdogStatus,
};

/// Observed state of the Validator or Miner. The chain's values are updated even while the pod is stopped.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeStatus {
    /// Generation of the spec that this status describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// Conditions of the node. `Ready` gives the first problem to fix.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["type".into()]))]
    pub conditions: Vec<Condition>,
    /// Phase of the pod:
    /// - `Starting`: it is the first one, so there is nothing to go back to.
    /// - `Working`: it has the last revision that has worked. `problems` says whether it still does.
    /// - `OnTrial`: it has a new revision.
    /// - `RollingBack`: it has failed or was undone, and is about to be replaced.
    /// - `RollbackOnTrial`: it has the old revision again, and must show that it still works.
    /// - `Kept`: it has failed, and stays because a rollback does not help.
    /// - `Absent`, `Stopping`, `Lost`: it does not exist, is ending, or waits for its Kubernetes node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub phase: Option<Phase>,
    /// Problems of the node, with causes before their results. The first one is the one to fix.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<Problem>,
    /// Number of the revision in `history` that the pod runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<u32>,
    /// The last 10 revisions, oldest first, and an older one if the pod runs it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub history: Vec<RevisionStatus>,
    /// SS58 address of the hotkey that the node runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hotkey: Option<String>,
    /// Id of the subnet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub netuid: Option<u16>,
    /// Neuron of the hotkey on the chain. Absent while the hotkey is not registered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub neuron: Option<NeuronStatus>,
    /// Commits of weights that the chain has dropped, one for each mechanism in which it has applied no newer weights.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lost_commits: Vec<LostCommitStatus>,
    /// Whether the pod works, and when the operator gives it up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub watchdog: Option<WatchdogStatus>,
    /// Requests of validators. Only for a miner with an axon.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub requests: Option<RequestsStatus>,
    /// Images that `spec.updates` has found. Absent without that field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub updates: Option<UpdatesStatus>,
    /// State of the sidecar. Absent while the sidecar does not respond.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sidecar: Option<SidecarStatus>,
    /// State of the validator in the Raft group. Absent for miners.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<GroupMemberStatus>,
    /// Pod of the node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod: Option<PodStatus>,
    /// The active replica and the standbys. Absent without `spec.replicas`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replicas: Vec<ReplicaStatus>,
    /// Last copy of `spec.state` for the standbys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checkpoint: Option<CheckpointStatus>,
    /// The outdated copy from which the program has started after a move. Its claim has newer files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outdated_start: Option<CheckpointStatus>,
    /// Wallet of the program. Absent without `spec.wallet`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wallet: Option<WalletStatus>,
    /// Earnings, vtrust or rank, and restarts of the last week. Absent until the hotkey is registered.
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
    /// Stake weight in alpha, by which the chain ranks the validators.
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
    /// The chain's value for the alpha of the last epoch. With several mechanisms, it is less than the pay.
    pub emission: String,
    /// The last epoch's earnings as alpha a day. For a validator, these are its dividends before they are shared with delegators and parents.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub alpha_per_day: Option<String>,
    /// Its value in TAO, at the moving price of the subnet. Absent while the subnet has no such price.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tao_per_day: Option<String>,
    /// Place among the paid miners by pay, from 1. Absent if the neuron is not one of them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rank: Option<u32>,
    /// Number of miners that the last epoch has paid, without those of the subnet's owner.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paid_miners: Option<u32>,
    /// The part of the miners' emission that the subnet burned in the last epoch, from 0 to 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subnet_burn: Option<String>,
    /// Whether the hotkey was registered in the last three epochs, so that its first weights may not be revealed yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub newly_registered: bool,
    /// Block at which the immunity of the neuron ends. Absent afterwards.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub immune_until_block: Option<u64>,
    /// Number of registrations that replace other neurons before this one. Absent if no registration can replace it now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaced_after_registrations: Option<u32>,
    /// Block at which the hotkey last set weights, 0 for never. With several mechanisms, the one with the oldest weights counts.
    pub last_weights_block: u64,
    /// Time of `lastWeightsBlock`. If the operator has seen that block late, this assumes 12 seconds for each block since.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_weights_time: Option<Time>,
    /// Number of blocks from `lastWeightsBlock` to `block`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub weights_age_blocks: Option<u64>,
    /// Block after which the validator is late with its next weights.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub weights_due_block: Option<u64>,
    /// Time of `weightsDueBlock`, with 12 seconds for each block.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub weights_due_time: Option<Time>,
    /// Age of the weights in blocks at which the chain starts to ignore them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub activity_cutoff_blocks: Option<u64>,
    /// Values in each mechanism. Absent if the subnet has only one.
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
    /// Number of the mechanism.
    pub mechanism: u8,
    /// Whether the last weights are recent enough to have an effect.
    pub active: bool,
    /// Incentive, 0 to 1.
    pub incentive: String,
    /// Block at which the hotkey last set weights, 0 for never.
    pub last_weights_block: u64,
    /// Number of blocks since `lastWeightsBlock`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub weights_age_blocks: Option<u64>,
}

/// Committed weights that the chain has dropped.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct LostCommitStatus {
    /// Mechanism of the weights.
    pub mechanism: u8,
    /// Block that contains the commit.
    pub block: u64,
    /// The check of the reveal that has failed, such as `IncorrectWeightVersionKey`. Absent if the commit has expired, or if the cause
    /// is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Cause and fix.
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
    /// Deprecated: use `publishedAtBlock`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub served_at_block: Option<u64>,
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
    /// SS58 address of the leader's hotkey, as reported by this validator.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
    /// Raft node id. A validator that loses its disk gets a new id.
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
    /// Image of the program, or its repository and commit with `source`. Unlike `history`, it also covers a first pod that has not
    /// worked yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
    /// What the pod has done with the program's files after an update or a rollback, or why there is no copy of them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub files: Option<String>,
    /// Reason why the pod does not match the spec, such as `OneAtATime`. The condition `UpToDate` explains the reason.
    /// Absent if the pod matches the spec.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pending: Option<String>,
}
