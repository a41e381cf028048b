//! What a node signs with, and what it signs.

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::KeyRef;

/// What the sidecar signs, and with which key. Without `delegate` and `remote`, the sidecar signs with the hotkey in
/// `hotkeySecretRef`.
///
/// Example: `{policy: {calls: [SetWeights, CommitWeights], weights: {maxShare: 0.1}}}`
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, KubeSchema)]
#[x_kube(validation = Rule::new("!has(self.policy) || !has(self.policyRef)")
    .message("signer.policy and signer.policyRef exclude each other: remove one of them"))]
#[serde(rename_all = "camelCase")]
pub struct SignerSpec {
    /// What your containers can have signed. The first policy restarts the pod. Later changes apply while the pod runs.
    /// Default: weights, axons, commitments and messages, with rates that suit all subnets.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub policy: Option<SignerPolicy>,
    /// ConfigMap with the policy as a JSON file, instead of `policy`. Changes apply within a minute, without a restart.
    /// Default key: `policy.json`.
    ///
    /// Example: `{name: signer-policy}`
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub policy_ref: Option<KeyRef>,
    /// Continue to sign although another process signed with this hotkey, if the sidecar found this before the given
    /// block. Stop the other process first. The condition `Signing` gives the block. Default: the sidecar stops signing.
    ///
    /// Example: `4512345`
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 9_007_199_254_740_991_u64))]
    pub accept_foreign_before: Option<u64>,
    /// Send no weights while the sidecar cannot write its Lease, so that two pods never set weights at the same time. A change
    /// restarts the pod. Default: weights continue while the API server does not answer.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub strict_lease: bool,
    /// Account that submits extrinsics for the hotkey, so that the hotkey can stay outside the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delegate: Option<DelegateSpec>,
    /// Signer on another machine that holds the hotkey.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remote: Option<RemoteSignerSpec>,
}

/// An account that the hotkey has allowed to submit extrinsics for it, with `mycelium-sidecar signer grant`.
///
/// Example: `{secretRef: {name: val-1-delegate}, grant: Weights}`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DelegateSpec {
    /// Secret that contains the key file of the account. Several subnets can share it. Default key:
    /// `hotkey`.
    pub secret_ref: KeyRef,
    /// Permission that the hotkey has given to the account:
    ///
    /// - `Weights`: weight delegate of one subnet. Needs a chain with spec version 494 or later.
    /// - `Proxy`: proxy, for the calls that the type of the proxy allows.
    ///
    /// Default: `Weights`.
    #[serde(default)]
    pub grant: DelegateGrant,
}

/// Permission of an account to act for a hotkey.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub enum DelegateGrant {
    /// Weight delegate.
    #[default]
    Weights,
    /// Proxy.
    Proxy,
}

/// A remote signer: `mycelium-sidecar signer serve` on another machine. Both sides prove their identity with a TLS key.
///
/// Example: `{address: "signer.example:9102", id: "3f…", identitySecretRef: {name: val-1-identity}}`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RemoteSignerSpec {
    /// Address of the remote signer, as `host:port`.
    #[schemars(length(min = 3, max = 260), regex(pattern = r"^.+:[0-9]{1,5}$"))]
    pub address: String,
    /// Public id of the remote signer, which `signer serve` prints: 64 hexadecimal digits.
    #[schemars(regex(pattern = r"^[0-9a-f]{64}$"))]
    pub id: String,
    /// Secret that contains the TLS key of this node. `mycelium-sidecar signer identity FILE` creates the key.
    /// Default key: `identity`.
    pub identity_secret_ref: KeyRef,
    /// Signature algorithm of the hotkey: `Sr25519` or `Ed25519`. Default: `Sr25519`.
    #[serde(default)]
    pub scheme: HotkeyScheme,
}

/// Signature algorithm of a hotkey.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[expect(missing_docs, reason = "the names are those of the algorithms")]
pub enum HotkeyScheme {
    #[default]
    Sr25519,
    Ed25519,
}

/// What the containers of a pod can have signed. Fields that are left out have their defaults.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct SignerPolicy {
    /// Calls to the chain: `SetWeights`, `CommitWeights`, `ServeAxon`, `SetCommitment`. Default: all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 4))]
    pub calls: Option<Vec<SignedCall>>,
    /// Purposes of signed messages, at most 64. Default: `bytes` with the form `Bytes`, and `app` with the form `Prefixed`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub domains: Option<Vec<MessageDomain>>,
    /// Maximum length of a message in bytes, 1 to 16777216. Default: 65536, or 16777216 with `wallet`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 16_777_216))]
    pub message_bytes_max: Option<u32>,
    /// Regular expressions for the messages of `wallet`, at most 32. A message must match one of them as a whole. Default: all
    /// messages.
    ///
    /// Example: `['[0-9]+\.5\w+\.5\w+\..*']`
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32), inner(length(max = 512)))]
    pub message_patterns: Option<Vec<String>>,
    /// Calls that `wallet` can submit in addition to `calls`, at most 32. Default: none.
    ///
    /// Example: `[{name: System.remark}]`
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32))]
    pub other_calls: Option<Vec<OtherCall>>,
    /// How often each container can request signatures.
    ///
    /// Example: `{weights: {burst: 4, everySeconds: 60}}`
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rates: Option<SignerRates>,
    /// Limits of weights.
    ///
    /// Example: `{minCount: 8, maxShare: 0.2}`
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub weights: Option<WeightLimits>,
}

/// A call to the chain that a policy can allow.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum SignedCall {
    /// Set weights.
    SetWeights,
    /// Set encrypted weights, which the chain reveals later.
    CommitWeights,
    /// Publish the axon.
    ServeAxon,
    /// Publish a commitment.
    SetCommitment,
}

/// A call to the chain that is refused unless the policy names it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[x_kube(validation = Rule::new("(self.name == 'Contracts.call') == has(self.contract)")
    .message("contract is required with name Contracts.call, and only allowed there: set the contract, or change the name"))]
pub struct OtherCall {
    /// Pallet and name of the call: `System.remark`, `System.remark_with_event`, `SubtensorModule.associate_evm_key` or
    /// `Contracts.call`.
    pub name: OtherCallName,
    /// SS58 address of the contract, only for `Contracts.call`. The call cannot send funds to the contract.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[1-9A-HJ-NP-Za-km-z]{46,50}$"))]
    pub contract: Option<String>,
}

/// Pallet and name of a call that a policy can add.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[expect(missing_docs, reason = "the names are those of the chain")]
pub enum OtherCallName {
    #[serde(rename = "System.remark")]
    Remark,
    #[serde(rename = "System.remark_with_event")]
    RemarkWithEvent,
    #[serde(rename = "SubtensorModule.associate_evm_key")]
    AssociateEvmKey,
    #[serde(rename = "Contracts.call")]
    ContractCall,
}

/// A purpose of signed messages.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[x_kube(validation = Rule::new("(self.form == 'Raw') == has(self.prefix)")
    .message("prefix is required with form Raw, and only allowed there: set the prefix, or change the form"))]
pub struct MessageDomain {
    /// Name of the domain in requests, at most 32 characters.
    #[schemars(length(min = 1, max = 32))]
    pub name: String,
    /// What is signed:
    ///
    /// - `Bytes`: the message between `<Bytes>` and `</Bytes>`, as wallets in browsers do.
    /// - `Prefixed`: the message after `mycelium:message:v1:` and the name of the domain.
    /// - `Raw`: the message itself, if it starts with `prefix`.
    pub form: MessageForm,
    /// Start of all messages of a `Raw` domain, at least 4 characters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 4, max = 256))]
    pub prefix: Option<String>,
}

/// How a message becomes the signed bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum MessageForm {
    /// Between `<Bytes>` and `</Bytes>`.
    Bytes,
    /// After a prefix with the name of the domain.
    Prefixed,
    /// Unchanged.
    Raw,
}

/// Rates of each kind of signature.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
pub struct SignerRates {
    /// Messages and signed requests. Default: 1024 at once, then one every 0.01 seconds. With `wallet`: 10000, then
    /// 10000 a second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<SignerRate>,
    /// Weights. Default: 4 at once, then one every 60 seconds. With `wallet`: 64, then one a second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub weights: Option<SignerRate>,
    /// Axons. Default: 3 at once, then one every 300 seconds. With `wallet`: 64, then one a second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub axon: Option<SignerRate>,
    /// Commitments. Default: 4 at once, then one every 60 seconds. With `wallet`: 64, then one a second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commitment: Option<SignerRate>,
    /// Calls in `otherCalls`. Default: 16 at once, then one every 12 seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub other: Option<SignerRate>,
}

/// A rate: a number of signatures at once, and one more after each interval.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SignerRate {
    /// Number of signatures at once.
    #[schemars(range(min = 1))]
    pub burst: u32,
    /// Seconds until the next signature, such as `60` or `0.5`.
    #[schemars(range(min = 0.000_001, max = 1_000_000_000.0))]
    pub every_seconds: f64,
}

/// Limits of weights, in addition to those of the chain.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, KubeSchema)]
#[x_kube(validation = Rule::new("!has(self.minCount) || !has(self.maxCount) || self.minCount <= self.maxCount")
    .message("weights.minCount exceeds weights.maxCount: lower weights.minCount"))]
#[serde(rename_all = "camelCase")]
pub struct WeightLimits {
    /// Minimum number of neurons with a weight. Default: 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(max = 4096))]
    pub min_count: Option<u32>,
    /// Maximum number of neurons with a weight. Default: 4096.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 4096))]
    pub max_count: Option<u32>,
    /// Maximum share of one neuron, above 0 and up to 1. Default: 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0.000_001, max = 1.0))]
    pub max_share: Option<f64>,
    /// The only accepted version key. Default: any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(max = 9_007_199_254_740_991_u64))]
    pub version_key: Option<u64>,
}
