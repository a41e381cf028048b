//! Submits extrinsics for the user's containers, and returns their results.

use http::{HeaderMap, StatusCode};
use jiff::Timestamp;
use sidecar_metagraph::extrinsics::{Submission, Wait};
use sidecar_signer::{SubmissionRequest, WeightTargets};
use sidecar_util::http::{
    AxonRequest, CommitmentRequest, SubmissionBody, SubmissionState, SubmissionsBody, WaitFor, WeightsRequest,
};
use sidecar_util::{AxonProtocol, ValueError, random};
use utoipa::IntoResponses;
use warp::reply::Response;

use super::parameters::Segment;
use super::reject::SignerProblem;
use super::sign::{IdempotencyKey, KeyHeader, Outcome, bytes_of, check_key, held, key};
use super::{Call, Problem, json};

/// Responses of all submissions, in addition to the result.
#[derive(IntoResponses)]
#[expect(dead_code, reason = "is never created: it describes responses, for OpenAPI")]
pub(super) enum SubmissionResponses {
    /// A subtensor node accepted the extrinsic, but no block contains it yet. Possible with `wait` = `none` only
    #[response(status = 202)]
    Sent(Box<SubmissionBody>),
    /// `urn:mycelium:invalid-parameter`: invalid field
    ///
    /// `urn:mycelium:invalid-body`: invalid JSON body
    #[response(status = 400)]
    Invalid,
    /// `urn:mycelium:policy-denied`: the signer policy does not allow the request
    #[response(status = 403)]
    Denied,
    /// `urn:mycelium:rejected-by-chain`: `class`, `reason` and `remedy` explain the error
    ///
    /// `urn:mycelium:foreign-signer`: another process signs with this hotkey
    #[response(status = 409)]
    Refused,
    /// `urn:mycelium:idempotency-key-reused`: the key was used for another request
    #[response(status = 422)]
    KeyReused,
    /// `urn:mycelium:rate-limited`: rate limit exceeded
    #[response(status = 429)]
    TooOften,
    /// `urn:mycelium:signer-unavailable`: `reason` contains the cause
    ///
    /// `urn:mycelium:chain-unavailable`: the chain cannot be reached
    #[response(status = 503)]
    Unavailable,
    /// `urn:mycelium:outcome-pending`: `GET /v1/submissions/{key}` has the result later. `idempotency_key` contains the key
    #[response(status = 504)]
    Pending,
}

/// List the submissions of the last 48 hours
#[utoipa::path(
    get,
    path = "/v1/submissions",
    tag = "pod",
    responses(
        (status = 200, description = "Submissions, oldest first", body = SubmissionsBody),
        (
            status = 503,
            description = "`urn:mycelium:signer-unavailable`: the sidecar is starting\n\n`urn:mycelium:chain-unavailable`: the journal cannot be used",
        ),
    )
)]
pub(crate) async fn list(call: Call) -> Outcome<SubmissionsBody> {
    let submissions = held(&call.app)?.submissions().await?;
    Ok(SubmissionsBody { submissions: submissions.into_iter().map(|one| body_of(&call, one)).collect() })
}

/// Get the result of a submission
///
/// This has no rate limit.
#[utoipa::path(
    get,
    path = "/v1/submissions/{key}",
    tag = "pod",
    params(("key" = String, Path, description = "Idempotency key of the submission")),
    responses(
        (status = 200, description = "Submission", body = SubmissionBody),
        (status = 400, description = "`urn:mycelium:invalid-parameter`: invalid idempotency key"),
        (
            status = 404,
            description = "`urn:mycelium:unknown-submission`: nothing was submitted with this key in the last 48 hours",
        ),
        (
            status = 503,
            description = "`urn:mycelium:signer-unavailable`: the sidecar is starting\n\n`urn:mycelium:chain-unavailable`: the journal cannot be used",
        ),
    )
)]
pub(crate) async fn one(key: Segment<IdempotencyKey>, call: Call) -> Outcome<SubmissionBody> {
    let IdempotencyKey(key) = key.value("key")?;
    let found = held(&call.app)?.submission(call.principal.caller(), &key).await?;
    found.map(|one| body_of(&call, one)).ok_or(Problem::UnknownSubmission(key))
}

/// Set weights
///
/// The sidecar uses plain weights or commit-reveal, as the subnet requires.
#[utoipa::path(
    post,
    path = "/v1/weights",
    tag = "pod",
    params(KeyHeader),
    request_body = WeightsRequest,
    responses(
        (status = 200, description = "Block and extrinsic of the weights", body = SubmissionBody),
        SubmissionResponses,
    )
)]
pub(crate) async fn weights(call: Call) -> Outcome<SubmissionBody> {
    let request: WeightsRequest = call.json()?;
    let WeightsRequest { uids, hotkeys, weights, mechanism, version_key, idempotency_key, wait } = request;
    let wait = wait_of(wait.as_deref())?;
    let key = key_or_new(&call.headers, idempotency_key)?;
    let wanted =
        SubmissionRequest::Weights { targets: targets(uids, hotkeys)?, values: weights, mechanism, version_key };
    submit(&call, key, wanted, wait).await
}

fn targets(uids: Option<Vec<u16>>, hotkeys: Option<Vec<String>>) -> Result<WeightTargets, ValueError> {
    let parse = |(i, text): (usize, &String)| {
        text.parse().map_err(|error: ValueError| error.of_field(&format!("hotkeys[{i}]")))
    };
    match (uids, hotkeys) {
        (Some(uids), None) => Ok(WeightTargets::Uids(uids)),
        (None, Some(hotkeys)) => {
            hotkeys.iter().enumerate().map(parse).collect::<Result<_, _>>().map(WeightTargets::Hotkeys)
        }
        _ => Err(ValueError::new(
            "uids",
            "",
            "must be given exactly once: as UIDs in `uids`, or as addresses in `hotkeys`",
        )),
    }
}

/// Publish an axon
///
/// If the chain already has the same axon, nothing is submitted.
#[utoipa::path(
    post,
    path = "/v1/axon",
    tag = "pod",
    params(KeyHeader),
    request_body = AxonRequest,
    responses(
        (status = 200, description = "Block and extrinsic", body = SubmissionBody),
        SubmissionResponses,
    )
)]
pub(crate) async fn axon(call: Call) -> Outcome<SubmissionBody> {
    let request: AxonRequest = call.json()?;
    let AxonRequest { ip, port, protocol, version, idempotency_key, wait } = request;
    let wait = wait_of(wait.as_deref())?;
    let key = key_or_new(&call.headers, idempotency_key)?;
    let wanted = SubmissionRequest::Axon { ip, port, protocol: protocol.unwrap_or(AxonProtocol::Tcp), version };
    submit(&call, key, wanted, wait).await
}

/// Publish a commitment
#[utoipa::path(
    post,
    path = "/v1/commitments",
    tag = "pod",
    params(KeyHeader),
    request_body = CommitmentRequest,
    responses(
        (status = 200, description = "Block and extrinsic", body = SubmissionBody),
        SubmissionResponses,
    )
)]
pub(crate) async fn commitment(call: Call) -> Outcome<SubmissionBody> {
    let request: CommitmentRequest = call.json()?;
    let wait = wait_of(request.wait.as_deref())?;
    let key = key_or_new(&call.headers, request.idempotency_key)?;
    let data = bytes_of("data", request.data.as_deref(), request.text)?;
    submit(&call, key, SubmissionRequest::Commitment { data, reveal_round: request.reveal_round }, wait).await
}

async fn submit(call: &Call, key: String, wanted: SubmissionRequest, wait: Wait) -> Outcome<SubmissionBody> {
    match held(&call.app)?.submit(call.principal.caller(), &key, wanted, wait).await {
        Ok(submission) => Ok(body_of(call, submission)),
        // Return the idempotency key, so that the client can look up the result later even if the key was generated.
        Err(refusal) => Err(SignerProblem::Refused { refusal, key: Some(key) }.into()),
    }
}

pub(super) fn body_of(Call { app, .. }: &Call, submission: Submission) -> SubmissionBody {
    let (reason, detail) = submission.problem.unzip();
    let requested_at = i64::try_from(submission.made_at_s).ok().and_then(|at| Timestamp::from_second(at).ok());
    let mut body = SubmissionBody {
        idempotency_key: submission.key,
        state: submission.state,
        call: submission.call,
        block: submission.block,
        block_hash: submission.receipt.map(|receipt| receipt.block_hash),
        extrinsic: submission.extrinsic_hash.map(|hash| hash.to_string()),
        reveal_block: submission.reveal.map(|reveal| reveal.block),
        reveal_round: submission.reveal.map(|reveal| reveal.round),
        reveal_state: None,
        reveal_problem: None,
        reason,
        detail,
        requested_at: requested_at.unwrap_or_default().to_string(),
    };
    let tempo = app.subnet.chain.view().metagraph.as_ref().map(|metagraph| metagraph.tempo);
    app.node.borrow().commits.describe(&mut body, submission.mechanism, tempo);
    body
}

/// Builds the response for a submission. The status is 202 if the extrinsic was sent but is not in a block yet, and 200
/// otherwise.
pub(crate) fn respond(body: &SubmissionBody) -> Response {
    let mut response = json(body);
    if body.state == SubmissionState::Sent {
        *response.status_mut() = StatusCode::ACCEPTED;
    }
    response
}

/// Parses the stage that the request waits for. It arrives as text, so that the error for an invalid value can name the
/// field.
pub(super) fn wait_of(word: Option<&str>) -> Outcome<Wait> {
    let wait_for = word.map(str::parse).transpose()?.unwrap_or_default();
    Ok(match wait_for {
        WaitFor::None => Wait::Sent,
        WaitFor::Inclusion => Wait::Included,
        WaitFor::Finalization => Wait::Finalized,
    })
}

/// Returns the idempotency key from the header or the body, or a random key if neither has one. Fails if they differ.
pub(super) fn key_or_new(headers: &HeaderMap, of_body: Option<String>) -> Outcome<String> {
    let of_header = key(headers)?;
    if let (Some(header), Some(body)) = (&of_header, &of_body)
        && header != body
    {
        let expected = format!("differs from the header Idempotency-Key (`{header}`): give only one of them");
        return Err(ValueError::new("idempotency_key", body, expected).into());
    }
    let key = of_header.or(of_body).unwrap_or_else(|| format!("{:032x}", random::value::<u128>()));
    Ok(check_key("idempotency_key", key)?)
}
