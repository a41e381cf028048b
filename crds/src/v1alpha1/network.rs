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
    doc = "A subnet of a chain, and the common settings of its validators and miners.",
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
    /// Endpoints and identity of the chain. Default: the chain of the gateway.
    #[serde(default)]
    pub chain: ChainSpec,
    /// Id of the subnet, 0 to 65535. Cannot be changed: create a new Network for another subnet.
    #[x_kube(validation = Rule::new("self == oldSelf")
        .message("netuid cannot be changed: create a new Network for another subnet"))]
    #[schemars(range(max = 65535))]
    pub netuid: u16,
    /// Accept private and loopback axon addresses, short probe intervals, and the chain's own key for timelocked weights. For
    /// networks that are not on the internet. Default: false.
    #[serde(default)]
    pub allow_private_addresses: bool,
    /// Deprecated: use `allowPrivateAddresses`. Private addresses are accepted if one of the two fields is true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub local: Option<bool>,
    /// Minimum stake weight of an accepted validator, in alpha. Default: 0.
    #[serde(default)]
    pub minimum_stake: TaoAmount,
    /// Age in seconds at which a sidecar checks for newer chain data before it verifies a validator, 1 to 86400. While the
    /// chain cannot be read, the last data stays valid for one hour. Default: 60.
    #[serde(default = "NetworkSpec::default_verification_ttl_seconds")]
    #[schemars(range(min = 1, max = 86400))]
    pub verification_ttl_seconds: u32,
    /// Stake tiers of the validators, at most 8. If the leader of the group fails, a validator of the tier with the
    /// highest weight takes over. Default: no tiers, so only the stake counts.
    #[serde(default)]
    #[schemars(length(max = 8))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub tiers: Vec<TierSpec>,
    /// Raft group of the validators.
    #[serde(default)]
    pub group: GroupSpec,
    /// Access to the keys of the validators' store.
    #[serde(default, skip_serializing_if = "StoreSpec::is_default")]
    pub store: StoreSpec,
    /// Default settings of the sidecars. A Validator or Miner can override them.
    #[serde(default)]
    pub sidecar: SidecarSpec,
    /// How fast changes of the Network, and new versions of the sidecar, reach the nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollout: Option<RolloutSpec>,
}

impl Network {
    /// Whether the group has validators of other owners, or is to get them.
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
    /// WebSocket endpoints of the chain (`wss://` or `ws://`), at most 8, in order of preference. Each pod connects to them
    /// by itself. Default: the gateway, which all Networks share (`gateway` in the chart).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8))]
    #[x_kube(validation = Rule::new("self.all(endpoint, endpoint.startsWith('ws://') || endpoint.startsWith('wss://'))")
        .message("chain.endpoints contains an invalid endpoint: each endpoint must start with ws:// or wss://"))]
    #[schemars(inner(length(min = 6, max = 512)))]
    pub endpoints: Vec<String>,
    /// WebSocket endpoints of archive nodes (`wss://` or `ws://`), at most 8. The sidecars use them only for old
    /// blocks, whose state the nodes of `endpoints` have discarded. Default: none, so requests for old blocks fail.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8))]
    #[x_kube(validation = Rule::new("self.all(endpoint, endpoint.startsWith('ws://') || endpoint.startsWith('wss://'))")
        .message("chain.archiveEndpoints contains an invalid endpoint: each endpoint must start with ws:// or wss://"))]
    #[schemars(inner(length(min = 6, max = 512)))]
    pub archive_endpoints: Vec<String>,
    /// Expected genesis hash of the chain: `0x` and 64 hexadecimal digits. The nodes stay on their chain until an endpoint
    /// serves the subnet on a chain with this hash. Default: the genesis hash of the first chain that the operator reads.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^0x[0-9a-f]{64}$"))]
    pub genesis_hash: Option<String>,
    /// Block in which the subnet was registered. If the chain gives the netuid to another subnet, the nodes submit nothing until
    /// this field has the block that the condition `ChainSynced` names. Default: the first subnet that the operator reads.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subnet_registered_at: Option<u64>,
}

/// A stake tier. A validator belongs to the tier with the highest weight whose minimum stake it reaches.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TierSpec {
    /// Name of the tier, shown in status and logs.
    #[schemars(length(min = 1, max = 63))]
    pub name: String,
    /// Minimum stake weight of the tier, in alpha.
    pub minimum_stake: TaoAmount,
    /// Election weight, 0 to 1000000. Validators of a tier with a higher weight campaign for leadership first.
    #[schemars(range(min = 0, max = 1_000_000))]
    pub weight: u32,
}

/// The Raft group of a Network's validators.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[x_kube(validation = Rule::new("!has(self.join) || !has(self.external) || size(self.external) == 0")
    .message("group has join and external: only the founder of a group lists members, so remove one of them"))]
#[x_kube(validation = Rule::new("self.timing == 'Wan' || (!has(self.join) && (!has(self.external) || size(self.external) == 0))")
    .message("a group with several owners needs more time for its messages: set group.timing to Wan"))]
#[serde(rename_all = "camelCase")]
pub struct GroupSpec {
    /// Number of voters: 3, 5 or 7. The other validators are learners. Default: 3.
    #[serde(default = "GroupSpec::default_voters")]
    #[x_kube(validation = Rule::new("self in [3, 5, 7]").message("group.voters must be 3, 5 or 7"))]
    pub voters: u8,
    /// Time after which a silent leader is replaced:
    ///
    /// - `Lan`: 1 second, for validators in one cluster or region.
    /// - `Wan`: 5 seconds, for validators in several regions.
    ///
    /// Can only be changed to `Wan`. The store is then unavailable for some seconds. Default: `Lan`.
    #[serde(default)]
    #[x_kube(validation = Rule::new("self == oldSelf || self == 'Wan'")
        .message("group.timing cannot be changed back to Lan: create a new Network with that value"))]
    pub timing: GroupTiming,
    /// Id of a group that has lost its majority for good, as in `status.group.clusterId`. The validator with the newest data
    /// starts a new group with this data, and the others join it. Changes that only the lost validators have are gone.
    /// The condition `LeaderElected` shows the complete command when this is necessary. Ignored while the group has a leader, and
    /// for all other ids. After a change of `join`, it lets the validators leave a group whose store has keys. Default: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub abandon: Option<String>,
    /// Validators of other owners that may join this group, at most 32. Each of them can read all keys. Default: none.
    ///
    /// Example: `[{hotkey: 5FHneW46xGXgs5mUiveU4sbTyGBzmstUspZC92UhjJM694ty, address: "partner.example:9101"}]`
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["hotkey".into()]))]
    pub external: Vec<ExternalMemberSpec>,
    /// Addresses at which the owners in `external` reach the Validators of this Network, at most 64. Each Validator needs one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["hotkey".into()]))]
    pub addresses: Vec<RemoteValidatorSpec>,
    /// Group of another owner that the Validators join. Its founder decides on members, votes, tiers, minimum stake and the rules of
    /// the store. Default: the Validators form their own group.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub join: Option<JoinSpec>,
}

/// Validator of another owner in the group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ExternalMemberSpec {
    /// SS58 address of the hotkey.
    #[schemars(regex(pattern = r"^[1-9A-HJ-NP-Za-km-z]{47,48}$"))]
    pub hotkey: String,
    /// Host and port at which all members reach port 9101 of the validator, such as `partner.example:9101`.
    #[schemars(length(max = 260), regex(pattern = r"^.+:[1-9][0-9]{0,4}$"))]
    pub address: String,
    /// Whether the validator may vote and lead. A voter can damage the store, so trust its owner. Default: false, so it only
    /// receives the data.
    #[serde(default)]
    pub vote: bool,
}

/// Group of another owner.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct JoinSpec {
    /// Id of the group: `status.group.clusterId` of the founder's Network.
    #[schemars(length(min = 1, max = 63), regex(pattern = r"^[A-Za-z0-9]([-A-Za-z0-9_.]*[A-Za-z0-9])?$"))]
    pub id: String,
    /// Validators of the founder, 1 to 64: its `group.addresses`. These hotkeys are trusted to sign the list of members.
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
    /// Size of all keys and values in MiB, 8 to 1024. Miners and validators of other owners can use half of it together. Above 64,
    /// the sidecars of Validators get 4 times this size as their memory limit, and volumes of 16 times this size, unless
    /// `sidecar.resources` or `storage.size` has another value. A new memory limit restarts the validators one after the other.
    /// Delete keys before you lower the size. Default: 64.
    #[serde(default, rename = "sizeMiB", skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 8, max = 1024))]
    pub size_mib: Option<u32>,
    /// Number of blocks after which the keys and leases of a deregistered hotkey are deleted. Keys in `shared/` stay. Default: 7200,
    /// which is one day.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub retention_blocks: Option<u32>,
    /// SS58 addresses of hotkeys that may read and change all keys, at most 16. Default: none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(regex(pattern = r"^[1-9A-HJ-NP-Za-km-z]{47,48}$")))]
    pub owners: Vec<String>,
    /// Additional rights, at most 64. Default: none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    pub bindings: Vec<BindingSpec>,
    /// Keys that some callers can neither read nor change, at most 64. A denial wins over all rights. Default: none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    pub deny: Vec<DenialSpec>,
    /// Limits of roles or hotkeys, at most 64. Default: 10000 keys with 4096 KiB and 1000 requests per second for validators,
    /// and 100 keys with 64 KiB and 50 requests per second for miners and observers. Owners have no limits.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    pub limits: Vec<LimitSpec>,
    /// Snapshots of all keys, which each validator writes on a schedule. Default: none.
    ///
    /// Example: `{intervalSeconds: 3600, keep: 48}`
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshots: Option<SnapshotSpec>,
    /// Secret with `tls.crt` and `tls.key`, in the namespace of the validators. With this certificate, etcd clients can read the
    /// store on port 9101 with a token of `mycelium-sidecar store token`. Another name restarts the validators one after the other,
    /// and a renewed certificate does not. Default: tokens are not accepted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253), regex(pattern = r"^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$"))]
    pub tls_secret: Option<String>,
    /// Store that the Miners of this Network use, for a cluster without the Validators of this store. Default: the store of the
    /// Network's own Validators.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remote: Option<RemoteStoreSpec>,
}

/// Store of a group of validators in another cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RemoteStoreSpec {
    /// Id of the group: `status.group.clusterId` of the Network in the other cluster.
    #[schemars(length(min = 1, max = 253))]
    pub group: String,
    /// Validators of the group, 1 to 64. If one of them fails, the Miners use the next one.
    #[schemars(length(min = 1, max = 64))]
    pub validators: Vec<RemoteValidatorSpec>,
    /// Whether the containers of the Validators use this store too, instead of that of their own group. Default: false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub for_validators: bool,
}

/// Validator with its address for other clusters.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RemoteValidatorSpec {
    /// SS58 address of the hotkey. All other hotkeys at this address are rejected.
    #[schemars(regex(pattern = r"^[1-9A-HJ-NP-Za-km-z]{47,48}$"))]
    pub hotkey: String,
    /// Host and port at which other clusters reach port 9101 of the validator, such as `store.example:9101`.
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
    /// Seconds between two snapshots, 60 to 2592000. Default: 86400, which is one day.
    #[serde(default = "SnapshotSpec::default_interval_seconds")]
    #[schemars(range(min = 60, max = 2_592_000))]
    pub interval_seconds: u32,
    /// Number of snapshots that each validator keeps, 1 to 1000. Default: 7.
    #[serde(default = "SnapshotSpec::default_keep")]
    #[schemars(range(min = 1, max = 1000))]
    pub keep: u32,
    /// Volume claim for the snapshots, in the namespace of the validators. It needs the access mode `ReadWriteMany`, because
    /// all validators mount it. A change restarts the validators one after the other. Default: the volume of each validator.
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

/// Rights of a role or a hotkey. A prefix is the start of a key: `{hotkey}` and `{uid}` stand for the caller, and the empty prefix
/// means all keys. `{uid}` needs a separator after it, such as `/`. Its keys are deleted when the UID gets another hotkey.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BindingSpec {
    /// Role (`validator`, `miner` or `observer`) or SS58 address of a hotkey. The roles above a role get the same rights. Validators
    /// are above miners, and miners above observers, which are all other callers. `validator` includes those of other owners.
    #[schemars(regex(pattern = r"^(owner|validator|miner|observer|[1-9A-HJ-NP-Za-km-z]{47,48})$"))]
    pub to: String,
    /// Prefixes of the keys that the callers may read, at most 32.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32), inner(length(max = 256), regex(pattern = r"^([^{}]|\{hotkey\}|\{uid\})*$")))]
    pub read: Vec<String>,
    /// Prefixes of the keys that the callers may read and change, at most 32.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32), inner(length(max = 256), regex(pattern = r"^([^{}]|\{hotkey\}|\{uid\})*$")))]
    pub write: Vec<String>,
}

/// How much a caller may store, and how often it may send requests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct LimitSpec {
    /// Role (`owner`, `validator`, `miner` or `observer`) or SS58 address of a hotkey. Limits of a hotkey win over those of its role.
    #[schemars(regex(pattern = r"^(owner|validator|miner|observer|[1-9A-HJ-NP-Za-km-z]{47,48})$"))]
    pub to: String,
    /// Maximum number of keys of each caller. Default: the limit of the role.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keys: Option<u32>,
    /// Maximum size of the keys and values of each caller, in KiB. Default: the limit of the role.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kibibytes: Option<u32>,
    /// Maximum number of requests per second of each caller to each validator. Default: the limit of the role.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub requests_per_second: Option<u32>,
}

/// Keys that a role or a hotkey cannot use.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DenialSpec {
    /// Role (`owner`, `validator`, `miner` or `observer`) or SS58 address of a hotkey. The roles below a role lose the same rights.
    #[schemars(regex(pattern = r"^(owner|validator|miner|observer|[1-9A-HJ-NP-Za-km-z]{47,48})$"))]
    pub to: String,
    /// Prefixes of the keys, at most 32.
    #[schemars(length(min = 1, max = 32), inner(length(max = 256), regex(pattern = r"^([^{}]|\{hotkey\}|\{uid\})*$")))]
    pub keys: Vec<String>,
}

/// Default settings of the sidecars of a Network.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SidecarSpec {
    /// Image of the sidecar. Default: the operator's default image.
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
    /// Secrets with the credentials of the registry of `image`. Each Secret must be in the namespaces of the nodes.
    ///
    /// Example: `[{name: registry-credentials}]`
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    pub image_pull_secrets: Vec<LocalObjectReference>,
    /// Environment variables of the sidecar, such as those of a proxy. The variables `MYCELIUM_…` of
    /// `mycelium-sidecar run --help` set options that have no field here.
    ///
    /// Example: `[{name: HTTPS_PROXY, value: "http://proxy.example:3128"}]`
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    pub env: Vec<EnvVar>,
    /// ConfigMap with certificates of your own authorities in PEM format, which the sidecar accepts in addition to the
    /// public ones. The ConfigMap must be in the namespace of the node. Default key: `ca.crt`.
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
    /// Seconds between two probes of the same axon. 0 turns the probes off. Minimum 60, unless the Network allows private
    /// addresses. Default: 60.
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
    /// Number of miners that a change takes down at the same time. One miner tries each change first. Validators always restart one after the other. Default: 10 percent
    /// of the miners, but at least one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 10_000))]
    pub miners_at_once: Option<u32>,
    /// Stop the rollout: no pod restarts because of a change of the Network or a new version of the sidecar. Changes of a
    /// single Validator or Miner still apply. Default: false.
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
    /// Conditions of the Network. `Ready` gives the first problem to fix.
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
    /// Raft group of the validators. Absent until a registered validator can bootstrap the group.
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
    /// Hash of the endpoints that the nodes use. The condition `EndpointsAccepted` shows whether they are those of the spec.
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
    /// Number of blocks between two epochs.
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
    /// Id of the group.
    pub cluster_id: String,
    /// SS58 address of the hotkey that may bootstrap the group.
    #[serde(default)]
    pub bootstrap_member: String,
    /// Whether the group has been bootstrapped. After that, validators can only join the group.
    #[serde(default)]
    pub bootstrapped: bool,
    /// Deprecated: use `bootstrapMember`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub founder: Option<String>,
    /// Deprecated: use `bootstrapped`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub founded: Option<bool>,
    /// Ids of the groups that this one replaces, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub previous: Vec<String>,
    /// Validators of the founder, if the group is that of another owner.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub joined_through: Vec<RemoteValidatorSpec>,
    /// The last known voters.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["hotkey".into()]))]
    pub voters: Vec<VoterStatus>,
    /// Whether the replicated store contains keys. A group without keys is replaced without a question if it loses its majority.
    #[serde(default)]
    pub has_keys: bool,
    /// Time since which the group has had no leader.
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

/// A voter of the group.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct VoterStatus {
    /// SS58 address of the validator's hotkey.
    pub hotkey: String,
    /// `namespace/name` of the Validator, also if it was deleted.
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
    /// Number of the replica. Absent for replica 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replica: Option<u8>,
    /// `host:port` at which the other validators reach this validator's sidecar.
    pub address: String,
}
