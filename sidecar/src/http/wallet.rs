//! Routes through which the hook signs messages and submits calls for subnet code with a public-key-only wallet. Every
//! refusal is reported in the status.

use std::sync::Arc;

use jiff::Timestamp;
use sidecar_metagraph::extrinsics::{DecodedCall, SubmitError};
use sidecar_signer::Refusal;
use sidecar_util::ValueError;
use sidecar_util::http::{SubmissionBody, SubmissionState};
use sidecar_util::wallet::{
    WalletCallRequest, WalletMode, WalletReportRequest, WalletSignBody, WalletSignRequest, WalletStatus,
};

use super::reject::SignerProblem;
use super::sign::{KeyHeader, Outcome, bytes_of, held};
use super::submissions::{SubmissionResponses, body_of, key_or_new, wait_of};
use super::{Call, Problem, own_api};
use crate::app::App;
use crate::wallet::{Refused, Wallet};

const WITHOUT_WALLET: [&str; 2] = ["SubtensorModule.serve_prometheus", "Commitments.set_commitment"];

/// Sign a message for subnet code that uses a wallet
///
/// The sidecar signs every message that cannot be an extrinsic or a statement of Mycelium. This needs `--wallet-mode sidecar`.
#[utoipa::path(
    post,
    path = "/v1/wallet/sign",
    operation_id = "wallet_sign",
    tag = "pod",
    request_body = WalletSignRequest,
    responses(
        (status = 200, description = "Signature", body = WalletSignBody),
        (
            status = 400,
            description = "`urn:mycelium:invalid-parameter`: invalid field\n\n`urn:mycelium:invalid-body`: invalid JSON body",
        ),
        (status = 403, description = "`urn:mycelium:policy-denied`: the signer policy does not allow the request"),
        (status = 429, description = "`urn:mycelium:rate-limited`: rate limit exceeded"),
        (status = 503, description = "`urn:mycelium:signer-unavailable`: `reason` contains the cause"),
    )
)]
pub(crate) async fn sign(call: Call) -> Outcome<WalletSignBody> {
    let request: WalletSignRequest = call.json()?;
    let wallet = hooked(&call.app)?;
    let message = bytes_of("message", Some(&request.message), None)?;
    drop(request);

    let signed = match own_api::check_message(&message, &call.app.subnet.hotkey) {
        Ok(()) => held(&call.app)?.sign_for_wallet(call.principal.caller(), message).await,
        Err(error) => Err(Refusal::Policy(error)),
    };
    // The hook repeats a request that has to wait, and reports the refusal itself if it gives up.
    if let Err(refusal) = &signed
        && !matches!(refusal, Refusal::ChainNotChecked(_) | Refusal::NotHeld(_))
    {
        record(wallet, Refused::Message, refusal);
    }
    let (signature, wrapped) = signed?;
    Ok(WalletSignBody { signature: hex::encode_prefixed(signature), wrapped })
}

/// Submit an encoded call for subnet code that uses a wallet
///
/// The sidecar decodes the call, and submits it if the signer policy allows it. If the sidecar cannot sign yet, the request waits
/// for up to 10 minutes. A call that fails in its block has the state `failed`. Apart from `serve_prometheus` and `set_commitment`,
/// calls need `--wallet-mode sidecar`.
#[utoipa::path(
    post,
    path = "/v1/wallet/calls",
    operation_id = "wallet_call",
    tag = "pod",
    params(KeyHeader),
    request_body = WalletCallRequest,
    responses(
        (status = 200, description = "Block and extrinsic of the call", body = SubmissionBody),
        SubmissionResponses,
    )
)]
pub(crate) async fn submit(call: Call) -> Outcome<SubmissionBody> {
    let request: WalletCallRequest = call.json()?;
    let wait = wait_of(request.wait.as_deref())?;
    let key = key_or_new(&call.headers, request.idempotency_key)?;
    let bytes = bytes_of("call", Some(&request.call), None)?;
    // Calls that have no route of their own, or only a limited one, do not require a wallet.
    let needs_wallet = !request.name.as_deref().is_some_and(|name| WITHOUT_WALLET.contains(&name));
    let wallet = if needs_wallet || call.app.wallet.get().is_some() { Some(hooked(&call.app)?) } else { None };
    let (signer, caller) = (held(&call.app)?, call.principal.caller());

    let submitted = async {
        let decoded = signer.decode_for_wallet(caller, &bytes, request.name.as_deref()).await?;
        let netuid = call.app.subnet.network.borrow().netuid;
        if wallet.map_or(Ok(false), |wallet| wallet.axon.takes(&decoded, netuid)).map_err(Refusal::Policy)? {
            return Ok(unchanged(&key, &decoded));
        }
        signer.submit_for_wallet(caller, &key, &decoded, wait).await.map(|one| body_of(&call, one))
    };
    let submitted = submitted.await;
    if let (Some(wallet), Err(refusal)) = (wallet, &submitted) {
        record(wallet, Refused::Extrinsic, refusal);
    }
    submitted.map_err(|refusal| SignerProblem::Refused { refusal, key: Some(key) }.into())
}

/// Report what the hook has found
///
/// The status shows the libraries and the refusal. This needs `--wallet-mode sidecar`.
#[utoipa::path(
    post,
    path = "/v1/wallet/report",
    operation_id = "wallet_report",
    tag = "pod",
    request_body = WalletReportRequest,
    responses(
        (status = 200, description = "New status of the wallet", body = WalletStatus),
        (
            status = 400,
            description = "`urn:mycelium:invalid-parameter`: invalid field\n\n`urn:mycelium:invalid-body`: invalid JSON body",
        ),
        (status = 403, description = "`urn:mycelium:policy-denied`: the sidecar has no public wallet"),
    )
)]
pub(crate) fn report(call: Call) -> Outcome<WalletStatus> {
    let request: WalletReportRequest = call.json()?;
    let wallet = hooked(&call.app)?;
    wallet.report(request)?;
    Ok(wallet.status())
}

/// Returns the wallet, or an error unless the sidecar runs with `--wallet-mode sidecar` and so signs for the hook.
fn hooked(app: &App) -> Outcome<&Arc<Wallet>> {
    let wallet = app.wallet.get();
    wallet.filter(|wallet| wallet.mode == WalletMode::Sidecar).ok_or_else(|| {
        let expected =
            "does not let the sidecar sign for a wallet: start it with `--wallet-mode sidecar`, or set spec.wallet";
        Refusal::Policy(ValueError::new("--wallet-mode", if wallet.is_some() { "mounted" } else { "" }, expected))
            .into()
    })
}

fn record(wallet: &Wallet, kind: Refused, refusal: &Refusal) {
    // Skip chain errors and pending results: code that holds its own key would get them too, and the submission metrics
    // already count them.
    let is_of_chain = matches!(refusal, Refusal::Submission(error)
        if error.chain_error().is_some() || matches!(**error, SubmitError::Pending { .. }));
    if !is_of_chain {
        wallet.refuse(kind, refusal.reason(), &refusal.to_string());
    }
}

/// Records a refusal in the wallet's status if the hook's request to sign a message was rejected before it reached its
/// handler, because the body was too large or no memory was available.
pub(super) fn record_unread(app: &App, path: &str, problem: &Problem) {
    let (Some(wallet), "/v1/wallet/sign") = (app.wallet.get(), path) else { return };
    let (reason, detail) = match problem {
        Problem::BodyTooLarge { .. } => ("PolicyDenied", "the message has more than 16 MiB: sign a hash"),
        Problem::NoMemory => ("RateLimited", "the memory for messages is in use: sign large messages one at a time"),
        _ => return,
    };
    wallet.refuse(Refused::Message, reason, detail);
}

/// Builds the response to a call that publishes the axon, for when the sidecar publishes the axon itself instead of
/// submitting the call.
fn unchanged(key: &str, call: &DecodedCall) -> SubmissionBody {
    SubmissionBody {
        idempotency_key: key.to_owned(),
        state: SubmissionState::Unchanged,
        call: call.name.call.to_owned(),
        block: None,
        block_hash: None,
        extrinsic: None,
        reveal_block: None,
        reveal_round: None,
        reveal_state: None,
        reveal_problem: None,
        reason: None,
        detail: Some(
            "the sidecar publishes the address of the axon, with the version and protocol of this call".into(),
        ),
        requested_at: Timestamp::now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string(),
    }
}
