//! `network.json`, the configuration that the operator provides to all sidecars in a Network.
//!
//! The operator writes the file to a ConfigMap, and the kubelet copies it into the pods. Without Kubernetes, users
//! write the file themselves. The file can change while a sidecar runs. Settings for an individual validator or miner
//! are sidecar flags, except for those in [`NodeSettings`], which can change without a restart.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::access::StoreAccess;
use crate::{BlockHash, Endpoint, Hotkey, MemberId, NetUid, Tao};

/// Genesis hashes of Bittensor's mainnet and testnet. These chains are never treated as local, whatever the
/// configuration says.
pub const PUBLIC_CHAINS: [&str; 2] = [
    "0x2f0555cc76fc2840a25a6ea3b9637146806f1f44b090c175ffde2a7e5ab36c03",
    "0x8f9cf856bf558a14440e75569c9e58594757048d7b3a84b5d25f6bd978263105",
];

/// Content of `network.json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NetworkConfig {
    /// Name of the Network.
    pub network: String,
    /// WebSocket endpoints of the chain, in order of preference.
    #[serde(serialize_with = "Endpoint::serialize_urls")]
    pub endpoints: Vec<Endpoint>,
    /// WebSocket endpoints of archive nodes. They are used only for blocks whose state the other endpoints have
    /// deleted.
    #[serde(default, skip_serializing_if = "Vec::is_empty", serialize_with = "Endpoint::serialize_urls")]
    pub archive_endpoints: Vec<Endpoint>,
    /// Netuid of the subnet.
    pub netuid: NetUid,
    /// Expected genesis hash. Sidecars reject a chain with a different hash. If absent, any chain is accepted.
    pub genesis_hash: Option<BlockHash>,
    /// Block in which the subnet was registered, so that sidecars can reject a different subnet that reuses the netuid.
    /// If absent, a sidecar stays with the first subnet that it reads.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subnet_registered_at: Option<u64>,
    /// Accept private and loopback axon addresses, and short probe intervals. For networks that are not on the
    /// internet. Stored files may call this field `local`. A file with both names is refused.
    ///
    /// This also trusts the chain to supply the key that encrypts timelocked weights, unless it is a known public
    /// chain.
    #[serde(default, alias = "local")]
    pub allow_private_addresses: bool,
    /// Minimum stake weight of an accepted validator, in alpha.
    pub minimum_stake: Tao,
    /// How long the cached metagraph may be used to verify validators, in seconds. After that, a verification first
    /// checks for a newer block.
    pub verification_ttl_s: u64,
    /// Stake tiers of the group, highest first.
    #[serde(default)]
    pub tiers: Vec<Tier>,
    /// Raft group of the validators. Absent until the Network has a group.
    pub group: Option<GroupConfig>,
    /// Access rules and size limit of the group's store.
    #[serde(default, skip_serializing_if = "StoreAccess::is_default")]
    pub store: StoreAccess,
    /// Store that miners use instead of the store of `group`, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remote_store: Option<RemoteStore>,
    /// Schedule on which each validator writes snapshots of the store. Absent if scheduled snapshots are disabled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshots: Option<SnapshotSchedule>,
}

impl NetworkConfig {
    /// Returns the store that miners use: `remote_store` if it is set, and otherwise the group's store. Returns `None`
    /// if neither exists yet.
    pub fn store_of_miners(&self) -> Option<RemoteStore> {
        let of_group = |group: &GroupConfig| {
            // Only the file of the group's founder says which members vote. Listing a non-voter is harmless, because it
            // sends its clients on to the next member.
            let SharedGroup { external, join, .. } = &group.shared;
            let voters = external.iter().filter(|member| member.vote).map(Member::from);
            let validators = join.iter().chain(&group.members).cloned().chain(voters).collect();
            RemoteStore { group: group.cluster_id.clone(), validators, for_validators: false }
        };
        self.remote_store.clone().or_else(|| self.group.as_ref().map(of_group))
    }

    /// Returns the remote store if validators' containers use it instead of their own group's store.
    pub fn remote_store_of_validators(&self) -> Option<RemoteStore> {
        self.remote_store.clone().filter(|store| store.for_validators)
    }

    /// Returns whether the chain with this genesis hash is a development chain.
    pub fn is_local(&self, genesis_hash: &BlockHash) -> bool {
        self.allow_private_addresses && !PUBLIC_CHAINS.contains(&&*genesis_hash.to_string())
    }

    /// [`Self::verification_ttl_s`] as a duration.
    pub fn verification_ttl(&self) -> Duration {
        Duration::from_secs(self.verification_ttl_s)
    }
}

/// When a validator writes snapshots of the store, and how many of them it keeps.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SnapshotSchedule {
    /// Time between two snapshots, in seconds.
    pub interval_s: u64,
    /// Maximum number of snapshots to keep. The oldest are deleted first.
    pub keep: u32,
}

/// A stake tier. Validators in a higher tier rank higher in elections.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Tier {
    /// Name in status and logs.
    pub name: String,
    /// Minimum stake weight of the tier, in alpha.
    pub minimum_stake: Tao,
    /// Rank of the tier. Validators in a tier with a larger weight campaign first.
    pub weight: u32,
}

/// Heartbeat interval and leader lease duration of the Raft group. All members must use the same profile, because
/// leader leases of different lengths are unsafe.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TimingProfile {
    /// For tests in one process: heartbeat 50 ms, lease 300 ms.
    Test,
    /// For members in one cluster or region: heartbeat 100 ms, lease 1 s.
    #[default]
    Lan,
    /// For members in several regions: heartbeat 600 ms, lease 5 s.
    Wan,
}

/// The Raft group of a Network's validators.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GroupConfig {
    /// Unique ID of the group. A sidecar whose disk holds another group's data does not take part, unless that group's
    /// ID is in `previous`.
    pub cluster_id: String,
    /// The only member that may bootstrap the group, and only while `bootstrapped` is false. Stored files may call
    /// this field `founder`.
    #[serde(alias = "founder")]
    pub bootstrap_member: Hotkey,
    /// Whether the operator has observed that the group was bootstrapped. From then on, no member bootstraps it again.
    /// Stored files may call this field `founded`.
    #[serde(alias = "founded")]
    pub bootstrapped: bool,
    /// Ids of the groups that this one replaces, oldest first. See [`crate::group`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub previous: Vec<String>,
    /// Maximum number of voters: 3, 5 or 7. The other members are learners.
    pub voters: u8,
    /// Timing profile of all members.
    #[serde(default)]
    pub timing: TimingProfile,
    /// This owner's validators that may join the group, sorted by hotkey. Other owners' validators are in `shared`.
    pub members: Vec<Member>,
    /// Settings for sharing the group with other owners' validators.
    #[serde(default, skip_serializing_if = "is_default")]
    pub shared: SharedGroup,
}

impl GroupConfig {
    /// Returns whether `member` may bootstrap the group now. Only the lowest-numbered listed replica of
    /// `bootstrap_member` may, and never for a group that exists or that another owner founded.
    pub fn is_bootstrapped_by(&self, member: MemberId) -> bool {
        let is_lower = |other: &Member| other.hotkey == member.hotkey && other.replica < member.replica;
        let is_named = self.bootstrap_member == member.hotkey && !self.members.iter().any(is_lower);
        is_named && !self.bootstrapped && self.shared.join.is_empty()
    }
}

/// Settings for a group whose validators belong to several owners. The owner who created the group (the founder) sets
/// `external` and `addresses`, and every other owner sets `join`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SharedGroup {
    /// Validators of other owners that may join.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub external: Vec<ExternalMember>,
    /// Addresses at which the other owners reach the founder's validators. Default: the address in `members`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<Member>,
    /// Validators of the owner who founded the group. They sign the group's member list and rules, which override the
    /// members and rules in this file.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub join: Vec<Member>,
}

/// A validator that belongs to another owner and may join the group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ExternalMember {
    /// Hotkey of the validator.
    pub hotkey: Hotkey,
    /// Replica number of the validator's sidecar (`--replica`).
    #[serde(default, skip_serializing_if = "is_default")]
    pub replica: u8,
    /// `host:port` at which the other members reach this validator's sidecar.
    pub address: String,
    /// Whether the validator may vote and become the leader.
    #[serde(default)]
    pub vote: bool,
}

impl From<&ExternalMember> for Member {
    fn from(external: &ExternalMember) -> Self {
        Self { hotkey: external.hotkey, replica: external.replica, address: external.address.clone() }
    }
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// A validator in the member list of the group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Member {
    /// Hotkey of the validator.
    pub hotkey: Hotkey,
    /// Replica number of the validator's sidecar (`--replica`).
    #[serde(default, skip_serializing_if = "is_default")]
    pub replica: u8,
    /// `host:port` at which the validator's sidecar accepts connections for the group.
    pub address: String,
}

impl Member {
    /// Creates a member list entry from an ID and an address.
    pub fn new(id: impl Into<MemberId>, address: impl Into<String>) -> Self {
        let MemberId { hotkey, replica } = id.into();
        Self { hotkey, replica, address: address.into() }
    }

    /// Returns the member's ID: its hotkey and replica number.
    pub fn id(&self) -> MemberId {
        MemberId { hotkey: self.hotkey, replica: self.replica }
    }
}

/// Connection details of a group's store, for clients that are not members of the group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RemoteStore {
    /// Id of the group.
    pub group: String,
    /// Validators of the group, with the addresses at which the clients reach them.
    pub validators: Vec<Member>,
    /// Whether the containers of validators use this store too.
    #[serde(default, skip_serializing_if = "is_default")]
    pub for_validators: bool,
}

/// Content of `settings.json`: the settings of a single validator or miner that can change while its sidecar runs.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct NodeSettings {
    /// Acknowledges that another process has signed with the same account. Such extrinsics do not stop the signer if
    /// the sidecar detected them before this block.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub accept_foreign_before: Option<u64>,
    /// Address at which peers reach the axon, such as `203.0.113.7:8091`. The sidecar publishes the address on the chain.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub axon: Option<SocketAddr>,
    /// Whether the sidecar is about to be restarted. In a group with several owners, members restart in turn: the
    /// sidecar then queues for permission, and reports it as `restart_turn` in its status.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restart: Option<bool>,
}

/// Overrides for the axon address that a subnet's code publishes itself through its wallet. They are stored in a
/// separate file next to the [`NodeSettings`] file, which rejects unknown fields and must remain readable by every
/// supported sidecar.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct AxonCorrection {
    /// Address that peers connect to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ip: Option<IpAddr>,
    /// A port mapping: the port on which the subnet's code listens, and the port to publish instead. Any other port is
    /// published unchanged.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ports: Option<(u16, u16)>,
}

impl AxonCorrection {
    /// Extension that replaces the settings file's extension to form this file's path.
    pub const EXTENSION: &str = "axon.json";

    /// Returns the address to publish when the subnet's code asks to publish `address`.
    pub fn apply(self, address: SocketAddr) -> SocketAddr {
        let port = match self.ports {
            Some((inner, outer)) if inner == address.port() => outer,
            _ => address.port(),
        };
        SocketAddr::new(self.ip.unwrap_or(address.ip()), port)
    }
}

/// What a validator's sidecar must know about its own trial. Like [`AxonCorrection`], this has a file of its own next to
/// the [`NodeSettings`] file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SidecarTrial {
    /// Whether a rollback could bring back another sidecar. The group then keeps the version of its state, which that
    /// sidecar can read.
    pub may_roll_back: bool,
}

impl SidecarTrial {
    /// Extension that replaces the settings file's extension to form this file's path.
    pub const EXTENSION: &str = "trial.json";
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn network_file_round_trips_and_refuses_unknown_fields() {
        let text = r#"{
            "network": "default", "endpoints": ["wss://chain:9944/key"], "netuid": 1,
            "genesis_hash": "0x0000000000000000000000000000000000000000000000000000000000000001",
            "allow_private_addresses": true, "minimum_stake": "1000", "verification_ttl_s": 60,
            "tiers": [{"name": "gold", "minimum_stake": "10000", "weight": 100}],
            "group": {"cluster_id": "a", "bootstrap_member": "5GrwvaEF5zXb26Fz9rcQpDWS57CtERHpNehXCPcNoHGKutQY",
                      "bootstrapped": false, "voters": 3, "timing": "lan",
                      "members": [{"hotkey": "5GrwvaEF5zXb26Fz9rcQpDWS57CtERHpNehXCPcNoHGKutQY", "address": "a:7000"}]}
        }"#;
        let config: NetworkConfig = serde_json::from_str(text).unwrap();
        assert!(config.allow_private_addresses);
        assert_eq!(config.minimum_stake, "1000".parse().unwrap());
        let again = serde_json::to_string(&config).unwrap();
        assert_eq!(serde_json::from_str::<NetworkConfig>(&again).unwrap(), config);
        let unknown = text.replacen("\"netuid\"", "\"netuidd\"", 1);
        assert!(serde_json::from_str::<NetworkConfig>(&unknown).unwrap_err().to_string().contains("netuidd"));
    }

    #[test]
    fn field_names_of_stored_files_are_accepted() {
        let text = r#"{
            "network": "default", "endpoints": ["wss://chain:9944"], "netuid": 1, "genesis_hash": null,
            "local": true, "minimum_stake": "1000", "verification_ttl_s": 60,
            "group": {"cluster_id": "a", "founder": "5GrwvaEF5zXb26Fz9rcQpDWS57CtERHpNehXCPcNoHGKutQY",
                      "founded": true, "voters": 3, "members": []}
        }"#;
        let config: NetworkConfig = serde_json::from_str(text).unwrap();
        assert!(config.allow_private_addresses && config.group.unwrap().bootstrapped);

        let both = text.replace(r#""local""#, r#""allow_private_addresses": false, "local""#);
        let error = serde_json::from_str::<NetworkConfig>(&both).unwrap_err().to_string();
        assert!(error.contains("duplicate field `allow_private_addresses`"), "{error}");
    }
}
