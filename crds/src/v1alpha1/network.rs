//! The `Network` resource.

use k8s_openapi::api::core::v1::{EnvVar, LocalObjectReference, ResourceRequirements};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{KeyRef, PullPolicy, TaoAmount};

/// Desired state of the Network.
#[derive(CustomResource, Debug, Clone, PartialEq, Serialize, Deserialize, KubeSchema)]
#[kube(
    group = "mycelium.network",
    version = "v1alpha1",
    kind = "Network",
    status = "NetworkStatus",
    derive = "PartialEq",
    shortname = "mnet",
    category = "bittensor",
    doc = "A Bittensor subnet on a specific chain, with the settings shared by its validators and miners.",
    validation = Rule::new("!self.metadata.name.contains('.')").message("metadata.name contains a dot: use letters, digits and dashes"),
    validation = Rule::new("size(self.metadata.name) <= 54").message("metadata.name is too long: use at most 54 characters"),
    printcolumn(name = "Ready", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].status"),
    printcolumn(name = "Netuid", type_ = "integer", json_path = ".spec.netuid"),
    printcolumn(name = "Block", type_ = "integer", json_path = ".status.chain.block"),
    printcolumn(name = "Spec", type_ = "integer", json_path = ".status.chain.specVersion"),
    printcolumn(name = "Validators", type_ = "integer", json_path = ".status.validators"),
    printcolumn(name = "Miners", type_ = "integer", json_path = ".status.miners"),
    printcolumn(name = "Leader", type_ = "string", json_path = ".status.group.leaderName"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    printcolumn(name = "Endpoint", type_ = "string", priority = "1", json_path = ".status.chain.endpoint"),
    printcolumn(
        name = "Reason",
        type_ = "string",
        priority = "1",
        json_path = ".status.conditions[?(@.type==\"Ready\")].reason"
    )
)]
#[serde(rename_all = "camelCase")]
pub struct NetworkSpec {
    /// Endpoints and identity of the chain. Default: the chain that the gateway connects to.
    #[serde(default)]
    pub chain: ChainSpec,
    /// Subnet ID, 0 to 65535. Cannot be changed: create a separate Network for each subnet.
    #[x_kube(validation = Rule::new("self == oldSelf")
        .message("netuid cannot be changed: create a new Network for another subnet"))]
    #[schemars(range(max = 65535))]
    pub netuid: u16,
    /// Allow private and loopback axon addresses and short probe intervals, and trust the key that the chain reports
    /// for timelocked weights. Intended for private networks. Default: false.
    #[serde(default)]
    pub allow_private_addresses: bool,
    /// Deprecated: use `allowPrivateAddresses`. Private addresses are allowed if either field is true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub local: Option<bool>,
    /// Minimum stake weight, in alpha, that a validator needs to become ready, to use the store and to pass an axon
    /// gate. It does not affect which weights the chain accepts. Default: 0.
    #[serde(default)]
    pub minimum_stake: TaoAmount,
    /// Seconds that a sidecar uses cached chain data to verify validators before it checks for newer data, 1 to 86400.
    /// If the chain is unreachable, cached data remains valid for one hour. Default: 60.
    #[serde(default = "NetworkSpec::default_verification_ttl_seconds")]
    #[schemars(range(min = 1, max = 86400))]
    pub verification_ttl_seconds: u32,
    /// Up to 8 stake tiers that prioritise validators in leader elections. If the group's leader fails, a validator
    /// from the tier with the highest weight takes over. Default: no tiers, so priority depends only on stake.
    #[serde(default)]
    #[schemars(length(max = 8))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub tiers: Vec<TierSpec>,
    /// Configures the validators' Raft group.
    #[serde(default)]
    pub group: GroupSpec,
    /// Configures the validators' shared key-value store, including its size and access rules.
    #[serde(default, skip_serializing_if = "StoreSpec::is_default")]
    pub store: StoreSpec,
    /// Default sidecar settings. Each Validator or Miner can override them.
    #[serde(default)]
    pub sidecar: SidecarSpec,
    /// Controls how Network changes and sidecar upgrades are rolled out to validators and miners.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollout: Option<RolloutSpec>,
}

impl Network {
    /// Returns whether the group is configured to include validators run by other owners.
    pub fn shares_group(&self) -> bool {
        let group = self.status.as_ref().and_then(|status| status.group.as_ref());
        !self.spec.group.external.is_empty() || group.is_some_and(|group| !group.joined_through.is_empty())
    }
}

impl NetworkSpec {
    /// Whether `allow_private_addresses` or its deprecated alias is set.
    pub fn allows_private_addresses(&self) -> bool {
        self.allow_private_addresses || self.local == Some(true)
    }

    /// One minute is five blocks of a live chain.
    fn default_verification_ttl_seconds() -> u32 {
        60
    }
}

/// Endpoints and identity of the chain.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct ChainSpec {
    /// Up to 8 WebSocket chain endpoints (`wss://` or `ws://`), in order of preference. Each pod connects to them
    /// directly. Default: the gateway shared by all Networks (`gateway` in the chart values).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8))]
    #[x_kube(validation = Rule::new("self.all(endpoint, endpoint.startsWith('ws://') || endpoint.startsWith('wss://'))")
        .message("chain.endpoints contains an invalid endpoint: each endpoint must start with ws:// or wss://"))]
    #[schemars(inner(length(min = 6, max = 512)))]
    pub endpoints: Vec<String>,
    /// Up to 8 WebSocket endpoints of archive nodes (`wss://` or `ws://`). Sidecars use them only for old blocks that
    /// the subtensor nodes in `endpoints` have pruned. Default: none, so requests for old blocks fail.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8))]
    #[x_kube(validation = Rule::new("self.all(endpoint, endpoint.startsWith('ws://') || endpoint.startsWith('wss://'))")
        .message("chain.archiveEndpoints contains an invalid endpoint: each endpoint must start with ws:// or wss://"))]
    #[schemars(inner(length(min = 6, max = 512)))]
    pub archive_endpoints: Vec<String>,
    /// Expected genesis hash of the chain: `0x` followed by 64 hexadecimal digits. Validators and miners remain on
    /// their current chain until an endpoint serves the subnet on a chain with this hash. Default: the genesis hash of
    /// the first chain that the operator reads.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^0x[0-9a-f]{64}$"))]
    pub genesis_hash: Option<String>,
    /// Block in which the subnet was registered. If the netuid is reassigned to a different subnet, validators and
    /// miners stop submitting extrinsics until you set this field to the block shown in the `ChainSynced` condition.
    /// Default: the registration block that the operator first observes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subnet_registered_at: Option<u64>,
}

/// A stake tier. Each validator is assigned to the highest-weighted tier whose minimum stake it meets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TierSpec {
    /// Name of the tier, shown in each Validator's `status.group.tier` and by `kubectl get validators -o wide`.
    #[schemars(length(min = 1, max = 63))]
    pub name: String,
    /// Minimum stake weight of the tier, in alpha.
    pub minimum_stake: TaoAmount,
    /// Election priority, 0 to 1000000. Validators in a tier with a higher weight stand for election first.
    #[schemars(range(min = 0, max = 1_000_000))]
    pub weight: u32,
}

/// The Raft group of a Network's validators.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[x_kube(validation = Rule::new("!has(self.join) || !has(self.external) || size(self.external) == 0")
    .message("group.join and group.external are mutually exclusive: only the founder of a group lists members, so remove one of them"))]
#[x_kube(validation = Rule::new("self.timing == 'Wan' || (!has(self.join) && (!has(self.external) || size(self.external) == 0))")
    .message("a group with several owners needs longer timeouts: set group.timing to Wan"))]
#[serde(rename_all = "camelCase")]
pub struct GroupSpec {
    /// Number of voting members: 3, 5 or 7. The remaining validators are non-voting learners. Default: 3.
    #[serde(default = "GroupSpec::default_voters")]
    #[x_kube(validation = Rule::new("self in [3, 5, 7]").message("group.voters must be 3, 5 or 7"))]
    pub voters: u8,
    /// How long the group waits before replacing an unresponsive leader:
    ///
    /// - `Lan`: 1 second, for validators in one cluster or region.
    /// - `Wan`: 5 seconds, for validators in several regions.
    ///
    /// You can change `Lan` to `Wan`, but not back. The change makes the store unavailable for a few seconds.
    /// Default: `Lan`.
    #[serde(default)]
    #[x_kube(validation = Rule::new("self == oldSelf || self == 'Wan'")
        .message("group.timing cannot be changed back to Lan: create a new Network with that value"))]
    pub timing: GroupTiming,
    /// Recovers from a permanent loss of quorum. Set it to the group ID in `status.group.clusterId`; the
    /// `LeaderElected` condition shows the full command when it is needed. The validator with the most recent data
    /// starts a new group from that data, and the others join it. Writes that reached only the lost validators are
    /// lost. Ignored if the group has a leader or the ID does not match.
    ///
    /// After you change `join`, this field also confirms that the validators may leave a group whose store is not
    /// empty. Default: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub abandon: Option<String>,
    /// Up to 32 validators run by other owners that are allowed to join this group. They can read every key in the
    /// store. Default: none.
    ///
    /// Example: `[{hotkey: 5FHneW46xGXgs5mUiveU4sbTyGBzmstUspZC92UhjJM694ty, address: "partner.example:9101"}]`
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["hotkey".into()]))]
    pub external: Vec<ExternalMemberSpec>,
    /// Up to 64 addresses that the members in `external` use to reach this Network's Validators. Every Validator needs
    /// an entry.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["hotkey".into()]))]
    pub addresses: Vec<RemoteValidatorSpec>,
    /// Makes the Validators join another owner's group. That group's founder controls membership, voting rights, tiers,
    /// the minimum stake and the store's access rules. Default: the Validators form their own group.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub join: Option<JoinSpec>,
}

/// A group member run by another owner.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ExternalMemberSpec {
    /// SS58 address of the hotkey.
    #[schemars(regex(pattern = r"^[1-9A-HJ-NP-Za-km-z]{47,48}$"))]
    pub hotkey: String,
    /// Host and port that all members use to reach the validator's port 9101, for example `partner.example:9101`.
    #[schemars(length(max = 260), regex(pattern = r"^.+:[1-9][0-9]{0,4}$"))]
    pub address: String,
    /// Allow the validator to vote and become leader. A voter can corrupt the store, so enable this only for owners you
    /// trust. Default: false, so the validator only replicates the data.
    #[serde(default)]
    pub vote: bool,
}

/// Group of another owner.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct JoinSpec {
    /// Group ID, from `status.group.clusterId` in the founder's Network.
    #[schemars(length(min = 1, max = 63), regex(pattern = r"^[A-Za-z0-9]([-A-Za-z0-9_.]*[A-Za-z0-9])?$"))]
    pub id: String,
    /// The founder's validators, copied from the founder's `group.addresses` (1 to 64 entries). These hotkeys are
    /// trusted to sign the membership list.
    #[schemars(length(min = 1, max = 64))]
    pub validators: Vec<RemoteValidatorSpec>,
}

impl GroupSpec {
    fn default_voters() -> u8 {
        3
    }
}

impl Default for GroupSpec {
    fn default() -> Self {
        Self {
            voters: Self::default_voters(),
            timing: GroupTiming::default(),
            abandon: None,
            external: Vec::new(),
            addresses: Vec::new(),
            join: None,
        }
    }
}

/// Time after which a silent leader is replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub enum GroupTiming {
    /// 1 second, for members in one cluster or region.
    #[default]
    Lan,
    /// 5 seconds, for members in several regions.
    Wan,
}

/// Size of the validators' store, and access to its keys in addition to the built-in rights.
///
/// Example: `{bindings: [{to: miner, read: [jobs/], write: ["results/{hotkey}/"]}]}`
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct StoreSpec {
    /// Maximum total size of keys and values in MiB, 8 to 1024. Miners and other owners' validators can use up to half
    /// of it combined. Above 64, each Validator's sidecar memory limit becomes 4 times this size and its volume 16
    /// times this size, unless overridden by `sidecar.resources` or `storage.size`. Changing the memory limit triggers
    /// a rolling restart of the validators. Delete keys before you reduce the size. Default: 64.
    #[serde(default, rename = "sizeMiB", skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 8, max = 1024))]
    pub size_mib: Option<u32>,
    /// Number of blocks to retain a deregistered hotkey's keys and leases before deleting them. Keys under `shared/`
    /// are not deleted. Default: 7200 (one day).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub retention_blocks: Option<u32>,
    /// SS58 addresses of up to 16 hotkeys with read and write access to all keys. Default: none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(regex(pattern = r"^[1-9A-HJ-NP-Za-km-z]{47,48}$")))]
    pub owners: Vec<String>,
    /// Up to 64 rules that grant permissions in addition to the built-in ones. Default: none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    pub bindings: Vec<BindingSpec>,
    /// Up to 64 rules that deny read and write access to keys. Deny rules take precedence over bindings.
    /// Default: none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    pub deny: Vec<DenialSpec>,
    /// Up to 64 quotas for roles or hotkeys. Default: 10000 keys, 4096 KiB and 1000 requests per second for validators;
    /// 100 keys, 64 KiB and 50 requests per second for miners and observers; unlimited for owners.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    pub limits: Vec<LimitSpec>,
    /// Enables scheduled snapshots of the whole store. Each validator writes its own. Default: disabled.
    ///
    /// Example: `{intervalSeconds: 3600, keep: 48}`
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshots: Option<SnapshotSpec>,
    /// Name of a Secret with `tls.crt` and `tls.key` in the validators' namespace. Allows etcd clients to read the
    /// store on port 9101 using a token from `mycelium-sidecar store token`. Changing the name triggers a rolling
    /// restart of the validators; renewing the certificate does not. Default: tokens are not accepted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253), regex(pattern = r"^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$"))]
    pub tls_secret: Option<String>,
    /// Connects this Network's Miners to a store whose Validators run in another cluster. Default: the store hosted by
    /// this Network's Validators.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remote: Option<RemoteStoreSpec>,
}

/// Store of a group of validators in another cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RemoteStoreSpec {
    /// Group ID, from the Network's `status.group.clusterId` in the other cluster.
    #[schemars(length(min = 1, max = 253))]
    pub group: String,
    /// Validators that host the store (1 to 64 entries). If one fails, the Miners try the next.
    #[schemars(length(min = 1, max = 64))]
    pub validators: Vec<RemoteValidatorSpec>,
    /// Also connect the Validators' containers to the remote store, instead of their own group's store. Default: false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub for_validators: bool,
}

/// A validator and the address that other clusters use to reach it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RemoteValidatorSpec {
    /// SS58 address of the validator's hotkey. A peer that presents a different hotkey at this address is rejected.
    #[schemars(regex(pattern = r"^[1-9A-HJ-NP-Za-km-z]{47,48}$"))]
    pub hotkey: String,
    /// Host and port that other clusters use to reach the validator's port 9101, for example `store.example:9101`.
    #[schemars(length(max = 260), regex(pattern = r"^.+:[1-9][0-9]{0,4}$"))]
    pub address: String,
}

impl StoreSpec {
    fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// Snapshots of the store on a schedule. `mycelium-sidecar snapshot restore` reads them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SnapshotSpec {
    /// Seconds between snapshots, 60 to 2592000. Default: 86400 (one day).
    #[serde(default = "SnapshotSpec::default_interval_seconds")]
    #[schemars(range(min = 60, max = 2_592_000))]
    pub interval_seconds: u32,
    /// Number of snapshots that each validator keeps, 1 to 1000. Default: 7.
    #[serde(default = "SnapshotSpec::default_keep")]
    #[schemars(range(min = 1, max = 1000))]
    pub keep: u32,
    /// Name of a PersistentVolumeClaim (PVC) for the snapshots, in the validators' namespace. All validators mount it,
    /// so it must be `ReadWriteMany`. Changing it triggers a rolling restart of the validators. Default: each
    /// validator's own volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub claim: Option<String>,
}

impl SnapshotSpec {
    fn default_interval_seconds() -> u32 {
        86_400
    }

    fn default_keep() -> u32 {
        7
    }
}

/// Grants a role or hotkey access to key prefixes. An empty prefix matches all keys. `{hotkey}` and `{uid}` expand to
/// the caller's hotkey and UID. `{uid}` must be followed by a separator such as `/`, and keys under it are deleted when
/// the UID is reassigned to another hotkey.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BindingSpec {
    /// Role (`validator`, `miner` or `observer`), `own-validators` or SS58 hotkey address to grant access to. Higher
    /// roles inherit the permissions: validators rank above miners, and miners above observers (all other callers).
    /// `validator` includes every hotkey with a permit, while `own-validators` means only this Network's Validators.
    #[schemars(regex(pattern = r"^(own-validators|owner|validator|miner|observer|[1-9A-HJ-NP-Za-km-z]{47,48})$"))]
    pub to: String,
    /// Up to 32 key prefixes that the caller can read.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32), inner(length(max = 256), regex(pattern = r"^([^{}]|\{hotkey\}|\{uid\})*$")))]
    pub read: Vec<String>,
    /// Up to 32 key prefixes that the caller can read and write.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32), inner(length(max = 256), regex(pattern = r"^([^{}]|\{hotkey\}|\{uid\})*$")))]
    pub write: Vec<String>,
}

/// Storage quota and rate limit for a role or hotkey.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct LimitSpec {
    /// Role (`owner`, `validator`, `miner` or `observer`) or SS58 hotkey address to limit. A hotkey's limits override
    /// its role's limits.
    #[schemars(regex(pattern = r"^(owner|validator|miner|observer|[1-9A-HJ-NP-Za-km-z]{47,48})$"))]
    pub to: String,
    /// Maximum number of keys per caller. Default: the role's limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keys: Option<u32>,
    /// Maximum total size of keys and values per caller, in KiB. Default: the role's limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kibibytes: Option<u32>,
    /// Maximum requests per second that a caller can send to each validator. Default: the role's limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub requests_per_second: Option<u32>,
}

/// Denies a role or hotkey access to key prefixes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DenialSpec {
    /// Role (`owner`, `validator`, `miner` or `observer`) or SS58 hotkey address to deny access to. The rule also
    /// applies to all lower roles. A rule for `miner` also applies to other owners' validators, except on the prefixes
    /// of a binding that names their hotkey.
    #[schemars(regex(pattern = r"^(owner|validator|miner|observer|[1-9A-HJ-NP-Za-km-z]{47,48})$"))]
    pub to: String,
    /// Up to 32 key prefixes to deny access to.
    #[schemars(length(min = 1, max = 32), inner(length(max = 256), regex(pattern = r"^([^{}]|\{hotkey\}|\{uid\})*$")))]
    pub keys: Vec<String>,
}

/// Default settings of the sidecars of a Network.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SidecarSpec {
    /// Sidecar image. Default: the sidecar image configured in the operator.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 512))]
    pub image: Option<String>,
    /// When the kubelet pulls the image: `Always`, `IfNotPresent` or `Never`. Default: `Always` for the tag `latest`,
    /// otherwise `IfNotPresent`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image_pull_policy: Option<PullPolicy>,
    /// Resource requests and limits of the sidecar. Default: requests of 50m CPU and 64Mi memory, and a limit of 256Mi
    /// memory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resources: Option<ResourceRequirements>,
    /// Image pull secrets for `image`. They must exist in every namespace that contains this Network's Validators or
    /// Miners.
    ///
    /// Example: `[{name: registry-credentials}]`
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    pub image_pull_secrets: Vec<LocalObjectReference>,
    /// Environment variables for the sidecar, such as proxy settings. For options without a field here, use the
    /// `MYCELIUM_…` variables listed by `mycelium-sidecar run --help`.
    ///
    /// Example: `[{name: HTTPS_PROXY, value: "http://proxy.example:3128"}]`
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    pub env: Vec<EnvVar>,
    /// ConfigMap with PEM-encoded CA certificates that the sidecar trusts in addition to the public CAs. It must exist
    /// in the namespace of each Validator or Miner. Default key: `ca.crt`.
    ///
    /// Example: `{name: company-ca}`
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_bundle: Option<KeyRef>,
    /// OTLP collector (gRPC) for traces. Default: no traces.
    ///
    /// Example: `http://collector.monitoring:4317`
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 8, max = 512), regex(pattern = r"^https?://.+"))]
    pub otlp_endpoint: Option<String>,
    /// Seconds between probes of each axon, or 0 to disable probing. The minimum is 60 unless the Network allows
    /// private addresses. Default: 60.
    ///
    /// Example: `300`
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(max = 86400))]
    pub probe_interval_seconds: Option<u32>,
}

/// How fast changes of the Network, and new versions of the sidecar, reach the nodes.
///
/// Example: `{minersAtOnce: 5, paused: false}`
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RolloutSpec {
    /// Maximum number of miners that restart at the same time during a rollout. Each change is tested on one miner
    /// first. Validators always restart one at a time. Default: 10 percent of the miners, but at least one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 10_000))]
    pub miners_at_once: Option<u32>,
    /// Pause the rollout, so that Network changes and sidecar upgrades do not restart any pod. Edits to an individual
    /// Validator or Miner are still applied. Default: false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub paused: bool,
}

/// Observed state of the Network.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct NetworkStatus {
    /// Generation of the spec that this status describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// Current conditions. `Ready` reports the first problem to fix.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["type".into()]))]
    pub conditions: Vec<Condition>,
    /// State of the chain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub chain: Option<NetworkChainStatus>,
    /// Number of Validators in this Network.
    #[serde(default)]
    pub validators: u32,
    /// Number of Miners in this Network.
    #[serde(default)]
    pub miners: u32,
    /// State of the validators' Raft group. Absent until a registered validator can bootstrap the group.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<NetworkGroupStatus>,
}

/// State of the chain.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NetworkChainStatus {
    /// WebSocket endpoint in use.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<String>,
    /// Hash of the endpoints that validators and miners are using. The `EndpointsAccepted` condition shows whether they
    /// match the spec.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub endpoints_hash: Option<String>,
    /// Genesis hash of the chain that the Network uses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub genesis_hash: Option<String>,
    /// Block in which the subnet of this Network was registered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subnet_registered_at: Option<u64>,
    /// Spec version of the chain's runtime.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spec_version: Option<u32>,
    /// Block of the newest metagraph. Updated at least once per tempo.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub block: Option<u64>,
    /// Epoch length in blocks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tempo: Option<u16>,
    /// Number of neurons on the subnet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub neurons: Option<u32>,
}

/// Raft group of the validators. The identity of the group is stored here, outside the group, so that the group is
/// bootstrapped only once.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct NetworkGroupStatus {
    /// Group ID.
    pub cluster_id: String,
    /// SS58 address of the hotkey that may bootstrap the group.
    #[serde(default)]
    pub bootstrap_member: String,
    /// Whether the group has been bootstrapped. After that, validators can only join the group.
    #[serde(default)]
    pub bootstrapped: bool,
    /// IDs of the groups that this group replaced, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub previous: Vec<String>,
    /// The founder's validators, if this Network joined another owner's group.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub joined_through: Vec<RemoteValidatorSpec>,
    /// The last known voters.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["hotkey".into()]))]
    pub voters: Vec<VoterStatus>,
    /// Whether the replicated store contains any keys. A group with an empty store is replaced automatically if it
    /// loses quorum.
    #[serde(default)]
    pub has_keys: bool,
    /// Time when the group lost its leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leaderless_since: Option<Time>,
    /// SS58 address of the leader's hotkey.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
    /// `namespace/name` of the leader, if the leader is a Validator of this cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader_name: Option<String>,
    /// Raft term of the group.
    #[serde(default)]
    pub term: u64,
    /// Validators that may join the group.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub members: Vec<MemberStatus>,
}

impl NetworkGroupStatus {
    /// Returns whether nothing depends on the group, because it has one member and its store is empty.
    pub fn is_unused(&self) -> bool {
        self.members.len() <= 1 && self.voters.len() <= 1 && self.joined_through.is_empty() && !self.has_keys
    }
}

/// A voting member of the group.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct VoterStatus {
    /// SS58 address of the validator's hotkey.
    pub hotkey: String,
    /// `namespace/name` of the Validator, even if it has been deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
}

/// A validator that may join the group.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MemberStatus {
    /// SS58 address of the validator's hotkey.
    pub hotkey: String,
    /// `namespace/name` of the Validator.
    pub name: String,
    /// Replica index. Absent for replica 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replica: Option<u8>,
    /// `host:port` at which the other validators reach this validator's sidecar.
    pub address: String,
}
