//! The `Validator` resource.

use kube::{CustomResource, KubeSchema};
use serde::{Deserialize, Serialize};

use super::{
    AxonExposure, AxonSpec, FailoverSpec, NetworkRef, PodTemplate, SecretKeyRef, SidecarOverrides, SignerSpec,
    SourceSpec, StateSpec, StorageSpec, UpdatesSpec, WalletSpec, WatchdogSpec, WorkloadStatus,
};

/// Desired state of the Validator.
#[derive(CustomResource, Debug, Clone, PartialEq, Serialize, Deserialize, KubeSchema)]
#[kube(
    group = "mycelium.network",
    version = "v1alpha1",
    kind = "Validator",
    namespaced,
    status = "WorkloadStatus",
    derive = "PartialEq",
    shortname = "val",
    category = "bittensor",
    doc = "A Bittensor validator on one subnet. The operator runs it as one pod with one hotkey, plus optional standbys.",
    validation = Rule::new("!self.metadata.name.contains('.')").message("metadata.name contains a dot: use letters, digits and dashes"),
    validation = Rule::new("size(self.metadata.name) <= 47").message("metadata.name is too long: use at most 47 characters"),
    printcolumn(name = "Ready", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].status"),
    printcolumn(name = "Netuid", type_ = "integer", json_path = ".status.netuid"),
    printcolumn(name = "UID", type_ = "integer", json_path = ".status.neuron.uid"),
    printcolumn(name = "Stake", type_ = "string", json_path = ".status.neuron.stake"),
    printcolumn(name = "Permit", type_ = "boolean", json_path = ".status.neuron.validatorPermit"),
    printcolumn(name = "VTrust", type_ = "string", json_path = ".status.neuron.vtrust"),
    printcolumn(name = "Weights-Age", type_ = "date", json_path = ".status.neuron.lastWeightsTime"),
    printcolumn(name = "Role", type_ = "string", json_path = ".status.group.sharedRole"),
    printcolumn(name = "Axon", type_ = "string", json_path = ".status.neuron.axon.endpoint"),
    printcolumn(name = "Pending", type_ = "string", json_path = ".status.pod.pending"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    printcolumn(name = "Reason", type_ = "string", priority = "1", json_path = ".status.conditions[?(@.type==\"Ready\")].reason"),
    printcolumn(name = "Signs", type_ = "string", priority = "1", json_path = ".status.conditions[?(@.type==\"Signing\")].status"),
    printcolumn(name = "Wallet", type_ = "string", priority = "1", json_path = ".status.wallet.mode"),
    printcolumn(name = "Checkpoint", type_ = "date", priority = "1", json_path = ".status.checkpoint.time"),
    printcolumn(name = "Network", type_ = "string", priority = "1", json_path = ".spec.networkRef.name"),
    printcolumn(name = "Hotkey", type_ = "string", priority = "1", json_path = ".status.hotkey"),
    printcolumn(name = "Tier", type_ = "string", priority = "1", json_path = ".status.group.tier"),
    printcolumn(name = "Update", type_ = "string", priority = "1", json_path = ".status.conditions[?(@.type==\"UpToDate\")].message"),
    selectable = ".spec.networkRef.name"
)]
#[x_kube(validation = Rule::new("!has(self.watchdog) || !has(self.watchdog.restartAfterSeconds)")
    .message("watchdog.restartAfterSeconds is for miners: use watchdog.restartAfterEpochs"))]
#[x_kube(validation = Rule::new("has(self.hotkeySecretRef) || (has(self.signer) && (has(self.signer.remote) || has(self.signer.delegate)))")
    .message("hotkeySecretRef is required: name the Secret with the hotkey file, or set signer.remote or signer.delegate"))]
#[x_kube(validation = Rule::new("!has(self.hotkeySecretRef) || !has(self.signer) || !(has(self.signer.remote) || has(self.signer.delegate))")
    .message("hotkeySecretRef cannot be combined with signer.remote or signer.delegate, which keep the hotkey outside the cluster: remove one of them"))]
#[x_kube(validation = Rule::new("has(self.hotkey) || (has(self.hotkeySecretRef) && !has(self.hotkeySecretRef.passwordKey))")
    .message("hotkey is required if the hotkey file is encrypted or outside the cluster: enter the SS58 address of the hotkey"))]
#[x_kube(validation = Rule::new("!has(self.wallet) || self.wallet.mode != 'Mounted' || has(self.hotkeySecretRef)")
    .message("wallet.mode Mounted requires a hotkey file to mount in your container: set hotkeySecretRef instead of signer.remote or signer.delegate, or use mode Sidecar"))]
#[x_kube(validation = Rule::new("!has(self.wallet) || self.wallet.mode != 'Mounted' || !has(self.axon) || !has(self.axon.publish) || !self.axon.publish")
    .message("wallet.mode Mounted cannot be combined with axon.publish, because the sidecar does not submit transactions: let the subnet's code publish the axon, or use mode Sidecar"))]
#[x_kube(validation = Rule::new("!has(self.wallet) || self.wallet.mode != 'Mounted' || !has(self.failoverAfterSeconds)")
    .message("wallet.mode Mounted cannot be combined with failoverAfterSeconds, because a container on an unreachable Kubernetes node can still sign: remove failoverAfterSeconds, or use mode Sidecar"))]
#[x_kube(validation = Rule::new("!has(self.replicas) || self.replicas == 1 || !has(self.signer) || !has(self.signer.delegate) || has(self.signer.remote)")
    .message("more than one replica requires the hotkey, because standbys are members of the group: add signer.remote, or set replicas to 1"))]
#[serde(rename_all = "camelCase")]
pub struct ValidatorSpec {
    /// Network that defines the subnet to validate on. Cannot be changed: create a separate Validator for each subnet.
    #[serde(default)]
    #[x_kube(validation = Rule::new("self == oldSelf")
        .message("networkRef cannot be changed: to add a subnet, give its Validator another metadata.name"))]
    pub network_ref: NetworkRef,
    /// Secret that contains the hotkey file. Only the sidecar can read it, unless `wallet.mode` is `Mounted`. Changing
    /// the hotkey replaces the pod, and each hotkey uses a separate volume. Required unless `signer.remote` or
    /// `signer.delegate` is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hotkey_secret_ref: Option<SecretKeyRef>,
    /// SS58 address of the hotkey. Required if the hotkey file is encrypted or is stored outside the cluster.
    /// Default: the address in the hotkey file.
    ///
    /// Example: `5GrwvaEF5zXb26Fz9rcQpDWS57CtERHpNehXCPcNoHGKutQY`
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[1-9A-HJ-NP-Za-km-z]{46,50}$"))]
    pub hotkey: Option<String>,
    /// Configures which key the sidecar signs with and what it is allowed to sign. Default: the hotkey in
    /// `hotkeySecretRef`, with a policy suitable for any subnet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signer: Option<SignerSpec>,
    /// SS58 address of the coldkey that is expected to own the hotkey. Enter only the public address, never the private
    /// key. Default: the owner is not checked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[1-9A-HJ-NP-Za-km-z]{46,50}$"))]
    pub coldkey: Option<String>,
    /// Pod template for your containers. The operator adds the sidecar with its volumes and socket.
    ///
    /// The container name `sidecar` and volume names starting with `mycelium-` are reserved. The template cannot
    /// reference the hotkey Secret unless `wallet.mode` is `Mounted`.
    pub template: PodTemplate,
    /// Runs the subnet's code from a git repository, so that you do not need to build an image. Applies to the
    /// containers in `sidecar.containers` and implies `state`. Default: the code comes from the container image.
    ///
    /// Example: `{repository: "https://git.example/owner/subnet.git"}`
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<SourceSpec>,
    /// Provides a wallet so that code written for the Bittensor SDK or Fiber runs unmodified. Applies to the containers
    /// in `sidecar.containers`. Default: no wallet, so your code must use the sidecar API.
    ///
    /// Example: `{}`
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wallet: Option<WalletSpec>,
    /// Persistent volume for your own files, such as scores. It is mounted in the containers in `sidecar.containers`
    /// and follows `storage.retention`. With `wallet`, it also stores the rest of `~/.bittensor`. Default: a 30Gi volume
    /// if `wallet` or `source` is set, and otherwise none.
    ///
    /// Example: `{}`
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<StateSpec>,
    /// Configures when the operator rolls back or restarts a validator that is not setting weights. Default: a change
    /// is rolled back when the last weights are about to expire, and a hung validator is restarted at that time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub watchdog: Option<WatchdogSpec>,
    /// Enables auto-update of a container image, or of the git commit if `source` is set. An update that fails is
    /// rolled back. Default: disabled.
    ///
    /// Example: `{}`
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub updates: Option<UpdatesSpec>,
    /// Allow `template` to use privileged containers, capabilities such as `SYS_ADMIN`, host paths such as the Docker
    /// socket, `hostPID` or `shareProcessNamespace`. Such a container can read the hotkey of every pod on its
    /// Kubernetes node, so use `signer.remote` or a dedicated Kubernetes node. Default: false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_host_access: bool,
    /// Configures the axon port and how it is exposed to peers. Default: exposure `None` and port 8091.
    #[serde(default = "ValidatorSpec::default_axon")]
    pub axon: AxonSpec,
    /// Persistent volume for the sidecar's Raft log and state, and its journal of signed extrinsics.
    #[serde(default)]
    pub storage: StorageSpec,
    /// Overrides for the Network's sidecar settings.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sidecar: Option<SidecarOverrides>,
    /// Stop the pod. All other objects and the status are preserved. Default: false.
    #[serde(default)]
    pub suspend: bool,
    /// Pause reconciliation of this Validator. The operator does not modify its objects or restart its pod, but still
    /// updates the status. Default: false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub paused: bool,
    /// Number of pods to run on separate Kubernetes nodes for high availability, 1 to 7. One pod runs your validator.
    /// The others are standbys, which join the Raft group, hold a copy of `state` and reserve the validator's
    /// resources. Use 3 so that the store survives a failure. Default: 1.
    ///
    /// Example: `3`
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 7))]
    pub replicas: Option<u8>,
    /// Configures what happens when the pod's Kubernetes node fails or is drained. Default: the pod fails over to
    /// another Kubernetes node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failover: Option<FailoverSpec>,
    /// Seconds that the pod's Kubernetes node must be unreachable before a failover, 60 to 86400. A pod that is still
    /// renewing its signing Lease never fails over. Default: fail over as soon as the Lease expires.
    ///
    /// Example: `300`
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 60, max = 86400))]
    pub failover_after_seconds: Option<u32>,
}

impl ValidatorSpec {
    /// Most validators serve no axon, so the axon is not exposed by default.
    fn default_axon() -> AxonSpec {
        AxonSpec::with_exposure(AxonExposure::None)
    }
}
