//! Signer settings: which key a workload signs with, and what it may sign.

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
    .message("signer.policy and signer.policyRef are mutually exclusive: remove one of them"))]
#[serde(rename_all = "camelCase")]
pub struct SignerSpec {
    /// Restricts what the sidecar signs for your containers. Adding a policy restarts the pod; later edits apply
    /// without a restart. Default: weights, axons, commitments and messages are allowed, with rate limits suitable for
    /// any subnet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub policy: Option<SignerPolicy>,
    /// ConfigMap that contains the policy as JSON, as an alternative to `policy`. Changes apply within a minute,
    /// without a restart. Default key: `policy.json`.
    ///
    /// Example: `{name: signer-policy}`
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub policy_ref: Option<KeyRef>,
    /// Acknowledges what another process has signed with this hotkey before this block, like
    /// `kubectl mycelium acknowledge`. Default: the sidecar resumes once the other process has been silent for two
    /// epochs, unless `strictLease` is set.
    ///
    /// Example: `4512345`
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 9_007_199_254_740_991_u64))]
    pub accept_foreign_before: Option<u64>,
    /// Stop submitting weights whenever the sidecar cannot renew its Lease, so that two pods never set weights at the
    /// same time. A second signer then also stops the sidecar until you acknowledge it. Changing this field restarts
    /// the pod. Default: weights are still submitted while the API server is unreachable, and a second signer only
    /// causes a pause.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub strict_lease: bool,
    /// Account that submits extrinsics on the hotkey's behalf, so that you can store the hotkey outside the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delegate: Option<DelegateSpec>,
    /// Remote signer that holds the hotkey on another machine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remote: Option<RemoteSignerSpec>,
}

/// An account that the hotkey has allowed to submit extrinsics for it, with `mycelium-sidecar signer grant`.
///
/// Example: `{secretRef: {name: val-1-delegate}, grant: Weights}`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DelegateSpec {
    /// Secret that contains the delegate account's key file. It can be shared across subnets. Default key: `hotkey`.
    pub secret_ref: KeyRef,
    /// Permission that the hotkey has granted to the delegate account:
    ///
    /// - `Weights`: set weights on one subnet. Requires runtime spec version 494 or later.
    /// - `Proxy`: submit the calls that the proxy type allows.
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
    /// The remote signer's public ID (64 hexadecimal digits), as printed by `signer serve`.
    #[schemars(regex(pattern = r"^[0-9a-f]{64}$"))]
    pub id: String,
    /// Secret that contains the TLS key that identifies this validator or miner to the remote signer. Create the key
    /// with `mycelium-sidecar signer identity FILE`. Default key: `identity`.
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
    /// Allowed chain calls: `SetWeights`, `CommitWeights`, `ServeAxon`, `SetCommitment`. Default: all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 4))]
    pub calls: Option<Vec<SignedCall>>,
    /// Up to 64 signing domains, which separate signed messages by purpose. Default: `bytes` with the form `Bytes`, and
    /// `app` with the form `Prefixed`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub domains: Option<Vec<MessageDomain>>,
    /// Maximum length of a message in bytes, 1 to 16777216. Default: 65536, or 16777216 with `wallet`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 16_777_216))]
    pub message_bytes_max: Option<u32>,
    /// Up to 32 regular expressions that restrict the messages signed through `wallet`. The entire message must match
    /// at least one. Default: all messages are allowed.
    ///
    /// Example: `['[0-9]+\.5\w+\.5\w+\..*']`
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32), inner(length(max = 512)))]
    pub message_patterns: Option<Vec<String>>,
    /// Sign 32-byte hashes even if the hotkey is its own coldkey, or its account holds more than 1 TAO. Such a hash
    /// could be a limit order that spends those funds. Default: false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_hashes: bool,
    /// Up to 32 calls that can be submitted through `wallet` in addition to `calls`. Default: none.
    ///
    /// Example: `[{name: System.remark}]`
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32))]
    pub other_calls: Option<Vec<OtherCall>>,
    /// Rate limits for signing requests, applied per container.
    ///
    /// Example: `{weights: {burst: 4, everySeconds: 60}}`
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rates: Option<SignerRates>,
    /// Constraints that weights must satisfy before the sidecar signs them.
    ///
    /// Example: `{minCount: 8, maxShare: 0.2}`
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub weights: Option<WeightLimits>,
}

/// A chain call that a policy can allow.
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

/// A chain call that is refused unless the policy lists it.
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

/// A signing domain: a named purpose and format for signed messages.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[x_kube(validation = Rule::new("(self.form == 'Raw') == has(self.prefix)")
    .message("prefix is required with form Raw, and only allowed there: set the prefix, or change the form"))]
pub struct MessageDomain {
    /// Name of the domain in requests, at most 32 characters.
    #[schemars(length(min = 1, max = 32))]
    pub name: String,
    /// How the message is encoded before signing:
    ///
    /// - `Bytes`: wrapped in `<Bytes>` and `</Bytes>`, as in browser wallets.
    /// - `Prefixed`: prefixed with `mycelium:message:v1:` and the domain name.
    /// - `Raw`: unchanged. The message must start with `prefix`.
    pub form: MessageForm,
    /// Prefix that every message in a `Raw` domain must start with, at least 4 characters.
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
    /// Rate limit for messages and signed requests. Default: a burst of 1024, then one every 0.01 seconds. With
    /// `wallet`, a burst of 10000, then 10000 per second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<SignerRate>,
    /// Rate limit for setting weights. Default: a burst of 4, then one every 60 seconds. With `wallet`, a burst of 64,
    /// then one per second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub weights: Option<SignerRate>,
    /// Rate limit for publishing the axon. Default: a burst of 3, then one every 300 seconds. With `wallet`, a burst of
    /// 64, then one per second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub axon: Option<SignerRate>,
    /// Rate limit for commitments. Default: a burst of 4, then one every 60 seconds. With `wallet`, a burst of 64, then
    /// one per second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commitment: Option<SignerRate>,
    /// Rate limit for the calls in `otherCalls`. Default: a burst of 16, then one every 12 seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub other: Option<SignerRate>,
}

/// A rate: a number of signatures at once, and one more after each interval.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SignerRate {
    /// Maximum number of signatures in a burst.
    #[schemars(range(min = 1))]
    pub burst: u32,
    /// Seconds between signatures once the burst is used up, for example `60` or `0.5`.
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
    /// Maximum fraction of the total weight that one neuron can receive, greater than 0 and at most 1. Default: 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0.000_001, max = 1.0))]
    pub max_share: Option<f64>,
    /// Version key that the weights must use. Default: any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(max = 9_007_199_254_740_991_u64))]
    pub version_key: Option<u64>,
}
