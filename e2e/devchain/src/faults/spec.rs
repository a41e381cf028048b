//! The syntax of a [`Fault`] in flags and in the admin endpoint.

use std::str::FromStr;

use jsonrpsee::types::error::METHOD_NOT_FOUND_CODE;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Number, Value};
use sp_runtime::transaction_validity::InvalidTransaction;

use super::limit::{NODE_LIMIT, POLICY_VIOLATION, PROVIDER_LIMIT, TOO_MANY_REQUESTS, TOO_MUCH_STORAGE_WORK};
use crate::node::PoolError;

/// Maximum delay of a response. No client waits longer.
const MAX_DELAY_MS: u64 = 600_000;

/// A fault that cannot be enabled.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the field names are clear")]
pub enum FaultError {
    /// The text is not a fault, or has unknown fields.
    #[error("invalid fault `{text}`: {why}; use KIND or KIND:FIELD=VALUE,..., such as `slow:delay_ms=500`")]
    Shape { text: String, why: String },
    /// A value is out of range.
    #[error("invalid value {value} for `{kind}.{field}`: must be {rule}")]
    Value { kind: &'static str, field: &'static str, value: i128, rule: &'static str },
}

/// A fault: `{"kind": "slow", "delay_ms": 500}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Fault {
    /// Closes sockets without a closing handshake.
    Drop(SocketFault),
    /// Keeps sockets open, but neither reads nor sends.
    HalfOpen(SocketFault),
    /// Answers clients that exceed the rate with HTTP 429, or with a JSON-RPC error on an open WebSocket.
    RateLimit(RateLimit),
    /// Answers clients that read too many storage keys with a JSON-RPC error.
    StorageLimit(RateLimit),
    /// Answers calls with an error, as a proxy does that does not offer them.
    Reject(Reject),
    /// Delays responses.
    Slow(Slow),
    /// Cuts responses in the middle and closes the socket. Responses that open a subscription are not affected.
    Truncate(ReplyFault),
    /// Rejects extrinsics in the pool.
    PoolError(PoolFault),
    /// Stops block production.
    Stall(AtBlock),
    /// Continues block production, but stops finality.
    FinalityStall(FinalityStall),
    /// Discards state earlier.
    Prune(Prune),
    /// Upgrades the runtime in one block: to the newest spec, or beyond it with a simulated upgrade that shifts the
    /// indices of subtensor's events and errors.
    Upgrade(AtBlock),
    /// Replaces the newest blocks with a longer fork.
    Reorg(Reorg),
    /// Delays the rounds of the drand beacon, so that timelocked weights are revealed late or lost.
    LateBeacon(LateBeacon),
    /// Adds the hashes of EVM transactions to each header, as the public chain does.
    LargeHeader(LargeHeader),
}

/// Kind of a fault. At most one fault of each kind is enabled.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[expect(missing_docs, reason = "the variants of `Fault` have the documentation")]
pub enum FaultKind {
    Drop,
    HalfOpen,
    RateLimit,
    StorageLimit,
    Reject,
    Slow,
    Truncate,
    PoolError,
    Stall,
    FinalityStall,
    Prune,
    Upgrade,
    Reorg,
    LateBeacon,
    LargeHeader,
}

/// Selects sockets for `drop` and `half_open`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SocketFault {
    /// Number of replies that each socket gets first. With 0, open sockets and new ones are affected immediately.
    pub after_replies: u32,
    /// Names or prefixes of the methods whose call causes the fault. The node does not execute that call.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub methods: Vec<String>,
    /// Number of affected sockets after which the fault ends. Default: unlimited.
    pub times: Option<u32>,
}

/// Fields of `rate_limit` and `storage_limit`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RateLimit {
    /// Allowed requests or keys per second and address; 0 rejects all. The public endpoints allow 1 request.
    pub per_second: u32,
    /// Size of a token bucket that `per_second` refills. Default: each second has its own count.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub burst: Option<u32>,
    /// Allowed requests or keys in each rolling window. It replaces `per_second`. Default: no window.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub per_window: Option<u32>,
    /// Length of that window. Default: 60.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub window_s: Option<u32>,
    /// Error code: -32005 or -32004 as public endpoints send them, -32029 as some providers do, or -32999 as a node does.
    /// With 1008, a WebSocket is closed with that code.
    /// Default: -32005 for requests, and -32004 for keys.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub code: Option<i32>,
    /// Pause that a refusal demands, in seconds. Default: 1, and none in an error with code -32005. With a window, all
    /// requests are refused during the pause.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry_after: Option<u32>,
    /// Whether only HTTP requests and handshakes count, so that calls on an open WebSocket are free.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub http_only: bool,
    /// Names of the limited methods, or prefixes of names. Default: all methods.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub methods: Vec<String>,
    /// Number of rejected requests after which the fault ends. Default: unlimited.
    pub times: Option<u32>,
}

impl Default for RateLimit {
    fn default() -> Self {
        Self {
            per_second: 1,
            burst: None,
            per_window: None,
            window_s: None,
            code: None,
            retry_after: None,
            http_only: false,
            methods: Vec::new(),
            times: None,
        }
    }
}

/// Fields of `reject`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Reject {
    /// Error code. The default says that the method does not exist.
    pub code: i32,
    /// Names of methods, or prefixes of names. Default: all methods.
    pub methods: Vec<String>,
    /// Text that the parameters must contain, such as a storage key. Default: all calls.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub containing: String,
    /// Number of rejected requests after which the fault ends. Default: unlimited.
    pub times: Option<u32>,
}

impl Default for Reject {
    fn default() -> Self {
        Self { code: METHOD_NOT_FOUND_CODE, methods: Vec::new(), containing: String::new(), times: None }
    }
}

/// Fields of `slow`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Slow {
    /// Delay of a response, from 1 to 600000.
    pub delay_ms: u64,
    /// Names of methods, or prefixes of names. Default: all methods.
    pub methods: Vec<String>,
    /// Number of delayed responses after which the fault ends. Default: unlimited.
    pub times: Option<u32>,
}

impl Default for Slow {
    fn default() -> Self {
        Self { delay_ms: 2_000, methods: Vec::new(), times: None }
    }
}

/// Fields of `truncate`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ReplyFault {
    /// Names of methods, or prefixes of names. Default: all methods.
    pub methods: Vec<String>,
    /// Number of cut responses after which the fault ends. Default: unlimited.
    pub times: Option<u32>,
}

/// Fields of `pool_error`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct PoolFault {
    /// Error code: 1010 (invalid), 1012 (temporarily banned) or 1014 (priority too low).
    pub code: u16,
    /// Custom error of the runtime for code 1010, such as 6 for a rate limit. Default: the transaction is outdated.
    pub custom: Option<u8>,
    /// Number of rejected extrinsics after which the fault ends. Default: unlimited.
    pub times: Option<u32>,
}

impl Default for PoolFault {
    fn default() -> Self {
        Self { code: 1010, custom: None, times: None }
    }
}

/// Fields of `stall` and `upgrade`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct AtBlock {
    /// Number of the block. Default: the next block.
    pub at_block: Option<u32>,
}

/// Fields of `finality_stall`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct FinalityStall {
    /// Last block that becomes final. Default: no further block.
    pub at_block: Option<u32>,
}

/// Fields of `late_beacon`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct LateBeacon {
    /// Delay of each round, in the time of the chain. Default: no round arrives.
    pub delay_ms: Option<u64>,
}

/// Fields of `large_header`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct LargeHeader {
    /// Number of hashes. The default is about the most that the gas limit of the public chain allows.
    pub transactions: u16,
}

impl Default for LargeHeader {
    fn default() -> Self {
        Self { transactions: 3_500 }
    }
}

/// Fields of `prune`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Prune {
    /// Number of recent blocks whose state is kept.
    pub keep: u32,
    /// Block at which the fault starts. Default: immediately.
    pub at_block: Option<u32>,
}

impl Default for Prune {
    fn default() -> Self {
        Self { keep: 1, at_block: None }
    }
}

/// Fields of `reorg`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Reorg {
    /// Number of replaced blocks. Final blocks are never replaced.
    pub blocks: u32,
    /// Block after which the reorg happens. Default: the next block.
    pub at_block: Option<u32>,
    /// Number of blocks between reorgs. Default: one reorg only.
    pub every: Option<u32>,
}

impl Default for Reorg {
    fn default() -> Self {
        Self { blocks: 1, at_block: None, every: None }
    }
}

impl Reorg {
    pub(super) fn is_due(&self, number: u32) -> bool {
        let first = self.at_block.unwrap_or(0);
        match self.every {
            Some(every) => number >= first && (number - first).is_multiple_of(every.max(1)),
            None => number >= first,
        }
    }
}

pub(super) fn concerns(wanted: &[String], methods: &[&str]) -> bool {
    wanted.is_empty() || methods.iter().any(|method| wanted.iter().any(|name| method.starts_with(name.as_str())))
}

impl PoolFault {
    pub(super) fn error(&self) -> PoolError {
        match self.code {
            1012 => PoolError::TemporarilyBanned,
            1014 => PoolError::TooLowPriority,
            _ => PoolError::Invalid(self.custom.map_or(InvalidTransaction::Stale, InvalidTransaction::Custom)),
        }
    }
}

impl Fault {
    /// Kind of the fault.
    pub fn kind(&self) -> FaultKind {
        match self {
            Self::Drop(_) => FaultKind::Drop,
            Self::HalfOpen(_) => FaultKind::HalfOpen,
            Self::RateLimit(_) => FaultKind::RateLimit,
            Self::StorageLimit(_) => FaultKind::StorageLimit,
            Self::Reject(_) => FaultKind::Reject,
            Self::Slow(_) => FaultKind::Slow,
            Self::Truncate(_) => FaultKind::Truncate,
            Self::PoolError(_) => FaultKind::PoolError,
            Self::Stall(_) => FaultKind::Stall,
            Self::FinalityStall(_) => FaultKind::FinalityStall,
            Self::Prune(_) => FaultKind::Prune,
            Self::Upgrade(_) => FaultKind::Upgrade,
            Self::Reorg(_) => FaultKind::Reorg,
            Self::LateBeacon(_) => FaultKind::LateBeacon,
            Self::LargeHeader(_) => FaultKind::LargeHeader,
        }
    }

    /// Number of times after which the fault ends.
    pub(super) fn times(&self) -> Option<u32> {
        match self {
            Self::Drop(fault) | Self::HalfOpen(fault) => fault.times,
            Self::RateLimit(fault) | Self::StorageLimit(fault) => fault.times,
            Self::Reject(fault) => fault.times,
            Self::Slow(fault) => fault.times,
            Self::Truncate(fault) => fault.times,
            Self::PoolError(fault) => fault.times,
            Self::Upgrade(_) => Some(1),
            Self::Reorg(fault) => fault.every.is_none().then_some(1),
            Self::Stall(_) | Self::FinalityStall(_) | Self::Prune(_) | Self::LateBeacon(_) | Self::LargeHeader(_) => {
                None
            }
        }
    }

    /// Rejects values that are out of range.
    pub(super) fn check(&self) -> Result<(), FaultError> {
        let ensure = |right: bool, kind, field, value: i128, rule| {
            if right { Ok(()) } else { Err(FaultError::Value { kind, field, value, rule }) }
        };
        if let Some(0) = self.times() {
            return Err(FaultError::Value { kind: self.kind().name(), field: "times", value: 0, rule: "at least 1" });
        }
        match self {
            Self::Slow(slow) => {
                let range = 1..=MAX_DELAY_MS;
                ensure(range.contains(&slow.delay_ms), "slow", "delay_ms", slow.delay_ms.into(), "from 1 to 600000")
            }
            Self::PoolError(fault) => {
                let known = matches!(fault.code, 1010 | 1012 | 1014);
                ensure(known, "pool_error", "code", fault.code.into(), "1010, 1012 or 1014")?;
                let custom = fault.custom.unwrap_or_default();
                let fits = fault.custom.is_none() || fault.code == 1010;
                ensure(fits, "pool_error", "custom", custom.into(), "absent unless `code` is 1010")
            }
            Self::RateLimit(limit) | Self::StorageLimit(limit) => {
                let kind = self.kind().name();
                ensure(limit.burst != Some(0), kind, "burst", 0, "at least 1")?;
                if let Some(burst) = limit.burst {
                    ensure(limit.per_window.is_none(), kind, "burst", burst.into(), "absent if `per_window` is set")?;
                }
                if let Some(seconds) = limit.window_s {
                    ensure(seconds > 0, kind, "window_s", 0, "at least 1")?;
                    let rule = "absent unless `per_window` is set";
                    ensure(limit.per_window.is_some(), kind, "window_s", seconds.into(), rule)?;
                }
                let code = limit.code.unwrap_or(TOO_MANY_REQUESTS);
                let known = [TOO_MANY_REQUESTS, TOO_MUCH_STORAGE_WORK, PROVIDER_LIMIT, NODE_LIMIT, POLICY_VIOLATION];
                ensure(known.contains(&code), kind, "code", code.into(), "-32005, -32004, -32029, -32999 or 1008")?;
                let pause = limit.retry_after.unwrap_or_default();
                let fits = limit.retry_after.is_none() || code != NODE_LIMIT;
                ensure(fits, kind, "retry_after", pause.into(), "absent if `code` is -32999")
            }
            Self::Prune(prune) => ensure(prune.keep > 0, "prune", "keep", prune.keep.into(), "at least 1"),
            Self::Reorg(reorg) => {
                ensure(reorg.blocks > 0, "reorg", "blocks", reorg.blocks.into(), "at least 1")?;
                let every = reorg.every.unwrap_or(u32::MAX);
                let rule = "greater than `blocks`, or the chain never grows";
                ensure(every > reorg.blocks, "reorg", "every", every.into(), rule)
            }
            _ => Ok(()),
        }
    }
}

impl FaultKind {
    /// Name of the kind in flags and in the admin endpoint.
    pub fn name(self) -> &'static str {
        match self {
            Self::Drop => "drop",
            Self::HalfOpen => "half_open",
            Self::RateLimit => "rate_limit",
            Self::StorageLimit => "storage_limit",
            Self::Reject => "reject",
            Self::Slow => "slow",
            Self::Truncate => "truncate",
            Self::PoolError => "pool_error",
            Self::Stall => "stall",
            Self::FinalityStall => "finality_stall",
            Self::Prune => "prune",
            Self::Upgrade => "upgrade",
            Self::Reorg => "reorg",
            Self::LateBeacon => "late_beacon",
            Self::LargeHeader => "large_header",
        }
    }
}

/// Parses a flag: `KIND:FIELD=VALUE,...`, with lists joined by `+`.
impl FromStr for Fault {
    type Err = FaultError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let wrong = |why: String| FaultError::Shape { text: text.to_owned(), why };
        let (kind, fields) = text.split_once(':').unwrap_or((text, ""));
        let mut object = Map::from_iter([("kind".to_owned(), Value::from(kind))]);
        for pair in fields.split(',').filter(|pair| !pair.is_empty()) {
            let (field, word) = pair.split_once('=').ok_or_else(|| wrong(format!("`{pair}` has no `=`")))?;
            let value = match word.parse::<Number>() {
                Ok(number) => Value::Number(number),
                Err(_) if field == "methods" => word.split('+').collect(),
                Err(_) => word.parse().map_or_else(|_| Value::from(word), Value::Bool),
            };
            if object.insert(field.to_owned(), value).is_some() {
                return Err(wrong(format!("duplicate field `{field}`")));
            }
        }
        let fault: Self = serde_json::from_value(object.into()).map_err(|error| wrong(error.to_string()))?;
        fault.check()?;
        Ok(fault)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flag_and_json_give_the_same_fault() {
        let check = |flag: &str, json: &str| {
            let from_flag: Fault = flag.parse().unwrap();
            assert_eq!(from_flag, serde_json::from_str::<Fault>(json).unwrap());
            let again = serde_json::to_string(&from_flag).unwrap();
            assert_eq!(serde_json::from_str::<Fault>(&again).unwrap(), from_flag);
        };
        check("drop", r#"{"kind":"drop"}"#);
        check(
            "slow:delay_ms=500,methods=state_call+chain_",
            r#"{"kind":"slow","delay_ms":500,"methods":["state_call","chain_"]}"#,
        );
        check("pool_error:code=1010,custom=6,times=3", r#"{"kind":"pool_error","code":1010,"custom":6,"times":3}"#);
        check("reorg:blocks=2,at_block=9", r#"{"kind":"reorg","blocks":2,"at_block":9}"#);
        check("rate_limit:code=-32004,burst=20", r#"{"kind":"rate_limit","code":-32004,"burst":20}"#);
        check("rate_limit:http_only=true", r#"{"kind":"rate_limit","http_only":true}"#);
        check("stall", r#"{"kind":"stall"}"#);
    }

    #[test]
    fn fault_errors_contain_the_rule() {
        let check = |flag: &str, part: &str| {
            let error = flag.parse::<Fault>().unwrap_err().to_string();
            assert!(error.contains(part), "{flag}: {error}");
        };
        check("slo", "unknown variant `slo`");
        check("slow:delay=5", "unknown field `delay`");
        check("slow:delay_ms", "`delay_ms` has no `=`");
        check("slow:delay_ms=soon", "invalid type");
        check("slow:delay_ms=0", "invalid value 0 for `slow.delay_ms`: must be from 1 to 600000");
        check("drop:times=0", "invalid value 0 for `drop.times`: must be at least 1");
        check("pool_error:code=1011", "invalid value 1011 for `pool_error.code`: must be 1010, 1012 or 1014");
        check("pool_error:code=1014,custom=6", "pool_error.custom");
        check("reorg:blocks=3,every=3", "reorg.every");
        check(
            "rate_limit:code=-1",
            "invalid value -1 for `rate_limit.code`: must be -32005, -32004, -32029, -32999 or",
        );
        check("rate_limit:per_window=100,burst=5", "`rate_limit.burst`: must be absent if `per_window` is set");
        check("rate_limit:window_s=5", "`rate_limit.window_s`: must be absent unless `per_window` is set");
        check("storage_limit:burst=0", "invalid value 0 for `storage_limit.burst`: must be at least 1");
        check("rate_limit:code=-32999,retry_after=5", "invalid value 5 for `rate_limit.retry_after`");
        check("prune:keep=0", "prune.keep");
        check("drop:times=1,times=2", "duplicate field `times`");
    }
}
