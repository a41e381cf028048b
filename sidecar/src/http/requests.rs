//! Signs and verifies HTTP requests between validators and miners for the user's containers.

use std::borrow::Cow;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderMap, HeaderName, HeaderValue};
use serde::{Deserialize, Serialize};
use sidecar_peer::handshake::auth_error::AuthError;
use sidecar_peer::handshake::receiver::Claim;
use sidecar_peer::handshake::{Request, Scheme, UnixTime, body_hash};
use sidecar_signer::Refusal;
use sidecar_util::{CryptoType, Hotkey, Uid, ValueError};
use utoipa::ToSchema;

use super::reject::SignerProblem;
use super::{Call, Problem, own_api};
use crate::app::App;
use crate::axon::requests::{Requests, Senders};

/// Maximum length of the target (path and query) of a request to sign or verify.
const TARGET_BYTES_MAX: usize = 8 * 1024;

/// A base64 string. It can be large, so it is borrowed from the JSON body unless it contains escaped characters.
#[derive(Debug, Deserialize)]
#[serde(transparent)]
struct Encoded<'a>(#[serde(borrow)] Cow<'a, str>);

/// HTTP request to sign.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(examples(json!({
    "scheme": "btauth/1", "method": "POST", "target": "/infer?model=a", "body": "e30=",
    "receiver_hotkey": "5GrwvaEF5zXb26Fz9rcQpDWS57CtERHpNehXCPcNoHGKutQY",
})))]
pub(crate) struct SignHttpRequest<'a> {
    /// Signature scheme: `btauth/1` for the Bittensor SDK, `plain` or `encrypted` for Fiber
    #[schema(pattern = "^(btauth/1|plain|encrypted)$")]
    scheme: String,
    /// HTTP method in upper case
    #[schema(pattern = "^[A-Z]{1,16}$")]
    method: String,
    /// Path and query, exactly as in the request line. The percent-encoding must not change after the signature
    #[schema(pattern = "^/[!-\"$-~]*$", max_length = 8192)]
    target: String,
    /// SHA-256 hash of the body, as 64 lower-case hex digits. Alternative to `body`
    #[serde(default)]
    #[schema(pattern = "^[0-9a-f]{64}$")]
    body_sha256: Option<String>,
    /// Body in base64
    #[serde(default, borrow)]
    #[schema(value_type = Option<String>, pattern = "^[A-Za-z0-9+/]*={0,2}$")]
    body: Option<Encoded<'a>>,
    /// Hotkey of the miner or validator that receives the request
    #[schema(value_type = Hotkey)]
    receiver_hotkey: String,
    /// UUID of the exchanged symmetric key. For the scheme `encrypted` only
    #[serde(default)]
    #[schema(pattern = "^[!-~]{0,128}$")]
    symmetric_key_uuid: Option<String>,
}

/// Headers to add to the request.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct SignedHttpHeaders {
    /// Hotkey that signed the request
    hotkey: Hotkey,
    /// Signature scheme
    scheme: &'static str,
    /// Names and values, in the order that Fiber uses
    headers: Vec<(&'static str, String)>,
}

/// HTTP request to verify.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(examples(json!({"method": "POST", "target": "/infer", "headers": [["nonce", "1"]], "body": "e30="})))]
pub(crate) struct VerifyHttpRequest<'a> {
    /// HTTP method in upper case
    #[schema(pattern = "^[A-Z]{1,16}$")]
    method: String,
    /// Path and query, exactly as in the request line. The percent-encoding must not change after the signature
    #[schema(pattern = "^/[!-\"$-~]*$", max_length = 8192)]
    target: String,
    /// Names and values of the headers
    headers: Vec<(String, String)>,
    /// SHA-256 hash of the body, as 64 lower-case hex digits. Alternative to `body`
    #[serde(default)]
    #[schema(pattern = "^[0-9a-f]{64}$")]
    body_sha256: Option<String>,
    /// Body in base64
    #[serde(default, borrow)]
    #[schema(value_type = Option<String>, pattern = "^[A-Za-z0-9+/]*={0,2}$")]
    body: Option<Encoded<'a>>,
}

/// Result of the verification. An invalid request is a result, not an error.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct VerifiedHttpRequest {
    /// Whether the request is valid
    verified: bool,
    /// Reason for the result, as one word
    reason: &'static str,
    /// Signature scheme
    scheme: &'static str,
    /// Hotkey of the sender; null if the request is invalid
    hotkey: Option<Hotkey>,
    /// UID of the sender; null if the request is invalid
    uid: Option<Uid>,
    /// HTTP status for your response to the sender; 200 if the request is valid
    status: u16,
    /// `detail` for your error response to the sender; null if the request is valid
    detail: Option<serde_json::Value>,
    /// Decrypted body in base64; null if the body was not encrypted
    content: Option<String>,
}

fn requests(app: &App) -> Result<&Arc<Requests>, Problem> {
    app.requests.get().ok_or_else(|| Problem::Internal("the hotkey is not loaded".to_owned()))
}

/// Returns the body's hash, either as given or computed from `body`, and the decoded body if it was given. There is no
/// computed hash for an absent or empty body.
fn hash(body: Option<&Encoded<'_>>, hash: Option<&String>) -> Result<(Option<String>, Option<Vec<u8>>), ValueError> {
    if let Some(given) = hash {
        if body.is_some() {
            return Err(ValueError::new("body_sha256", given, "is given together with `body`: give only one of them"));
        }
        let digits = given.len() == 64 && given.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'));
        if !digits {
            return Err(ValueError::new("body_sha256", given, "is not 64 lower-case hex digits"));
        }
        return Ok((Some(given.clone()), None));
    }
    let Some(Encoded(body)) = body else { return Ok((None, None)) };
    let bytes = STANDARD.decode(&**body).map_err(|_| ValueError::new("body", &**body, "is not base64"))?;
    Ok(((!bytes.is_empty()).then(|| body_hash(&bytes)), Some(bytes)))
}

/// Checks that method and target can be part of a request line, and of a signed text.
fn check_line(method: &str, target: &str) -> Result<(), ValueError> {
    if method.is_empty() || method.len() > 16 || !method.bytes().all(|byte| byte.is_ascii_uppercase()) {
        return Err(ValueError::new("method", method, "is not an upper-case method such as POST"));
    }
    let plain = target.len() <= TARGET_BYTES_MAX && target.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'#');
    if !plain || !target.starts_with('/') {
        let expected = "is not a percent-encoded path that begins with `/`, with or without a query";
        return Err(ValueError::new("target", target, expected));
    }
    Ok(())
}

/// Sign an HTTP request to a miner or validator
#[utoipa::path(
    post,
    path = "/v1/requests/sign",
    tag = "pod",
    request_body = SignHttpRequest,
    responses(
        (status = 200, description = "Signed headers", body = SignedHttpHeaders),
        (
            status = 400,
            description = "`urn:mycelium:invalid-parameter`: invalid field\n\n`urn:mycelium:invalid-body`: invalid JSON body",
        ),
        (status = 409, description = "`urn:mycelium:foreign-signer`: another process signs with this hotkey"),
        (status = 429, description = "`urn:mycelium:rate-limited`: rate limit exceeded"),
        (status = 503, description = "`urn:mycelium:signer-unavailable`: `reason` contains the cause"),
    )
)]
pub(crate) async fn sign(call: Call) -> Result<SignedHttpHeaders, Problem> {
    let (app, input) = (&call.app, call.json::<SignHttpRequest<'_>>()?);
    let requests = requests(app)?;
    let scheme = Scheme::parse(&input.scheme)
        .filter(|scheme| Scheme::NATIVE.contains(scheme))
        .ok_or_else(|| ValueError::new("scheme", &input.scheme, "is not `btauth/1`, `plain` or `encrypted`"))?;
    if scheme != Scheme::Btauth && requests.key().crypto() != CryptoType::Sr25519 {
        let expected = "supports sr25519 hotkeys only, and this hotkey is an ed25519 key: use `btauth/1`";
        return Err(ValueError::new("scheme", scheme.name(), expected).into());
    }
    let receiver: Hotkey =
        input.receiver_hotkey.parse().map_err(|error: ValueError| Problem::from(error.of_field("receiver_hotkey")))?;
    check_line(&input.method, &input.target)?;
    if scheme == Scheme::Btauth && receiver == app.subnet.hotkey {
        own_api::check_request("target", &input.method, &input.target).map_err(Refusal::Policy)?;
    }
    let (hash, _) = hash(input.body.as_ref(), input.body_sha256.as_ref())?;
    let uuid = input.symmetric_key_uuid.as_deref().unwrap_or_default();
    let plain = uuid.len() <= 128 && uuid.bytes().all(|byte| byte.is_ascii_graphic());
    if !plain || (scheme == Scheme::Encrypted) == uuid.is_empty() {
        let expected =
            "must have 1 to 128 visible ASCII characters for the scheme `encrypted`, and be absent for other schemes";
        return Err(ValueError::new("symmetric_key_uuid", uuid, expected).into());
    }
    let signer = app.signer.get().ok_or(SignerProblem::Starting)?;
    let request = Request { method: &input.method, target: &input.target, body_hash: hash.as_deref() };
    let headers = requests.sign(scheme, &receiver, request, uuid);
    let headers = signer.request(call.principal.caller(), scheme.name(), headers).await?;
    Ok(SignedHttpHeaders { hotkey: app.subnet.hotkey, scheme: scheme.name(), headers })
}

/// Verify an HTTP request from a validator
#[utoipa::path(
    post,
    path = "/v1/requests/verify",
    tag = "pod",
    request_body = VerifyHttpRequest,
    responses(
        (status = 200, description = "Result of the verification", body = VerifiedHttpRequest),
        (
            status = 400,
            description = "`urn:mycelium:invalid-parameter`: invalid field\n\n`urn:mycelium:invalid-body`: invalid JSON body",
        ),
    )
)]
pub(crate) async fn verify(call: Call) -> Result<VerifiedHttpRequest, Problem> {
    let (app, input) = (&call.app, call.json::<VerifyHttpRequest<'_>>()?);
    let requests = requests(app)?;
    check_line(&input.method, &input.target)?;
    let (hash, body) = hash(input.body.as_ref(), input.body_sha256.as_ref())?;
    let mut headers = HeaderMap::new();
    for (name, value) in &input.headers {
        let wrong = |expected: &str| Problem::from(ValueError::new("headers", name, expected));
        let header: HeaderName = name.parse().map_err(|_| wrong("is not a valid header name"))?;
        let value = HeaderValue::from_str(value).map_err(|_| wrong("has an invalid value"))?;
        headers.append(header, value);
    }
    let claim = match Claim::read_any(&headers) {
        // Callers of this route trust the body of a valid request, and have not chosen to accept more schemes.
        Ok(Claim { scheme, .. }) | Err((scheme, _)) if !Scheme::NATIVE.contains(&scheme) => {
            return Ok(refused(scheme, &AuthError::GateOnly { scheme: scheme.name() }));
        }
        Ok(claim) => claim,
        Err((scheme, refusal)) => return Ok(refused(scheme, &refusal)),
    };
    let verified = async {
        let admitted = requests.admit(&app.subnet, &claim, Senders::Validators).await?;
        let request = Request { method: &input.method, target: &input.target, body_hash: hash.as_deref() };
        let verified = requests.prove(&app.subnet, &claim, admitted, request).await?;
        let content = match &body {
            Some(token) if claim.scheme == Scheme::Encrypted && !token.is_empty() => {
                Some(requests.receiver.decrypt(&claim, token, UnixTime::now())?)
            }
            _ => None,
        };
        Ok::<_, AuthError>((verified, content))
    };
    Ok(match verified.await {
        Err(refusal) => refused(claim.scheme, &refusal),
        Ok((verified, content)) => VerifiedHttpRequest {
            verified: true,
            reason: "verified",
            scheme: claim.scheme.name(),
            hotkey: Some(verified.proof.sender),
            uid: Some(verified.uid),
            status: 200,
            detail: None,
            content: content.map(|content| STANDARD.encode(content)),
        },
    })
}

fn refused(scheme: Scheme, refusal: &AuthError) -> VerifiedHttpRequest {
    VerifiedHttpRequest {
        verified: false,
        reason: refusal.reason(),
        scheme: scheme.name(),
        hotkey: None,
        uid: None,
        status: refusal.status(scheme),
        detail: Some(refusal.detail()),
        content: None,
    }
}
