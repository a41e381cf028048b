//! Reasons for rejecting a signed request, and each scheme's error response.
//!
//! Fiber clients inspect the HTTP status and the `detail` field, so both are part of Fiber's protocol. That is why
//! these errors are defined here instead of with the sidecar's own API errors. Where Fiber's server returns 500, this
//! implementation returns a 4xx status in the same format.

use std::time::Duration;

use serde::Serialize;
use serde_json::{Value, json};
use sidecar_util::Tao;

use super::Scheme;
use super::nonce::NonceProblem;

/// Reason for rejecting a signed request.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the messages describe the variants and their fields")]
pub enum AuthError {
    #[error("missing headers: {}", .0.join(", "))]
    MissingHeaders(Vec<&'static str>),
    #[error("header `{header}` {expected}")]
    MalformedHeader {
        header: &'static str,
        /// What is wrong and how to fix it, worded to follow the header's name in a sentence.
        expected: &'static str,
    },
    #[error("field `{field}` of the body {expected}")]
    MalformedBody {
        /// Name of the field, or empty for the whole body.
        field: &'static str,
        /// What is wrong and how to fix it, worded to follow the field's name in a sentence.
        expected: &'static str,
    },
    #[error("the sender's hotkey is not registered on this subnet: register the hotkey or use a registered one")]
    UnknownHotkey,
    #[error("the sender's stake weight of {0} alpha is below this receiver's minimum: add stake")]
    LowStake(Tao),
    #[error("the sender has no validator permit on this subnet: add stake and wait for the next epoch")]
    NoPermit,
    #[error("{0}")]
    Nonce(NonceProblem),
    #[error("the signature is invalid: sign the exact request with the sender's hotkey")]
    Signature,
    #[error("the request is signed for another receiver: sign it for this receiver's hotkey")]
    ForeignReceiver,
    /// The signature would be valid in both of Fiber's schemes, and this receiver accepts the other one.
    #[error("this receiver accepts requests in Fiber's scheme `{accepted}` only: use this scheme or `btauth/1`")]
    OtherFiberScheme { accepted: &'static str },
    #[error(
        "this axon does not accept the scheme `{scheme}`: use {accepted}, or have its operator add the scheme to \
         `--axon-schemes` or `spec.axon.gate.schemes`"
    )]
    SchemeNotAccepted { scheme: &'static str, accepted: String },
    #[error(
        "only the axon gate verifies the scheme `{scheme}`: receive these requests with the gate, or use `btauth/1`"
    )]
    GateOnly { scheme: &'static str },
    #[error("there is no symmetric key for this hotkey and uuid: exchange a new key")]
    NoSymmetricKey,
    /// The body cannot be decrypted. Contains the end of a sentence that begins with "the body".
    #[error("the body {0}: encrypt the body with the exchanged symmetric key immediately before sending")]
    Token(&'static str),
    #[error("the symmetric key cannot be decrypted: get the current public key and repeat the exchange")]
    Undecryptable,
    #[error("the symmetric key has {0} bytes: send a key of 32 bytes")]
    KeyLength(usize),
    #[error("the symmetric key does not match its uuid: compute the uuid from the key as defined by `mycelium-key-v1`")]
    UnboundKey,
    #[error("the receiver has too many symmetric keys: use a key that you exchanged earlier")]
    TooManyKeys,
    #[error("the body is larger than {max_bytes} bytes: send a smaller body")]
    TooLarge { max_bytes: u64 },
    #[error("too many requests: send requests more slowly")]
    RateLimited {
        /// Time until the next request is accepted.
        retry_after: Duration,
    },
    /// The sender's stake cannot be checked.
    #[error("stake data is unavailable ({reason}): try again later")]
    Unavailable { reason: &'static str },
}

impl From<NonceProblem> for AuthError {
    fn from(problem: NonceProblem) -> Self {
        Self::Nonce(problem)
    }
}

impl AuthError {
    /// Returns the HTTP status of the response to a request in this scheme.
    pub fn status(&self, scheme: Scheme) -> u16 {
        let is_fiber = matches!(scheme, Scheme::Plain | Scheme::Encrypted);
        match self {
            Self::MissingHeaders(_) | Self::MalformedHeader { .. } if !is_fiber => 401,
            Self::MissingHeaders(_) | Self::MalformedHeader { .. } | Self::MalformedBody { .. } => 422,
            Self::UnknownHotkey | Self::LowStake(_) | Self::NoPermit => 403,
            Self::Nonce(NonceProblem::Full) | Self::RateLimited { .. } | Self::TooManyKeys => 429,
            Self::Nonce(_)
            | Self::Signature
            | Self::ForeignReceiver
            | Self::OtherFiberScheme { .. }
            | Self::SchemeNotAccepted { .. }
            | Self::GateOnly { .. }
            | Self::Undecryptable
            | Self::UnboundKey => 401,
            Self::NoSymmetricKey | Self::Token(_) | Self::KeyLength(_) => 400,
            Self::TooLarge { .. } => 413,
            Self::Unavailable { .. } => 503,
        }
    }

    /// Returns a short identifier of the error from a fixed set, for logs, metrics and clients.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::MissingHeaders(_) => "missing_headers",
            Self::MalformedHeader { .. } => "malformed_header",
            Self::MalformedBody { .. } => "malformed_body",
            Self::UnknownHotkey => "not_registered",
            Self::LowStake(_) => "below_minimum_stake",
            Self::NoPermit => "no_validator_permit",
            Self::Nonce(NonceProblem::Malformed | NonceProblem::TooLong) => "nonce_malformed",
            Self::Nonce(NonceProblem::OutsideWindow) => "nonce_outside_window",
            Self::Nonce(NonceProblem::BeforeStart) => "nonce_before_start",
            Self::Nonce(NonceProblem::Used) => "nonce_used",
            Self::Nonce(NonceProblem::Full) => "nonce_store_full",
            Self::Signature => "invalid_signature",
            Self::ForeignReceiver => "foreign_receiver",
            Self::OtherFiberScheme { .. } => "other_fiber_scheme",
            Self::SchemeNotAccepted { .. } | Self::GateOnly { .. } => "scheme_not_accepted",
            Self::NoSymmetricKey => "no_symmetric_key",
            Self::Token(_) => "malformed_token",
            Self::Undecryptable => "undecryptable_key",
            Self::KeyLength(_) => "key_length",
            Self::UnboundKey => "unbound_key",
            Self::TooManyKeys => "too_many_keys",
            Self::TooLarge { .. } => "body_too_large",
            Self::RateLimited { .. } => "rate_limited",
            Self::Unavailable { .. } => "stake_unavailable",
        }
    }

    /// Returns the value of the header `Retry-After` in seconds, if the client can retry later.
    pub fn retry_after_s(&self) -> Option<u64> {
        match self {
            Self::RateLimited { retry_after } => {
                Some(retry_after.as_secs() + u64::from(retry_after.subsec_nanos() > 0))
            }
            // Expired nonces are dropped every second, which makes room for new ones.
            Self::Nonce(NonceProblem::Full) | Self::TooManyKeys => Some(1),
            Self::Unavailable { .. } => Some(5),
            _ => None,
        }
    }

    /// Returns the `detail` field of the error response. Where Fiber's server has a text for the same error, that text
    /// is used.
    pub fn detail(&self) -> Value {
        match self {
            Self::MissingHeaders(names) => names
                .iter()
                .map(|name| json!({"type": "missing", "loc": ["header", name], "msg": "Field required", "input": null}))
                .collect(),
            Self::MalformedHeader { header, expected } => {
                json!([{"type": "value_error", "loc": ["header", header], "msg": expected, "input": null}])
            }
            Self::MalformedBody { field: "", expected } => {
                json!([{"type": "value_error", "loc": ["body"], "msg": expected, "input": null}])
            }
            Self::MalformedBody { field, expected } => {
                json!([{"type": "value_error", "loc": ["body", field], "msg": expected, "input": null}])
            }
            Self::UnknownHotkey => "Hotkey not found in metagraph".into(),
            Self::LowStake(stake) => format!("Insufficient stake of {:?} ", stake.as_f64()).into(),
            Self::Nonce(NonceProblem::Full) => self.to_string().into(),
            Self::Nonce(_) => "Oi, that nonce is not valid!".into(),
            Self::Signature => "Oi, invalid signature, you're not who you said you were!".into(),
            Self::ForeignReceiver => "Oi, invalid miner hotkey - that's not me!".into(),
            Self::NoSymmetricKey => "No symmetric key found for that hotkey and uuid".into(),
            Self::Undecryptable => "Oi, I can't decrypt that symmetric key, sorry".into(),
            other => other.to_string().into(),
        }
    }

    /// Returns the response body: problem details (RFC 9457) for `btauth/1`, and `{"detail": …}` for the other schemes.
    pub fn body(&self, scheme: Scheme) -> Vec<u8> {
        let body = match scheme {
            Scheme::Plain | Scheme::Encrypted => json!({"detail": self.detail()}),
            Scheme::Dendrite | Scheme::Epistula => error_body(scheme, &self.to_string()),
            Scheme::Btauth => json!(Problem {
                kind: format!("urn:mycelium:{}", self.reason().replace('_', "-")),
                title: "Request rejected",
                status: self.status(scheme),
                detail: self.to_string(),
            }),
        };
        body.to_string().into_bytes()
    }

    /// Returns the content type of [`Self::body`].
    pub fn content_type(scheme: Scheme) -> &'static str {
        match scheme {
            Scheme::Plain | Scheme::Encrypted | Scheme::Dendrite | Scheme::Epistula => "application/json",
            Scheme::Btauth => "application/problem+json",
        }
    }
}

/// Returns the body of an error response with this text. A Dendrite shows `message` as its status message.
pub fn error_body(scheme: Scheme, text: &str) -> Value {
    if scheme == Scheme::Dendrite { json!({"detail": text, "message": text}) } else { json!({"detail": text}) }
}

#[derive(Serialize)]
struct Problem {
    #[serde(rename = "type")]
    kind: String,
    title: &'static str,
    status: u16,
    detail: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_bodies_are_identical_to_fibers() {
        let check = |error: AuthError, status: u16, body: Value| {
            assert_eq!(error.status(Scheme::Plain), status);
            let got: Value = serde_json::from_slice(&error.body(Scheme::Plain)).unwrap();
            assert_eq!(got, json!({"detail": body}));
        };
        check(
            AuthError::MissingHeaders(vec!["nonce"]),
            422,
            json!([{"type": "missing", "loc": ["header", "nonce"], "msg": "Field required", "input": null}]),
        );
        check(AuthError::UnknownHotkey, 403, json!("Hotkey not found in metagraph"));
        check(AuthError::LowStake("10".parse().unwrap()), 403, json!("Insufficient stake of 10.0 "));
        check(NonceProblem::Used.into(), 401, json!("Oi, that nonce is not valid!"));
        check(AuthError::Signature, 401, json!("Oi, invalid signature, you're not who you said you were!"));
        check(AuthError::ForeignReceiver, 401, json!("Oi, invalid miner hotkey - that's not me!"));
        check(AuthError::NoSymmetricKey, 400, json!("No symmetric key found for that hotkey and uuid"));
        check(AuthError::Undecryptable, 401, json!("Oi, I can't decrypt that symmetric key, sorry"));
    }

    #[test]
    fn btauth_returns_problem_details() {
        let body: Value = serde_json::from_slice(&AuthError::from(NonceProblem::Used).body(Scheme::Btauth)).unwrap();
        assert_eq!((body["type"].as_str(), body["status"].as_u64()), (Some("urn:mycelium:nonce-used"), Some(401)));
        assert!(body["detail"].as_str().unwrap().contains("create a new one"));
        let missing = AuthError::MissingHeaders(vec!["X-Bittensor-Nonce"]);
        assert_eq!((missing.status(Scheme::Btauth), missing.status(Scheme::Plain)), (401, 422));
    }

    #[test]
    fn retry_after_is_rounded_up_to_whole_seconds() {
        let error = AuthError::RateLimited { retry_after: Duration::from_millis(1200) };
        assert_eq!((error.status(Scheme::Plain), error.retry_after_s()), (429, Some(2)));
        assert_eq!(AuthError::Signature.retry_after_s(), None);
    }
}
