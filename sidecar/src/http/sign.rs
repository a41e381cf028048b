//! Signs messages for the user's containers, and returns the status of the signer.

use std::str::FromStr;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use http::HeaderMap;
use serde::Deserialize;
use sidecar_signer::{Refusal, Signer};
use sidecar_util::ValueError;
use sidecar_util::http::{AcknowledgeRequest, SignBody, SignRequest, SignerBody, SignerStatus};
use utoipa::IntoParams;

use super::reject::SignerProblem;
use super::{Call, Problem, own_api};
use crate::app::App;

/// Maximum length of an idempotency key. A UUID has 36 characters.
const KEY_BYTES_MAX: usize = 128;

pub(super) type Outcome<T> = Result<T, Problem>;

/// The header of what is done once.
#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
#[expect(dead_code, reason = "describes what `key` reads, for OpenAPI")]
pub(super) struct KeyHeader {
    /// Requests with the same key are executed once
    #[param(rename = "Idempotency-Key", min_length = 1, max_length = 128, pattern = "^[!-~]+$")]
    idempotency_key: Option<String>,
}

pub(super) fn held(app: &App) -> Outcome<&Arc<Signer>> {
    app.signer.get().ok_or_else(|| SignerProblem::Starting.into())
}

/// Get the status and the policy of the signer
#[utoipa::path(
    get,
    path = "/v1/signer",
    tag = "pod",
    responses(
        (status = 200, description = "Status and policy", body = SignerBody),
        (status = 503, description = "`urn:mycelium:signer-unavailable`: the sidecar is starting"),
    )
)]
pub(crate) fn signer(call: Call) -> Outcome<SignerBody> {
    let signer = held(&call.app)?;
    let policy = signer.policy();
    Ok(SignerBody {
        hotkey: signer.hotkey(),
        status: signer.status(),
        domains: policy.domain_names(),
        calls: policy.call_names(),
    })
}

/// Sign a message in one of the domains of the signer policy
#[utoipa::path(
    post,
    path = "/v1/sign",
    tag = "pod",
    request_body = SignRequest,
    responses(
        (status = 200, description = "Signature", body = SignBody),
        (
            status = 400,
            description = "`urn:mycelium:invalid-parameter`: invalid field\n\n`urn:mycelium:invalid-body`: invalid JSON body",
        ),
        (status = 403, description = "`urn:mycelium:policy-denied`: the signer policy does not allow the request"),
        (status = 429, description = "`urn:mycelium:rate-limited`: rate limit exceeded"),
        (status = 409, description = "`urn:mycelium:foreign-signer`: another process signs with this hotkey"),
        (status = 503, description = "`urn:mycelium:signer-unavailable`: `reason` contains the cause"),
    )
)]
pub(crate) async fn sign(call: Call) -> Outcome<SignBody> {
    let request: SignRequest = call.json()?;
    let message = bytes_of("message", request.message.as_deref(), request.text)?;
    let made = held(&call.app)?.sign_message(call.principal.caller(), &request.domain, &message).await?;
    // A domain can add a prefix, so only the signed bytes show what the signature proves.
    own_api::check_message(&made.bytes, &made.hotkey).map_err(Refusal::Policy)?;
    Ok(SignBody {
        signature: format!("0x{}", hex::encode(made.signature)),
        hotkey: made.hotkey,
        scheme: made.crypto.name().to_owned(),
        signed: BASE64.encode(&made.bytes),
        epoch: made.epoch,
    })
}

/// Acknowledge signatures by other processes
#[utoipa::path(
    post,
    path = "/v1/signer/acknowledge",
    tag = "pod",
    request_body = AcknowledgeRequest,
    responses(
        (status = 200, description = "New status of the signer", body = SignerStatus),
        (status = 400, description = "`urn:mycelium:invalid-body`: invalid JSON body"),
        (status = 409, description = "`urn:mycelium:foreign-signer`: another process signs with this hotkey"),
        (status = 503, description = "`urn:mycelium:signer-unavailable`: `reason` contains the cause"),
    )
)]
pub(crate) fn acknowledge(call: Call) -> Outcome<SignerStatus> {
    let request: AcknowledgeRequest = call.json()?;
    let signer = held(&call.app)?;
    signer.acknowledge(request.before_block)?;
    Ok(signer.status())
}

/// Decodes bytes that a request provides either in base64 or as text. Exactly one of the two must be present.
pub(super) fn bytes_of(field: &str, base64: Option<&str>, text: Option<String>) -> Outcome<Vec<u8>> {
    match (base64, text) {
        (Some(encoded), None) => BASE64.decode(encoded).map_err(|error| {
            let expected = format!("is not base64 ({error}): encode the bytes in the standard alphabet with padding");
            ValueError::new(field, encoded, expected).into()
        }),
        (None, Some(text)) => Ok(text.into_bytes()),
        _ => {
            let expected = format!("must be given exactly once: as base64 in `{field}`, or as text in `text`");
            Err(ValueError::new(field, "", expected).into())
        }
    }
}

impl Call {
    /// Reads a JSON body.
    pub(super) fn json<'a, T: Deserialize<'a>>(&'a self) -> Outcome<T> {
        serde_json::from_slice(&self.body)
            .map_err(|error| Problem::InvalidBody(format!("body: {error}: see /v1/openapi.json")))
    }
}

/// Returns the validated `Idempotency-Key` header, if the request has it.
pub(super) fn key(headers: &HeaderMap) -> Outcome<Option<String>> {
    let Some(value) = headers.get("idempotency-key") else { return Ok(None) };
    let text = String::from_utf8_lossy(value.as_bytes());
    Ok(Some(check_key("Idempotency-Key", text.into_owned())?))
}

/// An idempotency key in a path.
pub(crate) struct IdempotencyKey(pub(super) String);

impl FromStr for IdempotencyKey {
    type Err = ValueError;

    fn from_str(text: &str) -> Result<Self, ValueError> {
        check_key("key", text.to_owned()).map(Self)
    }
}

pub(super) fn check_key(field: &str, key: String) -> Result<String, ValueError> {
    if key.is_empty() || key.len() > KEY_BYTES_MAX || !key.chars().all(|c| c.is_ascii_graphic()) {
        let expected = format!("is not 1 to {KEY_BYTES_MAX} printable ASCII characters without spaces: use a UUID");
        return Err(ValueError::new(field, key, expected));
    }
    Ok(key)
}
