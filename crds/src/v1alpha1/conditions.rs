//! Types and reasons of conditions. Operator and tests share these constants.

/// The node or Network works: a validator signs, its weights are current, and it has its permit. If not, reason and message
/// give the first problem to fix.
pub const READY: &str = "Ready";
/// The spec, or an object that the spec refers to, is invalid. The operator changes nothing until this is fixed.
pub const INVALID_SPEC: &str = "InvalidSpec";
/// The hotkey is reserved for this resource, so no other resource can run the hotkey on the subnet.
pub const HOTKEY_RESERVED: &str = "HotkeyReserved";
/// The operator reads the chain, and the values in the status are recent.
pub const CHAIN_SYNCED: &str = "ChainSynced";
/// The hotkey has a uid on the subnet.
pub const REGISTERED: &str = "Registered";
/// The total stake reaches the Network's minimum.
pub const STAKE_SUFFICIENT: &str = "StakeSufficient";
/// The validator has a validator permit, so its weights have an effect.
pub const VALIDATOR_PERMIT: &str = "ValidatorPermit";
/// In each mechanism that the validator uses, the last weights are younger than the activity cutoff, and no commit is lost.
pub const WEIGHTS_CURRENT: &str = "WeightsCurrent";
/// The chain has an axon for the hotkey.
pub const AXON_PUBLISHED: &str = "AxonPublished";
/// The spec exposes the port that the program has published on the chain. Only nodes with such an axon have this condition.
pub const AXON_EXPOSED: &str = "AxonExposed";
/// The miner's program listens, and the requests of validators do not fail. Only miners with an axon have this condition.
pub const SERVING: &str = "Serving";
/// The validator is a voter of the Raft group.
pub const VOTER: &str = "Voter";
/// The validator writes the snapshots of the store that the Network has scheduled. Absent without a schedule.
pub const SNAPSHOTS_WRITTEN: &str = "SnapshotsWritten";
/// The node's persistent volumes are bound.
pub const VOLUME_BOUND: &str = "VolumeBound";
/// All standbys are ready to take over. Only with `spec.replicas`.
pub const STANDBYS_READY: &str = "StandbysReady";
/// The last checkpoint of `spec.state` has succeeded. Only with `spec.replicas`.
pub const STATE_COPIED: &str = "StateCopied";
/// A move has left volumes or newer files on another Kubernetes node. The message names their data, and how to get it back. Absent otherwise.
pub const DATA_LEFT_BEHIND: &str = "DataLeftBehind";
/// The hotkey is its own coldkey, or its account has more than 1 TAO, and the program can get a hash signed. Absent otherwise.
pub const FUNDS_EXPOSED: &str = "FundsExposed";
/// The sidecar holds the signing lease of the hotkey. If not, reason and message are those of the sidecar's signer.
pub const SIGNING: &str = "Signing";
/// The hook has loaded in the program. Only with `spec.wallet` in mode `Sidecar`.
pub const WALLET_HOOK: &str = "WalletHook";
/// No message or call of the program was refused recently. Only with `spec.wallet` in mode `Sidecar`.
pub const WALLET_REQUESTS: &str = "WalletRequests";
/// The running pod matches the spec. If not, reason and message show what the operator waits for, or what was rejected.
pub const UP_TO_DATE: &str = "UpToDate";
/// The pod has the newest image that `spec.updates` follows. Absent without that field.
pub const IMAGE_CURRENT: &str = "ImageCurrent";
/// The endpoint answers without a long wait for its rate limit. If this stays false, the fleet needs its own node.
pub const ENDPOINT_SUFFICIENT: &str = "EndpointSufficient";
/// The nodes use the endpoints of the Network's spec. A new endpoint must answer first.
pub const ENDPOINTS_ACCEPTED: &str = "EndpointsAccepted";
/// The sidecars reach each endpoint over TLS, or the chain is local. Otherwise a program can answer in an endpoint's place.
pub const ENDPOINTS_ENCRYPTED: &str = "EndpointsEncrypted";
/// The Network is deleted, and stays until its nodes are gone. Absent otherwise.
pub const IN_USE: &str = "InUse";
/// The Raft group of the validators has a leader.
pub const LEADER_ELECTED: &str = "LeaderElected";
/// The validators of all owners are in the group. Only with `group.external` or `group.join`.
pub const MEMBERS_JOINED: &str = "MembersJoined";
/// Miners cannot escape a rule in `store.deny` by gaining stake. Only on Networks with such rules.
pub const DENY_RULES_EFFECTIVE: &str = "DenyRulesEffective";
/// `spec.suspend` is true.
pub const SUSPENDED: &str = "Suspended";

/// Reasons, grouped by the condition that uses them first.
pub mod reason {
    /// Keys that are denied to miners are open to a miner with a validator permit and the minimum stake.
    pub const ESCAPABLE_BY_STAKE: &str = "EscapableByStake";
    /// The condition has its normal value.
    pub const AS_EXPECTED: &str = "AsExpected";
    /// The operator has not checked the condition yet, or lacks the data to do so.
    pub const UNKNOWN: &str = "Unknown";

    /// A field of the spec has an invalid value.
    pub const INVALID_FIELD: &str = "InvalidField";
    /// The Secret in `hotkeySecretRef` does not exist, or has no such key.
    pub const SECRET_NOT_FOUND: &str = "SecretNotFound";
    /// The Secret in `hotkeySecretRef` contains no valid hotkey file.
    pub const INVALID_SECRET: &str = "InvalidSecret";
    /// A ConfigMap that the spec names does not exist, or has no such key.
    pub const CONFIG_MAP_NOT_FOUND: &str = "ConfigMapNotFound";
    /// The Network in `networkRef` does not exist.
    pub const NETWORK_NOT_FOUND: &str = "NetworkNotFound";
    /// The operator cannot read the Network in `networkRef`, because a value is invalid.
    pub const NETWORK_UNREADABLE: &str = "NetworkUnreadable";
    /// The API server rejected an object that the operator creates from the spec: an invalid value, a quota, a missing right,
    /// or a webhook that is down.
    pub const REJECTED: &str = "RejectedByApiServer";
    /// Another program answers on a port of the machine that the node would open for the first time.
    pub const PORT_IN_USE: &str = "PortInUse";

    /// A hostile program could take the funds of the hotkey's own account with a signed limit order.
    pub const FUNDS_EXPOSED: &str = "FundsExposed";

    /// The node has the reservation, but neither the key, a signature of its remote signer, nor a grant. A node with the key takes it.
    pub const HOTKEY_UNPROVED: &str = "HotkeyUnproved";
    /// Another Validator or Miner has reserved the hotkey.
    pub const HOTKEY_IN_USE: &str = "HotkeyInUse";
    /// The genesis hash of the chain is unknown, so the hotkey cannot be reserved yet.
    pub const WAITING_FOR_CHAIN: &str = "WaitingForChain";

    /// The hotkey has no uid on the subnet.
    pub const NOT_REGISTERED: &str = "NotRegistered";
    /// `swap_hotkey` has given the neuron to another hotkey.
    pub const HOTKEY_SWAPPED: &str = "HotkeySwapped";
    /// The chain has given the netuid to another subnet. Also a reason of `ChainSynced`.
    pub const SUBNET_REPLACED: &str = "SubnetReplaced";
    /// Another coldkey than `spec.coldkey` owns the hotkey.
    pub const COLDKEY_MISMATCH: &str = "ColdkeyMismatch";
    /// The stake weight is below the Network's minimum.
    pub const BELOW_MINIMUM_STAKE: &str = "BelowMinimumStake";
    /// The validator got no validator permit in the last epoch.
    pub const NO_VALIDATOR_PERMIT: &str = "NoValidatorPermit";
    /// The subnet has Null consensus, and another validator has its only permit. This validator does not set weights.
    pub const NULL_CONSENSUS: &str = "NullConsensus";
    /// The hotkey has not set weights since its registration.
    pub const WEIGHTS_NEVER_SET: &str = "WeightsNeverSet";
    /// The last weights are too old to have an effect.
    pub const WEIGHTS_STALE: &str = "WeightsStale";
    /// The chain has dropped committed weights, and has applied no newer ones.
    pub const COMMIT_LOST: &str = "CommitLost";
    /// The chain's runtime lacks a storage entry or API that the sidecar needs for weights.
    pub const RUNTIME_UNSUPPORTED: &str = "RuntimeUnsupported";
    /// The chain names a port that neither `spec.axon` nor a `hostPort` exposes.
    pub const PORT_CLOSED: &str = "PortClosed";
    /// `spec.axon.exposure` is `None`, or a validator has published the default port and does not expose it.
    pub const NOT_EXPOSED: &str = "NotExposed";
    /// The chain has no axon for the hotkey.
    pub const AXON_NOT_PUBLISHED: &str = "AxonNotPublished";

    /// The program has never opened the port of its axon. Many miners need none, so this is no fault.
    pub const NEVER_LISTENED: &str = "NeverListened";
    /// The program has closed the port of its axon.
    pub const NOT_LISTENING: &str = "NotListening";
    /// The last requests of validators got a server error, or no response.
    pub const REQUESTS_FAILING: &str = "RequestsFailing";

    /// The program has not started, or has just started.
    pub const WAITING_FOR_HOOK: &str = "WaitingForHook";
    /// The program runs without the hook, so it cannot sign.
    pub const HOOK_NOT_LOADED: &str = "HookNotLoaded";
    /// The sidecar or the hook refused a message or call of the program. Also the reason of the Event.
    pub const SIGNATURE_REFUSED: &str = "SignatureRefused";

    /// The pod is being created or is starting.
    pub const POD_STARTING: &str = "PodStarting";
    /// A container of the pod fails repeatedly.
    pub const POD_FAILING: &str = "PodFailing";
    /// A validator's program runs, but another container of its template fails repeatedly.
    pub const SIDE_CONTAINER_FAILING: &str = "SideContainerFailing";
    /// No Kubernetes node can run the pod.
    pub const POD_UNSCHEDULABLE: &str = "PodUnschedulable";
    /// The pod's Kubernetes node is silent, off or drained, and the pod has not moved yet.
    pub const WAITING_FOR_MACHINE: &str = "WaitingForMachine";
    /// The pod's server works under a new name, and its volumes are bound to the old one.
    pub const MACHINE_RENAMED: &str = "MachineRenamed";
    /// A volume could not follow its pod to another Kubernetes node.
    pub const VOLUME_CANNOT_MOVE: &str = "VolumeCannotMove";
    /// The program has started from an outdated checkpoint, and another volume has newer files.
    pub const CHECKPOINT_OUTDATED: &str = "CheckpointOutdated";
    /// The checkpoint lacks data that the validator keeps writing, so a failover waits for the disk.
    pub const DATA_NOT_COPIED: &str = "DataNotCopied";
    /// The checkpoint lacks only files that do not change, such as a model. A failover does not wait for them.
    pub const STATIC_FILES_SKIPPED: &str = "StaticFilesSkipped";
    /// The checkpoint lacks the files from before the update that is on trial, so a rollback on a standby could not restore them.
    pub const NO_ROLLBACK_COPY: &str = "NoRollbackCopy";
    /// The pod was created by an earlier release, whose checkpoints lack the git checkout and the home directory.
    pub const CHECKOUT_NOT_COPIED: &str = "CheckoutNotCopied";
    /// The old pod is terminating. The operator creates the new pod after that.
    pub const REPLACING: &str = "Replacing";
    /// The pod waits, because another pod of the Network restarts first.
    pub const ONE_AT_A_TIME: &str = "OneAtATime";
    /// The pod waits, because another validator has just restarted, or because its own trial has not ended.
    pub const SETTLING: &str = "Settling";
    /// The pod waits, because the group would lose its majority without this validator.
    pub const QUORUM_AT_RISK: &str = "QuorumAtRisk";
    /// The group has voters of other owners, and the validator waits for its turn to restart.
    pub const AWAITING_TURN: &str = "AwaitingTurn";
    /// The validator is being deleted, or gets another hotkey. Its pod runs until the other validators do not need it for the
    /// group.
    pub const LEAVING_GROUP: &str = "LeavingGroup";
    /// Only operators of earlier releases use it, for a pod that waits for the weights of this epoch.
    pub const WEIGHTS_DUE: &str = "WeightsDue";
    /// The pod is not replaced, because the same change failed on another node.
    pub const HELD_BACK: &str = "HeldBack";
    /// The pod waits, because another node tries the same change first.
    pub const AWAITING_CANARY: &str = "AwaitingCanary";
    /// A new endpoint does not serve the chain, so the nodes keep their endpoints.
    pub const ENDPOINT_FAILED: &str = "EndpointFailed";
    /// The new pod does not work, so the last working pod runs again.
    pub const ROLLED_BACK: &str = "RolledBack";
    /// The new pod does not work, and stays, because the last working pod does not work either.
    pub const ROLLBACK_FAILED: &str = "RollbackFailed";
    /// The pod fetches or installs a commit of `spec.source`.
    pub const INSTALLING: &str = "Installing";
    /// The operator cannot find the commit of a new `spec.source`. The last working pod runs in the meantime.
    pub const SOURCE_UNRESOLVED: &str = "SourceUnresolved";
    /// The pod runs until its Kubernetes node has the next images.
    pub const DOWNLOADING: &str = "Downloading";
    /// The pod stays, because its Kubernetes node cannot pull the next images.
    pub const DOWNLOAD_FAILED: &str = "DownloadFailed";
    /// The persistent volume is not bound.
    pub const VOLUME_PENDING: &str = "VolumePending";
    /// `spec.suspend` is true.
    pub const SUSPENDED: &str = "Suspended";
    /// `spec.paused` is true, so the operator changes nothing.
    pub const PAUSED: &str = "Paused";
    /// `spec.rollout.paused` of the Network is true, so the pod is not replaced.
    pub const ROLLOUT_PAUSED: &str = "RolloutPaused";
    /// The hotkey signs for another Validator or Miner, whose sidecar is of an earlier release.
    pub const HOTKEY_SHARED: &str = "HotkeyShared";
    /// The sidecar signs, but the previous pod seems to set weights too, from a machine that is cut off.
    pub const PREVIOUS_POD_ACTIVE: &str = "PreviousPodActive";
    /// The chain's runtime lacks something that the metagraph needs. Signing continues.
    pub const METAGRAPH_UNREADABLE: &str = "MetagraphUnreadable";
    /// The sidecar signs, but cannot write its journal.
    pub const JOURNAL_IN_MEMORY: &str = "JournalInMemory";
    /// The resource is being deleted.
    pub const DELETING: &str = "Deleting";

    /// A new image waits for its delay, its download, its window, or the next weights.
    pub const UPDATE_PENDING: &str = "UpdatePending";
    /// A new image waits for `updates.approvedDigest`.
    pub const AWAITING_APPROVAL: &str = "AwaitingApproval";
    /// A new image is on trial.
    pub const UPDATING: &str = "Updating";
    /// The newest image was rolled back.
    pub const UPDATE_FAILED: &str = "UpdateFailed";
    /// The registry lacks the repository, the tag, or a version in the range.
    pub const IMAGE_NOT_FOUND: &str = "ImageNotFound";
    /// The registry does not answer.
    pub const REGISTRY_UNREACHABLE: &str = "RegistryUnreachable";
    /// The registry has reported its rate limit.
    pub const REGISTRY_RATE_LIMITED: &str = "RegistryRateLimited";
    /// The registry refuses the pod's pull secrets.
    pub const REGISTRY_DENIED: &str = "RegistryDenied";

    /// The validator is a learner of the Raft group.
    pub const LEARNER: &str = "Learner";
    /// The validator is not in the Raft group yet.
    pub const NOT_IN_GROUP: &str = "NotInGroup";
    /// The validator cannot take part in the Raft group. It signs and serves its API anyway.
    pub const GROUP_FAULT: &str = "GroupFault";
    /// Most voters of the group are gone.
    pub const QUORUM_LOST: &str = "QuorumLost";
    /// The last scheduled snapshot of the store failed.
    pub const SNAPSHOT_FAILED: &str = "SnapshotFailed";
    /// The sidecar does not respond.
    pub const SIDECAR_UNREACHABLE: &str = "SidecarUnreachable";
}
