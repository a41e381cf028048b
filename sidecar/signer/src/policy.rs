//! The signer policy, which defines what the user's container may have signed and denies everything else.
//!
//! A hotkey's signature can authorise an extrinsic, so callers never choose the exact bytes that are signed. Each
//! message is wrapped or prefixed so that it cannot be an extrinsic's signing payload. Such a payload is either a
//! 32-byte hash, or contains the runtime version as four bytes, the last of which is zero. Text that has no control
//! characters and is not 32 bytes long is therefore never a payload. In addition, anything that contains the chain's
//! genesis hash is refused.
//!
//! Calls are built from typed arguments, and only for the Network's own subnet. The policy format cannot express
//! transfers, staking, proxies or any other coldkey operation, so no policy file can allow them.
//!
//! [`wallet`] contains the broader rules for unmodified subnet code.

mod orders;
mod wallet;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use sidecar_metagraph::extrinsics::CallPurpose;
use sidecar_peer::handshake::{UnixTime, encrypted};
use sidecar_util::{BlockHash, Hotkey, Metagraph, NetUid, ValueError};

pub(crate) use orders::can_be_order_hash;
use orders::no_order;
pub use wallet::innermost;
use wallet::{OtherCall, Pattern};

/// Default maximum length of a message that is signed in one of the policy's domains.
const MESSAGE_BYTES_MAX: usize = 64 * 1024;

/// Default maximum length of a message from subnet code with a wallet. No policy can set a higher limit.
const MESSAGE_BYTES_LIMIT: usize = 16 * 1024 * 1024;

/// Maximum number of message domains in a policy. A longer list is assumed to be a mistake.
const DOMAINS_MAX: usize = 64;

/// Maximum length of a domain name.
const NAME_BYTES_MAX: usize = 32;
/// Minimum length of a raw domain's prefix. A shorter prefix would not tell messages apart.
const PREFIX_BYTES_MIN: usize = 4;

/// Length of a hash. An extrinsic's payload is hashed before signing if it exceeds 256 bytes.
const HASH_BYTES: usize = 32;

/// Minimum number of digits for a number to count as a timestamp. The current Unix time in seconds has this many.
const TIME_DIGITS_MIN: usize = 10;

/// The built-in message domain for the signed text of HTTP requests. Domain names in a policy cannot contain a slash,
/// so they never clash with it.
pub(crate) const REQUESTS: &str = "http/request";

/// Maximum difference between a request's timestamp and the current time, so that nobody can collect signatures for
/// later use.
const REQUEST_AGE_MAX: Duration = Duration::from_secs(30);

/// Maximum number of weights in one call, which is the maximum number of UIDs in a subnet.
const WEIGHTS_MAX: usize = 4096;

/// How a message is wrapped before it is signed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Form {
    /// The message is enclosed in `<Bytes>` and `</Bytes>`, as browser wallets do.
    Bytes,
    /// The message is prefixed with `mycelium:message:v1:`, the domain's name and a colon.
    Prefixed,
    /// The message is signed unchanged. It must be text that begins with the domain's prefix.
    Raw,
}

/// A named category of messages that the policy allows to be signed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Domain {
    /// The name by which a signing request selects this domain.
    pub(crate) name: String,
    /// How messages in this domain are wrapped before signing.
    pub(crate) form: Form,
    /// The text with which every message must begin. Only used with the `raw` form.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) prefix: Option<String>,
}

/// The kinds of call that a policy's `calls` field can allow.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum CallKind {
    /// `set_weights`, `set_mechanism_weights`.
    SetWeights,
    /// `commit_timelocked_weights`, `commit_timelocked_mechanism_weights`.
    CommitWeights,
    /// `serve_axon`.
    ServeAxon,
    /// `set_commitment`.
    SetCommitment,
}

impl CallKind {
    /// Returns the name used in policy files.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::SetWeights => "set_weights",
            Self::CommitWeights => "commit_weights",
            Self::ServeAxon => "serve_axon",
            Self::SetCommitment => "set_commitment",
        }
    }

    /// Returns the operation whose rate limit applies to this call.
    pub(crate) fn operation(self) -> Operation {
        match self {
            Self::SetWeights | Self::CommitWeights => Operation::Weights,
            Self::ServeAxon => Operation::Axon,
            Self::SetCommitment => Operation::Commitment,
        }
    }

    /// Returns the name of the pallet that contains this call.
    fn pallet(self) -> &'static str {
        match self {
            Self::SetWeights | Self::CommitWeights | Self::ServeAxon => "SubtensorModule",
            Self::SetCommitment => "Commitments",
        }
    }

    /// Returns the kind of call with this purpose, or `None` for calls that a policy must list in `other_calls`.
    fn of_purpose(purpose: CallPurpose) -> Option<Self> {
        match purpose {
            CallPurpose::SetWeights => Some(Self::SetWeights),
            CallPurpose::CommitWeights => Some(Self::CommitWeights),
            CallPurpose::Serve => Some(Self::ServeAxon),
            CallPurpose::Commitment => Some(Self::SetCommitment),
            CallPurpose::Other => None,
        }
    }

    /// Returns the kind of the call that has this name on the chain.
    pub(crate) fn of(name: &str) -> Option<Self> {
        match name {
            "set_weights" | "set_mechanism_weights" => Some(Self::SetWeights),
            "commit_timelocked_weights" | "commit_timelocked_mechanism_weights" => Some(Self::CommitWeights),
            "serve_axon" | "serve_prometheus" => Some(Self::ServeAxon),
            "set_commitment" => Some(Self::SetCommitment),
            _ => None,
        }
    }
}

/// A category of signing requests that has its own rate limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Operation {
    /// Signing a message.
    Message,
    /// Setting or committing weights.
    Weights,
    /// Publishing an axon.
    Axon,
    /// Setting a commitment.
    Commitment,
    /// A call that the policy lists in `other_calls`.
    Other,
}

impl Operation {
    pub(crate) const ALL: [Self; 5] = [Self::Message, Self::Weights, Self::Axon, Self::Commitment, Self::Other];

    /// Returns the name used in policy files and metric labels.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Message => "message",
            Self::Weights => "weights",
            Self::Axon => "axon",
            Self::Commitment => "commitment",
            Self::Other => "other",
        }
    }
}

/// A token bucket rate limit.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Rate {
    /// Number of operations allowed in a burst.
    pub(crate) burst: u32,
    /// Seconds until one more operation is allowed.
    pub(crate) every_s: f64,
}

impl Rate {
    /// [`Self::every_s`] as a duration.
    pub(crate) fn every(self) -> Duration {
        Duration::try_from_secs_f64(self.every_s).unwrap_or(Duration::MAX)
    }
}

/// The rate limit for each operation, applied separately to each client. [`Self::of`] supplies the defaults.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Rates {
    pub(crate) message: Option<Rate>,
    pub(crate) weights: Option<Rate>,
    pub(crate) axon: Option<Rate>,
    pub(crate) commitment: Option<Rate>,
    pub(crate) other: Option<Rate>,
}

impl Rates {
    /// Returns the rate limit for an operation. Subnet code with a wallet is unaware of Mycelium's limits, so its
    /// defaults only stop a flood.
    pub(crate) fn of(&self, operation: Operation, has_wallet: bool) -> Rate {
        let configured = match operation {
            Operation::Message => self.message,
            Operation::Weights => self.weights,
            Operation::Axon => self.axon,
            Operation::Commitment => self.commitment,
            Operation::Other => self.other,
        };
        configured.unwrap_or(match operation {
            // These calls can cost fees, so allow one per block.
            Operation::Other => Rate { burst: 16, every_s: 12.0 },
            // An Axon signs a response to every request, even from unknown senders. This rate is more than a Python
            // server can handle.
            Operation::Message if has_wallet => Rate { burst: 10_000, every_s: 0.0001 },
            // SDKs repeat a rejected call at once. The chain's own limits are lower.
            _ if has_wallet => Rate { burst: 64, every_s: 1.0 },
            // Enough for a validator that repeatedly queries all miners of a subnet at once.
            Operation::Message => Rate { burst: 1024, every_s: 0.01 },
            // The chain accepts weights about once every 100 blocks. The higher rate leaves room for retries.
            Operation::Weights | Operation::Commitment => Rate { burst: 4, every_s: 60.0 },
            // The chain accepts one axon update every 50 blocks.
            Operation::Axon => Rate { burst: 3, every_s: 300.0 },
        })
    }
}

/// Limits that the policy places on weights, in addition to the chain's own limits.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct WeightLimits {
    /// Minimum number of neurons with a non-zero weight.
    pub(crate) min_count: usize,
    /// Maximum number of neurons with a non-zero weight.
    pub(crate) max_count: usize,
    /// Maximum fraction of the total weight that one neuron may receive.
    pub(crate) max_share: f64,
    /// If set, weights with any other version key are refused.
    pub(crate) version_key: Option<u64>,
}

impl Default for WeightLimits {
    fn default() -> Self {
        Self { min_count: 1, max_count: WEIGHTS_MAX, max_share: 1.0, version_key: None }
    }
}

/// The rules for what the sidecar may sign. Fields that a policy file omits keep their defaults.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Policy {
    /// The kinds of chain calls that may be signed.
    pub(crate) calls: BTreeSet<CallKind>,
    /// The named categories of messages that may be signed.
    pub(crate) domains: Vec<Domain>,
    /// Maximum length of a message. If unset, the default depends on whether the message comes from a wallet.
    pub(crate) message_bytes_max: Option<usize>,
    /// Patterns for messages from subnet code with a wallet. Each message must match at least one. `None` allows all
    /// messages.
    pub(crate) message_patterns: Option<Vec<Pattern>>,
    /// Whether hashes are signed even if they could be limit orders that spend the hotkey's funds.
    pub(crate) allow_hashes: bool,
    /// The calls that subnet code with a wallet may submit in addition to `calls`.
    pub(crate) other_calls: Vec<OtherCall>,
    /// Rate limits for each operation.
    pub(crate) rates: Rates,
    /// Limits on the weights that may be set.
    pub(crate) weights: WeightLimits,
}

impl Default for Policy {
    fn default() -> Self {
        let domain = |name: &str, form| Domain { name: name.to_owned(), form, prefix: None };
        Self {
            calls: BTreeSet::from([
                CallKind::SetWeights,
                CallKind::CommitWeights,
                CallKind::ServeAxon,
                CallKind::SetCommitment,
            ]),
            domains: vec![domain("bytes", Form::Bytes), domain("app", Form::Prefixed)],
            message_bytes_max: None,
            message_patterns: None,
            allow_hashes: false,
            other_calls: Vec::new(),
            rates: Rates::default(),
            weights: WeightLimits::default(),
        }
    }
}

/// Why a policy file cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PolicyError {
    #[error("signer policy `{}` cannot be read: check --signer-policy", path.display())]
    Read {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    #[error("signer policy `{}` is invalid: correct the field, or remove it to use its default", path.display())]
    Parse {
        path: PathBuf,
        #[source]
        source: serde_json::Error,
    },
    #[error("signer policy `{}`", path.display())]
    Field {
        path: PathBuf,
        #[source]
        source: ValueError,
    },
}

impl Policy {
    /// Reads and validates a policy file.
    ///
    /// # Errors
    /// The file is unreadable or invalid. The error names the file, the field and the fix.
    pub fn read(path: &Path) -> anyhow::Result<Self> {
        Self::parse(path, std::fs::read(path))
    }

    /// Parses and validates the content of a policy file.
    ///
    /// # Errors
    /// The file is unreadable or invalid. The error names the file, the field and the fix.
    pub fn parse(path: &Path, read: std::io::Result<Vec<u8>>) -> anyhow::Result<Self> {
        let at = || path.to_owned();
        let bytes = read.map_err(|source| PolicyError::Read { path: at(), source })?;
        let policy: Self = serde_json::from_slice(&sidecar_util::to_utf8(&bytes))
            .map_err(|source| PolicyError::Parse { path: at(), source })?;
        policy.check().map_err(|source| PolicyError::Field { path: at(), source })?;
        Ok(policy)
    }

    /// Returns the names of the domains in which messages may be signed.
    pub fn domain_names(&self) -> Vec<String> {
        self.domains.iter().map(|domain| domain.name.clone()).collect()
    }

    /// Returns the names of the kinds of chain calls that may be signed.
    pub fn call_names(&self) -> Vec<String> {
        self.calls.iter().map(|call| call.name().to_owned()).collect()
    }

    fn check(&self) -> Result<(), ValueError> {
        if self.domains.len() > DOMAINS_MAX {
            let expected = format!("domains exceed the maximum of {DOMAINS_MAX}");
            return Err(ValueError::new("domains", self.domains.len(), expected));
        }
        for (i, domain) in self.domains.iter().enumerate() {
            domain.check(&format!("domains[{i}]"))?;
            if self.domains[..i].iter().any(|other| other.name == domain.name) {
                let expected = "is in the list twice: give each domain its own name";
                return Err(ValueError::new(&format!("domains[{i}].name"), &domain.name, expected));
            }
        }
        if let Some(bytes_max) = self.message_bytes_max.filter(|bytes| !(1..=MESSAGE_BYTES_LIMIT).contains(bytes)) {
            let expected = format!("is not a length from 1 to {MESSAGE_BYTES_LIMIT}");
            return Err(ValueError::new("message_bytes_max", bytes_max, expected));
        }
        for operation in Operation::ALL {
            let (rate, field) = (self.rates.of(operation, false), operation.name());
            if rate.burst == 0 {
                let expected = "permits nothing: remove the call or domain instead";
                return Err(ValueError::new(&format!("rates.{field}.burst"), rate.burst, expected));
            }
            if !(rate.every_s > 0.0 && rate.every_s <= 1e9) {
                let expected = "is not a number of seconds above 0";
                return Err(ValueError::new(&format!("rates.{field}.every_s"), rate.every_s, expected));
            }
        }
        let WeightLimits { min_count, max_count, max_share, .. } = self.weights;
        if max_count == 0 || max_count > WEIGHTS_MAX {
            let expected = format!("is not a number from 1 to {WEIGHTS_MAX}");
            return Err(ValueError::new("weights.max_count", max_count, expected));
        }
        if min_count > max_count {
            let expected = format!("is more than weights.max_count ({max_count}): lower it");
            return Err(ValueError::new("weights.min_count", min_count, expected));
        }
        if !(max_share > 0.0 && max_share <= 1.0) {
            return Err(ValueError::new("weights.max_share", max_share, "is not a share above 0 and up to 1"));
        }
        self.check_wallet()
    }

    /// Returns the bytes to sign for a message in a domain.
    ///
    /// # Errors
    /// The policy has no such domain, the message is invalid in that domain, or it could be mistaken for an extrinsic,
    /// an HTTP request or a limit order.
    pub(crate) fn message(
        &self,
        domain: &str,
        message: &[u8],
        genesis: Option<&BlockHash>,
    ) -> Result<Vec<u8>, ValueError> {
        let found = self.domains.iter().find(|one| one.name == domain).ok_or_else(|| {
            let names: Vec<_> = self.domains.iter().map(|one| one.name.as_str()).collect();
            let expected =
                format!("is not a domain of the signer policy ({}): add it in --signer-policy", names.join(", "));
            ValueError::new("domain", domain, expected)
        })?;
        let bytes_max = self.message_bytes_max.unwrap_or(MESSAGE_BYTES_MAX);
        if message.len() > bytes_max {
            let expected = format!("bytes exceed the maximum message length of the signer policy ({bytes_max})");
            return Err(ValueError::new("message", message.len(), expected));
        }
        no_request(message)?;
        let signed = found.wrap(message)?;
        no_extrinsic(&signed, genesis)?;
        no_order(&signed)?;
        Ok(signed)
    }

    /// Returns whether any route accepts messages that could be the hash of a limit order. If `message_patterns` is set,
    /// the patterns are trusted to exclude such hashes.
    pub(crate) fn signs_hashes(&self, has_wallet: bool) -> bool {
        (has_wallet && self.message_patterns.is_none()) || self.domains.iter().any(|domain| domain.form == Form::Bytes)
    }

    /// Checks that the policy allows the call `name`, and that `netuid` is the sidecar's `own` subnet.
    ///
    /// # Errors
    /// The call or its subnet is not allowed.
    pub fn call(&self, name: &str, netuid: NetUid, own: NetUid) -> Result<(), ValueError> {
        let Some(kind) = CallKind::of(name) else {
            let expected = "cannot be signed by a sidecar: sidecars sign calls for weights, axons and commitments only";
            return Err(ValueError::new("call", name, expected));
        };
        if !self.calls.contains(&kind) {
            let expected = "is not allowed by the signer policy: add it to `calls` in --signer-policy";
            return Err(ValueError::new("call", name, expected));
        }
        if netuid != own {
            let expected = format!("is not the Network's subnet ({own}): the sidecar signs for that subnet only");
            return Err(ValueError::new("netuid", netuid, expected));
        }
        Ok(())
    }

    /// Checks a call that a remote signer has decoded, like [`Self::call`]. `netuids` lists the allowed subnets, or is
    /// empty to allow all.
    ///
    /// # Errors
    /// The call or its subnet is not allowed.
    pub(crate) fn remote_call(
        &self,
        pallet: &str,
        name: &str,
        netuid: Option<NetUid>,
        netuids: &[NetUid],
    ) -> Result<CallKind, ValueError> {
        let netuid = netuid.unwrap_or(NetUid(0));
        let kind = CallKind::of(name).filter(|kind| kind.pallet() == pallet);
        let name = if kind.is_some() { name.to_owned() } else { format!("{pallet}.{name}") };
        self.call(&name, netuid, netuid)?;
        if !netuids.is_empty() && !netuids.contains(&netuid) {
            return Err(ValueError::new("netuid", netuid, "is not allowed for this signer: add it with --netuid"));
        }
        // `call` has refused everything else.
        kind.ok_or_else(|| ValueError::new("call", name, "cannot be signed by a sidecar"))
    }

    /// Checks a message that a sidecar has sent to the remote signer, and returns its purpose.
    ///
    /// # Errors
    /// A sidecar would not sign this message under this policy.
    pub(crate) fn signed_message(&self, signed: &[u8], own: &Hotkey) -> Result<String, ValueError> {
        no_extrinsic(signed, None)?;
        no_order(signed)?;
        if let Some((_, purpose)) = OWN_STATEMENTS.iter().find(|(prefix, _)| signed.starts_with(prefix.as_bytes())) {
            return Ok((*purpose).to_owned());
        }
        if let Ok(text) = std::str::from_utf8(signed) {
            if is_own_btauth_request(text, own) {
                return Ok("btauth/1".to_owned());
            }
            if is_fiber_request(text) {
                return Ok("fiber".to_owned());
            }
        }
        let domain = self.domains.iter().find_map(|domain| Some((domain, domain.unwrap(signed)?)));
        let Some((domain, message)) = domain else {
            let expected = "is neither a request nor a message of a domain of the signer policy: use the same policy for \
                            signer and sidecar";
            return Err(ValueError::new("payload", beginning(signed), expected));
        };
        no_request(message)?;
        Ok(domain.name.clone())
    }

    /// Checks that weights are valid and within the policy's limits. `neurons` is the number of neurons in the subnet,
    /// if known.
    ///
    /// # Errors
    /// The weights are invalid or break a limit. The error names the field, the value and the rule.
    pub(crate) fn weights(
        &self,
        uids: &[u16],
        weights: &[f64],
        version_key: Option<u64>,
        neurons: Option<usize>,
    ) -> Result<(), ValueError> {
        if uids.len() != weights.len() {
            let expected = format!("weights for {} uids: give one weight for each uid", uids.len());
            return Err(ValueError::new("weights", weights.len(), expected));
        }
        let mut seen = BTreeSet::new();
        for (i, uid) in uids.iter().enumerate() {
            if !seen.insert(uid) {
                return Err(ValueError::new(&format!("uids[{i}]"), uid, "is in the list twice: give each uid once"));
            }
            if neurons.is_some_and(|neurons| usize::from(*uid) >= neurons) {
                let expected = format!("is not a UID of the subnet, which has {} neurons", neurons.unwrap_or_default());
                return Err(ValueError::new(&format!("uids[{i}]"), uid, expected));
            }
        }
        for (i, weight) in weights.iter().enumerate() {
            if !weight.is_finite() || *weight < 0.0 {
                let expected = "is not a finite number of 0 or more";
                return Err(ValueError::new(&format!("weights[{i}]"), weight, expected));
            }
        }
        self.weight_limits(weights, version_key)
    }

    /// Checks weights that are addressed by hotkey against the policy's limits. Unlike [`Self::weights`], this assumes
    /// that the values have already been validated.
    ///
    /// # Errors
    /// The weights break a limit. The error names the field, the value and the rule.
    pub(crate) fn hotkey_weights(
        &self,
        hotkeys: &[Hotkey],
        weights: &[f64],
        version_key: Option<u64>,
        metagraph: Option<&Metagraph>,
    ) -> Result<(), ValueError> {
        self.weight_limits(weights, version_key)?;
        let Some(metagraph) = metagraph.filter(|_| self.needs_registrations()) else { return Ok(()) };
        let registered = hotkeys.iter().zip(weights).filter(|(hotkey, _)| metagraph.by_hotkey(hotkey).is_some());
        let weights: Vec<f64> = registered.map(|(_, weight)| *weight).collect();
        self.weight_limits(&weights, version_key)
            .map_err(|error| ValueError { expected: error.expected + "; only registered hotkeys count", ..error })
    }

    /// Returns whether a weight limit depends on which hotkeys are registered. Hotkeys without a UID are dropped when
    /// the weights are signed.
    pub(crate) fn needs_registrations(&self) -> bool {
        self.weights.min_count > 1 || self.weights.max_share < 1.0
    }

    fn weight_limits(&self, weights: &[f64], version_key: Option<u64>) -> Result<(), ValueError> {
        let WeightLimits { min_count, max_count, max_share, version_key: only } = self.weights;
        let count = weights.iter().filter(|weight| **weight > 0.0).count();
        if count < min_count.max(1) || count > max_count {
            let expected = format!(
                "weights above 0 are not allowed by the signer policy: give {} to {max_count}",
                min_count.max(1)
            );
            return Err(ValueError::new("weights", count, expected));
        }
        let sum: f64 = weights.iter().sum();
        let largest = weights.iter().copied().fold(0.0, f64::max) / sum;
        // Allow one part in a million for rounding errors.
        if !sum.is_finite() || largest > max_share + 1e-6 {
            let expected = format!("exceeds the maximum share of one neuron in the signer policy ({max_share})");
            return Err(ValueError::new("weights", largest, expected));
        }
        if let (Some(only), Some(given)) = (only, version_key)
            && only != given
        {
            let expected = format!("is not the version key of the signer policy ({only}): leave it out");
            return Err(ValueError::new("version_key", given, expected));
        }
        Ok(())
    }
}

impl Domain {
    fn check(&self, field: &str) -> Result<(), ValueError> {
        let plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
        if self.name.is_empty() || self.name.len() > NAME_BYTES_MAX || !self.name.chars().all(plain) {
            let expected = format!("is not 1 to {NAME_BYTES_MAX} characters of a-z, 0-9 and -");
            return Err(ValueError::new(&format!("{field}.name"), &self.name, expected));
        }
        let field = format!("{field}.prefix");
        match (self.form, &self.prefix) {
            (Form::Raw, None) => {
                let expected = "is required for the form `raw`";
                Err(ValueError::new(&field, "", expected))
            }
            (Form::Raw, Some(prefix)) => {
                if prefix.len() < PREFIX_BYTES_MIN || !is_text(prefix.as_bytes()) {
                    let expected =
                        format!("is not a text of at least {PREFIX_BYTES_MIN} bytes without control characters");
                    return Err(ValueError::new(&field, prefix, expected));
                }
                // Reserve these prefixes, so that a raw domain cannot bypass the rules for built-in request schemes and
                // the other forms.
                if prefix.starts_with('<') || prefix.starts_with("mycelium") || "mycelium".starts_with(prefix.as_str())
                {
                    let expected = "is reserved for Mycelium: choose another prefix";
                    return Err(ValueError::new(&field, prefix, expected));
                }
                Ok(())
            }
            (_, Some(prefix)) => {
                let expected = "is for the form `raw` only: leave it out";
                Err(ValueError::new(&field, prefix, expected))
            }
            (_, None) => Ok(()),
        }
    }

    /// Reverses [`Self::wrap`]. Returns `None` if the bytes do not belong to this domain.
    fn unwrap<'a>(&self, signed: &'a [u8]) -> Option<&'a [u8]> {
        match (self.form, &self.prefix) {
            (Form::Bytes, _) => signed.strip_prefix(b"<Bytes>")?.strip_suffix(b"</Bytes>"),
            (Form::Prefixed, _) => signed.strip_prefix(format!("mycelium:message:v1:{}:", self.name).as_bytes()),
            (Form::Raw, Some(prefix)) => (signed.starts_with(prefix.as_bytes()) && is_text(signed)).then_some(signed),
            (Form::Raw, None) => None,
        }
    }

    fn wrap(&self, message: &[u8]) -> Result<Vec<u8>, ValueError> {
        match (self.form, &self.prefix) {
            (Form::Bytes, _) => Ok([b"<Bytes>", message, b"</Bytes>"].concat()),
            (Form::Prefixed, _) => Ok([format!("mycelium:message:v1:{}:", self.name).as_bytes(), message].concat()),
            (Form::Raw, prefix) => {
                let prefix = prefix.as_deref().unwrap_or_default();
                if prefix.is_empty() || !message.starts_with(prefix.as_bytes()) {
                    let expected = format!("does not begin with `{prefix}`, which this domain requires");
                    return Err(ValueError::new("message", beginning(message), expected));
                }
                if !is_text(message) {
                    let expected =
                        "is not UTF-8 text without control characters: use a domain with another form for binary data";
                    return Err(ValueError::new("message", beginning(message), expected));
                }
                Ok(message.to_vec())
            }
        }
    }
}

/// Rejects bytes that could be a hash, or that contain the chain's genesis hash. This is the last line of defence for
/// every form of message.
///
/// # Errors
/// The message could be mistaken for an extrinsic.
pub(crate) fn no_extrinsic(signed: &[u8], genesis: Option<&BlockHash>) -> Result<(), ValueError> {
    if signed.len() == HASH_BYTES {
        let expected = "bytes is the length of a hash, and a hash could be a signed extrinsic: make the message longer";
        return Err(ValueError::new("message", signed.len(), expected));
    }
    if genesis.is_some_and(|genesis| signed.windows(HASH_BYTES).any(|window| window == genesis.0)) {
        let expected = "contains the genesis hash of the chain, like an extrinsic: remove the hash or write it as text";
        return Err(ValueError::new("message", beginning(signed), expected));
    }
    Ok(())
}

/// The prefixes of the statements that a sidecar signs on its own behalf, each with a description for the log.
const OWN_STATEMENTS: [(&str, &str); 5] = [
    ("mycelium-record-v1\n", "peer record"),
    (encrypted::STATEMENT_PREFIX, "encryption key"),
    ("mycelium-peer-tls-v1:", "certificate"),
    ("mycelium-store-key-v1:", "key for the store"),
    (sidecar_store::charter::STATEMENT_PREFIX, "members and rules of the group"),
];

/// Returns whether `text` is the signed text of a `btauth/1` request whose sender is `own`.
fn is_own_btauth_request(text: &str, own: &Hotkey) -> bool {
    let lines: Vec<&str> = text.split('\n').collect();
    matches!(lines[..], ["btauth/1", _, _, _, _, _, sender, _] if sender.parse() == Ok(*own))
}

/// Returns whether `text` is the signed text of a Fiber request: a nonce, the receiver, and a hash or a key name.
fn is_fiber_request(text: &str) -> bool {
    let mut parts = text.splitn(3, ':');
    let nonce = parts.next().and_then(|nonce| nonce.split_once('_'));
    let is_time = nonce
        .is_some_and(|(time, _)| time.len() >= TIME_DIGITS_MIN && time.bytes().all(|digit| digit.is_ascii_digit()));
    is_time && is_text(text.as_bytes()) && parts.next().is_some_and(|receiver| receiver.parse::<Hotkey>().is_ok())
}

/// Checks a message in the [`REQUESTS`] domain, which is signed without a wrapper. The message must have a current
/// timestamp, and be either the text of a request from this hotkey or its short-lived statement about an encryption
/// key.
///
/// # Errors
/// The message is neither a current request nor a current statement.
pub(crate) fn check_request(
    message: &[u8],
    own: &Hotkey,
    now: UnixTime,
    genesis: Option<&BlockHash>,
) -> Result<(), ValueError> {
    no_extrinsic(message, genesis)?;
    let text = std::str::from_utf8(message).unwrap_or_default();
    let nonce = if is_own_btauth_request(text, own) {
        text.split('\n').nth(5)
    } else if is_fiber_request(text) {
        text.split('_').next()
    } else {
        None
    };
    let time = nonce.and_then(|nonce| nonce.parse().ok()).map(UnixTime::from_nanos);
    if time.or_else(|| encrypted::statement_time(text)).is_some_and(|time| time.distance(now) <= REQUEST_AGE_MAX) {
        return Ok(());
    }
    let expected = "is not the text of a request that this hotkey sends now: use another domain for messages";
    Err(ValueError::new("message", beginning(message), expected))
}

/// Refuses texts that look like the signed text of an HTTP request. Some receivers, such as those of Fiber and of the
/// Bittensor SDK, also accept the signature of `<Bytes>text</Bytes>` for such a request.
///
/// All known schemes (`btauth/1`, Fiber, SDK 10, Epistula) join their parts with a line feed, `:` or `.`. One part is a
/// peer's hotkey and another is a Unix time, to which Fiber appends `_` and a suffix.
///
/// # Errors
/// The message could be sent as a request of this hotkey.
fn no_request(message: &[u8]) -> Result<(), ValueError> {
    let text = String::from_utf8_lossy(message);
    let parts = || text.split(['\n', ':', '.']);
    let is_time = |part: &str| {
        let number = part.split('_').next().unwrap_or_default().trim().trim_start_matches('+');
        number.len() >= TIME_DIGITS_MIN && number.bytes().all(|digit| digit.is_ascii_digit())
    };
    if parts().any(is_time) && parts().any(|part| part.parse::<Hotkey>().is_ok()) {
        let expected = "has the form of a signed HTTP request: use `POST /v1/requests/sign` for requests, or write the \
                        address and the time inside a sentence";
        return Err(ValueError::new("message", beginning(message), expected));
    }
    Ok(())
}

fn is_text(bytes: &[u8]) -> bool {
    std::str::from_utf8(bytes).is_ok_and(|text| !text.chars().any(char::is_control))
}

/// Returns the start of a message, truncated for use in an error.
fn beginning(message: &[u8]) -> String {
    String::from_utf8_lossy(&message[..message.len().min(4 * ValueError::SHOWN)]).into_owned()
}

#[cfg(test)]
mod tests;
