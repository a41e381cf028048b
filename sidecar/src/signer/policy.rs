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

use orders::no_order;
pub(crate) use wallet::innermost;
use wallet::{OtherCall, Pattern};

/// Default maximum length of a message of a domain.
const MESSAGE_BYTES_MAX: usize = 64 * 1024;

/// Default maximum length of a message of a wallet. No policy can exceed it.
const MESSAGE_BYTES_LIMIT: usize = 16 * 1024 * 1024;

/// Domains of one policy; more are a mistake.
const DOMAINS_MAX: usize = 64;

/// Maximum length of a domain name, and minimum length of a raw domain's prefix. A shorter prefix would not tell
/// messages apart.
const NAME_BYTES_MAX: usize = 32;
const PREFIX_BYTES_MIN: usize = 4;

/// Length of a hash: an extrinsic of more than 256 bytes is signed as one.
const HASH_BYTES: usize = 32;

/// Digits of the current Unix time in seconds.
const TIME_DIGITS_MIN: usize = 10;

/// Domain of the texts that HTTP requests sign. The slash keeps the name apart from those of a policy.
pub(crate) const REQUESTS: &str = "http/request";

/// Maximum age of the text of a request, so that nobody collects signatures for a later time.
const REQUEST_AGE_MAX: Duration = Duration::from_secs(30);

/// Weights of one call: as many as a subnet has uids.
const WEIGHTS_MAX: usize = 4096;

/// How a message becomes what is signed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Form {
    /// Between `<Bytes>` and `</Bytes>`, as wallets in browsers sign.
    Bytes,
    /// After `mycelium:message:v1:`, the domain's name and a colon.
    Prefixed,
    /// As it is: text that begins with the domain's prefix.
    Raw,
}

/// A purpose of messages.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Domain {
    /// What a request calls it.
    pub(crate) name: String,
    /// How its messages are signed.
    pub(crate) form: Form,
    /// How its raw messages begin.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) prefix: Option<String>,
}

/// The kinds of call that a policy's `calls` field can allow.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum CallKind {
    /// `set_weights`, `set_mechanism_weights`.
    SetWeights,
    /// `commit_timelocked_weights` and the same of mechanisms.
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

    /// The rate that the call uses up.
    pub(crate) fn operation(self) -> Operation {
        match self {
            Self::SetWeights | Self::CommitWeights => Operation::Weights,
            Self::ServeAxon => Operation::Axon,
            Self::SetCommitment => Operation::Commitment,
        }
    }

    /// The chain's name of the pallet.
    fn pallet(self) -> &'static str {
        match self {
            Self::SetWeights | Self::CommitWeights | Self::ServeAxon => "SubtensorModule",
            Self::SetCommitment => "Commitments",
        }
    }

    /// The kind of an encoded call; `None` for the calls that a policy allows by name.
    fn of_purpose(purpose: CallPurpose) -> Option<Self> {
        match purpose {
            CallPurpose::SetWeights => Some(Self::SetWeights),
            CallPurpose::CommitWeights => Some(Self::CommitWeights),
            CallPurpose::Serve => Some(Self::ServeAxon),
            CallPurpose::Commitment => Some(Self::SetCommitment),
            CallPurpose::Other => None,
        }
    }

    /// The kind of a call by the chain's name of it.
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

/// What is counted for rates.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Operation {
    /// A message.
    Message,
    /// Weights, in whichever form the chain wants them.
    Weights,
    /// An axon.
    Axon,
    /// A commitment.
    Commitment,
    /// A call that the policy allows by name.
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

/// Rates of each operation, for each user of the socket. [`Self::of`] has the defaults.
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
            // These calls can cost fees: one for each block.
            Operation::Other => Rate { burst: 16, every_s: 12.0 },
            // An Axon signs for each request of a stranger. This is more than a Python server can handle.
            Operation::Message if has_wallet => Rate { burst: 10_000, every_s: 0.0001 },
            // SDKs repeat a rejected call at once. The chain's own limits are lower.
            _ if has_wallet => Rate { burst: 64, every_s: 1.0 },
            // Enough for a validator that repeatedly queries all miners of a subnet at once.
            Operation::Message => Rate { burst: 1024, every_s: 0.01 },
            // The chain takes weights once in 100 blocks or so. What fails may be tried again.
            Operation::Weights | Operation::Commitment => Rate { burst: 4, every_s: 60.0 },
            // The chain takes an axon once in 50 blocks.
            Operation::Axon => Rate { burst: 3, every_s: 300.0 },
        })
    }
}

/// Bounds of weights, beside the chain's own.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct WeightLimits {
    /// Minimum number of neurons with a non-zero weight.
    pub(crate) min_count: usize,
    /// Maximum number of neurons with a non-zero weight.
    pub(crate) max_count: usize,
    /// Largest share of one neuron.
    pub(crate) max_share: f64,
    /// The only version key that is signed.
    pub(crate) version_key: Option<u64>,
}

impl Default for WeightLimits {
    fn default() -> Self {
        Self { min_count: 1, max_count: WEIGHTS_MAX, max_share: 1.0, version_key: None }
    }
}

/// The policy. A file may leave out what it does not change.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Policy {
    /// Calls to the chain.
    pub(crate) calls: BTreeSet<CallKind>,
    /// Purposes of messages.
    pub(crate) domains: Vec<Domain>,
    /// Longest message.
    pub(crate) message_bytes_max: Option<usize>,
    /// A message of a wallet must match one of these. `None` allows all messages.
    pub(crate) message_patterns: Option<Vec<Pattern>>,
    /// Calls of a wallet in addition to `calls`.
    pub(crate) other_calls: Vec<OtherCall>,
    /// Rate limits for each operation.
    pub(crate) rates: Rates,
    /// Bounds of weights.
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
    /// Reads and checks a file.
    ///
    /// # Errors
    /// The file, the field and the remedy.
    pub(crate) fn read(path: &Path) -> anyhow::Result<Self> {
        Self::parse(path, std::fs::read(path))
    }

    /// Parses and checks the content of a file.
    ///
    /// # Errors
    /// The file, the field and the remedy.
    pub(crate) fn parse(path: &Path, read: std::io::Result<Vec<u8>>) -> anyhow::Result<Self> {
        let at = || path.to_owned();
        let bytes = read.map_err(|source| PolicyError::Read { path: at(), source })?;
        let policy: Self = serde_json::from_slice(sidecar_util::without_bom(&bytes))
            .map_err(|source| PolicyError::Parse { path: at(), source })?;
        policy.check().map_err(|source| PolicyError::Field { path: at(), source })?;
        Ok(policy)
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

    /// Whether a program can get the hash of a limit order signed. Patterns are trusted to exclude it.
    pub(crate) fn signs_hashes(&self, has_wallet: bool) -> bool {
        (has_wallet && self.message_patterns.is_none()) || self.domains.iter().any(|domain| domain.form == Form::Bytes)
    }

    /// Refuses what is not allowed of a call.
    ///
    /// # Errors
    /// The call or its subnet, and what is allowed.
    pub(crate) fn call(&self, name: &str, netuid: NetUid, own: NetUid) -> Result<(), ValueError> {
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

    /// Like [`Self::call`], for a call that a remote signer has decoded. `netuids` are the allowed subnets, or empty.
    ///
    /// # Errors
    /// The call or its subnet, and what is allowed.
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

    /// Refuses weights that the policy does not allow. `neurons` is the number of neurons of the subnet, where it is known.
    ///
    /// # Errors
    /// Field, value and rule.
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

    /// Like [`Self::weights`], for valid weights of hotkeys.
    ///
    /// # Errors
    /// Field, value and rule.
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
                // The typed requests and the other forms are signed by their own rules only.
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

/// Beginnings of what a sidecar signs about itself.
const OWN_STATEMENTS: [(&str, &str); 5] = [
    ("mycelium-record-v1\n", "peer record"),
    (encrypted::STATEMENT_PREFIX, "encryption key"),
    ("mycelium-peer-tls-v1:", "certificate"),
    ("mycelium-store-key-v1:", "key for the store"),
    (sidecar_store::charter::STATEMENT_PREFIX, "members and rules of the group"),
];

/// Whether a text is a request of this hotkey in the scheme `btauth/1`.
fn is_own_btauth_request(text: &str, own: &Hotkey) -> bool {
    let lines: Vec<&str> = text.split('\n').collect();
    matches!(lines[..], ["btauth/1", _, _, _, _, _, sender, _] if sender.parse() == Ok(*own))
}

/// Whether a text is a request in one of Fiber's schemes: nonce, receiver, and a hash or the name of a key.
fn is_fiber_request(text: &str) -> bool {
    let mut parts = text.splitn(3, ':');
    let nonce = parts.next().and_then(|nonce| nonce.split_once('_'));
    let is_time = nonce
        .is_some_and(|(time, _)| time.len() >= TIME_DIGITS_MIN && time.bytes().all(|digit| digit.is_ascii_digit()));
    is_time && is_text(text.as_bytes()) && parts.next().is_some_and(|receiver| receiver.parse::<Hotkey>().is_ok())
}

/// Checks a message of the domain [`REQUESTS`], which is signed as it is: the text of a request that this hotkey sends now, or
/// its statement about an encryption key, which is valid for minutes.
///
/// # Errors
/// The message is neither of them.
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
/// All known schemes (`btauth/1`, Fiber, SDK 10, Epistula) join their parts with a line feed, `:` or `.`. One part is the
/// hotkey of a peer and another one a Unix time, which Fiber extends after `_`.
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
