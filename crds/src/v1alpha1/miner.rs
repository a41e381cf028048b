//! The `Miner` resource.

use kube::{CustomResource, KubeSchema};
use serde::{Deserialize, Serialize};

use super::{
    AxonExposure, AxonSpec, FailoverSpec, NetworkRef, NodeStatus, PodTemplate, SecretKeyRef, SidecarOverrides,
    SignerSpec, SourceSpec, StateSpec, StorageSpec, UpdatesSpec, WalletSpec, WatchdogSpec,
};

/// Desired state of the Miner.
#[derive(CustomResource, Debug, Clone, PartialEq, Serialize, Deserialize, KubeSchema)]
#[kube(
    group = "mycelium.network",
    version = "v1alpha1",
    kind = "Miner",
    namespaced,
    status = "NodeStatus",
    derive = "PartialEq",
    shortname = "mnr",
    category = "bittensor",
    doc = "A miner of a subnet. The operator runs a Miner as one pod with one hotkey and one volume.",
    validation = Rule::new("!self.metadata.name.contains('.')").message("metadata.name contains a dot: use letters, digits and dashes"),
    validation = Rule::new("size(self.metadata.name) <= 47").message("metadata.name is too long: use at most 47 characters"),
    printcolumn(name = "Ready", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].status"),
    printcolumn(name = "Netuid", type_ = "integer", json_path = ".status.netuid"),
    printcolumn(name = "UID", type_ = "integer", json_path = ".status.neuron.uid"),
    printcolumn(name = "Stake", type_ = "string", json_path = ".status.neuron.stake"),
    printcolumn(name = "Incentive", type_ = "string", json_path = ".status.neuron.incentive"),
    printcolumn(name = "Emission", type_ = "string", json_path = ".status.neuron.emission"),
    printcolumn(name = "Axon", type_ = "string", json_path = ".status.neuron.axon.endpoint"),
    printcolumn(name = "Pending", type_ = "string", json_path = ".status.pod.pending"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    printcolumn(name = "Reason", type_ = "string", priority = "1", json_path = ".status.conditions[?(@.type==\"Ready\")].reason"),
    printcolumn(name = "Signs", type_ = "string", priority = "1", json_path = ".status.conditions[?(@.type==\"Signing\")].status"),
    printcolumn(name = "Wallet", type_ = "string", priority = "1", json_path = ".status.wallet.mode"),
    printcolumn(name = "Network", type_ = "string", priority = "1", json_path = ".spec.networkRef.name"),
    printcolumn(name = "Hotkey", type_ = "string", priority = "1", json_path = ".status.hotkey"),
    printcolumn(name = "Update", type_ = "string", priority = "1", json_path = ".status.conditions[?(@.type==\"UpToDate\")].message"),
    selectable = ".spec.networkRef.name"
)]
#[x_kube(validation = Rule::new("!has(self.watchdog) || !has(self.watchdog.restartAfterEpochs)")
    .message("watchdog.restartAfterEpochs counts epochs without weights, and a miner sets none: use watchdog.restartAfterSeconds"))]
#[x_kube(validation = Rule::new("!has(self.watchdog) || !has(self.watchdog.restartBeforeCutoff)")
    .message("watchdog.restartBeforeCutoff is for validators: use watchdog.restartAfterSeconds"))]
#[x_kube(validation = Rule::new("has(self.hotkeySecretRef) || (has(self.signer) && (has(self.signer.remote) || has(self.signer.delegate)))")
    .message("hotkeySecretRef is required: name the Secret with the hotkey file, or set signer.remote or signer.delegate"))]
#[x_kube(validation = Rule::new("!has(self.hotkeySecretRef) || !has(self.signer) || !(has(self.signer.remote) || has(self.signer.delegate))")
    .message("hotkeySecretRef excludes signer.remote and signer.delegate, which keep the hotkey outside the cluster: remove one of them"))]
#[x_kube(validation = Rule::new("has(self.hotkey) || (has(self.hotkeySecretRef) && !has(self.hotkeySecretRef.passwordKey))")
    .message("hotkey is required if the hotkey file is encrypted or outside the cluster: enter the SS58 address of the hotkey"))]
#[x_kube(validation = Rule::new("!has(self.wallet) || self.wallet.mode != 'Mounted' || has(self.hotkeySecretRef)")
    .message("wallet.mode Mounted gives the hotkey file to your program: set hotkeySecretRef instead of signer.remote or signer.delegate, or use mode Sidecar"))]
#[x_kube(validation = Rule::new("!has(self.wallet) || self.wallet.mode != 'Mounted' || !has(self.axon) || !has(self.axon.publish) || !self.axon.publish")
    .message("wallet.mode Mounted excludes axon.publish, because the sidecar submits nothing: let your program publish the axon, or use mode Sidecar"))]
#[x_kube(validation = Rule::new("!has(self.wallet) || self.wallet.mode != 'Mounted' || !has(self.failoverAfterSeconds)")
    .message("wallet.mode Mounted excludes failoverAfterSeconds, because the program on a silent Kubernetes node can still sign: remove failoverAfterSeconds, or use mode Sidecar"))]
#[serde(rename_all = "camelCase")]
pub struct MinerSpec {
    /// Network of the subnet to mine on. Cannot be changed: each subnet needs a Miner with a name of its own.
    #[serde(default)]
    #[x_kube(validation = Rule::new("self == oldSelf")
        .message("networkRef cannot be changed: to add a subnet, give its Miner another metadata.name"))]
    pub network_ref: NetworkRef,
    /// Secret that contains the hotkey file. Only the sidecar can read it, unless `wallet.mode` is `Mounted`. Another hotkey
    /// replaces the pod, and has a volume of its own. Required, unless `signer.remote` or `signer.delegate` is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hotkey_secret_ref: Option<SecretKeyRef>,
    /// SS58 address of the hotkey. Required if the hotkey file is encrypted, and if the hotkey stays outside the cluster.
    /// Default: the address in the hotkey file.
    ///
    /// Example: `5GrwvaEF5zXb26Fz9rcQpDWS57CtERHpNehXCPcNoHGKutQY`
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[1-9A-HJ-NP-Za-km-z]{46,50}$"))]
    pub hotkey: Option<String>,
    /// What the sidecar signs, and with which key. Default: the hotkey in `hotkeySecretRef`, and a policy that suits all
    /// subnets.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signer: Option<SignerSpec>,
    /// SS58 address of the coldkey that must own the hotkey on the chain. Never enter the coldkey itself.
    /// Default: the owner is not checked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[1-9A-HJ-NP-Za-km-z]{46,50}$"))]
    pub coldkey: Option<String>,
    /// Template of your pod. The operator adds the sidecar, its volumes and the socket.
    ///
    /// Reserved for the sidecar: the container name `sidecar`, volume names that start with `mycelium-`, and the Secret
    /// of the hotkey, unless `wallet.mode` is `Mounted`.
    pub template: PodTemplate,
    /// Run your program from a git repository, without an image of your own. Applies to the containers in `sidecar.containers`, and
    /// implies `state`. Default: the image has the program.
    ///
    /// Example: `{repository: "https://git.example/owner/subnet.git"}`
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<SourceSpec>,
    /// Give a wallet to a program that uses the Bittensor SDK or Fiber, so that the program runs unmodified. Applies to the
    /// containers in `sidecar.containers`. Default: no wallet, so the program must use the sidecar's API.
    ///
    /// Example: `{}`
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wallet: Option<WalletSpec>,
    /// Persistent volume for the files of your program, such as its scores. Applies to the containers in
    /// `sidecar.containers`. `storage.retention` also applies to this volume. Default: the files end with the pod.
    ///
    /// Example: `{}`
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<StateSpec>,
    /// When a pod that does not serve is rolled back or restarted. Default: a changed pod is rolled back after 75 blocks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub watchdog: Option<WatchdogSpec>,
    /// Update the image of a container from its registry, or the commit of `source`, and go back if the new one does not work.
    /// Default: no updates.
    ///
    /// Example: `{}`
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub updates: Option<UpdatesSpec>,
    /// Accept a `template` with privileged containers, capabilities such as `SYS_ADMIN`, host paths such as the Docker socket,
    /// `hostPID` or `shareProcessNamespace`. Such a container can read the hotkeys of all pods on its Kubernetes node: use
    /// `signer.remote`, or a Kubernetes node for this pod alone. Default: false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_host_access: bool,
    /// Port of the axon, and how peers reach the axon. Default: exposure `ClusterIP` and port 8091.
    #[serde(default = "MinerSpec::default_axon")]
    pub axon: AxonSpec,
    /// Persistent volume for the journal of the extrinsics that the sidecar signs. The journal prevents a new pod from
    /// submitting an extrinsic twice.
    #[serde(default)]
    pub storage: StorageSpec,
    /// Overrides of the Network's sidecar settings.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sidecar: Option<SidecarOverrides>,
    /// Stop the pod and keep everything else, including the status. Default: false.
    #[serde(default)]
    pub suspend: bool,
    /// Leave this Miner alone: the operator changes none of its objects, and does not restart its pod. The status is still
    /// updated. Default: false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub paused: bool,
    /// What happens if the pod's Kubernetes node dies or is drained. Default: the pod continues on another one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failover: Option<FailoverSpec>,
    /// Seconds for which the pod's Kubernetes node must be silent before the pod moves, 60 to 86400. A pod that still renews its
    /// signing lease never moves. Default: the pod moves as soon as that lease has expired.
    ///
    /// Example: `300`
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 60, max = 86400))]
    pub failover_after_seconds: Option<u32>,
}

impl MinerSpec {
    /// Peers send requests to miners, so a miner's axon is exposed by default.
    fn default_axon() -> AxonSpec {
        AxonSpec::with_exposure(AxonExposure::ClusterIP)
    }
}
