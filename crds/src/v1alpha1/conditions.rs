//! Condition types and reasons. The operator and the tests share these constants.

/// The Validator, Miner or Network is healthy. For a validator, this means that it can sign, its weights are current
/// and it holds a permit. When false, the reason and message identify the first problem to fix.
pub const READY: &str = "Ready";
/// The spec, or an object that it references, is invalid. The operator applies no changes until you fix it.
pub const INVALID_SPEC: &str = "InvalidSpec";
/// The hotkey is reserved for this resource, so no other resource can use it on the same subnet.
pub const HOTKEY_RESERVED: &str = "HotkeyReserved";
/// The operator can read the chain, and the chain data in the status is up to date.
pub const CHAIN_SYNCED: &str = "ChainSynced";
/// The hotkey is registered on the subnet and has a UID.
pub const REGISTERED: &str = "Registered";
/// The total stake meets the Network's minimum.
pub const STAKE_SUFFICIENT: &str = "StakeSufficient";
/// The validator holds a validator permit, so its weights count towards consensus.
pub const VALIDATOR_PERMIT: &str = "ValidatorPermit";
/// In every mechanism that the validator uses, its latest weights are within the activity cutoff and no weight commit
/// has been lost.
pub const WEIGHTS_CURRENT: &str = "WeightsCurrent";
/// An axon is published on chain for the hotkey.
pub const AXON_PUBLISHED: &str = "AxonPublished";
/// The spec exposes the axon port that your code published on chain. Present only if your code has published an axon.
pub const AXON_EXPOSED: &str = "AxonExposed";
/// The miner is listening, and requests from validators are not failing. Present only on miners with an axon.
pub const SERVING: &str = "Serving";
/// The validator is a voting member of the Raft group.
pub const VOTER: &str = "Voter";
/// The validator is writing the store snapshots scheduled in the Network. Present only if a schedule is configured.
pub const SNAPSHOTS_WRITTEN: &str = "SnapshotsWritten";
/// The validator's or miner's PVCs are bound.
pub const VOLUME_BOUND: &str = "VolumeBound";
/// All standbys are ready to take over. Present only if `spec.replicas` is set.
pub const STANDBYS_READY: &str = "StandbysReady";
/// The latest checkpoint of `spec.state` succeeded. Present only if `spec.replicas` is set.
pub const STATE_COPIED: &str = "StateCopied";
/// A failover or switchover left volumes or newer files on another Kubernetes node. The message describes the data and
/// how to recover it. Present only when true.
pub const DATA_LEFT_BEHIND: &str = "DataLeftBehind";
/// Funds are at risk: the hotkey is its own coldkey or its account holds more than 1 TAO including stake, and your code
/// can still have hashes signed. The message says why. Present only when true.
pub const FUNDS_EXPOSED: &str = "FundsExposed";
/// The sidecar holds the hotkey's signing Lease. When false, the reason and message come from the sidecar's signer.
pub const SIGNING: &str = "Signing";
/// The Python hook has loaded in your container. Present only if `spec.wallet` uses `Sidecar` mode.
pub const WALLET_HOOK: &str = "WalletHook";
/// No request to sign a message or call was refused recently. Present only if `spec.wallet` uses `Sidecar` mode.
pub const WALLET_REQUESTS: &str = "WalletRequests";
/// The running pod matches the spec. When false, the reason and message explain what the operator is waiting for or
/// what was rejected.
pub const UP_TO_DATE: &str = "UpToDate";
/// The pod and its sidecar are recent enough for this operator. Present only when false.
pub const SUPPORTED: &str = "Supported";
/// The pod runs the latest image selected by `spec.updates`. Present only if auto-update is enabled.
pub const IMAGE_CURRENT: &str = "ImageCurrent";
/// The chain endpoint's rate limit is not causing long delays. If this remains false, you need your own subtensor node.
pub const ENDPOINT_SUFFICIENT: &str = "EndpointSufficient";
/// Validators and miners are using the endpoints in the Network's spec. A new endpoint is accepted only after it
/// responds.
pub const ENDPOINTS_ACCEPTED: &str = "EndpointsAccepted";
/// The sidecars connect to every endpoint over TLS, or the chain is local. When false, a pod could impersonate the
/// chain endpoint.
pub const ENDPOINTS_ENCRYPTED: &str = "EndpointsEncrypted";
/// Deletion of the Network is blocked until its Validators and Miners are deleted. Present only when true.
pub const IN_USE: &str = "InUse";
/// The validators' Raft group has a leader.
pub const LEADER_ELECTED: &str = "LeaderElected";
/// Every owner's validators have joined the group. Present only if `group.external` or `group.join` is set.
pub const MEMBERS_JOINED: &str = "MembersJoined";
/// The store reserves the quota of every miner. Present only when false.
pub const QUOTAS_RESERVED: &str = "QuotasReserved";
/// `spec.suspend` is true.
pub const SUSPENDED: &str = "Suspended";
/// A backup, restore or migration keeps the validator or miner from running. The message names each hold, and the
/// command that ends it.
pub const HELD: &str = "Held";

/// Reasons, grouped by the condition that uses them first.
pub mod reason {
    /// The quotas of the subnet's miners add up to more than half of `store.sizeMiB`.
    pub const STORE_TOO_SMALL: &str = "StoreTooSmall";
    /// The store keeps the rules of an earlier release, because a validator has not passed a trial with the new sidecar.
    pub const STORE_UPGRADE_PENDING: &str = "StoreUpgradePending";
    /// The condition is in its normal state.
    pub const AS_EXPECTED: &str = "AsExpected";
    /// The operator has not evaluated the condition yet, or does not have the data it needs.
    pub const UNKNOWN: &str = "Unknown";

    /// A spec field contains an invalid value.
    pub const INVALID_FIELD: &str = "InvalidField";
    /// The Secret or key referenced by `hotkeySecretRef` does not exist.
    pub const SECRET_NOT_FOUND: &str = "SecretNotFound";
    /// The Secret referenced by `hotkeySecretRef` does not contain a valid hotkey file.
    pub const INVALID_SECRET: &str = "InvalidSecret";
    /// A ConfigMap or ConfigMap key referenced by the spec does not exist.
    pub const CONFIG_MAP_NOT_FOUND: &str = "ConfigMapNotFound";
    /// The Network referenced by `networkRef` does not exist.
    pub const NETWORK_NOT_FOUND: &str = "NetworkNotFound";
    /// The operator cannot parse the Network referenced by `networkRef`, because it contains an invalid value.
    pub const NETWORK_UNREADABLE: &str = "NetworkUnreadable";
    /// The API server rejected an object that the operator generated from the spec. Possible causes are an invalid
    /// value, a quota, missing permissions or an unavailable webhook.
    pub const REJECTED: &str = "RejectedByApiServer";
    /// A host port that the validator or miner is about to open for the first time is already in use by another
    /// process.
    pub const PORT_IN_USE: &str = "PortInUse";

    /// Malicious code could drain the hotkey's own account by having a limit order signed.
    pub const FUNDS_EXPOSED: &str = "FundsExposed";

    /// This resource holds the reservation, but has not proved control of the hotkey with the key, a remote signer's
    /// signature or a delegate grant. A Validator or Miner that has the key can take over the reservation.
    pub const HOTKEY_UNPROVED: &str = "HotkeyUnproved";
    /// Another Validator or Miner has reserved the hotkey.
    pub const HOTKEY_IN_USE: &str = "HotkeyInUse";
    /// The hotkey cannot be reserved until the operator knows the chain's genesis hash.
    pub const WAITING_FOR_CHAIN: &str = "WaitingForChain";

    /// The hotkey is not registered on the subnet.
    pub const NOT_REGISTERED: &str = "NotRegistered";
    /// The neuron was transferred to another hotkey with `swap_hotkey`.
    pub const HOTKEY_SWAPPED: &str = "HotkeySwapped";
    /// The netuid was reassigned to a different subnet. This reason also appears on `ChainSynced`.
    pub const SUBNET_REPLACED: &str = "SubnetReplaced";
    /// The coldkey that owns the hotkey does not match `spec.coldkey`.
    pub const COLDKEY_MISMATCH: &str = "ColdkeyMismatch";
    /// The stake weight is below the Network's minimum.
    pub const BELOW_MINIMUM_STAKE: &str = "BelowMinimumStake";
    /// The validator did not receive a validator permit in the last epoch.
    pub const NO_VALIDATOR_PERMIT: &str = "NoValidatorPermit";
    /// The subnet uses Null consensus and another validator holds the only permit, so this validator does not set
    /// weights.
    pub const NULL_CONSENSUS: &str = "NullConsensus";
    /// The hotkey has not set weights since its registration.
    pub const WEIGHTS_NEVER_SET: &str = "WeightsNeverSet";
    /// The latest weights are older than the activity cutoff, so the chain ignores them, or none were set in that time.
    pub const WEIGHTS_STALE: &str = "WeightsStale";
    /// The chain dropped a weight commit and has not applied newer weights since.
    pub const COMMIT_LOST: &str = "CommitLost";
    /// The chain runtime is missing a storage entry or API that the sidecar needs to set weights.
    pub const RUNTIME_UNSUPPORTED: &str = "RuntimeUnsupported";
    /// The port published on chain is not exposed by `spec.axon` or a `hostPort`.
    pub const PORT_CLOSED: &str = "PortClosed";
    /// `spec.axon.exposure` is `None`, or a validator has published the default port and does not expose it.
    pub const NOT_EXPOSED: &str = "NotExposed";
    /// No axon is published on chain for the hotkey.
    pub const AXON_NOT_PUBLISHED: &str = "AxonNotPublished";

    /// The miner has never opened its axon port. This is not an error, because many miners do not need an axon.
    pub const NEVER_LISTENED: &str = "NeverListened";
    /// The miner has stopped listening on its axon port.
    pub const NOT_LISTENING: &str = "NotListening";
    /// Recent requests from validators ended in a server error or received no response.
    pub const REQUESTS_FAILING: &str = "RequestsFailing";

    /// Your container has not started yet, or started too recently to have loaded the Python hook.
    pub const WAITING_FOR_HOOK: &str = "WaitingForHook";
    /// Your code is running without the Python hook, so it cannot sign.
    pub const HOOK_NOT_LOADED: &str = "HookNotLoaded";
    /// The sidecar or the hook refused to sign a message or call. The corresponding Event uses the same reason.
    pub const SIGNATURE_REFUSED: &str = "SignatureRefused";

    /// The pod is being created or is starting.
    pub const POD_STARTING: &str = "PodStarting";
    /// A container in the pod is failing repeatedly.
    pub const POD_FAILING: &str = "PodFailing";
    /// The validator is running, but another container in its template is failing repeatedly.
    pub const SIDE_CONTAINER_FAILING: &str = "SideContainerFailing";
    /// The pod cannot be scheduled on any Kubernetes node.
    pub const POD_UNSCHEDULABLE: &str = "PodUnschedulable";
    /// The pod's Kubernetes node is unreachable, powered off or drained, and the pod has not failed over yet.
    pub const WAITING_FOR_MACHINE: &str = "WaitingForMachine";
    /// The pod's Kubernetes node was renamed, and the volumes are still bound to the old name.
    pub const MACHINE_RENAMED: &str = "MachineRenamed";
    /// A volume could not be moved to the pod's new Kubernetes node.
    pub const VOLUME_CANNOT_MOVE: &str = "VolumeCannotMove";
    /// The validator started from an outdated checkpoint. Another volume contains newer files.
    pub const CHECKPOINT_OUTDATED: &str = "CheckpointOutdated";
    /// Data that the validator is actively writing is missing from the checkpoint, so a failover waits for the original
    /// volume.
    pub const DATA_NOT_COPIED: &str = "DataNotCopied";
    /// The checkpoint omits only static files, such as a model. They do not delay a failover.
    pub const STATIC_FILES_SKIPPED: &str = "StaticFilesSkipped";
    /// An update is on trial and the checkpoint does not include the pre-update files, so a rollback on a standby could
    /// not restore them.
    pub const NO_ROLLBACK_COPY: &str = "NoRollbackCopy";
    /// The pod was created by an earlier Mycelium release, whose checkpoints do not include the git checkout or the
    /// home directory.
    pub const CHECKOUT_NOT_COPIED: &str = "CheckoutNotCopied";
    /// The sidecar is too old for this operator. It keeps running, but the next pod gets the default sidecar image.
    pub const SIDECAR_TOO_OLD: &str = "SidecarTooOld";
    /// An operator that is no longer supported created the pod. It keeps running until you restart it.
    pub const POD_TOO_OLD: &str = "PodTooOld";
    /// The operator is waiting for the old pod to terminate before it creates the new one.
    pub const REPLACING: &str = "Replacing";
    /// The restart is waiting for another pod in the Network to restart first.
    pub const ONE_AT_A_TIME: &str = "OneAtATime";
    /// The restart is delayed because another validator has just restarted, or because this pod is still on trial.
    pub const SETTLING: &str = "Settling";
    /// The restart is delayed because the Raft group would lose quorum without this validator.
    pub const QUORUM_AT_RISK: &str = "QuorumAtRisk";
    /// The group includes voters run by other owners, and this validator is waiting for its turn to restart.
    pub const AWAITING_TURN: &str = "AwaitingTurn";
    /// The validator is being deleted or is changing its hotkey. Its pod continues to run until the Raft group can do
    /// without it.
    pub const LEAVING_GROUP: &str = "LeavingGroup";
    /// The new hotkey is not registered on the subnet. The pod keeps running with the old hotkey until you swap the
    /// hotkeys on the chain or register the new one.
    pub const AWAITING_REGISTRATION: &str = "AwaitingRegistration";
    /// The change is not applied to this pod because it failed on another validator or miner.
    pub const HELD_BACK: &str = "HeldBack";
    /// The change is being tested on another validator or miner first.
    pub const AWAITING_CANARY: &str = "AwaitingCanary";
    /// A new endpoint does not serve the chain, so validators and miners continue to use the previous endpoints.
    pub const ENDPOINT_FAILED: &str = "EndpointFailed";
    /// The new pod failed, so the operator rolled back to the last working revision.
    pub const ROLLED_BACK: &str = "RolledBack";
    /// The new revision failed, but remains deployed because the rollback also failed.
    pub const ROLLBACK_FAILED: &str = "RollbackFailed";
    /// The pod is fetching or installing a git commit from `spec.source`.
    pub const INSTALLING: &str = "Installing";
    /// The operator cannot resolve the new `spec.source` to a git commit. The last working revision runs in the
    /// meantime.
    pub const SOURCE_UNRESOLVED: &str = "SourceUnresolved";
    /// The current pod continues to run while its Kubernetes node pulls the new images.
    pub const DOWNLOADING: &str = "Downloading";
    /// The Kubernetes node cannot pull the new images, so the current pod is not replaced.
    pub const DOWNLOAD_FAILED: &str = "DownloadFailed";
    /// The PVC is not bound.
    pub const VOLUME_PENDING: &str = "VolumePending";
    /// `spec.suspend` is true.
    pub const SUSPENDED: &str = "Suspended";
    /// A restore is writing to the volumes, or was interrupted. This counts as a failure after 15 minutes.
    pub const RESTORING: &str = "Restoring";
    /// The migration was reverted, so the old process may be running with the same hotkey.
    pub const MIGRATION_REVERTED: &str = "MigrationReverted";
    /// The data comes from the backup of another server, which may still be running with the same hotkey.
    pub const RESTORE_UNCONFIRMED: &str = "RestoreUnconfirmed";
    /// A backup is copying the volumes. If the backup is killed, its hold ends within a minute.
    pub const BACKING_UP: &str = "BackingUp";
    /// `kubectl mycelium shell` has the files open. If that command is killed, its hold ends within a minute.
    pub const SHELL_OPEN: &str = "ShellOpen";
    /// The data of an imported validator or miner has not arrived yet.
    pub const WAITING_FOR_DATA: &str = "WaitingForData";
    /// A restore is loading the store, for which only the sidecar runs. This counts as a failure after 15 minutes.
    pub const RESTORING_STORE: &str = "RestoringStore";
    /// The ConfigMap with the holds is damaged or has a newer format. A running pod continues, but no pod is created.
    pub const HOLDS_UNREADABLE: &str = "HoldsUnreadable";
    /// `spec.paused` is true, so the operator does not apply changes.
    pub const PAUSED: &str = "Paused";
    /// The Network's `spec.rollout.paused` is true, so the pod is not replaced.
    pub const ROLLOUT_PAUSED: &str = "RolloutPaused";
    /// The sidecar is signing, but the previous pod appears to be setting weights as well, from an unreachable
    /// Kubernetes node.
    pub const PREVIOUS_POD_ACTIVE: &str = "PreviousPodActive";
    /// The sidecar is signing, but another process has used the hotkey on this subnet within the last day.
    pub const FOREIGN_SIGNER_SEEN: &str = "ForeignSignerSeen";
    /// The chain runtime does not provide everything needed to read the metagraph. Signing is not affected.
    pub const METAGRAPH_UNREADABLE: &str = "MetagraphUnreadable";
    /// The sidecar is signing, but cannot write its journal to disk.
    pub const JOURNAL_IN_MEMORY: &str = "JournalInMemory";
    /// The resource is being deleted.
    pub const DELETING: &str = "Deleting";

    /// An update is waiting for its configured delay, the image download, the update window, or the first pod to
    /// work.
    pub const UPDATE_PENDING: &str = "UpdatePending";
    /// An update is waiting for approval through `updates.approvedDigest`.
    pub const AWAITING_APPROVAL: &str = "AwaitingApproval";
    /// A new image is on trial.
    pub const UPDATING: &str = "Updating";
    /// The newest image was rolled back.
    pub const UPDATE_FAILED: &str = "UpdateFailed";
    /// The repository or tag does not exist in the registry, or no version matches the range.
    pub const IMAGE_NOT_FOUND: &str = "ImageNotFound";
    /// A tag looks like a newer version in the range of `updates.versions`, but is not installed. The message names it.
    pub const TAG_SKIPPED: &str = "TagSkipped";
    /// `source.ref` is the hash of a git commit, so no newer commit is installed.
    pub const PINNED: &str = "Pinned";
    /// The registry is not responding.
    pub const REGISTRY_UNREACHABLE: &str = "RegistryUnreachable";
    /// The registry is rate-limiting the operator.
    pub const REGISTRY_RATE_LIMITED: &str = "RegistryRateLimited";
    /// The registry rejected the pod's image pull secrets.
    pub const REGISTRY_DENIED: &str = "RegistryDenied";

    /// The validator is a learner (non-voting member) in the Raft group.
    pub const LEARNER: &str = "Learner";
    /// The validator has not joined the Raft group yet.
    pub const NOT_IN_GROUP: &str = "NotInGroup";
    /// The validator cannot participate in the Raft group. Its sidecar continues to sign and serve the API.
    pub const GROUP_FAULT: &str = "GroupFault";
    /// The Raft group has lost a majority of its voters.
    pub const QUORUM_LOST: &str = "QuorumLost";
    /// The last scheduled snapshot of the store failed.
    pub const SNAPSHOT_FAILED: &str = "SnapshotFailed";
    /// The sidecar is not responding.
    pub const SIDECAR_UNREACHABLE: &str = "SidecarUnreachable";
}
