//! Errors as problem details (RFC 9457): the only place that knows their status codes.

use http::{HeaderValue, StatusCode, header};
use serde_json::{Map, Value};
use sidecar_metagraph::ChainProblem;
use sidecar_metagraph::extrinsics::{FailureClass, Limit, SubmitError};
use sidecar_peer::FactsError;
use sidecar_peer::handshake::auth_error::AuthError;
use sidecar_signer::{NotHeld, Refusal};
use sidecar_util::ValueError;
use sidecar_util::http::ProblemBody;
use warp::reject::Reject;
use warp::reply::Response;

use super::typed;
use crate::checkpoint::store::CheckpointError;
use crate::net::body::BodyProblem;

/// Content type of every problem.
pub(crate) const PROBLEM_JSON: &str = "application/problem+json";

/// Prefix of every problem type.
pub(crate) const URN: &str = "urn:mycelium:";

/// Seconds after which a client may retry a request that was refused because of load.
const RETRY_AFTER_S: u64 = 5;

/// What can be wrong with a request or with this sidecar.
#[derive(Debug, Clone)]
pub(crate) enum Problem {
    /// The hotkey in the path is not a valid address.
    InvalidHotkey(ValueError),
    /// All invalid values of the request.
    InvalidParameters(Vec<ValueError>),
    /// The chain has not been read yet, or not recently enough.
    Chain { reason: &'static str, detail: String },
    /// Not ready to serve.
    NotReady(ChainProblem),
    /// This standby has not joined the group, or has not caught up with its data.
    NotCaughtUp,
    /// Nothing is served under this path.
    NotFound,
    /// No validator or miner with this UID or hotkey is registered.
    UnknownNode(String),
    /// No submission has this idempotency key.
    UnknownSubmission(String),
    /// The requested block or data does not exist on the chain.
    Absent(String),
    /// The store has no such key.
    UnknownKey(String),
    /// The hotkey is not allowed to read this key of the store. Contains the reason.
    KeyDenied(String),
    /// There is no group of validators, or this sidecar cannot take part in it.
    NoGroup,
    /// A checkpoint cannot be read or published.
    Checkpoint(CheckpointError),
    /// The path exists, but does not support this method.
    MethodNotAllowed { allow: String },
    /// The route is only for the owner, and the sender has not proved that it holds the sidecar's hotkey.
    Forbidden,
    /// The signature of the request is rejected.
    Signature(AuthError),
    /// The body did not come in time.
    BodyTimeout,
    /// The body is larger than this route takes.
    BodyTooLarge { bytes_max: usize },
    /// The body is not of the type this route takes.
    UnsupportedMediaType { found: String },
    /// The body cannot be read.
    InvalidBody(String),
    /// The path with its query is too long.
    UriTooLong { bytes_max: usize },
    /// The headers are too many or too long.
    HeadersTooLarge { count_max: usize, bytes_max: usize },
    /// The memory budget for request and response bodies is exhausted.
    NoMemory,
    /// The client has too many open `/v1/watch` streams.
    TooManyWatchers,
    /// A problem that is specific to the signer.
    Signer(Box<SignerProblem>),
    /// A bug.
    Internal(String),
}

impl Reject for Problem {}

impl From<FactsError> for Problem {
    fn from(error: FactsError) -> Self {
        Self::Chain { reason: error.reason, detail: error.detail }
    }
}

impl From<AuthError> for Problem {
    fn from(error: AuthError) -> Self {
        Self::Signature(error)
    }
}

impl From<SignerProblem> for Problem {
    fn from(problem: SignerProblem) -> Self {
        Self::Signer(Box::new(problem))
    }
}

impl From<CheckpointError> for Problem {
    fn from(error: CheckpointError) -> Self {
        Self::Checkpoint(error)
    }
}

impl From<Refusal> for Problem {
    fn from(refusal: Refusal) -> Self {
        SignerProblem::Refused { refusal, key: None }.into()
    }
}

impl From<ValueError> for Problem {
    fn from(error: ValueError) -> Self {
        Self::InvalidParameters(vec![error])
    }
}

/// Status, name and title of a kind of problem.
type Kind = (StatusCode, &'static str, &'static str);

impl Problem {
    fn kind(&self) -> Kind {
        match self {
            Self::InvalidHotkey(_) => (StatusCode::BAD_REQUEST, "invalid-hotkey", "Invalid hotkey"),
            Self::InvalidParameters(_) => (StatusCode::BAD_REQUEST, "invalid-parameter", "Invalid parameter"),
            Self::Chain { .. } => (StatusCode::SERVICE_UNAVAILABLE, "chain-unavailable", "Chain data unavailable"),
            Self::NotReady(_) | Self::NotCaughtUp => {
                (StatusCode::SERVICE_UNAVAILABLE, "not-ready", "Sidecar not ready")
            }
            Self::NotFound => (StatusCode::NOT_FOUND, "not-found", "Not found"),
            Self::UnknownNode(_) => (StatusCode::NOT_FOUND, "unknown-node", "Unknown node"),
            Self::UnknownSubmission(_) => (StatusCode::NOT_FOUND, "unknown-submission", "Unknown submission"),
            Self::Absent(_) => (StatusCode::NOT_FOUND, "not-on-chain", "Not found on the chain"),
            Self::UnknownKey(_) => (StatusCode::NOT_FOUND, "unknown-key", "Unknown key"),
            Self::KeyDenied(_) => (StatusCode::FORBIDDEN, "key-denied", "No right to read the key"),
            Self::NoGroup => (StatusCode::SERVICE_UNAVAILABLE, "no-group", "No group of validators"),
            Self::Checkpoint(_) => {
                (StatusCode::SERVICE_UNAVAILABLE, "checkpoint-unavailable", "Checkpoint unavailable")
            }
            Self::MethodNotAllowed { .. } => {
                (StatusCode::METHOD_NOT_ALLOWED, "method-not-allowed", "Method not allowed")
            }
            Self::Forbidden => (StatusCode::FORBIDDEN, "hotkey-required", "Proof of the hotkey required"),
            Self::Signature(error) if error.retry_after_s().is_some() => RATE_LIMITED,
            Self::Signature(_) => (StatusCode::UNAUTHORIZED, "invalid-signature", "Request signature rejected"),
            Self::BodyTimeout => (StatusCode::REQUEST_TIMEOUT, "body-timeout", "Timeout of the request body"),
            Self::BodyTooLarge { .. } => (StatusCode::PAYLOAD_TOO_LARGE, "body-too-large", "Request body too large"),
            Self::UnsupportedMediaType { .. } => {
                (StatusCode::UNSUPPORTED_MEDIA_TYPE, "unsupported-media-type", "Unsupported media type")
            }
            Self::InvalidBody(_) => (StatusCode::BAD_REQUEST, "invalid-body", "Invalid request body"),
            Self::UriTooLong { .. } => (StatusCode::URI_TOO_LONG, "uri-too-long", "URI too long"),
            Self::HeadersTooLarge { .. } => {
                (StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE, "headers-too-large", "Request headers too large")
            }
            Self::NoMemory => (StatusCode::SERVICE_UNAVAILABLE, "memory-in-use", "Memory for bodies in use"),
            Self::TooManyWatchers => (StatusCode::SERVICE_UNAVAILABLE, "too-many-watchers", "Too many watchers"),
            Self::Signer(problem) => problem.kind(),
            Self::Internal(_) => (StatusCode::INTERNAL_SERVER_ERROR, "internal", "Internal error"),
        }
    }

    fn detail(self) -> String {
        match self {
            Self::InvalidHotkey(error) => error.to_string(),
            Self::InvalidParameters(errors) => errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "),
            Self::Chain { reason, detail } => format!("{reason}: {detail}"),
            Self::NotReady(problem) => format!("{}: {problem}", problem.reason()),
            Self::NotCaughtUp => "this standby has not caught up with the group: see `group` in /v1/status".to_owned(),
            Self::NotFound => "unknown path: see /v1/openapi.json for all paths".to_owned(),
            Self::UnknownNode(id) => {
                format!("`{id}` is not registered on this subnet: see /v1/nodes for all nodes")
            }
            Self::UnknownSubmission(key) => {
                format!("nothing was submitted with key `{key}` in the last 48 hours: see /v1/submissions for all keys")
            }
            Self::Absent(what) => what,
            Self::UnknownKey(key) => format!("the store has no key `{key}`"),
            Self::KeyDenied(reason) => format!("{reason}: `mycelium-sidecar can-i` shows the fix"),
            Self::NoGroup => {
                "this sidecar is not part of a working group: query a validator, or see `group` in /v1/status for \
                the reason"
                    .to_owned()
            }
            Self::Checkpoint(error) => error.to_string(),
            Self::MethodNotAllowed { allow } => format!("use one of these methods: {allow}"),
            Self::Forbidden => "send the request to the unix socket in MYCELIUM_SOCKET, or sign it with the sidecar's \
                hotkey (btauth/1)"
                .to_owned(),
            Self::Signature(error) => error.to_string(),
            Self::BodyTimeout => "send the whole body at once, or send a smaller body".to_owned(),
            Self::BodyTooLarge { bytes_max } => format!("send at most {bytes_max} bytes"),
            Self::UnsupportedMediaType { found } => {
                format!("content-type: `{found}` is not supported: send application/json in UTF-8")
            }
            Self::UriTooLong { bytes_max } => {
                format!("use at most {bytes_max} bytes, and split long lists into several requests")
            }
            Self::HeadersTooLarge { count_max, bytes_max } => {
                format!("send at most {count_max} headers with at most {bytes_max} bytes in total")
            }
            Self::NoMemory => format!(
                "the memory for request and response bodies is in use: try again in {RETRY_AFTER_S} s, or send the hash of \
                 the body"
            ),
            Self::TooManyWatchers => {
                format!("close another watcher, try again in {RETRY_AFTER_S} s, or poll /v1/nodes")
            }
            Self::Signer(problem) => problem.detail(),
            Self::InvalidBody(detail) | Self::Internal(detail) => detail,
        }
    }

    /// Converts a failure to read a request body into a problem.
    pub(crate) fn of_body(problem: BodyProblem, bytes_max: usize) -> Self {
        match problem {
            BodyProblem::TooLarge => Self::BodyTooLarge { bytes_max },
            BodyProblem::NoMemory => Self::NoMemory,
            BodyProblem::Timeout => Self::BodyTimeout,
            BodyProblem::Closed => Self::InvalidBody("the connection was closed during the body".to_owned()),
        }
    }

    /// Converts the problem into an HTTP status and a response body.
    fn into_body(self) -> (StatusCode, ProblemBody) {
        let (status, kind, title) = self.kind();
        let errors = match &self {
            Self::InvalidHotkey(error) => vec![error.clone().into()],
            Self::InvalidParameters(errors) => errors.iter().cloned().map(Into::into).collect(),
            _ => vec![],
        };
        let reason = if let Self::Checkpoint(error) = &self { Some(error.reason().to_owned()) } else { None };
        let (kind, title) = (format!("{URN}{kind}"), title.to_owned());
        (
            status,
            ProblemBody {
                kind,
                title,
                status: status.as_u16(),
                detail: self.detail(),
                errors,
                reason,
                ..ProblemBody::default()
            },
        )
    }

    pub(crate) fn into_response(self) -> Response {
        let retry_after_s = match &self {
            Self::Signer(problem) => problem.retry_after_s(),
            Self::Signature(error) => error.retry_after_s(),
            Self::NoMemory | Self::TooManyWatchers => Some(RETRY_AFTER_S),
            _ => None,
        };
        let members = if let Self::Signer(problem) = &self { problem.members() } else { Map::new() };
        let allow = if let Self::MethodNotAllowed { allow } = &self { HeaderValue::from_str(allow).ok() } else { None };
        let (status, body) = self.into_body();
        let mut body = serde_json::to_value(&body).expect("strings and a number always serialize");
        if let Some(body) = body.as_object_mut() {
            body.extend(members);
        }
        let mut response = typed(status, PROBLEM_JSON, body.to_string().into_bytes());
        if let Some(seconds) = retry_after_s {
            response.headers_mut().insert(header::RETRY_AFTER, seconds.into());
        }
        if let Some(allow) = allow {
            response.headers_mut().insert(header::ALLOW, allow);
        }
        response
    }
}

/// Returns every kind of problem, for the `OpenAPI` description and its tests.
pub(crate) fn every_kind() -> Vec<Kind> {
    let value = || ValueError::new("field", "value", "is an example");
    [
        Problem::InvalidHotkey(value()),
        Problem::InvalidParameters(vec![]),
        Problem::Chain { reason: "", detail: String::new() },
        Problem::NotReady(ChainProblem::Connecting),
        Problem::NotFound,
        Problem::UnknownNode(String::new()),
        Problem::UnknownSubmission(String::new()),
        Problem::Absent(String::new()),
        Problem::UnknownKey(String::new()),
        Problem::KeyDenied(String::new()),
        Problem::NoGroup,
        Problem::Checkpoint(CheckpointError::NoGroup),
        Problem::MethodNotAllowed { allow: String::new() },
        Problem::Forbidden,
        Problem::Signature(AuthError::Signature),
        Problem::BodyTimeout,
        Problem::BodyTooLarge { bytes_max: 0 },
        Problem::UnsupportedMediaType { found: String::new() },
        Problem::InvalidBody(String::new()),
        Problem::UriTooLong { bytes_max: 0 },
        Problem::HeadersTooLarge { count_max: 0, bytes_max: 0 },
        Problem::NoMemory,
        Problem::TooManyWatchers,
        Problem::Internal(String::new()),
    ]
    .iter()
    .map(Problem::kind)
    .chain(OF_SIGNER)
    .collect()
}

/// Problems that only requests to the signer can have.
#[derive(Debug, Clone)]
pub(crate) enum SignerProblem {
    /// The sidecar is still starting, and has not created its signer yet.
    Starting,
    /// The signer rejected the request. For a submission, `key` is its idempotency key.
    Refused { refusal: Refusal, key: Option<String> },
}

/// Seconds after which a client may retry a request that was refused because the lease is not held.
const LEASE_RETRY_S: u64 = 5;

/// Block time of mainnet, used to convert a wait in blocks into the seconds of `Retry-After`.
const BLOCK_S: u64 = 12;

const NOT_HELD: Kind = (StatusCode::SERVICE_UNAVAILABLE, "signer-unavailable", "Signer unavailable");
const POLICY_DENIED: Kind = (StatusCode::FORBIDDEN, "policy-denied", "Denied by the signer policy");
const RATE_LIMITED: Kind = (StatusCode::TOO_MANY_REQUESTS, "rate-limited", "Rate limit exceeded");
const FOREIGN_SIGNER: Kind = (StatusCode::CONFLICT, "foreign-signer", "Another process signs with this hotkey");
const KEY_REUSED: Kind = (StatusCode::UNPROCESSABLE_ENTITY, "idempotency-key-reused", "Idempotency key already used");
const OUTCOME_PENDING: Kind = (StatusCode::GATEWAY_TIMEOUT, "outcome-pending", "Result not known yet");
const CHAIN_REFUSED: Kind = (StatusCode::CONFLICT, "rejected-by-chain", "Rejected by the chain");

/// All kinds of problem that are specific to the signer.
const OF_SIGNER: [Kind; 7] =
    [NOT_HELD, POLICY_DENIED, RATE_LIMITED, FOREIGN_SIGNER, KEY_REUSED, OUTCOME_PENDING, CHAIN_REFUSED];

impl SignerProblem {
    fn kind(&self) -> Kind {
        let unavailable = || Problem::Chain { reason: "", detail: String::new() }.kind();
        match self {
            Self::Starting => NOT_HELD,
            Self::Refused { refusal, .. } => match refusal {
                Refusal::Policy(_) => POLICY_DENIED,
                Refusal::Rate { .. } => RATE_LIMITED,
                Refusal::Foreign(_) | Refusal::Paused(_) => FOREIGN_SIGNER,
                Refusal::NotHeld(_)
                | Refusal::ChainNotChecked(_)
                | Refusal::Memory { .. }
                | Refusal::Key(_)
                | Refusal::Swapped(_)
                | Refusal::NoGrant(_) => NOT_HELD,
                Refusal::NoSubmitter { .. } | Refusal::Chain(_) => unavailable(),
                Refusal::Submission(error) => match **error {
                    SubmitError::Argument { .. } => Problem::InvalidParameters(vec![]).kind(),
                    SubmitError::KeyReused { .. } => KEY_REUSED,
                    SubmitError::Gate { .. } => NOT_HELD,
                    SubmitError::Pending { .. } => OUTCOME_PENDING,
                    SubmitError::Refused { .. } | SubmitError::Dispatch { .. } | SubmitError::NotOffered { .. } => {
                        CHAIN_REFUSED
                    }
                    _ => unavailable(),
                },
            },
        }
    }

    fn detail(&self) -> String {
        match self {
            Self::Starting => "the sidecar is starting: try again in a few seconds".to_owned(),
            Self::Refused { refusal, .. } => refusal.to_string(),
        }
    }

    fn retry_after_s(&self) -> Option<u64> {
        match self {
            Self::Refused { refusal: Refusal::Rate { wait, .. }, .. } => Some(wait.as_secs() + 1),
            Self::Refused { refusal: Refusal::Submission(error), .. } => match error.class() {
                FailureClass::RetryNow => Some(1),
                FailureClass::WaitBlocks(blocks) => Some(blocks.saturating_mul(BLOCK_S)),
                _ => None,
            },
            _ => (self.kind().0 == StatusCode::SERVICE_UNAVAILABLE).then_some(LEASE_RETRY_S),
        }
    }

    /// Returns the extra JSON members of this problem, which a program can act on.
    fn members(&self) -> Map<String, Value> {
        let mut members = Map::new();
        let mut tell = |name: &str, value: Value| members.insert(name.to_owned(), value);
        match self {
            Self::Refused { refusal: Refusal::Policy(error), .. } => {
                tell("field", error.field.as_str().into());
            }
            Self::Refused { refusal: Refusal::Submission(error), .. } => {
                tell("reason", error.chain_error().unwrap_or(error.reason()).into());
                tell("remedy", error.remedy().into());
                let ((pallet, docs), limit) = (error.documentation(), error.limit());
                for (name, text) in [("pallet", pallet), ("docs", docs)] {
                    if let Some(text) = text {
                        tell(name, text.into());
                    }
                }
                if let Some(Limit { required, actual }) = limit {
                    tell("required", required.into());
                    tell("actual", actual.into());
                }
                let class = match error.class() {
                    FailureClass::RetryNow => "retry_now",
                    FailureClass::WaitBlocks(_) => "wait_blocks",
                    FailureClass::Configuration => "configuration",
                    FailureClass::Stop => "stop",
                };
                tell("class", class.into());
                if let FailureClass::WaitBlocks(blocks) = error.class() {
                    tell("blocks", blocks.into());
                }
            }
            Self::Refused { refusal, .. } => {
                tell("reason", refusal.reason().into());
                if let Refusal::NotHeld(NotHeld::Foreign { holder, .. }) = refusal {
                    tell("holder", holder.as_str().into());
                }
            }
            Self::Starting => {
                tell("reason", "Starting".into());
            }
        }
        if let Self::Refused { key: Some(key), .. } = self {
            tell("idempotency_key", key.as_str().into());
        }
        if let Some(seconds) = self.retry_after_s() {
            tell("retry_after_s", seconds.into());
        }
        members
    }
}
